"""What the queue tests share: nodes, client processes, and the end of a run."""
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from cluster import BROKERS, Wrong, program, run
from operations import Nodes

JAVA = ["java", "-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
CHANCE = random.Random(int(os.environ.get("SEED", "1")))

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


def until(what: str, is_true: Callable[[], bool], seconds: float = 180) -> None:
    deadline = time.time() + seconds
    while not is_true():
        if time.time() > deadline:
            raise Wrong(f"timed out after {seconds} s waiting until {what}")
        time.sleep(0.3)


@contextmanager
def three_nodes(home: Path, settings: Sequence[str] = SETTINGS, own_settings: Callable[[int], list[str]] = lambda _: []) -> Iterator[Nodes]:
    nodes = Nodes(home, program(), "")
    try:
        for node in BROKERS:
            with open(home / f"{node}.properties", "a") as properties:
                properties.write("\n" + "\n".join([*settings, *own_settings(node)]))
            nodes.start(node)
        yield nodes
    finally:
        for process in nodes.processes.values():
            process.kill()
            process.wait()


def create(nodes: Nodes, topic: str, partitions: int, more: str = "") -> None:
    nodes.await_tool(f"kafka-topics --create --topic {topic} --partitions {partitions} --replication-factor 3 {more}", "Created")


def kill_node(nodes: Nodes, node: int) -> None:
    """Kills a node, and restarts it at once or after a failover."""
    nodes.end(node)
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
            process.kill()
            process.wait()

    def start(self, name: str) -> None:
        self.starts += 1
        stem = self.home / f"{name}-{self.starts}"
        with open(f"{stem}.out", "wb") as out, open(f"{stem}.err", "wb") as err:
            self.processes[name] = subprocess.Popen(self.commands[name], stdout=out, stderr=err)

    def check_alive(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise Wrong(f"{name} has exited by itself")

    def kill_and_restart(self, name: str) -> None:
        self.check_alive()
        self.processes[name].kill()
        self.processes[name].wait()
        self.start(name)


def main(test: Callable[..., str]) -> None:
    """Runs a test in a new directory, with the numbers on the command line."""
    home = Path(tempfile.mkdtemp(prefix="ottla-queues-"))
    try:
        print(f"PASS {test(home, *map(int, sys.argv[1:]))}; the logs are in {home}")
    except Wrong as wrong:
        sys.exit(f"FAIL {wrong}; the logs are in {home}")
