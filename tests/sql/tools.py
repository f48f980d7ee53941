"""Uses the port for standard SQL with psql, dataframe libraries, JDBC and Grafana. Needs psql, Java, Maven and micromamba."""
import asyncio
import datetime
import io
import json
import subprocess
import sys
import time
import urllib.request
from decimal import Decimal
from pathlib import Path

import asyncpg
import harness
import local
import pandas as pd
import polars as pl
import sqlalchemy

SOLD = datetime.datetime.fromisoformat("2026-05-04T09:15:00.500")
ROWS = [("b", Decimal("3.40"), None, None, None), ("it's", Decimal("1.20"), SOLD, 7, ["x", "y z"])]
ALL = "SELECT * FROM sales ORDER BY store"
TABLES = ["clicks", "sales", "totals"]


def check(name, found, expected):
    assert found == expected, f"{name}: {found!r} instead of {expected!r}"
    print(f"ok  {name}", flush=True)


def uri(server, scheme="postgresql"):
    return f"{scheme}://test@127.0.0.1:{server.standard}/ottla"


def with_psql(server):
    def psql(command):
        return subprocess.check_output(["psql", "-XAt", uri(server), "-c", command], text=True).splitlines()

    for command in ["\\d", "\\dt", "\\dt+", "\\dp"]:
        check(f"psql {command}", [line.split("|")[1] for line in psql(command)], TABLES)
    for command in ["\\d totals", "\\d+ tot*"]:
        check(f"psql {command}", [line.split("|")[:2] for line in psql(command)], [["store", "text"], ["total", "numeric(10,2)"]])
    for command, name in [("\\dn+", "public"), ("\\l", "ottla"), ("\\du", "test"), ("\\d clicks", "page")]:
        check(f"psql {command}", [line.split("|")[0] for line in psql(command)], [name])
    for command in ["\\df", "\\dT", "\\dx", "\\di", "\\dv", "\\ds"]:
        check(f"psql {command}", [line for line in psql(command) if "|" in line], [])
    check("psql \\copy", psql(f"\\copy ({ALL}) to stdout csv header")[:2], ["store,amount,sold,n,tags", "b,3.40,,,"])


def with_psycopg(server):
    with server.connect_standard(autocommit=False) as connection:
        for binary in (False, True):
            values = [SOLD, SOLD.replace(microsecond=1, tzinfo=datetime.UTC), SOLD.date(), SOLD.time(), datetime.timedelta(2, 3, 4),
                      Decimal("-0.000000000000012"), 1.5, 7, 2**40, True, b"\0\xff", "it's", [1, None]]
            row = connection.execute("SELECT " + ", ".join(["%b" if binary else "%t"] * len(values)), values, binary=binary).fetchone()
            check(f"psycopg, binary={binary}", list(row), values)
            with connection.cursor("named", binary=binary) as cursor:
                cursor.execute("SELECT * FROM sales WHERE store = ANY (%s) ORDER BY store", [["b", "it's"]])
                check("psycopg, a cursor", [cursor.fetchone(), *cursor.fetchall()], ROWS)


def with_asyncpg(server):
    async def fetch():
        connection = await asyncpg.connect(uri(server))
        return await connection.fetch("SELECT * FROM sales WHERE store = ANY ($1) AND n > $2", ["b", "it's"], 1)

    check("asyncpg", [tuple(row) for row in asyncio.run(fetch())], ROWS[1:])


def with_sqlalchemy(server):
    for driver in ("psycopg", "psycopg2"):
        engine, metadata = sqlalchemy.create_engine(uri(server, f"postgresql+{driver}")), sqlalchemy.MetaData()
        inspector = sqlalchemy.inspect(engine)
        check(f"SQLAlchemy with {driver}", (sorted(inspector.get_table_names()), inspector.has_table("sales"), inspector.has_table("no")), (TABLES, True, False))
        metadata.reflect(engine, views=True)
        sales = metadata.tables["sales"]
        check("SQLAlchemy, types", [str(column.type) for column in sales.c], ["TEXT", "NUMERIC(10, 2)", "TIMESTAMP", "INTEGER", "ARRAY"])
        with engine.connect() as connection:
            check("SQLAlchemy, LIMIT", connection.execute(sales.select().order_by(sales.c.store).limit(1)).all(), ROWS[:1])
        check("pandas", sorted(pd.read_sql_table("sales", engine)["store"]), ["b", "it's"])


def with_polars(server):
    for engine in ("connectorx", "adbc"):
        frame = pl.read_database_uri("SELECT store, sold, n, tags FROM sales ORDER BY store", uri(server), engine=engine)
        check(f"Polars with {engine}", frame.rows(), [(store, *rest) for store, _, *rest in ROWS])
    for dialect in ("standard", "ksql"):
        command = [local.program(), "sql", f"127.0.0.1:{server.port}", "--dialect", dialect, "--output", "parquet", "--execute", f"{ALL};"]
        check(f"Parquet from the dialect {dialect}", pl.read_parquet(io.BytesIO(subprocess.check_output(command))).rows(), ROWS)


def with_jdbc(server):
    jars = Path(sys.prefix) / "jdbc"
    if not jars.exists():
        subprocess.run(["mvn", "-q", "dependency:copy", "-Dartifact=org.postgresql:postgresql:42.7.7", f"-DoutputDirectory={jars}"], check=True, cwd=server.home)
    command = ["java", "-cp", f"{jars}/*", Path(__file__).with_name("JdbcMetadata.java"), f"jdbc:postgresql://127.0.0.1:{server.standard}/ottla"]
    expected = {"getCatalogs": "ottla", "getSchemas": "information_schema pg_catalog public", "getTables": " ".join(TABLES),
                "getColumns": "text numeric timestamp int4 _text", "getTypeInfo": "true", "getSQLKeywords": "true", "getTablePrivileges": "true",
                "getMaxColumnNameLength": "63", "getDefaultTransactionIsolation": "2", "query": "1.20 2026-05-04 09:15:00.5"}
    calls = [line.split("=", 1) for line in subprocess.check_output(command, text=True, timeout=300).splitlines()]
    check("JDBC", (len(calls), [(name, found) for name, found in calls if found != expected.get(name, "")]), (24, []))


def with_grafana(server):
    prefix, port = Path(sys.prefix) / "grafana", local.free_port()
    if not prefix.exists():
        subprocess.run(["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", "grafana"], check=True)
    settings = ["server.http_addr=127.0.0.1", f"server.http_port={port}", f"paths.data={server.home}/grafana", "log.mode=console",
                "auth.anonymous.enabled=true", "auth.anonymous.org_role=Admin", "analytics.reporting_enabled=false",
                "analytics.check_for_updates=false", "analytics.check_for_plugin_updates=false", "news.news_feed_enabled=false",
                "plugins.preinstall_disabled=true", "plugins.public_key_retrieval_disabled=true"]
    home = next(prefix.glob("**/conf/defaults.ini")).parent.parent
    local.start([prefix / "bin/grafana", "server", "--homepath", home, *[f"cfg:{one}" for one in settings]], server.home / "grafana.log")
    harness.until("Grafana", lambda: local.listens(port), 180, 0.5)

    def post(path, body):
        request = urllib.request.Request(f"http://127.0.0.1:{port}/api/{path}", json.dumps(body).encode(), {"Content-Type": "application/json"})
        return json.load(urllib.request.urlopen(request))

    def clicks():
        sql = "SELECT $__timeGroupAlias(rowtime, '5m'), count(*) FROM clicks WHERE $__timeFilter(rowtime) GROUP BY 1 ORDER BY 1"
        query = {"refId": "A", "datasource": {"uid": "ottla"}, "format": "time_series", "rawSql": sql}
        times, counts = post("ds/query", {"from": "now-1h", "to": "now+1m", "queries": [query]})["results"]["A"]["frames"][0]["data"]["values"]
        assert all(abs(millis / 1000 - time.time()) < 3600 for millis in times)
        return sum(counts)

    post("datasources", {"name": "ottla", "uid": "ottla", "type": "postgres", "access": "proxy", "url": f"127.0.0.1:{server.standard}",
                         "user": "test", "jsonData": {"database": "ottla", "sslmode": "disable"}})
    check("Grafana, a time series", clicks(), 3)
    harness.produce(server.broker, "clicks", [(None, '{"page": "b"}')] * 2)
    check("Grafana, new records", clicks(), 5)


def start(home, broker):
    server = harness.Server(home, "sql", broker)
    server.execute("""
        CREATE STREAM sales (store STRING KEY, amount DECIMAL(10,2), sold TIMESTAMP, n INT, tags ARRAY<STRING>)
          WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='JSON', PARTITIONS=4);
        CREATE TABLE totals AS SELECT store, MAX(amount) AS total FROM sales GROUP BY store;
        INSERT INTO sales VALUES ('it''s', 1.20, '2026-05-04T09:15:00.5', 7, ARRAY['x', 'y z']);
        INSERT INTO sales (store, amount) VALUES ('b', 3.40);""")
    harness.produce(broker, "clicks", [(None, '{"page": "a"}')] * 3)
    return server


def main(*names):
    with harness.node() as (home, broker, _):
        server = start(home, broker)
        for name in names or ["psql", "psycopg", "asyncpg", "sqlalchemy", "polars", "jdbc", "grafana"]:
            globals()[f"with_{name}"](server)


if __name__ == "__main__":
    main(*sys.argv[1:])
