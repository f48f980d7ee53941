#!/usr/bin/env python3
"""Do Apache's own applications do everything exactly once, while they and the brokers are killed?

    OTTLA_ORACLE=SCRIPT tests/faults/survival/applications.py [KILLS]     20 kills with -9 for each of them

OTTLA_ORACLE is as for tests/apache/quorum.py; only its jars are used. Two instances of a Kafka Streams application with exactly_once_v2 count words: the
last count of each must be right. Then two workers of Connect bring a growing file into a topic, with exactly.once.source.support: whoever
reads committed records must find each line once. Environment as for run.py, and RECORDS (20000).
"""
import json
import os
import random
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "lib"))
from cluster import BROKERS, Cluster, Wrong, free_port, isolate, jars, kill, program, run, shell, start, until, workspace
from run import PARTITIONS

RECORDS = int(os.environ.get("RECORDS", "20000"))
WORDS = 50
#: Seconds between two kills: long enough for a JVM to come back and do something.
SPACING = (1.5, 6.0)
#: Seconds that may pass after the last kill.
PATIENCE = 240


class Applications:
    """Two processes of Java on a cluster of their own."""

    def __init__(self, name: str, home: Path, class_path: str, command: Callable[[str], list[str]]) -> None:
        self.name, self.home, self.class_path, self.command = name, home, class_path, command
        self.cluster = Cluster(program(), self.home)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, which: str) -> None:
        java = ["java", "-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", self.class_path]
        self.processes[which] = start([*java, *self.command(which)], self.home / f"{which}.log")

    def kill_some(self, kills: int, output: str, between: Callable[[int], None]) -> None:
        chance = random.Random(int(os.environ.get("SEED", "1")))
        for number in range(kills):
            between(number)
            if number == 0:
                until("the first result", lambda: self.committed(output, "--max-messages", "1"), PATIENCE)
            time.sleep(chance.uniform(*SPACING))
            if chance.random() < 0.4:
                victim = str(broker := chance.choice(BROKERS))
                self.cluster.restart(broker)
            else:
                victim = chance.choice(list(self.processes))
                kill(self.processes[victim])
                self.start(victim)
            print(f"{self.name} {number + 1}: {victim}", flush=True)

    def committed(self, topic: str, *more: str) -> list[str]:
        return self.cluster.tool("kafka-console-consumer", "--topic", topic, "--from-beginning", "--timeout-ms", "4000",
                                 "--isolation-level", "read_committed", *more).splitlines()

    def write(self, topic: str, lines: list[str]) -> None:
        run(program(), "kafka-console-producer", "--bootstrap-server", self.cluster.bootstrap(), "--topic", topic,
            "--producer-property", "acks=all", given="\n".join(lines), seconds=120)


def streams(home: Path, class_path: str, kills: int) -> str:
    """Counts words."""
    one = Applications("streams", home, class_path, lambda which: ["Counts", one.cluster.bootstrap(), which, str(one.home / which)])
    for topic in ("words", "counts"):
        one.cluster.create(topic, PARTITIONS)
    for which in ("one", "two"):
        one.start(which)
    share = RECORDS // kills
    one.kill_some(kills, "counts", lambda kill: one.write("words", [f"w{number % WORDS}" for number in range(kill * share, (kill + 1) * share)]))
    expected = {f"w{word}": sum(number % WORDS == word for number in range(share * kills)) for word in range(WORDS)}

    def read_counts() -> dict[str, int]:
        rows = (line.split("\t") for line in one.committed("counts", "--formatter-property", "print.key=true"))
        return {word: int(count) for word, count in rows}

    with suppress(Wrong):
        until("the counts", lambda: read_counts() == expected, PATIENCE)
    # What comes late would spoil it.
    time.sleep(3)
    counts = read_counts()
    if wrong := {word: (counts.get(word), count) for word, count in expected.items() if counts.get(word) != count}:
        raise Wrong(f"{len(wrong)} counts are wrong, (found, expected): {dict(list(wrong.items())[:3])}")
    return f"{kills} kills, {share * kills} words, {WORDS} exact counts"


def connect(home: Path, class_path: str, kills: int) -> str:
    """Brings a file into a topic."""
    ports = {which: free_port() for which in ("one", "two")}
    one = Applications("connect", home, class_path, lambda which: ["org.apache.kafka.connect.cli.ConnectDistributed", str(one.home / f"{which}.properties")])
    file = one.home / "file"
    connector = {"connector.class": "FileStreamSource", "tasks.max": "1", "file": str(file), "topic": "lines", "exactly.once.support": "required"}
    one.cluster.create("lines", 1)
    file.touch()
    for which, port in ports.items():
        (one.home / f"{which}.properties").write_text("\n".join([
            f"bootstrap.servers={one.cluster.bootstrap()}", "group.id=workers", f"listeners=http://127.0.0.1:{port}",
            "key.converter=org.apache.kafka.connect.storage.StringConverter",
            "value.converter=org.apache.kafka.connect.storage.StringConverter", "exactly.once.source.support=enabled",
            *(f"{kind}.storage.topic=connect-{kind}" for kind in ("config", "offset", "status")), "offset.flush.interval.ms=500",
            "session.timeout.ms=6000", "heartbeat.interval.ms=1000", "scheduled.rebalance.max.delay.ms=1000",
            "plugin.discovery=service_load"]))
        one.start(which)
    ask = urllib.request.Request(f"http://127.0.0.1:{ports['one']}/connectors/file/config", json.dumps(connector).encode(),
                                 {"Content-Type": "application/json"}, method="PUT")
    until("a worker takes the connector", lambda: urllib.request.urlopen(ask, timeout=30), PATIENCE, 1, (OSError,)).close()
    share = RECORDS // kills

    def grow(kill: int) -> None:
        with open(file, "a", encoding="utf-8") as lines:
            lines.writelines(f"{number}\n" for number in range(kill * share, (kill + 1) * share))

    one.kill_some(kills, "lines", grow)
    expected = [str(number) for number in range(share * kills)]
    with suppress(Wrong):
        until("the lines", lambda: len(one.committed("lines")) >= len(expected), PATIENCE)
    time.sleep(3)
    if (found := one.committed("lines")) != expected:
        raise Wrong(f"{len(set(expected) - set(found))} lines are missing, {len(found) - len(set(found))} are there twice")
    return f"{kills} kills, {len(found)} lines, each once and in order"


def main() -> int:
    shell("need", "java", "javac")
    class_path = jars()
    isolate()
    kills = int(sys.argv[1]) if len(sys.argv) > 1 else 20
    classes = os.environ["TMPDIR"]
    run("javac", "-nowarn", "-cp", class_path, "-d", classes, Path(__file__).parent / "java/Counts.java")
    failed = 0
    for play in (streams, connect):
        try:
            with workspace() as home:
                print(f"PASS {play.__name__}: {play(home, f'{classes}:{class_path}', kills)}", flush=True)
        except Wrong as wrong:
            print(f"FAIL {play.__name__}: {wrong}", flush=True)
            failed = 1
    return failed


if __name__ == "__main__":
    sys.exit(main())
