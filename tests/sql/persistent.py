"""Compares random persistent queries with DuckDB, through aborted transactions, a kill and added partitions.

Usage: persistent.py [CASES [SEED]]. Each round has its own seed, node and server, which runs with default settings.
The Java producer needs `java`, and OTTLA_ORACLE for its jars.
"""
import json
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import duckdb
import psycopg
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions
from harness import Server, cluster, node

ROUND = 20
COLUMNS = "g STRING, f INT, v INT, seq BIGINT"
# Streams s and r, tables t and u, and a table d that is complete before the streams start.
SOURCES = {"s": "STREAM", "r": "STREAM", "t": "TABLE", "u": "TABLE", "d": "TABLE"}
KEYS = 12
# Records with this key only close the windows of joins.
CLOSING = 1000


def condition(rng, of=""):
    v, f, g, n = of + "v", of + "f", of + "g", rng.randint(-5, 25)
    one = rng.choice([f"{v} > {n}", f"{v} NOT BETWEEN {n} AND {n + 9}", f"{f} NOT IN (1, {rng.randrange(KEYS)})", f"NOT ({f} = 3)",
                      f"{g} NOT LIKE 'a%'", f"{v} IS NULL", f"{v} <> {f}", f"{f} % 2 = 0"])
    return f"({one} {rng.choice(['AND', 'OR', 'OR'])} {condition(rng, of)})" if rng.random() < 0.3 else one


def totals(rng):
    """Pairs of a call and DuckDB's. The SUM of only nulls is 0."""
    calls = ["COUNT(*)", "COUNT(v)", "MIN(v)", "MAX(v)", "MAX(g)", "SUM(f)", "SUM(CAST(v AS BIGINT))", "SUM(v)"]
    chosen = rng.sample(calls, rng.randint(1, 3))
    listed = [f"{call} AS c{n}" for n, call in enumerate(chosen)]
    theirs = [f"COALESCE({call}, 0) AS c{n}" if call.startswith("SUM") else f"{call} AS c{n}" for n, call in enumerate(chosen)]
    return ", ".join(listed), ", ".join(theirs)


def grouped(source, where, *groups):
    """A table's key cannot be null. Returns the rows that have a group, and those that the query must report as left out."""
    has_group = " AND ".join(f"{group} IS NOT NULL" for group in groups)
    return f"{source} WHERE {where} AND {has_group}", f"{source} WHERE {where} AND NOT ({has_group})"


def aggregate(rng):
    source, where, (ours, theirs) = rng.choice("st"), condition(rng), totals(rng)
    by = rng.choice([["id"], ["g"], ["f"], ["g", "f % 3"], ["COALESCE(g, '-')"]])
    keys, (kept, left_out) = ", ".join(f"{group} AS k{n}" for n, group in enumerate(by)), grouped(source, where, *by)
    tail = f"GROUP BY {', '.join(by)}" + rng.choice(["", "", " HAVING COUNT(*) > 1"])
    return "TABLE", f"SELECT {keys}, {ours} FROM {source} WHERE {where} {tail}", f"SELECT {keys}, {theirs} FROM {kept} {tail}", left_out


def global_aggregate(rng):
    source, (ours, theirs) = rng.choice("st"), totals(rng)
    return "TABLE", f"SELECT {ours} FROM {source}", f"SELECT 1, {theirs} FROM {source}"


def chained(rng):
    where, by = condition(rng), rng.choice(["n % 3", "low % 3"])
    inner = "(SELECT id, COUNT(*) AS n, MAX(v) AS m, MIN(f) AS low FROM {} GROUP BY id) x"
    outer = f"SELECT {by} AS k, COUNT(*) AS c, SUM(n) AS total, MIN(m) AS least FROM {{}} GROUP BY {by}"
    kept, left_out = grouped("s", where, "id")
    return "TABLE", outer.format(inner.format(f"s WHERE {where}")), outer.format(grouped(inner.format(kept), "true", by)[0]), left_out


def window(rng):
    size, where, (ours, theirs) = rng.choice([20, 60]), condition(rng), totals(rng)
    advance, by = rng.choice([size, size // 2]), rng.choice(["id", "g"])
    kept, left_out = grouped("s", where, by)
    clause = f"TUMBLING (SIZE {size} SECONDS)" if advance == size else f"HOPPING (SIZE {size} SECONDS, ADVANCE BY {advance} SECONDS)"
    start = f"(ts // {advance * 1000} - back) * {advance * 1000}"
    return ("TABLE", f"SELECT {by} AS k, {ours} FROM s WINDOW {clause} WHERE {where} GROUP BY {by}",
            f"SELECT {by}, {start}, {start} + {size * 1000}, {theirs} FROM range({size // advance}) x(back), {kept} GROUP BY 1, 2, 3", left_out)


def top(rng):
    source, count, where = rng.choice("st"), rng.randint(1, 3), condition(rng)
    by = rng.choice(["g", "id % 3"])
    order = f"v {rng.choice(['ASC', 'DESC'])} NULLS {rng.choice(['FIRST', 'LAST'])}, seq"
    inner = f"SELECT {by} AS k, ROW_NUMBER() OVER (PARTITION BY {by} ORDER BY {order}) AS n, v, seq FROM {{}}"
    sql, (kept, left_out) = f"SELECT k, n, v, seq FROM ({inner}) x WHERE n <= {count}", grouped(source, where, by)
    return "TABLE", sql.format(f"{source} WHERE {where}"), sql.format(kept), left_out


def filtered(rng):
    source = rng.choice("st")
    sql = f"SELECT id, v, seq FROM {source} WHERE {condition(rng)}"
    return SOURCES[source], sql, sql


def join(rng):
    left, right, key = rng.choice([("s", "d", "id"), ("s", "d", "f"), ("t", "u", "id"), ("t", "u", "f"), ("t", "t", "f"),
                                   ("s", "r", "id"), ("s", "r", "f"), ("s", "s", "id")])
    are_streams = SOURCES[right] == "STREAM"
    kind = rng.choice(["INNER", "LEFT"] + (["RIGHT", "FULL OUTER"] if are_streams or (left, key) == ("t", "id") else []))
    more = rng.choice(["", " AND a.v > b.v", f" AND {condition(rng, 'b.')}"]) if are_streams or kind != "FULL OUTER" else ""
    on = f"a.{key} = b.id{more}"
    ours = "a.id" if left == "t" and key == "f" else {"RIGHT": "b.id", "FULL OUTER": "ROWKEY"}.get(kind, f"a.{key}")
    theirs = f"COALESCE(a.{key}, b.id)" if ours == "ROWKEY" else ours
    within, near = ("WITHIN 5 SECONDS GRACE PERIOD 1 HOUR", " AND abs(a.ts - b.ts) <= 5000") if are_streams else ("", "")
    rest = f"AS k, a.seq AS x, b.seq AS y FROM {left} a {kind} JOIN {right} b"
    return SOURCES[left], f"SELECT {ours} {rest} {within} ON {on} WHERE COALESCE(a.id, b.id, 0) < {CLOSING}", \
        f"SELECT {theirs} {rest} ON {on}{near} WHERE COALESCE(a.id, b.id, 0) < {CLOSING}"


class JavaProducer:
    """One JVM for all rounds. It ends with its input."""

    def __init__(self):
        jars = [str(jar) for name in ("kafka-clients", "slf4j-api") for jar in Path(cluster.jars()).parent.glob(f"{name}-*.jar")]
        command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", ":".join(jars), Path(__file__).with_name("Produce.java")]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def produce(self, topic, value, key, timestamp):
        print(topic, timestamp, key or "", value or "", sep="\t", file=self.process.stdin)

    def flush(self, broker):
        print(broker, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "done\n"


class Data:
    """Writes records with librdkafka and with the Java client, and keeps the committed ones."""

    def __init__(self, rng, broker, java):
        self.rng, self.rows, self.seq = rng, {name: [] for name in SOURCES}, 0
        self.time = (int(time.time()) - 3 * 3600) * 1000
        options = {"bootstrap.servers": broker, "log_level": 0}
        self.broker, self.librdkafka, self.java = broker, Producer(options), java
        self.aborting = Producer({**options, "transactional.id": "aborting"})
        self.aborting.init_transactions(60)
        self.has_large_numbers = rng.random() < 0.5

    def row(self):
        rng, self.seq, self.time = self.rng, self.seq + 1, self.time + self.rng.randint(1, 900)
        v = 2_000_000_000 if self.has_large_numbers and rng.random() < 0.03 else rng.randint(0, 30)
        values = {"g": rng.choice(["a", "ab", "b", "c"]), "f": rng.randrange(KEYS + 2), "v": v}
        return {name: None if rng.random() < 0.1 else value for name, value in values.items()} | {"seq": self.seq}

    def send(self, name, key, row):
        # The order of a table's updates is defined only while one producer writes it.
        in_java = self.rng.random() < 0.5 if SOURCES[name] == "STREAM" else name == "u"
        producer = self.java if in_java else self.librdkafka
        producer.produce(name, None if row is None else json.dumps(row), None if key is None else str(key), timestamp=self.time)
        self.rows[name].append((key, row, self.time))

    def write(self, names, count):
        self.librdkafka.list_topics(timeout=60)
        self.aborting.begin_transaction()
        for _ in range(count):
            name, key, row = self.rng.choice(names), self.rng.randrange(KEYS), self.row()
            if self.rng.random() < 0.1:
                self.aborting.produce(name, json.dumps(row), str(key), timestamp=self.time)
            elif SOURCES[name] == "TABLE":
                self.send(name, key, None if self.rng.random() < 0.2 else row)
            else:
                self.send(name, None if self.rng.random() < 0.05 else key, row)
        self.flush()
        self.aborting.abort_transaction(60)

    def close_windows(self):
        self.time += 2 * 3600 * 1000
        for name in "sr":
            self.send(name, CLOSING, self.row() | {"f": CLOSING})
        self.flush()

    def flush(self):
        self.java.flush(self.broker)
        assert self.librdkafka.flush(60) == self.aborting.flush(60) == 0

    def database(self):
        database = duckdb.connect()
        for name, kind in SOURCES.items():
            database.execute(f"CREATE TABLE {name} (id INT, {COLUMNS}, ts BIGINT)")
            records = self.rows[name] if kind == "STREAM" else {record[0]: record for record in self.rows[name]}.values()
            rows = [(key, row["g"], row["f"], row["v"], row["seq"], at) for key, row, at in records if row]
            database.execute(f"INSERT INTO {name} VALUES {str(rows)[1:-1].replace('None', 'NULL')}")
        return database


def can_overflow(data, sql):
    """Whether a query sums a column of which one source has had two large values."""
    return "SUM(v)" in sql and any(sum(bool(row) and row["v"] == 2_000_000_000 for _, row, _ in rows) > 1 for rows in data.rows.values())


def rows_of(connection, name):
    """The table of a query that has stopped cannot be read. The result then equals no other."""
    try:
        return Counter(connection.execute(f"SELECT * FROM {name}").fetchall())
    except psycopg.ProgrammingError as error:
        return Counter([str(error)])


def compare(server, data, cases, restart, seconds):
    """Waits for the cases to have DuckDB's results. Returns the differences of the others, and how many have overflowed."""
    database, differences, overflows = data.database(), {}, 0
    expected = {name: Counter(database.execute(case["theirs"]).fetchall()) for name, case in cases.items()}
    # A server counts errors since its start.
    left_out = {name: sum(database.execute(f"SELECT COUNT(*) FROM {rows} AND seq > {restart}").fetchone()[0] for rows in case["left_out"])
                for name, case in cases.items()}

    def are_equal():
        nonlocal overflows
        differences.clear()
        with server.connect() as connection:
            for name in list(expected):
                found = rows_of(connection, name)
                query = server.execute(f"EXPLAIN {cases[name]['id']};")[0]["queryDescription"]
                errors = [error["errorMessage"] for error in query["queryErrors"]]
                has_overflowed = query["state"] == "ERROR" and "overflows its type" in errors[0] and can_overflow(data, cases[name]["ours"])
                if (found == expected[name] and query["recordsSetAside"] >= left_out[name]) or has_overflowed:
                    overflows += has_overflowed
                    del expected[name]
                else:
                    missing, extra = list(expected[name] - found), list(found - expected[name])
                    differences[name] = f"{cases[name]['ours']}\n  {query['state']} {errors[:2]}\n  missing {missing[:5]}\n  extra {extra[:5]}"
                    differences[name] += f"\n  reports {query['recordsSetAside']} of {left_out[name]} rows without a group"
        return not differences

    with suppress(cluster.Wrong):
        cluster.until("DuckDB's results", are_equal, seconds, 1)
    return differences, overflows


def play(seed, count, java):
    rng = random.Random(seed)
    with node() as (home, broker, _):
        server, admin = Server(home, "sql", broker), AdminClient({"bootstrap.servers": broker, "log_level": 0})
        for name, kind in SOURCES.items():
            key = "KEY" if kind == "STREAM" else "PRIMARY KEY"
            server.execute(f"CREATE {kind} {name} (id INT {key}, {COLUMNS}) WITH (KAFKA_TOPIC='{name}', FORMAT='JSON', PARTITIONS=2);")
        data, cases = Data(rng, broker, java), {}
        data.write("d", 30)
        data.write("srtu", 200)
        for number in range(count):
            generate = rng.choice([aggregate, aggregate, global_aggregate, chained, window, top, filtered, join, join, join])
            kind, ours, theirs, *left_out = generate(rng)
            status = server.execute(f"CREATE {kind} q{number} AS {ours};")[0]["commandStatus"]
            cases[f"q{number}"] = {"ours": ours, "theirs": theirs, "left_out": left_out, "id": status["queryId"]}
        data.write("srtu", 200)
        time.sleep(rng.random() * 3)
        cluster.kill(server.process)
        restart = data.seq
        data.write("srtu", 100)
        server.start()
        for future in admin.create_partitions([NewPartitions(name, 3) for name in rng.sample("srtu", 2)]).values():
            future.result()
        data.write("srtu", 200)
        # Windows may close only after every query has found the new partitions.
        open_joins = {name for name, case in cases.items() if "WITHIN" in case["ours"]}
        differences, _ = compare(server, data, {name: case for name, case in cases.items() if name not in open_joins}, restart, 120)
        if open_joins:
            time.sleep(10)
            data.close_windows()
        differences, overflows = compare(server, data, cases, restart, 1 if differences else 120)
    for text in differences.values():
        print(f"DIFFERENT in the round of seed {seed}: {text}", flush=True)
    return len(differences), overflows


def main():
    count, seed = int(sys.argv[1]) if sys.argv[1:] else 500, int(sys.argv[2]) if sys.argv[2:] else 1
    if not (cluster.ORACLE and shutil.which("java")):
        print("SKIPPED: the Java producer needs java and OTTLA_ORACLE")
        sys.exit(77)
    java, different, overflows = JavaProducer(), 0, 0
    for start in range(0, count, ROUND):
        more = play(seed + start // ROUND, min(ROUND, count - start), java)
        different, overflows = different + more[0], overflows + more[1]
        print(f"{min(start + ROUND, count)} cases: {different} differ, {overflows} stopped at an overflow", flush=True)
    sys.exit(different > 0)


if __name__ == "__main__":
    main()
