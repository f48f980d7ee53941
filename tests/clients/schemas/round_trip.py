"""Writes seeded topics with librdkafka and Java, in every format, naming strategy and key type. Then for each topic:

- `ottla consume` and `ottla produce` must give the same bytes in the same partitions, also for records that the topic no longer has;
- an export that is imported into another cluster must decode to the same values, in the partitions where its producer would put them.

A command may refuse before it writes, for at most 5 % of the topics. Each seed pairs the keys and values differently.
"""
import datetime
import decimal
import functools
import json
import random
import struct
import subprocess
import sys
import uuid
import zlib
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition, serialization
from confluent_kafka import schema_registry as sr
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    message_factory,
    text_format,
    timestamp_pb2,
)

OTTLA, SOURCE, TARGET, SEEDS = sys.argv[1], tuple(sys.argv[2:4]), tuple(sys.argv[4:6]), sys.argv[6:] or ["1"]
RECORDS = 24
AVRO = {"avro-string": "string", "avro-long": "long", "avro": {"type": "record", "name": "shop.Order", "fields": [
    {"name": name, "type": kind} for name, kind in {
        "id": "long", "note": ["null", "string"], "either": ["int", "string", "null"], "ratio": "float", "blob": "bytes",
        "price": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2},
        "at": {"type": "long", "logicalType": "timestamp-micros"}, "day": {"type": "int", "logicalType": "date"},
        "state": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
        "tags": {"type": "map", "values": {"type": "array", "items": "double"}}, "next": ["null", "shop.Order"],
    }.items()]}}
JSON_SCHEMA = json.dumps({"title": "Visit", "type": "object", "properties": {"id": {"type": "integer"}, "page": {"type": "string"}}})
PROTO = text_format.Parse("""name: "shop.proto" package: "shop" syntax: "proto3"
    message_type { name: "Address" field { name: "city" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }
    message_type { name: "Shipment" oneof_decl { name: "by" }
      nested_type { name: "CountsEntry" options { map_entry: true }
        field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } field { name: "value" number: 2 type: TYPE_SINT32 label: LABEL_OPTIONAL } }
      field { name: "id" number: 1 type: TYPE_UINT64 label: LABEL_OPTIONAL }
      field { name: "stops" number: 2 type: TYPE_MESSAGE type_name: ".shop.Address" label: LABEL_REPEATED }
      field { name: "counts" number: 3 type: TYPE_MESSAGE type_name: ".shop.Shipment.CountsEntry" label: LABEL_REPEATED }
      field { name: "weights" number: 4 type: TYPE_FLOAT label: LABEL_REPEATED }
      field { name: "at" number: 5 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL }
      field { name: "truck" number: 6 type: TYPE_INT32 label: LABEL_OPTIONAL oneof_index: 0 }
      field { name: "label" number: 7 type: TYPE_BYTES label: LABEL_OPTIONAL oneof_index: 0 } }""",
    descriptor_pb2.FileDescriptorProto(dependency=[timestamp_pb2.DESCRIPTOR.name]))
Shipment = message_factory.GetMessageClass(descriptor_pool.Default().AddSerializedFile(PROTO.SerializeToString()).message_types_by_name["Shipment"])
STRATEGIES = {
    "topic": {"subject.name.strategy": sr.topic_subject_name_strategy},
    "record": {"subject.name.strategy": sr.record_subject_name_strategy},
    "both": {"subject.name.strategy": sr.topic_record_subject_name_strategy},
    "header": {"subject.name.strategy": sr.topic_subject_name_strategy, "schema.id.serializer": sr.header_schema_id_serializer},
}
PLAIN = {
    "string": serialization.StringSerializer(), "uuid": serialization.StringSerializer(), "int": serialization.IntegerSerializer(),
    "double": serialization.DoubleSerializer(), "short": struct.Struct(">h").pack, "long": struct.Struct(">q").pack,
    "float": struct.Struct(">f").pack, "bytes": bytes, "json": lambda value: json.dumps(value).encode(),
}
ENCODINGS = [(kind, "topic") for kind in [*PLAIN, "avro-string", "avro-long"]] + [
    (kind, strategy) for kind in ("avro", "protobuf", "json-schema") for strategy in STRATEGIES]


def generate(kind, rng):
    def text():
        return "".join(rng.choices('ab Zü😀"\\:{7', k=rng.randint(1, 9)))

    def number(bits):
        return rng.getrandbits(rng.randint(bits // 2, bits - 1)) * rng.choice([1, 1, -1])

    def some(make):
        return [make() for _ in range(rng.randint(0, 3))]

    def order():
        at = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(microseconds=number(52))
        return {"id": number(64), "note": rng.choice([None, "", text()]), "either": rng.choice([None, 0, "7"]), "ratio": rng.random(),
                "blob": rng.randbytes(3), "price": decimal.Decimal(number(60)).scaleb(-2), "at": at, "day": at.date(), "state": "PAID",
                "tags": {name: some(rng.random) for name in some(text)}, "next": order() if rng.random() < 0.2 else None}

    return {
        "string": text, "avro-string": text, "uuid": lambda: str(uuid.UUID(int=rng.getrandbits(128))), "short": lambda: number(16),
        "int": lambda: number(32), "long": lambda: number(64), "avro-long": lambda: number(32), "bytes": lambda: rng.randbytes(16),
        "float": lambda: number(20) / 100, "double": lambda: number(30) / 100, "avro": order,
        "protobuf": lambda: Shipment(id=rng.getrandbits(64), stops=[{"city": city} for city in some(text)], weights=some(rng.random),
                                     counts={name: rng.randint(-1, 1) for name in some(text)}, at={"seconds": number(32), "nanos": rng.randrange(10**9)},
                                     **rng.choice([{}, {"truck": 0}, {"truck": -5}, {"label": b"\0"}])),
    }.get(kind, lambda: {"id": number(64), "page": text()})()


@functools.cache
def registry(cluster):
    return sr.SchemaRegistryClient({"url": cluster[1]})


def serializer(kind, strategy):
    conf = STRATEGIES[strategy]
    if kind in PLAIN:
        return lambda value, _: PLAIN[kind](value)
    if kind in AVRO:
        return AvroSerializer(registry(SOURCE), json.dumps(AVRO[kind]), conf=conf)
    return ProtobufSerializer(Shipment, registry(SOURCE), conf) if kind == "protobuf" else JSONSerializer(JSON_SCHEMA, registry(SOURCE), conf=conf)


@functools.cache
def deserializer(kind, cluster):
    conf = STRATEGIES["topic"]
    if kind in PLAIN:
        return lambda data, _: data
    if kind in AVRO:
        return AvroDeserializer(registry(cluster), conf=conf)
    return ProtobufDeserializer(Shipment, conf, registry(cluster)) if kind == "protobuf" else JSONDeserializer(None, None, registry(cluster), conf)


def write(cases, rng):
    producer, for_java = Producer({"bootstrap.servers": SOURCE[0]}), []
    for topic, encodings in cases.items():
        serializers = [serializer(*one) for one in encodings]
        for _ in range(RECORDS):
            headers, data, record = [], {}, {"topic": topic}
            for part, (kind, strategy), serialize in zip(("key", "value"), encodings, serializers):
                value = generate(kind, rng)
                data[part] = serialize(value, serialization.SerializationContext(topic, serialization.MessageField(part), headers))
                start = 0 if kind in PLAIN or strategy == "header" else 7 if kind == "protobuf" else 5
                is_scalar = kind in PLAIN and kind not in ("bytes", "json")
                record[part] = {"kind": kind, "frame": data[part][:start].hex(), "value": value if is_scalar else data[part][start:].hex()}
            if topic.startswith("java"):
                for_java.append({**record, "headers": [(name, value.hex()) for name, value in headers]})
            else:
                producer.produce(topic, headers=headers, **data)
    assert producer.flush(60) == 0
    command = ["java", "-XX:TieredStopAtLevel=1", Path(__file__).with_name("Rewrite.java"), SOURCE[0]]
    subprocess.run(command, input=json.dumps({**AVRO, "protobuf": PROTO.SerializeToString().hex(), "records": for_java}), text=True, check=True)


def read(cluster, topics, partitions):
    """The records of each topic by partition and offset."""
    consumer = Consumer({"bootstrap.servers": cluster[0], "group.id": "-", "enable.partition.eof": True, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, index, -2) for topic in topics for index in range(partitions)])
    found, unfinished = {topic: {} for topic in topics}, len(topics) * partitions
    while unfinished:
        one = consumer.poll(60)
        unfinished -= bool(one.error())
        if not one.error():
            found[one.topic()][one.partition(), one.offset()] = (one.partition(), one.key(), one.value(), one.headers() or [])
    consumer.close()
    return found


def ottla(cluster, *arguments, data=None):
    """The output, or None for a refusal that names a flag."""
    done = subprocess.run([OTTLA, *arguments, "-b", cluster[0], "--registry-url", cluster[1]], input=data, capture_output=True, check=False)
    if done.returncode:
        print("refused:", *arguments, done.stderr.decode())
        assert data and done.returncode == 1 and b" --" in done.stderr
    return None if done.returncode else done.stdout


def decoded(cluster, topic, encodings, records):
    return [[deserializer(kind, cluster)(data, serialization.SerializationContext(topic, serialization.MessageField(part), headers))
             for part, (kind, _), data in zip(("key", "value"), encodings, parts)] for _, *parts, headers in records.values()]


def check(seed):
    rng = random.Random(seed)
    pairs = [(client, pair) for client in ("java", "rdkafka") for pair in zip(rng.sample(ENCODINGS, len(ENCODINGS)), ENCODINGS)]
    cases = {".".join([client, seed, *key, *value]): (key, value) for client, (key, value) in pairs}
    admins = [AdminClient({"bootstrap.servers": cluster[0]}) for cluster in (SOURCE, TARGET)]
    for admin, partitions in zip(admins, (3, 4)):
        for created in admin.create_topics([NewTopic(topic, partitions) for topic in cases]).values():
            created.result()
    write(cases, rng)
    originals, refused = read(SOURCE, cases, 3), set()
    for topic, records in originals.items():
        assert len(records) == RECORDS, topic
        if ottla(TARGET, "produce", topic, "--file", "-", data=ottla(SOURCE, "consume", topic, "--export")) is None:
            refused.add((topic, TARGET))
        printing, reading = rng.choice([(["-o", "json"], ["--file", "-"]), (["-K", "|"], ["-K", "|"])])
        printed = ottla(SOURCE, "consume", topic, *printing)
        halves = [TopicPartition(topic, index, sum(own == index for own, _ in records) // 2) for index in range(3)]
        for deleted in admins[0].delete_records(halves).values():
            deleted.result()
        if ottla(SOURCE, "produce", topic, *reading, data=printed) is None:
            refused.add((topic, SOURCE))
    extended, imported = read(SOURCE, cases, 3), read(TARGET, cases, 4)
    for topic, records in originals.items():
        added = sorted(record for place, record in extended[topic].items() if place not in records)
        assert added == ([] if (topic, SOURCE) in refused else sorted(records.values())), (topic, [one for one in added if one not in records.values()][:1])
        expected = [] if (topic, TARGET) in refused else decoded(SOURCE, topic, cases[topic], records)
        found = decoded(TARGET, topic, cases[topic], imported[topic])
        assert len(found) == len(expected) and all(one in found for one in expected), topic
        assert topic.startswith("java") or all(zlib.crc32(key) % 4 == index for index, key, *_ in imported[topic].values()), topic
    print(f"seed {seed}: {len(cases)} topics, {len(refused)} refusals")
    assert len(refused) <= 0.05 * len(cases)


# The same schema has another id in each cluster.
for number in range(3):
    registry(TARGET).register_schema(f"other-{number}", sr.Schema(json.dumps({"type": "fixed", "name": "F", "size": number + 1}), "AVRO"))
for each in SEEDS:
    check(each)
