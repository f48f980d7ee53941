"""Reads a topic to its end with confluent-kafka's deserializer for the type of its schema."""
import base64
import json
import sys

from confluent_kafka import Consumer, KafkaError
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
    timestamp_pb2,
)

bootstrap, url, topic = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
subject = f"{topic}-value"
kind = registry.get_latest_version(subject).schema.schema_type


def protobuf_deserializer():
    """An application has a generated class. Here it is built from the registry's descriptor."""
    from confluent_kafka.schema_registry.confluent.types import decimal_pb2

    assert decimal_pb2.DESCRIPTOR and timestamp_pb2.DESCRIPTOR
    serialized = SchemaRegistryClient({"url": url}).get_latest_version(subject, fmt="serialized").schema.schema_str
    file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(serialized))
    file.name = "value.proto"
    added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
    message = message_factory.GetMessageClass(added.message_types_by_name[file.message_type[0].name])
    read = ProtobufDeserializer(message, schema_registry_client=SchemaRegistryClient({"url": url}))
    return lambda value, context: json_format.MessageToDict(read(value, context), preserving_proto_field_name=True)


if kind == "PROTOBUF":
    deserialize = protobuf_deserializer()
elif kind == "JSON":
    deserialize = JSONDeserializer(None, schema_registry_client=registry)
else:
    deserialize = AvroDeserializer(registry)

consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": f"consume-{topic}", "auto.offset.reset": "earliest", "enable.partition.eof": True})
unfinished = set(consumer.list_topics(topic).topics[topic].partitions)
consumer.subscribe([topic])
while unfinished:
    record = consumer.poll(60)
    if record is None:
        sys.exit(f"partitions {unfinished} were not read to their end")
    if record.error() is None:
        print(json.dumps(deserialize(record.value(), SerializationContext(topic, MessageField.VALUE)), default=str))
    elif record.error().code() == KafkaError._PARTITION_EOF:
        unfinished.discard(record.partition())
    else:
        sys.exit(str(record.error()))
consumer.close()
