"""What the queue tests share: nodes, client processes, and the end of a run."""
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Self

import cluster
from cluster import Cluster, Wrong, kill, program, run, start, workspace

JAVA = ["java", "-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
CHANCE = random.Random(int(os.environ.get("SEED", "1")))
until = partial(cluster.until, pause=0.3)

#: A dead member is noticed in 6 s instead of 45 s, and internal topics are small.
SETTINGS = [
    *(f"group.{kind}.{bound}{name}" for kind in ("share", "streams") for bound in ("", "min.")
      for name in ("session.timeout.ms=6000", "heartbeat.interval.ms=1000")),
    "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "share.coordinator.state.topic.num.partitions=3",
]


def tool(servers: str, line: str, given: str | None = None) -> str:
    """Runs one of Ottla's tools and returns its output."""
    return run(program(), *line.split(), "--bootstrap-server", servers, given=given, seconds=120)


def table(text: str) -> list[dict[str, str]]:
    """The rows of a tool's table whose cells have no spaces."""
    head, *rows = [line.split() for line in text.splitlines() if line.strip()] or [[]]
    return [dict(zip(head, row, strict=False)) for row in rows]


def lags(servers: str, group: str) -> list[int]:
    """The number of unfinished records in each partition of a share group that reports one."""
    rows = table(tool(servers, f"kafka-share-groups --describe --group {group}"))
    return [int(row["LAG"]) for row in rows if row.get("LAG", "").isdigit()]


def three_nodes(home: Path, settings: Sequence[str] = SETTINGS, own_settings: Callable[[int], list[str]] = lambda _: []) -> Cluster:
    return Cluster(program(), home, ["min.insync.replicas=2", *settings], combined=True, own=own_settings)


def kill_node(nodes: Cluster, node: int) -> None:
    """Kills a node, and restarts it at once or after a failover."""
    nodes.kill(node)
    time.sleep(CHANCE.choice([0, 0, 2]))
    nodes.start(node)


class Clients:
    """Client processes by name. Each start writes to new files, NAME-NUMBER.out and NAME-NUMBER.err."""

    def __init__(self, home: Path, commands: dict[str, list[str]]) -> None:
        self.home, self.commands, self.starts = home, commands, 0
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        for name in self.commands:
            self.start(name)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            kill(process)

    def start(self, name: str) -> None:
        self.starts += 1
        stem = self.home / f"{name}-{self.starts}"
        with open(f"{stem}.out", "wb") as out:
            self.processes[name] = start(self.commands[name], Path(f"{stem}.err"), stdout=out)

    def check_alive(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise Wrong(f"{name} has exited by itself")

    def kill_and_restart(self, name: str) -> None:
        self.check_alive()
        kill(self.processes[name])
        self.start(name)


def main(test: Callable[..., str]) -> None:
    """Runs a test in a new directory, with the numbers on the command line."""
    with workspace() as home:
        print(f"PASS {test(home, *map(int, sys.argv[1:]))}")
