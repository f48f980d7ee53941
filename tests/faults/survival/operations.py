#!/usr/bin/env python3
"""Operator events on three combined nodes under a librdkafka producer. Needs confluent-kafka.

    tests/faults/survival/operations.py descriptors          5,000 partitions under ulimit -n 1024, through kills
    tests/faults/survival/operations.py upgrade OLD_BINARY   a rolling upgrade, a rolling downgrade and another upgrade
    tests/faults/survival/operations.py full-disk            a tmpfs under one node fills up; run it under `unshare -rm`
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
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from cluster import BROKERS, Wrong, free_port, program, run
from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore


class Nodes:
    """Three nodes that are brokers and controllers, with default timeouts."""

    def __init__(self, home: Path, binary: str, prelude: str) -> None:
        self.home, self.binary, self.prelude = home, binary, prelude
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        ports = {node: (free_port(), free_port()) for node in BROKERS}
        self.servers = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port) in ports.items())
        for node, (broker, controller) in ports.items():
            (home / f"{node}.properties").write_text("\n".join([
                "process.roles=broker,controller", f"node.id={node}", f"controller.quorum.voters={voters}",
                f"listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}", "min.insync.replicas=2",
                "controller.listener.names=CONTROLLER", f"log.dirs={home}/{node}/data", "ottla.http.address=127.0.0.1:0"]))
            run(binary, "storage", "format", "-t", "b3R0bGEtb3JhY2xlLTAwMQ", "-c", f"{home}/{node}.properties")

    def start(self, node: int) -> None:
        with open(self.home / f"{node}.log", "ab") as log:
            command = ["sh", "-c", f'{self.prelude}\nexec "$0" server "$1"', self.binary, f"{self.home}/{node}.properties"]
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def end(self, node: int, how: int = signal.SIGKILL) -> None:
        if self.processes[node].poll() is not None:
            raise Wrong(f"node {node} has exited by itself")
        self.processes[node].send_signal(how)
        self.processes[node].wait()

    def await_tool(self, line: str, text: str) -> str:
        """Repeats a tool until its output has `text`."""
        deadline, output = time.time() + 180, ""
        while time.time() < deadline:
            command = [program(), *line.split(), "--bootstrap-server", self.servers]
            if text in (output := subprocess.run(command, check=False, capture_output=True, text=True).stdout):
                return output
            time.sleep(0.5)
        raise Wrong(f"{line} never printed '{text}': {output[:1000]}")

    def await_healthy(self) -> None:
        time.sleep(2)
        self.await_tool("status", "with all replicas in sync")


@contextmanager
def cluster(home: Path, partitions: int, binary: str | None = None, prelude: str = "") -> Iterator[Nodes]:
    nodes = Nodes(home, binary or program(), prelude)
    try:
        for node in BROKERS:
            nodes.start(node)
        nodes.await_tool(f"kafka-topics --create --if-not-exists --topic t --partitions {partitions} --replication-factor 3", "Created")
        nodes.await_healthy()
        yield nodes
    finally:
        for process in nodes.processes.values():
            process.kill()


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


def descriptors(home: Path) -> None:
    with cluster(home, 5000, prelude="ulimit -n 1024") as nodes:
        load = Load(nodes.servers, 5000)
        for node in BROKERS * 2:
            time.sleep(5)
            nodes.end(node)
            time.sleep(3)
            nodes.start(node)
            nodes.await_healthy()
        load.verify()


def upgrade(home: Path, old: str) -> None:
    with cluster(home, 12, old) as nodes:
        load = Load(nodes.servers, 12)
        for nodes.binary, how in ((program(), signal.SIGTERM), (old, signal.SIGTERM), (program(), signal.SIGKILL)):
            for node in BROKERS:
                nodes.end(node, how)
                nodes.start(node)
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
        nodes.end(2)
        nodes.start(2)
        nodes.await_tool("status", "low on disk space")
        load.finish()
        (home / "2/filler").unlink()
        nodes.await_healthy()
        load.verify()


def longest_gaps(home: Path, is_restarted: bool, classpath: str) -> dict[str, float]:
    """Kills the leader of a new cluster. Returns each client's longest time without an ack."""
    with cluster(home, 1) as nodes, open(home / "java", "w") as printed:
        load, source = Load(nodes.servers, 1), Path(__file__).with_name("AckTimes.java")
        java = subprocess.Popen(["java", "-cp", classpath, source, nodes.servers], stdout=printed) if classpath else None
        try:
            # At any point of librdkafka's one-second cycle.
            time.sleep((5 if java else 2) + random.random())
            leader = int(nodes.await_tool("kafka-topics --describe --topic t", "Leader: ").split("Leader: ")[1].split()[0])
            killed_at = time.time()
            nodes.end(leader)
            if is_restarted:
                nodes.start(leader)
            time.sleep(2)
            load.finish()
        finally:
            if java:
                java.kill()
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
    home = Path(tempfile.mkdtemp(prefix="ottla-operations-"))
    try:
        scenarios[sys.argv[1]](home, *sys.argv[2:])
    except Wrong as wrong:
        sys.exit(f"FAIL {wrong}; the logs are in {home}")
    print(f"PASS; the logs are in {home}")


if __name__ == "__main__":
    main()
