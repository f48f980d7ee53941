"""Runs TPC-H, or queries over generated events, in standard SQL and in DuckDB, which reads the same JSON from files.

Fails unless the results are equal. Prints the CPU time of the server and the broker together, and of DuckDB: the median of RUNS.
QUERIES limits the run to the first so many.
"""
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

import duckdb
import harness
import psycopg
from standard import same_rows

# The latest version with a package of the extension that has the texts of the TPC-H queries.
DUCKDB_WITH_TPCH = ["duckdb==1.5.5", "duckdb-extension-tpch==1.5.5"]
EVENT_QUERIES = {
    "filter and GROUP BY": "SELECT store, count(*), sum(price), max(units) FROM events WHERE units > 2 GROUP BY store ORDER BY store",
    "self-join": "SELECT count(*), sum(a.units * b.price) FROM events a JOIN events b ON a.id = b.parent",
    "many groups": "SELECT count(*), max(n), max(total) FROM (SELECT visitor, count(*) n, sum(price) total FROM events GROUP BY visitor) g",
    "sort": "SELECT sum(id * (n % 7)) FROM (SELECT id, row_number() OVER (ORDER BY visitor, id) n FROM events) s",
    "small JOIN big": "SELECT count(*), max(note) FROM (VALUES (0), (1)) small (k) JOIN events ON k = units % 2",
    "running sum": "SELECT max(total) FROM (SELECT sum(units) OVER (ORDER BY id) total FROM events) s",
}


def tpch(home, scale):
    subprocess.run([Path(sys.executable).with_name("tpchgen-cli"), "parquet", "-s", str(scale), "--output-dir", home / "tpch"], check=True)
    saved = Path(sys.prefix) / "tpch-queries.json"
    if not saved.exists():
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--only-binary=:all:", "--target", home / "old", *DUCKDB_WITH_TPCH], check=True)
        extension = next((home / "old").rglob("tpch.duckdb_extension"))
        program = "import duckdb, json, sys; duckdb.load_extension(sys.argv[1]); print(json.dumps(dict(duckdb.sql('FROM tpch_queries()').fetchall())))"
        saved.write_bytes(subprocess.check_output([sys.executable, "-c", program, extension], cwd=home / "old"))
    return {file.stem: f"FROM '{file}'" for file in (home / "tpch").glob("*.parquet")}, json.loads(saved.read_text())


def events(_, scale):
    count = int(2_000_000 * scale)
    return {"events": f"""
        SELECT n AS id, (hash(n || 'p') % {count})::BIGINT AS parent, 'store-' || hash(n || 's') % 1000 AS store,
               'visitor-' || hash(n || 'v') % {count} AS visitor, (hash(n || 'u') % 10)::INT AS units,
               hash(n || 'c') % 4000 / 4 AS price, 'order ' || n || ' of the day' AS note FROM range({count}) r (n)"""}, EVENT_QUERIES


def load(duck, server, broker, file, rows):
    name, columns = file.stem, {column: kind for column, kind, *_ in duck.execute(f"DESCRIBE {rows}").fetchall()}
    duck.execute(f"COPY ({rows}) TO '{file}'; CREATE VIEW {name} AS FROM read_ndjson('{file}', columns={columns})")
    server.execute(f"CREATE STREAM {name} ({', '.join(map(' '.join, columns.items()))}) WITH (KAFKA_TOPIC='{name}', VALUE_FORMAT='JSON', PARTITIONS=4);")
    with file.open("rb") as lines:
        harness.produce(broker, name, ((None, line.rstrip()) for line in lines))


def measure(connection, sql, clock):
    seconds = []
    for _ in range(int(os.environ.get("RUNS", "3"))):
        before = clock()
        rows = connection.execute(sql).fetchall()
        seconds.append(clock() - before)
    return rows, max(statistics.median(seconds), 0.001)


def main(workload, scale=None, memory_mib=64):
    with harness.node() as (home, broker, broker_pid):
        server, duck = harness.Server(home, "sql", broker, [f"ksql.query.pull.memory.bytes={int(float(memory_mib) * 2**20)}"]), duckdb.connect()
        generate, default_scale = {"tpch": (tpch, 0.1), "events": (events, 1)}[workload]
        tables, queries = generate(home, float(scale or default_scale))
        queries = dict(list(queries.items())[:int(os.environ.get("QUERIES", str(len(queries))))])
        for name, rows in tables.items():
            load(duck, server, broker, home / f"{name}.json", rows)
        connection, ratios = server.connect_standard(), []
        for name, sql in queries.items():
            expected, theirs = measure(duck, sql, time.process_time)
            spilled = server.metric("ksql_pull_query_spilled_bytes")
            try:
                found, ours = measure(connection, sql, lambda: harness.cpu_seconds(server.process.pid) + harness.cpu_seconds(broker_pid))
            except psycopg.Error as error:
                print(f"{name}: FAILED: {error}", flush=True)
                continue
            if not same_rows(found, expected, is_ordered=True):
                print(f"{name}: WRONG: {found[:3]} instead of {expected[:3]}", flush=True)
                continue
            ratios.append(ours / theirs)
            spilled = (server.metric("ksql_pull_query_spilled_bytes") - spilled) / 2**20
            print(f"{name}: {len(found)} rows; {ours:.2f} s, DuckDB {theirs:.2f} s, ratio {ratios[-1]:.2f}; {spilled:.0f} MiB spilled", flush=True)
        print(f"{len(ratios)} of {len(queries)} equal DuckDB {duckdb.__version__}; geometric mean {statistics.geometric_mean(ratios):.2f}; "
              f"server peak {harness.peak_mib(server.process.pid):.0f} MiB")
        return len(ratios) < len(queries)


sys.exit(main(*sys.argv[1:]))
