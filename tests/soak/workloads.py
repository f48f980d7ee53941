"""The writers and readers, on librdkafka, psycopg and PyIceberg."""
import hashlib
import threading
import time
from collections import Counter

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from hosts import HOST, LAKE, OTTLA, PATIENCE, STANDBY, Stall, database, now, run, until
from ledger import Destination, Ledger
from pyiceberg.catalog.rest import RestCatalog

KEYS = 200
TOPICS = {
    "payments": "", "jobs": "", "balanced": "--replication-factor 2",
    "latest": "--config cleanup.policy=compact --config segment.ms=20000",
    "history": "--config remote.storage.enable=true --config segment.ms=20000 --config local.retention.ms=10000",
}


def value_of(number):
    return f"{number} {hashlib.shake_128(str(number).encode()).hexdigest(100)}"


def number_of(value):
    """Returns -1 for a changed value."""
    number = int(value.split()[0])
    return number if value == value_of(number) else -1


class Workloads:
    def __init__(self, site):
        self.site, self.is_writing, self.writers = site, True, []
        self.ledgers = {name: Ledger() for name in [*TOPICS, "orders"]}
        self.destinations = []
        for topic, options in TOPICS.items():
            site.tool(f"kafka-topics --create --topic {topic} {options}")
        site.tool("kafka-configs --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest,share.delivery.count.limit=10")
        # The standby keeps all segments, and their files open. With the source's short ones, its descriptors would grow to their budget.
        run(OTTLA, "mirror", "create", "main", "-b", STANDBY, "--mirror-config", "keys/admin.properties", "--topics", "payments,history",
            "-c", "acls.exclude=.*", "-c", "topic.properties.exclude=segment.ms,min.insync.replicas")
        self.write(self.insert)
        self.create_pipeline()
        self.write(self.transact)
        self.write(self.produce)
        for topic in ("payments", "history", "balanced"):
            self.read(topic, topic, self.consume, site.client, topic)
        for topic in ("payments", "history"):
            self.read(f"standby-{topic}", topic, self.consume, {"bootstrap.servers": STANDBY, "log_level": 0}, topic)
        self.read("queue", "jobs", self.work)
        self.read("jdbc", "orders", self.poll_table, self.copied_rows)
        self.read("iceberg", "orders", self.poll_table, self.lake_rows)

    def write(self, writer):
        self.writers.append(threading.Thread(target=writer, daemon=True))
        self.writers[-1].start()

    def read(self, name, ledger, reader, *arguments):
        self.destinations.append(Destination(name, self.ledgers[ledger]))
        threading.Thread(target=reader, args=(self.destinations[-1], *arguments), daemon=True).start()

    def create_pipeline(self):
        def connector(name, config):
            config |= {"key.converter": "StringConverter", "value.converter": "AvroConverter"}
            until(name, lambda: self.site.request("PUT", f"8083/connectors/{name}/config", config))

        until("the first order", lambda: bool(self.ledgers["orders"].acknowledged))
        connector("capture", {"connector.class": "PostgresConnector", "database.hostname": HOST, "database.user": "root", "database.dbname": "postgres",
                              "topic.prefix": "db", "table.include.list": "public.orders", "publication.autocreate.mode": "filtered"})
        for statement in ("CREATE STREAM IF NOT EXISTS changes WITH (KAFKA_TOPIC='db.public.orders', VALUE_FORMAT='AVRO');",
                          "CREATE STREAM IF NOT EXISTS copied WITH (KAFKA_TOPIC='copied') AS SELECT after->id AS `id`, after->note AS `note` FROM changes;"):
            body = {"ksql": statement, "streamsProperties": {"auto.offset.reset": "earliest"}}
            until(statement, lambda body=body: self.site.request("POST", "8088/ksql", body))
        connector("jdbc", {"connector.class": "JdbcSinkConnector", "topics": "copied", "connection.url": f"jdbc:postgresql://{HOST}/postgres?user=root",
                           "insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id", "auto.create": True, "tasks.max": 2,
                           "consumer.override.isolation.level": "read_committed"})
        connector("iceberg", {f"iceberg.catalog.{name}": value for name, value in LAKE.items()} | {
            "connector.class": "IcebergSinkConnector", "topics": "copied", "iceberg.tables": "db.copied", "iceberg.tables.auto-create-enabled": True,
            "iceberg.control.commit.interval-ms": 10_000, "consumer.override.isolation.level": "read_committed"})

    def insert(self):
        ledger, connection = self.ledgers["orders"], database()
        connection.execute("CREATE TABLE orders (id bigint PRIMARY KEY, note text)")
        while self.is_writing:
            numbers = ledger.take(20)
            connection.execute("INSERT INTO orders SELECT * FROM unnest(%s::bigint[], %s::text[])", [list(numbers), list(map(value_of, numbers))])
            ledger.acknowledge(numbers)
            time.sleep(1)

    def produce(self):
        producer = Producer(self.site.client | {"enable.idempotence": True})
        while self.is_writing:
            for topic in TOPICS.keys() - {"payments"}:
                ledger = self.ledgers[topic]
                for number in ledger.take(40):
                    producer.produce(topic, value_of(number), str(number % KEYS), on_delivery=lambda error, _, to=ledger, n=number: error or to.acknowledge([n]))
            time.sleep(1)
            producer.poll(0)
        producer.flush(PATIENCE)

    def transact(self):
        """Aborts every fifth transaction. After an error, a new producer fences the old one."""
        ledger, producer = self.ledgers["payments"], None
        while self.is_writing:
            try:
                if producer is None:
                    producer = Producer(self.site.client | {"transactional.id": "payments"})
                    producer.init_transactions(30)
                producer.begin_transaction()
                ledger.transactions.append(numbers := ledger.take(20))
                for number in numbers:
                    producer.produce("payments", value_of(number), str(number))
                producer.flush(30)
                if len(ledger.transactions) % 5 == 0:
                    ledger.aborted.update(numbers)
                    producer.abort_transaction(30)
                else:
                    producer.commit_transaction(30)
                    ledger.acknowledge(numbers)
            except KafkaException:
                producer = None
            time.sleep(1)

    def consume(self, destination, client, topic):
        """A rebalance may repeat a record at its offset, which is no duplicate."""
        consumer, seen = Consumer(client | {"group.id": destination.name, "auto.offset.reset": "earliest"}), {}
        consumer.subscribe([topic])
        while True:
            for message in (one for one in consumer.consume(500, 1) if not one.error()):
                place, number = (message.partition(), message.offset()), number_of(message.value().decode())
                if seen.get(place) != number:
                    destination.arrived[-1 if place in seen else number] += 1
                    seen[place] = number

    def work(self, destination):
        consumer = ShareConsumer(self.site.client | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})
        consumer.subscribe(["jobs"])
        while True:
            try:
                messages = [(message, number_of(message.value().decode())) for message in consumer.poll(1) if not message.error()]
                for message, number in messages:
                    destination.unconfirmed.add(number)
                    consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                confirmed = {one.partition for one, error in consumer.commit_sync(30).items() if error is None} if messages else ()
                destination.arrived.update(number for message, number in messages if message.partition() in confirmed)
            except KafkaException:
                time.sleep(0.5)

    def copied_rows(self, first):
        with database() as connection:
            return [note for (note,) in connection.execute("SELECT note FROM copied WHERE id >= %s", [first])]

    def lake_rows(self, first):
        # Without a region, PyIceberg asks AWS for it.
        table = RestCatalog("lake", **LAKE, **{"s3.region": "us-east-1"}).load_table("db.copied")
        return table.scan(row_filter=f"id >= {first}").to_arrow()["note"].to_pylist()

    def poll_table(self, destination, rows):
        while True:
            destination.arrived |= Counter(map(number_of, until(destination.name, lambda: rows(destination.position))))
            time.sleep(5)

    def reread(self, topic):
        consumer = Consumer(self.site.client | {"group.id": "audit", "enable.partition.eof": True, "enable.auto.commit": False})
        consumer.assign([TopicPartition(topic, partition, -2) for partition in range(3)])
        ended = set()
        while len(ended) < 3:
            if (message := consumer.poll(PATIENCE)) is None:
                raise Stall(f"reading {topic} again")
            if not message.error():
                yield number_of(message.value().decode())
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())

    def await_progress(self):
        since = now()
        for one in self.destinations:
            until(f"progress of {one.name}", lambda one=one: one.complete_until() > since)

    def stop(self):
        self.is_writing = False
        for writer in self.writers:
            writer.join()
        for one in self.destinations:
            until(f"the last records of {one.name}", lambda one=one: not one.lost())

    def audit(self):
        """Reads everything again, and returns the faults."""
        stored = [Destination(f"the topic {topic}", self.ledgers[topic], self.reread(topic)) for topic in TOPICS]
        stored += [Destination(name, self.ledgers["orders"], map(number_of, rows(0))) for name, rows in [("the JDBC table", self.copied_rows), ("the Iceberg table", self.lake_rows)]]
        compacted = stored[list(TOPICS).index("latest")]
        newest = {number % KEYS: number for number in compacted.arrived}
        compacted.unconfirmed = {number for number in range(compacted.ledger.sent) if number < newest.get(number % KEYS, 0)}
        faults = [fault for one in stored for fault in one.faults()]
        if len(compacted.arrived) >= len(compacted.ledger.acknowledged):
            faults.append("STALLED: nothing was compacted")
        if ":0\n" in self.site.tool("kafka-get-offsets --topic history --time earliest-local"):
            faults.append("STALLED: a partition was not moved to the store")
        return faults
