//! `MaskField`: replaces sensitive fields with the empty value of their type, or with a configured
//! replacement.

use super::extract_field::{DEFAULTS, or_default};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Decimal, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("fields", Type::List, Importance::High, "The fields to mask.")
        .validator(Validator::NonEmpty),
    ConfigKey::new(
        "replacement",
        Type::String,
        Importance::Low,
        "Replacement for string and numeric values; it must parse as the type of each field.",
    )
    .null()
    .validator(Validator::NonEmpty),
    DEFAULTS,
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(MaskField {
        part,
        fields: config.list("fields").to_vec(),
        replacement: config.optional("replacement").map(str::to_owned),
        defaults: config.boolean("replace.null.with.default"),
    }))
}

struct MaskField {
    part: Part,
    fields: Vec<String>,
    replacement: Option<String>,
    defaults: bool,
}

const PURPOSE: &str = "mask fields";

impl MaskField {
    fn masked(&self, value: &Value) -> Result<Value> {
        let Some(text) = &self.replacement else { return Ok(empty(value)) };
        let wrong = || Error::data(format!("Unable to convert {text} ({}) to number", value.kind()));
        macro_rules! read {
            ($kind:ident) => {
                Value::$kind(text.parse().map_err(|_| wrong())?)
            };
        }

        Ok(match value {
            Value::String(_) => text.as_str().into(),
            Value::Int8(_) => read!(Int8),
            Value::Int16(_) => read!(Int16),
            Value::Int32(_) => read!(Int32),
            Value::Int64(_) => read!(Int64),
            Value::Float32(_) => read!(Float32),
            Value::Float64(_) => read!(Float64),
            Value::Decimal(old) => {
                let new: Decimal = text.parse().map_err(|_| wrong())?;
                Value::Decimal(new.rescaled(old.scale).unwrap_or(new))
            }
            other => {
                return Err(Error::data(format!(
                    "Cannot mask value of type {} with custom replacement.",
                    other.kind()
                )));
            }
        })
    }
}

/// Returns the empty value of the same type.
fn empty(value: &Value) -> Value {
    match value {
        Value::Null | Value::Struct(_) => Value::Null,
        Value::Int8(_) => Value::Int8(0),
        Value::Int16(_) => Value::Int16(0),
        Value::Int32(_) => Value::Int32(0),
        Value::Int64(_) => Value::Int64(0),
        Value::Float32(_) => Value::Float32(0.0),
        Value::Float64(_) => Value::Float64(0.0),
        Value::Boolean(_) => Value::Boolean(false),
        Value::String(_) => "".into(),
        Value::Bytes(_) => Value::Bytes(bytes::Bytes::new()),
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Map(_) => Value::Map(Box::default()),
        Value::Decimal(old) => Value::Decimal(Decimal::new(0, old.scale)),
        Value::Date(_) => Value::Date(0),
        Value::Time(_) => Value::Time(0),
        Value::Timestamp(_) => Value::Timestamp(0),
    }
}

impl Transform for MaskField {
    /// Masks the configured fields. With `self.defaults`, each null field of a struct first takes its schema's
    /// default. A null key or value passes unchanged.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let part = self.part;
        let data = part.of(&mut record);
        let value = std::mem::take(&mut data.value);
        data.value = match (&data.schema, value) {
            (_, Value::Null) => Value::Null,
            (None, value) => {
                let mut map = require_map(value, PURPOSE)?;
                for field in &self.fields {
                    // As in Kafka, a missing field is added as null.
                    let value = map.entry(field.as_str().into()).or_default();
                    *value = if value.is_null() { Value::Null } else { self.masked(value)? };
                }
                Value::Map(map)
            }
            (Some(_), value) => {
                let value = require_struct(value, PURPOSE)?;
                let values =
                    value.schema().fields().iter().zip(value.values()).map(|((name, schema), value)| {
                        let value = or_default(value, schema, self.defaults);
                        if self.fields.iter().any(|field| **field == **name) {
                            self.masked(&value)
                        } else {
                            Ok(value)
                        }
                    });
                let values = values.collect::<Result<_>>()?;
                Value::Struct(Struct::of(value.schema().clone(), values)?)
            }
        };
        Ok(Some(record))
    }
}
