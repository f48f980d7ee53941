#!/usr/bin/env python3
"""Generates plugins as the manual says, and runs a Python source, a Rust source and a Rust sink through kills of the worker and of the plugins.

    [OTTLA=PROGRAM] [KILLS=10] [COUNT=50000] tests/connectors/run sdk

Needs Cargo.
"""
import json
import os
import signal
from contextlib import suppress

from harness import HOME, OTTLA, consume, kill_rounds, main, ottla, put, run, until

COUNT = int(os.environ.get("COUNT", "50000"))


def plugins():
    # Each program must be in its own project, but they can share the compiled dependencies.
    for name in ("CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER"):
        os.environ.pop(name, None)
    os.environ["CARGO_BUILD_BUILD_DIR"] = str(HOME / "build")
    run(OTTLA, "connect", "new", "source", "plugins/counter")
    for kind, name in [("source", "numbers"), ("sink", "lines")]:
        run(OTTLA, "connect", "new", kind, f"plugins/{name}", "--rust")
        for command in (["test"], ["build", "--release"]):
            run("cargo", *command, "--manifest-path", f"plugins/{name}/Cargo.toml")
    node, file = ottla("plugin.path=plugins"), HOME / "out.jsonl"
    put("python", {"connector.class": "CounterSource", "topic": "python", "count": COUNT})
    put("rust", {"connector.class": "NumbersSource", "topic": "rust", "count": COUNT})
    put("out", {"connector.class": "LinesSink", "topics": "python", "file": str(file)})

    def children(pid):
        with suppress(OSError):
            for task in os.listdir(f"/proc/{pid}/task"):
                with suppress(OSError), open(f"/proc/{pid}/task/{task}/children") as listed:
                    yield from listed.read().split()

    def kill_plugins(number):
        for service in list(children(node.process.pid)) * (number % 2):
            for plugin in children(service):
                with suppress(ProcessLookupError):
                    os.kill(int(plugin), signal.SIGKILL)

    def copied():
        numbers = set()
        for line in file.read_text().splitlines() if file.exists() else []:
            # A kill can cut a line, which is then written again.
            with suppress(ValueError):
                numbers.add(json.loads(line[line.rindex("{"):])["number"])
        return numbers

    result = kill_rounds([node], kill_plugins)
    until("all numbers", lambda: copied() == set(range(COUNT)) and len(consume("rust")) >= COUNT, pause=1)
    assert [record["value"]["number"] for record in consume("rust")] == list(range(COUNT))
    return f"{COUNT} numbers of each source arrive after {result}"


main(plugins)
