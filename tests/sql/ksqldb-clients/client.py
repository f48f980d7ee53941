"""Statements, inserts and a push query with the PyPI package ksql."""
import sys

from ksql import KSQLAPI

client = KSQLAPI(sys.argv[1])
client.ksql("CREATE STREAM c (id INT KEY, n INT) WITH (KAFKA_TOPIC='c', VALUE_FORMAT='JSON', PARTITIONS=4)")
acknowledgements = client.inserts_stream("c", [{"id": number, "n": number * 10} for number in (1, 2, 3)])
assert [one["status"] for one in acknowledgements] == ["ok"] * 3, acknowledgements
assert "C" in [stream["name"] for stream in client.ksql("SHOW STREAMS")[0]["streams"]]
rows = list(client.query("SELECT id, n FROM c EMIT CHANGES LIMIT 3", return_objects=True))
assert sorted(row["N"] for row in rows) == [10, 20, 30], rows
print("ksql: ok")
