#!/usr/bin/env python3
"""Checks PostgreSQL CDC into Iceberg, and Iceberg's Java connector as a plugin and as the peer for speed.

    [OTTLA=PROGRAM] OTTLA_ORACLE=SCRIPT [KILLS=10] [ROWS=500000] [FLUSH_MS=60000] tests/connectors/run lake_cdc [upserts] [plugin] [speed]

Needs PostgreSQL, `weed`, Maven and a JDK.
"""
import os
from contextlib import suppress
from pathlib import Path

import chdb
from downloads import iceberg_connector
from harness import (
    HOME,
    OTTLA,
    apache_worker,
    http,
    jars,
    kill_rounds,
    main,
    ottla,
    postgres,
    produce,
    put,
    run,
    standalone_worker,
    status,
    until,
    usage,
)
from lake import ICEBERG, S3, SECRET, USER, catalog, seaweed
from pyiceberg.exceptions import NoSuchTableError

PLUGINS = iceberg_connector()
CLASS = "org.apache.iceberg.connect.IcebergSinkConnector"
ROWS = int(os.environ.get("ROWS", "500000"))
# Without new records, Iceberg's connector advances a commit only once in each of the worker's flush intervals.
FLUSH_MS = os.environ.get("FLUSH_MS", "60000")


def java_rows(metadata, *columns):
    return sorted(run("java", "-XX:TieredStopAtLevel=1", "-cp", f"{PLUGINS}/plugin/*", Path(__file__).with_name("ReadTable.java"), metadata, S3, USER, SECRET, *columns).splitlines())


def succeeds(method, path):
    with suppress(OSError):
        return http(method, f"http://127.0.0.1:8083/connectors/{path}") is not None


def upserts():
    """The tables are unpartitioned, partitioned by the id, and partitioned by a column that updates change."""
    seaweed()
    sql, node, avro = postgres(), ottla(), {"key.converter": "AvroConverter", "value.converter": "AvroConverter"}
    sql("CREATE TABLE shop.t (id int PRIMARY KEY, state int, price numeric(9, 2), note text, at timestamp DEFAULT now()); INSERT INTO shop.t VALUES (-1, 0, 0.25, 'first')")
    put("capture", avro | {"connector.class": "PostgresConnector", "database.hostname": "127.0.0.1", "database.user": "root", "database.dbname": "postgres", "topic.prefix": "db",
                           "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 1})
    until("the topic", lambda: "db.shop.t" in run(OTTLA, "topic", "list"), pause=0.5)
    put("lake", ICEBERG | avro | {
        "topics": "db.shop.t", "tasks.max": 2, "iceberg.tables": "db.plain,db.by_id,db.by_state", "iceberg.table.db.by_id.partition-by": "bucket(id, 2)",
        "iceberg.table.db.by_state.partition-by": "state", "iceberg.tables.cdc-field": "_cdc.op",
        "iceberg.tables.auto-create-props.commit.manifest.min-count-to-merge": 5, "transforms": "row", "transforms.row.type": "DebeziumTransform",
    })

    def change(number):
        sql(f"INSERT INTO shop.t SELECT {number} * 1000 + i, i % 3, i + 0.25, 'Zoë ' || i FROM generate_series(0, 199) i; DELETE FROM shop.t WHERE id % 23 = {number};"
            f"UPDATE shop.t SET state = (state + 1) % 3, price = price + 1 WHERE id % 7 = {number % 7}; UPDATE shop.t SET id = -id WHERE id % 1000 = {number + 2}")

    def expected():
        return sorted(sql("SELECT id, state, price, note FROM shop.t").splitlines())

    def clickhouse(name):
        with suppress(NoSuchTableError):
            location = catalog().load_table(name).location().replace("s3:/", S3)
            return sorted(str(chdb.query(f"SELECT id, state, price, note FROM icebergS3('{location}', '{USER}', '{SECRET}')", "TSV")).replace("\t", "|").splitlines())

    until("the snapshot", lambda: clickhouse("db.plain") == expected(), pause=1)
    result = kill_rounds([node], change, 6)
    until("an equal table", lambda: clickhouse("db.plain") == expected(), pause=2)
    table = catalog().load_table("db.plain")
    table.manage_snapshots().rollback_to_snapshot(table.snapshots()[len(table.snapshots()) // 3].snapshot_id).commit()
    change(20)
    until("the failure", lambda: "was rolled back" in status("lake"), pause=0.2)
    for method, path in [("PUT", "stop"), ("DELETE", "offsets"), ("PUT", "resume")]:
        until(path, lambda method=method, path=path: succeeds(method, f"lake/{path}"), pause=0.5)
    for name in ("db.plain", "db.by_id", "db.by_state"):
        until(f"{name} in Iceberg's reader", lambda name=name: java_rows(catalog().load_table(name).metadata_location, "id", "state", "price", "note") == expected(), pause=5)
    assert clickhouse("db.plain") == clickhouse("db.by_id") == clickhouse("db.by_state") == expected()
    return f"after {result} and a rollback, Iceberg's reader and ClickHouse return the {len(expected())} rows of all three tables"


def plugin():
    node = ottla(f"plugin.path={PLUGINS}", f"plugin.java.classpath={jars()}", f"plugin.replace.builtin={CLASS}", "plugin.java.options=-XX:TieredStopAtLevel=1")
    run(OTTLA, "topic", "create", "events", "--partitions", 2)
    put("java", {"connector.class": CLASS, "topics": "events", "key.converter": "StringConverter", "iceberg.tables": "db.events", "iceberg.tables.auto-create-enabled": True,
                 "iceberg.catalog.type": "hadoop", "iceberg.catalog.warehouse": str(HOME / "lake"), "iceberg.kafka.bootstrap.servers": "127.0.0.1:9092", "iceberg.control.commit.interval-ms": 2000})
    hint = HOME / "lake/db/events/metadata/version-hint.text"
    for number in range(2):
        produce("events", [(n, {"id": n}) for n in range(number * 4, number * 4 + 4)])
        until("a commit", lambda number=number: hint.exists() and int(hint.read_text() or 0) >= number + 2, pause=1)
        assert java_rows(hint.with_name(f"v{hint.read_text()}.metadata.json"), "id") == [str(n) for n in range(number * 4 + 4)]
        node.kill()
        node.start()
    return "Iceberg's connector writes each row once, before and after a kill"


def speed():
    """Each worker appends five rounds of JSON records, of which the first two warm it up. The peer has no upkeep."""
    seaweed()
    ottla()
    settings = {"key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": "false"}
    access = {"type": "rest", "io-impl": "org.apache.iceberg.aws.s3.S3FileIO", "s3.path-style-access": "true", "client.region": "us-east-1"}
    rates = {"ottla": [], "ottla_without_upkeep": [], "apache": []}

    def count(name):
        with suppress(NoSuchTableError, AttributeError):
            return int(catalog().load_table(f"db.{name}").current_snapshot().summary["total-records"])

    for name, found in rates.items():
        worker = apache_worker(PLUGINS, settings | {"plugin.discovery": "only_scan", "offset.flush.interval.ms": FLUSH_MS}) if name == "apache" else standalone_worker("worker", settings)
        run(OTTLA, "topic", "create", name, "--partitions", 4)
        upkeep = {"iceberg.tables.upkeep-enabled": False} if name == "ottla_without_upkeep" else {}
        put(name, ICEBERG | settings | upkeep | {f"iceberg.catalog.{key}": value for key, value in access.items()} | {
            "connector.class": CLASS, "topics": name, "iceberg.tables": f"db.{name}", "iceberg.control.commit.interval-ms": 5000, "iceberg.tables.write-props.write.parquet.compression-codec": "zstd"}, 8084)
        for number in range(1, 6):
            before = usage(worker)[0]
            produce(name, [(n, {"id": n, "customer": f"customer {n % 1000}", "price": n / 4, "note": "please ring twice"}) for n in range(ROWS)])
            until("all rows", lambda name=name, number=number: count(name) == number * ROWS, pause=1)
            found.append(round(ROWS / (usage(worker)[0] - before)))
        worker.kill()
    return f"rows per CPU-second: { {name: found[2:] for name, found in rates.items()} }"


main(upserts, plugin, speed)
