#!/usr/bin/env python3
"""Checks the Elasticsearch sink against OpenSearch from Maven Central: mappings, rejected documents, and an index through kills.

    [OTTLA=PROGRAM] [KILLS=10] tests/connectors/run search [documents] [kills]

Needs Maven and a JDK.
"""
import json
import os
import shutil
from contextlib import suppress

import downloads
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

URL = "http://127.0.0.1:9200"
SINK = {"connector.class": "ElasticsearchSinkConnector", "connection.url": f"http://127.0.0.1:9299,{URL}", "key.converter": "StringConverter"}


def opensearch():
    home, user = HOME / "opensearch", "nobody" if os.getuid() == 0 else None
    shutil.rmtree(home, ignore_errors=True)
    shutil.copytree(downloads.opensearch(), home)
    run("chmod", "-R", "a+rwx", home)
    os.environ["OPENSEARCH_JAVA_OPTS"] = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"
    os.environ["OPENSEARCH_JAVA_HOME"] = os.path.realpath(shutil.which("java")).removesuffix("/bin/java")
    options = ["-Ediscovery.type=single-node", "-Enetwork.host=127.0.0.1", "-Ecluster.routing.allocation.disk.threshold_enabled=false"]
    return Server("opensearch", [home / "bin/opensearch", *options], 9200, lambda: http("GET", f"{URL}/_cluster/health?wait_for_status=yellow"), user)


def indexed(index):
    with suppress(OSError):
        http("POST", f"{URL}/{index}/_refresh")
        return {hit["_id"]: hit["_source"] for hit in json.loads(http("GET", f"{URL}/{index}/_search?size=10000"))["hits"]["hits"]}


def documents():
    opensearch()
    ottla()
    logical = "org.apache.kafka.connect.data."
    fields = [
        {"field": "n", "type": "int64"}, {"field": "day", "type": "int32", "name": logical + "Date"}, {"field": "at", "type": "int64", "name": logical + "Timestamp"},
        {"field": "price", "type": "bytes", "name": logical + "Decimal", "parameters": {"scale": "2"}}, {"field": "tags", "type": "map", "keys": {"type": "string"}, "values": {"type": "string"}},
    ]
    produce("Typed", [("a", {"schema": {"type": "struct", "fields": fields}, "payload": {"n": 2**53 + 1, "day": 20000, "at": 5, "price": "APo=", "tags": {"é": "x"}}})])
    put("typed", SINK | {"topics": "Typed", "value.converter": "JsonConverter", "value.converter.schemas.enable": True, "connection.compression": True})
    until("the typed document", lambda: indexed("typed") == {"a": {"n": 2**53 + 1, "day": "2024-10-04", "at": 5, "price": 2.5, "tags": {"é": "x"}}}, pause=0.5)
    assert json.loads(http("GET", f"{URL}/typed/_mapping"))["typed"]["mappings"]["properties"]["at"] == {"type": "date"}

    produce("merged", [("a", {"n": 1}), ("b", {"n": "text"}), ("a", {"m": 2})])
    put("merged", SINK | {"topics": "merged", "write.method": "upsert", "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "bad", "errors.deadletterqueue.topic.replication.factor": 1})
    until("the merged document", lambda: indexed("merged") == {"a": {"n": 1, "m": 2}} and [record["key"] for record in consume("bad")] == ["b"], pause=0.5)

    http("PUT", f"{URL}/_index_template/logs", {"index_patterns": ["logs-*"], "data_stream": {}})
    produce("app", [("a", {"time": "2026-01-01T00:00:00Z"})])
    put("stream", SINK | {"topics": "app", "key.ignore": True, "data.stream.type": "logs", "data.stream.dataset": "web", "data.stream.timestamp.field": "time"})
    until("the data stream", lambda: indexed("logs-web-app") == {"app+0+0": {"@timestamp": "2026-01-01T00:00:00Z", "time": "2026-01-01T00:00:00Z"}}, pause=0.5)
    return "a mapping, an upsert with a dead letter, and a data stream are right"


def kills():
    servers, expected = [opensearch(), ottla()], {}
    run(OTTLA, "topic", "create", "orders", "--partitions", 3)
    put("orders", SINK | {"topics": "orders", "behavior.on.null.values": "delete", "tasks.max": 2, "batch.size": 100})

    def write(number):
        records = [(str((number * 700 + n * 7) % 5000), None if n % 9 == 0 else {"round": number, "n": n}) for n in range(2000)]
        produce("orders", records)
        expected.update(records)

    result = kill_rounds(servers, write)
    expected = {key: value for key, value in expected.items() if value}
    until("an equal index", lambda: indexed("orders") == expected, pause=1)
    return f"{len(expected)} documents are equal after {result}"


main(documents, kills)
