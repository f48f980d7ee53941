"""Queries a server with psql, psycopg, PostgreSQL's JDBC driver and a WebSocket client. Needs psql, Java and Maven."""
import datetime
import json
import subprocess
import threading
import urllib.parse
from decimal import Decimal
from pathlib import Path

import harness
import psycopg
import sqlalchemy
from websockets.sync.client import connect

SOLD = datetime.datetime.fromisoformat("2026-05-04T09:15:00.500")
ENDLESS = "SELECT COUNT(*) FROM numbers a JOIN numbers b ON a.n + b.n < 0"


def check(name, found, expected):
    assert found == expected, f"{name}: {found!r} instead of {expected!r}"
    print(f"ok  {name}")


def is_idle(server):
    return server.metric("ksql_pull_queries_running") + server.metric("ksql_push_queries_running") == 0


def with_psql(server):
    def psql(*commands):
        options = [part for command in commands for part in ("-c", command)]
        done = subprocess.run(["psql", "-XAt", "-h", "127.0.0.1", "-p", str(server.postgres), *options], capture_output=True, text=True, check=False)
        return (done.stdout + done.stderr).splitlines()

    check("psql \\dt", psql("\\dt"), ["public|NUMBERS|stream|numbers", "public|SALES|stream|sales", "public|TOTALS|table|TOTALS"])
    check("psql \\d", psql("\\d totals"), ["STORE|text|||", "TOTAL|numeric(10,2)|||"])
    check("psql, two statements", psql("SELECT total FROM totals WHERE store = 'b'; SHOW server_encoding"), ["3.40", "UTF8"])
    check("psql, an error", [line.strip() for line in psql("SELECT 1; SELECT stroe FROM sales")[1:3]],
          ["ERROR:  SELECT column 'STROE' cannot be resolved. Did you mean STORE?", "LINE 1: SELECT 1; SELECT stroe FROM sales"])


def with_psycopg(server):
    with server.connect(autocommit=False) as connection:
        for binary in (False, True):
            sql = "SELECT * FROM sales WHERE store = %s AND amount = %s AND sold = %s AND n IN (%s, %s) LIMIT %s"
            rows = connection.execute(sql, ["it's", Decimal("1.2"), SOLD, 7, "8", 5], binary=binary).fetchall()
            check(f"psycopg, binary={binary}", rows, [("it's", Decimal("1.20"), SOLD, 7, ["x"])])
        lookups = [connection.execute("SELECT total FROM totals WHERE store = %s", [key]).fetchall() for key in ["b", "b' OR store <> '"] * 5]
        check("psycopg, a prepared lookup", lookups, [[(Decimal("3.40"),)], []] * 5)
    with server.connect() as connection:
        for name, sql in [("pull", ENDLESS), ("push", "SELECT n % 2, COUNT(*) FROM numbers WHERE n < 0 GROUP BY n % 2 EMIT CHANGES")]:
            threading.Thread(target=lambda: (harness.until("a query", lambda: not is_idle(server)), connection.cancel())).start()
            try:
                state = connection.execute(sql).fetchall()
            except psycopg.Error as error:
                state = error.sqlstate
            harness.until("the end of the canceled query", lambda: is_idle(server))
            check(f"psycopg, a canceled {name} query", state, "57014")
    for sql in [ENDLESS, "SELECT * FROM numbers CROSS JOIN sales", "SELECT * FROM sales EMIT CHANGES"]:
        abandoned = server.connect()
        abandoned.pgconn.send_query(sql.encode())
        harness.until("a query", lambda: not is_idle(server))
        abandoned.close()
        harness.until("the end of the abandoned query", lambda: is_idle(server))
    print("ok  psycopg, abandoned queries")


def with_sqlalchemy(server):
    engine = sqlalchemy.create_engine(f"postgresql+psycopg://anyone@127.0.0.1:{server.postgres}/ottla")
    with engine.connect() as connection:
        rows = connection.execute(sqlalchemy.text("SELECT store FROM totals WHERE total > :least"), {"least": 2})
        check("SQLAlchemy", [tuple(row) for row in rows], [("b",)])


def with_jdbc(server, home):
    command = ["java", "-cp", harness.jdbc_driver(home), Path(__file__).with_name("Jdbc.java"), f"jdbc:postgresql://127.0.0.1:{server.postgres}/ottla"]
    expected = ["[TOTALS]", "[STORE, text, TOTAL, numeric]", "[STORE]", '[1.20 2026-05-04 09:15:00.5 7 ["x"]]', "6 live rows", "57014", "true"]
    check("JDBC", subprocess.check_output(command, text=True, timeout=300).splitlines(), expected)
    harness.until("the end of its queries", lambda: is_idle(server))


def with_websocket(server):
    def socket(sql):
        return connect(f"ws://127.0.0.1:{server.port}/ws/query?request={urllib.parse.quote(json.dumps({'ksql': sql}))}", proxy=None)

    with socket("SELECT total FROM totals WHERE store = 'b';") as messages:
        header, *rows = map(json.loads, messages)
    check("WebSocket", (header[0]["name"], rows), ("TOTAL", [{"row": {"columns": [3.4]}}]))
    with socket("SELECT n FROM sales WHERE store = 'b' EMIT CHANGES;") as messages:
        check("WebSocket, a push query", [json.loads(messages.recv(300)) for _ in range(2)][1], {"row": {"columns": [None]}})
    harness.until("the end of the push query", lambda: is_idle(server))


def main():
    with harness.node() as (home, broker, _):
        server = harness.Server(home, "sql", broker)
        server.execute("""
            CREATE STREAM sales (store STRING KEY, amount DECIMAL(10,2), sold TIMESTAMP, n INT, tags ARRAY<STRING>)
              WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='JSON', PARTITIONS=4);
            CREATE STREAM numbers (n INT, text STRING) WITH (KAFKA_TOPIC='numbers', VALUE_FORMAT='JSON', PARTITIONS=4);
            CREATE TABLE totals AS SELECT store, SUM(amount) AS total FROM sales GROUP BY store;
            INSERT INTO sales VALUES ('it''s', 1.20, '2026-05-04T09:15:00.5', 7, ARRAY['x']);
            INSERT INTO sales (store, amount) VALUES ('b', 3.40);""")
        harness.produce(broker, "numbers", ((None, json.dumps({"n": n, "text": "x" * 300})) for n in range(50_000)))
        with server.connect() as connection:
            harness.until("the table", lambda: len(connection.execute("SELECT * FROM totals").fetchall()) == 2)
        with_psql(server)
        with_psycopg(server)
        with_sqlalchemy(server)
        with_jdbc(server, home)
        with_websocket(server)


main()
