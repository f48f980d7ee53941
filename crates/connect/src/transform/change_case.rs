//! `ChangeCase` and `ChangeTopicCase` of kafka-connect-transform-common, which convert names between naming conventions.

use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Kind, Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

const fn key(name: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, Type::String, Importance::High, doc).validator(Validator::OneOf(&[
        "LOWER_HYPHEN",
        "LOWER_UNDERSCORE",
        "LOWER_CAMEL",
        "UPPER_CAMEL",
        "UPPER_UNDERSCORE",
    ]))
}

pub(super) const KEYS: &[ConfigKey] =
    &[key("from", "The convention of the names."), key("to", "The convention to convert them to.")];

/// Creates `ChangeCase`, or with [`Part::Record`] `ChangeTopicCase`, which converts the topic name.
pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let [from, to] = ["from", "to"].map(|name| {
        let (case, separator) = config.string(name).split_once('_').unwrap_or_default();
        let separator = match separator {
            "HYPHEN" => Some('-'),
            "UNDERSCORE" => Some('_'),
            _ => None,
        };
        Convention { is_upper: case == "UPPER", separator }
    });
    Ok(Box::new(ChangeCase { part, conversion: Conversion { from, to }, schemas: SchemaCache::default() }))
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Convention {
    is_upper: bool,
    /// The character between words, or `None` for camel case.
    separator: Option<char>,
}

struct Conversion {
    from: Convention,
    to: Convention,
}

impl Conversion {
    fn name(&self, name: &str) -> String {
        let Self { from, to } = *self;
        if from == to {
            return name.to_owned();
        }

        let (mut converted, mut is_word_start) = (String::with_capacity(name.len() + 4), false);
        for (index, letter) in name.char_indices() {
            let is_separator = Some(letter) == from.separator;
            if is_separator || from.separator.is_none() && letter.is_ascii_uppercase() && index > 0 {
                converted.extend(to.separator);
                is_word_start = true;
            }
            if !is_separator {
                let is_upper = if to.separator.is_some() || index == 0 { to.is_upper } else { is_word_start };
                converted.push(if is_upper {
                    letter.to_ascii_uppercase()
                } else {
                    letter.to_ascii_lowercase()
                });
                is_word_start = false;
            }
        }
        converted
    }

    fn schema(&self, schema: &Schema) -> Result<Schema> {
        Ok(match &schema.kind {
            Kind::Array(item) => {
                Schema { kind: Kind::Array(self.schema(item)?.into()), default: None, ..schema.clone() }
            }
            Kind::Struct(fields) => {
                let renamed = fields
                    .iter()
                    .map(|(name, field)| Ok((self.name(name), SchemaRef::new(self.schema(field)?))));
                let renamed = with_fields(schema, renamed.collect::<Result<Vec<_>>>()?);
                if renamed.fields().len() < fields.len() {
                    return Err(collision());
                }
                Schema { optional: schema.optional, ..renamed }
            }
            _ => schema.clone(),
        })
    }

    /// Converts a value that has no schema.
    fn schemaless(&self, value: Value) -> Result<Value> {
        Ok(match value {
            Value::Array(items) => {
                Value::Array(items.into_iter().map(|item| self.schemaless(item)).collect::<Result<_>>()?)
            }
            Value::Map(map) => {
                let mut renamed = crate::data::Map::with_capacity(map.len());
                for (key, value) in *map {
                    let key = key.as_str().map_or_else(|| key.clone(), |name| self.name(name).into());
                    if renamed.insert(key, self.schemaless(value)?).is_some() {
                        return Err(collision());
                    }
                }
                renamed.into()
            }
            other => other,
        })
    }
}

fn collision() -> Error {
    Error::data("two fields have the same name after the change of case")
}

/// Moves a value to a schema that differs only in its field names.
fn with_schema(value: Value, schema: &SchemaRef) -> Result<Value> {
    Ok(match (value, &schema.kind) {
        (Value::Array(items), Kind::Array(item)) => {
            Value::Array(items.into_iter().map(|value| with_schema(value, item)).collect::<Result<_>>()?)
        }
        (Value::Struct(value), Kind::Struct(fields)) => {
            let values = value
                .into_values()
                .into_iter()
                .zip(fields.iter())
                .map(|(value, (_, field))| with_schema(value, field));
            Struct::of(schema.clone(), values.collect::<Result<_>>()?)?.into()
        }
        (other, _) => other,
    })
}

struct ChangeCase {
    part: Part,
    conversion: Conversion,
    schemas: SchemaCache,
}

impl Transform for ChangeCase {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        if self.part == Part::Record {
            record.topic = self.conversion.name(&record.topic).into();
        } else if !self.part.of(&mut record).value.is_null() {
            let data = std::mem::take(self.part.of(&mut record));
            *self.part.of(&mut record) = match data.schema {
                None => SchemaAndValue::schemaless(self.conversion.schemaless(data.value)?),
                Some(schema) => {
                    let schema = self.schemas.of(&schema, |schema| self.conversion.schema(schema))?;
                    let value = with_schema(require_struct(data.value, "changing case")?.into(), &schema)?;
                    SchemaAndValue::new(schema, value)
                }
            };
        }
        Ok(Some(record))
    }
}
