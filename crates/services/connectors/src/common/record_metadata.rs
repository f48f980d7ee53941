//! The companion object with the metadata that the objects of values, keys and headers cannot express. Each record has
//! a line of JSON:
//!
//! ```text
//! {"timestamp":1767225600000,"binary_key":true,"binary_headers":[0]}
//! ```
//! The last two members are optional. These members tell bytes from text, because JSON has both as strings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::converter::RAW_HEADER;
use connect::data::Headers;
use connect::{ConnectRecord, Error, Result, Schema, SchemaAndValue, Value};
use serde_json::json;

/// Returns the line for a record that is stored with these headers.
pub(crate) fn line(record: &ConnectRecord, headers: &Headers) -> String {
    let is_binary = |data: &SchemaAndValue| matches!(data.value, Value::Bytes(_));
    let mut line = json!({"timestamp": record.timestamp});
    if is_binary(&record.key) {
        line["binary_key"] = true.into();
    }
    let binary = headers.iter().enumerate().filter(|(_, header)| is_binary(&header.value));
    let indexes: Vec<_> = binary.map(|(index, _)| index).collect();
    if !indexes.is_empty() {
        line["binary_headers"] = indexes.into();
    }
    format!("{line}\n")
}

/// A parsed line, or null for a record that has none.
pub(crate) struct RecordMetadata(pub(crate) Value);

impl RecordMetadata {
    pub(crate) fn timestamp(&self) -> Option<i64> {
        self.0.field("timestamp")?.as_i64().filter(|timestamp| *timestamp >= 0)
    }

    pub(crate) fn key(&self, stored: SchemaAndValue) -> Result<SchemaAndValue> {
        match &stored.value {
            Value::String(text) if self.0.field("binary_key").is_some() => {
                Ok(SchemaAndValue::new(Schema::bytes(), decode(text)?))
            }
            _ => Ok(stored),
        }
    }

    pub(crate) fn header(&self, index: usize, stored: Value) -> Result<SchemaAndValue> {
        let is_binary = matches!(self.0.field("binary_headers"), Some(Value::Array(binary)) if binary.contains(&Value::Int64(index as i64)));
        let bytes = match &stored {
            Value::String(text) if is_binary => decode(text)?,
            Value::Bytes(_) => stored,
            _ => return Ok(SchemaAndValue::schemaless(stored)),
        };
        Ok(SchemaAndValue::new(Schema::bytes().named(RAW_HEADER), bytes))
    }
}

fn decode(text: &str) -> Result<Value> {
    STANDARD.decode(text).map(Value::from).map_err(|_| Error::data("a binary key or header is not Base64"))
}
