#!/usr/bin/env python3
"""Do three brokers keep what they acknowledge while they are killed?

    tests/faults/survival/run.py [KILLS]     30 kills of one or two brokers, with -9 or a stop of some seconds; then of all nodes
    OLD=PROGRAM tests/faults/survival/run.py       all nodes run an older version of the program, and are upgraded one after the other

Environment: OTTLA, the program (default: the newer of target/release/ottla and target/debug/ottla); SPACING of the kills in seconds
(2,5); SEED (1); CLIENTS (java,confluent-kafka,franz-go). The status is 0 when nothing is wrong, 77 when it cannot run here.
"""
import os
import random
import signal
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from check import Acked, Found, History, anomalies
from cluster import BROKERS, Cluster, client, kill, prepared, program, until, workspace

TOPIC, GROUP, PARTITIONS = "kept", "readers", 3
SPACING = tuple(float(part) for part in os.environ.get("SPACING", "2,5").split(","))
CLIENTS = os.environ.get("CLIENTS", "java,confluent-kafka,franz-go").split(",")


def disturb(cluster: Cluster, kills: int) -> None:
    chance = random.Random(int(os.environ.get("SEED", "1")))
    for number in range(kills):
        time.sleep(chance.uniform(*SPACING))
        hit = chance.sample(BROKERS, chance.choice([1, 1, 2]))
        stops = chance.random() < 0.3
        away = chance.uniform(0.2, 12.0 if stops else 3.0)
        print(f"{number + 1}: {'stops' if stops else 'kills'} {hit} for {away:.1f} s", flush=True)
        for broker in hit:
            cluster.nodes[broker].process.send_signal(signal.SIGSTOP if stops else signal.SIGKILL)
        time.sleep(away)
        for broker in hit:
            if stops:
                cluster.nodes[broker].process.send_signal(signal.SIGCONT)
            else:
                cluster.nodes[broker].process.wait()
                cluster.start(broker)


def upgrade(cluster: Cluster, old: str, new: str) -> None:
    """Replaces the program node by node. One goes back, as long as no feature was raised, and forth again."""
    for node, program in [(1, new), (2, new), (2, old), (2, new), (3, new), (0, new)]:
        cluster.nodes[node].ottla = program
        cluster.restart(node, signal.SIGTERM)
        cluster.wait_for_all(TOPIC, f"node {node} runs {program}")
        print(f"node {node} runs {'the old' if program == old else 'the new'} version", flush=True)
    cluster.tool("kafka-features", "upgrade", "--release-version", "4.3")


def read_acked(home: Path, names: list[str]) -> list[Acked]:
    acked = []
    for name in names:
        for line in (home / f"write-{name}").read_text().splitlines():
            writer, number, partition, offset = line.split()
            acked.append(Acked(writer, int(number), int(partition), int(offset)))
    return acked


def read_topic(cluster: Cluster) -> list[Found]:
    listed = cluster.tool("kafka-console-consumer", "--topic", TOPIC, "--from-beginning", "--timeout-ms", "5000",
                          "--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true")
    found = []
    for line in listed.splitlines():
        partition, offset, value = line.split("\t")
        writer, number = value.split()
        found.append(Found(int(partition.split(":")[1]), int(offset.split(":")[1]), writer, int(number)))
    return found


def read_committed(home: Path, name: str) -> list[tuple[int, int]]:
    lines = (home / f"committed-{name}").read_text().splitlines()
    words = (line.split() for line in lines)
    return [(int(partition), int(offset)) for _, verb, partition, offset in words if verb == "committed"]


def read_replicas(home: Path) -> dict[int, list[bytes]]:
    def log(broker: int, partition: int) -> bytes:
        segments = sorted((home / str(broker) / f"{TOPIC}-{partition}").glob("*.log"))
        return b"".join(segment.read_bytes() for segment in segments)
    return {partition: [log(broker, partition) for broker in BROKERS] for partition in range(PARTITIONS)}


def main() -> int:
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 30
    ottla = program()
    clients = prepared(CLIENTS)
    if not clients:
        return 77
    old = os.environ.get("OLD")
    with workspace() as home:
        cluster = Cluster(old or ottla, home)
        cluster.create(TOPIC, PARTITIONS)
        cluster.wait_for_all(TOPIC, "at the start")
        running = [client(home, name, "write", cluster.bootstrap(), TOPIC, name) for name in clients]
        readers = [client(home, clients[0], "committed", cluster.bootstrap(), TOPIC, GROUP),
                   client(home, clients[0], "member", cluster.bootstrap(), TOPIC, GROUP, "reader", "eager")]
        until("a record of each writer, and a commit", lambda: all((home / f"write-{name}").stat().st_size for name in clients)
              and " committed " in (home / f"committed-{clients[0]}").read_text(), pause=0.2)
        if old:
            upgrade(cluster, old, ottla)
        else:
            disturb(cluster, kills)
        for writer in running:
            writer.terminate()
        late = [name for name, writer in zip(clients, running, strict=True) if writer.wait(90) not in (0, 128 + signal.SIGTERM)]
        time.sleep(3)
        for reader in readers:
            kill(reader)
        cluster.wait_for_all(TOPIC, "after the last kill")
        for node in cluster.nodes:
            cluster.kill(node)
        replicas = read_replicas(home)
        for node in cluster.nodes:
            cluster.start(node)
        cluster.wait_for_all(TOPIC, "after all were killed")
        history = History(read_acked(home, clients), read_topic(cluster), read_committed(home, clients[0]), replicas, set(clients))
        wrong = anomalies(history) + [f"{name} did not end well" for name in late]
        for sentence in wrong[:20]:
            print(sentence)
        print(f"{'6 upgrades' if old else f'{kills} kills'}; {len(history.acked)} records acknowledged, {len(history.found)} read, "
              f"{len(history.committed)} commits seen; {len(wrong)} anomalies")
        if wrong:
            sys.exit(1)
    return 0


if __name__ == "__main__":
    sys.exit(main())
