"""A node and SQL servers as separate processes, with the PostgreSQL port enabled."""
import collections
import contextlib
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
import cluster

until = cluster.until
JDBC_DRIVER = os.environ.get("JDBC", "org.postgresql:postgresql:42.7.15")


def jdbc_driver(home: Path) -> str:
    """Downloads PostgreSQL's JDBC driver, and returns its class path."""
    subprocess.run(["mvn", "-q", "dependency:copy", f"-Dartifact={JDBC_DRIVER}", f"-DoutputDirectory={home}/jdbc"], check=True, cwd=home)
    return f"{home}/jdbc/*"


class Server:
    def __init__(self, home, name, broker, settings=()):
        self.home, self.broker, self.settings = home / name, broker, settings
        self.port, self.postgres, self.standard = cluster.free_port(), cluster.free_port(), cluster.free_port()
        self.home.mkdir()
        self.start()

    def start(self):
        settings = [f"ksql.postgres.listener=127.0.0.1:{self.postgres}", f"postgres.listener=127.0.0.1:{self.standard}", *self.settings]
        command = [cluster.program(), "sql", "server", self.broker, "--listen", f"127.0.0.1:{self.port}", "--registry", "127.0.0.1:0"]
        self.process = cluster.start(command + [part for one in settings for part in ("--set", one)], self.home / "log")
        until("a SQL server", lambda: cluster.listens(self.postgres))

    def execute(self, sql, **properties):
        body = json.dumps({"ksql": sql, "streamsProperties": properties}).encode()
        try:
            return json.load(urllib.request.urlopen(f"http://127.0.0.1:{self.port}/ksql", body))
        except urllib.error.HTTPError as error:
            sys.exit(f"{sql}: {error.read().decode()}")

    def connect(self, **options):
        return psycopg.connect(host="127.0.0.1", port=self.postgres, user="test", **{"autocommit": True, **options})

    def connect_standard(self, **options):
        return psycopg.connect(host="127.0.0.1", port=self.standard, user="test", **{"autocommit": True, **options})

    def metric(self, name):
        page = urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics").read().decode()
        return sum(float(line.split()[-1]) for line in page.splitlines() if line.startswith(name))


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cpu_of_query(server, sql, broker_pid, execute=None):
    """Starts a query, and waits until the server is idle again. Returns the CPU seconds of the server and of the broker."""
    pids = server.process.pid, broker_pid
    before, recent = [cpu_seconds(pid) for pid in pids], collections.deque(maxlen=7)
    (execute or server.execute)(sql)
    # A checkpoint can follow 2 s after the last record.
    while len(recent) < recent.maxlen or recent[-1] - recent[0] > 0.06:
        time.sleep(0.5)
        recent.append(cpu_seconds(server.process.pid))
    return [cpu_seconds(pid) - start for pid, start in zip(pids, before, strict=True)]


def peak_mib(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def produce(broker, topic, records):
    """Writes (key, value) or (key, value, timestamp) with librdkafka, whose partitioner differs from Java's."""
    producer = Producer({"bootstrap.servers": broker, "linger.ms": 20, "enable.idempotence": True})
    for key, value, *timestamp in records:
        while True:
            try:
                producer.produce(topic, value, key, timestamp=timestamp[0] if timestamp else 0)
                break
            except BufferError:
                producer.poll(0.05)
    assert producer.flush(300) == 0


def records(broker, topic, is_table):
    """The keys and values of a stream, or the final ones of a table. A record without a key replaces none."""
    consumer, found, ends = Consumer({"bootstrap.servers": broker, "group.id": "speed", "enable.partition.eof": True, "fetch.queue.backoff.ms": 10}), [], 0
    partitions = consumer.list_topics(topic).topics[topic].partitions
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
    while ends < len(partitions):
        batch = consumer.consume(10_000, 0.1)
        ends += sum(1 for message in batch if message.error())
        found += [(message.key(), message.value()) for message in batch if not message.error()]
    consumer.close()
    if is_table:
        found = {key or number: (key, value) for number, (key, value) in enumerate(found)}.values()
    return [(key, value) for key, value in found if value is not None]


@contextlib.contextmanager
def node():
    """Yields a directory, the address of a broker, and its process id."""
    with cluster.workspace("ottla-sql-") as home:
        address = cluster.start_node(cluster.program(), home)
        yield home, address, cluster._started[-1].pid
