"""Share consumers of Java, librdkafka and franz-go form one group while nodes and workers are killed.

Each record's value says what workers do with it: accept, reject, release, or retry (release once, then accept). DEAD_LETTERS=0 runs without
a dead-letter topic; a last delivery that a kill loses then counts as a dropped record.
"""
import os
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

import history
from cluster import BROKERS, Wrong
from confluent_kafka import Producer
from rig import (
    CHANCE,
    JAVA,
    Clients,
    kill_node,
    lags,
    main,
    three_nodes,
    tool,
    until,
)

PARTITIONS = 4
DELIVERY_LIMIT = 5
ACTIONS = ["accept"] * 44 + ["retry"] * 4 + ["reject", "release"]
HAS_DEAD_LETTERS = os.environ.get("DEAD_LETTERS") != "0"
CLIENTS = ("java", "librdkafka", "franz")


class Jobs(threading.Thread):
    """Produces about 300 records a second, for at most an hour."""

    def __init__(self, servers: str) -> None:
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "linger.ms": 30, "log_level": 0})
        self.stopping = threading.Event()
        self.acknowledged: set[history.Place] = set()
        self.start()

    def run(self) -> None:
        for number in range(1_200_000):
            if self.stopping.wait(0.003):
                return
            self.producer.produce("jobs", ACTIONS[number // PARTITIONS % len(ACTIONS)], partition=number % PARTITIONS, on_delivery=self.note)
            self.producer.poll(0)

    def note(self, error: Any, message: Any) -> None:
        if error is None:
            self.acknowledged.add((message.partition(), message.offset()))

    def finish(self) -> None:
        self.stopping.set()
        self.join()
        if self.producer.flush(120):
            raise Wrong("the producer is stuck")


def deliveries(home: Path) -> list[history.Delivery]:
    return [one for file in sorted(home.glob("*.out")) for one in history.parse(file.stem, file.read_text())]


def all_clients_work(home: Path, since: float) -> bool:
    working = {one.worker.split("-")[0] for one in deliveries(home) if one.confirmed and one.time > since * 1000}
    return working == set(CLIENTS)


def dead_letters(servers: str) -> dict[history.Place, int]:
    lines = tool(servers, "kafka-console-consumer --topic dlq.jobs --partition 0 --offset earliest --timeout-ms 3000 --formatter-property "
                          "print.headers=true --formatter-property print.value=false --formatter-property headers.separator=|").splitlines()
    letters = [dict(header.removeprefix("__dlq.errors.").split(":", 1) for header in line.split("|")) for line in lines]
    return {(int(letter["partition"]), int(letter["offset"])): int(letter["delivery.count"]) for letter in letters}


def test(home: Path, kills: int = 20) -> str:
    with three_nodes(home) as nodes:
        servers, configs = nodes.servers, "share.auto.offset.reset=earliest"
        nodes.create("jobs", PARTITIONS)
        if HAS_DEAD_LETTERS:
            nodes.create("dlq.jobs", 1, "--config=errors.deadletterqueue.group.enable=true")
            configs += ",errors.deadletterqueue.topic.name=dlq.jobs"
        tool(servers, f"kafka-configs --alter --group workers --add-config {configs}")
        python = [sys.executable, str(Path(__file__).with_name("worker.py")), servers]
        go = [f"{os.environ['COMPAT_HOME']}/queues/franz-go/program", servers]
        commands = {"java-a": [*JAVA, "Worker", servers], "librdkafka-a": python, "librdkafka-b": python, "franz-a": go, "franz-b": go}
        with Clients(home, commands) as workers:
            jobs = Jobs(servers)
            until("every client has acknowledged records", lambda: all_clients_work(home, 0))
            for kill in range(1, kills + 1):
                node = CHANCE.choice(BROKERS)
                print(f"kill {kill}: node {node}", flush=True)
                kill_node(nodes, node)
                if kill % 2 == 0:
                    workers.kill_and_restart(list(commands)[kill // 2 % len(commands)])
                nodes.await_healthy()
                tool(servers, "kafka-leader-election --election-type preferred --all-topic-partitions")
                time.sleep(CHANCE.uniform(0.5, 3))
            last_kill = time.time()
            until("every client works after the last kill", lambda: all_clients_work(home, last_kill))
            jobs.finish()
            listed = (line.split(":") for line in tool(servers, "kafka-get-offsets --topic jobs").split())
            ends = {int(partition): int(end) for _, partition, end in listed}
            until("the group has no lag", lambda: lags(servers, "workers") == [0] * PARTITIONS)
            # A last failover of every partition must bring nothing back.
            for node in BROKERS:
                kill_node(nodes, node)
                nodes.await_healthy()
            workers.check_alive()
        dead = dead_letters(servers) if HAS_DEAD_LETTERS else None
    records = {(partition, offset) for partition, end in ends.items() for offset in range(end)}
    everything = deliveries(home)
    violations, outcomes = history.check(sorted(records | jobs.acknowledged), everything, dead, DELIVERY_LIMIT)
    if violations:
        raise Wrong(f"{len(violations)} violations:\n" + "\n".join(violations[:20]))
    shares = Counter(one.worker.split("-")[0] for one in everything)
    return f"{kills + len(BROKERS)} kills of nodes, {kills // 2} of workers; {len(records)} records: {dict(outcomes)}; deliveries: {dict(shares)}"


if __name__ == "__main__":
    main(test)
