#!/usr/bin/env python3
"""Checks that every build and alias uses the third-party crates as `cargo test --workspace` compiles them.

That includes the broker-only build. A feature that only it lacks belongs into crates/foundation/workspace_hack/Cargo.toml.

It compares Cargo's build plans, so it compiles nothing, and a warm cache hides nothing.
"""
import functools
import json
import os
import subprocess
import sys
from typing import Any

# Each alias resolves at least the features of `build` and at most those of the workspace, so a few crates stand for all.
COMMANDS = ("build", "build --no-default-features", "test --no-default-features", "unit storage", "unit sql", "it client", "it ottla")
Json = dict[str, Any]


def third_party_units(command: str) -> dict[int, Json]:
    """Returns what the command compiles, by a hash of all that makes Cargo compile a crate again."""
    # The unit graph is unstable. rust-toolchain.toml fixes its format.
    plan = ["cargo", *command.split(), "--unit-graph", "-Zunstable-options"]
    units = json.loads(subprocess.check_output(plan, env={**os.environ, "RUSTC_BOOTSTRAP": "1"}))["units"]

    @functools.cache
    def identity(index: int) -> int:
        unit = units[index]
        profile = {key: value for key, value in unit["profile"].items() if key != "name"}
        dependencies = sorted(identity(dependency["index"]) for dependency in unit["dependencies"])
        return hash(json.dumps([unit["pkg_id"], unit["target"]["name"], unit["mode"], unit["features"], profile, dependencies]))

    return {identity(index): unit for index, unit in enumerate(units) if not unit["pkg_id"].startswith("path+")}


def main() -> int:
    built = third_party_units("test --workspace")
    assert built, "the plan has third-party crates"

    status = 0
    for command in COMMANDS:
        again = [unit for identity, unit in third_party_units(command).items() if identity not in built]
        print(f"cargo {command} compiles {len({unit['pkg_id'] for unit in again})} crates again")
        for unit in again:
            status = 1
            features = [other["features"] for other in built.values() if other["pkg_id"] == unit["pkg_id"]]
            if unit["features"] not in features:
                print(f"  {unit['pkg_id'].split('#')[-1]} lacks the features {sorted(set().union(*features) - set(unit['features']))}")
    return status


if __name__ == "__main__":
    sys.exit(main())
