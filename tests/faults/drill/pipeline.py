"""A pipeline with default settings, and the three places that report on it.

    PostgreSQL ► capture ► shop.public.orders ─┬► view totals ► JDBC sink warehouse ► a second PostgreSQL
                                               └► Iceberg sink ► SeaweedFS
    clicks ► query CSAS_LARGE      audit ► file sink archive      another cluster ► mirror east
"""
import json
import re
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import boto3

sys.path.append(str(Path(__file__).resolve().parents[2] / "connectors"))
from harness import HOME, OTTLA, Postgres, Server, Wrong, http, seaweed_server, until

EAST = "127.0.0.1:9192"
ORDERS = "shop.public.orders"
LAKE = f"iceberg-{ORDERS}"
TOTALS = "CREATE MATERIALIZED VIEW totals AS SELECT customer, count(*) AS orders, sum(1000 / cents) AS share FROM orders GROUP BY 1;"
LARGE = "STREAM large AS SELECT * FROM clicks WHERE n > 0;"
KEYS = {"s3.endpoint": "http://127.0.0.1:8333", "s3.access-key-id": "testuser", "s3.secret-access-key": "testsecret", "warehouse": "s3://lake/", "prefix": "lake"}


def command(*words, given=None, check=True):
    done = subprocess.run([str(word) for word in words], input=given, capture_output=True, text=True, check=False, cwd=HOME, timeout=180)
    if check and done.returncode:
        raise Wrong(f"{' '.join(map(str, words))}: {(done.stdout + done.stderr)[-1500:]}")
    return done


def children(pid):
    return [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]


def aws(service):
    return boto3.client(service, endpoint_url=KEYS["s3.endpoint"], aws_access_key_id="testuser", aws_secret_access_key="testsecret", region_name="us-east-1")


class Database(Postgres):
    """Its user `app` needs a password."""

    def __init__(self, name, port):
        super().__init__(HOME / name, port, ["fsync=off"])
        self.initialize(access_rules="host all root 127.0.0.1/32 trust\nhost all app 127.0.0.1/32 scram-sha-256\n").start()
        self.sql("CREATE ROLE app LOGIN REPLICATION PASSWORD 'first'")

    def sql(self, statements):
        return super().sql(statements).strip()

    def disconnect(self):
        self.sql("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'app'")


class CatalogProxy(socketserver.ThreadingTCPServer):
    """Passes requests to the Iceberg catalog, or answers them with status 500."""

    daemon_threads, is_broken = True, False

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection(("127.0.0.1", 8181)) as catalog:
                while True:
                    source = select.select([self.request, catalog], [], [])[0][0]
                    if not (data := source.recv(1 << 16)):
                        return
                    if source is self.request and self.server.is_broken:
                        source.sendall(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                        source.shutdown(socket.SHUT_WR)
                        while source.recv(1 << 16):
                            pass
                        return
                    (catalog if source is self.request else self.request).sendall(data)

    def __init__(self):
        super().__init__(("127.0.0.1", 8182), self.Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


def own_findings(status):
    """The findings of a status, without the one that depends on how full this machine's disk is."""
    return [finding for finding in status["findings"] if finding["code"] != "low_disk_space"]


class Pipeline:
    """`servers` are the brokers, `console` is a port, and `metrics` has the port of each node."""

    def __init__(self, servers, console, metrics):
        self.servers, self.console, self.metrics = servers, console, metrics
        self.source, self.target = Database("source", 5432), Database("target", 5433)
        self.store, self.catalog = seaweed_server(), CatalogProxy()
        until("the bucket", lambda: aws("s3tables").create_table_bucket(name="lake"), pause=1, retry=(Exception,))
        (HOME / "east.properties").write_text(f"listeners=PLAINTEXT://{EAST},CONTROLLER://127.0.0.1:9193\nlog.dirs=east\nottla.http.address=127.0.0.1:0\n")
        self.east = Server("east", [OTTLA, "server", "east.properties"], 9192)
        self.source.sql("CREATE TABLE orders (id serial PRIMARY KEY, customer int, cents int); ALTER TABLE orders OWNER TO app; CREATE PUBLICATION dbz_publication FOR ALL TABLES")
        self.target.sql("CREATE TABLE totals (customer int PRIMARY KEY, orders bigint, share bigint); GRANT ALL ON totals TO app")
        self.order(3)
        self.connector("capture", {
            "connector.class": "PostgresConnector", "database.hostname": "127.0.0.1", "database.user": "app", "database.password": "first",
            "database.dbname": "postgres", "topic.prefix": "shop", "table.exclude.list": "public.refunds,public.returns",
            "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": -1,
            "transforms": "rows,keys", "transforms.rows.type": "ExtractNewRecordState", "transforms.keys.type": "ExtractField$Key", "transforms.keys.field": "id",
        })
        until("the snapshot", lambda: self.ottla("consume", ORDERS, check=False).stdout.count("\n") == 3, pause=1)
        self.sql(f"CREATE TABLE orders (id INT PRIMARY KEY, customer INT, cents INT) WITH (KAFKA_TOPIC='{ORDERS}', FORMAT='JSON'); {TOTALS}")
        self.connector("warehouse", {
            "connector.class": "JdbcSinkConnector", "topics": "view.public.totals", "connection.url": "jdbc:postgresql://127.0.0.1:5433/postgres", "connection.user": "app",
            "connection.password": "first", "table.name.format": "totals", "insert.mode": "upsert", "pk.mode": "record_key", "pk.fields": "customer", "delete.enabled": True,
            "consumer.override.isolation.level": "read_committed",
        })
        self.ottla("topic", "iceberg", ORDERS, "--catalog", "http://127.0.0.1:8182", *(f"--config=iceberg.catalog.{name}={value}" for name, value in KEYS.items()))
        for topic in ("clicks", "audit"):
            self.ottla("topic", "create", topic)
            self.produce(topic, '{"n": 1}')
        self.sql(f"CREATE STREAM clicks (n INT) WITH (KAFKA_TOPIC='clicks', VALUE_FORMAT='JSON'); CREATE {LARGE}")
        self.connector("archive", {"connector.class": "FileStreamSink", "topics": "audit", "file": str(HOME / "audit.txt"), "value.converter": "JsonConverter", "value.converter.schemas.enable": False})
        self.at_east("topic", "create", "payments")
        self.at_east("produce", "payments", "first")
        self.ottla("mirror", "create", "east", "--source", EAST)
        self.await_flow()

    def ottla(self, *words, **options):
        return command(OTTLA, *words, "-b", self.servers, **options)

    def at_east(self, *words, **options):
        return command(OTTLA, *words, "-b", EAST, **options)

    def sql(self, statements):
        return self.ottla("sql", "--execute", statements).stdout

    def produce(self, topic, *values):
        self.ottla("produce", topic, given="".join(f"{value}\n" for value in values))

    def connector(self, name, config):
        (HOME / f"{name}.json").write_text(json.dumps({"name": name, "config": {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in config.items()}}))
        self.ottla("connector", "create", "--replace", f"{name}.json")

    def config(self, name):
        return json.loads(self.ottla("connector", "describe", name, "-o", "json").stdout)["config"]

    def start_over(self, name):
        self.ottla("connector", "stop", name)
        until(f"the reset of {name}", lambda: self.ottla("connector", "reset", name, "--yes"), pause=1, retry=(Wrong,))
        self.ottla("connector", "resume", name)

    def order(self, count=1):
        self.source.sql(f"INSERT INTO orders (customer, cents) SELECT n % 5, 100 FROM generate_series(1, {count}) n")

    def lag(self, group):
        return json.loads(self.ottla("group", "describe", group, "-o", "json").stdout)["lag"]

    def await_flow(self):
        """Waits until a new order has reached both sinks, and a new payment the copy."""
        self.order()
        marker = f"at {time.time()}"
        self.at_east("produce", "payments", marker)
        query = "SELECT sum(orders) FROM totals"
        until("the orders in the warehouse", lambda: self.target.sql(query) == self.source.sql("SELECT count(*) FROM orders"), pause=1)
        until("the orders in the lake", lambda: self.lag(f"connect-{LAKE}") == 0, pause=2, retry=(Wrong,))
        until("the mirrored payment", lambda: marker in self.ottla("consume", "payments", check=False).stdout, pause=1)

    def status(self):
        """The JSON of `ottla status --all`, with its exit code."""
        done = self.ottla("status", "--all", "-o", "json", check=False)
        if not done.stdout:
            raise Wrong(f"ottla status has failed: {done.stderr}")
        status = json.loads(done.stdout)
        return status | {"exit_code": done.returncode, "findings": own_findings(status)}

    def in_console(self):
        """The findings that the overview shows."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.console}/api/status", b"{}", {"x-ottla-console": "1"})
        with urllib.request.urlopen(request, timeout=60) as response:
            return own_findings(json.load(response))

    def in_metrics(self):
        """The subject and code of each series that a node has."""
        pages = "".join(http("GET", f"http://127.0.0.1:{port}/metrics").decode() for port in self.metrics)
        return {(f"{kind} {name}", code) for kind, name, code in re.findall(r'^ottla_finding\{kind="(.*?)",name="(.*?)",code="(.*?)"', pages, re.MULTILINE) if code != "low_disk_space"}


def subject(named):
    return f"{named['kind']} {named['name']}"


def shown(findings):
    return [f"{subject(finding['subject'])} {finding['code']}: {finding['cause']}" for finding in findings]
