#!/usr/bin/env python3
"""Do controllers of Ottla and of Apache Kafka elect each other, and keep one log?

    OTTLA_ORACLE=SCRIPT tests/apache/quorum.py     two voters of Apache Kafka with one of Ottla, then one with two

OTTLA_ORACLE is a script that runs Apache Kafka 4.3 on loopback: `SCRIPT node DIR ID PORT ROLES QUORUM`, whose controller listens 1000
above PORT, and `tool NAME args…`. OTTLA is the program (default: the newer of target/release/ottla and target/debug/ottla).

Each node must lead once. Before it does, one of the others misses a topic, so that only this one has all that was promised when the
leader is killed. At the end all topics are there, the three logs are equal, and kafka-metadata-shell reads Ottla's log and snapshot.
The status is 0 when nothing is wrong, 77 when it cannot run here.
"""
import os
import re
import signal
import struct
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    ORACLE,
    ApacheNode,
    Node,
    Wrong,
    jars,
    node_settings,
    program,
    run,
    two_ports,
    until,
    voters,
    workspace,
)

NODES = (1, 2, 3)
LOG = "__cluster_metadata-0"
FEATURES = "--feature share.version=0 --feature streams.version=0"


class Quorum:
    """Three voters on loopback. Only those of Ottla are brokers as well."""

    def __init__(self, home: Path, apache: set[int]) -> None:
        self.ottla, self.home, self.apache = program(), home, apache
        self.ports = {node: two_ports() for node in NODES}
        self.voters = voters({node: port + 1000 for node, port in self.ports.items()})
        self.servers = ",".join(f"127.0.0.1:{self.ports[node]}" for node in NODES if node not in apache)
        self.nodes = {node: self.configure(node) for node in NODES}
        self.running: set[int] = set()
        for node in sorted(NODES, key=lambda node: node not in apache):
            self.start(node)

    def data(self, node: int) -> Path:
        return self.home / str(node) / "data"

    def configure(self, node: int) -> Node | ApacheNode:
        port = self.ports[node]
        if node in self.apache:
            return ApacheNode(self.home / str(node), node, port, "controller", self.voters, FORMAT_ARGS=FEATURES)
        settings = [*node_settings(node, self.data(node), self.voters, port, port + 1000), "offsets.topic.replication.factor=1",
                    "metadata.log.max.record.bytes.between.snapshots=4000"]
        return Node(self.home / f"{node}.properties", settings).format("--release-version", os.environ.get("KAFKA_VERSION", "4.3"), *FEATURES.split())

    def start(self, node: int) -> None:
        self.nodes[node].start()
        self.running.add(node)

    def end(self, node: int, how: signal.Signals = signal.SIGKILL) -> None:
        self.running.remove(node)
        self.nodes[node].end(how)

    def leader(self) -> int:
        """Who leads, once somebody does."""
        def running_leader() -> int | None:
            said = run(self.ottla, "kafka-metadata-quorum", "--bootstrap-server", self.servers, "describe", "--status")
            found = re.search(r"LeaderId:\s+(\d+)", said)
            return int(found[1]) if found and int(found[1]) in self.running else None

        return until("a leader", running_leader, pause=0.1, retry=(Wrong,))

    def create(self, topic: str) -> None:
        run(self.ottla, "kafka-topics", "--bootstrap-server", self.servers, "--create", "--topic", topic, "--partitions", "2")

    def hand_over(self, to: int, topics: list[str]) -> None:
        """Lets `to` lead: it alone has all that was promised when the leader dies."""
        leader = self.leader()
        if leader == to:
            return
        third = next(node for node in NODES if node not in (leader, to))
        self.end(third)
        if self.running <= self.apache:
            # No broker is left to ask; the log goes on by itself.
            until(f"more log on {to}", lambda: max(self.batches(to)) > max(self.batches(third)), pause=0.2)
        else:
            self.create(f"before-{to}")
            topics.append(f"before-{to}")
        self.end(leader)
        killed, end = time.time(), max(self.batches(to))
        self.start(third)
        started = time.time()
        if self.running <= self.apache:
            # The only broker was the leader: nobody can be asked without it.
            until("a new epoch in both logs", lambda: max(self.batches(third)) > end, pause=0.2)
            self.start(leader)
        now = self.leader()
        if now != to:
            raise Wrong(f"{now} leads instead of {to}, which has more")
        self.create(f"under-{to}")
        topics.append(f"under-{to}")
        print(f"  {to} ({'Apache Kafka' if to in self.apache else 'Ottla'}) leads; {time.time() - started:.1f} s after a majority is "
              f"there, {time.time() - killed:.1f} s after the kill, a topic is made", flush=True)
        if leader not in self.running:
            self.start(leader)

    def batches(self, node: int) -> dict[int, bytes]:
        """The batches of a log by their offsets. One that followed a snapshot begins later than the others."""
        found = {}
        for file in (self.data(node) / LOG).glob("*.log"):
            rest = file.read_bytes()
            while len(rest) > 12 and (size := 12 + struct.unpack_from(">i", rest, 8)[0]) <= len(rest):
                found[struct.unpack_from(">q", rest)[0]], rest = rest[:size], rest[size:]
        return found

    def check(self, topics: list[str]) -> None:
        listed = run(self.ottla, "kafka-topics", "--bootstrap-server", self.servers, "--list").split()
        if missing := set(topics) - set(listed):
            raise Wrong(f"topics are missing: {missing}")
        time.sleep(1)
        for node in sorted(self.running, key=lambda node: node not in self.apache):
            self.end(node, signal.SIGTERM)
        logs = [self.batches(node) for node in NODES]
        common = set.intersection(*map(set, logs))
        if wrong := [offset for offset in common if len({log[offset] for log in logs}) != 1]:
            raise Wrong(f"the logs differ at offset {min(wrong)}")
        size = sum(len(logs[0][offset]) for offset in common)
        ours = self.data(next(node for node in NODES if node not in self.apache)) / LOG
        for file in [min(ours.glob("*.log")), max(ours.glob("*.checkpoint"))]:
            # At times the shell prints before it has read anything.
            command = [ORACLE, "tool", "kafka-metadata-shell", "--snapshot", file, "ls", "/image/topics/byName"]
            until(f"kafka-metadata-shell to find {topics[0]} in {file.name}", lambda command=command: topics[0] in run(*command).split(), 120)
        print(f"  {len(topics)} topics, {size} equal bytes of log, {len(list(ours.glob('*.checkpoint')))} snapshots")


def main() -> int:
    jars()
    failed = 0
    for apache in ({1, 2}, {1}):
        print(f"{len(apache)} of Apache Kafka, {len(NODES) - len(apache)} of Ottla", flush=True)
        try:
            with workspace() as home:
                quorum = Quorum(home, apache)
                topics = ["first"]
                quorum.create("first")
                first = quorum.leader()
                for node in [node for node in NODES if node != first] + [first]:
                    quorum.hand_over(node, topics)
                quorum.check(topics)
            print("PASS", flush=True)
        except Wrong as wrong:
            print(f"FAIL {wrong}", flush=True)
            failed = 1
    return failed


if __name__ == "__main__":
    sys.exit(main())
