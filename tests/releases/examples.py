#!/usr/bin/env python3
"""Checks that a test still compiles each Rust example of the latest release's manual.

An example counts if today's manual has it in a page that is a doctest, or if program.rs has it. So before you change an example in
the manual, copy it into program.rs. If a change breaks it on purpose, list its lines in manual-differences.txt.
"""
import re
import sys
import tarfile
from itertools import batched
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
RUST_BLOCK = re.compile(r"^```rust(?:,no_run)?\n(.*?)^```$", re.DOTALL | re.MULTILINE)
DOCTEST = re.compile(r'^#\[doc = include_str!\("(.*\.md)"\)\]$', re.MULTILINE)


def released_pages() -> dict[str, str]:
    """Returns the text of each page, with the known differences applied."""
    (archive,) = HERE.glob("*-manual.tar.gz")
    with tarfile.open(archive) as manual:
        pages = {member.name: manual.extractfile(member).read().decode() for member in manual if member.isfile()}

    lines = [line for line in (HERE / "manual-differences.txt").read_text().splitlines() if line and not line.startswith("#")]
    for page, old, new in batched(lines, 3, strict=True):
        pages[page] = pages[page].replace(f"\n{old.removeprefix('- ')}\n", f"\n{new.removeprefix('+ ')}\n")
    return pages


def compiled_code() -> list[str]:
    """Returns the doctests that crates take from the manual, the crates' examples, and program.rs."""
    code = [file.read_text() for file in (*ROOT.glob("crates/*/examples/*.rs"), HERE / "program.rs")]
    for library in ROOT.glob("crates/*/src/lib.rs"):
        for page in DOCTEST.findall(library.read_text()):
            code += RUST_BLOCK.findall((library.parent / page).read_text())
    return code


def without_layout(code: str) -> str:
    """Also leaves out the mark that hides a line of a doctest."""
    return " ".join(re.sub(r"^# ", "", code, flags=re.MULTILINE).split())


def main() -> None:
    compiled = [without_layout(code) for code in compiled_code()]
    examples = [(page, example) for page, text in released_pages().items() for example in RUST_BLOCK.findall(text)]
    assert examples, "the released manual has no Rust examples"

    unguarded = [(page, example) for page, example in examples if not any(without_layout(example) in code for code in compiled)]
    for page, example in unguarded:
        print(f"No test compiles this example of the released {page}. Copy it into tests/releases/program.rs.\n\n{example}")
    print(f"{len(examples) - len(unguarded)} of {len(examples)} released Rust examples are compiled by a test")
    sys.exit(1 if unguarded else 0)


main()
