#!/usr/bin/env python3
"""Checks what readers get from the tables of `ottla topic iceberg`, on MinIO and Iceberg's Java REST catalog.

    [OTTLA=PROGRAM] [KILLS=10] [COMMITS=2000] [HOLD_SECONDS=3000] [TABLE_ROWS=10000000] [SECONDS_MEASURED=3600] tests/connectors/run lake_readers [snapshots] [types] [history] [updates]

Needs `minio`, Maven and a JDK.
"""
import collections
import datetime
import decimal
import io
import json
import logging
import os
import random
import shutil
import time
from contextlib import suppress
from pathlib import Path

import duckdb
import fastavro
import pyarrow
from confluent_kafka import Producer
from downloads import rest_catalog, spark_packages
from duckdb_extensions import import_extension
from harness import (
    HOME,
    KILLS,
    OTTLA,
    Server,
    consume,
    http,
    main,
    ottla,
    put,
    run,
    standalone_worker,
    until,
    usage,
)
from lake import CATALOG, S3, SECRET, USER, WITHOUT_SCHEMAS, aws
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import CommitFailedException

COMMITS = int(os.environ.get("COMMITS", "2000"))
HOLD_SECONDS = int(os.environ.get("HOLD_SECONDS", "3000"))
TABLE_ROWS = int(os.environ.get("TABLE_ROWS", "10000000"))
SECONDS = int(os.environ.get("SECONDS_MEASURED", "3600"))
STORE = {"s3.endpoint": S3, "s3.access-key-id": USER, "s3.secret-access-key": SECRET}
EAGER = "iceberg.control.commit.interval-ms=0"

# PyIceberg warns of each conflict, and of each old metadata file that the catalog has deleted first.
logging.getLogger("pyiceberg").setLevel(logging.ERROR)


def start():
    """Starts the store, the catalog and a node. Returns a producer."""
    shutil.rmtree(HOME / "minio", ignore_errors=True)
    (HOME / "catalog.db").unlink(missing_ok=True)
    os.environ.update(AWS_ACCESS_KEY_ID=USER, AWS_SECRET_ACCESS_KEY=SECRET, AWS_REGION="us-east-1", AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true")
    minio = ["env", f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_UPDATE=off", "MINIO_BROWSER=off", "minio", "server", HOME / "minio", "--address", S3.removeprefix("http://")]
    Server("minio", minio, 8333, lambda: http("GET", f"{S3}/minio/health/cluster"))
    aws("s3").create_bucket(Bucket="lake")
    settings = ["WAREHOUSE=s3://lake/", "IO__IMPL=org.apache.iceberg.aws.s3.S3FileIO", f"S3_ENDPOINT={S3}", "S3_PATH__STYLE__ACCESS=true", f"URI=jdbc:sqlite:{HOME}/catalog.db", "CLIENTS=1"]
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={HOME}", "-cp", f"{rest_catalog()}/plugin/*", "org.apache.iceberg.rest.RESTCatalogServer"]
    Server("catalog", ["env", *(f"CATALOG_{setting}" for setting in settings), *java], 8181, lambda: http("GET", f"{CATALOG}/v1/config"))
    ottla()
    return Producer({"bootstrap.servers": "127.0.0.1:9092", "log_level": 0, "linger.ms": 5})


def command(topic, *flags):
    return run(OTTLA, "topic", "iceberg", topic, "--catalog", CATALOG, *(f"--config=iceberg.catalog.{name}={value}" for name, value in STORE.items()), *flags)


def compacted(topic, partitions):
    run(OTTLA, "topic", "create", topic, "--partitions", partitions, "--config", "cleanup.policy=compact")


def send(producer, topic, key, row, partitions=1):
    producer.produce(topic, row and json.dumps(row), f'{{"id":{key}}}', key % partitions)
    producer.poll(0)


class Worker:
    """A process that runs only the command's sink."""

    def __init__(self, topic, *flags):
        planned = json.loads(command(topic, *flags, "--config=tasks.max=2", "--dry-run", "--output", "json"))
        self.config = planned.get("plan", planned)["config"]
        self.server = standalone_worker("worker", WITHOUT_SCHEMAS | {
            "key.converter": "JsonConverter", "key.converter.schemas.enable": "false", "consumer.session.timeout.ms": 6000, "consumer.heartbeat.interval.ms": 500})
        self.create()

    def create(self):
        put(self.config["topics"], self.config, 8084)

    def status(self):
        return http("GET", "http://127.0.0.1:8084/connectors?expand=status").decode()


def catalog():
    return RestCatalog("lake", uri=CATALOG, **STORE, **{"s3.region": "us-east-1"})


def load(name):
    """Returns the catalog's response for a table, or None. That is much quicker than PyIceberg."""
    with suppress(OSError):
        return json.loads(http("GET", f"{CATALOG}/v1/namespaces/kafka/tables/{name}"))


def summary(name):
    snapshots = (load(name) or {}).get("metadata", {}).get("snapshots")
    return max(snapshots, key=lambda one: one["sequence-number"])["summary"] if snapshots else {}


def offsets(summary):
    stored = next((text for name, text in summary.items() if name.startswith("ottla.offsets.")), "{}")
    return {int(partition.split(":")[1]): entry[0] for partition, entry in json.loads(stored).items()}


def duck():
    database = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
    for name in ("avro", "httpfs", "iceberg"):
        import_extension(name, con=database)
    database.sql(f"CREATE SECRET (TYPE s3, KEY_ID '{USER}', SECRET '{SECRET}', ENDPOINT '127.0.0.1:8333', URL_STYLE 'path', USE_SSL false)")
    return database


def spark():
    from pyspark.sql import SparkSession

    lake = STORE | {"uri": CATALOG, "type": "rest", "io-impl": "org.apache.iceberg.aws.s3.S3FileIO", "s3.path-style-access": "true", "cache-enabled": "false"}
    # Iceberg's Arrow reader needs it, and on Java 25 Netty turns it off.
    unsafe = "--sun-misc-unsafe-memory-access=allow -Dio.netty.noUnsafe=false"
    return SparkSession.builder.master("local[1]").config(map={f"spark.sql.catalog.lake.{name}": value for name, value in lake.items()} | {
        "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog", "spark.driver.extraClassPath": spark_packages(), "spark.log.level": "ERROR",
        "spark.driver.extraJavaOptions": f"-XX:TieredStopAtLevel=1 -Djava.io.tmpdir={HOME} {unsafe}", "spark.sql.session.timeZone": "UTC", "spark.ui.showConsoleProgress": "false",
        "spark.ui.enabled": "false", "spark.driver.host": "127.0.0.1", "spark.sql.warehouse.dir": str(HOME / "warehouse"),
    }).getOrCreate()


class Follower:
    """Replays the source up to each snapshot, and checks every snapshot against that."""

    def __init__(self):
        self.log = {0: [], 1: []}
        self.applied = {0: 0, 1: 0}
        self.rows = {}
        self.sequence = 0
        self.counts = collections.Counter()
        self.manifests = set()
        self.s3, self.duck, self.spark = aws("s3"), duck(), spark()

    def entries(self, path):
        return fastavro.reader(io.BytesIO(self.s3.get_object(Bucket="lake", Key=path.removeprefix("s3://lake/"))["Body"].read()))

    def follow(self, is_sampled=False):
        table = load("t")
        new = [one for one in table["metadata"].get("snapshots", []) if one["sequence-number"] > self.sequence] if table else []
        new.sort(key=lambda one: one["sequence-number"])
        sampled = random.choice(new[-5:]) if is_sampled and new else None
        for snapshot in new:
            self.apply(snapshot)
            if snapshot is sampled:
                self.read(snapshot["snapshot-id"])

    def apply(self, snapshot):
        self.sequence += 1
        assert snapshot["sequence-number"] == self.sequence, "a snapshot has expired before it was checked"
        summary = snapshot["summary"]
        self.counts["appends of PyIceberg" if "row" in summary else "rewrites" if "ottla.rewrite" in summary else "commits"] += 1
        self.counts["refused"] += len(json.loads(summary.get("ottla.refused", "[]")))
        if "row" in summary:
            row = json.loads(summary["row"])
            self.rows[row["id"]] = row
        for partition, end in offsets(summary).items():
            for key, row in self.log[partition][self.applied[partition]:end]:
                self.rows.pop(key, None)
                self.rows |= {key: row} if row else {}
            self.applied[partition] = end
        assert int(summary["total-records"]) - int(summary["total-position-deletes"]) == len(self.rows), (summary, len(self.rows))
        deletes = {entry["manifest_path"] for entry in self.entries(snapshot["manifest-list"]) if entry["content"] == 1}
        for path in deletes - self.manifests:
            assert all(entry["data_file"]["content"] == 1 for entry in self.entries(path)), f"{path} has equality deletes"
        self.manifests = deletes

    def read(self, snapshot):
        table = catalog().load_table("kafka.t")
        found = {
            "PyIceberg": table.scan(snapshot_id=snapshot).to_arrow().to_pylist(),
            "DuckDB": self.duck.sql(f"FROM iceberg_scan('{table.metadata_location}', snapshot_from_id = {snapshot})").to_arrow_table().to_pylist(),
            "Spark": [row.asDict() for row in self.spark.sql(f"SELECT * FROM lake.kafka.t VERSION AS OF {snapshot}").collect()],
        }
        for reader, rows in found.items():
            assert sorted(rows, key=lambda row: row["id"]) == [self.rows[key] for key in sorted(self.rows)], f"{reader} has other rows in the snapshot {snapshot}"
        self.counts["samples"] += 1


def snapshots():
    """Updates move rows between the table's two partitions, and also replace the rows that PyIceberg has appended."""
    producer, chance = start(), random.Random(1)
    follower, appended = Follower(), []
    compacted("t", 2)

    def change(key, is_deleted=False):
        row = None if is_deleted else {"id": key, "side": chance.randrange(2), "text": chance.randbytes(100).hex()}
        follower.log[key % 2].append((key, row))
        send(producer, "t", key, row, 2)

    def append():
        table, row = catalog().load_table("kafka.t"), {"id": -1 - len(appended), "side": 0, "text": "appended"}
        with suppress(CommitFailedException):
            table.append(pyarrow.Table.from_pylist([row], table.schema().as_arrow()), snapshot_properties={"row": json.dumps(row)})
            appended.append(row["id"])

    for key in range(6000):
        change(key)
    producer.flush()
    kept = "--config=iceberg.tables.auto-create-props.history.expire.min-snapshots-to-keep=80"
    worker = Worker("t", "--history=10s", kept, f"--config={EAGER}", "--config=iceberg.tables.default-partition-by=side")
    until("the first rows", lambda: follower.follow() or follower.rows)
    kills, progress = 0, (0, time.monotonic())
    while (commits := follower.counts["commits"]) < COMMITS:
        if commits > progress[0]:
            progress = (commits, time.monotonic())
        assert time.monotonic() < progress[1] + 120, worker.status()
        for step in range(10):
            for _ in range(4):
                change(chance.choice([chance.randrange(50), chance.randrange(7000), *appended[-1:] * (step == 0)]), chance.random() < 0.2)
            if step == 5 and chance.random() < 0.3:
                append()
            time.sleep(0.04)
        if commits > (kills + 0.5) * COMMITS / KILLS:
            kills += 1
            worker.server.kill()
            worker.server.start()
            worker.create()
        follower.follow(commits >= follower.counts["samples"] * max(40, COMMITS // 25))
    producer.flush()
    until("all records", lambda: follower.follow() or follower.applied == {partition: len(log) for partition, log in follower.log.items()})
    follower.read(catalog().load_table("kafka.t").current_snapshot().snapshot_id)
    follower.spark.stop()
    table = catalog().load_table("kafka.t")
    assert "warnings" not in worker.status(), worker.status()
    assert kills == KILLS and appended and follower.counts["rewrites"], follower.counts
    until("expiry", lambda: len(load("t")["metadata"]["snapshots"]) < follower.sequence or follower.sequence < 100, pause=1)
    files = {name: table.current_snapshot().summary[f"total-{name}-files"] for name in ("data", "delete")}
    return f"{follower.sequence} snapshots, {dict(follower.counts)}, {kills} kills; at the end {len(table.snapshots())} snapshots and the files {files}"


def register(topic, kind, schema):
    """Returns the prefix of the schema's records."""
    stored = json.loads(http("POST", f"http://127.0.0.1:8081/subjects/{topic}-value/versions", {"schemaType": kind, "schema": schema}))
    return b"\0" + stored["id"].to_bytes(4, "big")


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields):
    """Encodes pairs of a field's number and its value in Protobuf."""
    return b"".join(varint(tag << 3) + varint(value) if isinstance(value, int) else varint(tag << 3 | 2) + varint(len(value)) + value for tag, value in fields)


def types():
    """Each topic has one record. Its declared types, its place in Kafka and awkward names must reach PyIceberg and Spark."""
    producer, session = start(), spark()
    instant = datetime.datetime(2025, 1, 1, 10, 0, 0, 123456, datetime.UTC)
    logical = {"at": "timestamp-micros", "local": "local-timestamp-micros", "clock": "time-micros"}
    avro = {"type": "record", "name": "row", "fields": [{"name": name, "type": {"type": "long", "logicalType": kind}} for name, kind in logical.items()]}
    body = io.BytesIO()
    fastavro.schemaless_writer(body, avro, {"at": instant, "local": instant.replace(tzinfo=None), "clock": instant.time()})
    proto = 'syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";' \
            "message Row { google.protobuf.Timestamp at = 1; uint64 big = 2; google.protobuf.Struct more = 3; }"
    members = message((1, message((1, b"k"), (2, message((3, b"v"))))))
    listed = {"type": "object", "properties": {"at": {"type": "string", "format": "date-time"}, "day": {"type": "string", "format": "date"}}}
    event = {"at": "2025-01-01T10:00:00.123456Z", "day": "2025-01-01", "extra": 7}
    by_day = "--config=iceberg.tables.default-partition-by=day(at)"
    cases = {
        "avro": (register("avro", "AVRO", json.dumps(avro)) + body.getvalue(), [by_day], {"at": instant, "local": instant.replace(tzinfo=None), "clock": "10:00:00.123456"}),
        "proto": (register("proto", "PROTOBUF", proto) + b"\0" + message((1, message((1, int(instant.timestamp())), (2, 123456000))), (2, 2**63 + 5), (3, members)), [],
                  {"at": instant, "big": decimal.Decimal(2**63 + 5), "more": '{"k":"v"}'}),
        "listed": (register("listed", "JSON", json.dumps(listed)) + json.dumps(event).encode(), [], {"at": instant, "day": instant.date(), "extra": 7}),
        "text": (json.dumps({"at": event["at"], "id": 1, "ID": 2, "_deleted": False}), [by_day], {"at": instant, "id": 1, "ID_": 2, "_deleted_": False}),
        "millis": (json.dumps({"at": 1735725600123}), [by_day, "--record-columns"], {
            "at": instant.replace(microsecond=123000), "_kafka_timestamp": instant.replace(microsecond=0), "_kafka_partition": 0, "_kafka_offset": 0, "_kafka_key": "k"}),
    }
    for topic, (value, flags, _) in cases.items():
        run(OTTLA, "topic", "create", topic, "--partitions", 1, "--config", "retention.ms=-1")
        producer.produce(topic, value, "k", 0, timestamp=1735725600000)
        producer.flush()
        command(topic, f"--config={EAGER}", *flags)
    for topic, (_, flags, expected) in cases.items():
        until(f"the row of {topic}", lambda topic=topic: summary(topic) or consume(f"dlq.iceberg.{topic}"), pause=0.5)
        assert not consume(f"dlq.iceberg.{topic}"), consume(f"dlq.iceberg.{topic}")
        table = catalog().load_table(f"kafka.{topic}")
        assert table.scan().to_arrow().to_pylist() == [expected], table.scan().to_arrow().to_pylist()
        assert session.table(f"lake.kafka.{topic}").toArrow().to_pylist() == [expected], session.table(f"lake.kafka.{topic}").toArrow().to_pylist()
        assert by_day not in flags or [task.file.partition[0] for task in table.scan().plan_files()] == [20089]
    session.stop()

    for name in ("empty", "used"):
        table = catalog().create_table(f"kafka.{name}", pyarrow.schema({"at": pyarrow.int64()}))
    table.append(pyarrow.table({"at": [1]}))
    assert "keeps at least 1h of history" in command("millis", "--table=kafka.empty", "--config=name=empty")
    assert load("empty")["metadata"]["properties"]["history.expire.max-snapshot-age-ms"] == "3600000"
    assert "Upkeep is off" in command("millis", "--table=kafka.used", "--config=name=used")
    return f"PyIceberg and Spark read the rows of {', '.join(cases)}"


def stored_bytes(name):
    """Returns the size of a table's directory and of its metadata file."""
    pages = aws("s3").get_paginator("list_objects_v2").paginate(Bucket="lake", Prefix=f"kafka/{name}/")
    sizes = {f"s3://lake/{item['Key']}": item["Size"] for page in pages for item in page["Contents"]}
    return sum(sizes.values()), max(size for path, size in sizes.items() if path.endswith(".metadata.json"))


def history():
    """A trickle of updates goes to a table with the defaults, of which a reader holds a snapshot, and to one with a short history."""
    producer, chance = start(), random.Random(1)
    source = {key: {"id": key, "n": 0} for key in range(50)}
    for topic, flags in [("held", []), ("short", [f"--history={HOLD_SECONDS // 10}s", f"--config=iceberg.control.commit.interval-ms={HOLD_SECONDS}"])]:
        compacted(topic, 1)
        for key, row in source.items():
            send(producer, topic, key, row)
        producer.flush()
        print(command(topic, *flags), end="")
    until("the first commit", lambda: summary("held"), pause=1)
    held, started, sizes = catalog().load_table("kafka.held"), time.monotonic(), []
    while (elapsed := time.monotonic() - started) < HOLD_SECONDS:
        key = chance.randrange(50)
        for topic in ("held", "short"):
            send(producer, topic, key, {"id": key, "n": int(elapsed)})
        time.sleep(min(2, HOLD_SECONDS / 1500))
        if elapsed > (len(sizes) + 1) * HOLD_SECONDS / 21:
            sizes.append(stored_bytes("short"))
            print(f"{elapsed:.0f} s: bytes of the directory and the metadata file: short {sizes[-1]}, held {stored_bytes('held')}", flush=True)
    assert sorted(held.scan().to_arrow().to_pylist(), key=lambda row: row["id"]) == list(source.values())
    # The log of metadata files has 100 entries, so it fills after the history.
    early, late = ([max(column) for column in zip(*part, strict=True)] for part in (sizes[8:14], sizes[14:]))
    assert all(after < 1.2 * before for before, after in zip(early, late, strict=True)), (early, late)
    snapshots = {name: len(load(name)["metadata"]["snapshots"]) for name in ("held", "short")}
    return f"the reader finds its files after {HOLD_SECONDS} s; snapshots: {snapshots}; most bytes with a short history: {early}, and later {late}"


def updates():
    """1,000 random updates a second. The worker's CPU time includes reading the records and upkeep."""
    producer, chance = start(), random.Random(1)
    compacted("t", 4)
    versions, sent = bytearray(TABLE_ROWS), 0

    def write(key):
        row = f'{{"id":{key},"version":{versions[key]},"customer":"customer {key % 1000}","price":{key % 997}.25,"token":"{chance.getrandbits(96):x}"}}'
        producer.produce("t", row, f'{{"id":{key}}}', key % 4)

    def written():
        return sum(offsets(summary("t")).values())

    for first in range(0, TABLE_ROWS, 50_000):
        for key in range(first, min(TABLE_ROWS, first + 50_000)):
            write(key)
        producer.flush()
    worker = Worker("t")
    until("the first rows", lambda: written() == TABLE_ROWS, seconds=1800, pause=2)
    process = Path(f"/proc/{worker.server.process.pid}")
    print("the first load: {:.0f} CPU-seconds, a peak of {:.0f} MiB".format(*usage(worker.server)), flush=True)
    # This resets the peak.
    (process / "clear_refs").write_text("5")
    started, samples = time.monotonic(), [(usage(worker.server)[0], load("t")["metadata"]["last-sequence-number"])]
    lags, files, costs, commits = [], [], [], 0
    while (elapsed := time.monotonic() - started) < SECONDS:
        while sent < elapsed * 1000:
            key = chance.randrange(TABLE_ROWS)
            versions[key] += 1
            write(key)
            sent += 1
        producer.poll(0)
        time.sleep(0.1)
        if elapsed > len(samples) * 30:
            metadata, (cpu, sequence) = load("t")["metadata"], samples[-1]
            new = sum(one["sequence-number"] > sequence and "ottla.rewrite" not in one["summary"] for one in metadata["snapshots"])
            now = max(metadata["snapshots"], key=lambda one: one["sequence-number"])["summary"]
            samples.append((usage(worker.server)[0], metadata["last-sequence-number"]))
            commits += new
            costs.append((samples[-1][0] - cpu) / max(1, new))
            lags.append(TABLE_ROWS + sent - sum(offsets(now).values()))
            files.append(int(now["total-data-files"]) + int(now["total-delete-files"]))
            print(f"{elapsed:.0f} s: lag {lags[-1]}, {costs[-1]:.2f} CPU-seconds for a commit, {now['total-data-files']} data and {now['total-delete-files']} delete files, "
                  f"{now['total-position-deletes']} deletes, a peak of {usage(worker.server)[1]:.0f} MiB", flush=True)
    producer.flush()
    until("all updates", lambda: written() == TABLE_ROWS + sent, pause=1)
    peak = usage(worker.server)[1]
    [found] = duck().sql(f"SELECT count(*), count(DISTINCT id), sum(version) FROM iceberg_scan('{load('t')['metadata-location']}')").fetchall()
    assert found == (TABLE_ROWS, TABLE_ROWS, sent), (found, sent)
    assert "warnings" not in worker.status(), worker.status()
    quarters = [max(files[len(files) * index // 4:][:len(files) // 4 + 1]) for index in range(4)]
    return (f"{sent:,} updates of {TABLE_ROWS:,} rows in {commits} commits of {(samples[-1][0] - samples[0][0]) / commits:.2f} CPU-seconds, or {max(costs):.2f} in the worst "
            f"half minute; a lag of at most {max(lags):,}; a peak of {peak:.0f} MiB; most files in each quarter: {quarters}")


main(snapshots, types, history, updates)
