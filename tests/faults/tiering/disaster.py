"""A secured cluster with tiered, compacted, transactional and share-group data is rehearsed, lost, restored and restored again."""
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from json import loads
from pathlib import Path

from cluster import Node, Wrong, program, run
from confluent_kafka import Consumer, Producer, TopicPartition
from rig import JAVA, main, until
from store import SETTINGS, running_store

NODES, PARTITIONS = (1, 2, 3), 3
NODE_SETTINGS = [*SETTINGS, "remote.log.manager.task.interval.ms=500", "ottla.backup.interval.ms=1000", "ottla.http.address=127.0.0.1:0",
                 "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "log.cleaner.backoff.ms=500",
                 "share.coordinator.state.topic.num.partitions=3", "rlmm.config.remote.log.metadata.topic.num.partitions=3"]
TIERED = "--config remote.storage.enable=true --config local.retention.ms=1000 --config segment.ms=1000"
#: Topic, partition, key and value.
Row = tuple[str, int, str, str]


class Cluster:
    """Three nodes as `ottla security init` configures them, on the addresses from 127.0.0.FIRST on."""

    def __init__(self, home: Path, first: int) -> None:
        self.keys = home
        run(program(), "security", "init", "--dir", str(home), *(f"--node=127.0.0.{first + node}" for node in NODES))
        own = {node: [f"log.dirs={home}/data-{node}", f"ottla.audit.log.file={home}/audit-{node}"] for node in NODES}
        self.nodes = {node: Node(home / f"node-{node}.properties", [*NODE_SETTINGS, *own[node]]) for node in NODES}
        lines = (home / "admin.librdkafka.conf").read_text().splitlines()
        self.client = {"log_level": 0, **dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))}

    @contextmanager
    def running(self) -> Iterator[None]:
        """Starts the nodes on empty disks, and kills them at the end."""
        for number, node in self.nodes.items():
            shutil.rmtree(self.keys / f"data-{number}", ignore_errors=True)
            node.format(cluster_id=(self.keys / "cluster.id").read_text().strip()).start()
        until("all brokers run", lambda: self.attempt("kafka-broker-api-versions").stdout.count("(id: ") == len(NODES))
        yield
        for node in self.nodes.values():
            node.end()

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        command = [program(), *line.split(), "--command-config", f"{self.keys}/admin.properties", "--bootstrap-server", self.client["bootstrap.servers"]]
        return subprocess.run(command, check=False, capture_output=True, text=True, timeout=600)

    def tool(self, line: str, codes: tuple[int, ...] = (0,)) -> str:
        done = self.attempt(line)
        if done.returncode not in codes:
            raise Wrong(f"{line}: status {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def restore(self, flags: str, codes: tuple[int, ...]) -> str:
        return self.tool(f"restore {self.keys}/node-1.properties {flags}", codes)

    def write(self, rows: list[Row], is_committed: bool = True) -> None:
        """Writes one transaction."""
        producer = Producer({**self.client, "transactional.id": "writer"})
        producer.init_transactions(120)
        producer.begin_transaction()
        for topic, partition, key, value in rows:
            producer.produce(topic, None if value == "null" else value, key, partition)
        producer.flush(120)
        (producer.commit_transaction if is_committed else producer.abort_transaction)(120)

    def await_uploads(self) -> None:
        def is_uploaded() -> bool:
            return all(row.get("reason") == "everything is uploaded" for row in loads(self.tool("cluster tiers -o json")) if row["leads"])

        time.sleep(2)
        until("every record is uploaded", is_uploaded)

    def read_java(self, group: str, *topics: str) -> list[Row]:
        output = run(*JAVA, "GroupReader", f"{self.keys}/admin.properties", group, *topics, seconds=400)
        return [(topic, int(partition), key, value) for topic, partition, key, value in map(str.split, output.splitlines())]

    def read_librdkafka(self, group: str, *topics: str) -> list[Row]:
        consumer = Consumer({**self.client, "group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"})
        consumer.assign([TopicPartition(topic, partition) for topic in topics for partition in range(PARTITIONS)])
        rows, ended, deadline = [], set(), time.time() + 300
        while len(ended) < PARTITIONS * len(topics):
            if time.time() > deadline:
                raise Wrong("librdkafka does not reach the end")
            for message in consumer.consume(1000, 0.2):
                if message.error() is None:
                    rows.append((message.topic(), message.partition(), message.key().decode(), (message.value() or b"null").decode()))
                elif message.error().name() == "_PARTITION_EOF":
                    ended.add((message.topic(), message.partition()))
                elif message.error().name() == "_AUTO_OFFSET_RESET":
                    raise Wrong(f"librdkafka: {message.error()}")
        consumer.close()
        return rows


def numbered(topic: str, label: str, count: int = 30) -> list[Row]:
    return [(topic, number % PARTITIONS, f"{label}-{number}", label) for number in range(count)]


def expect(what: str, rows: list[Row], expected: list[Row]) -> None:
    """Compares the records of each partition, in order."""
    if sorted(rows, key=lambda row: row[:2]) != sorted(expected, key=lambda row: row[:2]):
        raise Wrong(f"{what}: {len(rows)} records in place of {len(expected)}; these differ: {sorted(set(rows) ^ set(expected))[:5]}")


def fill(cluster: Cluster) -> list[Row]:
    """Returns the records after the offsets of the group billing."""
    compacted = "--config cleanup.policy=compact --config segment.ms=500 --config delete.retention.ms=1000 --config min.cleanable.dirty.ratio=0.01"
    for topic, configs in (("events", TIERED), ("jobs", TIERED), ("table", compacted)):
        cluster.tool(f"kafka-topics --create --topic {topic} --partitions {PARTITIONS} {configs}")
    cluster.tool("kafka-acls --add --allow-principal User:alice --consumer --topic events --group billing")
    cluster.tool("kafka-configs --alter --entity-type groups --entity-name workers --add-config share.isolation.level=read_committed")
    cluster.write([*numbered("events", "read"), *numbered("jobs", "done"), *numbered("table", "deleted"), *numbered("table", "kept")])
    cluster.await_uploads()
    cluster.write([(topic, partition, key, "null") for topic, partition, key, _ in numbered("table", "deleted")])
    cluster.await_uploads()
    cluster.tool("kafka-consumer-groups --reset-offsets --execute --group billing --topic events --topic table --to-latest")
    cluster.tool("kafka-share-groups --reset-offsets --execute --group workers --topic jobs --to-latest")
    unread = []
    for number in range(6):
        rows = [*numbered("events", f"unread{number}"), *numbered("table", f"unread{number}"), *numbered("jobs", f"due{number}")]
        cluster.write(rows, is_committed=number % 3 != 1)
        unread += rows * (number % 3 != 1)
    cluster.await_uploads()
    # These stay in the active segments, so the restore must report them and leave their offsets unused.
    cluster.tool("kafka-configs --alter --topic events --add-config segment.ms=3600000,local.retention.ms=3600000")
    time.sleep(3)
    cluster.write(numbered("events", "lost"))
    return unread


def test(home: Path) -> str:
    production, scratch = Cluster(home / "production", 0), Cluster(home / "scratch", 3)
    with running_store(home):
        with production.running():
            unread = fill(production)
            ends = production.tool("kafka-get-offsets --topic events")

            def is_saved() -> bool:
                report = loads(production.attempt(f"restore {production.keys}/node-1.properties --verify -o json").stdout or "{}")
                return sum(row["lost"] for row in report.get("partitions", []) if row["topic"] == "events") == 30 + PARTITIONS

            until("the backup has the last records' offsets", is_saved)
            production.restore("--verify", (0,))
            with scratch.running():
                if "still runs" not in scratch.restore("--yes", (1,)):
                    raise Wrong("a restore beside the running cluster was not refused for that reason")
        with production.running():
            print(production.restore("--yes", (3,)))
            if (restored := production.tool("kafka-get-offsets --topic events")) != ends:
                raise Wrong(f"the partitions continue at {restored} and not at {ends}")
            later = [*numbered("events", "later"), *numbered("table", "later"), *numbered("jobs", "later")]
            production.write(later)
            production.restore("--yes", (3,))
            time.sleep(2)
            expected = [row for row in unread + later if row[0] != "jobs"]
            expect("Java", production.read_java("billing", "events", "table"), expected)
            expect("librdkafka", production.read_librdkafka("billing", "events", "table"), expected)
            expect("the share group", sorted(production.read_java("workers", "jobs")), sorted(row for row in unread + later if row[0] == "jobs"))
            production.tool("kafka-consumer-groups --reset-offsets --execute --group all --topic table --to-earliest")
            table = {key: value for _, _, key, value in production.read_librdkafka("all", "table")}
            if {key for key, value in table.items() if value != "null"} != {row[2] for row in [*numbered("table", "kept"), *expected] if row[0] == "table"}:
                raise Wrong("the compacted table has other keys")
            if "User:alice" not in production.tool("kafka-acls --list --topic events"):
                raise Wrong("the ACLs are missing")
            until("the cluster is healthy", lambda: production.attempt("status").returncode == 0)
    return f"Java and librdkafka read {len(expected)} records from their group's offsets, and the share group got its unfinished jobs"


main(test)
