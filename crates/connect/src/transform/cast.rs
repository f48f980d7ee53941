//! `Cast`: casts fields, or the whole key or value, to another type. As in Java, narrowing an integer drops
//! its high bits.

use std::collections::BTreeMap;

use base64::Engine;

use super::extract_field::{DEFAULTS, or_default};
use super::schema_cache::{SchemaCache, with_fields};
use super::{Part, Transform, require_map, require_struct};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Decimal, Kind, Schema, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;
use crate::warnings::Warnings;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "spec",
        Type::List,
        Importance::High,
        "Fields and their target types, as field:type, or one type for the whole key or value. Types are int8, \
         int16, int32, int64, float32, float64, boolean and string.",
    )
    .validator(Validator::NonEmpty),
    DEFAULTS,
];

/// Creates the transform. `spec` is either a list of `field:type` entries, or a single type for the whole key or
/// value.
pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let wrong = |why: String| {
        Error::config(format!(
            "Invalid value [{}] for configuration spec: {why}",
            config.list("spec").join(", ")
        ))
    };

    let (mut fields, mut whole) = (BTreeMap::new(), None);
    for entry in config.list("spec") {
        let (name, target) = match entry.rsplit_once(':') {
            Some((name, target)) => (Some(name.trim().to_owned()), target.trim()),
            None => (None, entry.trim()),
        };
        let target =
            kind(target).ok_or_else(|| wrong(format!("Invalid type found in casting spec: {target}")))?;
        match name {
            Some(name) => drop(fields.insert(name, target)),
            None => whole = Some(target),
        }
    }

    if whole.is_some() && (!fields.is_empty() || config.list("spec").len() > 1) {
        return Err(wrong("Cast transformations that specify a type to cast the entire value to may ONLY specify a single cast in their spec".to_owned()));
    }

    let defaults = config.boolean("replace.null.with.default");
    let warnings = config.warnings().clone();
    Ok(Box::new(Cast { part, fields, whole, defaults, schemas: SchemaCache::default(), warnings }))
}

fn kind(name: &str) -> Option<Kind> {
    Some(match name.to_ascii_lowercase().as_str() {
        "int8" => Kind::Int8,
        "int16" => Kind::Int16,
        "int32" => Kind::Int32,
        "int64" => Kind::Int64,
        "float32" => Kind::Float32,
        "float64" => Kind::Float64,
        "boolean" => Kind::Boolean,
        "string" => Kind::String,
        _ => return None,
    })
}

struct Cast {
    part: Part,
    fields: BTreeMap<String, Kind>,
    whole: Option<Kind>,
    defaults: bool,
    schemas: SchemaCache,
    warnings: Warnings,
}

impl Cast {
    /// Like [`cast`], but warns if a cast to `float64` rounds a whole number. As in Kafka, the rounding is no error,
    /// even with `strict`.
    fn cast_part(&self, name: &str, value: &Value, to: &Kind) -> Result<Value> {
        let is_rounded = match value {
            _ if *to != Kind::Float64 => false,
            Value::Int64(number) => *number as f64 as i128 != i128::from(*number),
            Value::Decimal(number) => number.scale <= 0 && !number.fits_f64(),
            _ => false,
        };
        if is_rounded {
            self.warnings.lost(
                &format!("the cast of {name}"),
                format_args!("{value} has too many digits for a float64, so it is rounded"),
            );
        }
        cast(value, to)
    }
}

const PURPOSE: &str = "cast types";

/// Casts a value to another type.
fn cast(value: &Value, to: &Kind) -> Result<Value> {
    if value.is_null() {
        return Ok(Value::Null);
    }
    if matches!(value, Value::Array(_) | Value::Map(_) | Value::Struct(_)) {
        return Err(Error::data(format!(
            "Cast transformation does not support casting from {}",
            value.kind()
        )));
    }

    if *to == Kind::String {
        return Ok(Value::String(match value {
            Value::Bytes(bytes) => base64::engine::general_purpose::STANDARD.encode(bytes),
            other => other.to_string(),
        }));
    }

    let wrong = |why: &str| Error::data(format!("cannot cast {} to {to}: {why}", value.kind()));
    let number = Number::of(value, to).ok_or_else(|| match value.as_str() {
        Some(text) => wrong(&format!("{text} is not a number of this type")),
        None => wrong("it is not a number, boolean or string"),
    })?;
    Ok(match to {
        Kind::Int8 => Value::Int8(number.integer() as i8),
        Kind::Int16 => Value::Int16(number.integer() as i16),
        Kind::Int32 => Value::Int32(number.integer() as i32),
        Kind::Int64 => Value::Int64(number.integer()),
        Kind::Float32 => Value::Float32(number.float() as f32),
        Kind::Float64 => Value::Float64(number.float()),
        Kind::Boolean => Value::Boolean(number.integer() != 0),
        other => return Err(wrong(&format!("{other} is not a cast target"))),
    })
}

enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    fn of(value: &Value, to: &Kind) -> Option<Self> {
        Some(match value {
            Value::Float32(value) => Self::Float((*value).into()),
            Value::Float64(value) => Self::Float(*value),
            Value::Boolean(value) => Self::Integer((*value).into()),
            Value::Decimal(value) => Self::of_decimal(value, to),
            Value::Date(value) | Value::Time(value) => Self::Integer((*value).into()),
            Value::Timestamp(value) => Self::Integer(*value),
            Value::String(text) => match to {
                Kind::Boolean => Self::Integer(text.eq_ignore_ascii_case("true").into()),
                Kind::Float32 | Kind::Float64 => Self::Float(text.trim().parse().ok()?),
                Kind::Int8 => Self::Integer(text.parse::<i8>().ok()?.into()),
                Kind::Int16 => Self::Integer(text.parse::<i16>().ok()?.into()),
                Kind::Int32 => Self::Integer(text.parse::<i32>().ok()?.into()),
                _ => Self::Integer(text.parse().ok()?),
            },
            other => Self::Integer(other.as_i64()?),
        })
    }

    /// Takes the whole part of a decimal from its digits, because an `f64` holds whole numbers exactly only up to 2^53.
    fn of_decimal(decimal: &Decimal, to: &Kind) -> Self {
        let rounded = decimal.to_f64();
        let is_to_integer = matches!(to, Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64);

        // The range keeps an extreme scale from being printed as a text of that length.
        if is_to_integer && (1.0..1e19).contains(&rounded.abs()) {
            let digits = decimal.to_plain_string();
            if let Some(whole) = digits.split('.').next().and_then(|whole| whole.parse().ok()) {
                return Self::Integer(whole);
            }
        }
        Self::Float(rounded)
    }

    fn integer(&self) -> i64 {
        match self {
            Self::Integer(value) => *value,
            Self::Float(value) => *value as i64,
        }
    }

    fn float(&self) -> f64 {
        match self {
            Self::Integer(value) => *value as f64,
            Self::Float(value) => *value,
        }
    }
}

/// Returns the schema after a cast, which keeps optionality and the default.
fn cast_schema(schema: &Schema, to: &Kind) -> Result<Schema> {
    let default = schema.default.as_ref().map(|default| cast(default, to)).transpose()?;
    Ok(Schema { optional: schema.optional, default, ..Schema::of(to.clone()) })
}

impl Transform for Cast {
    /// Casts the whole key or value, or else the configured fields. With `self.defaults`, each null field of a struct
    /// first takes its schema's default. A null key or value passes unchanged.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let part = self.part;
        let data = part.of(&mut record);
        if data.value.is_null() {
            return Ok(Some(record));
        }

        if let Some(to) = &self.whole {
            // `cast_part` casts the value, and warns if a cast to `float64` rounds a whole number. Its first argument
            // names the value in that warning.
            data.value = self.cast_part("the whole key or value", &data.value, to)?;
            if let Some(schema) = &data.schema {
                data.schema = Some(self.schemas.of(schema, |schema| cast_schema(schema, to))?);
            }
            return Ok(Some(record));
        }

        let value = std::mem::take(&mut data.value);
        let Some(schema) = &data.schema else {
            let mut map = require_map(value, PURPOSE)?;
            for (name, to) in &self.fields {
                // As in Kafka, a missing field is added as null.
                let value = map.entry(name.as_str().into()).or_default();
                *value =
                    self.cast_part(name, value, to).map_err(|error| error.within(format!("field {name}")))?;
            }
            data.value = Value::Map(map);
            return Ok(Some(record));
        };

        let made = self.schemas.of(schema, |schema| {
            let fields = schema.fields().iter().map(|(name, field)| match self.fields.get(&**name) {
                Some(to) => Ok((name.clone(), SchemaRef::from(cast_schema(field, to)?))),
                None => Ok((name.clone(), field.clone())),
            });
            Ok(Schema {
                optional: schema.optional,
                ..with_fields(schema, fields.collect::<Result<Vec<_>>>()?)
            })
        })?;

        let value = require_struct(value, PURPOSE)?;
        let values = value.schema().fields().iter().zip(value.values()).map(|((name, schema), value)| {
            let value = or_default(value, schema, self.defaults);
            match self.fields.get(&**name) {
                Some(to) => {
                    self.cast_part(name, &value, to).map_err(|error| error.within(format!("field {name}")))
                }
                None => Ok(value),
            }
        });
        *data = Struct::of(made, values.collect::<Result<_>>()?)?.into();
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_keeps_every_digit_of_its_whole_part() {
        for (unscaled, scale, expected) in [
            (9_007_199_254_740_993_i128, 0, 9_007_199_254_740_993),
            (-900_719_925_474_099_399, 2, -9_007_199_254_740_993),
            (99_999_999_999_999_999_999, 20, 0),
            (5, 1, 0),
            (12, -3, 12_000),
        ] {
            let decimal = Value::Decimal(Decimal::new(unscaled, scale));
            assert_eq!(cast(&decimal, &Kind::Int64).unwrap(), Value::Int64(expected));
        }
    }
}
