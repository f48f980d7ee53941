"""Measures SQL: a scan against DuckDB, a large table on three servers, lookups during updates, many groups, views, and Nexmark against Flink."""
import collections
import json
import multiprocessing
import os
import random
import re
import select
import statistics
import subprocess
import sys
import time
import uuid
from pathlib import Path

import duckdb
import harness
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from harness import cluster

PARTITIONS = "PARTITIONS=4"


def scan(home, broker, broker_pid):
    r, server = random.Random(1), harness.Server(home, "sql", broker)
    server.execute(f"CREATE STREAM sales (id BIGINT, store STRING, sku STRING, units INT, price DOUBLE, note STRING) WITH (KAFKA_TOPIC='sales', VALUE_FORMAT='JSON', {PARTITIONS});")
    lines = [f'{{"id":{n},"store":"store-{r.randrange(1000)}","sku":"sku-{r.randrange(10**5)}","units":{r.randrange(10)},"price":{r.randrange(4000) / 4},"note":"order {n} of the day"}}'
             for n in range(2_000_000)]
    (home / "sales.json").write_text("\n".join(lines))
    harness.produce(broker, "sales", ((None, line) for line in lines))
    sql = "SELECT store, COUNT(*), SUM(price), MAX(units) FROM {} WHERE units > 2 GROUP BY store ORDER BY store"
    columns = "{id: 'BIGINT', store: 'VARCHAR', sku: 'VARCHAR', units: 'INT', price: 'DOUBLE', note: 'VARCHAR'}"
    duck, connection, ours, brokers, theirs = duckdb.connect(), server.connect(), [], [], []
    for _ in range(8):
        before = time.process_time()
        expected = duck.execute(sql.format(f"read_ndjson('{home}/sales.json', columns={columns})")).fetchall()
        theirs.append(time.process_time() - before)
        before = [harness.cpu_seconds(pid) for pid in (server.process.pid, broker_pid)]
        assert connection.execute(sql.format("sales")).fetchall() == expected
        ours.append(harness.cpu_seconds(server.process.pid) - before[0])
        brokers.append(harness.cpu_seconds(broker_pid) - before[1])
    ours, brokers, theirs = (statistics.median(runs[1:]) for runs in (ours, brokers, theirs))
    print(f"CPU seconds: server {ours:.2f}, broker {brokers:.2f}, DuckDB {duckdb.__version__} {theirs:.2f}; ratio {(ours + brokers) / theirs:.2f}; "
          f"server peak {harness.peak_mib(server.process.pid):.0f} MiB")


def three_servers(home, broker):
    servers = [harness.Server(home, f"sql{number}", broker) for number in range(3)]
    harness.until("three members", lambda: all(server.metric("ksql_servers") == 3 for server in servers), 30)
    return servers


def account(number):
    return f"account-{number * 2654435761 % 2**32:010}"


def update_steadily(broker, topic, keys):
    def records():
        r, start = random.Random(2), time.monotonic()
        for number in range(10**9):
            if number % 30 == 0:
                time.sleep(max(0, start + number / 30_000 - time.monotonic()))
            yield account(r.randrange(keys)), '{"n":1,"city":"Kiel"}'
    harness.produce(broker, topic, records())


def measure_lookups(servers, broker, topic, table, keys):
    """An open loop: a lookup's latency counts from when it was due. Returns p50 and p99 of each round, in ms."""
    updater = multiprocessing.Process(target=update_steadily, args=(broker, topic, keys), daemon=True)
    updater.start()
    r, connections, rounds = random.Random(3), [server.connect() for _ in range(8) for server in servers], []
    idle, busy = collections.deque(connection.pgconn for connection in connections), {}
    for connection in idle:
        connection.prepare(b"lookup", f"SELECT * FROM {table} WHERE id = $1".encode())
    for _ in range(4):
        start, sent, latencies = time.monotonic(), 0, []
        while len(latencies) < 10_000:
            due, can_send = start + sent / 2000, idle and sent < 10_000
            if can_send and due <= time.monotonic():
                connection, sent = idle.popleft(), sent + 1
                connection.send_query_prepared(b"lookup", [account(r.randrange(keys)).encode()])
                busy[connection.socket] = connection, due
                continue
            for socket in select.select(list(busy), [], [], max(0, due - time.monotonic()) if can_send else 10)[0]:
                connection, due = busy.pop(socket)
                assert connection.get_result().ntuples == 1 and connection.get_result() is None
                latencies.append(1000 * (time.monotonic() - due))
                idle.append(connection)
        rounds.append([round(statistics.quantiles(latencies, n=100)[index], 2) for index in (49, 98)])
    updater.kill()
    return rounds[1:]


def table(home, broker, _):
    keys, servers = int(os.environ.get("KEYS", "20000000")), three_servers(home, broker)
    servers[0].execute(f"CREATE SOURCE TABLE accounts (id STRING PRIMARY KEY, n BIGINT, city STRING) WITH (KAFKA_TOPIC='accounts', VALUE_FORMAT='JSON', {PARTITIONS});")
    start = time.monotonic()
    harness.produce(broker, "accounts", ((account(number), f'{{"n":{number},"city":"Kiel"}}') for number in range(keys)))
    for server in servers:
        with server.connect() as connection:
            last = [account(number) for number in range(keys - 60, keys)]
            harness.until("the table", lambda: len(connection.execute(f"SELECT n FROM accounts WHERE id IN ({str(last)[1:-1]})").fetchall()) == 60, 900, 0.5)  # noqa: B023
    print(f"loaded in {time.monotonic() - start:.0f} s; CPU seconds", [harness.cpu_seconds(server.process.pid) for server in servers], flush=True)
    start = time.monotonic()
    assert servers[0].connect().execute("SELECT COUNT(*), SUM(n) FROM accounts").fetchall() == [(keys, keys * (keys - 1) // 2)]
    print(f"aggregated in {time.monotonic() - start:.0f} s", flush=True)
    prompt = subprocess.Popen([cluster.program(), "sql", f"http://127.0.0.1:{servers[1].port}", "--execute", "SELECT * FROM accounts;"], stdout=subprocess.PIPE)
    start, lines, prompt_peak = time.monotonic(), 0, 0
    while chunk := prompt.stdout.read(1 << 20):
        lines += chunk.count(b"\n")
        prompt_peak = harness.peak_mib(prompt.pid) if lines < keys * 0.9 else prompt_peak
    assert lines == keys + 3, lines
    print(f"printed in {time.monotonic() - start:.0f} s by a prompt of {prompt_peak:.0f} MiB")
    for server in servers:
        print(f"peak RSS {harness.peak_mib(server.process.pid):.0f} MiB, {server.metric('ksql_table_shards'):.0f} shards, {server.metric('ksql_table_disk_bytes') / 2**20:.0f} MiB on disk")
    print("lookups, p50 and p99 in ms:", measure_lookups(servers, broker, "accounts", "accounts", keys))


def lookup(home, broker, _):
    keys, server = 100_000, harness.Server(home, "sql", broker)
    server.execute(f"CREATE STREAM visits (id STRING KEY, n BIGINT) WITH (KAFKA_TOPIC='visits', VALUE_FORMAT='JSON', {PARTITIONS});"
                   "CREATE TABLE totals AS SELECT id, SUM(n) AS n FROM visits GROUP BY id;")
    harness.produce(broker, "visits", ((account(number), '{"n":1}') for number in range(keys)))
    with server.connect() as connection:
        harness.until("the table", lambda: connection.execute("SELECT COUNT(*) FROM totals").fetchone() == (keys,), 120, 0.5)
    print("lookups, p50 and p99 in ms:", measure_lookups([server], broker, "visits", "totals", keys))


def cpu_of_query(server, sql, broker_pid, execute=None):
    """Starts a query, and waits until the server is idle again. Returns the CPU seconds of the server and of the broker."""
    pids = server.process.pid, broker_pid
    before, recent = [harness.cpu_seconds(pid) for pid in pids], collections.deque(maxlen=7)
    (execute or server.execute)(sql)
    # A checkpoint can follow 2 s after the last record.
    while len(recent) < recent.maxlen or recent[-1] - recent[0] > 0.06:
        time.sleep(0.5)
        recent.append(harness.cpu_seconds(server.process.pid))
    return [harness.cpu_seconds(pid) - start for pid, start in zip(pids, before, strict=True)]


def groups(home, broker, broker_pid):
    """Each key gets the same number of records, in random order."""
    count, server, rates = int(os.environ.get("EVENTS", "6000000")), harness.Server(home, "sql", broker), []
    for keys in (20_000, 2_000_000):
        numbers = [number % keys for number in range(count)]
        random.Random(5).shuffle(numbers)
        server.execute(f"CREATE STREAM s{keys} (id STRING, n BIGINT) WITH (KAFKA_TOPIC='s{keys}', VALUE_FORMAT='JSON', {PARTITIONS});")
        harness.produce(broker, f"s{keys}", ((None, f'{{"id":"{account(number)}","n":2}}') for number in numbers))
        ours, brokers = cpu_of_query(server, f"CREATE TABLE t{keys} AS SELECT id, COUNT(*) AS c, SUM(n) AS total FROM s{keys} GROUP BY id;", broker_pid)
        assert server.connect().execute(f"SELECT COUNT(*), SUM(c), SUM(total) FROM t{keys}").fetchone() == (keys, count, 2 * count)
        server.execute(f"DROP TABLE t{keys};")
        rates.append(count / ours)
        print(f"{keys:,} keys: {rates[-1]:,.0f} records per CPU-second, {count / (ours + brokers):,.0f} with the broker; "
              f"peak RSS {harness.peak_mib(server.process.pid):.0f} MiB", flush=True)
    print(f"ratio {rates[1] / rates[0]:.2f}")


def view_groups(home, broker, _):
    """Each key has one record, and they arrive out of order."""
    keys = int(os.environ.get("KEYS", "20000000"))
    server = harness.Server(home, "sql", broker)
    server.execute(f"CREATE STREAM visits (id STRING, n BIGINT) WITH (KAFKA_TOPIC='visits', VALUE_FORMAT='JSON', {PARTITIONS});")
    harness.produce(broker, "visits", ((None, f'{{"id":"{account(number)}","n":2}}') for number in range(keys)))
    connection = server.connect_standard()
    connection.execute("CREATE MATERIALIZED VIEW totals AS SELECT id, count(*) AS visits, sum(n) AS total FROM visits GROUP BY id")
    rate = keys / harness.cpu_seconds(server.process.pid)
    assert connection.execute("SELECT count(*), sum(visits), sum(total) FROM totals").fetchone() == (keys, keys, 2 * keys)
    state_bytes = connection.execute("SELECT state_bytes FROM ottla_views").fetchone()[0]
    print(f"{keys:,} groups: {rate:,.0f} records per CPU-second, {state_bytes / 2**20:.0f} MiB of state, peak RSS {harness.peak_mib(server.process.pid):.0f} MiB")


def view_latency(home, broker, _):
    """From a probe's send until a lookup has it. A probe is sent every 10 ms, beside 30,000 updates a second of 100,000 groups."""
    server = harness.Server(home, "sql", broker)
    server.execute(f"CREATE STREAM visits (id STRING KEY, n BIGINT) WITH (KAFKA_TOPIC='visits', VALUE_FORMAT='JSON', {PARTITIONS});")
    connection = server.connect_standard()
    start = time.monotonic()
    connection.execute("CREATE MATERIALIZED VIEW totals AS SELECT id, count(*) AS visits, sum(n) AS total FROM visits GROUP BY id")
    print(f"created in {time.monotonic() - start:.1f} s")
    updater = multiprocessing.Process(target=update_steadily, args=(broker, "visits", 100_000), daemon=True)
    updater.start()
    producer = Producer({"bootstrap.servers": broker})
    # Checkpoints are at most two minutes apart.
    for probe, seconds in (("warming up", 10), ("measured", 130)):
        start = time.monotonic()
        due = [start + number / 100 for number in range(100 * seconds)]
        sent = 0
        latencies = []
        while len(latencies) < len(due):
            while sent < len(due) and due[sent] <= time.monotonic():
                producer.produce("visits", '{"n":1}', probe)
                sent += 1
            row = connection.execute("SELECT visits FROM totals WHERE id = %s", [probe]).fetchone()
            latencies += [1000 * (time.monotonic() - at) for at in due[len(latencies):row[0] if row else 0]]
            time.sleep(0.005)
        percentiles = statistics.quantiles(latencies, n=100)
        print(f"{probe}: p50 {percentiles[49]:.0f} ms, p99 {percentiles[98]:.0f} ms, slowest {max(latencies):.0f} ms", flush=True)
    producer.flush()
    updater.kill()


def await_row(connection, sql, row):
    harness.until(sql, lambda: connection.execute(sql).fetchone() == row, 300, 0.5)


def distinct(home, broker, _):
    """The changelog of a daily count of UUIDs on one page."""
    server = harness.Server(home, "sql", broker)
    statements = {
        "table": "CREATE TABLE t{0} AS SELECT page, COUNT_DISTINCT(uid) AS users FROM s{0} WINDOW TUMBLING (SIZE 1 DAY) GROUP BY page;",
        "view": "CREATE MATERIALIZED VIEW v{0} AS SELECT page, date_trunc('day', at) AS day, count(DISTINCT uid) AS users FROM s{0} GROUP BY 1, 2;",
    }

    def changelog_bytes():
        return sum(file.stat().st_size for file in home.glob("**/*changelog-*/*.log"))

    for count in (20_000, 200_000):
        server.execute(f"CREATE STREAM s{count} (page STRING, uid STRING, `AT` TIMESTAMP) WITH (KAFKA_TOPIC='s{count}', VALUE_FORMAT='JSON', {PARTITIONS});")
        harness.produce(broker, f"s{count}", ((None, json.dumps({"page": "/", "uid": str(uuid.uuid4()), "at": 0})) for _ in range(count)))
        connection = server.connect_standard()
        for kind, sql in statements.items():
            before = changelog_bytes()
            (connection if kind == "view" else server).execute(sql.format(count))
            await_row(connection, f"SELECT sum(users) FROM {kind[0]}{count}", (count,))
            print(f"{kind}, {count:,} values: {changelog_bytes() - before:,} bytes of changelog", flush=True)


SOURCES = {
    "person": "id BIGINT, name STRING, city STRING, state STRING, ts BIGINT",
    "auction": "id BIGINT, seller BIGINT, category BIGINT, item STRING, expires BIGINT, ts BIGINT",
    "bid": "auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, ts BIGINT",
}
# Nexmark's queries that both languages express: Ottla's text, and Flink's if it differs by more than WITHIN.
NEXMARK = {
    "q0": ("SELECT auction, bidder, price, ts FROM bid", None),
    "q1": ("SELECT auction, bidder, 0.908 * price AS price, ts FROM bid", None),
    "q2": ("SELECT auction, price FROM bid WHERE auction % 123 = 0", None),
    "q3": (("SELECT p.id AS seller, p.name AS name, p.city AS city, a.id AS id FROM auction a JOIN person p WITHIN 1 DAY GRACE PERIOD 1 DAY ON a.seller = p.id "
            "WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA')"), None),
    "q4": (("SELECT category, AVG(highest) AS price FROM (SELECT a.id AS id, category, CAST(MAX(price) AS DOUBLE) AS highest FROM auction a "
            "JOIN bid b WITHIN 1 DAY GRACE PERIOD 1 DAY ON a.id = b.auction AND b.ts BETWEEN a.ts AND a.expires GROUP BY a.id, category) x GROUP BY category"), None),
    "q9": (("SELECT id, item, price FROM (SELECT a.id AS id, item, price, ROW_NUMBER() OVER (PARTITION BY a.id ORDER BY price DESC) AS n FROM auction a "
            "JOIN bid b WITHIN 1 DAY GRACE PERIOD 1 DAY ON a.id = b.auction AND b.ts BETWEEN a.ts AND a.expires) x WHERE n <= 1"), None),
    "q14": ("SELECT auction, 0.908 * price AS price, CASE WHEN ts % 86400000 < 43200000 THEN 'am' ELSE 'pm' END AS half FROM bid WHERE 0.908 * price > 5000", None),
    "q17": ("SELECT auction, COUNT(*) AS bids, MIN(price) AS low, MAX(price) AS high, SUM(price) AS total FROM bid GROUP BY auction", None),
    "q18": ("SELECT bidder, auction, price, ts FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY ts DESC, price) AS n FROM bid) x WHERE n <= 1", None),
    "q19": ("SELECT auction, n, price FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS n FROM bid) x WHERE n <= 10", None),
    "q20": ("SELECT b.auction AS auction, price, item FROM bid b JOIN auction a WITHIN 1 DAY GRACE PERIOD 1 DAY ON b.auction = a.id WHERE a.category = 10", None),
    "q22": ("SELECT auction, SPLIT(url, '/')[4] AS dir1, SPLIT(url, '/')[5] AS dir2 FROM bid",
            "SELECT auction, SPLIT_INDEX(url, '/', 3) AS dir1, SPLIT_INDEX(url, '/', 4) AS dir2 FROM bid"),
}
# The key columns of Ottla's results.
TABLE_KEYS = {"q4": ["category"], "q9": ["id"], "q17": ["auction"], "q18": ["bidder", "auction"], "q19": ["auction", "n"]}
STREAM_KEYS = {"q3": ["seller"], "q20": ["auction"]}
WITHIN = "WITHIN 1 DAY GRACE PERIOD 1 DAY"


def in_standard_sql(sql):
    sql = sql.replace(WITHIN, "").replace("AS DOUBLE", "AS DOUBLE PRECISION")
    return re.sub(r"SPLIT\((.*?)\)\[(\d)]", r"split_part(\1, \2)", sql)


def nexmark_events(count):
    """One person and three auctions for 46 bids, which go to recent auctions."""
    r, start, events = random.Random(4), int(time.time() * 1000) - count, {name: [] for name in SOURCES}
    for number in range(count):
        ts, people, auctions = start + number // 10, len(events["person"]), len(events["auction"])
        if number % 50 == 0:
            name, row = "person", {"id": people, "name": f"Person {people}", "city": r.choice(["Bend", "Boise", "Kent"]), "state": r.choice(["OR", "ID", "CA", "WA", "AZ", "WY"])}
        elif number % 50 < 4:
            name, row = "auction", {"id": auctions, "seller": r.randrange(max(0, people - 100), people), "category": 10 + r.randrange(5), "item": f"item {auctions}",
                                    "expires": ts + r.randrange(300)}
        else:
            name, row = "bid", {"auction": r.randrange(max(0, auctions - 100), auctions), "bidder": r.randrange(people), "price": r.randrange(10_000),
                                "channel": f"channel-{r.randrange(100)}", "url": f"https://example.com/d{r.randrange(99)}/e{r.randrange(99)}/item.htm"}
        events[name].append((None, json.dumps(row | {"ts": ts}, separators=(",", ":")), ts))
    return events


def results(broker, topic, key_columns, is_table):
    """The rows of a stream, or the final rows of a table, with lower-case column names."""
    consumer, records, ends = Consumer({"bootstrap.servers": broker, "group.id": "speed", "enable.partition.eof": True, "fetch.queue.backoff.ms": 10}), [], 0
    partitions = consumer.list_topics(topic).topics[topic].partitions
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
    while ends < len(partitions):
        batch = consumer.consume(10_000, 0.1)
        ends += sum(1 for message in batch if message.error())
        records += [(message.key(), message.value()) for message in batch if not message.error()]
    consumer.close()
    rows = collections.Counter()
    for key, value in dict(records).items() if is_table else records:
        if value is not None:
            row = json.loads(value.lower())
            if key_columns:
                row |= json.loads(key.lower()) if len(key_columns) > 1 else {key_columns[0]: json.loads(key)}
            rows[frozenset(row.items())] += 1
    return rows


def nexmark(home, broker, broker_pid):
    events = nexmark_events(int(os.environ.get("EVENTS", "1000000")))
    server, flink_source = harness.Server(home, "sql", broker), Path(__file__).with_name("flink")
    subprocess.run(["mvn", "-q", "-f", flink_source / "pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={home}/flink"], check=True)
    flink = subprocess.Popen(["java", "-Xmx3g", "-cp", f"{home}/flink/*", flink_source / "Statements.java"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def in_flink(sql):
        """Returns the CPU seconds of Flink and of the broker."""
        before = [harness.cpu_seconds(pid) for pid in (flink.pid, broker_pid)]
        print(sql, file=flink.stdin, flush=True)
        assert flink.stdout.readline() == "done\n", sql
        return harness.cpu_seconds(flink.pid) - before[0], harness.cpu_seconds(broker_pid) - before[1]

    kafka = f"'properties.bootstrap.servers'='{broker}', 'value.format'='json'"
    for name, columns in SOURCES.items():
        server.execute(f"CREATE STREAM {name} ({columns}) WITH (KAFKA_TOPIC='{name}', FORMAT='JSON', {PARTITIONS});")
        harness.produce(broker, name, events[name])
        in_flink(f"CREATE TABLE {name} ({columns.replace('BIGINT', 'BIGINT NOT NULL')}) WITH ('connector'='kafka', 'topic'='{name}', {kafka}, "
                 "'scan.startup.mode'='earliest-offset', 'scan.bounded.mode'='latest-offset')")
    standard = server.connect_standard()
    ratios = collections.defaultdict(list)
    for name in sys.argv[2:] or NEXMARK:
        (sql, in_their_dialect), keys = NEXMARK[name], TABLE_KEYS.get(name)
        count = sum(len(events.get(source, [])) for source in re.findall(r"(?:FROM|JOIN) (\w+)", sql))
        primary_key = f"(PRIMARY KEY ({', '.join(keys)}) NOT ENFORCED)" if keys else ""
        connector = "'upsert-kafka', 'key.format'='json'" if keys else "'kafka'"
        seconds = {}
        # A view folds the updates of a key, and so does Flink with mini-batches.
        for engine in ("flink", "mini_batches") if keys else ("flink",):
            in_flink(f"SET table.exec.mini-batch.enabled={engine == 'mini_batches'}")
            for topic in (f"{name}_{engine}_warm", f"{name}_{engine}"):
                server.execute(f"CREATE STREAM {topic} (x INT) WITH (KAFKA_TOPIC='{topic}', VALUE_FORMAT='JSON', {PARTITIONS});")
                seconds[engine] = in_flink(f"CREATE TABLE {topic} {primary_key} WITH ('connector'={connector}, 'topic'='{topic}', {kafka}) "
                                           f"AS {in_their_dialect or sql.replace(WITHIN, '')}")
        expected = results(broker, f"{name}_flink", None, bool(keys))
        assert expected

        kind = "TABLE" if keys else "STREAM"
        seconds["ksql"] = cpu_of_query(server, f"CREATE {kind} {name} AS {sql};", broker_pid)
        server.execute(f"DROP {kind} {name};")
        assert results(broker, name.upper(), keys or STREAM_KEYS.get(name), bool(keys)) == expected, f"the results of {name} differ"

        seconds["view"] = cpu_of_query(server, f"CREATE MATERIALIZED VIEW {name}_view AS {in_standard_sql(sql)}", broker_pid, standard.execute)
        assert results(broker, f"view.public.{name}_view", None, bool(keys)) == expected, f"the results of {name} as a view differ"
        standard.execute(f"DROP MATERIALIZED VIEW {name}_view")

        for engine in ("view", "ksql"):
            ratios[engine].append((seconds["flink"][0] / seconds[engine][0], sum(seconds["flink"]) / sum(seconds[engine])))
        rates = ", ".join(f"{engine} {count / own:,.0f}" for engine, (own, _) in seconds.items())
        print(f"{name}: {expected.total():,} equal rows; records per CPU-second: {rates}", flush=True)
    flink.kill()
    for engine, pairs in ratios.items():
        alone, with_broker = map(statistics.geometric_mean, zip(*pairs, strict=True))
        print(f"{engine} against Flink: slowest {min(pairs)[0]:.2f}, geometric mean {alone:.2f}, with the broker {with_broker:.2f}")


if __name__ == "__main__":
    with harness.node() as started:
        {"scan": scan, "table": table, "lookup": lookup, "groups": groups, "nexmark": nexmark,
         "view_groups": view_groups, "view_latency": view_latency, "distinct": distinct}[sys.argv[1]](*started)
