//! `SimpleHeaderConverter`: writes values as text, and infers the type when reading: `42` is an int8, `[1,2]`
//! an array, `hello` a string.

use bytes::Bytes;

use super::Converter;
use crate::config::Config;
use crate::data::{Decimal, Kind, Schema, SchemaAndValue, SchemaRef, Value};
use crate::error::Result;

/// The name of a schema whose bytes are written as they are, and not in Base64.
pub const RAW_HEADER: &str = "ottla.RawHeader";

pub(super) fn make(_config: &Config) -> Result<Box<dyn Converter>> {
    Ok(Box::new(SimpleHeaderConverter))
}

struct SimpleHeaderConverter;

impl Converter for SimpleHeaderConverter {
    fn write(&self, _topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        if let (Some(schema), Value::Bytes(bytes)) = (&data.schema, &data.value)
            && schema.name.as_deref() == Some(RAW_HEADER)
        {
            return Ok(Some(bytes.clone()));
        }

        let mut text = String::new();
        write(&mut text, &data.value, false);
        Ok((!data.value.is_null()).then(|| text.into()))
    }

    fn read(&self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        // As in Kafka, a binary header is not an error.
        Ok(parse(&String::from_utf8_lossy(bytes)))
    }
}

/// Writes a value as text. `inside` says that the value is part of an array or map, where strings are quoted.
fn write(text: &mut String, value: &Value, inside: bool) {
    match value {
        Value::String(string) if inside => {
            text.push('"');
            text.push_str(&string.replace('\\', "\\\\").replace('"', "\\\""));
            text.push('"');
        }
        Value::Bytes(bytes) => {
            use base64::Engine;
            text.push_str(&base64::engine::general_purpose::STANDARD.encode(bytes));
        }
        Value::Array(values) => {
            text.push('[');
            for (index, value) in values.iter().enumerate() {
                text.push_str(if index == 0 { "" } else { "," });
                write(text, value, true);
            }
            text.push(']');
        }
        Value::Struct(fields) => {
            write(text, &Value::map(fields.iter().map(|(name, value)| (name, value.clone()))), inside)
        }
        Value::Map(map) => {
            text.push('{');
            for (index, (key, value)) in map.iter().enumerate() {
                text.push_str(if index == 0 { "" } else { "," });
                write(text, key, true);
                text.push(':');
                write(text, value, true);
            }
            text.push('}');
        }
        other => text.push_str(&other.to_string()),
    }
}

/// Parses text, and infers its type and schema.
pub(crate) fn parse(text: &str) -> SchemaAndValue {
    let value = match text.trim() {
        "" => Value::from(text),
        "null" => return SchemaAndValue::NULL,
        "true" => Value::Boolean(true),
        "false" => Value::Boolean(false),
        trimmed => number(trimmed).or_else(|| collection(trimmed)).unwrap_or_else(|| text.into()),
    };
    SchemaAndValue { schema: schema_of(&value), value }
}

/// Parses a number into the narrowest type that holds it.
fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }

    if let Ok(value) = text.parse::<i64>() {
        let narrowest = i8::try_from(value)
            .map(Value::Int8)
            .or_else(|_| i16::try_from(value).map(Value::Int16))
            .or_else(|_| i32::try_from(value).map(Value::Int32))
            .unwrap_or(Value::Int64(value));
        return Some(narrowest);
    }

    let decimal: Decimal = text.parse().ok()?;
    let (narrow, wide) = (decimal.to_f64() as f32, decimal.to_f64());
    let keeps_digits = |text: String| {
        text.parse::<Decimal>().is_ok_and(|other| other.to_plain_string() == decimal.to_plain_string())
    };
    Some(if keeps_digits(format!("{narrow:?}")) {
        Value::Float32(narrow)
    } else if keeps_digits(format!("{wide:?}")) {
        Value::Float64(wide)
    } else {
        Value::Decimal(decimal)
    })
}

/// Parses an array or map in JSON syntax.
fn collection(text: &str) -> Option<Value> {
    if !text.starts_with(['[', '{']) {
        return None;
    }
    serde_json::from_str(text).ok().map(|json: serde_json::Value| from_json(&json))
}

fn from_json(json: &serde_json::Value) -> Value {
    match json {
        serde_json::Value::Array(values) => Value::Array(values.iter().map(from_json).collect()),
        serde_json::Value::Object(map) => {
            Value::map(map.iter().map(|(key, value)| (key.as_str(), from_json(value))))
        }
        serde_json::Value::String(text) => text.as_str().into(),
        serde_json::Value::Null => Value::Null,
        other => parse(&other.to_string()).value,
    }
}

/// Infers the schema of a value. Returns `None` if its elements differ in type.
pub(crate) fn schema_of(value: &Value) -> Option<SchemaRef> {
    let schema = match value {
        Value::Null => return None,
        Value::Int8(_) => Schema::int8(),
        Value::Int16(_) => Schema::int16(),
        Value::Int32(_) => Schema::int32(),
        Value::Int64(_) => Schema::int64(),
        Value::Float32(_) => Schema::float32(),
        Value::Float64(_) => Schema::float64(),
        Value::Boolean(_) => Schema::boolean(),
        Value::String(_) => Schema::string(),
        Value::Bytes(_) => Schema::bytes(),
        Value::Array(values) => Schema::of(Kind::Array(shared(values.iter())?)),
        Value::Map(map) => Schema::of(Kind::Map(shared(map.keys())?, shared(map.values())?)),
        Value::Struct(value) => return Some(value.schema().clone()),
        Value::Decimal(value) => Schema::decimal(value.scale),
        Value::Date(_) => Schema::date(),
        Value::Time(_) => Schema::time(),
        Value::Timestamp(_) => Schema::timestamp(),
    };
    Some(schema.into())
}

/// Returns the schema that all the values share, if any.
fn shared<'a>(mut values: impl Iterator<Item = &'a Value>) -> Option<SchemaRef> {
    let first = schema_of(values.next()?)?;
    values.all(|value| schema_of(value).as_ref() == Some(&first)).then_some(first)
}
