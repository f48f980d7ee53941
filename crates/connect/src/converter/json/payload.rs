//! Applies a schema to a parsed JSON payload.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Encoding, logical};
use crate::data::{Decimal, Kind, Logical, Map, SchemaRef, Struct, Value};
use crate::error::{Error, Result};

/// Converts a schemaless value to the schema's type. With `encoding.defaults`, a null becomes the schema's default.
/// With `encoding.text`, the readable forms of `logical.format=text` are accepted too.
pub(super) fn typed(schema: &SchemaRef, json: Value, encoding: Encoding) -> Result<Value> {
    if json.is_null() {
        return match &schema.default {
            Some(default) if encoding.defaults => Ok(default.clone()),
            _ if schema.optional => Ok(Value::Null),
            _ => Err(Error::data(format!("Invalid null value for required {} field", schema.kind))),
        };
    }

    if encoding.text
        && let Some(value) = logical::parse(schema, &json)
    {
        return Ok(value);
    }

    let found = json.kind();
    let wrong = || Error::data(format!("a JSON {found} is not valid for a schema of type {}", schema.kind));
    if let Some(logical) = schema.logical() {
        return typed_logical(logical, json).ok_or_else(wrong);
    }

    let integer = |json: &Value| match json {
        Value::Int64(value) => Some(*value),
        _ => None,
    };
    let float = |json: &Value| match json {
        Value::Int64(value) => Some(*value as f64),
        Value::Float64(value) => Some(*value),
        Value::Decimal(value) => Some(value.to_f64()),

        // JSON has no numbers for NaN and the infinities, so the converter writes those three as strings.
        Value::String(text) => {
            ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()).then(|| text.parse().ok())?
        }
        _ => None,
    };

    let value = match (&schema.kind, json) {
        (Kind::Boolean, Value::Boolean(value)) => Some(Value::Boolean(value)),
        (Kind::Int8, json) => integer(&json).and_then(|value| value.try_into().ok()).map(Value::Int8),
        (Kind::Int16, json) => integer(&json).and_then(|value| value.try_into().ok()).map(Value::Int16),
        (Kind::Int32, json) => integer(&json).and_then(|value| value.try_into().ok()).map(Value::Int32),
        (Kind::Int64, json) => integer(&json).map(Value::Int64),
        (Kind::Float32, json) => float(&json).map(|value| Value::Float32(value as f32)),
        (Kind::Float64, json) => float(&json).map(Value::Float64),
        (Kind::String, Value::String(text)) => Some(Value::String(text)),
        (Kind::Bytes, Value::String(text)) => STANDARD.decode(text).ok().map(Value::from),
        (Kind::Array(of), Value::Array(values)) => {
            let values = values.into_iter().map(|value| typed(of, value, encoding));
            Some(Value::Array(values.collect::<Result<_>>()?))
        }
        (Kind::Map(keys, values), json) => map(keys, values, json, encoding)?,
        (Kind::Struct(_), Value::Map(map)) => return structure(schema, *map, encoding),
        _ => None,
    };
    value.ok_or_else(wrong)
}

fn typed_logical(logical: Logical, json: Value) -> Option<Value> {
    let int = |json: &Value| json.as_i64().and_then(|value| i32::try_from(value).ok());
    match (logical, json) {
        (Logical::Decimal(scale), Value::String(text)) => {
            Some(Value::Decimal(Decimal::from_bytes(&STANDARD.decode(text).ok()?, scale)))
        }
        (Logical::Decimal(scale), json) => {
            json.to_string().parse::<Decimal>().ok()?.rescaled(scale).map(Value::Decimal)
        }
        (Logical::Date, json) => int(&json).map(Value::Date),
        (Logical::Time, json) => int(&json).map(Value::Time),
        (Logical::Timestamp, json) => json.as_i64().map(Value::Timestamp),
    }
}

/// Converts a JSON object, or an array of pairs, to a map.
fn map(keys: &SchemaRef, values: &SchemaRef, json: Value, encoding: Encoding) -> Result<Option<Value>> {
    let mut map = Map::new();
    match json {
        Value::Map(entries) if keys.kind == Kind::String => {
            for (key, value) in *entries {
                map.insert(key, typed(values, value, encoding)?);
            }
        }
        Value::Array(pairs) => {
            for pair in pairs {
                let Value::Array(pair) = pair else { return Ok(None) };
                let Ok([key, value]) = <[Value; 2]>::try_from(pair) else { return Ok(None) };
                map.insert(typed(keys, key, encoding)?, typed(values, value, encoding)?);
            }
        }
        _ => return Ok(None),
    }
    Ok(Some(Value::Map(Box::new(map))))
}

fn structure(schema: &SchemaRef, mut map: Map, encoding: Encoding) -> Result<Value> {
    let values = schema.fields().iter().map(|(name, schema)| {
        let value = map.get_mut(&**name).map(std::mem::take).unwrap_or_default();
        typed(schema, value, encoding).map_err(|error| error.within(format!("field {name}")))
    });
    let values = values.collect::<Result<_>>()?;
    Ok(Value::Struct(Struct::of(schema.clone(), values)?))
}
