//! Reads the records that a capture has stored, in the format of its converters, and makes the deletes of their rows.
//!
//! Invariant: two keys of one kind that differ in their bytes belong to different rows.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use client::ConsumerRecord;
use formats::RegistryClient;
use formats::captured::{SCHEMA_HEADER, SchemaEntry};
use formats::codec::json::{members, write_text};
use formats::codec::wire_format::Written;
use formats::data::types::SqlType;
use formats::data::value::Value;
use formats::schema_id::Part;

use crate::converter::json::Encoding;
use crate::converter::schema_header::SchemaReference;
use crate::error::{Error, Result};
use crate::worker::converter_choice::{ConverterChoice, has_schema_headers};
use crate::worker::format_detection::registry_frame;
use crate::worker::task::Task;

/// The fields that tell a change event from a row.
const EVENT_FIELDS: [&str; 4] = ["before", "after", "op", "source"];

/// The schema and the encoding of a key, as a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyKind(u64);

impl KeyKind {
    /// Returns `None` for a record without a key, and for one whose key was rewritten.
    pub(super) fn of(record: &ConsumerRecord) -> Option<Self> {
        let key = record.key.as_ref()?;
        let header = record.headers.last(SCHEMA_HEADER).flatten();
        let mut hasher = DefaultHasher::new();
        if let Some(entry) = header.as_ref().and_then(|header| SchemaEntry::find(header, Part::Key)) {
            if entry.checksum != crc_fast::crc32_iscsi(key) {
                return None;
            }
            (entry.hash, entry.is_text).hash(&mut hasher);
        } else if let Some(frame) = registry_frame(key, None) {
            frame.id.hash(&mut hasher);
        } else if let Ok(text) = std::str::from_utf8(key) {
            hash_text_shape(text, &mut hasher);
        }
        Some(Self(hasher.finish()))
    }
}

/// Hashes the schema that `JsonConverter` has put into a key, or else the names and JSON types of its fields.
fn hash_text_shape(text: &str, hasher: &mut DefaultHasher) {
    let json_type = |raw: &str| raw.bytes().next().filter(|byte| b"\"{[".contains(byte));
    match members(text) {
        Ok(parts) if let Some((schema, _)) = schema_and_payload(text) => (parts.len(), schema).hash(hasher),
        Ok(parts) => parts.iter().for_each(|(name, raw)| (name, json_type(raw.get())).hash(hasher)),
        // `StringConverter` writes a struct with that prefix.
        Err(_) => (json_type(text), text.starts_with("Struct{")).hash(hasher),
    }
}

/// Splits the envelope of `JsonConverter`.
fn schema_and_payload(text: &str) -> Option<(&str, &str)> {
    match &members(text).ok()?[..] {
        [(first, schema), (second, payload)] if first == "schema" && second == "payload" => {
            Some((schema.get(), payload.get()))
        }
        _ => None,
    }
}

/// What the last record of a stale key is.
#[derive(Debug, PartialEq)]
pub(super) enum Stored {
    /// A change event with a row. This is the value of the row's delete event.
    Event(Bytes),
    /// A delete event that no tombstone has followed.
    Delete,
    /// What a transform has made of an event. Only a tombstone deletes such a row.
    Row,
    /// A record that the connector has not written.
    Foreign,
}

pub(super) struct StoredEvents {
    /// The client of the value converter's schema registry, if that converter uses one.
    registry: Option<RegistryClient>,
    has_value_headers: bool,
    has_transforms: bool,
}

impl StoredEvents {
    pub(super) fn of(task: &Task) -> Result<Self> {
        let worker = &*task.setup.worker;
        let values = ConverterChoice::of_connector(worker, &task.config, "value");
        let uses_registry =
            ["AvroConverter", "ProtobufConverter", "JsonSchemaConverter"].iter().any(|name| values.is(name));
        let registry = uses_registry.then(|| RegistryClient::from_properties(&values.settings)).transpose();
        Ok(Self {
            registry: registry.map_err(|error| Error::config(error.to_string()))?,
            has_value_headers: has_schema_headers(worker, &task.config)
                && values.schemaless_encoding().is_some(),
            has_transforms: !task.chain.is_empty(),
        })
    }

    pub(super) fn read(&self, record: &ConsumerRecord, now_ms: i64) -> Result<Stored> {
        let Some(value) = &record.value else { return Ok(Stored::Foreign) };
        let stored = match (&self.registry, registry_frame(value, None)) {
            (Some(registry), Some(_)) => read_registered(registry, value, now_ms)?,
            (Some(_), None) => Stored::Foreign,
            (None, _) if self.has_value_headers && !has_own_header(record, value) => Stored::Foreign,
            (None, _) => std::str::from_utf8(value).map_or(Stored::Row, |text| read_json(text, now_ms)),
        };
        Ok(if stored == Stored::Row && !self.has_transforms { Stored::Foreign } else { stored })
    }
}

fn reference(record: &ConsumerRecord, part: Part) -> Option<SchemaReference> {
    SchemaReference::find(&record.headers.last(SCHEMA_HEADER)??, part)
}

fn has_own_header(record: &ConsumerRecord, value: &[u8]) -> bool {
    reference(record, Part::Value).is_some_and(|reference| reference.describes(value))
}

/// Returns the schema header for a record's delete event, or for its tombstone. It is empty if the record has none.
pub(super) fn schema_header(record: &ConsumerRecord, event: Option<&Bytes>) -> String {
    let mut header = String::new();
    if let Some(key) = reference(record, Part::Key) {
        key.append_to(&mut header, Part::Key);
    }
    let stored = record.headers.last(SCHEMA_HEADER).flatten().unwrap_or_default();
    if let Some(event) = event
        && let Some(entry) = SchemaEntry::find(&stored, Part::Value)
        && let Some(value) = reference(record, Part::Value)
    {
        let encoding = Encoding { text: entry.is_text, defaults: false };
        SchemaReference::new(value.hash, encoding, event).append_to(&mut header, Part::Value);
    }
    header
}

/// Returns the value of a time field of a delete event, which does not come from the stored event. Returns `None` for
/// other fields.
fn time_field(name: &str, now_ms: i64) -> Option<i64> {
    match name {
        "ts_ms" => Some(now_ms),
        "ts_us" => Some(now_ms.saturating_mul(1000)),
        "ts_ns" => Some(now_ms.saturating_mul(1_000_000)),
        _ => None,
    }
}

/// Classifies a stored JSON value, and makes the delete event if it is a change event with a row.
fn read_json(text: &str, now_ms: i64) -> Stored {
    let (schema, payload) = schema_and_payload(text).unzip();
    let Ok(parts) = members(payload.unwrap_or(text)) else { return Stored::Row };
    let field = |wanted: &str| parts.iter().find(|(name, _)| name == wanted).map(|(_, raw)| raw.get());
    let [Some(_), Some(row), Some(_), Some(_)] = EVENT_FIELDS.map(field) else { return Stored::Row };
    if row == "null" {
        return Stored::Delete;
    }

    let mut event = String::new();
    for (name, stored) in &parts {
        event.push(if event.is_empty() { '{' } else { ',' });
        write_text(&mut event, name);
        event.push(':');
        match &**name {
            "before" => event += row,
            "after" | "transaction" => event += "null",
            "op" => event += "\"d\"",
            name if let Some(time) = time_field(name, now_ms) => event += &time.to_string(),
            _ => event += stored.get(),
        }
    }
    event.push('}');

    if let Some(schema) = schema {
        event = format!(r#"{{"schema":{schema},"payload":{event}}}"#);
    }
    Stored::Event(event.into())
}

/// Like [`read_json`], for a value with a schema registry's id. The delete event has the stored event's schema id, so
/// nothing is registered.
fn read_registered(registry: &RegistryClient, value: &Bytes, now_ms: i64) -> Result<Stored> {
    let written = match Written::look_up(registry, value, None) {
        Ok(written) => written,
        Err(error @ formats::Error::Unavailable(_)) => return Err(Error::retriable(error.to_string())),
        Err(_) => return Ok(Stored::Foreign),
    };

    let codec = &written.schema.codec;

    // The payload of a JSON Schema is JSON text, so it is handled as such, and the id is put in front again.
    if written.schema.definition.kind == formats::Kind::Json {
        let Ok(text) = std::str::from_utf8(&written.payload) else { return Ok(Stored::Foreign) };
        return Ok(match read_json(text, now_ms) {
            Stored::Event(event) => Stored::Event([&written.id.to_bytes()[..], &event].concat().into()),
            other => other,
        });
    }

    let Ok((event, kind)) = codec.read_record(written.payload.clone()) else { return Ok(Stored::Foreign) };
    let (Value::Struct(values), SqlType::Struct(fields)) = (&event, &kind) else { return Ok(Stored::Row) };
    let field = |wanted: &str| values.get(fields.iter().position(|field| field.name == wanted)?);

    // A value without the fields `before`, `after`, `op` and `source` is no change event. `row` is the field `after`,
    // which is null in a delete event.
    let [Some(_), Some(row), Some(_), Some(_)] = EVENT_FIELDS.map(field) else { return Ok(Stored::Row) };
    if row.is_null() {
        return Ok(Stored::Delete);
    }

    // The delete event has the row as its `before`, and the current time in its `ts_*` fields. Other fields, such as
    // `source`, are copied.
    let deleted = fields.iter().zip(values.iter()).map(|(field, stored)| match &*field.name {
        "before" => row.clone(),
        "after" | "transaction" => Value::Null,
        "op" => Value::text("d"),
        name => time_field(name, now_ms).map_or_else(|| stored.clone(), Value::Bigint),
    });
    let event = codec.write_record(written.schema.id, &Value::Struct(deleted.collect()), &kind);
    Ok(event.map_or(Stored::Foreign, Stored::Event))
}
