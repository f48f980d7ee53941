#!/usr/bin/env python3
"""Has every record its effect once while brokers and applications are killed?

    tests/faults/survival/exactly_once.py [KILLS]     30 kills with -9 for each client

Two applications of one client read numbers and write twice of each in transactions, some of which they give up. At the end a reader of
committed records must find each double once. Environment as for run.py, and RECORDS (6000).
"""
import os
import random
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from cluster import BROKERS, Cluster, client, prepared, program
from run import CLIENTS, HOME, PARTITIONS, SPACING

RECORDS = int(os.environ.get("RECORDS", "6000"))
WORKERS = ("a", "b")


def read(cluster: Cluster, isolation: str) -> list[int]:
    listed = cluster.tool("kafka-console-consumer", "--topic", "doubles", "--from-beginning", "--timeout-ms", "4000",
                          "--isolation-level", isolation)
    return [int(line) for line in listed.splitlines()]


def play(name: str, ottla: str, kills: int) -> bool:
    home = HOME.parent / f"exactly-once-{name}"
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    cluster = Cluster(ottla, home)
    workers: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for topic in ("numbers", "doubles"):
            cluster.create(topic, PARTITIONS)
        numbers = "\n".join(str(number) for number in range(RECORDS))
        subprocess.run([ottla, "kafka-console-producer", "--bootstrap-server", cluster.bootstrap(), "--topic", "numbers"],
                       input=numbers, text=True, check=True, stdout=subprocess.DEVNULL)

        def start(worker: str) -> None:
            workers[worker] = client(home, name, "double", cluster.bootstrap(), "numbers", "doubles", worker)

        for worker in WORKERS:
            start(worker)
        chance = random.Random(int(os.environ.get("SEED", "1")))
        for kill in range(kills):
            time.sleep(chance.uniform(*SPACING))
            if chance.random() < 0.4:
                broker = chance.choice(BROKERS)
                print(f"{name} {kill + 1}: broker {broker}", flush=True)
                cluster.restart(broker)
            else:
                worker = chance.choice(WORKERS)
                print(f"{name} {kill + 1}: application {worker}", flush=True)
                workers[worker].kill()
                workers[worker].wait()
                start(worker)
        expected = [2 * number for number in range(RECORDS)]
        until = time.time() + 120
        while time.time() < until and len(set(found := read(cluster, "read_committed"))) < RECORDS:
            for worker, process in workers.items():
                if process.poll() is not None:
                    start(worker)
        for process in workers.values():
            process.kill()
        found = sorted(read(cluster, "read_committed"))
        written = len(read(cluster, "read_uncommitted"))
    finally:
        cluster.end()
        for process in workers.values():
            process.kill()
    missing, twice = len(set(expected) - set(found)), len(found) - len(set(found))
    print(f"{'PASS' if found == expected else 'FAIL'} {name}: {kills} kills; {len(found)} committed of {written} written, "
          f"{missing} missing, {twice} twice", flush=True)
    return found == expected


def main() -> int:
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 30
    ottla, clients = program(), prepared(CLIENTS)
    if not clients:
        return 77
    right = [play(name, ottla, kills) for name in clients]
    return 0 if all(right) else 1


if __name__ == "__main__":
    sys.exit(main())
