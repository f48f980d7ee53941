//! Turns text into keys and values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::Format;
use super::registry::SchemaEncoder;
use crate::{Error, Result, Session};

/// Encodes the keys or the values of a topic.
pub struct Encoder {
    format: Format,
    schema: Option<SchemaEncoder>,
}

impl Encoder {
    /// Creates an encoder. [`Format::Auto`] is the latest schema of the topic's subject if there is one, and text otherwise.
    ///
    /// # Errors
    /// The registry is unavailable, or has no subject for [`Format::Registry`].
    pub fn new(session: &Session, topic: &str, format: Format, is_key: bool) -> Result<Self> {
        Ok(Self { format, schema: SchemaEncoder::find(session, topic, format, is_key)? })
    }

    /// Encodes one key or value.
    ///
    /// # Errors
    /// The text does not fit the format.
    pub fn encode(&self, text: &str) -> Result<Bytes> {
        let is_json = || {
            serde_json::from_str::<&RawValue>(text)
                .map(drop)
                .map_err(|error| Error::invalid(format!("invalid JSON: {error}")))
        };
        if let Some(schema) = &self.schema {
            return match is_json() {
                Ok(()) => schema.encode(text),
                // For a schema that is a string, no quotes are needed.
                Err(error) => schema.encode(&Json::from(text).to_string()).map_err(|_| error),
            };
        }
        let invalid = |what| Error::invalid(format!("'{text:.60}' is not {what}"));
        Ok(match self.format {
            Format::Json => is_json().map(|()| text.to_owned().into())?,
            Format::Integer => text
                .trim()
                .parse::<i64>()
                .map_err(|_| invalid("a 64-bit integer"))?
                .to_be_bytes()
                .to_vec()
                .into(),
            Format::Base64 => BASE64.decode(text.trim()).map_err(|_| invalid("base64"))?.into(),
            Format::Hex => {
                let digits = text
                    .trim()
                    .trim_start_matches("0x")
                    .chars()
                    .filter(|digit| !digit.is_whitespace())
                    .map(|digit| digit.to_digit(16));
                let digits = digits
                    .collect::<Option<Vec<_>>>()
                    .filter(|digits| digits.len() % 2 == 0)
                    .ok_or_else(|| invalid("hexadecimal bytes"))?;
                digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
            }
            _ => text.to_owned().into(),
        })
    }
}
