#!/usr/bin/env python3
"""Records the data directory of a release, for the test `services::releases`.

    unshare -rn sh -c 'ip link set lo up; tests/releases/record.py BINARY COMMIT [PRODUCER]'

BINARY is `ottla` built at COMMIT. It uses its default ports, hence the network namespace. The result is COMMIT.tar.gz, beside this script.
PRODUCER is a later `ottla` that sends the transactions, which the tools of 98a1f34 could not.
Each release stores what the one before did, and the state of the features that it added. The last process is killed with `kill -9`.
"""
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "lib"))
from cluster import listens, overrides, until

OTTLA, COMMIT = str(Path(sys.argv[1]).resolve()), sys.argv[2]
PRODUCER = str(Path(sys.argv[3]).resolve()) if sys.argv[3:] else OTTLA
ARCHIVE = Path(__file__).resolve().with_name(f"{COMMIT}.tar.gz")
SERVER = "--bootstrap-server 127.0.0.1:9092"
STRINGS = {"value.converter": "org.apache.kafka.connect.storage.StringConverter"}
CONNECTORS = {
    "in": {"connector.class": "FileStreamSource", "file": "in", "topic": "lines", **STRINGS},
    "out": {"connector.class": "FileStreamSink", "file": "out", "topics": "lines", **STRINGS},
}
STATEMENTS = """
    CREATE STREAM sales (id INT KEY, shop STRING, amount DECIMAL(9, 2)) WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='AVRO', PARTITIONS=2);
    CREATE TABLE shops (shop STRING PRIMARY KEY, city STRING) WITH (KAFKA_TOPIC='shops', VALUE_FORMAT='JSON', PARTITIONS=2);
    CREATE TABLE totals AS SELECT shop, COUNT(*) n, SUM(amount) total, AVG(id) mean FROM sales GROUP BY shop;
    CREATE TABLE days AS SELECT shop, COUNT(*) n FROM sales WINDOW TUMBLING (SIZE 1 DAY) GROUP BY shop;
    CREATE TABLE places AS SELECT t.shop shop, city, n FROM totals t JOIN shops s ON t.shop = s.shop;
    INSERT INTO shops (ROWTIME, shop, city) VALUES (1767225600000, 'a', 'Kiel');"""
VIEWS = [
    """CREATE MATERIALIZED VIEW cities AS SELECT city, count(*) AS n, count(DISTINCT id % 4) AS kinds, sum(amount) AS total, max(id) AS newest
        FROM sales JOIN shops USING (shop) GROUP BY city""",
    "CREATE MATERIALIZED VIEW latest AS SELECT id FROM sales ORDER BY id DESC LIMIT 2",
    "CREATE VIEW busy AS SELECT city, n FROM cities WHERE n > 1",
]
TABLES = [
    "CREATE TABLE staff (id int PRIMARY KEY, boss int, pay numeric(9, 2) NOT NULL DEFAULT 1.25)",
    "CREATE TABLE clicks (at timestamp)",
    "CREATE MATERIALIZED VIEW ranks AS SELECT id, rank() OVER (ORDER BY pay DESC) AS place, lag(pay) OVER (ORDER BY id) AS previous FROM staff",
    "CREATE MATERIALIZED VIEW teams AS SELECT b.id, sum(s.pay) AS pay FROM staff s JOIN staff b ON s.boss = b.id GROUP BY 1",
    """CREATE MATERIALIZED VIEW minutes WITH (lateness = '5 seconds') AS
        SELECT window_end, count(*) AS n FROM TUMBLE(clicks, at, INTERVAL '1 minute') GROUP BY window_end EMIT ON WINDOW CLOSE""",
    "INSERT INTO staff VALUES (1, null, 3.5), (2, 1, 2), (3, 1, 1)",
    "INSERT INTO clicks VALUES ('2026-01-01 09:00:10'), ('2026-01-01 09:00:40'), ('2026-01-01 09:01:30')",
    """CREATE OR REPLACE MATERIALIZED VIEW teams AS
        SELECT b.id, sum(s.pay) AS pay, string_agg(s.id::text, ' ' ORDER BY s.id) AS members, var_pop(s.id) AS spread
        FROM staff s JOIN staff b ON s.boss = b.id GROUP BY 1""",
]
# The test starts its node with the same store, listener names and secret.
SECURED = """
    listeners=PLAINTEXT://127.0.0.1:9092,SASL_PLAINTEXT://127.0.0.1:9094 sasl.enabled.mechanisms=SCRAM-SHA-256
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS
    delegation.token.secret.key=secret delegation.token.max.lifetime.ms=3153600000000 delegation.token.expiry.time.ms=3153600000000"""
TIERED = """
    remote.log.storage.system.enable=true rsm.config.storage.root=./bucket remote.log.manager.task.interval.ms=200
    rlmm.config.remote.log.metadata.topic.num.partitions=2 ottla.backup.interval.ms=500
    log.retention.check.interval.ms=500 log.initial.task.delay.ms=0 log.retention.ms=-1"""


def run(line: str, *more: str, text: str = "") -> str:
    done = subprocess.run([OTTLA, *line.split(), *more], input=text, capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == 0, (line, done.stdout, done.stderr)
    return done.stdout


@contextmanager
def serving(port: int, *arguments: str, killed: bool = False) -> Iterator[None]:
    process = subprocess.Popen([OTTLA, *arguments], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    try:
        until(f"port {port}", lambda: process.poll() is not None or listens(9092) and listens(port))
        assert process.poll() is None, "the node has exited"
        yield
    finally:
        if killed:
            process.kill()
        else:
            process.terminate()
        process.communicate(timeout=180)


def broker() -> None:
    run(f"kafka-topics {SERVER} --create --topic t --partitions 1 --config retention.ms=-1 --config max.message.bytes=54321")
    run(f"kafka-console-producer {SERVER} --topic t", text="a\nb\nc\n")
    assert run(f"kafka-console-consumer {SERVER} --topic t --from-beginning --group g --max-messages 2") == "a\nb\n"


def transactions() -> None:
    """Commits three records, and leaves a second transaction open."""
    run(f"kafka-topics {SERVER} --create --topic tx --partitions 1")
    produce = "kafka-producer-perf-test --topic tx --record-size 4 --producer-props bootstrap.servers=127.0.0.1:9092 --transactional-id"
    quick = f"{produce} committed --num-records 3 --throughput -1 --transaction-duration-ms 50000"
    subprocess.run([PRODUCER, *quick.split()], stdout=subprocess.DEVNULL, timeout=180, check=True)
    slow = f"{produce} open --num-records 1000 --throughput 2 --transaction-duration-ms 50000"
    producer = subprocess.Popen([PRODUCER, *slow.split()], stdout=subprocess.DEVNULL)
    until("an uncommitted record", lambda: int(run(f"kafka-get-offsets {SERVER} --topic tx").split(":")[-1]) > 4)
    producer.kill()
    producer.wait()


def connect() -> None:
    until("both lines in the sink", lambda: Path("out").exists() and Path("out").read_text() == "a\nb\n")


def registry() -> None:
    schema = json.dumps({"type": "record", "name": "Note", "fields": [{"name": "n", "type": "int"}]})
    body, headers = json.dumps({"schema": schema}).encode(), {"content-type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request("http://127.0.0.1:8081/subjects/notes-value/versions", body, headers)) as response:
        assert json.load(response)["id"] == 1


def sql() -> None:
    insert = "INSERT INTO sales (ROWTIME, id, shop, amount) VALUES ({}, {}, 'a', 1.25);"
    run("sql --execute", STATEMENTS + "".join(insert.format(1767225600000 + number, number) for number in range(1, 9)))
    for table in ("totals", "days", "places"):
        query = f"SELECT n FROM {table} WHERE shop = 'a';"
        until(query, lambda query=query: run("sql --output JSON --execute", query).split()[-1] == "[8]")


def standard_query(statement: str) -> str:
    body = json.dumps({"sql": f"{statement};"}).encode()
    request = urllib.request.Request("http://127.0.0.1:8088/standard-query", body, {"content-type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return str(response.read().decode())


def views() -> None:
    for statement in VIEWS:
        standard_query(statement)
    until("the aggregate", lambda: '["Kiel",8]' in standard_query("SELECT * FROM busy"))
    until("the top rows", lambda: "[7,8]" in standard_query("SELECT min(id), max(id) FROM latest"))


def tables() -> None:
    """Leaves one window closed and one open, and a view that has been replaced."""
    for statement in TABLES:
        assert "error_code" not in standard_query(statement), statement
    until("the ranks", lambda: "[3]" in standard_query("SELECT place FROM ranks WHERE id = 3"))
    until("the closed window", lambda: "[2]" in standard_query("SELECT n FROM minutes"))
    until("the replaced view", lambda: '"2 3"' in standard_query("SELECT * FROM teams"))


def validation() -> None:
    run("topic create notes --partitions 1 --config confluent.value.schema.validation=true --config ottla.schema.validation.level=body")
    run("produce notes", '{"n": 1}')


def journal() -> None:
    """Writes three batches of one size. The first is synced in its segment, and the others only in the journal."""
    run("topic create durable --partitions 1 --config flush.messages=1")
    for value in "abc":
        run(f"kafka-console-producer {SERVER} --topic durable", text=f"{value}\n")


def security() -> None:
    users = f"kafka-configs {SERVER} --alter --entity-type users --entity-name alice --add-config"
    run(f"{users} SCRAM-SHA-256=[password=alice-secret]")
    run(f"{users} producer_byte_rate=123456")
    run(f"kafka-acls {SERVER} --add --allow-principal User:alice --operation Describe --topic t")
    login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
    login += "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required {};\n"
    Path("alice.properties").write_text(login.format('username="alice" password="alice-secret"'))
    created = run("kafka-delegation-tokens --bootstrap-server 127.0.0.1:9094 --command-config alice.properties --create --max-life-time-period -1")
    token, hmac = created.strip().splitlines()[-1].split()[:2]
    Path("token.properties").write_text(login.format(f'username="{token}" password="{hmac}" tokenauth="true"'))


def queue() -> None:
    run(f"kafka-topics {SERVER} --create --topic jobs --partitions 1")
    run(f"kafka-configs {SERVER} --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest")
    run(f"kafka-console-producer {SERVER} --topic jobs", text="done\n")
    assert run(f"kafka-console-share-consumer {SERVER} --group workers --topic jobs --max-messages 1") == "done\n"
    run(f"kafka-console-producer {SERVER} --topic jobs", text="waiting\n")


def tiering() -> None:
    """Moves the records `0` to `2` to the store alone, and waits for a backup that lists their topic."""
    configs = "--config remote.storage.enable=true --config retention.ms=-1 --config local.retention.ms=1000"
    run(f"kafka-topics {SERVER} --create --topic events --partitions 1 {configs}")
    run(f"kafka-console-producer {SERVER} --topic events", text="0\n1\n2\n")
    until("local deletion", lambda: run(f"kafka-get-offsets {SERVER} --topic events --time earliest-local").strip() == "events:0:3")
    time.sleep(3)
    assert any(b"events" in file.read_bytes() for file in Path("bucket/ottla-backup").rglob("*") if file.is_file())


def command_line() -> None:
    Path("t.jsonl").write_text(run("consume t --export"))
    run("profile set old --bootstrap-server 127.0.0.1:9092 --registry-url http://127.0.0.1:8081")


def record() -> None:
    if COMMIT == "8238ec4":
        with serving(9092, killed=True):
            broker()
        return
    Path("in").write_text("a\nb\n")
    for name, config in CONNECTORS.items():
        Path(f"{name}.json").write_text(json.dumps({"name": name, "config": config}))
    if COMMIT == "98a1f34":
        # This release had a command for each service.
        with serving(8081):
            registry()
        with serving(8083, "connect", "in.json", "out.json"):
            connect()
        with serving(8088, "sql"):
            sql()
            # Its queries were at-least-once, and would repeat what they had not committed.
            time.sleep(10)
        with serving(9092, killed=True):
            broker()
            transactions()
        return
    with serving(9094, *overrides(SECURED.split())):
        security()
    # A clean shutdown commits the sink's offsets and flushes the tables' shards.
    with serving(8088, *overrides(TIERED.split())):
        run("connect in.json out.json")
        for step in (connect, registry, sql):
            step()
    settings = TIERED
    steps = [broker, queue, command_line, tiering, transactions]
    if COMMIT not in ("8c9d898", "81e394ad"):
        settings += " ottla.log.journal.enable=true"
        steps = [views, validation, journal, *steps]
    if COMMIT not in ("8c9d898", "81e394ad", "7bde5034"):
        steps = [tables, *steps]
    with serving(8088, *overrides(settings.split()), killed=True):
        for step in steps:
            step()


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    os.environ["HOME"] = folder
    os.environ.pop("XDG_CONFIG_HOME", None)
    record()
    # The journal's files consist mostly of written zeros.
    for file in Path("ottla-data").glob(".ottla_journal_*"):
        subprocess.run(["fallocate", "--dig-holes", file], check=True)
    subprocess.run(["tar", "--create", "--gzip", "--sparse", "--sort=name", "--owner=0", "--group=0", "--file", ARCHIVE, "."], check=True)
