//! A decoded record as a line of JSON, which `consume -o json` prints and `produce` reads.

use std::fmt::Write;

use client::ConsumerRecord;
use serde_json::{Value as Json, json};

use super::decode::header_value;
use super::frame::part_name;
use super::{Decoded, Decoder, Format, Parts};

/// Replaces the line breaks of JSON by spaces. This is safe, because valid JSON has none inside a string.
pub(super) fn on_one_line(json: &str) -> String {
    json.trim().replace(['\n', '\r'], " ")
}

/// Returns a record's line, without a line break. A key or value that is JSON is embedded with all its digits.
pub fn line(decoder: &mut Decoder, record: &ConsumerRecord) -> String {
    let mut encodings = String::new();
    let [key, value] = [true, false].map(|is_key| {
        let Some(found) = decoder.decode(record, is_key) else { return "null".to_owned() };

        // If decoding has replaced bytes that are not UTF-8, the data is printed in hexadecimal instead.
        let exact = record.part(is_key).filter(|_| found.is_lossy());
        let found = exact.map_or(found, |bytes| Decoded::new(Format::Hex, hex::encode(bytes)));

        let mut add =
            |name: &str, value: Json| _ = write!(encodings, r#","{}_{name}":{value}"#, part_name(is_key));
        add("format", found.decoder.into());
        if let Some(id) = found.schema_id {
            add("schema_id", id.into());
        }
        if let Some(name) = found.schema.as_ref().and_then(|typed| typed.name()) {
            add("type", name.into());
        }

        if !found.is_json() {
            return Json::from(found.text).to_string();
        }
        let embedded = on_one_line(&found.text);

        // The exact text is added if embedding has changed it, or if the JSON `null` would read as an absent key or
        // value.
        if embedded != found.text || embedded == "null" {
            add("text", found.text.into());
        }
        embedded
    });

    if let Some((key, window)) = decoder.windowed_key(record) {
        let window = json!({"key": key.text, "start": window.start, "end": window.end});
        _ = write!(encodings, r#","window":{window}"#);
    }

    let headers = record.headers.iter().map(|header| {
        let (format, value) = header_value(&header).unzip();
        let mut shown = json!({"key": String::from_utf8_lossy(&header.key), "value": value});
        if let Some(format) = format.filter(|format| *format != Format::Text) {
            shown["format"] = format.name().into();
        }
        shown
    });

    let (ConsumerRecord { partition, offset, timestamp, .. }, headers) = (record, Json::from_iter(headers));
    format!(
        r#"{{"topic":{},"partition":{partition},"offset":{offset},"timestamp":{timestamp},"key":{key},"value":{value},"headers":{headers}{encodings}}}"#,
        Json::from(&*record.topic)
    )
}

/// Whether a text is a line as [`line()`] prints it.
#[cfg(feature = "services")]
pub(super) fn is_line(text: &str) -> bool {
    [r#""value_format""#, r#""key_format""#, r#""key":null,"value":null"#]
        .iter()
        .any(|mark| text.contains(mark))
        && serde_json::from_str::<Json>(text).is_ok_and(|line| {
            line.get("key").and(line.get("value")).is_some()
                && (line["offset"].is_number() || line["headers"].is_array())
        })
}
