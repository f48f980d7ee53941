"""Counts the exactly-once producers that hang when their group coordinator is killed. Start it with `run`.

A producer hangs if one call of `send_offsets_to_transaction` lasts for twice its timeout. It is then replaced, so every kill hits six.
"""
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

NODES = (1, 2, 3)
PRODUCERS = 6
TIMEOUT_S = 15
DOWN_S = 3
GROUP = "pipeline"
SERVERS = ",".join(f"127.0.0.1:{9091 + node}" for node in NODES)
VOTERS = ",".join(f"{node}@127.0.0.1:{10091 + node}" for node in NODES)
OTTLA = os.environ["OTTLA"]
PROCESSES = multiprocessing.get_context("spawn")
# The fields of a producer's shared array: its last commit, and the start of its current send_offsets_to_transaction, or 0.
COMMITTED, SENDING = 0, 1


def tool(*arguments: str) -> str:
    command = [OTTLA, *arguments, "--bootstrap-server", SERVERS]
    return subprocess.run(command, check=False, text=True, capture_output=True, timeout=180).stdout


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"FAIL: timed out waiting until {what}")
        time.sleep(0.5)


class Ottla:
    """Three combined nodes."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, node: int) -> None:
        file = self.home / f"{node}.properties"
        if not file.exists():
            file.write_text("\n".join([
                "process.roles=broker,controller", f"node.id={node}", f"controller.quorum.voters={VOTERS}",
                f"listeners=PLAINTEXT://127.0.0.1:{9091 + node},CONTROLLER://127.0.0.1:{10091 + node}",
                "controller.listener.names=CONTROLLER", f"log.dirs={self.home / str(node)}", "ottla.http.address=127.0.0.1:0",
                "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4", "transaction.state.log.num.partitions=4",
            ]))
            subprocess.run([OTTLA, "storage", "format", "-t", "b3R0bGEtb3JhY2xlLTAwMQ", "-c", file], check=True, stdout=subprocess.DEVNULL)
        with open(self.home / f"{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen([OTTLA, "server", file], stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()


class Apache:
    """The same three nodes of Apache Kafka."""

    def __init__(self, home: Path) -> None:
        self.home, self.oracle = home, os.environ["OTTLA_ORACLE"]

    def start(self, node: int) -> None:
        # The script returns only once the node listens, which needs a quorum.
        command = [self.oracle, "node", str(self.home / str(node)), str(node), str(9091 + node), "broker,controller", f"voters:{VOTERS}"]
        subprocess.Popen(command, env={**os.environ, "FACTOR": "3"}, stdout=subprocess.DEVNULL)

    def kill(self, node: int) -> None:
        subprocess.run([self.oracle, "kill", self.home / str(node)], check=True)


def transact(number: int, times: list[float]) -> None:
    """Runs transactions until it is killed. After an error it continues with a new producer."""
    consumer = Consumer({"group.id": GROUP, "log_level": 0})
    group, offset = consumer.consumer_group_metadata(), 0
    while True:
        producer = Producer({"bootstrap.servers": SERVERS, "transactional.id": f"producer-{number}", "log_level": 0})
        try:
            producer.init_transactions(60)
            while True:
                offset += 1
                try:
                    producer.begin_transaction()
                    producer.produce("t", b"value", partition=number)
                    times[SENDING] = time.monotonic()
                    try:
                        producer.send_offsets_to_transaction([TopicPartition("t", number, offset)], group, TIMEOUT_S)
                    finally:
                        times[SENDING] = 0
                    producer.commit_transaction(TIMEOUT_S)
                    times[COMMITTED] = time.monotonic()
                except KafkaException:
                    producer.abort_transaction(TIMEOUT_S)
                time.sleep(0.1)
        except KafkaException:
            time.sleep(0.1)


class Worker:
    """One producer in a process of its own."""

    def __init__(self, number: int) -> None:
        self.number, self.hangs = number, 0
        self.start()

    def start(self) -> None:
        self.times = PROCESSES.Array("d", 2, lock=False)
        self.process = PROCESSES.Process(target=transact, args=(self.number, self.times), daemon=True)
        self.process.start()

    def has_committed_since(self, since: float) -> bool:
        """Also counts and replaces a producer that hangs."""
        if 0 < self.times[SENDING] < time.monotonic() - 2 * TIMEOUT_S:
            self.hangs += 1
            self.process.kill()
            self.start()
        return bool(self.times[COMMITTED] > since)


def is_in_sync() -> bool:
    in_sync = [line.split("Isr: ")[1].split("\t")[0] for line in tool("kafka-topics", "--describe").splitlines() if "Isr: " in line]
    return bool(in_sync) and all(len(isr.split(",")) == len(NODES) for isr in in_sync)


def settle(workers: list[Worker]) -> None:
    wait_until("all replicas are in sync", is_in_sync)
    since = time.monotonic()
    wait_until("every producer commits", lambda: sum(worker.has_committed_since(since) for worker in workers) == len(workers))


def coordinator() -> int:
    found: list[int] = []

    def is_found() -> bool:
        state = tool("kafka-consumer-groups", "--describe", "--state", "--group", GROUP)
        found.extend(node for node in NODES if f":{9091 + node} " in state)
        return bool(found)

    wait_until("the group has a coordinator", is_found)
    return found[0]


def count_hangs(cluster: Ottla | Apache, kills: int) -> int:
    for node in NODES:
        cluster.start(node)
    create = ["kafka-topics", "--create", "--if-not-exists", "--topic", "t", "--partitions", str(PRODUCERS), "--replication-factor", "3"]
    wait_until("the topic exists", lambda: "Isr" in tool(*create) + tool("kafka-topics", "--describe", "--topic", "t"))
    workers = [Worker(number) for number in range(PRODUCERS)]
    settle(workers)
    for kill in range(kills):
        node, killed_at = coordinator(), time.monotonic()
        cluster.kill(node)
        time.sleep(DOWN_S)
        cluster.start(node)
        resumed = sum(worker.has_committed_since(killed_at + 0.5) for worker in workers)
        # Apache Kafka reports the node as in sync until its session has expired.
        time.sleep(0 if isinstance(cluster, Ottla) else 10)
        settle(workers)
        hangs = sum(worker.hangs for worker in workers)
        print(f"{type(cluster).__name__}: kill {kill + 1} of node {node}: {resumed} resumed within {DOWN_S} s; {hangs} hangs so far", flush=True)
    for worker in workers:
        worker.process.kill()
    for node in NODES:
        cluster.kill(node)
    return sum(worker.hangs for worker in workers)


def main() -> None:
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 30
    hangs = {"ottla": 0, "apache": 0}
    for name in sys.argv[2:] or hangs:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
            hangs[name] = count_hangs(Ottla(Path(home)) if name == "ottla" else Apache(Path(home)), kills)
        print(f"{name}: {hangs[name]} hangs in {kills} kills under {PRODUCERS} producers", flush=True)
    sys.exit(hangs["ottla"] > hangs["apache"])


if __name__ == "__main__":
    main()
