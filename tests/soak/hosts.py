"""Three secured nodes, each with its own network and disk, and the standby cluster, database and object store beside them."""
import base64
import json
import os
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

import boto3
import cluster
import psycopg
from postgresql import Postgres
from pyiceberg.catalog.rest import RestCatalog
from volume import Volume

OTTLA, HOST = os.environ["OTTLA"], "10.89.0.254"
STANDBY, S3, USER, SECRET = f"{HOST}:9092", f"http://{HOST}:8333", "testuser", "testsecret"
LAKE = {"uri": f"http://{HOST}:8181", "warehouse": "s3://lake/", "prefix": "lake", "s3.endpoint": S3, "s3.access-key-id": USER, "s3.secret-access-key": SECRET}
DISK_MIB = 6144
#: The longest wait for anything while no fault is active, in seconds.
PATIENCE = 240
STARTED = time.monotonic()
#: Each process leads a group, which a fault can stop as a whole.
DETACHED = {"stdin": subprocess.DEVNULL, "start_new_session": True}


def now():
    return time.monotonic() - STARTED


def say(text):
    print(f"{now():6.0f} s  {text}\n", end="")


def run(*command):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False, timeout=PATIENCE, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise OSError(done.stdout[:1500] + done.stderr[-1500:])
    return done.stdout


def until(what, attempt):
    """Repeats an attempt while it raises or returns False."""
    return cluster.until(what, lambda: (result := attempt()) is not False and [result], PATIENCE, 1, (Exception,))[0]


def spawn(name, *command, **options):
    return cluster.start(command, Path(f"{name}.log"), **DETACHED, **options)


def database(name="postgres"):
    return psycopg.connect(f"host={HOST} user=root dbname={name}", autocommit=True)


def lake():
    # Without a region, PyIceberg asks AWS for it.
    return RestCatalog("lake", **LAKE, **{"s3.region": "us-east-1"})


def aws(service):
    return boto3.client(service, endpoint_url=S3, aws_access_key_id=USER, aws_secret_access_key=SECRET, region_name="us-east-1")


class Node(cluster.Node):
    def __init__(self, number, program):
        self.name, self.address = f"node-{number}", f"10.89.0.{number}"
        self.disk = Path(self.name).resolve()
        super().__init__(Path(f"keys/{self.name}.properties"), self.settings(), program, ["ip", "netns", "exec", self.name])
        for line in ("netns add {0}", "link add {0} type veth peer name eth0 netns {0}", "link set {0} master bridge0 up",
                     "-n {0} address add {1}/24 dev eth0", "-n {0} link set eth0 up", "-n {0} link set lo up"):
            run("ip", *line.format(self.name, self.address).split())
        self.volume = Volume(self.disk, DISK_MIB)

    def settings(self):
        """Intervals and caches are small, so that a short run reaches a steady state."""
        store = {"s3.bucket.name": "tiers", "s3.region": "us-east-1", "s3.endpoint.url": S3, "aws.access.key.id": USER, "aws.secret.access.key": SECRET}
        settings = {f"rsm.config.storage.{name}": value for name, value in store.items()} | {
            "log.dirs": self.disk / "data", "num.partitions": 3, "remote.log.storage.system.enable": "true",
            "remote.log.manager.task.interval.ms": 5000, "log.retention.check.interval.ms": 10_000, "rsm.config.fetch.chunk.cache.size": 16 << 20,
            "ottla.balancer.enable": "true", "ottla.balancer.interval.ms": 20_000, "ottla.services": "all",
            "ottla.registry.listeners": f"https://{self.address}:8081",
            "ottla.proxy.listeners": f"https://{self.address}:8082", "ottla.console.listeners": f"https://{self.address}:9021",
            "ottla.connect.listeners": f"https://{self.address}:8083", "ottla.connect.exactly.once.source.support": "enabled",
            "ottla.sql.listeners": f"https://{self.address}:8088", "ottla.sql.ksql.streams.processing.guarantee": "exactly_once_v2",
            "broker.rack": self.name, "ottla.relay.min.bytes": 0,
        }
        # Node 3 syncs each partition by itself.
        if self.name != "node-3":
            settings["ottla.log.journal.enable"] = "true"
        return [f"{name}={value}" for name, value in settings.items()]

    def format(self):
        super().format(cluster_id=Path("keys/cluster.id").read_text().strip())

    def start(self):
        self.log = Path(f"{self.name}.log" if self.ottla == OTTLA else f"old-{self.name}.log")
        super().start(**DETACHED)


class Site:
    def __init__(self, program):
        run("mount", "-t", "tmpfs", "none", "/run")
        for line in ("link add bridge0 address 02:00:00:00:00:01 type bridge", f"address add {HOST}/24 dev bridge0", "link set bridge0 up"):
            run("ip", *line.split())
        self.start_database()
        self.start_store()
        run(program, "security", "init", "--dir", "keys", *(f"--node=10.89.0.{number}" for number in (1, 2, 3)))
        self.nodes = [Node(number, program) for number in (1, 2, 3)]
        self.client = dict(line.split("=", 1) for line in Path("keys/admin.librdkafka.conf").read_text().splitlines()) | {"log_level": 0}
        self.tls = ssl.create_default_context(cafile="keys/ca.pem")
        for node in self.nodes:
            node.format()
            node.start()
        self.start_standby(program)
        self.await_health()

    def start_standby(self, program):
        self.standby = spawn("standby" if program == OTTLA else "old-standby", program, "server",
                             f"--override=listeners=PLAINTEXT://{STANDBY},CONTROLLER://127.0.0.1:9093", "--override=log.dirs=standby")

    def start_database(self):
        server = Postgres(Path("/run/postgres"), host=HOST, log=Path("postgres.log"), **DETACHED)
        server.initialize(access_rules="host all all samenet trust\n").start()

    def start_store(self):
        """SeaweedFS has sockets at fixed paths in /tmp, so it gets its own."""
        script = ("mkdir store /run/store; mount --bind store /run/store; mount -t tmpfs none /tmp; "
                  f"exec weed server -ip {HOST} -master.volumeSizeLimitMB 256 -volume.max 100 -s3 -s3.port.iceberg 8181 -dir /run/store")
        self.store = spawn("store", "unshare", "--mount", "sh", "-ec", script, env=os.environ | {"TMPDIR": "/tmp", "AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": SECRET})
        until("the catalog", lambda: aws("s3tables").create_table_bucket(name="lake"))
        aws("s3").create_bucket(Bucket="tiers")

    def tool(self, line):
        return run(OTTLA, *line.split(), "--bootstrap-server", self.client["bootstrap.servers"], "--command-config", "keys/admin.properties")

    def findings(self):
        """Those of `ottla status`, whatever its exit code."""
        command = [OTTLA, "status", "-o", "json", "--bootstrap-server", self.client["bootstrap.servers"], "--command-config", "keys/admin.properties"]
        return json.loads(subprocess.run(command, capture_output=True, check=False, timeout=PATIENCE).stdout)["findings"]

    def await_health(self):
        until("a healthy cluster", lambda: self.tool("status"))

    def await_proxy_and_console(self):
        """No workload uses them, and they start on their first request."""
        until("the REST proxy", lambda: "payments" in self.request("GET", "8082/topics"))
        until("the console", lambda: b"<title>" in self.open("GET", "9021/", None).read())

    def query(self, sql):
        lines = [json.loads(line) for line in self.open("POST", "8088/standard-query", {"sql": sql})]
        if "error_code" in lines[-1]:
            raise OSError(lines[-1])
        return [line for line in lines if isinstance(line, list)]

    def request(self, method, port_and_path, body=None):
        return json.load(self.open(method, port_and_path, body))

    def open(self, method, port_and_path, body):
        headers = {"Content-Type": "application/json", "Authorization": b"Basic " + base64.b64encode(f"admin:{self.client['sasl.password']}".encode())}
        request = urllib.request.Request(f"https://{self.nodes[0].address}:{port_and_path}", body and json.dumps(body).encode(), headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=60, context=self.tls)
        except urllib.error.HTTPError as error:
            raise OSError(error.read().decode()) from None
