//! `JsonConverter`: plain JSON, or JSON in an envelope `{"schema": …, "payload": …}`.
//!
//! ```text
//! bytes ─ serde ─► schemaless Value ─ payload.rs applies the schema ─► Value       (reading)
//! Value ─ write.rs, following the schema ─► bytes                                  (writing)
//! ```

mod logical;
mod payload;
mod read;
mod schema;
mod write;

pub use logical::iso_8601;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use base::sync::Mutex;
use bytes::Bytes;

use super::{Converter, TYPE};
use crate::config::{Config, ConfigKey, Importance, Properties, Type, Validator, Width};
use crate::data::{SchemaAndValue, SchemaRef, Value};
use crate::error::{Error, Result};

const SCHEMAS: &str = "Schemas";
const SERIALIZATION: &str = "Serialization";

pub(super) const KEYS: &[ConfigKey] = &[
    TYPE,
    ConfigKey::new(
        "schemas.enable",
        Type::Boolean,
        Importance::High,
        "Whether each key and value carries its schema.",
    )
    .default("true")
    .shown(SCHEMAS, 0, Width::Medium, "Enable Schemas"),
    ConfigKey::new(
        "schemas.cache.size",
        Type::Int,
        Importance::High,
        "Accepted for existing configurations: only the last schema is cached.",
    )
    .default("1000")
    .shown(SCHEMAS, 1, Width::Medium, "Schema Cache Size"),
    ConfigKey::new(
        "schema.content",
        Type::String,
        Importance::High,
        "The schema of all messages, as JSON. If set, messages carry no schema.",
    )
    .null()
    .shown(SCHEMAS, 2, Width::Medium, "Schema Content"),
    ConfigKey::new(
        "decimal.format",
        Type::String,
        Importance::Low,
        "Encoding of decimals: BASE64 of their digits, or NUMERIC for JSON numbers.",
    )
    .default("BASE64")
    .validator(Validator::OneOfAnyCase(&["BASE64", "NUMERIC"]))
    .shown(SERIALIZATION, 0, Width::Medium, "Decimal Format"),
    ConfigKey::new(
        "replace.null.with.default",
        Type::Boolean,
        Importance::Low,
        "Whether a null is replaced with its schema's default value, if there is one.",
    )
    .default("true")
    .shown(SERIALIZATION, 1, Width::Medium, "Replace null with default"),
];

pub(super) fn make(config: &Config) -> Result<Box<dyn Converter>> {
    Ok(Box::new(JsonConverter::new(config)?))
}

/// The settings that change how values are written in a JSON payload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Encoding {
    /// Whether decimals, dates and times are readable numbers and strings (`logical.format=text`).
    pub(crate) text: bool,
    /// A null is replaced by its schema's default.
    pub(crate) defaults: bool,
}

/// Writes values so that [`read_data`] returns them unchanged.
const EXACT: write::Writer = write::Writer { numeric: false, text: false, defaults: false };

pub(crate) fn read_schema(text: &str) -> Result<SchemaRef> {
    Ok(schema::read(&read::parse(text.as_bytes())?)?.into())
}

/// Reads a payload. A missing one is null.
pub(crate) fn read_data(text: Option<&str>, schema: Option<&SchemaRef>) -> Result<SchemaAndValue> {
    let value = match (text.map(|text| read::parse(text.as_bytes())).transpose()?, schema) {
        (Some(json), Some(schema)) => payload::typed(schema, json, Encoding::default())?,
        (json, _) => json.unwrap_or_default(),
    };
    Ok(SchemaAndValue { schema: schema.cloned(), value })
}

pub(crate) fn read_payload(bytes: &[u8], schema: &SchemaRef, encoding: Encoding) -> Result<Value> {
    payload::typed(schema, read::parse(bytes)?, encoding)
}

pub(crate) fn write_schema(json: &mut Vec<u8>, schema: &SchemaRef) -> Result<()> {
    schema::write(json, schema, EXACT, None)
}

/// Writes a payload. A tombstone is null whatever its schema.
pub(crate) fn write_data(json: &mut Vec<u8>, data: &SchemaAndValue) -> Result<()> {
    EXACT.value(json, data.schema.as_deref().filter(|_| !data.value.is_null()), &data.value)
}

pub(crate) struct JsonConverter {
    /// Whether keys and values are in an envelope with their schema (`schemas.enable`).
    schemas: bool,
    /// The schema of every message, if configured (KIP-1054).
    fixed: Option<SchemaRef>,
    /// Whether decimals are JSON numbers (`decimal.format=NUMERIC`).
    numeric: bool,
    /// Whether `logical.format=text` applies. That key is not in [`KEYS`], because the REST API must list the same
    /// keys as Apache Kafka.
    text: bool,
    /// Whether a null is replaced by its schema's default.
    defaults: bool,
    /// The expected size of the next document.
    capacity: AtomicUsize,
    /// Caches the last schema read, as JSON and parsed. Most topics have only one.
    read: Mutex<Option<(Value, SchemaRef)>>,
    /// Caches the last schema written.
    written: Mutex<Option<(SchemaRef, Arc<[u8]>)>>,
}

impl Converter for JsonConverter {
    fn write(&self, _topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        if data.schema.is_none() && data.value.is_null() {
            return Ok(None);
        }

        let mut json = Vec::with_capacity(self.capacity.load(Relaxed));
        let writer = write::Writer { numeric: self.numeric, text: self.text, defaults: self.defaults };
        let schema = data.schema.as_ref();
        if !self.schemas || self.fixed.is_some() {
            if data.value.is_null() {
                return Ok(None);
            }
            writer.value(&mut json, schema.map(|schema| &**schema), &data.value)?;
            return Ok(Some(self.finish(json)));
        }

        json.extend_from_slice(br#"{"schema":"#);
        match schema {
            Some(schema) => json.extend_from_slice(&self.schema_text(schema, writer)?),
            None => json.extend_from_slice(b"null"),
        }
        json.extend_from_slice(br#","payload":"#);
        writer.value(&mut json, schema.map(|schema| &**schema), &data.value)?;
        json.push(b'}');
        Ok(Some(self.finish(json)))
    }

    /// Parses JSON. The schema is the one of `schema.content` if that is set, or else the envelope's, if
    /// `schemas.enable` is set.
    fn read(&self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        let json = read::parse(bytes)?;

        if let Some(schema) = &self.fixed {
            return self.typed(schema.clone(), json);
        }
        if !self.schemas {
            return Ok(SchemaAndValue::schemaless(json));
        }

        let not_an_envelope = || {
            Error::data(
                "JsonConverter with schemas.enable requires \"schema\" and \"payload\" fields and may not contain additional \
                 fields. If you are trying to deserialize plain JSON data, set schemas.enable=false in your converter \
                 configuration.",
            )
        };
        let Value::Map(mut map) = json else { return Err(not_an_envelope()) };

        // The `0` requires that no other field remains after the two have been removed.
        let (Some(schema), Some(payload), 0) =
            (map.swap_remove("schema"), map.swap_remove("payload"), map.len())
        else {
            return Err(not_an_envelope());
        };

        match schema {
            Value::Null => Ok(SchemaAndValue::schemaless(payload)),
            schema => self.typed(self.schema_of(&schema)?, payload),
        }
    }
}

impl JsonConverter {
    /// Creates the converter from its settings. `logical.format=text` takes effect only with `schemas.enable=false`.
    fn new(config: &Config) -> Result<Self> {
        let content = config.optional("schema.content").filter(|text| !text.trim().is_empty());
        let fixed = match content {
            Some(text) => {
                let parsed = read::parse(text.as_bytes()).and_then(|json| schema::read(&json));
                let schema = parsed.map_err(|error| {
                    Error::config(format!("schema.content is not a valid schema: {error}"))
                })?;
                Some(schema.into())
            }
            None => None,
        };

        Ok(Self {
            schemas: config.boolean("schemas.enable"),
            fixed,
            text: match config.originals().get("logical.format").map(|format| format.trim()) {
                None | Some("physical") => false,
                Some("text") => !config.boolean("schemas.enable"),
                Some(other) => {
                    return Err(Error::config(format!(
                        "Invalid value {other} for configuration logical.format: use physical or text"
                    )));
                }
            },
            numeric: config.string("decimal.format").eq_ignore_ascii_case("NUMERIC"),
            defaults: config.boolean("replace.null.with.default"),
            capacity: AtomicUsize::new(0),
            read: Mutex::default(),
            written: Mutex::default(),
        })
    }

    pub(crate) fn parse(settings: &Properties) -> Result<Self> {
        let mut settings = settings.clone();
        settings.entry(TYPE.name.to_owned()).or_insert_with(|| "value".to_owned());
        Self::new(&Config::parse(&[KEYS], &settings)?)
    }

    /// Returns the encoding of payloads that carry no schema, or `None` if the schema is in an envelope or in the
    /// settings.
    pub(crate) fn schemaless_encoding(&self) -> Option<Encoding> {
        (!self.schemas && self.fixed.is_none())
            .then_some(Encoding { text: self.text, defaults: self.defaults })
    }

    /// Reads JSON with or without an envelope. A document is an envelope if it has only a valid `schema` and a
    /// `payload`.
    pub(crate) fn read_any(&self, bytes: &[u8], unwraps_envelopes: bool) -> Result<SchemaAndValue> {
        let mut json = read::parse(bytes)?;

        if unwraps_envelopes
            && let Value::Map(map) = &mut json
            && map.len() == 2
            && let [Some(schema), Some(payload)] = map.get_disjoint_mut(["schema", "payload"])
        {
            if schema.is_null() {
                return Ok(SchemaAndValue::schemaless(std::mem::take(payload)));
            }
            if let Ok(schema) = self.schema_of(schema) {
                return self.typed(schema, std::mem::take(payload));
            }
        }

        Ok(SchemaAndValue::schemaless(json))
    }

    /// Returns a finished document, and remembers its size as the capacity for the next one.
    fn finish(&self, json: Vec<u8>) -> Bytes {
        self.capacity.store((json.len() + 64).min(16 << 10), Relaxed);
        json.into()
    }

    fn typed(&self, schema: SchemaRef, payload: Value) -> Result<SchemaAndValue> {
        let value = payload::typed(&schema, payload, Encoding { text: false, defaults: self.defaults })?;
        Ok(SchemaAndValue { schema: Some(schema), value })
    }

    fn schema_of(&self, json: &Value) -> Result<SchemaRef> {
        let mut last = self.read.lock();
        if let Some((known, schema)) = &*last
            && known == json
        {
            return Ok(schema.clone());
        }
        let schema: SchemaRef = schema::read(json)?.into();
        *last = Some((json.clone(), schema.clone()));
        Ok(schema)
    }

    fn schema_text(&self, schema: &SchemaRef, writer: write::Writer) -> Result<Arc<[u8]>> {
        let mut last = self.written.lock();
        if let Some((known, text)) = &*last
            && Arc::ptr_eq(known, schema)
        {
            return Ok(text.clone());
        }
        let mut json = Vec::new();
        schema::write(&mut json, schema, writer, None)?;
        let text: Arc<[u8]> = json.into();
        *last = Some((schema.clone(), text.clone()));
        Ok(text)
    }
}
