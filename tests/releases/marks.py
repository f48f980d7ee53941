"""State that a node could lose and still start: marks among offsets, findings, and definitions that came from a topic's records.

Each check fails if its state is dropped or misread. Many need a change that only the stored state can reveal, which
`change_while_stopped` makes before the services start.
"""
import json
import subprocess
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from harness import OTTLA, Wrong, consume, http, produce, put, run, until
from systems import (
    POSTGRES,
    SOURCE,
    expect,
    lake,
    lake_sink,
    lake_table,
    start_node,
    stop,
    values,
)

NODE = "127.0.0.1:9092"
SQL_CLIENT = ["psql", "-h127.0.0.1", "-p8432", "-qAtc"]
CONNECTORS = "http://127.0.0.1:8083/connectors"
#: What the archive needs besides the data directories of the servers.
FOLDERS = ("ottla-data-sql", "files")
SALES, LINES = Path("files/sales.csv"), Path("files/lines.jsonl")
JDBC_SINK = {
    "connector.class": "JdbcSinkConnector", "connection.url": "jdbc:postgresql://127.0.0.1/postgres?user=root", "auto.create": True,
    "insert.mode": "upsert", "key.converter": "StringConverter",
}


def await_rows(query, *rows):
    """Errors are retried, because SQL may start later than Connect."""
    def has_rows():
        result = subprocess.run([*SQL_CLIENT, query], capture_output=True, text=True, check=False)
        if result.stdout.split() != list(rows):
            raise LookupError(result.stdout + result.stderr)
        return True

    until(f"{rows} from {query}", has_rows, pause=0.3, retry=(LookupError,))


def await_finding(name, code, text):
    """Waits until `ottla status` has such a finding about this connector or mirror, with `text` in its cause."""
    def is_found():
        report = subprocess.run([OTTLA, "status", "-o", "json"], capture_output=True, text=True, check=False)
        findings = [finding for finding in json.loads(report.stdout)["findings"] if finding["subject"]["name"] == name]
        if not any(finding["code"] == code and text in finding["cause"] for finding in findings):
            raise LookupError(findings)
        return True

    until(f"the finding {code} of {name}, with '{text}'", is_found, pause=0.5, retry=(LookupError, json.JSONDecodeError))


def topic_named(prefix):
    (topic,) = (name for name in Producer({"bootstrap.servers": NODE}).list_topics(timeout=60).topics if name.startswith(prefix))
    return topic


def raw_records(topic):
    """Returns the records of an internal topic as they are stored."""
    consumer = Consumer({"bootstrap.servers": NODE, "group.id": "raw", "enable.auto.commit": False, "enable.partition.eof": True})
    unfinished = set(consumer.list_topics(topic, timeout=60).topics[topic].partitions)
    consumer.assign([TopicPartition(topic, partition, -2) for partition in unfinished])
    records = []

    def is_finished():
        for record in consumer.consume(1000, 0.1):
            if not record.error():
                records.append(record)
            elif record.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(record.partition())
        return not unfinished

    until(f"the end of {topic}", is_finished)
    consumer.close()
    return records


def create_topic(name, *flags):
    run(OTTLA, "topic", "create", name, "--partitions", 1, *flags)


def delete_records(topic, before, server=NODE):
    Path("deletion.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": before}]}))
    run(OTTLA, "kafka-delete-records", "--bootstrap-server", server, "--offset-json-file", "deletion.json")


def produce_ids(topic, *ids):
    produce(topic, [(number, {"id": number}) for number in ids])


# A view over a captured table. external.py changes the table.

def record_view():
    run(*SQL_CLIENT, "CREATE MATERIALIZED VIEW stock_total AS SELECT count(*) AS items, sum(count) AS total FROM depot_public.stock")
    await_rows("SELECT * FROM stock_total", "2|41")


def check_view():
    """The update retracts a row that the release has added."""
    await_rows("SELECT * FROM stock_total", "2|41")
    POSTGRES.sql("UPDATE stock SET count = 35 WHERE id = 3")
    await_rows("SELECT * FROM stock_total", "2|46")


def check_view_after_repair():
    await_rows("SELECT * FROM stock_total", "1|40")


# The connector `ledger` has a table for each of its marks.

def ledger_events(table):
    events = [json.loads(value) for value in values(f"ledger.ledger.{table}")]
    return [(event["op"], event["after"]["id"]) for event in events]


def record_ledger():
    tables = ("served", "requested", "truncated", "published", "inferred")
    POSTGRES.sql("CREATE SCHEMA ledger")
    for table in tables:
        POSTGRES.sql(f"CREATE TABLE ledger.{table} (id INT PRIMARY KEY, name TEXT); INSERT INTO ledger.{table} VALUES (1, 'a')")
    POSTGRES.sql(f"CREATE PUBLICATION ledger FOR TABLE {', '.join(f'ledger.{table}' for table in tables)}")
    put("ledger", {
        "connector.class": "PostgresConnector", "database.hostname": "127.0.0.1", "database.user": "root", "database.dbname": "postgres",
        "topic.prefix": "ledger", "slot.name": "ledger", "publication.name": "ledger", "schema.include.list": "ledger",
        "status.update.interval.ms": 1000,
    })
    for table in tables:
        expect(f"the snapshot of {table}", lambda table=table: ledger_events(table), [("r", 1)])

    # The newest record then has a column that the inferred table lacks.
    run(OTTLA, "sql", "--execute", "CREATE TABLE inferred WITH (KAFKA_TOPIC = 'ledger.ledger.inferred');")
    POSTGRES.sql("ALTER TABLE ledger.inferred ADD COLUMN note TEXT; INSERT INTO ledger.inferred VALUES (2, 'b', 'later')")
    await_rows("SELECT * FROM inferred ORDER BY id", "1|a", "2|b")

    run(OTTLA, "connector", "snapshot", "ledger", "ledger.served")
    expect("the repair", lambda: list(enumerate(ledger_events("served"))), [(0, ("r", 1)), (1, ("r", 1))])

    POSTGRES.sql("TRUNCATE ledger.truncated")
    await_finding("ledger", "table_diverged", "ledger.truncated")

    # A paused connector leaves a request for later.
    run(OTTLA, "connector", "pause", "ledger")
    until("the pause", lambda: json.loads(http("GET", f"{CONNECTORS}/ledger/status"))["tasks"][0]["state"] == "PAUSED", pause=0.2)
    run(OTTLA, "connector", "snapshot", "ledger", "ledger.requested")


def check_repair_requests():
    """Both requests are read together, so a repetition of the served one would precede the inserts."""
    assert ledger_events("requested") == [("r", 1)]
    run(OTTLA, "connector", "resume", "ledger")
    until("the requested repair", lambda: ledger_events("requested") == [("r", 1), ("r", 1)], pause=0.5)

    POSTGRES.sql("INSERT INTO ledger.served VALUES (2, 'b'); INSERT INTO ledger.requested VALUES (2, 'b')")
    for table in ("served", "requested"):
        expect(f"the events of {table}", lambda table=table: ledger_events(table), [("r", 1), ("r", 1), ("c", 2)])


def check_divergence():
    await_finding("ledger", "table_diverged", "ledger.truncated")


def check_published_tables():
    """This warning comes at once, and `connector_incomplete` only if the table stays missing."""
    await_finding("ledger", "records_skipped", "ledger.published: its changes were not captured while it was not in the publication")


def check_inferred_table():
    POSTGRES.sql("UPDATE ledger.inferred SET name = 'c' WHERE id = 2; INSERT INTO ledger.inferred VALUES (3, 'd', 'new')")
    POSTGRES.sql("DELETE FROM ledger.inferred WHERE id = 1")
    await_rows("SELECT * FROM inferred ORDER BY id", "2|c", "3|d")


# FileSource reads a file with one bad row, and FileSink writes its topic to another.

def sink_lines():
    """Leaves out a line that is still being written."""
    return [json.loads(line) for line in LINES.read_text().split("\n")[:-1]] if LINES.exists() else []


def record_files():
    SALES.parent.mkdir()
    SALES.write_text("item;price\ntea;2,50\nrice;1,20\ntoo;many;cells\nsalt;0,40\n")
    put("sales", {"connector.class": "FileSource", "format": "csv", "file": str(SALES), "topic": "sales", "halt.on.error": False})
    put("lines", {"connector.class": "FileSink", "file": str(LINES), "topics": "sales"})
    expect("the lines of the sink", lambda: [line["item"] for line in sink_lines()], ["tea", "rice", "salt"])
    await_finding("sales", "records_skipped", "sales.csv")


def follow_unpacked_file():
    """FileSource knows a file by its device and inode, which unpacking has changed. Only those numbers in the offset's key are replaced."""
    topic = topic_named("_ottla_connect_offsets")
    stored = [record for record in raw_records(topic) if b'"sales"' in record.key()][-1]
    recorded_number = json.loads(stored.key())[1]["number"]
    key = stored.key().replace(recorded_number.encode(), f"{SALES.stat().st_dev}:{SALES.stat().st_ino}".encode())

    producer = Producer({"bootstrap.servers": NODE})
    producer.produce(topic, None, stored.key(), partition=stored.partition())
    producer.produce(topic, stored.value(), key, partition=stored.partition())
    assert producer.flush(60) == 0


def check_files():
    with SALES.open("a") as file:
        file.write("oil;4,00\n")
    rows = [{"item": item, "price": price} for item, price in (("tea", "2,50"), ("rice", "1,20"), ("salt", "0,40"), ("oil", "4,00"))]
    expect("the rows of the source", lambda: [json.loads(value) for value in values("sales")], rows)
    expect("the lines of the sink", sink_lines, rows)


def check_stored_finding():
    """The source has not read the bad row again."""
    await_finding("sales", "records_skipped", "sales.csv")


# Each of these sinks has a topic of its name, and stores something that lets it notice a change there.

def record_sinks():
    for topic in ("overtaken", "coordinates", "copy", "dropped"):
        create_topic(topic)
        produce_ids(topic, 1, 2)
    put("overtaken", {"connector.class": "FileSink", "file": "files/overtaken.jsonl", "topics": "overtaken", "key.converter": "StringConverter"})
    put("coordinates", JDBC_SINK | {"topics": "coordinates", "pk.mode": "kafka"})
    put("copy", JDBC_SINK | {"topics": "copy", "pk.mode": "record_key", "pk.fields": "key", "delete.enabled": True})
    put("dropped", lake_sink("dropped"))

    until("the file", lambda: Path("files/overtaken.jsonl").read_text().count("\n") == 2, retry=(OSError,))
    for table in ("coordinates", "copy"):
        until(f"the table {table}", lambda table=table: POSTGRES.sql(f'SELECT count(*) FROM "{table}"') == "2\n", pause=0.3, retry=(Wrong,))
    until("the Iceberg table", lambda: len(lake_table("db.dropped")) == 2, pause=0.3)


def disturb_sinks():
    produce_ids("overtaken", 3, 4)
    delete_records("overtaken", 3)
    for topic in ("coordinates", "copy"):
        run(OTTLA, "topic", "delete", topic, "--yes")
        create_topic(topic)
        produce_ids(topic, 3)
    lake().drop_table("db.dropped")
    produce_ids("dropped", 3)


def check_sink_position():
    """Without the mark `ottla.position` on its offset, the sink would take a gap of one record for a transaction marker."""
    await_finding("overtaken", "connector_failed", "records were deleted before the sink read them")


def check_sink_topic():
    await_finding("coordinates", "connector_failed", "the topic coordinates was recreated")


def check_sink_copy():
    await_finding("copy", "table_diverged", "its topic was deleted and created again: copy")


def check_sink_destination():
    await_finding("dropped", "connector_failed", "db.dropped was recreated")


# A mirror with a loss that 1.0.0 has reported keeps its records.

def produce_history(offsets):
    """Each record gets its own batch. A mirror copies a batch whole, also if the source's log starts inside it."""
    for offset in offsets:
        run(OTTLA, "produce", "history", offset, "-b", SOURCE)


def history():
    return [record["offset"] for record in consume("history")]


def record_mirror():
    create_topic("history", "-b", SOURCE)
    produce_history([0, 1])
    run(OTTLA, "mirror", "create", "archive", "--source", SOURCE, "--topics", "history")
    expect("the mirror", history, [0, 1])

    run(OTTLA, "mirror", "pause", "archive")


def record_mirror_loss():
    """Needs a restart after the pause, or a fetch that waits at the source could still bring these records."""
    produce_history([2, 3, 4])
    delete_records("history", 4, SOURCE)
    # A leader of 1.0.0 sends this command, and the controller stores the result in its own format.
    Path("loss.properties").write_text('ottla.mirror-command.0={"partition":[0,{"lost":{"start":2,"end":4}}]}')
    run(OTTLA, "kafka-configs", "--alter", "--topic", "history", "--add-config-file", "loss.properties")
    # The exit status reports the loss.
    subprocess.run([OTTLA, "mirror", "resume", "archive"], capture_output=True, check=False)
    expect("the records after the gap", history, [0, 1, 4])


def check_mirror():
    expect("the records after a second gap", history, [0, 1, 4, 7])
    await_finding("archive", "mirror_failing", "2-3, 5-6")
    run(OTTLA, "mirror", "resume", "archive", "--accept-loss", "--yes")
    until("the deletion of the kept records", lambda: history() == [7], pause=0.3)


# The offsets of a transaction have the header `ottla.unsynced` if there is a durable topic, and its producer has never written to one.

def transactional_clients():
    producer = Producer({"bootstrap.servers": NODE, "transactional.id": "billing", "transaction.timeout.ms": 900_000})
    producer.init_transactions(120)
    return producer, Consumer({"bootstrap.servers": NODE, "group.id": "billing", "enable.auto.commit": False})


def send_offset(producer, consumer, offset):
    producer.begin_transaction()
    producer.produce("invoices", str(offset))
    producer.send_offsets_to_transaction([TopicPartition("invoices", 0, offset)], consumer.consumer_group_metadata(), 120)


def committed_offset(consumer):
    return consumer.committed([TopicPartition("invoices", 0)], 120)[0].offset


def record_unsynced_offsets():
    """Only a producer's second transaction gets the header. The third stays open."""
    create_topic("durable", "--config", "flush.messages=1")
    create_topic("invoices")
    producer, consumer = transactional_clients()
    for offset in (1, 2):
        send_offset(producer, consumer, offset)
        producer.commit_transaction(120)
    send_offset(producer, consumer, 3)
    producer.flush(120)
    consumer.close()


def check_unsynced_offsets():
    producer, consumer = transactional_clients()
    assert committed_offset(consumer) == 2
    send_offset(producer, consumer, 4)
    producer.commit_transaction(120)
    assert committed_offset(consumer) == 4
    consumer.close()
    expect("the committed invoices", lambda: values("invoices"), ["1", "2", "4"])


def record():
    for step in (record_view, record_ledger, record_files, record_sinks, record_mirror, record_unsynced_offsets):
        step()


def record_after_restart():
    record_mirror_loss()
    assert_stored()


def assert_stored():
    """Fails a recording that lacks a part."""
    def stored(prefix):
        records = raw_records(topic_named(prefix))
        return b"\n".join(b"%s %s" % (record.key() or b"", record.value() or b"") for record in records).decode(errors="replace")

    offsets = stored("_ottla_connect_offsets")
    for part in ("ottla.published", "ottla.served", "ledger.requested", "following", "sink_topic", "sink_copy", "sink_destination"):
        assert part in offsets, part
    assert "records_skipped" in stored("_ottla_connect_status")
    assert "ottla.position" in stored("__consumer_offsets")
    assert any("ottla.unsynced" in dict(record.headers() or ()) for record in raw_records("__consumer_offsets"))
    assert "Ongoing" in run(OTTLA, "kafka-transactions", "--bootstrap-server", NODE, "describe", "--transactional-id", "billing")
    assert b'"keeps_records":true' in b"".join(file.read_bytes() for file in Path("ottla-data").glob("__cluster_metadata-0/*.log"))


def change_while_stopped():
    POSTGRES.sql("ALTER PUBLICATION ledger DROP TABLE ledger.published")
    produce_history([5, 6, 7])
    delete_records("history", 7, SOURCE)

    broker = start_node("broker", 9092, "ottla.services=none")
    follow_unpacked_file()
    disturb_sinks()
    stop(broker)


def check():
    for step in (
        check_view, check_repair_requests, check_divergence, check_published_tables, check_inferred_table, check_files, check_stored_finding,
        check_sink_position, check_sink_topic, check_sink_copy, check_sink_destination, check_mirror, check_unsynced_offsets,
    ):
        step()
