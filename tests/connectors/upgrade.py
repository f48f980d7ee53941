#!/usr/bin/env python3
"""Starts a pipeline on a released binary, and continues it with this one: PostgreSQL CDC into JDBC, Parquet and Iceberg, with no converter named.

    RELEASED=$(tests/releases/binary 81e394ad) tests/connectors/run upgrade

Needs PostgreSQL and `weed`.
"""
import os
import re
from contextlib import suppress

from harness import HOME, Server, consume, main, ottla, postgres, put, status, until
from lake import ACCESS, catalog, seaweed
from pyarrow import parquet
from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError

TOPIC = "db.shop.items"
CONNECTORS = {
    "capture": {
        "connector.class": "PostgresConnector", "database.hostname": "127.0.0.1", "database.user": "root", "database.dbname": "postgres",
        "topic.prefix": "db", "table.include.list": "shop.items",
        "transforms": "unwrap", "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
    },
    "jdbc": {
        "connector.class": "JdbcSinkConnector", "topics": TOPIC, "connection.url": "jdbc:postgresql://127.0.0.1/postgres", "connection.user": "root",
        "table.name.format": "copied", "auto.create": True, "auto.evolve": True,
    },
    "parquet": {
        "connector.class": "S3SinkConnector", "topics": TOPIC, "store.url": f"file://{HOME}/objects", "flush.size": 1,
        "format.class": "io.confluent.connect.s3.format.parquet.ParquetFormat",
    },
    "iceberg": {f"iceberg.catalog.{name}": value for name, value in ACCESS.items()} | {
        "connector.class": "IcebergSinkConnector", "topics": TOPIC, "iceberg.tables": "db.items", "iceberg.control.commit.interval-ms": 300,
        "iceberg.tables.auto-create-enabled": True, "iceberg.tables.evolve-schema-enabled": True,
    },
}


# Each reader returns the id of every row, with everything else that must stay as it was.
def arrow_rows(table):
    return [(row.pop("id"), repr((row, table.schema.types))) for row in table.to_pylist()]


def parquet_rows():
    return [row for file in HOME.glob("objects/**/*.parquet") for row in arrow_rows(parquet.ParquetFile(file).read())]


def iceberg_rows():
    with suppress(NoSuchTableError, NoSuchNamespaceError):
        return arrow_rows(catalog().load_table("db.items").scan().to_arrow())
    return []


def headers(record):
    """The header `ottla.schema` has checksums of the key and the value, which differ with the id."""
    return re.sub(r":[0-9a-f]{1,8}(?=[,'])", ":CHECKSUM", repr(record.get("headers")))


def topic_rows():
    return [(record["value"].pop("id"), repr((record["value"], headers(record)))) for record in consume(TOPIC)]


def upgrade():
    sql = postgres()
    seaweed()
    sql("CREATE TABLE shop.items (id serial PRIMARY KEY, price numeric(10, 2), day date, at timestamp, zoned timestamptz, raw bytea, ok boolean)")
    first_rows = {}

    def jdbc_rows():
        lines = sql("TABLE copied").splitlines() if sql("SELECT to_regclass('copied')").strip() else []
        return [(int(line.split("|")[0]), line.split("|")[1:]) for line in lines]

    def insert():
        sql(r"INSERT INTO shop.items VALUES (DEFAULT, 19.49, '2024-02-29', '2024-02-29 01:02:03.456789', '2024-02-29 01:02:03Z', '\x00ff41', true)")

    def expect(count):
        for read in (topic_rows, jdbc_rows, parquet_rows, iceberg_rows):
            until(f"row {count} of {read.__name__}", lambda read=read: count in dict(read()), pause=1)
            rows = sorted(read())
            first = first_rows.setdefault(read, rows[0][1])
            assert rows == [(number, first) for number in range(1, count + 1)], (read.__name__, first, rows)

    insert()
    released = Server("released", [os.environ["RELEASED"]], 8083)
    for name, config in CONNECTORS.items():
        put(name, config)
    expect(1)
    insert()
    expect(2)
    released.process.terminate()
    released.process.wait()

    insert()
    ottla()
    expect(3)
    for name, config in CONNECTORS.items():
        put(name, config | {"errors.log.enable": True})
    sql("TRUNCATE shop.items")
    insert()
    expect(4)
    until("the warning about the truncation", lambda: "was truncated" in status("capture"))
    return "the topic and three sinks keep their values and types, and repeat no row"


main(upgrade)
