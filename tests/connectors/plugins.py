#!/usr/bin/env python3
"""Runs unmodified Java connectors from Maven Central in the host, through `kill -9` of the worker and of the host.

    [OTTLA=PROGRAM] OTTLA_ORACLE=SCRIPT tests/connectors/run plugins

Debezium copies a MySQL table to a topic, which the built-in JDBC sink writes to SQLite through Debezium's own transform.
Kafka's MirrorSourceConnector copies that topic, and its FileStreamSink writes the copy to a file.
Needs Maven, MySQL's `mysqld` and the `mysql` client.
"""
import json
import os
import shutil
import signal
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from downloads import debezium_mysql
from harness import (
    HOME,
    OTTLA,
    jars,
    main,
    mysql_server,
    mysql_sql,
    ottla,
    put,
    run,
    until,
)

LIBRARIES = Path(jars()).parent
MIRROR, FILE = "org.apache.kafka.connect.mirror.MirrorSourceConnector", "org.apache.kafka.connect.file.FileStreamSinkConnector"
MYSQL = "io.debezium.connector.mysql.MySqlConnector"
UNWRAP = "io.debezium.transforms.ExtractNewRecordState"
BYTES = "org.apache.kafka.connect.converters.ByteArrayConverter"


def start_ottla():
    plugins = shutil.copytree(debezium_mysql(), HOME / "plugins")
    for jar in [*LIBRARIES.glob("connect-file-*.jar"), *LIBRARIES.glob("connect-mirror-*.jar")]:
        shutil.copy(jar, plugins)
    settings = {"path": "plugins", "java.classpath": LIBRARIES, "replace.builtin": f"{MYSQL},{MIRROR},{FILE},{UNWRAP}", "java.options": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    return ottla(*(f"plugin.{name}={value}" for name, value in settings.items()))


def change(round_):
    values = ",".join(f"({100 * round_ + n}, 'Zoë {n}', {n}.05, '2026-01-{n % 28 + 1:02}')" for n in range(100))
    mysql_sql(f"INSERT INTO shop.orders VALUES {values}; UPDATE shop.orders SET price = price + 1 WHERE id % 7 = {round_}; DELETE FROM shop.orders WHERE id % 11 = {round_}")


def check():
    def copied():
        with suppress(sqlite3.Error), closing(sqlite3.connect(HOME / "copy.db")) as database:
            return [f"{number}\t{price:.2f}" for number, price in database.execute("SELECT id, CAST(price AS REAL) FROM orders ORDER BY id")]

    expected = mysql_sql("SELECT id, price FROM shop.orders ORDER BY id").splitlines()
    until("an equal table", lambda: copied() == expected, pause=0.5)
    events, file = set(run(OTTLA, "consume", "db.shop.orders").splitlines()), HOME / "mirrored"
    until("all events in the file", lambda: file.exists() and len({*file.read_text().splitlines()}) >= len(events), pause=0.5)
    assert {json.dumps(json.loads(line)) for line in file.read_text().splitlines()} == {json.dumps(json.loads(line)) for line in events}
    return len(expected)


def java_connectors():
    mysql_server("mysqld")
    mysql_sql("CREATE TABLE shop.orders (id INT PRIMARY KEY, name VARCHAR(20), price DECIMAL(10, 2), day DATE)")
    change(0)
    node = start_ottla()
    schemas = {f"{part}.converter{name}": value for part in ("key", "value") for name, value in [("", "JsonConverter"), (".schemas.enable", "true")]}
    put("capture", {
        "connector.class": MYSQL, "database.hostname": "127.0.0.1", "database.user": "root",
        "database.password": "", "database.server.id": 184054, "topic.prefix": "db", "database.include.list": "shop",
        "schema.history.internal.kafka.bootstrap.servers": "127.0.0.1:9092", "schema.history.internal.kafka.topic": "history",
        "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 1, **schemas,
    })
    put("store", {
        "connector.class": "JdbcSinkConnector", "connection.url": "jdbc:sqlite:copy.db", "topics": "db.shop.orders", "table.name.format": "orders",
        "auto.create": True, "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": True,
        "transforms": "row", "transforms.row.type": UNWRAP, **schemas,
    })
    until("the topic", lambda: "db.shop.orders" in run(OTTLA, "topic", "list"), pause=0.5)
    put("mirror", {
        "connector.class": MIRROR, "source.cluster.alias": "a", "target.cluster.alias": "b", "topics": "db.shop.orders", "replication.factor": 1,
        "source.cluster.bootstrap.servers": "127.0.0.1:9092", "target.cluster.bootstrap.servers": "127.0.0.1:9092", "sync.topic.acls.enabled": False,
        "offset-syncs.topic.replication.factor": 1, "source.consumer.isolation.level": "read_committed",
        "key.converter": BYTES, "value.converter": BYTES,
    })
    put("file", {"connector.class": FILE, "topics": "a.db.shop.orders", "file": "mirrored", "key.converter": "StringConverter", "value.converter": "StringConverter"})
    snapshot = check()
    print(f"snapshot: {snapshot} rows", flush=True)
    for round_, victim in [(1, "worker"), (3, "hosts")]:
        change(round_)
        if victim == "worker":
            node.kill()
        else:
            for pid in run("pgrep", "-P", run("pgrep", "-P", str(node.process.pid), "-x", "ottla-connect").strip()).split():
                os.kill(int(pid), signal.SIGKILL)
        change(round_ + 1)
        if victim == "worker":
            node.start()
        print(f"after kill -9 of the {victim}: {check()} rows", flush=True)
    operations = [line for line in run(OTTLA, "consume", "db.shop.orders").splitlines() if '"op":"r"' in line or '"op":"c"' in line]
    assert len(operations) == snapshot + 400, f"{len(operations)} inserts instead of {snapshot + 400}"
    return "each insert is captured once"


main(java_connectors)
