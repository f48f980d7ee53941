#!/usr/bin/env python3
"""Counts the user-space instructions and the system calls of the brokers per request, with Valgrind, and compares them with counts.json.

    OTTLA=BINARY tests/speed/counts.py [--record]

One request of one record is in flight. The last load has 200 replicated partitions, and fetches all of them without a session.
Each load runs three times. A count that repeats within 2 % fails at 10 % growth; the others are only reported. The recorded counts
are the highest of three runs of the unoptimized build on x86-64. --record replaces them.
Under Valgrind, reading the clock is a system call too. The work of timers grows with a run's duration, and so with the machine's
slowness. A further run of few, spaced requests measures it, and it is subtracted.
"""
import json
import platform
import re
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "lib"))
from cluster import (
    Node,
    free_port,
    listens,
    node_settings,
    program,
    until,
    voters,
    workspace,
)
from raw_producer import RawProducer

RECORDED = HERE / "counts.json"
REQUESTS, ROUNDS = 500, 3
SPACED_REQUESTS = 25
#: Shorter than a follower's fetch waits, so that followers fetch once per request, as in the other runs.
SPACING_SECONDS = 0.35
MANY_PARTITIONS = 200
REPLICAS = {"t": "1", "r": "1:2", "m": ",".join(["1:2"] * MANY_PARTITIONS)}
REPEATS_WITHIN, GROWTH_MAX = 1.02, 1.10
EVENTS = {"instructions": "Ir", "system calls": "sysCount"}
SETTINGS = ["num.network.threads=1", "ottla.scrub.bytes.per.second=0", "broker.session.timeout.ms=120000"]


@dataclass(frozen=True)
class Run:
    """What a run took, per request."""

    seconds: float
    events: dict[str, float]


def without_timers(run: Run, spaced: Run, event: str) -> float:
    per_second = (spaced.events[event] - run.events[event]) / (spaced.seconds - run.seconds)
    return run.events[event] - per_second * run.seconds


def start_nodes(ottla: str, home: Path, ports: list[int]) -> list[int]:
    """Starts a controller and two brokers. Returns the process ids of the brokers, which run under Valgrind."""
    pids = []
    for node, port in enumerate(ports):
        own = node_settings(node, home / str(node), voters({0: ports[0]}), **{"broker" if node else "controller": port})
        valgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", f"--callgrind-out-file={home}/calls.%p"] if node else []
        pids.append(Node(home / f"{node}.properties", [*own, *SETTINGS], ottla, valgrind).format().start().pid)
    until("the start of the brokers", lambda: all(listens(port) and "serving" in (home / f"{node}.log").read_text()
                                                  for node, port in enumerate(ports) if node))
    return pids[1:]


def control(pid: int, command: str) -> None:
    subprocess.run(["vgdb", f"--pid={pid}", "--max-invoke-ms=0", command], check=True, capture_output=True, timeout=120)


def count(home: Path, pids: list[int], request: Callable[[], bool], requests: int = REQUESTS, spacing: float = 0) -> Run:
    """Counts the events of these processes."""
    for pid in pids:
        control(pid, "zero")
    started = time.monotonic()
    for _ in range(requests):
        if not request():
            sys.exit("a request failed")
        time.sleep(spacing)
    seconds = time.monotonic() - started
    totals = dict.fromkeys(EVENTS, 0.0)
    for pid in pids:
        control(pid, "dump")
        (dump,) = home.glob(f"calls.{pid}.*")
        lines = dict(re.findall(r"^(events|totals): (.*)$", dump.read_text(errors="replace"), re.MULTILINE))
        dump.unlink()
        events = dict(zip(lines["events"].split(), lines["totals"].split()))
        totals = {name: total + int(events[EVENTS[name]]) / requests for name, total in totals.items()}
    return Run(seconds / requests, totals)


def measure(ottla: str, home: Path) -> dict[str, list[float]]:
    ports = [free_port() for _ in range(3)]
    pids = start_nodes(ottla, home, ports)
    producers: dict[str, RawProducer] = {}

    def create(topic: str) -> None:
        replicas = REPLICAS[topic]
        subprocess.run([ottla, "kafka-topics", "--bootstrap-server", f"127.0.0.1:{ports[1]}", "--create", "--topic", topic,
                        "--replica-assignment", replicas, "--config", f"min.insync.replicas={2 if ':' in replicas else 1}"], check=True)
        producers[topic] = RawProducer(ports[1], topic)
        producers[topic].first_ack()

    def fetch(topic: str, partitions: int) -> bool:
        """Appends a record to partition 0, and reads it with a Fetch v4 that lists it after the empty partitions."""
        producer = producers[topic]
        offset = struct.unpack_from(">q", producer.call(0, 3, producer.request), 21)[0]
        listed = b"".join(struct.pack(">iqi", index, 0 if index else offset, 1 << 20) for index in reversed(range(partitions)))
        request = struct.pack(">iiiibih", -1, 500, 1, 1 << 20, 0, 1, 1) + producer.topic + struct.pack(">i", partitions) + listed
        return producer.call(1, 4, request).endswith(b"x\0")

    loads: dict[str, tuple[str, list[int], Callable[[], bool]]] = {
        "produce": ("t", pids[:1], lambda: producers["t"].send()),
        "produce and fetch": ("t", pids[:1], lambda: fetch("t", 1)),
        "replicated produce": ("r", pids, lambda: producers["r"].send()),
        "many partitions": ("m", pids, lambda: fetch("m", MANY_PARTITIONS)),
    }
    found: dict[str, list[float]] = {}
    for load, (topic, measured, request) in loads.items():
        # Not earlier: timers visit idle partitions too, and the slower the machine, the more of that falls on each request.
        if topic not in producers:
            create(topic)
        # The first round warms up.
        runs = [count(home, measured, request) for _ in range(1 + ROUNDS)][1:]
        spaced = count(home, measured, request, SPACED_REQUESTS, SPACING_SECONDS)
        for event in EVENTS:
            found[f"{load}: {event}"] = [without_timers(run, spaced, event) for run in runs]
    return found


def main() -> int:
    if not shutil.which("valgrind"):
        print("Valgrind is not installed")
        return 77
    with workspace() as home:
        found = measure(program(), home)
    if "--record" in sys.argv:
        RECORDED.write_text(json.dumps({name: round(max(values), 1) for name, values in found.items()}, indent=2) + "\n")
    recorded, status = json.loads(RECORDED.read_text()), 0
    for name, values in found.items():
        is_checked = max(values) <= REPEATS_WITHIN * min(values) and platform.machine() == "x86_64"
        has_grown = is_checked and min(values) > GROWTH_MAX * recorded[name]
        verdict = "FAIL" if has_grown else "ok" if is_checked else "only reported"
        print(f"{name:<34} {min(values):>11,.1f} to {max(values):>11,.1f}   recorded {recorded[name]:>11,.1f}   {verdict}")
        status |= has_grown
    return status


if __name__ == "__main__":
    sys.exit(main())
