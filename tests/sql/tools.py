"""Uses the port for standard SQL with psql, dataframe libraries, JDBC and Apache Superset. Needs psql, Java, Maven and micromamba."""
import asyncio
import datetime
import io
import json
import os
import subprocess
import sys
import urllib.request
from decimal import Decimal
from pathlib import Path

import asyncpg
import duckdb
import duckdb_extension_postgres_scanner
import harness
import ibis
import pandas as pd
import polars as pl
import sqlalchemy
from harness import cluster
from sqlalchemy.ext.automap import automap_base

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
    check("psql \\di", psql("\\di"), ["public|totals_pkey|index|test|totals"])
    for command in ["\\df", "\\dT", "\\dx", "\\dv", "\\ds"]:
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
        check("asyncpg, integers", await connection.fetchval("SELECT ARRAY[n] FROM sales WHERE n = ANY ($1)", [7, 8]), [7])
        return await connection.fetch("SELECT * FROM sales WHERE store = ANY ($1) AND n > $2 LIMIT $3", ["b", "it's"], 1, 5)

    check("asyncpg", [tuple(row) for row in asyncio.run(fetch())], ROWS[1:])


def with_duckdb(server):
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    package = Path(duckdb_extension_postgres_scanner.__path__[0])
    connection.load_extension(str(next(package.rglob("*.duckdb_extension"))))
    connection.execute(f"ATTACH '{uri(server)}' AS ottla (TYPE postgres)")
    check("DuckDB", connection.sql("SELECT * FROM ottla.sales ORDER BY store").fetchall(), ROWS)


def with_ibis(server):
    sales = ibis.connect(uri(server)).table("sales")
    check("Ibis", sales.n.sum().execute(), 7)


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
        mapped = automap_base(metadata=metadata)
        mapped.prepare()
        check("SQLAlchemy, automap", {name: own.__table__.primary_key.columns.keys() for name, own in mapped.classes.items()}, {"totals": ["store"]})
        check("pandas", sorted(pd.read_sql_table("sales", engine)["store"]), ["b", "it's"])


def with_polars(server):
    for engine in ("connectorx", "adbc"):
        frame = pl.read_database_uri("SELECT store, sold, n, tags FROM sales ORDER BY store", uri(server), engine=engine)
        check(f"Polars with {engine}", frame.rows(), [(store, *rest) for store, _, *rest in ROWS])
    for dialect in ("standard", "ksql"):
        command = [cluster.program(), "sql", f"127.0.0.1:{server.port}", "--dialect", dialect, "--output", "parquet", "--execute", f"{ALL};"]
        check(f"Parquet from the dialect {dialect}", pl.read_parquet(io.BytesIO(subprocess.check_output(command))).rows(), ROWS)


def with_jdbc(server):
    command = ["java", "-cp", harness.jdbc_driver(server.home), Path(__file__).with_name("JdbcMetadata.java"), f"jdbc:postgresql://127.0.0.1:{server.standard}/ottla"]
    expected = {"getCatalogs": "ottla", "getSchemas": "information_schema pg_catalog public", "getTables": " ".join(TABLES),
                "getColumns": "text numeric timestamp int4 _text", "getTypeInfo": "true", "getSQLKeywords": "true", "getTablePrivileges": "true",
                "getMaxColumnNameLength": "63", "getDefaultTransactionIsolation": "2", "query": "1.20 2026-05-04 09:15:00.5",
                "getPrimaryKeys": "store 1", "getBestRowIdentifier": "store", "zone": "1970-01-01 05:30:00+05:30"}
    calls = [line.split("=", 1) for line in subprocess.check_output(command, text=True, timeout=300).splitlines()]
    check("JDBC", (len(calls), [(name, found) for name, found in calls if found != expected.get(name, "")]), (25, []))


def with_superset(server):
    venv, port, home = Path(sys.prefix) / "superset", cluster.free_port(), server.home
    superset, password, headers = venv / "bin/superset", os.urandom(16).hex(), {"Content-Type": "application/json"}
    if not superset.exists():
        # Superset's pandas has no build for a later Python.
        subprocess.run(["micromamba", "create", "-q", "-y", "-p", venv, "-c", "conda-forge", "python=3.12", "pip"], check=True)
        subprocess.run([venv / "bin/pip", "install", "--quiet", "apache-superset", "psycopg2-binary", "rich", "cachetools", "flask-caching<2.4"], check=True)
    (home / "config.py").write_text(f"SECRET_KEY = '{password}'\nWTF_CSRF_ENABLED = False\n")
    os.environ.update(SUPERSET_HOME=str(home), SUPERSET_CONFIG_PATH=str(home / "config.py"), FLASK_APP="superset")
    for command in ["db upgrade", f"fab create-admin --username a --firstname a --lastname a --email a@localhost --password {password}", "init"]:
        done = subprocess.run([superset, *command.split()], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr[-2000:]
    cluster.start([superset, "run", "-h", "127.0.0.1", "-p", str(port)], home / "superset.log")
    harness.until("Superset", lambda: cluster.listens(port), pause=0.5)

    def call(path, **body):
        request = urllib.request.Request(f"http://127.0.0.1:{port}/api/v1/{path}", json.dumps(body).encode() if body else None, headers)
        return json.load(urllib.request.urlopen(request))

    def chart(dataset, axis):
        query = {"columns": [axis], "metrics": ["count"], "orderby": [["count", False]]}
        rows = call("chart/data", datasource={"id": dataset, "type": "table"}, queries=[query], force=True)["result"][0]["data"]
        return [tuple(row.values()) for row in rows]

    headers["Authorization"] = "Bearer " + call("security/login", username="a", password=password, provider="db")["access_token"]
    database = call("database/", database_name="ottla", sqlalchemy_uri=uri(server))["id"]
    check("Superset, tables", [table["value"] for table in call(f"database/{database}/tables/?q=(schema_name:public)")["result"]], TABLES)
    clicks, sales = (call("dataset/", database=database, schema="public", table_name=name)["id"] for name in ("clicks", "sales"))
    days = {"columnType": "BASE_AXIS", "expressionType": "SQL", "label": "sold", "sqlExpression": "sold", "timeGrain": "P1D"}
    check("Superset, a time series", set(chart(sales, days)), {(None, 1), (1777852800000, 1)})
    check("Superset, a chart of a topic", chart(clicks, "page"), [("a", 3)])
    harness.produce(server.broker, "clicks", [(None, '{"page": "b"}')] * 2)
    check("Superset, new records", chart(clicks, "page"), [("a", 3), ("b", 2)])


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
        for name in names or ["psql", "psycopg", "asyncpg", "duckdb", "ibis", "sqlalchemy", "polars", "jdbc", "superset"]:
            globals()[f"with_{name}"](server)


if __name__ == "__main__":
    main(*sys.argv[1:])
