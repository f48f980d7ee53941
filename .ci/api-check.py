#!/usr/bin/env python3
"""Checks that the libraries still offer the public API of the last release.

    .ci/api-check.py            compares the workspace in the current directory with .ci/released-api.txt
    .ci/api-check.py --record   rewrites that file; run it in a checkout of a release

The API is all that CRATES export, and the protocol messages that `client::Call` sends and returns. Each line is one fact
that a user's code may depend on, with a hash of the signature in rustdoc's JSON. New facts are compatible.
A new field of an exhaustive struct, variant of an exhaustive enum or required trait method changes an existing fact.
"""
import functools
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

CRATES = ("client", "streams", "connect", "formats", "sql", "ephemeral")
BASELINE = Path(__file__).with_name("released-api.txt")
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
IGNORED_KEYS = ("id", "has_body", "is_const", "const", "value", "expr", "default_unstable")
Item = dict[str, Any]


@functools.cache
def documented() -> frozenset[str]:
    """Writes rustdoc's JSON for CRATES and the workspace crates below them, and returns their names."""
    metadata = subprocess.run(["cargo", "metadata", "--no-deps", "--format-version=1"], check=True, stdout=subprocess.PIPE)
    packages = {one["name"]: one for one in json.loads(metadata.stdout)["packages"]}
    crates = list(CRATES)
    for crate in crates:
        below = {one["name"] for one in packages[crate]["dependencies"] if one["kind"] is None and not one["optional"]}
        crates.extend(sorted(below.intersection(packages).difference(crates)))
    flags = {"RUSTDOC": str(Path(__file__).resolve().with_name("rustdoc-json")), "RUSTC_WORKSPACE_WRAPPER": "",
             "RUSTDOCFLAGS": "-Zunstable-options --output-format json --document-hidden-items --cap-lints allow"}
    # The default feature of `sql` adds DataFusion, and no public item.
    features = [f"{crate}/default" for crate in crates if crate != "sql" and "default" in packages[crate]["features"]]
    command = ["cargo", "doc", "--quiet", "--lib", "--no-deps", f"--target-dir={TARGET}", *(f"-p{crate}" for crate in crates),
               "--no-default-features", f"--features={','.join(features)}"]
    subprocess.run(command, env={**os.environ, **flags}, check=True)
    return frozenset(crates)


@functools.cache
def load(crate: str) -> Item:
    assert crate in documented()
    loaded: Item = json.loads((TARGET / "doc" / f"{crate}.json").read_text())
    return loaded


def normalized(value: Any) -> Any:
    """Drops what callers cannot see: ids, the modules that types are defined in, the names of arguments."""
    if isinstance(value, list):
        return [normalized(one) for one in value]
    if not isinstance(value, dict):
        return value
    kept = {key: one for key, one in value.items() if key not in IGNORED_KEYS}
    if isinstance(kept.get("path"), str):
        kept["path"] = kept["path"].split("::")[-1]
    if "is_c_variadic" in kept:
        kept["inputs"] = [kind for _, kind in kept["inputs"]]
    return {key: normalized(one) for key, one in kept.items()}


def fact(name: str, signature: Any) -> str:
    return f"{name} {hashlib.sha256(json.dumps(normalized(signature), sort_keys=True).encode()).hexdigest()[:8]}"


def items(crate: str, ids: list[int | None]) -> list[Item]:
    index = load(crate)["index"]
    return [index[str(one)] for one in ids if str(one) in index]


def resolve(crate: str, target: int | None) -> tuple[str, Item] | None:
    """Follows a re-export, also into another crate of the workspace."""
    if found := items(crate, [target]):
        return crate, found[0]
    path = load(crate)["paths"].get(str(target), {}).get("path")
    if not path or path[0] not in documented():
        return None
    found = items(path[0], [key for key, one in load(path[0])["paths"].items() if one["path"] == path])
    return (path[0], found[0]) if found else None


def members(inner: Item) -> tuple[list[int | None], bool]:
    """The public fields or variants, and whether there are no others."""
    if "variants" in inner:
        return inner["variants"], True
    if isinstance(inner["kind"], str):
        return [], True
    [shape] = inner["kind"].values()
    return (shape, None not in shape) if isinstance(shape, list) else (shape["fields"], not shape["has_stripped_fields"])


def implementations(crate: str, path: str, ids: list[int | None]) -> Iterator[str]:
    for block in (one["inner"]["impl"] for one in items(crate, ids)):
        if block["trait"] is None:
            yield from children(crate, path, block["items"])
            continue
        name = block["trait"]["path"].split("::")[-1]
        if not (block["blanket_impl"] or block["is_negative"]) and (not block["is_synthetic"] or name in ("Send", "Sync")):
            yield fact(f"{path} implements {name}", [block["trait"], block["for"]])


def children(crate: str, path: str, ids: list[int | None]) -> Iterator[str]:
    for item in items(crate, ids):
        if not (use := item["inner"].get("use")):
            yield from facts(crate, f"{path}::{item['name']}", item)
        elif use["source"] not in CRATES and (found := resolve(crate, use["id"])):
            yield from facts(found[0], path if use["is_glob"] else f"{path}::{use['name']}", found[1])
        else:
            yield f"{path}::{use['name']} is re-exported"


def facts(crate: str, path: str, item: Item) -> Iterator[str]:
    [(kind, inner)] = item["inner"].items()
    if kind == "module":
        yield from children(crate, path, inner["items"])
    elif kind in ("struct", "enum", "variant"):
        ids, is_complete = members(inner)
        is_exhaustive = is_complete and "non_exhaustive" not in item["attrs"]
        yield fact(path, inner.get("generics"))
        if is_exhaustive and ids:
            yield fact(f"{path} is exhaustive", sorted(one["name"] for one in items(crate, ids)))
        yield from children(crate, path, ids)
        yield from implementations(crate, path, inner.get("impls", []))
    elif kind == "trait":
        required = [one["name"] for one in items(crate, inner["items"]) if not one["inner"].get("function", {}).get("has_body")]
        yield fact(path, [inner["generics"], inner["bounds"], inner["is_dyn_compatible"], sorted(required)])
        yield from children(crate, path, inner["items"])
    else:
        yield fact(path, inner)


def named_types(value: Any) -> Iterator[int]:
    """The ids of all types that a piece of rustdoc's JSON names."""
    if isinstance(value, dict):
        if "resolved_path" in value:
            yield value["resolved_path"]["id"]
        value = list(value.values())
    if isinstance(value, list):
        for one in value:
            yield from named_types(one)


def messages() -> Iterator[str]:
    """The facts of the requests and responses of `client::Call`, and of the structs nested in them."""
    [call] = [one for one in load("client")["index"].values() if one["name"] == "Call" and "trait" in one["inner"]]
    pending: list[tuple[str, int]] = []
    for block in (one["inner"]["impl"] for one in items("client", call["inner"]["trait"]["implementations"])):
        signature = [block["for"], [one["inner"] for one in items("client", block["items"])]]
        yield fact(f"client::Call accepts {normalized(block['for'])['resolved_path']['path']}", signature)
        pending.extend(("client", one) for one in named_types(signature))
    seen = set()
    while pending:
        found = resolve(*pending.pop())
        if not found or found[0] != "protocol" or found[1]["id"] in seen or "struct" not in found[1]["inner"]:
            continue
        crate, item = found
        seen.add(item["id"])
        # Every message derives the same traits, so only its fields are recorded.
        path = "::".join(load(crate)["paths"][str(item["id"])]["path"])
        yield from (line for line in facts(crate, path, item) if " implements " not in line)
        fields = items(crate, members(item["inner"]["struct"])[0])
        pending.extend((crate, one) for one in named_types([field["inner"] for field in fields]))


def main() -> int:
    offered = {line for crate in CRATES for line in facts(crate, crate, items(crate, [load(crate)["root"]])[0])}
    offered.update(messages())
    if sys.argv[1:] == ["--record"]:
        BASELINE.write_text("".join(f"{line}\n" for line in sorted(offered)))
    released = BASELINE.read_text().splitlines()
    broken = [line for line in released if line not in offered]
    for line in broken:
        print(f"removed or changed: {line}")
    print(f"{len(released) - len(broken)} of {len(released)} facts of the released API hold")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
