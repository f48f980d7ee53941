#!/usr/bin/env python3
"""Do Ottla and Apache Kafka hold the same replicas, whichever of them leads?

    OTTLA_ORACLE=SCRIPT tests/apache/replicas.py [ROUNDS]     so many times each of the two is killed (3)

OTTLA_ORACLE and OTTLA are as for quorum.py. Two brokers of Apache Kafka share partitions under its controller. Then Ottla takes the place,
and the directory, of the second: it must refuse what the other one leads, and serve the rest. From then on each in turn is killed under
writes in every codec, comes back, and leads again. At the end everything can be read, and the logs of both are equal.
The status is 0 when nothing is wrong, 77 when it cannot run here.
"""
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import Wrong, program, run, two_ports

HOME = Path(os.environ.get("COMPAT_HOME", Path.home() / ".cache/ottla-compat")) / "replicas"
APACHE, OTTLA = 1, 2
TOPIC, PARTITIONS = "shared", 4
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
NOT_LEADER = 6


def ask_for_end(port: int, partition: int) -> int:
    """The error of a ListOffsets to exactly this broker."""
    name = TOPIC.encode()
    body = struct.pack(">hhihii", 2, 1, 1, -1, -1, 1) + struct.pack(">h", len(name)) + name + struct.pack(">iiq", 1, partition, -1)
    with socket.create_connection(("127.0.0.1", port), timeout=10) as to:
        to.sendall(struct.pack(">i", len(body)) + body)
        stream = to.makefile("rb")
        answer = stream.read(struct.unpack(">i", stream.read(4))[0])
    code: int = struct.unpack_from(">h", answer, 4 + 4 + 2 + len(name) + 4 + 4)[0]
    return code


class Pair:
    """An Apache controller with two brokers."""

    def __init__(self, ottla: str, oracle: str) -> None:
        self.ottla, self.oracle = ottla, oracle
        shutil.rmtree(HOME, ignore_errors=True)
        HOME.mkdir(parents=True)
        self.ports = {node: two_ports() for node in (0, APACHE, OTTLA)}
        self.pids: dict[int, int] = {}
        self.written = 0
        self.is_taken_over = False
        for node in self.ports:
            self.start(node)

    def servers(self) -> str:
        return ",".join(f"127.0.0.1:{self.ports[node]}" for node in (APACHE, OTTLA))

    def start(self, node: int) -> None:
        home = HOME / str(node)
        if node == OTTLA and self.is_taken_over:
            with open(home / "ottla.log", "ab") as log:
                self.pids[node] = subprocess.Popen([self.ottla, "server", str(home / "ottla.properties")], stdout=log, stderr=log).pid
            return
        role = "broker" if node else "controller"
        features = "" if node else "--feature share.version=0 --feature streams.version=0"
        run(self.oracle, "node", str(home), str(node), str(self.ports[node]), role, f"voters:0@127.0.0.1:{self.ports[0] + 1000}",
            "min.insync.replicas=1", more={"FORMAT_ARGS": features, "KAFKA_HEAP": "-Xmx500m", "FACTOR": "2"}, seconds=120)
        self.pids[node] = int((home / "pid").read_text())

    def end(self, node: int, how: signal.Signals) -> None:
        pid = self.pids.pop(node)
        os.kill(pid, how)
        if node == OTTLA and self.is_taken_over:
            os.waitpid(pid, 0)
        while Path(f"/proc/{pid}").exists():
            time.sleep(0.05)

    def take_over(self) -> None:
        """Ottla goes on with the directory of the second broker."""
        self.end(OTTLA, signal.SIGTERM)
        home = HOME / str(OTTLA)
        settings = (home / "server.properties").read_text().splitlines()
        kept = [line for line in settings if not line.startswith(("authorizer.class.name", "super.users"))]
        (home / "ottla.properties").write_text("\n".join([*kept, "ottla.http.address=127.0.0.1:0"]))
        self.is_taken_over = True
        self.start(OTTLA)

    def tool(self, name: str, *arguments: str, given: str | None = None) -> str:
        return run(self.ottla, name, "--bootstrap-server", self.servers(), *arguments, given=given, seconds=120)

    def write(self, records: int = 500) -> None:
        for codec in CODECS:
            lines = "".join(f"{self.written + place}\n" for place in range(records))
            self.tool("kafka-console-producer", "--topic", TOPIC, "--compression-codec", codec, "--producer-property", "acks=all", given=lines)
            self.written += records

    def partitions(self) -> list[tuple[int, int]]:
        """The leader of each partition, and how many are in sync."""
        listed = re.findall(r"Leader: (\S+)\s.*Isr: (\S*)", self.tool("kafka-topics", "--describe", "--topic", TOPIC))
        return [(int(leader) if leader.isdigit() else -1, len(isr.split(","))) for leader, isr in listed]

    def wait(self, what: str, is_so: set[int]) -> None:
        """Until these lead, and nobody lags who lives."""
        until = time.time() + 60
        while time.time() < until:
            found = self.partitions()
            if {leader for leader, _ in found} == is_so and all(isr >= len(self.pids) - 1 for _, isr in found):
                return
            time.sleep(0.3)
        raise Wrong(f"{what}: (leader, in sync) are {self.partitions()} after 60 s")

    def lead_both(self) -> None:
        self.wait("all are back", {leader for leader, _ in self.partitions()})
        self.tool("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
        self.wait("preferred leaders", {APACHE, OTTLA})

    def check_refusals(self) -> None:
        for partition, (leader, _) in enumerate(self.partitions()):
            for node in (APACHE, OTTLA):
                expected = 0 if node == leader else NOT_LEADER
                if (found := ask_for_end(self.ports[node], partition)) != expected:
                    raise Wrong(f"partition {partition} is led by {leader}; {node} answers {found} instead of {expected}")

    def check_logs(self) -> int:
        size = 0
        for partition in range(PARTITIONS):
            logs = [b"".join(file.read_bytes() for file in sorted((HOME / str(node) / "data" / f"{TOPIC}-{partition}").glob("*.log")))
                    for node in (APACHE, OTTLA)]
            if logs[0] != logs[1]:
                at = next((place for place, two in enumerate(zip(*logs)) if two[0] != two[1]), min(map(len, logs)))
                raise Wrong(f"the logs of partition {partition} have {len(logs[0])} and {len(logs[1])} bytes and differ from byte {at} on")
            size += len(logs[0])
        return size


def play(pair: Pair, rounds: int) -> None:
    pair.tool("kafka-topics", "--create", "--topic", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "2",
              "--config", "segment.bytes=1048576")
    pair.write()
    pair.take_over()
    pair.lead_both()
    pair.check_refusals()
    print("  the directory of a node with neighbours: what the other one leads is refused, the rest is served", flush=True)
    pair.write()
    for victim in [OTTLA, APACHE] * rounds:
        pair.end(victim, signal.SIGKILL)
        pair.wait("one is left", {APACHE + OTTLA - victim})
        pair.write()
        pair.start(victim)
        pair.lead_both()
        pair.write()
    read = pair.tool("kafka-console-consumer", "--topic", TOPIC, "--from-beginning", "--max-messages", str(pair.written),
                     "--timeout-ms", "20000").split()
    if sorted(map(int, read)) != list(range(pair.written)):
        raise Wrong(f"{len(set(read))} different records of {pair.written} are read")
    for node in (OTTLA, APACHE, 0):
        pair.end(node, signal.SIGTERM)
    print(f"  {2 * rounds} kills, {pair.written} records, {pair.check_logs()} equal bytes of log", flush=True)


def main() -> int:
    oracle = os.environ.get("OTTLA_ORACLE")
    if not oracle:
        print("OTTLA_ORACLE does not name the script that runs Apache Kafka", file=sys.stderr)
        return 77
    pair = Pair(program(), oracle)
    try:
        play(pair, int(sys.argv[1]) if len(sys.argv) > 1 else 3)
        print("PASS")
        return 0
    except Wrong as wrong:
        print(f"FAIL {wrong}")
        return 1
    finally:
        for pid in pair.pids.values():
            os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
