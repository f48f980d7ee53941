//! Encodes and decodes the records of the console tools with the schema registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use client::{ConsumerRecord, Record};
use formats::codec::wire_format::{Written, parse_frame};
use formats::schema_id::Part;
use formats::{Definition, Kind, RegisteredSchema, RegistryClient, SchemaChoice};

use crate::failure::{Failure, Result, failed};

/// The format of one of Confluent's reader or formatter classes.
pub(crate) fn format_of(class: &str) -> Option<Kind> {
    match class.rsplit('.').next()?.split_once("Message")?.0 {
        "Avro" => Some(Kind::Avro),
        "JsonSchema" => Some(Kind::Json),
        "Protobuf" => Some(Kind::Protobuf),
        _ => None,
    }
}

/// The registry and the tool's `--property` settings.
#[derive(Clone, Debug)]
pub(crate) struct Schemas {
    client: RegistryClient,
    properties: BTreeMap<String, String>,
}

impl Schemas {
    pub(crate) fn new(properties: &[(String, String)]) -> Result<Self> {
        let mut properties: BTreeMap<_, _> = properties.iter().cloned().collect();
        properties
            .entry("schema.registry.url".to_owned())
            .or_insert_with(|| "http://127.0.0.1:8081".to_owned());
        Ok(Self { client: RegistryClient::from_properties(&properties)?, properties })
    }

    fn has_value(&self, name: &str, value: &str) -> bool {
        self.properties.get(name).is_some_and(|given| given.trim().eq_ignore_ascii_case(value))
    }

    /// Returns a copy of the record with its key and value decoded to JSON text. A part that is not printed, or that
    /// has a deserializer of its own, stays as it is.
    pub(crate) fn decode(&self, record: &ConsumerRecord) -> Result<ConsumerRecord> {
        let mut record = record.clone();
        for (part, data, deserializer, is_printed) in [
            (Part::Key, &mut record.key, "key.deserializer", self.has_value("print.key", "true")),
            (Part::Value, &mut record.value, "value.deserializer", !self.has_value("print.value", "false")),
        ] {
            let Some(bytes) =
                data.as_mut().filter(|_| is_printed && !self.properties.contains_key(deserializer))
            else {
                continue;
            };

            let header = part.consumed_header(&record.headers);
            if let Err(error) = parse_frame(bytes, header.as_deref()) {
                return failed(format!("{error}; set --property {deserializer}=CLASS for other formats"));
            }
            let written = Written::look_up(&self.client, bytes, header.as_deref())?;
            let mut text = formats::text::decode(&written.schema, written.payload)?;
            if self.has_value("print.schema.ids", "true") {
                text += &format!(
                    "{}{}",
                    self.properties.get("schema.id.separator").map_or("\t", String::as_str),
                    written.id
                );
            }
            *bytes = text.into();
        }
        Ok(record)
    }

    pub(crate) fn encoder(&self, kind: Kind, topic: &str) -> Result<Encoder> {
        let key = match self.properties.get("key.serializer") {
            None if self.has_value("parse.key", "true") => Some(self.writer(kind, topic, "key")?),
            Some(class) if !class.ends_with("StringSerializer") => {
                return failed(format!("key.serializer={class} is not supported; StringSerializer is."));
            }
            _ => None,
        };
        Ok(Encoder([key, Some(self.writer(kind, topic, "value")?)]))
    }

    /// Looks up or registers the schema with which `part`, the key or the value, is written.
    fn writer(&self, kind: Kind, topic: &str, part: &str) -> Result<Arc<RegisteredSchema>> {
        let get = |name: &str| self.properties.get(&format!("{part}.{name}"));
        let invalid =
            |name: &str, error: &dyn std::fmt::Display| Failure::Error(format!("{part}.{name}: {error}"));
        if get("subject.name.strategy").is_some_and(|class| !class.ends_with("TopicNameStrategy")) {
            return Err(invalid("subject.name.strategy", &"only TopicNameStrategy is supported"));
        }

        let file = get("schema.file")
            .map(crate::configuration::read_text)
            .transpose()
            .map_err(|error| invalid("schema.file", &error))?;
        let references = serde_json::from_str(get("refs").map_or("[]", String::as_str))
            .map_err(|error| invalid("refs", &error))?;
        let definition =
            file.or(get("schema").cloned()).map(|schema| Definition { kind, schema, references });

        let choice = match (get("schema.id"), definition) {
            (Some(id), _) => SchemaChoice::Id(id.parse().map_err(|error| invalid("schema.id", &error))?),
            _ if self.has_value("use.latest.version", "true") => SchemaChoice::Latest,
            (_, Some(definition))
                if self.has_value("auto.register", "false")
                    || self.has_value("auto.register.schemas", "false") =>
            {
                SchemaChoice::Lookup(definition)
            }
            (_, Some(definition)) => SchemaChoice::Register(definition),
            _ => {
                return failed(format!(
                    "Give the schema with --property {part}.schema, {part}.schema.file or {part}.schema.id."
                ));
            }
        };
        Ok(self.client.resolve(&format!("{topic}-{part}"), &choice)?)
    }
}

/// The schemas of keys and of values. A part without a schema stays text.
#[derive(Default)]
pub(crate) struct Encoder([Option<Arc<RegisteredSchema>>; 2]);

impl Encoder {
    pub(crate) fn encode(&self, mut record: Record) -> Result<Record> {
        let parts: [&mut Option<Bytes>; 2] = [&mut record.key, &mut record.value];
        for (part, schema) in parts.into_iter().zip(&self.0) {
            if let (Some(bytes), Some(schema)) = (part, schema) {
                let text = std::str::from_utf8(bytes)
                    .or_else(|_| failed("a line of the input is not valid UTF-8; save the input as UTF-8"))?;
                *bytes = formats::text::encode(schema, text)?;
            }
        }
        Ok(record)
    }
}
