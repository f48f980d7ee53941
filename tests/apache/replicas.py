#!/usr/bin/env python3
"""Do Ottla and Apache Kafka hold the same replicas, whichever of them leads?

    OTTLA_ORACLE=SCRIPT tests/apache/replicas.py [ROUNDS]     so many times each of the two is killed (3)

OTTLA_ORACLE and OTTLA are as for quorum.py. Two brokers of Apache Kafka share partitions under its controller. Then Ottla takes the place,
and the directory, of the second: it must refuse what the other one leads, and serve the rest. From then on each in turn is killed under
writes in every codec, comes back, and leads again. At the end everything can be read, and the logs of both are equal.
The status is 0 when nothing is wrong, 77 when it cannot run here.
"""
import re
import signal
import socket
import struct
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import (
    ApacheNode,
    Node,
    Wrong,
    jars,
    program,
    run,
    two_ports,
    until,
    workspace,
)

APACHE, OTTLA = 1, 2
TOPIC, PARTITIONS = "shared", 4
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
NOT_LEADER = 6


def ask_for_end(port: int, partition: int) -> int:
    """The error of a ListOffsets to exactly this broker."""
    name = TOPIC.encode()
    body = struct.pack(">hhihii", 2, 1, 1, -1, -1, 1) + struct.pack(">h", len(name)) + name + struct.pack(">iiq", 1, partition, -1)
    with socket.create_connection(("127.0.0.1", port), timeout=300) as to:
        to.sendall(struct.pack(">i", len(body)) + body)
        stream = to.makefile("rb")
        answer = stream.read(struct.unpack(">i", stream.read(4))[0])
    code: int = struct.unpack_from(">h", answer, 4 + 4 + 2 + len(name) + 4 + 4)[0]
    return code


class Pair:
    """An Apache controller with two brokers."""

    def __init__(self, home: Path) -> None:
        self.ottla, self.home = program(), home
        self.ports = {node: two_ports() for node in (0, APACHE, OTTLA)}
        self.nodes: dict[int, Node | ApacheNode] = {}
        self.running: set[int] = set()
        self.written = 0
        for node, port in self.ports.items():
            role = "broker" if node else "controller"
            features = "" if node else "--feature share.version=0 --feature streams.version=0"
            self.nodes[node] = ApacheNode(home / str(node), node, port, role, f"0@127.0.0.1:{self.ports[0] + 1000}", "min.insync.replicas=1",
                                          FORMAT_ARGS=features, FACTOR="2")
            self.start(node)

    def servers(self) -> str:
        return ",".join(f"127.0.0.1:{self.ports[node]}" for node in (APACHE, OTTLA))

    def start(self, node: int) -> None:
        self.nodes[node].start()
        self.running.add(node)

    def end(self, node: int, how: signal.Signals) -> None:
        self.running.remove(node)
        self.nodes[node].end(how)

    def take_over(self) -> None:
        """Ottla goes on with the directory of the second broker."""
        self.end(OTTLA, signal.SIGTERM)
        home = self.home / str(OTTLA)
        settings = (home / "server.properties").read_text().splitlines()
        kept = [line for line in settings if not line.startswith(("authorizer.class.name", "super.users"))]
        self.nodes[OTTLA] = Node(home / "ottla.properties", [*kept, "ottla.http.address=127.0.0.1:0"])
        self.start(OTTLA)

    def tool(self, name: str, *arguments: str, given: str | None = None) -> str:
        return run(self.ottla, name, "--bootstrap-server", self.servers(), *arguments, given=given)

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
        def holds() -> bool:
            found = self.partitions()
            if {leader for leader, _ in found} != is_so or any(isr < len(self.running) - 1 for _, isr in found):
                raise Wrong(f"(leader, in sync) are {found}")
            return True

        until(what, holds, pause=0.3, retry=(Wrong,))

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
            logs = [b"".join(file.read_bytes() for file in sorted((self.home / str(node) / "data" / f"{TOPIC}-{partition}").glob("*.log")))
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
                     "--timeout-ms", "300000").split()
    if sorted(map(int, read)) != list(range(pair.written)):
        raise Wrong(f"{len(set(read))} different records of {pair.written} are read")
    for node in (OTTLA, APACHE, 0):
        pair.end(node, signal.SIGTERM)
    print(f"  {2 * rounds} kills, {pair.written} records, {pair.check_logs()} equal bytes of log", flush=True)


def main() -> int:
    jars()
    try:
        with workspace() as home:
            play(Pair(home), int(sys.argv[1]) if len(sys.argv) > 1 else 3)
        print("PASS")
        return 0
    except Wrong as wrong:
        print(f"FAIL {wrong}")
        return 1


if __name__ == "__main__":
    sys.exit(main())
