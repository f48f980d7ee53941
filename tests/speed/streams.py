#!/usr/bin/env python3
"""How fast applications of Kafka Streams are, in Rust, in SQL and in Java, with the same topologies on the same broker.

    SPEED=PROGRAM SQL_SPEED=PROGRAM [OTTLA=PROGRAM] [OTTLA_ORACLE=SCRIPT] tests/speed/streams.py [WHAT…]

SPEED and SQL_SPEED are the benches `speed` of streams and `queries` of sql, built with optimisations. WHAT: words windows join q3 q4 q5 q8
restore backlog, and of SQL filter sum rows hundred (all). The broker is a node of Ottla. Prints a table of records that went in for each second of
processor time; restoring is in keys a second of time. Fails when two programs have written different results.
"""
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
from typing import NamedTuple

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "lib"))
from cluster import COMPAT, ORACLE, end_all, jars, program, start_node

LOADS = {
    "words": "word count", "windows": "windowed count over 1,000,000 keys", "join": "stream–table join",
    "q3": "Nexmark 3", "q4": "Nexmark 4", "q5": "Nexmark 5", "q8": "Nexmark 8", "restore": "1,000,000 keys restored",
}
SQL = {"filter": "SQL: filter and project JSON", "sum": "SQL: windowed sum by key"}
# Where results go, here and in Java; of a table only the last value of each key counts.
RESULTS = {
    "words": ("counts", "counts", "table"), "join": ("joined", "joined", "stream"), "q3": ("q3", "q3", "table"),
    "q4": ("q4", "q4", "table"), "q5": ("q5", "q5", "table"), "q8": ("q8", "q8", "stream"),
    "filter": ("FINE", "filtered", "stream"), "sum": ("SUMS", "summed", "table"),
}
# What Kafka Streams has nothing like.
ALONE = {
    "backlog": "behind a backlog at 60 ms a record: {} ms for the longest query, {} ms for close",
    "rows": "{} rows by their keys while 30,000 updates a second come in: {} ms for half, {} ms for 99 %, {} ms at most",
    "hundred": "{} queries on one server: {} MiB",
}


class Run(NamedTuple):
    """What a program says of itself."""

    records: int
    cpu: float
    seconds: float
    peak_mib: int


def said(command: list[str], name: str, broker: str, home: pathlib.Path) -> list[str]:
    """The fields that a program prints of what it did."""
    state = home / f"state-{name}"
    done = subprocess.run([*command, broker, name, str(state)], check=False, capture_output=True, text=True, timeout=500)
    shutil.rmtree(state, ignore_errors=True)
    fields = next((line.split("\t") for line in done.stdout.splitlines() if line.startswith(f"{name}\t")), None)
    if done.returncode != 0 or fields is None:
        sys.exit(f"{command[-1]} {name}: {done.stdout[-1000:]} {done.stderr[-2000:]}")
    return fields[1:]


def measured(command: list[str], name: str, broker: str, home: pathlib.Path) -> Run:
    """One program with one load."""
    records, cpu, seconds, peak_mib = said(command, name, broker, home)
    return Run(int(records), float(cpu), float(seconds), int(peak_mib))


def written(broker: str, topic: str, begin: int, kind: str) -> tuple[int, str]:
    """The end of a topic, and what stands there from an offset on: how many keys, and a digest."""
    command = [os.environ["SPEED"], broker, "written", topic, str(begin), kind]
    done = subprocess.run(command, check=True, capture_output=True, text=True, timeout=300)
    _, end, keys, digest = done.stdout.split()
    return int(end), f"{keys} keys, {digest}"


def side_by_side(commands: list[list[str]], name: str, broker: str, home: pathlib.Path) -> list[Run]:
    """The programs with one load, one after the other. All must write the same."""
    here, there, kind = RESULTS.get(name, ("", "", ""))
    runs, results = [], []
    ends = {here: 0, there: 0}
    for command, topic in zip(commands, (here, there), strict=False):
        runs.append(measured(command, name, broker, home))
        if topic:
            ends[topic], digest = written(broker, topic, ends[topic], kind)
            results.append(digest)
    if len(set(results)) > 1:
        sys.exit(f"{name}: {results[0]} written here, {results[1]} in Java")
    return runs


def compiled(home: pathlib.Path) -> list[str]:
    """The same topologies in Java."""
    classes = home / "classes"
    source = COMPAT.parent / "crates/streams/testdata/Speed.java"
    subprocess.run(["javac", "-nowarn", "-cp", jars(), "-d", str(classes), str(source)], check=True)
    return ["java", "-Xmx1g", "-cp", f"{classes}:{jars()}", "Speed"]


def main(names: list[str]) -> None:
    """Measures, and prints the table."""
    home = pathlib.Path(tempfile.mkdtemp(prefix="streams-speed-"))
    try:
        broker = start_node(program(), home)
        own = {name: os.environ["SPEED"] for name in LOADS} | {name: os.environ["SQL_SPEED"] for name in SQL | ALONE}
        own["backlog"] = os.environ["SPEED"]
        for speed in {own[name] for name in names}:
            subprocess.run([speed, broker, "fill"], check=True)
        java = compiled(home) if ORACLE else None
        print("| | here | Kafka Streams | ratio | memory here, MiB | there |\n|---|---|---|---|---|---|", flush=True)
        for name in [name for name in names if name not in ALONE]:
            runs = side_by_side([[own[name]], *([java] if java else [])], name, broker, home)
            rates = [one.records / (one.seconds if name == "restore" else max(one.cpu, 0.01)) for one in runs]
            theirs = (f"{rates[1]:,.0f} | {rates[0] / rates[1]:.1f}", runs[1].peak_mib) if java else ("– | –", "–")
            print(f"| {(LOADS | SQL)[name]} | {rates[0]:,.0f} | {theirs[0]} | {runs[0].peak_mib} | {theirs[1]} |", flush=True)
        for name in [name for name in names if name in ALONE]:
            print(f"\n{ALONE[name].format(*said([own[name]], name, broker, home))}", flush=True)
    finally:
        end_all()
        shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    chosen = sys.argv[1:] or list(LOADS | SQL | ALONE)
    if not set(chosen) <= set(LOADS | SQL | ALONE) or not {"SPEED", "SQL_SPEED"} <= set(os.environ):
        sys.exit(__doc__)
    main(chosen)
