"""A node and SQL servers as separate processes, with the PostgreSQL port enabled."""
import contextlib
import json
import os
import sys
import urllib.error
import urllib.request
from pathlib import Path

import psycopg
from confluent_kafka import Producer

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
import cluster

until = cluster.until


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


def peak_mib(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def produce(broker, topic, records):
    """Writes (key, value) or (key, value, timestamp) with librdkafka, whose partitioner differs from Java's."""
    producer = Producer({"bootstrap.servers": broker, "linger.ms": 20, "enable.idempotence": True})
    for key, value, *time in records:
        while True:
            try:
                producer.produce(topic, value, key, timestamp=time[0] if time else 0)
                break
            except BufferError:
                producer.poll(0.05)
    assert producer.flush(300) == 0


@contextlib.contextmanager
def node():
    """Yields a directory, the address of a broker, and its process id."""
    with cluster.workspace("ottla-sql-") as home:
        address = cluster.start_node(cluster.program(), home)
        yield home, address, cluster._started[-1].pid
