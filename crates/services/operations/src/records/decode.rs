//! Shows keys and values as text.

use std::borrow::Cow;
use std::fmt::Write;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::ConsumerRecord;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::registry::SchemaDecoder;
use crate::{Error, Result, Session};

/// How bytes and text correspond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Whichever fits.
    #[default]
    Auto,
    /// UTF-8.
    Text,
    /// UTF-8 that is valid JSON.
    Json,
    /// Avro, Protobuf or JSON Schema in the registry's wire format, as JSON.
    Registry,
    /// A big-endian integer. Both 4 and 8 bytes are read; 8 are written.
    Integer,
    /// Two hexadecimal digits for each byte.
    Hex,
    /// Base64.
    Base64,
}

impl FromStr for Format {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match &*text.to_lowercase() {
            "auto" => Self::Auto,
            "text" | "string" => Self::Text,
            "json" => Self::Json,
            "registry" | "avro" | "protobuf" | "json-schema" => Self::Registry,
            "integer" | "long" => Self::Integer,
            "hex" => Self::Hex,
            "base64" => Self::Base64,
            _ => {
                return Err(Error::invalid(format!(
                    "'{text}' is not one of auto, text, json, registry, integer, hex and base64."
                )));
            }
        })
    }
}

/// A key or value as text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded<'a> {
    /// The decoder that was used, such as `avro`.
    pub decoder: &'static str,
    /// The result.
    pub text: Cow<'a, str>,
    /// The id of its schema.
    pub schema_id: Option<i32>,
    /// Why the chosen decoder failed. The text is hexadecimal then.
    pub error: Option<String>,
}

impl Decoded<'_> {
    /// Whether the text is a JSON value.
    pub fn is_json(&self) -> bool {
        ["json", "integer"].contains(&self.decoder)
            || self.schema_id.is_some() && serde_json::from_str::<&RawValue>(&self.text).is_ok()
    }
}

/// Decodes the records of a topic.
pub struct Decoder {
    schemas: SchemaDecoder,
    /// For keys and for values.
    formats: [Format; 2],
}

impl Decoder {
    /// Creates a decoder with the formats of keys and of values.
    pub fn new(session: &Session, topic: &str, formats: [Format; 2]) -> Self {
        Self { schemas: SchemaDecoder::new(session, topic), formats }
    }

    /// Decodes a key or a value.
    pub fn decode<'a>(&mut self, bytes: &'a Bytes, is_key: bool) -> Decoded<'a> {
        self.decode_start(bytes, is_key, usize::MAX)
    }

    /// Like [`Self::decode`], but hexadecimal text may end soon after `length` bytes.
    fn decode_start<'a>(&mut self, bytes: &'a Bytes, is_key: bool, length: usize) -> Decoded<'a> {
        let plain = |decoder, text| Decoded { decoder, text, schema_id: None, error: None };
        let hex = || plain("hex", hex(&bytes[..bytes.len().min(length)]).into());
        let utf8 = || std::str::from_utf8(bytes).map_err(|_| "It is not UTF-8.".to_owned());
        let json = || {
            utf8().and_then(|text| {
                serde_json::from_str::<&RawValue>(text)
                    .map(|_| plain("json", text.into()))
                    .map_err(|error| format!("It is not JSON: {error}."))
            })
        };
        let integer = || {
            integer(bytes)
                .map(|number| plain("integer", number.to_string().into()))
                .ok_or_else(|| "An integer has 4 or 8 bytes.".to_owned())
        };
        let format = self.formats[usize::from(!is_key)];
        let decoded = match format {
            Format::Auto
                if bytes.len() >= 5 && bytes[0] == 0 && self.schemas.may_be_registered(bytes, is_key) =>
            {
                self.schemas.decode(bytes)
            }
            Format::Auto => match printable(bytes) {
                Some(text) if text.trim_start().starts_with(['{', '[']) => {
                    json().or(Ok(plain("text", text.into())))
                }
                Some(text) => Ok(plain("text", text.into())),
                None => Ok(integer().unwrap_or_else(|_| hex())),
            },
            Format::Text => Ok(plain("text", String::from_utf8_lossy(bytes))),
            Format::Json => json(),
            Format::Registry => self.schemas.decode(bytes),
            Format::Integer => integer(),
            Format::Hex => Ok(hex()),
            Format::Base64 => Ok(plain("base64", BASE64.encode(bytes).into())),
        };
        decoded.unwrap_or_else(|error| Decoded { error: Some(error), ..hex() })
    }

    /// Returns the text to search in. JSON is not validated.
    pub(super) fn text<'a>(&mut self, bytes: &'a Bytes, is_key: bool) -> Result<Cow<'a, str>, String> {
        if matches!(self.formats[usize::from(!is_key)], Format::Auto | Format::Json)
            && bytes.first() == Some(&b'{')
            && let Ok(text) = std::str::from_utf8(bytes)
        {
            return Ok(text.into());
        }
        let decoded = self.decode(bytes, is_key);
        decoded.error.map_or(Ok(decoded.text), Err)
    }

    /// Returns a record for display. Each of its texts is cut after `length` bytes, and marked as `truncated`.
    pub fn view(&mut self, record: &ConsumerRecord, length: usize) -> Json {
        let cut = |text: &str| text[..text.floor_char_boundary(length)].to_owned();
        let mut part = |bytes: &Option<Bytes>, is_key| {
            bytes.as_ref().map(|bytes| {
                let found = self.decode_start(bytes, is_key, length);
                json!({
                    "decoder": found.decoder, "text": cut(&found.text), "truncated": found.text.len() > length, "json": found.is_json(),
                    "size": bytes.len(), "schema_id": found.schema_id, "error": found.error,
                })
            })
        };
        let size: usize = record.key.iter().chain(&record.value).map(Bytes::len).sum();
        let headers = record.headers.iter().take(length / 64).map(|header| json!({"key": cut(&header_text(&header.key)), "value": header.value.map(|value| cut(&header_text(&value)))}));
        json!({
            "partition": record.partition.0, "offset": record.offset.0, "timestamp": record.timestamp,
            "size": size,
            "key": part(&record.key, true), "value": part(&record.value, false),
            "headers": headers.collect::<Json>(), "header_count": record.headers.len(),
        })
    }

    /// Returns a record as one line of JSON. A key or value that is JSON is embedded with all its digits.
    pub fn json_line(&mut self, record: &ConsumerRecord) -> String {
        let mut part =
            |bytes: &Option<Bytes>, is_key| match bytes.as_ref().map(|bytes| self.decode(bytes, is_key)) {
                None => "null".to_owned(),
                // A line break in valid JSON is never inside a string.
                Some(found) if found.is_json() => found.text.replace(['\n', '\r'], " "),
                Some(found) => Json::from(found.text).to_string(),
            };
        let headers: Json = record.headers.iter().map(|header| json!({"key": header_text(&header.key), "value": header.value.as_deref().map(header_text)})).collect();
        let (key, value) = (part(&record.key, true), part(&record.value, false));
        let ConsumerRecord { partition, offset, timestamp, .. } = record;
        format!(
            r#"{{"topic":{},"partition":{partition},"offset":{offset},"timestamp":{timestamp},"key":{key},"value":{value},"headers":{headers}}}"#,
            Json::from(&*record.topic)
        )
    }
}

fn printable(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes)
        .ok()
        .filter(|_| !bytes.iter().any(|byte| byte.is_ascii_control() && !b"\t\n\r".contains(byte)))
}

fn header_text(bytes: &[u8]) -> Cow<'_, str> {
    printable(bytes).map_or_else(|| format!("0x{}", hex(bytes)).into(), Cow::from)
}

fn integer(bytes: &[u8]) -> Option<i64> {
    bytes
        .try_into()
        .map(i64::from_be_bytes)
        .or_else(|_| bytes.try_into().map(|four| i32::from_be_bytes(four).into()))
        .ok()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
