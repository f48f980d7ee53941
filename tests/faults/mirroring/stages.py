"""Moves a secured cluster to three Ottla nodes in three stages, with the commands of docs/mirroring.md."""
import base64
import contextlib
import json
import select
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

from cluster import end, listens, start, until, workspace
from clusters import OTTLA, QUICK_JAVA, Cluster
from confluent_kafka import Consumer, Producer

PARTITIONS = 2
OUTAGE_SECONDS = int(sys.argv[2]) if sys.argv[2:] else 120
RECORDS_MAX = 10_000
# What each client leaves unread when it moves.
BACKLOG = 20
USERS = ["shop", "web", "bank", "totals", "monitor"]
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
LINK_PORT = 9150
EAST_REGISTRY = "http://127.0.0.1:9181"
WEST_REGISTRY = "http://127.0.0.1:9281"
MANUAL = (Path(__file__).parents[3] / "docs/mirroring.md").read_text()
ACLS = [
    "mirror read,describe-configs --topic *",
    "mirror describe,describe-configs --group * --cluster",
    "shop write --topic orders",
    "shop read --topic orders --group shop",
    "web write --topic clicks",
    "web read --topic * --group *",
    "bank write --topic payments",
    "bank read --topic balances --group bank",
    "totals read --topic payments",
    "totals write --topic balances",
    "totals all --topic totals --group totals --transactional-id totals --prefixed",
    "monitor write --topic heartbeat",
]


class SecuredCluster(Cluster):
    """Administrators use the plain listener, applications CLIENT, and a mirror LINK, through a relay."""

    def properties(self, node):
        settings = dict(line.split("=", 1) for line in super().properties(node))
        listeners = f"{settings['listeners']},CLIENT://127.0.0.1:{self.port + 20 + node},LINK://127.0.0.1:"
        settings |= {
            "listeners": f"{listeners}{self.port + 30 + node}",
            "advertised.listeners": f"{listeners}{self.port + 49 + node}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT,LINK:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "log.retention.check.interval.ms": 5000,
        }
        for listener in ("client", "link"):
            settings[f"listener.name.{listener}.scram-sha-512.sasl.jaas.config"] = f"{SCRAM};"
        if self.home.name == "west":
            settings["ottla.audit.log.file"] = self.home / f"{node}.audit"
            settings["ottla.services"] = "registry"
            settings["ottla.registry.listeners"] = f"http://127.0.0.1:{self.port + 80 + node}"
        return [f"{name}={value}" for name, value in settings.items()]

    def add_user(self, user):
        self.ottla(f"kafka-configs --alter --user {user} --add-config SCRAM-SHA-512=[password={user}-secret]")

    def login(self, user):
        return {"bootstrap.servers": f"127.0.0.1:{self.port + 21}", "security.protocol": "SASL_PLAINTEXT", "log_level": 0,
                "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": f"{user}-secret"}

    def follow_manual(self, line, *more, status=0):
        """Runs a command that the manual has, and returns what it prints."""
        assert line in MANUAL, f"the manual lacks: {line}"
        command = [OTTLA, *line.replace("'", "").split()[1:], *more, "-b", self.bootstrap]
        done = subprocess.run(command, check=False, cwd=self.home, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        print("$", line, *more, f"\n{done.stdout}")
        assert done.returncode == status
        assert "--accept-loss" not in done.stdout
        return done.stdout

    def offsets(self, topic, which):
        lines = self.ottla(f"kafka-get-offsets --topic {topic} --time {which}").split()
        return [int(line.split(":")[2]) for line in lines]


def java_login(port, user):
    return (f"bootstrap.servers=127.0.0.1:{port}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
            f"sasl.jaas.config={SCRAM} username='{user}' password='{user}-secret';\n"
            "client.dns.lookup=use_all_dns_ips\nsession.timeout.ms=45000\nacks=all\n")


class Link:
    """Relays connections to a port. While it is down, nothing gets through."""

    def __init__(self, port):
        self.port = port
        self.is_up = threading.Event()
        self.is_up.set()
        threading.Thread(target=self.accept, args=[socket.create_server(("127.0.0.1", LINK_PORT))], daemon=True).start()

    def accept(self, server):
        while True:
            threading.Thread(target=self.relay, args=[server.accept()[0]], daemon=True).start()

    def relay(self, client):
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.port)) as server:
            while True:
                for sender in select.select([client, server], [], [])[0]:
                    data = sender.recv(1 << 16)
                    self.is_up.wait()
                    if not data:
                        return
                    (server if sender is client else client).sendall(data)


class Application:
    """A user's producer of consecutive numbers, and its consumer group. Any error of theirs fails the test."""

    def __init__(self, user, writes, reads, encode=lambda number: b"%d" % number, pause=0.5):
        self.user = user
        self.writes = writes
        self.reads = reads
        self.encode = encode
        self.pause = pause
        self.produced = 0
        self.acknowledged = 0
        self.consumed = []
        self.errors = []
        self.stopping = threading.Event()

    def start(self, cluster):
        self.stopping.clear()
        self.thread = threading.Thread(target=self.run, args=[cluster.login(self.user)], daemon=True)
        self.thread.start()

    def stop(self, is_final=False):
        self.is_final = is_final
        self.stopping.set()
        self.thread.join()
        assert self.acknowledged == self.produced and not self.errors, f"{self.user}: {self.errors}"

    def run(self, login):
        producer = Producer({**login, "enable.idempotence": True})
        consumer = Consumer({**login, "group.id": self.user, "auto.offset.reset": "earliest", "enable.auto.offset.store": False})
        with contextlib.closing(consumer):
            consumer.subscribe([self.reads])
            while not self.stopping.wait(self.pause) and self.produced < RECORDS_MAX:
                self.produce(producer)
                self.consume(consumer)
            if self.is_final:
                until(f"the end of {self.reads}", lambda: self.consume(consumer) >= self.produced, 180, 0.2)
        for _ in range(0 if self.is_final else BACKLOG):
            self.produce(producer)
        producer.flush(60)

    def produce(self, producer):
        producer.produce(self.writes, self.encode(self.produced), partition=self.produced % PARTITIONS, on_delivery=self.on_delivery)
        producer.poll(0)
        self.produced += 1

    def on_delivery(self, error, _message):
        if error:
            self.errors.append(error)
        else:
            self.acknowledged += 1

    def consume(self, consumer):
        while (message := consumer.poll(0.01)) is not None:
            if message.error():
                self.errors.append(message.error())
            else:
                self.consumed.append(message.value())
                consumer.store_offsets(message)
        return len(self.consumed)

    def await_progress(self):
        goal = self.produced + 5
        until(f"progress of {self.user}", lambda: self.errors or len(self.consumed) > goal, 300, 0.2)
        assert not self.errors, f"{self.user}: {self.errors}"


def beat(cluster):
    producer = Producer(cluster.login("monitor"))
    for _ in range(RECORDS_MAX):
        producer.produce("heartbeat", "beat")
        producer.poll(0)
        time.sleep(2)


def start_totals(cluster):
    """Its state is rebuilt from the changelog in each cluster."""
    (cluster.home / "totals.properties").write_text(java_login(cluster.port + 21, "totals") + "state.dir=state\n")
    return start([*QUICK_JAVA, str(Path(__file__).with_name("Totals.java")), "totals.properties"], cluster.home / "totals.log")


def register(registry, user, subject, kind):
    login = base64.b64encode(f"{user}:{user}-secret".encode()).decode()
    body = json.dumps({"schema": json.dumps(kind)}).encode()
    request = urllib.request.Request(f"{registry}/subjects/{subject}/versions", body, {"Content-Type": "application/json"})
    request.add_header("Authorization", f"Basic {login}")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as response:
        return json.load(response)["id"]


def avro_string(number):
    """With the schema id 2."""
    text = b"order %d" % number
    return bytes([0, 0, 0, 0, 2, 2 * len(text)]) + text


def set_up_source(east):
    """Returns its schema registry."""
    for user in [*USERS, "mirror"]:
        east.add_user(user)
    for acl in ACLS:
        east.ottla(f"acl create {acl}")
    for topic in ("orders", "payments", "balances", "heartbeat", "clicks -c retention.bytes=1048576 -c segment.bytes=1048576"):
        east.ottla(f"topic create {topic} --partitions {PARTITIONS}")
    (east.home / "registry.properties").write_text(f"listeners={EAST_REGISTRY}\nkafkastore.bootstrap.servers={east.bootstrap}\n")
    registry = start([OTTLA, "registry", "registry.properties"], east.home / "registry.log")
    until("the registry's start", lambda: listens(9181))
    assert [register(EAST_REGISTRY, "web", "clicks-key", "int"), register(EAST_REGISTRY, "shop", "orders-value", "string")] == [1, 2]
    return registry


def interrupt(link, east, west):
    link.is_up.clear()
    time.sleep(OUTAGE_SECONDS)
    for topic in ("clicks", "totals-.*-repartition"):
        until(f"deletion overtakes the copy of {topic}", lambda topic=topic: east.offsets(topic, "earliest")[0] > west.offsets(topic, "latest")[0], pause=2)
    until("the mirror's problem", lambda: west.status("from-east")["problems"], pause=2)
    assert "not copying" in west.follow_manual("ottla mirror status from-east", status=1)
    link.is_up.set()

    def has_caught_up():
        status = west.status("from-east")
        return not status["problems"] and status["lag"] is not None and status["lag"] < 10
    until("the mirror's recovery", has_caught_up, 120, 2)
    west.follow_manual("ottla mirror status from-east")


def check(west, shop, web, bank):
    for application in (shop, web, bank):
        application.await_progress()
        application.stop(is_final=True)
    for application in (shop, web):
        expected = sorted(map(application.encode, range(application.produced)))
        assert sorted(application.consumed) == expected, f"{application.user} skipped or repeated records"
    assert sorted(west.read("orders", PARTITIONS).values()) == sorted(shop.consumed)
    assert sorted(west.read("balances", PARTITIONS).values()) == sorted(bank.consumed)
    balances = sorted(tuple(map(int, value.split())) for value in bank.consumed)
    assert balances == [(number, number // 10 + 1) for number in range(bank.produced)], "Kafka Streams counted wrongly"
    events = [json.loads(line) for file in west.home.glob("*.audit") for line in file.read_text().splitlines()]
    assert any(event["event"] == "mirror_acl_created" for event in events)
    denials = [event for event in events if event["event"] in ("denied", "login_failed")]
    assert not denials, denials[0]


def main(home, kind):
    east = SecuredCluster(home / "east", kind, 9100, size=1)
    registry = set_up_source(east)
    shop = Application("shop", "orders", "orders", avro_string)
    web = Application("web", "clicks", "clicks", lambda number: b"%16000d" % number, pause=0.2)
    bank = Application("bank", "payments", "balances")
    for application in (shop, web, bank):
        application.start(east)
    totals = start_totals(east)
    threading.Thread(target=beat, args=[east], daemon=True).start()
    bank.await_progress()
    until("the retention limit", lambda: min(east.offsets("clicks", "earliest")) > 0, 300, 3)

    west = SecuredCluster(home / "west", "ottla", 9200)
    link = Link(east.port + 31)
    (west.home / "client.properties").write_text(java_login(LINK_PORT, "mirror"))
    created = west.follow_manual("ottla mirror create from-east --mirror-config client.properties")
    for user in created.split("no SCRAM credential here: ")[1].splitlines()[0].split(", "):
        west.add_user(user)

    shop.stop()
    west.follow_manual("ottla mirror promote from-east --topics orders")
    shop.start(west)
    east.follow_manual("ottla acl delete shop write --topic orders --yes")
    shop.await_progress()
    assert "order 0" in west.ottla(f"consume orders --value-format registry --registry-url {WEST_REGISTRY} -X basic.auth.user.info=shop:shop-secret")

    interrupt(link, east, west)

    end(totals)
    bank.stop()
    west.follow_manual("ottla mirror promote from-east --topics 'payments,balances,totals-.*'")
    start_totals(west)
    bank.start(west)
    for acl in ACLS:
        if acl.startswith(("bank", "totals")):
            east.ottla(f"acl delete {acl} --yes")
    bank.await_progress()

    web.stop()
    end(registry)
    refusal = west.follow_manual("ottla mirror promote from-east", "--timeout", "20", status=1)
    assert "heartbeat" in refusal.split("within the timeout")[1]
    west.follow_manual("ottla mirror create from-east --update -c 'topics.exclude=__.*,heartbeat'")
    west.follow_manual("ottla mirror promote from-east")
    web.start(west)
    assert [register(WEST_REGISTRY, "shop", "orders-value", "string"), register(WEST_REGISTRY, "shop", "orders-key", "long")] == [2, 3]
    west.follow_manual("ottla mirror delete from-east --yes")

    check(west, shop, web, bank)
    west.ottla("status")
    print(f"PASS from {kind}: {shop.produced} orders, {web.produced} clicks and {bank.produced} payments exactly once, and no denial")


with workspace() as directory:
    main(directory, sys.argv[1])
