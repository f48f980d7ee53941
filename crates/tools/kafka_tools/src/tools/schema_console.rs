//! `kafka-avro-console-producer`, `kafka-avro-console-consumer` and their siblings for Protobuf and JSON Schema.

#[cfg(feature = "services")]
mod registry;
#[cfg(not(feature = "services"))]
#[path = "schema_console/without_services.rs"]
mod registry;

use super::{Tool, console_consumer, console_producer};
pub(super) use registry::{Encoder, Schemas, format_of};

/// The names of the tools in this module.
pub(super) const NAMES: [&str; 6] = [
    AVRO_CONSUMER.name,
    JSON_CONSUMER.name,
    PROTOBUF_CONSUMER.name,
    AVRO_PRODUCER.name,
    JSON_PRODUCER.name,
    PROTOBUF_PRODUCER.name,
];

pub(super) const AVRO_CONSUMER: Tool = Tool {
    name: "kafka-avro-console-consumer",
    about: "Prints records with registered schemas as JSON.",
    run: |arguments, console| {
        console_consumer::run(&arguments.or("formatter", "AvroMessageFormatter"), console)
    },
    ..console_consumer::TOOL
};
pub(super) const JSON_CONSUMER: Tool = Tool { name: "kafka-json-schema-console-consumer", ..AVRO_CONSUMER };
pub(super) const PROTOBUF_CONSUMER: Tool = Tool { name: "kafka-protobuf-console-consumer", ..AVRO_CONSUMER };
pub(super) const AVRO_PRODUCER: Tool = Tool {
    name: "kafka-avro-console-producer",
    about: "Writes lines of JSON as records with the schema of --property value.schema.",
    run: |arguments, console| {
        console_producer::run(&arguments.or("line-reader", "AvroMessageReader"), console)
    },
    ..console_producer::TOOL
};
pub(super) const JSON_PRODUCER: Tool = Tool {
    name: "kafka-json-schema-console-producer",
    run: |arguments, console| {
        console_producer::run(&arguments.or("line-reader", "JsonSchemaMessageReader"), console)
    },
    ..AVRO_PRODUCER
};
pub(super) const PROTOBUF_PRODUCER: Tool = Tool {
    name: "kafka-protobuf-console-producer",
    run: |arguments, console| {
        console_producer::run(&arguments.or("line-reader", "ProtobufMessageReader"), console)
    },
    ..AVRO_PRODUCER
};
