#!/usr/bin/env python3
"""Checks MySQL and MariaDB CDC: its events against Debezium's, a copy through kills, and the speed of MySQL and PostgreSQL CDC.

    [OTTLA=PROGRAM] OTTLA_ORACLE=SCRIPT [KILLS=10] [ROWS=300000] [SCHEMA_HEADERS=false] tests/connectors/run capture [events] [mysql_kills] [mariadb_kills] [speed]

Needs Maven, `mysqld`, `mariadbd`, PostgreSQL and their clients.
"""
import json
import os
import sqlite3
import subprocess
from contextlib import closing, suppress

from downloads import debezium_mysql, debezium_postgres
from harness import (
    HOME,
    OTTLA,
    apache_worker,
    consume,
    http,
    kill_rounds,
    main,
    mysql_server,
    mysql_sql,
    ottla,
    postgres,
    put,
    standalone_worker,
    until,
    usage,
)

JSON = "org.apache.kafka.connect.json.JsonConverter"
ROWS = int(os.environ.get("ROWS", "300000"))
TYPES = {
    "TINYINT": "-128", "TINYINT UNSIGNED": "255", "SMALLINT UNSIGNED": "65535", "MEDIUMINT": "-5", "INT NOT NULL DEFAULT 7": "1", "INT UNSIGNED": "4294967295",
    "BIGINT": "-9223372036854775808", "BIGINT UNSIGNED": "5", "BOOLEAN": "true", "FLOAT": "1.5", "DOUBLE": "0.1", "DECIMAL(20, 4)": "-12345.6789",
    "BIT(1)": "1", "BIT(10)": "b'1000000001'", "CHAR(5)": "'Zoë'", "VARCHAR(300) CHARACTER SET latin1": "'€'", "TEXT": "'🙂'", "BINARY(3)": "X'ff'", "BLOB": "X'00fe'",
    "ENUM('a', 'b')": "'b'", "SET('a', 'b', 'c')": "'c,a'", "YEAR": "2024", "DATE": "'1969-12-31'", "TIME(3)": "'100:00:01.25'", "DATETIME": "'2024-02-29 12:00:00'",
    "DATETIME(6)": "'2024-02-29 12:00:00.000001'", "TIMESTAMP NULL": "'2024-02-29 12:00:00'", "TIMESTAMP(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3)": "'2024-02-29 12:00:00.125'",
    "JSON": """'{"b": [1, 2.5, null], "aa": "é"}'""", "POINT": "POINT(1.5, -2)", "GEOMETRY": "ST_GeomFromText('LINESTRING(0 0, 1 1)', 4326)",
}


def capture(prefix, server_id, schemas):
    converters = {f"{part}.converter{name}": value for part in ("key", "value") for name, value in [("", JSON), (".schemas.enable", schemas)]}
    return converters | {
        "connector.class": "io.debezium.connector.mysql.MySqlConnector", "database.hostname": "127.0.0.1", "database.user": "root", "database.password": "",
        "database.server.id": server_id, "topic.prefix": prefix, "database.include.list": "shop",
        "schema.history.internal.kafka.bootstrap.servers": "127.0.0.1:9092", "schema.history.internal.kafka.topic": f"history-{prefix}",
    }


def debezium(kind):
    return apache_worker(debezium_mysql() if kind == "mysql" else debezium_postgres(), {"key.converter": JSON, "value.converter": JSON, "offset.flush.interval.ms": 1000})


def events():
    mysql_server("mysqld")
    values = ", ".join(TYPES.values())
    mysql_sql(f"CREATE TABLE shop.t (id INT PRIMARY KEY, {', '.join(f'`{kind[:40].strip()}` {kind}' for kind in TYPES)}); INSERT INTO shop.t VALUES (1, {values})")
    ottla()
    debezium("mysql")
    put("ours", capture("ours", 11, True))
    put("theirs", capture("theirs", 12, True), 8084)
    until("both snapshots", lambda: consume("ours.shop.t") and consume("theirs.shop.t"), pause=1)
    mysql_sql(f"INSERT INTO shop.t VALUES (2, {values}); UPDATE shop.t SET `TEXT` = NULL WHERE id = 1; UPDATE shop.t SET id = 3 WHERE id = 2; DELETE FROM shop.t WHERE id = 1")
    until("all changes", lambda: len(consume("ours.shop.t")) == len(consume("theirs.shop.t")) == 8, pause=1)

    def leaves(value, path):
        if isinstance(value, list):
            value = {item.get("field") or item.get("key", ""): item for item in value}
        return {name: leaf for key, item in value.items() for name, leaf in leaves(item, f"{path}/{key}").items()} if isinstance(value, dict) else {path: value}

    ours, theirs = ([leaves(json.loads(json.dumps(record).replace(name, "X")), "") for record in consume(f"{name}.shop.t")] for name in ("ours", "theirs"))
    varying = ("/offset", "/timestamp", "ts_ms", "ts_us", "ts_ns", "/source/version", "/source/thread")
    pairs = [(path, one.get(path), other.get(path)) for one, other in zip(ours, theirs, strict=True) for path in one | other if not path.endswith(varying) and "__debezium.context." not in path]
    differences = {f"{path}: {one!r} instead of {other!r}" for path, one, other in pairs if one != other}
    assert not differences, "\n".join(sorted(differences))
    return f"8 events with {len(TYPES)} column types equal Debezium's in {len(pairs)} values"


def kills(program):
    servers = [mysql_server(program), ottla()]
    mysql_sql("CREATE TABLE shop.t (id INT PRIMARY KEY, n BIGINT); CREATE TABLE shop.digits (d INT); INSERT INTO shop.digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)")
    thousand = "SELECT a.d * 100 + b.d * 10 + c.d AS i FROM shop.digits a, shop.digits b, shop.digits c"
    mysql_sql(f"INSERT INTO shop.t SELECT -1 - i * 10 - d, 0 FROM ({thousand}) numbers, shop.digits")
    config = capture("db", 11, True)
    put("capture", config | {"table.include.list": "shop.t", "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 1})
    put("store", {name: value for name, value in config.items() if "converter" in name} | {
        "connector.class": "JdbcSinkConnector", "connection.url": "jdbc:sqlite:copy.db", "topics": "db.shop.t", "table.name.format": program, "auto.create": True, "auto.evolve": True,
        "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": True, "transforms": "row", "transforms.row.type": "io.debezium.transforms.ExtractNewRecordState",
    })

    def change(number):
        mysql_sql(f"INSERT INTO shop.t (id, n) SELECT {number} * 1000 + i, i FROM ({thousand}) numbers; UPDATE shop.t SET n = n + 1 WHERE id % 97 = {number}; DELETE FROM shop.t WHERE id % 89 = {number}")
        mysql_sql(f"ALTER TABLE shop.t ADD c{number} INT FIRST")

    def copied():
        with suppress(sqlite3.Error), closing(sqlite3.connect(HOME / "copy.db")) as copy:
            return [f"{key}\t{value}" for key, value in copy.execute(f"SELECT id, n FROM {program} ORDER BY id")]

    result = kill_rounds(servers, change)
    expected = mysql_sql("SELECT id, n FROM shop.t ORDER BY id").splitlines()
    until("an equal table", lambda: copied() == expected, pause=1)
    return f"{len(expected)} rows are equal after {result}"


def mysql_kills():
    return kills("mysqld")


def mariadb_kills():
    return kills("mariadbd")


def speed():
    """Each worker streams a warm-up round and a measured one, in transactions of 1,000 rows. Ottla's then streams ten times the rows."""
    mysql_server("mysqld")
    ottla()
    settings = {"key.converter": JSON, "value.converter": JSON, "schema.headers.enable": os.environ.get("SCHEMA_HEADERS", "false")}
    lines = []
    for kind, execute in [("mysql", mysql_sql), ("postgres", postgres())]:
        execute("CREATE TABLE shop.numbers (i INT); INSERT INTO shop.numbers VALUES " + ",".join(f"({i})" for i in range(1000)))
        for name in ("ottla", "debezium"):
            worker = debezium(kind) if name == "debezium" else standalone_worker("worker", settings)
            execute(f"CREATE TABLE shop.{name} (id BIGINT PRIMARY KEY, customer VARCHAR(40), price DECIMAL(10, 2), day DATE, note TEXT); INSERT INTO shop.{name} (id) VALUES (-1)")
            config = capture(kind + name, 11, False) | {"table.include.list": f"shop.{name}"}
            if kind == "postgres":
                config |= {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.dbname": "postgres", "plugin.name": "pgoutput", "slot.name": name}
                del config["database.include.list"]
            put(kind, config, 8084)
            topic, written, figures = f"{kind}{name}.shop.{name}", 0, []

            def count(topic=topic):
                ends = subprocess.run([OTTLA, "kafka-get-offsets", "--topic", topic], capture_output=True, text=True, check=False).stdout.split()
                return sum(int(line.split(":")[2]) for line in ends)

            until("the snapshot", count, pause=0.5)
            for rows in [ROWS, ROWS, *[8 * ROWS] * (name == "ottla")]:
                before = usage(worker)[0]
                for first in range(written, written + rows, 100_000):
                    insert = "BEGIN; INSERT INTO shop.{} SELECT {} + i, CONCAT('customer ', i), i / 4, DATE '2026-01-01', 'please ring twice' FROM shop.numbers; COMMIT;"
                    execute("".join(insert.format(name, start) for start in range(first, min(first + 100_000, written + rows), 1000)))
                written += rows
                until("all rows", lambda written=written, count=count: count() > written, pause=0.3)
                figures.append(f"{rows / (usage(worker)[0] - before):,.0f} rows per CPU-second and {usage(worker)[1]:.0f} MiB after {written:,} rows")
            lines.append(f"\n  {kind}, {name}: {'; '.join(figures[1:])}")
            http("DELETE", f"http://127.0.0.1:8084/connectors/{kind}")
            worker.kill()
    return "".join(lines)


main(events, mysql_kills, mariadb_kills, speed)
