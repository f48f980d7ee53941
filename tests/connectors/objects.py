#!/usr/bin/env python3
"""Checks the S3 source, the S3 sink with Aiven's settings, and the spooldir sources for Avro and extended logs, each through kills.

    [OTTLA=PROGRAM] [KILLS=10] tests/connectors/run objects [template_sink] [restore] [generic] [spooled]

Needs `minio`.
"""
import gzip
import io
import json
import os
from collections.abc import Callable
from typing import Any

import boto3
import fastavro
from harness import (
    HOME,
    OTTLA,
    Server,
    consume,
    http,
    kill_rounds,
    main,
    ottla,
    produce,
    put,
    run,
    until,
)

S3, USER, SECRET = "http://127.0.0.1:9000", "testuser", "testsecret"
os.environ.update(MINIO_ROOT_USER=USER, MINIO_ROOT_PASSWORD=SECRET, MINIO_UPDATE="off", MINIO_BROWSER="off")
CLIENT = boto3.client("s3", endpoint_url=S3, aws_access_key_id=USER, aws_secret_access_key=SECRET, region_name="us-east-1")
ACCESS = {"aws.access.key.id": USER, "aws.secret.access.key": SECRET, "key.converter": "StringConverter"}
ROWS = 2000


def servers(bucket: str) -> list[Server]:
    store = Server("minio", ["minio", "server", "minio", "--address", "127.0.0.1:9000"], 9000, lambda: http("GET", f"{S3}/minio/health/cluster"))
    CLIENT.create_bucket(Bucket=bucket)
    return [store, ottla("offset.flush.interval.ms=500")]


def ids(number: int) -> range:
    return range(number * ROWS, (number + 1) * ROWS)


def producer(topic: str, expected: list[int]) -> Callable[[int], None]:
    run(OTTLA, "topic", "create", topic, "--partitions", 3)

    def write(number: int) -> None:
        expected.extend(ids(number))
        produce(topic, [(f"k{n}", {"id": n}) for n in ids(number)])

    return write


def avro(number: int) -> bytes:
    file = io.BytesIO()
    schema = {"type": "record", "name": "row", "fields": [{"name": "id", "type": "long"}]}
    fastavro.writer(file, schema, [{"id": n} for n in ids(number)], codec="deflate", sync_interval=500)
    return file.getvalue()


def arrives(read: Callable[[], list[int]], expected: list[int]) -> str:
    until("all records", lambda: set(read()) == set(expected), pause=1)
    return f"{len(expected)} records arrive, {len(read()) - len(expected)} of them twice,"


def topic_ids(topic: str) -> list[int]:
    return [int(record["value"]["id"]) for record in consume(topic)]


def template_sink() -> str:
    running = servers("template")
    expected: list[int] = []
    write = producer("events", expected)
    put("out", ACCESS | {
        "connector.class": "AivenKafkaConnectS3SinkConnector", "topics": "events", "tasks.max": 2, "aws.s3.endpoint": S3, "aws.s3.bucket.name": "template",
        "format.output.type": "jsonl", "format.output.fields": "key,value",
    })

    def read() -> list[int]:
        names = [one["Key"] for page in CLIENT.get_paginator("list_objects_v2").paginate(Bucket="template") for one in page.get("Contents", [])]
        rows = [json.loads(line) for name in names for line in gzip.decompress(CLIENT.get_object(Bucket="template", Key=name)["Body"].read()).splitlines()]
        assert all(row["key"] == f"k{row['value']['id']}" for row in rows)
        return [row["value"]["id"] for row in rows]

    result = kill_rounds(running, write)
    return f"{arrives(read, expected)} after {result}"


def restore() -> str:
    running = servers("backup")
    expected: list[int] = []
    write = producer("events", expected)
    run(OTTLA, "topic", "create", "copy", "--partitions", 3)
    bucket = ACCESS | {"store.url": S3, "s3.bucket.name": "backup", "format.class": "JsonFormat", "tasks.max": 2}
    put("out", bucket | {"connector.class": "S3SinkConnector", "topics": "events", "flush.size": 300, "rotate.schedule.interval.ms": 1000, "store.kafka.keys": True})
    route = {"transforms": "to", "transforms.to.type": "RegexRouter", "transforms.to.regex": ".*", "transforms.to.replacement": "copy"}
    put("in", bucket | route | {"connector.class": "S3SourceConnector", "s3.poll.interval.ms": 300})
    result = kill_rounds(running, write)
    result = f"{arrives(lambda: topic_ids('copy'), expected)} with their keys and partitions after {result}"

    def places(topic: str) -> set[Any]:
        return {(record["partition"], record["key"], record["value"]["id"]) for record in consume(topic)}

    assert places("copy") == places("events")
    return result


def generic() -> str:
    running = servers("generic")
    expected: list[int] = []
    put("in", ACCESS | {
        "connector.class": "S3SourceConnector", "store.url": S3, "s3.bucket.name": "generic", "format.class": "AvroFormat", "tasks.max": 2,
        "mode": "GENERIC", "topics.dir": "", "topic.regex.list": r"rows:.*\.avro", "s3.poll.interval.ms": 300, "record.batch.max.size": 10,
    })

    def write(number: int) -> None:
        expected.extend(ids(number))
        CLIENT.put_object(Bucket="generic", Key=f"für alle/{number} #1.avro", Body=avro(number))

    result = kill_rounds(running, write, delay=0.5)
    return f"{arrives(lambda: topic_ids('rows'), expected)} after {result}"


def spooled() -> str:
    node = ottla()
    expected: list[int] = []
    (HOME / "in").mkdir()
    for kind in ("Avro", "ELF"):
        paths = {"input.path": "in", "finished.path": "done", "error.path": "bad", "input.file.pattern": rf".*\.{kind}"}
        put(kind, paths | {"connector.class": f"SpoolDir{kind}SourceConnector", "topic": kind, "batch.size": 10})

    def write(number: int) -> None:
        expected.extend(ids(number))
        (HOME / "in" / f"{number}.Avro").write_bytes(avro(number))
        (HOME / "in" / f"{number}.ELF").write_text("#Fields: date id\n" + "".join(f"2024-02-29 {n}\n" for n in ids(number)))

    result = kill_rounds([node], write)
    return f"Avro: {arrives(lambda: topic_ids('Avro'), expected)} ELF: {arrives(lambda: topic_ids('ELF'), expected)} after {result}"


main(template_sink, restore, generic, spooled)
