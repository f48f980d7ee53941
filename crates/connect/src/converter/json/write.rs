//! Serializes values as JSON, following their schema if they have one.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::converter::declared::UNSIGNED;
use crate::data::{Kind, Schema, Struct, Value};
use crate::error::{Error, Result};

/// Serialization options.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    /// Decimals are written as numbers instead of base64 of the unscaled value.
    pub(super) numeric: bool,
    /// Logical types are written as readable numbers and strings.
    pub(super) text: bool,
    /// A null is replaced by its schema's default.
    pub(super) defaults: bool,
}

impl Writer {
    /// Appends a value to `json`. `schema` is `None` for a schemaless value.
    pub(super) fn value(self, json: &mut Vec<u8>, schema: Option<&Schema>, value: &Value) -> Result<()> {
        if self.text && super::logical::write_readable(json, schema, value) {
            return Ok(());
        }

        match value {
            Value::Null => return self.null(json, schema),
            Value::Boolean(value) => write!(json, "{value}"),
            Value::Int8(value) => return integer(json, (*value).into()),
            Value::Int16(value) => return integer(json, (*value).into()),
            Value::Int32(value) | Value::Date(value) | Value::Time(value) => {
                return integer(json, (*value).into());
            }
            Value::Int64(value) | Value::Timestamp(value) => return integer(json, *value),
            Value::Float32(value) if value.is_finite() => write!(json, "{value:?}"),
            Value::Float64(value) if value.is_finite() => write!(json, "{value:?}"),
            Value::Float32(value) => write!(json, "\"{}\"", java_float((*value).into())),
            Value::Float64(value) => write!(json, "\"{}\"", java_float(*value)),
            Value::String(text) => return string(json, text),
            Value::Bytes(bytes) => return base64_string(json, bytes),

            // A decimal is a JSON number if that is configured, if it has no schema, or if it stands for an unsigned
            // integer. Any other decimal is the Base64 of its unscaled value.
            Value::Decimal(value)
                if self.numeric || schema.is_none_or(|schema| schema.parameters.contains_key(UNSIGNED)) =>
            {
                write!(json, "{value}")
            }
            Value::Decimal(value) => return base64_string(json, &value.to_bytes()),
            Value::Array(values) => return self.array(json, schema, values),
            Value::Map(map) => return self.map(json, schema, map),
            Value::Struct(value) => return self.structure(json, value),
        }
        .map_err(|error| Error::data(error.to_string()))
    }

    fn null(self, json: &mut Vec<u8>, schema: Option<&Schema>) -> Result<()> {
        match schema {
            Some(Schema { default: Some(default), .. }) if self.defaults => self.value(json, schema, default),
            Some(Schema { optional: false, .. }) => Err(Error::data(
                "Conversion error: null value for field that is required and has no default value",
            )),
            _ => {
                json.extend_from_slice(b"null");
                Ok(())
            }
        }
    }

    fn array(self, json: &mut Vec<u8>, schema: Option<&Schema>, values: &[Value]) -> Result<()> {
        let of = match schema.map(|schema| &schema.kind) {
            Some(Kind::Array(of)) => Some(&**of),
            _ => None,
        };
        json.push(b'[');
        for (index, value) in values.iter().enumerate() {
            separate(json, index);
            self.value(json, of, value)?;
        }
        json.push(b']');
        Ok(())
    }

    /// Writes a map as an object if all keys are strings, and otherwise as an array of pairs.
    fn map(self, json: &mut Vec<u8>, schema: Option<&Schema>, map: &crate::data::Map) -> Result<()> {
        let (keys, values) = match schema.map(|schema| &schema.kind) {
            Some(Kind::Map(keys, values)) => (Some(&**keys), Some(&**values)),
            _ => (None, None),
        };
        let object = match keys {
            Some(keys) => keys.kind == Kind::String && !keys.optional,
            None => map.keys().all(|key| key.as_str().is_some()),
        };

        json.push(if object { b'{' } else { b'[' });
        for (index, (key, value)) in map.iter().enumerate() {
            separate(json, index);
            if !object {
                json.push(b'[');
            }
            self.value(json, keys, key)?;
            json.push(if object { b':' } else { b',' });
            self.value(json, values, value)?;
            if !object {
                json.push(b']');
            }
        }
        json.push(if object { b'}' } else { b']' });
        Ok(())
    }

    #[inline(never)]
    fn structure(self, json: &mut Vec<u8>, value: &Struct) -> Result<()> {
        json.push(b'{');
        let fields = value.schema().fields();
        for (index, ((name, schema), value)) in fields.iter().zip(value.values()).enumerate() {
            separate(json, index);
            if fields.has_plain_names() {
                plain_string(json, name);
            } else {
                string(json, name)?;
            }
            json.push(b':');
            // The most common kinds of value are written here, which saves a recursive call.
            match value {
                Value::String(text) => string(json, text)?,
                Value::Int64(number) if !self.text || schema.name.is_none() => integer(json, *number)?,
                Value::Null if schema.optional && schema.default.is_none() => json.extend_from_slice(b"null"),
                _ => self
                    .value(json, Some(schema), value)
                    .map_err(|error| error.within(format!("field {name}")))?,
            }
        }
        json.push(b'}');
        Ok(())
    }
}

/// Writes the comma before each element but the first.
pub(super) fn separate(json: &mut Vec<u8>, index: usize) {
    if index > 0 {
        json.push(b',');
    }
}

fn integer(json: &mut Vec<u8>, number: i64) -> Result<()> {
    json.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    Ok(())
}

#[inline]
pub(super) fn string(json: &mut Vec<u8>, text: &str) -> Result<()> {
    // The fold has no branch for each byte, so that the compiler vectorizes the check.
    if text.bytes().fold(true, |is_plain, byte| is_plain & (byte >= b' ') & (byte != b'"') & (byte != b'\\'))
    {
        plain_string(json, text);
        return Ok(());
    }
    serde_json::to_writer(json, text).map_err(|error| Error::data(error.to_string()))
}

/// Writes text that needs no escaping.
#[inline]
fn plain_string(json: &mut Vec<u8>, text: &str) {
    json.reserve(text.len() + 3);
    json.push(b'"');
    json.extend_from_slice(text.as_bytes());
    json.push(b'"');
}

fn base64_string(json: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    json.push(b'"');
    let start = json.len();
    json.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD.encode_slice(bytes, &mut json[start..]).map_err(|error| Error::data(error.to_string()))?;
    json.push(b'"');
    Ok(())
}

/// Returns Java's name for NaN or an infinity, which Kafka Connect writes because JSON has no such numbers.
fn java_float(value: f64) -> &'static str {
    if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_are_escaped_and_bytes_are_padded() {
        for (length, name) in ["a_1", "a\"b", "a\\b", "a\nb", "größe"].into_iter().enumerate() {
            let bytes = vec![0xfb_u8; length];
            let expected = serde_json::json!({"_id": 1, name: STANDARD.encode(&bytes)});
            let schema = Schema::structure([("_id", Schema::int32()), (name, Schema::bytes())]);
            let row = Struct::of(schema.into(), vec![Value::Int32(1), bytes.into()]).unwrap();
            let mut json = Vec::new();
            super::super::EXACT.structure(&mut json, &row).unwrap();
            assert_eq!(String::from_utf8(json).unwrap(), expected.to_string());
        }
    }
}
