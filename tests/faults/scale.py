#!/usr/bin/env python3
"""Starts many brokers, kills ten in turn under load, checks that no acknowledged record is lost, and prints memory and idle CPU.

    [OTTLA=BINARY] tests/faults/scale.py [BROKERS [PARTITIONS [KILLS]]]     (100, 10,000, 10)

IDLE_SECONDS (15) is the duration of the measurement.
"""
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import end, is_in_sync, isolate, program, start, until, workspace

OTTLA = program()
TOPICS = 10
IDLE_SECONDS = int(os.environ.get("IDLE_SECONDS", "15"))


def ottla(line: str) -> str:
    return subprocess.run([OTTLA, *line.split()], capture_output=True, text=True, timeout=300, check=False).stdout


def is_replicated(partitions: int) -> bool:
    described = ottla("kafka-topics --describe")
    return described.count("Isr: ") == partitions and is_in_sync(described)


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


def kill_under_load(cluster: Path, brokers: int, partitions: int, kills: int) -> None:
    log = cluster / "producer.json"
    # The tool's default is retries=0, which fails the sends that are in flight at a failover.
    config = cluster / "producer.properties"
    config.write_text("retries=2147483647")
    with log.open("w") as output:
        line = "kafka-verifiable-producer --bootstrap-server 127.0.0.1:9092,127.0.0.1:9093 --topic t0 --throughput 100 --repeating-keys 100000"
        producer = start([OTTLA, *line.split(), "--command-config", config], cluster / "producer.log", stdout=output)
    until("the first acknowledgement", lambda: "producer_send_success" in log.read_text(), pause=0.1)
    for node in range(1, brokers + 1, max(1, brokers // kills))[:kills]:
        ottla(f"cluster kill {node} --dir {cluster}")
        size = log.stat().st_size
        time.sleep(2)
        if log.stat().st_size == size:
            print(f"no acknowledgement within 2 s of the kill of node {node}", flush=True)
        ottla(f"cluster start {node} --dir {cluster}")
        until(f"node {node} is in sync", lambda: is_replicated(partitions), pause=0.5)
    end(producer)
    events = [json.loads(line) for line in log.read_text().splitlines()]
    acknowledged = {event["value"] for event in events if event["name"] == "producer_send_success"}
    failed = sum(event["name"] == "producer_send_error" for event in events)
    lost = acknowledged - set(ottla("consume t0").split())
    if lost or failed or not acknowledged:
        sys.exit(f"FAIL {len(acknowledged)} records acknowledged, {len(lost)} lost, {failed} failed")
    print(f"PASS {len(acknowledged)} records acknowledged through {kills} kills, none lost or failed")


def main(brokers: int = 100, partitions: int = 10_000, kills: int = 10) -> None:
    with workspace("ottla-scale-") as home:
        cluster = home / "c"
        nodes = start([OTTLA, "cluster", str(brokers), "--dir", cluster], home / "cluster.log", stdout=subprocess.PIPE)
        print(nodes.stdout.readline().decode().partition(", ready")[2], end="", flush=True)
        for topic in range(TOPICS):
            ottla(f"kafka-topics --create --topic t{topic} --partitions {partitions // TOPICS} --replication-factor 3")
        until("all replicas exist", lambda: len(list(cluster.glob("*/t*-*/partition.metadata"))) == 3 * partitions, pause=0.5)
        until("all replicas are in sync", lambda: is_replicated(partitions), pause=0.5)
        time.sleep(IDLE_SECONDS * 2 / 3)
        report_idle(process_ids(cluster, brokers))
        kill_under_load(cluster, brokers, partitions, kills)


if __name__ == "__main__":
    isolate()
    main(*map(int, sys.argv[1:]))
