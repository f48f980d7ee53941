//! Converters for primitive values (numbers, strings and bytes), in the formats of Kafka's serializers.

use std::sync::LazyLock;

use bytes::Bytes;

use super::{Converter, TYPE};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Value};
use crate::error::{Error, Result};

pub(super) const STRING_KEYS: &[ConfigKey] = &[
    TYPE,
    ConfigKey::new(
        "converter.encoding",
        Type::String,
        Importance::High,
        "Character encoding of strings: UTF-8.",
    )
    .default("UTF-8")
    .validator(Validator::OneOfAnyCase(&["UTF-8", "UTF8"])),
];

/// The converter of one primitive type: its schema, serializer and deserializer.
struct Plain {
    schema: &'static LazyLock<SchemaRef>,
    write: fn(&SchemaAndValue) -> Result<Bytes>,
    read: fn(&Bytes) -> Result<Value>,
}

impl Converter for Plain {
    fn write(&self, _topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        if data.value.is_null() {
            return Ok(None);
        }
        (self.write)(data).map(Some)
    }

    fn read(&self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let value = bytes.map_or(Ok(Value::Null), self.read)?;
        Ok(SchemaAndValue { schema: Some((*self.schema).clone()), value })
    }
}

macro_rules! numbers {
    ($($function:ident $kind:ident $type:ty, $schema:ident $java:literal;)*) => {$(
        pub(super) fn $function(_config: &Config) -> Result<Box<dyn Converter>> {
            static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| Schema::$schema().optional().into());
            Ok(Box::new(Plain {
                schema: &SCHEMA,
                write: |data| match &data.value {
                    Value::$kind(value) => Ok(Bytes::copy_from_slice(&value.to_be_bytes())),
                    other => Err(Error::data(format!("Failed to serialize to {}: the value is a {}", $java, other.kind()))),
                },
                read: |bytes| match bytes[..].try_into() {
                    Ok(bytes) => Ok(Value::$kind(<$type>::from_be_bytes(bytes))),
                    Err(_) => Err(Error::data(format!(
                        "Failed to deserialize to {}: Size of data received is {} and not {}",
                        $java, bytes.len(), size_of::<$type>()
                    ))),
                },
            }))
        }
    )*};
}

numbers! {
    short Int16 i16, int16 "short";
    integer Int32 i32, int32 "int";
    long Int64 i64, int64 "long";
    float Float32 f32, float32 "float";
    double Float64 f64, float64 "double";
}

pub(super) fn boolean(_config: &Config) -> Result<Box<dyn Converter>> {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| Schema::boolean().optional().into());
    Ok(Box::new(Plain {
        schema: &SCHEMA,
        write: |data| match &data.value {
            Value::Boolean(value) => Ok(Bytes::from_static(if *value { &[1] } else { &[0] })),
            other => {
                Err(Error::data(format!("Failed to serialize to boolean: the value is a {}", other.kind())))
            }
        },
        read: |bytes| match bytes[..] {
            [0] => Ok(Value::Boolean(false)),
            [1] => Ok(Value::Boolean(true)),
            _ => Err(Error::data("Failed to deserialize to boolean: one byte, 0 or 1, is expected")),
        },
    }))
}

pub(super) fn bytes(_config: &Config) -> Result<Box<dyn Converter>> {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| Schema::bytes().optional().into());
    Ok(Box::new(Plain {
        schema: &SCHEMA,
        write: |data| match (&data.value, &data.schema) {
            (Value::Bytes(value), _) => Ok(value.clone()),
            (_, Some(schema)) => {
                Err(Error::data(format!("Invalid schema type for ByteArrayConverter: {}", schema.kind)))
            }
            (other, None) => Err(Error::data(format!(
                "ByteArrayConverter is not compatible with objects of type {}",
                other.kind()
            ))),
        },
        read: |bytes| Ok(Value::Bytes(bytes.clone())),
    }))
}

/// Creates `StringConverter`, which writes any value as text; see [`Value`]'s `Display`.
pub(super) fn string(_config: &Config) -> Result<Box<dyn Converter>> {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().optional().into());
    Ok(Box::new(Plain {
        schema: &SCHEMA,
        write: |data| match &data.value {
            Value::String(text) => Ok(Bytes::copy_from_slice(text.as_bytes())),
            other => Ok(other.to_string().into()),
        },
        read: |bytes| Ok(Value::String(String::from_utf8_lossy(bytes).into_owned())),
    }))
}
