#!/usr/bin/env python3
"""Operator events on three combined nodes under a librdkafka producer.

    tests/faults/survival/operations.py descriptors [PARTITIONS [KILLS]]     5,000 partitions under ulimit -n 1024, through six kills
    tests/faults/survival/operations.py upgrade OLD_BINARY   a rolling upgrade, a rolling downgrade and another upgrade
    tests/faults/survival/operations.py full-disk            a tmpfs under one node fills up
    tests/faults/survival/operations.py failover [CLASSPATH] the longest time without an ack per client; CLASSPATH has Kafka's Java client
"""
import itertools
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from cluster import (
    BROKERS,
    COMPAT_HOME,
    Cluster,
    Wrong,
    isolate,
    kill,
    program,
    run,
    shell,
    start,
    until,
    workspace,
)

if __name__ == "__main__":
    shell("python_venv", "confluent-kafka")
    isolate(COMPAT_HOME / "confluent-kafka/venv/bin/python")
from confluent_kafka import Consumer, Producer, TopicPartition


def cluster(home: Path, partitions: int, binary: str | None = None, wrapper: Sequence[str] = ()) -> Cluster:
    """Three nodes that are brokers and controllers, with default timeouts."""
    nodes = Cluster(binary or program(), home, ["min.insync.replicas=2"], combined=True, wrapper=wrapper)
    nodes.create("t", partitions)
    nodes.await_healthy()
    return nodes


class Load(threading.Thread):
    """Writes a numbered record every 2 ms to each partition in turn."""

    def __init__(self, servers: str, partitions: int) -> None:
        super().__init__(daemon=True)
        self.common: dict[str, Any] = {"bootstrap.servers": servers, "log_level": 0}
        self.partitions, self.stopping = partitions, threading.Event()
        self.producer = Producer({**self.common, "enable.idempotence": True})
        self.acked: dict[bytes, float] = {}
        self.start()

    def run(self) -> None:
        for number in range(300_000):
            if self.stopping.wait(0.002):
                return
            self.producer.produce("t", b"x" * 100, b"%d" % number, number % self.partitions, on_delivery=self.note)
            self.producer.poll(0)

    def note(self, error: Any, message: Any) -> None:
        if error is None:
            self.acked[message.key()] = time.time()

    def finish(self) -> None:
        self.stopping.set()
        self.join()
        if self.producer.flush(120):
            raise Wrong("writes are stuck")

    def verify(self) -> None:
        self.finish()
        consumer = Consumer({**self.common, "group.id": "check", "check.crcs": True, "enable.auto.commit": False})
        consumer.assign([TopicPartition("t", partition, 0) for partition in range(self.partitions)])
        keys: list[Any] = []
        while messages := consumer.consume(1000, 2 if len(keys) >= len(self.acked) else 60):
            keys += [message.key() for message in messages if not message.error()]
        lost, twice = len(self.acked.keys() - set(keys)), len(keys) - len(set(keys))
        print(f"{len(self.acked)} acknowledged, {lost} lost, {twice} twice")
        if lost or twice or len(self.acked) < self.partitions:
            raise Wrong(f"the topic differs from what was acknowledged; lost keys: {sorted(self.acked.keys() - set(keys))[:10]}")


def descriptors(home: Path, partitions: str = "5000", kills: str = "6") -> None:
    with cluster(home, int(partitions), wrapper=["sh", "-c", 'ulimit -n 1024; exec "$@"', "sh"]) as nodes:
        load = Load(nodes.servers, int(partitions))
        until("a record in each partition", lambda: len(load.acked) >= load.partitions, pause=0.2)
        for node in itertools.islice(itertools.cycle(BROKERS), int(kills)):
            time.sleep(5)
            nodes.kill(node)
            time.sleep(3)
            nodes.start(node)
            nodes.await_healthy()
        load.verify()


def upgrade(home: Path, old: str) -> None:
    old = str(Path(old).resolve())
    with cluster(home, 12, old) as nodes:
        load = Load(nodes.servers, 12)
        for binary, how in ((program(), signal.SIGTERM), (old, signal.SIGTERM), (program(), signal.SIGKILL)):
            for node in BROKERS:
                nodes.nodes[node].ottla = binary
                nodes.restart(node, how)
                nodes.await_healthy()
        load.verify()


def full_disk(home: Path) -> None:
    (home / "2").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", f"{home}/2")
    with cluster(home, 12) as nodes:
        load = Load(nodes.servers, 12)
        time.sleep(2)
        subprocess.run(["dd", "if=/dev/zero", f"of={home}/2/filler", "bs=1M", "count=64"], check=False, capture_output=True)
        nodes.await_tool("status", "low on disk space")
        nodes.restart(2)
        nodes.await_tool("status", "low on disk space")
        load.finish()
        (home / "2/filler").unlink()
        nodes.await_healthy()
        load.verify()


def longest_gaps(home: Path, is_restarted: bool, classpath: str) -> dict[str, float]:
    """Kills the leader of a new cluster. Returns each client's longest time without an ack."""
    with cluster(home, 1) as nodes, open(home / "java", "w") as printed:
        load, source = Load(nodes.servers, 1), Path(__file__).with_name("AckTimes.java")
        java = start(["java", "-cp", classpath, source, nodes.servers], home / "java.log", stdout=printed, cwd=None) if classpath else None
        # At any point of librdkafka's one-second cycle.
        time.sleep((5 if java else 2) + random.random())
        leader = int(nodes.await_tool("kafka-topics --describe --topic t", "Leader: ").split("Leader: ")[1].split()[0])
        killed_at = time.time()
        (nodes.restart if is_restarted else nodes.kill)(leader)
        time.sleep(2)
        load.finish()
        if java:
            kill(java)
    acks = {"librdkafka": sorted(load.acked.values())}
    if java:
        acks["Java"] = [int(line) / 1000 for line in (home / "java").read_text().split() if line.isdigit()] + [time.time()]
    return {name: max(b - a for a, b in itertools.pairwise(times) if b > killed_at) for name, times in acks.items()}


def failover(home: Path, classpath: str = "") -> None:
    for kind, is_restarted in (("killed", False), ("killed and restarted", True)):
        rounds = [longest_gaps(Path(tempfile.mkdtemp(dir=home)), is_restarted, classpath) for _ in range(7)]
        for name in rounds[0]:
            print(f"{name}, leader {kind}:", *(f"{gap:.2f}" for gap in sorted(one[name] for one in rounds)), "s")


def main() -> None:
    scenarios: dict[str, Any] = {"descriptors": descriptors, "upgrade": upgrade, "full-disk": full_disk, "failover": failover}
    if len(sys.argv) < 2 or sys.argv[1] not in scenarios:
        sys.exit(__doc__)
    with workspace("ottla-operations-") as home:
        scenarios[sys.argv[1]](home, *sys.argv[2:])
    print("PASS")


if __name__ == "__main__":
    main()
