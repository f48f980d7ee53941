//! Serializes an application's own types with registered schemas.

use std::collections::HashMap;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use wire::record::RecordHeaders;
use wire::schema_id::Part;

use crate::codec::CodecError;
use crate::codec::json;
use crate::codec::wire_format::{Written, infer};
use crate::data::decimal::Decimal;
use crate::data::types::SqlType;
use crate::{Kind, RegisteredSchema, RegistryClient, Result, SchemaChoice};

/// A serde for Avro, Protobuf and JSON Schema, for producers, consumers and Streams.
///
/// A type maps to a schema by its JSON form: fields by name, `Option` for null, dates and times as numbers, bytes as Base64.
/// Recursive Avro and Protobuf types are not supported.
pub struct SchemaSerde {
    client: RegistryClient,
    choice: SchemaChoice,
    part: Part,
    by_topic: Mutex<HashMap<String, (Arc<RegisteredSchema>, SqlType)>>,
}

impl SchemaSerde {
    /// A serde for the subjects `TOPIC-value`. The serde reads any schema, and writes the chosen one.
    pub fn values(client: RegistryClient, choice: SchemaChoice) -> Self {
        Self { client, choice, part: Part::Value, by_topic: Mutex::default() }
    }

    /// A serde for the subjects `TOPIC-key`.
    pub fn keys(client: RegistryClient, choice: SchemaChoice) -> Self {
        Self { part: Part::Key, ..Self::values(client, choice) }
    }

    /// Serializes a value for a topic.
    ///
    /// # Errors
    /// A value that does not fit the schema, or an error of the registry.
    pub fn encode<T: Serialize>(&self, topic: &str, value: &T) -> Result<Bytes> {
        self.encode_json(topic, &serde_json::to_value(value).map_err(|error| error.to_string())?.to_string())
    }

    /// Deserializes data that begins with its schema id. For a consumed record, use [`Self::decode_with_headers`].
    ///
    /// # Errors
    /// A record that is invalid or does not fit `T`, or an error of the registry.
    pub fn decode<T: DeserializeOwned>(&self, bytes: &Bytes) -> Result<T> {
        self.decode_with_schema_id(bytes, None)
    }

    /// Deserializes a consumed key or value, whose schema id is in the record's headers or else in front of the data.
    ///
    /// # Errors
    /// Those of [`Self::decode`].
    pub fn decode_with_headers<T: DeserializeOwned>(
        &self,
        bytes: &Bytes,
        headers: &RecordHeaders,
    ) -> Result<T> {
        self.decode_with_schema_id(bytes, self.part.consumed_header(headers).as_deref())
    }

    /// Like [`Self::decode_with_headers`], given the value of the header `__key_schema_id` or `__value_schema_id`.
    ///
    /// # Errors
    /// Those of [`Self::decode`].
    pub fn decode_with_schema_id<T: DeserializeOwned>(
        &self,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<T> {
        Ok(serde_json::from_str(&self.decode_json(bytes, header)?).map_err(|error| error.to_string())?)
    }

    /// Serializes a value that is given as JSON text. Numbers keep all their digits.
    ///
    /// # Errors
    /// Those of [`Self::encode`].
    pub fn encode_json(&self, topic: &str, text: &str) -> Result<Bytes> {
        let (schema, kind) = self.writer(topic)?;
        if schema.definition.kind == Kind::Json {
            return crate::text::encode(&schema, text);
        }

        serde_json::from_str::<&RawValue>(text).map_err(|error| format!("invalid JSON: {error}"))?;
        let plain = check_lossless(text.trim(), &kind)
            .and_then(|()| schema.codec.write_record(schema.id, &json::read_value(text, &kind)?, &kind));
        match plain {
            // The text may be Protobuf's own JSON, which can express all unsigned numbers and nanoseconds, and has
            // names in camel case.
            Err(error) if schema.definition.kind == Kind::Protobuf => {
                crate::text::encode(&schema, text).map_err(|_| error.into())
            }
            plain => Ok(plain?),
        }
    }

    /// Returns the schema that a topic is written with, and the schema's type. Both are cached per topic.
    fn writer(&self, topic: &str) -> Result<(Arc<RegisteredSchema>, SqlType)> {
        let mut by_topic = self.by_topic.lock();
        if !by_topic.contains_key(topic) {
            let schema = self.client.resolve(&format!("{topic}-{}", self.part), &self.choice)?;
            by_topic.insert(topic.to_owned(), (schema.clone(), infer(&schema.codec.schema, None)?));
        }
        Ok(by_topic[topic].clone())
    }

    fn decode_json(&self, bytes: &Bytes, header: Option<&[u8]>) -> Result<String> {
        let Written { schema, payload, .. } = Written::look_up(&self.client, bytes, header)?;
        if schema.definition.kind == Kind::Json {
            return crate::text::decode(&schema, payload);
        }

        let ((value, kind), mut text) = (schema.codec.read_record(payload)?, String::new());
        crate::codec::adapt::check_finite(&kind)?;
        json::write_value(&mut text, &value, &kind, false);
        Ok(text)
    }
}

/// Refuses a field or a fraction that the schema would drop. `text` is valid JSON.
pub(crate) fn check_lossless(text: &str, kind: &SqlType) -> Result<(), CodecError> {
    let (members, bare) = (|| json::members(text).unwrap_or_default(), text.trim_matches('"'));
    let fits = match kind {
        SqlType::Struct(fields) => {
            return members().iter().try_for_each(|(name, value)| {
                let field = fields.iter().find(|field| field.name.eq_ignore_ascii_case(name));
                check_lossless(
                    value.get(),
                    &field.ok_or_else(|| format!("the schema has no field {name}"))?.kind,
                )
            });
        }
        SqlType::Map(_, inner) => {
            return members().iter().try_for_each(|(_, value)| check_lossless(value.get(), inner));
        }
        SqlType::Array(inner) => {
            let items: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
            return items.iter().try_for_each(|item| check_lossless(item.get(), inner));
        }
        SqlType::Integer | SqlType::Bigint => text == "null" || bare.trim().parse::<i64>().is_ok(),

        // A number that is invalid or too large passes this check, which is only about dropped digits.
        SqlType::Decimal { precision, scale } => bare.trim().parse::<Decimal>().ok().is_none_or(|number| {
            number.fitted(*precision, *scale).is_none_or(|fitted| fitted.minus(&number).unscaled == 0.into())
        }),

        // Digits below the millisecond must be zeros.
        SqlType::Time | SqlType::Timestamp => bare.split_once('.').is_none_or(|(_, fraction)| {
            fraction.bytes().take_while(u8::is_ascii_digit).skip(3).all(|digit| digit == b'0')
        }),

        // An object or array would be read as its JSON text, and so would lose its structure.
        SqlType::String => !text.starts_with(['{', '[']),
        _ => true,
    };
    if fits { Ok(()) } else { Err(CodecError::new(format!("{text:.60} does not fit {kind}"))) }
}
