//! The lossless format of exports and backups: a line of JSON for each record.
//!
//! ```text
//! {"ottla":1,"partition":0,"offset":7,"timestamp":1767225600000,"key":"a","value":{"base64":"AAE="},"headers":[["trace",null]]}
//! ```
//! Bytes are a string if they are UTF-8, and `{"base64":…}` otherwise. `ottla` is the version of the format.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::{ConsumerRecord, Record, RecordHeader};
use serde_json::{Value as Json, json};

use crate::{Error, Result};

/// Returns a record's line, without a line break.
pub fn line(record: &ConsumerRecord) -> String {
    fields(record).to_string()
}

/// Returns a record's line as an object, to which more fields can be added.
pub fn fields(record: &ConsumerRecord) -> Json {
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
pub fn is_line(json: &str) -> bool {
    json.contains("\"ottla\"")
        && serde_json::from_str::<Json>(json)
            .is_ok_and(|line| line["ottla"].is_number() && line["offset"].is_number())
}

/// The offset that a line's record had.
pub fn offset(json: &str) -> Option<i64> {
    serde_json::from_str::<Json>(json).ok()?["offset"].as_i64()
}

/// Parses a line into a record for `topic`, with its partition and timestamp.
///
/// # Errors
/// The line is not of this format.
pub fn parse(topic: &str, json: &str) -> Result<Record> {
    record_of(topic, &serde_json::from_str(json).map_err(|error| Error::invalid(error.to_string()))?)
}

/// Like [`parse`], for a line that is parsed already.
///
/// # Errors
/// Those of [`parse`].
pub fn record_of(topic: &str, line: &Json) -> Result<Record> {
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
        let partition = line["partition"].as_i64()?.try_into().ok()?;
        (line["ottla"] == 1).then(|| record.partition(partition))
    };
    record().ok_or_else(|| Error::invalid("it is not a record of an export of version 1"))
}
