#!/usr/bin/env python3
"""Writes the notices of everything that is linked into Ottla, and a bill of materials in CycloneDX's format.

Usage: third_party.py NOTICES_FILE BILL_FILE

The licence tools for Cargo leave out NOTICE files, which the Apache License requires, so this reads the crates' own files.
"""

import json
import re
import subprocess
import sys
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGETS = ("x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin")
CONSOLE_LICENCES = ROOT / "crates/services/webconsole/assets/vendor/LICENSES.txt"
NOTICE_NAME = re.compile(r"(?i)(licen[cs]e|notice|copying|copyright|unlicense)(?!.*\.(rs|c|h|toml|json|yml|py|sh)$)")
RULE = "=" * 100
INTRODUCTION = """\
Ottla contains the software below. This file lists it, and then has each licence and notice once, under the names that it applies to.

It also contains Rust's standard library (MIT OR Apache-2.0). The static executables for Linux contain the GNU C Library
(LGPL-2.1-or-later; https://www.gnu.org/software/libc/ has its licence and source) and GCC's runtime (GPL-3.0-or-later WITH
GCC-exception-3.1). To use another version of those, build Ottla from its source, which is under the Apache License.
"""


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    licence: str
    authors: str
    folder: Path

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, text=True)


def linked_crates() -> list[Crate]:
    """Returns those of the full binary on any released platform, without Ottla's own."""
    tree = cargo("tree", "--package=ottla", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}", *(f"--target={one}" for one in TARGETS))
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    packages = json.loads(cargo("metadata", "--format-version=1", *(f"--filter-platform={one}" for one in TARGETS)))["packages"]
    return sorted(
        Crate(one["name"], one["version"], one["license"] or "", ", ".join(one["authors"]), Path(one["manifest_path"]).parent)
        for one in packages
        if one["source"] and (one["name"], one["version"]) in linked
    )


def notice_texts(crate: Crate) -> list[str]:
    """A crate that bundles C code has that code's licence in a folder below its own."""
    files = [file for depth in range(4) for file in sorted(crate.folder.glob("*/" * depth + "*"))]
    wanted = [file for file in files if file.is_file() and (NOTICE_NAME.match(file.name) or file.parent.name.upper() == "LICENSES")]
    texts = [file.read_text(errors="replace").strip() for file in wanted]
    return texts or [f"The package has no licence file. Its licence is {crate.licence}, and its authors are {crate.authors or 'not named'}."]


def notices(crates: list[Crate]) -> str:
    users: dict[str, list[str]] = defaultdict(list)
    for crate in crates:
        for text in dict.fromkeys(notice_texts(crate)):
            users[text].append(str(crate))
    users[CONSOLE_LICENCES.read_text().strip()].append("The libraries of the console")
    listing = "".join(f"{crate}: {crate.licence or 'see below'}\n" for crate in crates)
    sections = (f"\n{RULE}\n{', '.join(names)}\n{RULE}\n\n{text}\n" for text, names in users.items())
    return f"{INTRODUCTION}\n{listing}{''.join(sections)}"


def bill_of_materials(crates: list[Crate]) -> dict[str, object]:
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(one["name"], one["version"]): one.get("checksum") for one in locked}
    version = next(one["version"] for one in locked if one["name"] == "ottla")
    components: list[dict[str, object]] = []
    for crate in crates:
        checksum = checksums[crate.name, crate.version]
        components.append({
            "type": "library", "name": crate.name, "version": crate.version, "purl": f"pkg:cargo/{crate.name}@{crate.version}",
            # Old manifests write a slash for OR.
            "licenses": [{"expression": re.sub(r"\s*/\s*", " OR ", crate.licence)}] if crate.licence else [],
            "hashes": [{"alg": "SHA-256", "content": checksum}] if checksum else [],
        })
    for name, release in re.findall(r"^== (\S+) (\S+)$", CONSOLE_LICENCES.read_text(), re.MULTILINE):
        components.append({"type": "library", "name": name, "version": release, "purl": f"pkg:npm/{name.replace('@', '%40')}@{release}"})
    ottla = {"type": "application", "name": "ottla", "version": version, "licenses": [{"expression": "Apache-2.0"}]}
    return {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": {"component": ottla}, "components": components}


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    found = linked_crates()
    Path(sys.argv[1]).write_text(notices(found), encoding="utf-8")
    Path(sys.argv[2]).write_text(json.dumps(bill_of_materials(found), indent=1) + "\n")
