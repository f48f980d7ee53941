#!/usr/bin/env python3
"""Do controllers of Ottla and of Apache Kafka elect each other, and keep one log?

    OTTLA_ORACLE=SCRIPT tests/apache/quorum.py     two voters of Apache Kafka with one of Ottla, then one with two

OTTLA_ORACLE is a script that runs Apache Kafka 4.3 on loopback: `SCRIPT node DIR ID PORT ROLES QUORUM`, whose controller listens 1000
above PORT, and `tool NAME args…`. OTTLA is the program (default: the newer of target/release/ottla and target/debug/ottla).

Each node must lead once. Before it does, one of the others misses a topic, so that only this one has all that was promised when the
leader is killed. At the end all topics are there, the three logs are equal, and kafka-metadata-shell reads Ottla's log and snapshot.
The status is 0 when nothing is wrong, 77 when it cannot run here.
"""
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import Wrong, program, run, two_ports

HOME = Path(os.environ.get("COMPAT_HOME", Path.home() / ".cache/ottla-compat")) / "quorum"
NODES = (1, 2, 3)
LOG = "__cluster_metadata-0"


class Quorum:
    """Three voters on loopback. Only those of Ottla are brokers as well."""

    def __init__(self, ottla: str, oracle: str, apache: set[int]) -> None:
        self.ottla, self.oracle, self.apache = ottla, oracle, apache
        self.home = HOME / "-".join("apache" if node in apache else "ottla" for node in NODES)
        shutil.rmtree(self.home, ignore_errors=True)
        self.home.mkdir(parents=True)
        self.ports = {node: two_ports() for node in NODES}
        self.pids: dict[int, int] = {}
        self.voters = ",".join(f"{node}@127.0.0.1:{self.ports[node] + 1000}" for node in NODES)
        self.cluster_id = ""
        for node in sorted(NODES, key=lambda node: node not in apache):
            self.start(node)
        self.servers = ",".join(f"127.0.0.1:{self.ports[node]}" for node in NODES if node not in apache)

    def data(self, node: int) -> Path:
        return self.home / str(node) / "data"

    def start(self, node: int) -> None:
        home = self.home / str(node)
        if node in self.apache:
            features = "--feature share.version=0 --feature streams.version=0"
            run(self.oracle, "node", str(home), str(node), str(self.ports[node]), "controller", f"voters:{self.voters}", seconds=120,
                more={"FORMAT_ARGS": features, "KAFKA_HEAP": "-Xmx400m"})
            self.pids[node] = int((home / "pid").read_text())
            formatted = (self.data(node) / "meta.properties").read_text()
            self.cluster_id = next(line[11:] for line in formatted.splitlines() if line.startswith("cluster.id="))
            return
        file = home / "server.properties"
        if not file.exists():
            home.mkdir()
            file.write_text("\n".join([
                "process.roles=broker,controller", f"node.id={node}", f"controller.quorum.voters={self.voters}",
                f"listeners=PLAINTEXT://127.0.0.1:{self.ports[node]},CONTROLLER://127.0.0.1:{self.ports[node] + 1000}",
                "controller.listener.names=CONTROLLER", f"log.dirs={self.data(node)}", "offsets.topic.replication.factor=1",
                "metadata.log.max.record.bytes.between.snapshots=4000", "ottla.http.address=127.0.0.1:0"]))
            run(self.ottla, "storage", "format", "--cluster-id", self.cluster_id, "--config", str(file), "--release-version", os.environ.get("KAFKA_VERSION", "4.3"),
                "--feature", "share.version=0", "--feature", "streams.version=0")
        with open(home / "log", "ab") as log:
            self.pids[node] = subprocess.Popen([self.ottla, "server", str(file)], stdout=log, stderr=log).pid

    def end(self, node: int, how: signal.Signals = signal.SIGKILL) -> None:
        pid = self.pids.pop(node)
        os.kill(pid, how)
        if node in self.apache:
            while Path(f"/proc/{pid}").exists():
                time.sleep(0.05)
        else:
            os.waitpid(pid, 0)

    def leader(self) -> int:
        """Who leads, once somebody does."""
        until = time.time() + 60
        while time.time() < until:
            try:
                said = run(self.ottla, "kafka-metadata-quorum", "--bootstrap-server", self.servers, "describe", "--status")
            except Wrong:
                continue
            found = re.search(r"LeaderId:\s+(\d+)", said)
            if found and int(found[1]) in self.pids:
                return int(found[1])
            time.sleep(0.1)
        raise Wrong("nobody leads after 60 s")

    def create(self, topic: str) -> None:
        run(self.ottla, "kafka-topics", "--bootstrap-server", self.servers, "--create", "--topic", topic, "--partitions", "2")

    def hand_over(self, to: int, topics: list[str]) -> None:
        """Lets `to` lead: it alone has all that was promised when the leader dies."""
        leader = self.leader()
        if leader == to:
            return
        third = next(node for node in NODES if node not in (leader, to))
        self.end(third)
        if set(self.pids) <= self.apache:
            # No broker is left to ask; the log goes on by itself.
            time.sleep(2)
        else:
            self.create(f"before-{to}")
            topics.append(f"before-{to}")
        self.end(leader)
        killed = time.time()
        self.start(third)
        started = time.time()
        if set(self.pids) <= self.apache:
            # The only broker was the leader: nobody can be asked without it.
            time.sleep(5)
            self.start(leader)
        now = self.leader()
        if now != to:
            raise Wrong(f"{now} leads instead of {to}, which has more")
        self.create(f"under-{to}")
        topics.append(f"under-{to}")
        print(f"  {to} ({'Apache Kafka' if to in self.apache else 'Ottla'}) leads; {time.time() - started:.1f} s after a majority is "
              f"there, {time.time() - killed:.1f} s after the kill, a topic is made", flush=True)
        if leader not in self.pids:
            self.start(leader)

    def batches(self, node: int) -> dict[int, bytes]:
        """The batches of a log by their offsets. One that followed a snapshot begins later than the others."""
        found = {}
        for file in (self.data(node) / LOG).glob("*.log"):
            rest = file.read_bytes()
            while len(rest) > 12 and (size := 12 + struct.unpack_from(">i", rest, 8)[0]) <= len(rest):
                found[struct.unpack_from(">q", rest)[0]], rest = rest[:size], rest[size:]
        return found

    def check(self, topics: list[str]) -> None:
        listed = run(self.ottla, "kafka-topics", "--bootstrap-server", self.servers, "--list").split()
        if missing := set(topics) - set(listed):
            raise Wrong(f"topics are missing: {missing}")
        time.sleep(1)
        for node in sorted(self.pids, key=lambda node: node not in self.apache):
            self.end(node, signal.SIGTERM)
        logs = [self.batches(node) for node in NODES]
        common = set.intersection(*map(set, logs))
        if wrong := [offset for offset in common if len({log[offset] for log in logs}) != 1]:
            raise Wrong(f"the logs differ at offset {min(wrong)}")
        size = sum(len(logs[0][offset]) for offset in common)
        ours = self.data(next(node for node in NODES if node not in self.apache)) / LOG
        for file in [min(ours.glob("*.log")), max(ours.glob("*.checkpoint"))]:
            image = run(self.oracle, "tool", "kafka-metadata-shell", "--snapshot", str(file), "ls", "/image/topics/byName")
            if missing := set(topics[:1]) - set(image.split()):
                raise Wrong(f"kafka-metadata-shell does not find {missing} in {file.name}")
        print(f"  {len(topics)} topics, {size} equal bytes of log, {len(list(ours.glob('*.checkpoint')))} snapshots")


def main() -> int:
    oracle = os.environ.get("OTTLA_ORACLE")
    if not oracle:
        print("OTTLA_ORACLE does not name the script that runs Apache Kafka", file=sys.stderr)
        return 77
    failed = 0
    for apache in ({1, 2}, {1}):
        quorum = None
        print(f"{len(apache)} of Apache Kafka, {len(NODES) - len(apache)} of Ottla", flush=True)
        try:
            quorum = Quorum(program(), oracle, apache)
            topics = ["first"]
            quorum.create("first")
            first = quorum.leader()
            for node in [node for node in NODES if node != first] + [first]:
                quorum.hand_over(node, topics)
            quorum.check(topics)
            print("PASS", flush=True)
        except Wrong as wrong:
            print(f"FAIL {wrong}", flush=True)
            failed = 1
        finally:
            for pid in quorum.pids.values() if quorum else []:
                os.kill(pid, signal.SIGKILL)
    return failed


if __name__ == "__main__":
    sys.exit(main())
