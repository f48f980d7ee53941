#!/usr/bin/env python3
"""Has every record its effect once while brokers and applications are killed?

    tests/faults/survival/exactly_once.py [KILLS]     30 kills with -9 for each client

Two applications of one client read numbers and write twice of each in transactions, some of which they give up. At the end a reader of
committed records must find each double once. Environment as for run.py, and RECORDS (6000).
"""
import os
import random
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from cluster import BROKERS, Cluster, Wrong, client, kill, prepared, program, until, workspace
from run import CLIENTS, PARTITIONS, SPACING

RECORDS = int(os.environ.get("RECORDS", "6000"))
WORKERS = ("a", "b")


def read(cluster: Cluster, isolation: str, *flags: str) -> list[int]:
    listed = cluster.tool("kafka-console-consumer", "--topic", "doubles", "--from-beginning", "--timeout-ms", "4000",
                          "--isolation-level", isolation, *flags)
    return [int(line) for line in listed.splitlines()]


def play(name: str, ottla: str, kills: int, home: Path) -> None:
    workers: dict[str, subprocess.Popen[bytes]] = {}
    with Cluster(ottla, home) as cluster:
        for topic in ("numbers", "doubles"):
            cluster.create(topic, PARTITIONS)
        numbers = "\n".join(str(number) for number in range(RECORDS))
        subprocess.run([ottla, "kafka-console-producer", "--bootstrap-server", cluster.bootstrap(), "--topic", "numbers"],
                       input=numbers, text=True, check=True, stdout=subprocess.DEVNULL)
        # With committed offsets, no client looks one up. If a rebalance interrupts that lookup, librdkafka goes on fetching the revoked
        # partition, and may deliver those records when it gets the partition back.
        cluster.await_tool("kafka-consumer-groups --group numbers --topic numbers --reset-offsets --to-earliest --execute", "NEW-OFFSET")

        def start(worker: str) -> None:
            workers[worker] = client(home, name, "double", cluster.bootstrap(), "numbers", "doubles", worker)

        for worker in WORKERS:
            start(worker)
        until("the first commit", lambda: read(cluster, "read_committed", "--max-messages", "1"))
        chance = random.Random(int(os.environ.get("SEED", "1")))
        for number in range(kills):
            time.sleep(chance.uniform(*SPACING))
            if chance.random() < 0.4:
                broker = chance.choice(BROKERS)
                print(f"{name} {number + 1}: broker {broker}", flush=True)
                cluster.restart(broker)
            else:
                worker = chance.choice(WORKERS)
                print(f"{name} {number + 1}: application {worker}", flush=True)
                kill(workers[worker])
                start(worker)
        expected = [2 * number for number in range(RECORDS)]

        def is_complete() -> bool:
            for worker, process in workers.items():
                if process.poll() is not None:
                    start(worker)
            return len(set(read(cluster, "read_committed"))) >= RECORDS

        # The verdict below says what is missing.
        with suppress(Wrong):
            until("all doubles", is_complete)
        for process in workers.values():
            kill(process)
        found = sorted(read(cluster, "read_committed"))
        written = len(read(cluster, "read_uncommitted"))
    missing, twice = len(set(expected) - set(found)), len(found) - len(set(found))
    print(f"{'PASS' if found == expected else 'FAIL'} {name}: {kills} kills; {len(found)} committed of {written} written, "
          f"{missing} missing, {twice} twice", flush=True)
    if found != expected:
        sys.exit(1)


def main() -> int:
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 30
    ottla, clients = program(), prepared(CLIENTS)
    if not clients:
        return 77
    for name in clients:
        with workspace() as home:
            play(name, ottla, kills, home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
