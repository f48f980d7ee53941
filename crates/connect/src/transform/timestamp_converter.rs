//! `TimestampConverter`: converts timestamps between strings, Unix time and Connect's logical types.

use std::sync::LazyLock;

use formats::data::time::SimplePattern;

use super::date_format::DateFormat;
use super::extract_field::{DEFAULTS, or_default};
use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "field",
        Type::String,
        Importance::High,
        "The timestamp field; if unset, the whole key or value is the timestamp.",
    )
    .default(""),
    ConfigKey::new(
        "target.type",
        Type::String,
        Importance::High,
        "The target representation of the timestamp.",
    )
    .validator(Validator::OneOf(&["string", "unix", "Date", "Time", "Timestamp"])),
    ConfigKey::new(
        "format",
        Type::String,
        Importance::Medium,
        "Java SimpleDateFormat pattern for parsing and formatting strings, in UTC.",
    )
    .default(""),
    ConfigKey::new("unix.precision", Type::String, Importance::Low, "The unit of Unix timestamps.")
        .default("milliseconds")
        .validator(Validator::OneOf(&["nanoseconds", "microseconds", "milliseconds", "seconds"])),
    DEFAULTS,
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let (target, format) = (config.string("target.type"), config.string("format"));
    if target == "string" && format.trim().is_empty() {
        return Err(Error::config(
            "TimestampConverter requires format option to be specified when using string timestamps",
        ));
    }
    Ok(Box::new(TimestampConverter {
        part,
        field: config.string("field").to_owned(),
        target: target.to_owned(),
        format: if format.trim().is_empty() { None } else { Some(DateFormat::parse(format)?) },
        precision: config.string("unix.precision").to_owned(),
        expects_numbers: format.trim().is_empty() || config.originals().contains_key("unix.precision"),
        defaults: config.boolean("replace.null.with.default"),
        schemas: SchemaCache::default(),
    }))
}

struct TimestampConverter {
    part: Part,
    field: String,
    target: String,
    format: Option<DateFormat>,
    precision: String,
    /// Whether the settings are meant for numbers. If so, ISO 8601 text is accepted too, because JSON with
    /// `logical.format=text` has such numbers as text.
    expects_numbers: bool,
    defaults: bool,
    schemas: SchemaCache,
}

const PURPOSE: &str = "converting timestamp formats";
const DAY_MS: i64 = 24 * 3600 * 1000;

fn read_instant(text: &str) -> Option<i64> {
    static PATTERNS: LazyLock<[SimplePattern; 2]> = LazyLock::new(|| {
        ["yyyy-MM-dd'T'HH:mm:ss.SXXX", "yyyy-MM-dd'T'HH:mm:ssXXX"]
            .map(|pattern| SimplePattern::new(pattern).expect("the pattern is valid"))
    });
    PATTERNS.iter().find_map(|pattern| pattern.parse_with_fraction(text, true))
}

impl TimestampConverter {
    /// Converts any supported representation to milliseconds since the epoch.
    fn to_millis(&self, value: &Value) -> Result<i64> {
        match value {
            Value::Timestamp(ms) => Ok(*ms),
            Value::Date(days) => Ok(i64::from(*days) * DAY_MS),
            Value::Time(ms) => Ok((*ms).into()),
            Value::Int64(number) => Ok(match self.precision.as_str() {
                "nanoseconds" => number.div_euclid(1_000_000),
                "microseconds" => number.div_euclid(1000),
                "seconds" => number.saturating_mul(1000),
                _ => *number,
            }),
            Value::String(text) => match self.read(text) {
                Err(error) if self.expects_numbers => read_instant(text).ok_or(error),
                result => result,
            },
            other => Err(Error::data(format!(
                "TimestampConverter does not support {} values as timestamps",
                other.kind()
            ))),
        }
    }

    fn read(&self, text: &str) -> Result<i64> {
        let format = self.format.as_ref().ok_or_else(|| {
            Error::config(
                "TimestampConverter requires format option to be specified when using string timestamps",
            )
        })?;
        format.read(text).ok_or_else(|| {
            Error::data(format!(
                "Could not parse timestamp: value ({text}) does not match pattern ({format})"
            ))
        })
    }

    fn convert(&self, value: &Value) -> Result<Value> {
        if value.is_null() {
            return Ok(Value::Null);
        }
        let ms = self.to_millis(value)?;
        Ok(match self.target.as_str() {
            "string" => self.format.as_ref().map(|format| format.format(ms)).into(),
            "unix" => Value::Int64(match self.precision.as_str() {
                "nanoseconds" => ms.saturating_mul(1_000_000),
                "microseconds" => ms.saturating_mul(1000),
                "seconds" => ms.div_euclid(1000),
                _ => ms,
            }),
            "Date" => Value::Date(ms.div_euclid(DAY_MS) as i32),
            "Time" => Value::Time(ms.rem_euclid(DAY_MS) as i32),
            _ => Value::Timestamp(ms),
        })
    }

    fn schema(&self, old: &Schema) -> Schema {
        let schema = match self.target.as_str() {
            "string" => Schema::string(),
            "unix" => Schema::int64(),
            "Date" => Schema::date(),
            "Time" => Schema::time(),
            _ => Schema::timestamp(),
        };
        Schema { optional: old.optional, ..schema }
    }
}

impl Transform for TimestampConverter {
    /// Converts the configured field, or the whole key or value if `self.field` is empty.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let data = std::mem::take(self.part.of(&mut record));

        // The cache is moved out for a while, because the closures that fill it borrow `self`.
        let mut schemas = std::mem::take(&mut self.schemas);
        let changed = match (data.schema, data.value) {
            (None, value) if self.field.is_empty() || value.is_null() => {
                Ok(SchemaAndValue::schemaless(self.convert(&value)?))
            }
            (None, value) => {
                let mut map = require_map(value, PURPOSE)?;
                let old = map.get(self.field.as_str()).cloned().unwrap_or_default();
                map.insert(self.field.as_str().into(), self.convert(&old)?);
                Ok(SchemaAndValue::schemaless(Value::Map(map)))
            }
            (Some(schema), value) if self.field.is_empty() => {
                let value = self.convert(&or_default(&value, &schema, self.defaults))?;
                schemas
                    .of(&schema, |schema| Ok(self.schema(schema)))
                    .map(|made| SchemaAndValue { schema: Some(made), value })
            }
            (Some(schema), value) => {
                let made = schemas.of(&schema, |schema| {
                    let fields = schema.fields().iter().map(|(name, field)| {
                        let made: SchemaRef =
                            if **name == *self.field { self.schema(field).into() } else { field.clone() };
                        (name.clone(), made)
                    });
                    Ok(with_fields(schema, fields))
                });
                made.and_then(|made| self.structure(made, value))
            }
        };

        self.schemas = schemas;
        *self.part.of(&mut record) = changed?;
        Ok(Some(record))
    }
}

impl TimestampConverter {
    fn structure(&self, made: SchemaRef, value: Value) -> Result<SchemaAndValue> {
        if value.is_null() {
            return Ok(SchemaAndValue { schema: Some(made), value });
        }
        let value = require_struct(value, PURPOSE)?;
        let values = value.schema().fields().iter().zip(value.values()).map(|((name, schema), value)| {
            let value = or_default(value, schema, self.defaults);
            if **name == *self.field { self.convert(&value) } else { Ok(value) }
        });
        Ok(Struct::of(made, values.collect::<Result<_>>()?)?.into())
    }
}
