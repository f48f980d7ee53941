"""A transactional topic of twenty times its local retention, through kills and an outage of the store; then a restore."""
import shutil
import subprocess
import threading
import time
from json import loads
from pathlib import Path

from cluster import BROKERS, Cluster, Wrong, program
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from rig import CHANCE, JAVA, kill_node, main, three_nodes, tool, until
from store import SETTINGS, running_store

PARTITIONS, LOCAL_BYTES = 3, 1 << 20
#: Records are stamped ahead of the clock. A lookup by timestamp also finds markers, and a marker can be written after the next transaction began.
AHEAD_MS = 600_000
#: Partition, offset, timestamp and key.
Row = tuple[int, int, int, str]
NODE_SETTINGS = [*SETTINGS, "remote.log.manager.task.interval.ms=1000", "ottla.backup.interval.ms=2000",
                 "remote.log.manager.task.retry.backoff.max.ms=3000", "transaction.state.log.num.partitions=3"]


class Writer(threading.Thread):
    """Commits three transactions in four. A key is the transaction's number, and the record's number in it."""

    def __init__(self, servers: str) -> None:
        super().__init__(daemon=True)
        self.servers, self.stopping, self.bytes = servers, threading.Event(), 0
        self.committed: set[Row] = set()
        self.unknown: set[str] = set()
        self.start()

    def run(self) -> None:
        producer = None
        for number in range(100_000):
            if self.stopping.wait(0.05):
                return
            rows: list[Row] = []

            timestamp = int(time.time() * 1000) + AHEAD_MS

            # The report of a retried batch has its largest timestamp for every record, as with Apache Kafka.
            def note(error, message, rows=rows, timestamp=timestamp):
                if error is None:
                    key = message.key().decode()
                    rows.append((message.partition(), message.offset(), timestamp + int(key.split(".")[1]) // 10, key))

            try:
                if producer is None:
                    producer = Producer({"bootstrap.servers": self.servers, "transactional.id": "writer", "log_level": 0, "batch.size": 30_000})
                    producer.init_transactions(120)
                producer.begin_transaction()
                for index in range(60):
                    producer.produce("t", CHANCE.randbytes(2000), f"{number}.{index}", index % PARTITIONS, on_delivery=note,
                                     timestamp=timestamp + index // 10)
                producer.flush(120)
                self.bytes += 60 * 2000
                if number % 4 == 3:
                    producer.abort_transaction(120)
                    continue
                self.unknown.add(str(number))
                producer.commit_transaction(120)
                self.unknown.remove(str(number))
                self.committed.update(rows)
            except KafkaException:
                producer = None


def read_java(servers: str, timestamp: int) -> list[Row]:
    output = subprocess.run([*JAVA, "Reader", servers, str(timestamp)], check=True, capture_output=True, text=True, timeout=600).stdout
    return [(int(partition), int(offset), int(stamp), key) for partition, offset, stamp, key in map(str.split, output.splitlines())]


def read_librdkafka(servers: str, timestamp: int, level: str = "read_committed") -> list[Row]:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "unused", "enable.auto.commit": False, "isolation.level": level,
                         "enable.partition.eof": True, "auto.offset.reset": "error", "log_level": 0})
    starts, deadline = [TopicPartition("t", partition, max(timestamp, 0)) for partition in range(PARTITIONS)], time.time() + 600
    while timestamp >= 0:
        try:
            found = consumer.offsets_for_times([TopicPartition("t", partition, timestamp) for partition in range(PARTITIONS)], 60)
            if not any(partition.error for partition in found):
                starts = found
                break
        except KafkaException:
            if time.time() > deadline:
                raise
        time.sleep(0.5)
    consumer.assign(starts)
    rows, ended = [], set()
    while len(ended) < PARTITIONS:
        if time.time() > deadline:
            raise Wrong("librdkafka does not reach the end")
        for message in consumer.consume(1000, 0.2):
            if message.error() is None:
                rows += [(message.partition(), message.offset(), message.timestamp()[1], message.key().decode())] * (message.partition() not in ended)
            elif message.error().name() == "_PARTITION_EOF":
                ended.add(message.partition())
            elif message.error().name() == "_AUTO_OFFSET_RESET":
                raise Wrong(f"librdkafka: {message.error()}")
    consumer.close()
    return rows


def check(what: str, rows: list[Row], due: set[Row], writer: Writer) -> None:
    """`rows` has all of `due`, once and in order, and otherwise only records whose commit may have succeeded."""
    if missing := due - set(rows):
        raise Wrong(f"{what} lacks {len(missing)} records, such as {min(missing)}")
    if aborted := [row for row in rows if row[3].split(".")[0] not in writer.unknown and row not in writer.committed]:
        raise Wrong(f"{what} returned {len(aborted)} records that are not committed, such as {aborted[0]}")
    for partition in range(PARTITIONS):
        offsets = [row[1] for row in rows if row[0] == partition]
        if offsets != sorted(set(offsets)):
            raise Wrong(f"{what} returned partition {partition} out of order")


class Rereader(threading.Thread):
    """Reads the topic from offset 0 and from a timestamp in turn. The passes are checked when the writer has stopped."""

    def __init__(self, read, servers: str, writer: Writer) -> None:
        super().__init__(daemon=True)
        self.read, self.servers, self.writer, self.error = read, servers, writer, None
        self.passes: list[tuple[int, set[Row], list[Row]]] = []
        self.start()

    def one_pass(self) -> None:
        # A marker may follow the commit's response, so the newest records are not due yet.
        due = {row for row in self.writer.committed.copy() if row[2] - AHEAD_MS < (time.time() - 30) * 1000 or not self.writer.is_alive()}
        timestamp = CHANCE.choice(sorted(due))[2] if due and len(self.passes) % 2 else -1
        self.passes.append((timestamp, {row for row in due if row[2] >= timestamp}, self.read(self.servers, timestamp)))

    def run(self) -> None:
        try:
            while not self.writer.stopping.wait(1):
                self.one_pass()
        except (Wrong, KafkaException, subprocess.SubprocessError) as error:
            self.error = f"{error} {getattr(error, 'stderr', '')}"


def tiers(servers: str) -> list[dict]:
    return loads(tool(servers, "cluster tiers t -o json"))


def test(home: Path, kills: int = 20, retentions: int = 21) -> str:
    with running_store(home) as store:
        with three_nodes(home, NODE_SETTINGS) as nodes:
            nodes.create("t", PARTITIONS, "--config=remote.storage.enable=true", f"--config=segment.bytes={LOCAL_BYTES}",
                         f"--config=local.retention.bytes={LOCAL_BYTES}", "--config=file.delete.delay.ms=1000")
            nodes.await_healthy()
            writer = Writer(nodes.servers)
            readers = [Rereader(read, nodes.servers, writer) for read in (read_java, read_librdkafka)]
            until("the first upload", lambda: any(row.get("uploaded_end") for row in tiers(nodes.servers)))
            for kill in range(kills):
                if kill == kills // 2:
                    store.stop()
                time.sleep(CHANCE.uniform(1, 4))
                kill_node(nodes, CHANCE.choice(list(BROKERS)))
                until("all replicas are in sync", lambda: tool_says_in_sync(nodes))
                if kill == min(kills // 2 + 2, kills - 1):
                    store.start()
            until("the topic is large enough", lambda: writer.bytes > retentions * PARTITIONS * LOCAL_BYTES, 600)
            writer.stopping.set()
            for thread in (writer, *readers):
                thread.join()
            until("the disks hold only the tail", lambda: all(row.get("local_bytes", 1 << 40) <= 2 * LOCAL_BYTES for row in tiers(nodes.servers)))
            for reader in readers:
                if reader.error:
                    raise Wrong(f"{reader.read.__name__}: {reader.error}")
                reader.one_pass()
                reader.one_pass()
                for timestamp, due, rows in reader.passes:
                    check(f"{reader.read.__name__} from {timestamp}", rows, due, writer)
                    if early := [row for row in rows if row[2] < timestamp]:
                        raise Wrong(f"{reader.read.__name__} from {timestamp} returned {early[0]}")
            ends = {row["partition"]: row["uploaded_end"] for row in tiers(nodes.servers) if row["leads"]}
            uploaded = sorted(row for row in read_librdkafka(nodes.servers, -1, "read_uncommitted") if row[1] < ends[row[0]])
        for node in BROKERS:
            shutil.rmtree(home / str(node))
            (home / f"{node}.properties").unlink()
        with three_nodes(home, NODE_SETTINGS) as nodes:
            nodes.await_healthy()
            command = [program(), "restore", f"{home}/1.properties", "--yes", "--bootstrap-server", nodes.servers]
            # The status is 3 if records were not uploaded yet.
            if (status := subprocess.run(command, check=False, timeout=600).returncode) not in (0, 3):
                raise Wrong(f"the restore ended with status {status}")
            if sorted(read_librdkafka(nodes.servers, -1, "read_uncommitted")) != uploaded:
                raise Wrong("the restored records differ from the uploaded ones")
            check("Java after the restore", read_java(nodes.servers, -1), set(), writer)
    return (f"{kills} kills and an outage; {writer.bytes / PARTITIONS / LOCAL_BYTES:.0f} times the local retention; {len(writer.committed)} committed "
            f"records in {[len(reader.passes) for reader in readers]} passes of Java and librdkafka; {len(uploaded)} records restored")


def tool_says_in_sync(nodes: Cluster) -> bool:
    """A follower that needs the store cannot catch up during the outage, but none is that far behind."""
    command = [program(), "kafka-topics", "--describe", "--under-replicated-partitions", "--bootstrap-server", nodes.servers]
    ran = subprocess.run(command, check=False, capture_output=True, text=True)
    return ran.returncode == 0 and not ran.stdout.strip()


main(test)
