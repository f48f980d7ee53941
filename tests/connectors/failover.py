#!/usr/bin/env python3
"""Kills a primary under load and promotes its replica, while CDC feeds Debezium's JDBC sink. The copy must equal the table, without a second snapshot.

    [OTTLA=PROGRAM] [KILLS=10] tests/connectors/run failover [mysql] [mariadb]

Replication is asynchronous. If the connector has read a transaction that the replica never got, it fails, and so does this check.
Needs `mysqld` and `mariadbd`.
"""
import random
import shutil
import sqlite3
import threading
import time
from contextlib import closing, suppress

import pymysql
from harness import (
    HOME,
    KILLS,
    Server,
    consume,
    main,
    mysql_program,
    ottla,
    put,
    run,
    until,
)

AVRO = {"key.converter": "AvroConverter", "value.converter": "AvroConverter"}


def sql(server, *statements):
    with pymysql.connect(host="127.0.0.1", port=server.port, user="root", autocommit=True, ssl_disabled=True) as connection, connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return list(cursor.fetchall())


def database(program, number):
    options, empty = ["--no-defaults", f"--user={run('id', '-un').strip()}"], HOME / program
    if not empty.exists():
        command, flag = (mysql_program(program), "--initialize-insecure") if program == "mysqld" else ("mariadb-install-db", "--auth-root-authentication-method=normal")
        run(command, *options, f"--datadir={empty}", flag)
    data = shutil.copytree(empty, HOME / f"{program}-{number}", ignore=shutil.ignore_patterns("auto.cnf"))
    options += [f"--datadir={data}", f"--socket={data}/socket", "--bind-address=127.0.0.1", f"--port={3310 + number}", f"--server-id={number + 1}", f"--log-bin=log{number}", "--max-binlog-size=65536"]
    own = "--mysqlx=OFF --gtid-mode=ON --enforce-gtid-consistency" if program == "mysqld" else "--binlog-format=ROW --log-slave-updates"
    return Server(f"{program}-{number}", [mysql_program(program), *options, *own.split()], 3310 + number)


def load(primary, chance):
    with suppress(pymysql.Error):
        for _ in range(5000):
            ids = [chance.randrange(300) for _ in range(3)]
            sql(primary, "BEGIN", f"REPLACE INTO shop.t (id, n) VALUES ({ids[0]}, 0)", f"UPDATE shop.t SET n = n + 1 WHERE id % 50 = {ids[1] % 50}", f"DELETE FROM shop.t WHERE id = {ids[2]}", "COMMIT")


def promotions(program):
    is_mysql, chance, primary = program == "mysqld", random.Random(1), database(program, 0)
    executed = "SELECT @@gtid_executed" if is_mysql else "SELECT @@gtid_binlog_pos"
    ottla()
    sql(primary, "CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, n INT)", "INSERT INTO shop.t VALUES (-1, 0)")
    capture = AVRO | {"connector.class": "MySqlConnector", "database.hostname": "127.0.0.1", "database.user": "root", "topic.prefix": "db", "database.include.list": "shop",
                      "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 1}
    put("capture", capture | {"database.port": primary.port})
    until("the snapshot", lambda: consume("db.shop.t"), pause=0.5)
    put("store", AVRO | {"connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "connection.url": f"jdbc:sqlite:{program}.db", "topics": "db.shop.t",
                         "insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": True, "schema.evolution": "basic"})

    def is_equal():
        with suppress(sqlite3.Error), closing(sqlite3.connect(HOME / f"{program}.db")) as copy:
            return list(copy.execute("SELECT id, n FROM db_shop_t ORDER BY id")) == sql(primary, "SELECT id, n FROM shop.t ORDER BY id")

    for number in range(1, KILLS + 1):
        replica = database(program, number)
        link = f"SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={primary.port}, SOURCE_USER='root'"
        sql(replica, f"CHANGE REPLICATION {link}, SOURCE_AUTO_POSITION=1" if is_mysql else f"CHANGE {link.replace('SOURCE', 'MASTER')}, MASTER_USE_GTID=slave_pos", "START REPLICA")
        sql(primary, f"ALTER TABLE shop.t ADD c{number} INT FIRST")
        until("the replica", lambda pair=(primary, replica): sql(pair[0], executed) == sql(pair[1], executed), pause=0.3)
        writer = threading.Thread(target=load, args=(primary, chance))
        writer.start()
        time.sleep(chance.uniform(0.5, 1.5))
        primary.kill()
        writer.join()
        drained = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%has read all relay log%'"
        until("the relay log", lambda replica=replica, drained=drained: sql(replica, drained), pause=0.3)
        primary = replica
        sql(primary, "STOP REPLICA", "RESET REPLICA ALL", f"ALTER TABLE shop.t DROP c{number}", "DELETE FROM shop.t WHERE id % 7 = 0", "UPDATE shop.t SET n = n + 1 WHERE id = -1")
        put("capture", capture | {"database.port": primary.port})
        until(f"an equal table after promotion {number}", is_equal, pause=0.3)
    operations = [record["value"]["op"] for record in consume("db.shop.t") if record["value"]]
    assert operations.count("r") == 1, "another snapshot was taken"
    return f"the tables are equal after each of {KILLS} promotions, with {len(operations)} changes"


def mysql():
    return promotions("mysqld")


def mariadb():
    return promotions("mariadbd")


main(mysql, mariadb)
