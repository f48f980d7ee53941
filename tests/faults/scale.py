#!/usr/bin/env python3
"""Starts many brokers, kills ten in turn under load, checks that no acknowledged record is lost, and prints memory and idle CPU.

    OTTLA=BINARY unshare -n sh -c 'ip link set lo up; tests/faults/scale.py [BROKERS [PARTITIONS]]'
"""
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

OTTLA = os.path.abspath(os.environ.get("OTTLA", "target/release/ottla"))
KILLS = 10
TOPICS = 10
IDLE_SECONDS = 15


def ottla(line: str) -> str:
    return subprocess.run([OTTLA, *line.split()], capture_output=True, text=True, timeout=300, check=False).stdout


def wait(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"FAIL timed out waiting until {what}")
        time.sleep(0.5)


def is_replicated(partitions: int) -> bool:
    rows = [line for line in ottla("kafka-topics --describe").splitlines() if "Isr: " in line]
    return len(rows) == partitions and all(row.split("Isr: ")[1].split("\t")[0].count(",") == 2 for row in rows)


def process_ids(cluster: Path, count: int) -> list[int]:
    """The processes of the nodes, in the order of their ids."""
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            found[path.read_text().split("\0")[-2]] = int(path.parent.name)
        except (OSError, IndexError, UnicodeDecodeError):
            continue
    return [found[str(cluster / f"{node}.properties")] for node in range(1, count + 1)]


def cpu_seconds(pid: int) -> float:
    return sum(int((task / "schedstat").read_text().split()[0]) for task in Path(f"/proc/{pid}/task").iterdir()) / 1e9


def memory_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def report_idle(pids: list[int]) -> None:
    before = [cpu_seconds(pid) for pid in pids]
    time.sleep(IDLE_SECONDS)
    cpu = [(cpu_seconds(pid) - start) / IDLE_SECONDS * 100 for pid, start in zip(pids, before, strict=True)]
    for name, values in (("resident MiB", [memory_mib(pid) for pid in pids]), ("idle CPU, % of a core", cpu)):
        print(f"{name}: median {statistics.median(values):.2f}, maximum {max(values):.2f}, sum {sum(values):.1f}", flush=True)


def kill_under_load(cluster: Path, brokers: int, partitions: int) -> None:
    log = cluster / "producer.json"
    # The tool's default is retries=0, which fails the sends that are in flight at a failover.
    config = cluster / "producer.properties"
    config.write_text("retries=2147483647")
    with log.open("w") as output:
        line = "kafka-verifiable-producer --bootstrap-server 127.0.0.1:9092,127.0.0.1:9093 --topic t0 --throughput 100 --repeating-keys 100000"
        producer = subprocess.Popen([OTTLA, *line.split(), "--command-config", config], stdout=output)
    try:
        for node in range(1, brokers + 1, max(1, brokers // KILLS))[:KILLS]:
            ottla(f"cluster kill {node} --dir {cluster}")
            size = log.stat().st_size
            time.sleep(2)
            if log.stat().st_size == size:
                print(f"no acknowledgement within 2 s of the kill of node {node}", flush=True)
            ottla(f"cluster start {node} --dir {cluster}")
            wait(f"node {node} is in sync", lambda: is_replicated(partitions))
    finally:
        producer.terminate()
        producer.wait()
    events = [json.loads(line) for line in log.read_text().splitlines()]
    acknowledged = {event["value"] for event in events if event["name"] == "producer_send_success"}
    failed = sum(event["name"] == "producer_send_error" for event in events)
    lost = acknowledged - set(ottla("consume t0").split())
    if lost or failed or not acknowledged:
        sys.exit(f"FAIL {len(acknowledged)} records acknowledged, {len(lost)} lost, {failed} failed")
    print(f"PASS {len(acknowledged)} records acknowledged through {KILLS} kills, none lost or failed")


def main(brokers: int = 100, partitions: int = 10_000) -> None:
    with tempfile.TemporaryDirectory(prefix="ottla-scale-") as home:
        cluster = Path(home) / "c"
        with subprocess.Popen([OTTLA, "cluster", str(brokers), "--dir", str(cluster)], stdout=subprocess.PIPE, text=True) as nodes:
            try:
                print(nodes.stdout and nodes.stdout.readline().partition(", ready")[2], end="", flush=True)
                for topic in range(TOPICS):
                    ottla(f"kafka-topics --create --topic t{topic} --partitions {partitions // TOPICS} --replication-factor 3")
                wait("all replicas exist", lambda: len(list(cluster.glob("*/t*-*/partition.metadata"))) == 3 * partitions)
                wait("all replicas are in sync", lambda: is_replicated(partitions))
                time.sleep(10)
                report_idle(process_ids(cluster, brokers))
                kill_under_load(cluster, brokers, partitions)
            finally:
                nodes.kill()
                time.sleep(2)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
