//! Whole records in the JSON of other tools.
//!
//! ```text
//! kcat -J    {"topic":"t","partition":0,"offset":7,"ts":1,"headers":["a","b"],"key":"k","payload":"v"}
//! rpk        {"topic":"t","key":"k","value":"v","headers":[{"key":"a","value":"b"}],"timestamp":1,"partition":0,"offset":7}
//! by hand    {"key":"k","value":{"id":1},"headers":{"a":"b"}}
//! ```
//! The strings of a consumed record, which has an offset, are its bytes. All else is encoded for the topic.

use std::borrow::Cow;

use bytes::Bytes;
use client::{Record, RecordHeader};
use serde_json::Value as Json;

use crate::records::Destination;
use crate::{Error, Result};

/// Whether a text is a record as kcat or rpk print it.
pub(super) fn is_line(text: &str) -> bool {
    text.starts_with(r#"{"topic":"#)
        && serde_json::from_str::<Json>(text).is_ok_and(|line| {
            [["ts", "payload"], ["timestamp", "value"]].iter().any(|[time, value]| {
                line.get(value).is_some()
                    && ["partition", "offset", time].iter().all(|name| line[name].is_number())
            })
        })
}

/// Parses one line into a record for the destination.
pub(super) fn parse(destination: &mut Destination<'_>, line: &[u8]) -> Result<Record> {
    let invalid = || Error::invalid("it is not a record with a key, a value and headers");
    // kcat puts binary data into strings unescaped. Latin-1 carries each byte through the parser.
    let utf8 = std::str::from_utf8(line).ok();
    let text = utf8.map_or_else(|| line.iter().copied().map(char::from).collect(), Cow::Borrowed);
    let bytes_of = |text: &str| match utf8 {
        Some(_) => Bytes::copy_from_slice(text.as_bytes()),
        None => text.chars().map(|letter| letter as u8).collect(),
    };

    let members = formats::codec::json::members(&text).map_err(|_| invalid())?;
    let raw = |name: &str| members.iter().find(|(own, _)| own == name).map(|(_, raw)| raw.get());
    if let Some(error) = raw("key_error").or(raw("payload_error")) {
        return Err(Error::invalid(format!("kcat could not decode the record: {error}")));
    }
    let is_consumed = raw("offset").is_some();
    let value = raw("payload").or(raw("value"));
    // Only rpk leaves out a null value. Elsewhere, a misspelled name must not delete a key.
    if value.is_none() && !is_consumed {
        return Err(invalid());
    }

    let mut record = Record::new(destination.topic.clone());
    record.partition = raw("partition").and_then(|index| index.parse::<i32>().ok()).map(Into::into);
    record.timestamp =
        raw("ts").or(raw("timestamp")).and_then(|time| time.parse().ok()).filter(|time| *time >= 0);
    let headers: Json = serde_json::from_str(raw("headers").unwrap_or("null")).map_err(|_| invalid())?;
    for (name, value) in header_pairs(&headers).ok_or_else(invalid)? {
        let value = if value.is_null() { None } else { Some(value.as_str().ok_or_else(invalid)?) };
        record.headers.push(RecordHeader { key: bytes_of(name), value: value.map(bytes_of) });
    }

    for (is_key, json) in [(true, raw("key")), (false, value)] {
        let Some(json) = json.filter(|json| *json != "null") else { continue };
        let string = serde_json::from_str::<String>(json).ok();
        let bytes = bytes_of(string.as_deref().unwrap_or(json));
        let is_decoded =
            string.is_none() || raw(if is_key { "key_schema_id" } else { "value_schema_id" }).is_some();

        // A string is taken as the record's bytes only if the record was consumed, the tool has not decoded it, and
        // the user has chosen no encoding.
        if is_decoded || !is_consumed || !destination.options.choices[usize::from(!is_key)].is_open() {
            destination.encode(is_key, &bytes, Default::default())?.put(&mut record, is_key);
        } else if is_key {
            record.key = Some(bytes);
        } else {
            record.value = Some(bytes);
        }
    }
    Ok(record)
}

fn header_pairs(headers: &Json) -> Option<Vec<(&str, &Json)>> {
    match headers {
        Json::Null => Some(Vec::new()),
        Json::Object(members) => Some(members.iter().map(|(name, value)| (name.as_str(), value)).collect()),
        Json::Array(items) if items.iter().all(Json::is_object) => {
            items.iter().map(|header| Some((header["key"].as_str()?, &header["value"]))).collect()
        }
        Json::Array(items) => items.chunks(2).map(|pair| Some((pair[0].as_str()?, pair.get(1)?))).collect(),
        _ => None,
    }
}
