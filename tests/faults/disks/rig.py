"""Nodes on volumes of their own, and the clients that load and read them."""
import json
import re
import signal
import threading
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from cluster import (
    BROKERS,
    Cluster,
    Node,
    Wrong,
    free_port,
    node_settings,
    program,
    until,
)
from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from volume import Volume

#: What an ordinary power loss must not log.
FALSE_ALARMS = ("another process is registered", "removed or shortened", "opened by another program", "corrupt offset index")


class Rig(Cluster):
    """Three combined nodes with default settings."""

    def __init__(self, home: Path, settings: Sequence[str] = (), megabytes: int = 1024, metadata_apart: bool = False) -> None:
        self.volumes = {node: Volume(home / str(node), megabytes) for node in BROKERS}
        apart = lambda node: [f"metadata.log.dir={home}/{node}-metadata"] * metadata_apart
        super().__init__(program(), home, ["min.insync.replicas=2", *settings], combined=True, own=apart)

    def cut_power(self, reboots: bool = True) -> None:
        """All nodes at once. Their volumes are mounted again, but they are not started."""
        for node in self.nodes.values():
            node.process.send_signal(signal.SIGSTOP)
        for volume in self.volumes.values():
            volume.cut_power()
        self.end()
        for volume in self.volumes.values():
            volume.unmount()
            volume.mount()
            if reboots:
                # A node then does not recognize its predecessor's lock. A new ctime has the same effect.
                (volume.path / ".lock").touch()

    def status(self) -> dict[str, Any]:
        return json.loads(self.tool("status", "-o", "json") or "{}")

    def findings(self) -> list[dict[str, Any]]:
        """Those that describe the machine are left out."""
        return [one for one in self.status().get("findings", []) if one["code"] != "low_disk_space"]

    def await_finding(self, code: str, text: str) -> None:
        until(f"the finding {code} with '{text}'", lambda: any(one["code"] == code and text in one["cause"] for one in self.findings()), 120, 0.5)

    def await_clear(self) -> None:
        self.await_healthy()
        until("no findings", lambda: not self.findings(), 120, 0.5)

    def active_controller(self) -> int:
        return int(self.await_tool("kafka-metadata-quorum describe --status", "LeaderId:").split("LeaderId:")[1].split()[0])

    def leaders(self, topic: str) -> dict[int, int]:
        found = AdminClient({"bootstrap.servers": self.servers, "log_level": 0}).list_topics(topic, 30).topics[topic]
        return {index: partition.leader for index, partition in found.partitions.items()}

    def check_logs(self, unwanted: Iterable[str] = FALSE_ALARMS) -> None:
        for node in self.nodes.values():
            if lines := [line for line in node.log.read_text().splitlines() if any(text in line for text in unwanted)]:
                raise Wrong(f"{node.log} has: {lines[0]}")


class Single(Rig):
    """One node with a configuration file, which formats its volume itself."""

    def __init__(self, home: Path, settings: Sequence[str] = (), megabytes: int = 1024) -> None:
        self.home, self.volumes = home, {1: Volume(home / "1", megabytes)}
        port, controller = free_port(), free_port()
        self.servers = f"127.0.0.1:{port}"
        alone = ["offsets.topic.replication.factor=1", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1"]
        lines = node_settings(1, home / "1", f"127.0.0.1:{controller}", port, controller)
        self.nodes = {1: Node(home / "1.properties", [*lines, *alone, *settings]).start()}
        self.await_healthy()

    def create(self, topic: str, partitions: int, *flags: str) -> None:
        self.tool("kafka-topics", "--create", "--topic", topic, "--partitions", str(partitions), *flags)
        self.await_tool("kafka-topics --list", topic)


def numbers_in(data: bytes) -> set[int]:
    return {int(number) for number in re.findall(rb"record-(\d+);", data)}


def producer(servers: str, **settings: Any) -> Producer:
    return Producer({"bootstrap.servers": servers, "log_level": 0, "enable.idempotence": True} | {name.replace("_", "."): value for name, value in settings.items()})


def write(servers: str, topic: str, numbers: Iterable[int], padding: int = 0, partitions: int = 1) -> None:
    """Returns once all are acknowledged."""
    client, errors = producer(servers), []
    for number in numbers:
        client.produce(topic, b"record-%d;" % number + bytes(padding), partition=number % partitions, on_delivery=lambda error, _: errors.append(error))
    if client.flush(120) or any(errors):
        raise Wrong(f"writes to {topic} failed: {set(map(str, errors))}")


def read(servers: str, topic: str, partitions: int = 1) -> set[int]:
    """What a read_committed consumer gets."""
    consumer = Consumer({"bootstrap.servers": servers, "log_level": 0, "group.id": "check", "enable.auto.commit": False,
                         "enable.partition.eof": True, "check.crcs": True})
    consumer.assign([TopicPartition(topic, index, -2) for index in range(partitions)])
    numbers: set[int] = set()
    ended: set[int | None] = set()

    def has_all() -> bool:
        for message in consumer.consume(1000, 0.2):
            if (error := message.error()) is None:
                numbers.update(numbers_in((message.value() or b"")[:30]))
            elif error.code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        return len(ended) == partitions

    until(f"the end of {topic}", has_all, 120)
    consumer.close()
    return numbers


class Follow:
    """A consumer that is connected to each partition's leader."""

    def __init__(self, servers: str, topic: str, partitions: int) -> None:
        self.partitions = partitions
        self.consumer = Consumer({"bootstrap.servers": servers, "log_level": 0, "group.id": "follow", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition(topic, index, -2) for index in range(partitions)])
        self.await_all_partitions(-1)

    def await_all_partitions(self, number: int) -> None:
        """Waits until each partition has delivered a record above this number."""
        delivered: set[int | None] = set()

        def has_all() -> bool:
            messages = self.consumer.consume(10_000, 0.2)
            delivered.update(one.partition() for one in messages if max(numbers_in(one.value() or b""), default=-1) > number)
            return len(delivered) == self.partitions

        until("a record of each partition", has_all, 60)


class Load(threading.Thread):
    """Writes a numbered record every 2 ms to each partition in turn, for at most ten minutes."""

    def __init__(self, servers: str, topic: str, partitions: int, first: int = 0) -> None:
        super().__init__(daemon=True)
        self.topic, self.partitions, self.first = topic, partitions, first
        self.producer, self.stopping = producer(servers), threading.Event()
        self.acked: dict[int, float] = {}
        self.failure: Exception | None = None
        self.start()

    def run(self) -> None:
        for number in range(self.first, self.first + 300_000):
            if self.stopping.wait(0.002):
                return
            try:
                self.producer.produce(self.topic, b"record-%d;" % number, partition=number % self.partitions, on_delivery=self.note)
                self.producer.poll(0)
            except (KafkaException, SystemError) as error:
                self.failure = error
                return

    def note(self, error: Any, message: Any) -> None:
        if error is None:
            self.acked[numbers_in(message.value()).pop()] = time.monotonic()

    def await_all_partitions(self, since: float) -> float:
        """Waits until each partition has acknowledged a record after `since`. Returns when the last did."""
        def firsts() -> list[float] | None:
            first: dict[int, float] = {}
            for number, at in list(self.acked.items()):
                if at > since:
                    first.setdefault(number % self.partitions, at)
            return list(first.values()) if len(first) == self.partitions else None

        return float(max(until("a write to each partition", firsts, 120, 0.2)))

    def await_progress_or_failure(self) -> None:
        before = len(self.acked)
        until("the producer's progress or failure", lambda: self.failure or len(self.acked) > before, 60, 0.2)

    def abandon(self) -> None:
        """Stops without another retry."""
        self.stopping.set()
        self.join()
        if not self.failure:
            self.producer.purge()
            self.producer.flush(10)

    def finish(self) -> set[int]:
        self.stopping.set()
        self.join()
        if self.failure or self.producer.flush(120):
            raise Wrong(f"writes are stuck: {self.failure}")
        return set(self.acked)
