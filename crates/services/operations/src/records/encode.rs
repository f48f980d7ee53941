//! Turns text into keys and values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use formats::{SchemaChoice, SchemaSerde};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::Format;
use crate::{Error, ErrorKind, Result, Service, Session};

/// Encodes the keys or the values of a topic.
pub struct Encoder {
    format: Format,
    topic: String,
    serde: Option<SchemaSerde>,
}

impl Encoder {
    /// Creates an encoder. [`Format::Auto`] is the latest schema of the topic's subject if there is one, and text otherwise.
    ///
    /// # Errors
    /// The registry is unavailable, or has no subject for [`Format::Registry`].
    pub fn new(session: &Session, topic: &str, format: Format, is_key: bool) -> Result<Self> {
        let mut encoder = Self { format, topic: topic.to_owned(), serde: None };
        if format == Format::Registry
            || format == Format::Auto && session.target().url(Service::Registry).is_some()
        {
            let (registry, part) = (session.registry()?, if is_key { "key" } else { "value" });
            match registry.resolve(&format!("{topic}-{part}"), &SchemaChoice::Latest).map_err(Error::from) {
                Ok(schema) => {
                    encoder.serde = Some(if is_key { SchemaSerde::keys } else { SchemaSerde::values }(
                        registry,
                        SchemaChoice::Id(schema.id),
                    ))
                }
                Err(error) if format == Format::Auto && error.kind == ErrorKind::NotFound => {}
                Err(error) if format == Format::Auto => {
                    return Err(error.at(format!(
                        "Choose a {part} format, because the topic's schema cannot be looked up"
                    )));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(encoder)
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
        if let Some(serde) = &self.serde {
            return match is_json() {
                Ok(()) => Ok(serde.encode_json(&self.topic, text)?),
                // For a schema that is a string, no quotes are needed.
                Err(error) => {
                    serde.encode_json(&self.topic, &Json::from(text).to_string()).map_err(|_| error)
                }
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
