"""confluent-kafka's serialisers for Avro, JSON Schema and Protobuf against a schema registry: each writes records, and reads them back.

    tests/clients/schemas/program.py BOOTSTRAP REGISTRY_URL
"""
import sys
import uuid
from collections.abc import Callable
from typing import TypeVar

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

AVRO = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"]}]}'
JSON = '{"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}, "note": {"type": "string"}}, "required": ["id"]}'

T = TypeVar("T")
Write = Callable[[T, SerializationContext], bytes | None]
Read = Callable[[bytes, SerializationContext], T | None]


def round_trip(bootstrap: str, name: str, write: Write[T], read: Read[T], values: list[T]) -> str:
    """Writes the values to a new topic and reads them; gives its name."""
    topic = f"{name}-{uuid.uuid4().hex[:8]}"
    context = SerializationContext(topic, MessageField.VALUE)
    producer = Producer({"bootstrap.servers": bootstrap})
    for value in values:
        producer.produce(topic, write(value, context))
    producer.flush(30)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    found: list[T | None] = []
    while len(found) < len(values):
        message = consumer.poll(30)
        if message is None or message.error():
            sys.exit(f"{name}: {message and message.error()}")
        found.append(read(message.value() or b"", context))
    consumer.close()
    if found != values:
        sys.exit(f"{name}: wrote {values}, read {found}")
    print(f"{name}: {len(found)} records went round")
    return topic


def main(bootstrap: str, url: str) -> None:
    """All three formats, and what else the client does with a registry."""
    registry = SchemaRegistryClient({"url": url})
    orders = [{"id": 1, "note": "a"}, {"id": 2, "note": "b"}]
    topic = round_trip(bootstrap, "avro", AvroSerializer(registry, AVRO), AvroDeserializer(registry), orders)
    round_trip(bootstrap, "json", JSONSerializer(JSON, registry), JSONDeserializer(JSON, schema_registry_client=registry), orders)
    file = descriptor_pb2.FileDescriptorProto(name="note.proto", syntax="proto3")
    field = descriptor_pb2.FieldDescriptorProto
    file.message_type.add(name="Note").field.add(name="value", number=1, type=field.TYPE_STRING, label=field.LABEL_OPTIONAL)
    kind = message_factory.GetMessageClass(descriptor_pool.Default().AddSerializedFile(file.SerializeToString()).message_types_by_name["Note"])
    values = [kind(value="a"), kind(value="b")]
    config = {"use.deprecated.format": False}
    round_trip(bootstrap, "protobuf", ProtobufSerializer(kind, registry, config), ProtobufDeserializer(kind, config), values)

    for latest_only in (False, True):
        fixed = {"auto.register.schemas": False, "use.latest.version": latest_only}
        other = SchemaRegistryClient({"url": url})
        for name, first, second, value in (
            ("avro", AvroSerializer(registry, AVRO), AvroSerializer(other, AVRO, conf=fixed), orders[0]),
            ("json", JSONSerializer(JSON, registry), JSONSerializer(JSON, other, conf=fixed), orders[0]),
            ("protobuf", ProtobufSerializer(kind, registry, config), ProtobufSerializer(kind, other, config | fixed), values[0]),
        ):
            context = SerializationContext(f"{name}-{uuid.uuid4().hex}", MessageField.VALUE)
            assert first(value, context) == second(value, context), name
    print("serializers find their schemas with auto.register.schemas=false")

    subject = topic + "-value"
    latest = registry.get_latest_version(subject)
    assert latest.version == 1 and latest.schema_id and registry.get_schema(latest.schema_id).schema_str, latest
    narrower = Schema('{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}', "AVRO")
    assert not registry.test_compatibility(subject, narrower)
    try:
        registry.register_schema(subject, narrower)
        sys.exit("an incompatible schema was taken")
    except SchemaRegistryError as error:
        assert error.http_status_code == 409, error
    assert registry.set_compatibility(subject, "NONE") and registry.register_schema(subject, narrower) != latest.schema_id
    assert registry.get_versions(subject) == [1, 2] and registry.delete_subject(subject) == [1, 2]
    print("registry: versions, levels and deletion are right")


if __name__ == "__main__":
    main(*sys.argv[1:])
