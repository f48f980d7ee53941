//! The lossless format of exports: a line of JSON for each record.
//!
//! ```text
//! {"ottla":1,"partition":0,"offset":7,"timestamp":1767225600000,"key":"a","value":{"base64":"AAE="},"headers":[["trace",null]]}
//! ```
//! Bytes are a string if they are UTF-8, and `{"base64":…}` otherwise. `ottla` is the version of the format.
//! An [`Export`] adds the topic's number of `partitions`, and `key_schema` and `value_schema`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::{ConsumerRecord, Record, RecordHeader};
use serde_json::{Value as Json, json};

use super::Scan;
use super::frame::Frame;
use super::portable_schemas::Exporter;
use crate::{Error, Result, Session};

/// Writes the records of a scan with all that another cluster needs to import them.
pub struct Export {
    schemas: Exporter,
    warning: Option<String>,
}

impl Export {
    /// Starts a file.
    pub fn new(session: &Session) -> Self {
        Self { schemas: Exporter::new(session), warning: None }
    }

    /// Returns a record's line, without its end.
    ///
    /// # Errors
    /// The registry has become unavailable.
    pub fn line(&mut self, scan: &mut Scan, record: &ConsumerRecord) -> Result<String> {
        let mut line = fields(record);
        line["partitions"] = scan.partition_count.into();
        for is_key in [true, false].into_iter().filter(|is_key| Frame::of(record, *is_key).is_some()) {
            let Some(decoded) = scan.decoder().decode_start(record, is_key, 0) else { continue };
            decoded.schema.iter().try_for_each(|typed| self.schemas.add(&mut line, record, is_key, typed))?;
            self.warning = self.warning.take().or(decoded.error);
        }
        Ok(line.to_string())
    }

    /// Why the file lacks a schema.
    pub fn warning(&self) -> Option<String> {
        self.warning
            .as_ref()
            .map(|reason| format!("Some records were exported without their schema. {reason}"))
    }
}

/// Returns a record's line, without its end.
pub fn line(record: &ConsumerRecord) -> String {
    fields(record).to_string()
}

fn fields(record: &ConsumerRecord) -> Json {
    let field = |bytes: Option<&Bytes>| {
        bytes.map(|bytes| {
            std::str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64.encode(bytes)}), Json::from)
        })
    };
    let headers: Json = record
        .headers
        .iter()
        .map(|header| json!([field(Some(&header.key)), field(header.value.as_ref())]))
        .collect();
    json!({
        "ottla": 1, "partition": record.partition.0, "offset": record.offset.0, "timestamp": record.timestamp,
        "key": field(record.key.as_ref()), "value": field(record.value.as_ref()), "headers": headers,
    })
}

/// Whether a JSON value is a record of an export.
pub(super) fn is_line(json: &str) -> bool {
    json.contains("\"ottla\"")
        && serde_json::from_str::<Json>(json)
            .is_ok_and(|line| line["ottla"].is_number() && line["offset"].is_number())
}

/// The offset that a line's record had.
pub(crate) fn offset(json: &str) -> Option<i64> {
    serde_json::from_str::<Json>(json).ok()?["offset"].as_i64()
}

/// Parses a line into a record for `topic`, with its partition and timestamp.
pub(crate) fn parse(topic: &str, json: &str) -> Result<Record> {
    record_of(topic, &serde_json::from_str(json).map_err(|error| Error::invalid(error.to_string()))?)
}

pub(super) fn record_of(topic: &str, line: &Json) -> Result<Record> {
    let field = |field: &Json| match field {
        Json::Null => Some(None),
        Json::String(text) => Some(Some(Bytes::from(text.clone()))),
        other => Some(Some(BASE64.decode(other["base64"].as_str()?).ok()?.into())),
    };
    let record = || {
        let headers = line["headers"]
            .as_array()?
            .iter()
            .map(|pair| Some(RecordHeader { key: field(&pair[0])??, value: field(&pair[1])? }));
        let record = Record {
            key: field(line.get("key")?)?,
            value: field(line.get("value")?)?,
            headers: headers.collect::<Option<_>>()?,
            timestamp: Some(line["timestamp"].as_i64()?).filter(|timestamp| *timestamp >= 0),
            ..Record::new(topic)
        };
        Some(record.partition(line["partition"].as_i64()?.try_into().ok()?)).filter(|_| line["ottla"] == 1)
    };
    record().ok_or_else(|| Error::invalid("it is not a record of an export of version 1"))
}
