"""Counts the exactly-once producers that hang when their group coordinator is killed. Start it with `run`.

A producer hangs if one call of `send_offsets_to_transaction` lasts for twice its timeout. It is then replaced, so every kill hits six.
"""
import multiprocessing
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import (
    ApacheNode,
    Node,
    is_in_sync,
    node_settings,
    program,
    until,
    voters,
    workspace,
)
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

NODES = (1, 2, 3)
PRODUCERS = 6
TIMEOUT_S = 15
DOWN_S = 3
GROUP = "pipeline"
SERVERS = ",".join(f"127.0.0.1:{9091 + node}" for node in NODES)
VOTERS = voters({node: 10091 + node for node in NODES})
SETTINGS = ["offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4", "transaction.state.log.num.partitions=4"]
PROCESSES = multiprocessing.get_context("spawn")
# The fields of a producer's shared array: its last commit, and the start of its current send_offsets_to_transaction, or 0.
COMMITTED, SENDING = 0, 1


def tool(*arguments: str) -> str:
    command = [program(), *arguments, "--bootstrap-server", SERVERS]
    return subprocess.run(command, check=False, text=True, capture_output=True, timeout=180).stdout


def new_node(name: str, home: Path, node: int) -> Node | ApacheNode:
    if name == "apache":
        return ApacheNode(home / str(node), node, 9091 + node, "broker,controller", VOTERS, FACTOR="3", KAFKA_HEAP="-Xmx1g")
    return Node(home / f"{node}.properties", [*node_settings(node, home / str(node), VOTERS, 9091 + node, 10091 + node), *SETTINGS]).format()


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


def settle(workers: list[Worker]) -> None:
    until("all replicas are in sync", lambda: is_in_sync(tool("kafka-topics", "--describe")), pause=0.5)
    since = time.monotonic()
    until("every producer commits", lambda: sum(worker.has_committed_since(since) for worker in workers) == len(workers), pause=0.5)


def coordinator() -> int | None:
    state = tool("kafka-consumer-groups", "--describe", "--state", "--group", GROUP)
    return next((node for node in NODES if f":{9091 + node} " in state), None)


def count_hangs(name: str, home: Path, kills: int) -> int:
    # A start of Apache Kafka returns only once the node listens, which needs a quorum.
    starter, nodes = ThreadPoolExecutor(len(NODES)), {node: new_node(name, home, node) for node in NODES}
    list(starter.map(lambda node: node.start(), nodes.values()))
    create = ["kafka-topics", "--create", "--if-not-exists", "--topic", "t", "--partitions", str(PRODUCERS), "--replication-factor", "3"]
    until("the topic exists", lambda: "Isr" in tool(*create) + tool("kafka-topics", "--describe", "--topic", "t"), pause=0.5)
    workers = [Worker(number) for number in range(PRODUCERS)]
    settle(workers)
    for kill in range(kills):
        node, killed_at = until("the group has a coordinator", coordinator, pause=0.5), time.monotonic()
        nodes[node].end()
        time.sleep(DOWN_S)
        started = starter.submit(nodes[node].start)
        resumed = sum(worker.has_committed_since(killed_at + 0.5) for worker in workers)
        started.result()
        # Apache Kafka reports the node as in sync until its session has expired.
        time.sleep(0 if name == "ottla" else 10)
        settle(workers)
        hangs = sum(worker.hangs for worker in workers)
        print(f"{name.title()}: kill {kill + 1} of node {node}: {resumed} resumed within {DOWN_S} s; {hangs} hangs so far", flush=True)
    for worker in workers:
        worker.process.kill()
    return sum(worker.hangs for worker in workers)


def main() -> None:
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 30
    hangs = {"ottla": 0, "apache": 0}
    for name in sys.argv[2:] or hangs:
        with workspace() as home:
            hangs[name] = count_hangs(name, home, kills)
        print(f"{name}: {hangs[name]} hangs in {kills} kills under {PRODUCERS} producers", flush=True)
    sys.exit(hangs["ottla"] > hangs["apache"])


if __name__ == "__main__":
    main()
