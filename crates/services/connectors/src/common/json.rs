//! Values to and from JSON text, for places that take no schemas.

use std::io::Read;
use std::sync::LazyLock;

use connect::converter::{self, Converter};
use connect::data::Headers;
use connect::{Error, Result, SchemaAndValue, SchemaRef, Value};
use serde_json::de::IoRead;
use serde_json::value::RawValue;
use serde_json::{Deserializer, StreamDeserializer};

use super::file_decoding::{Text, WHOLE_MAX, read_failed};

static JSON: LazyLock<Box<dyn Converter>> = LazyLock::new(|| schemaless("NUMERIC"));

fn schemaless(decimal_format: &str) -> Box<dyn Converter> {
    let settings = [("schemas.enable", "false"), ("decimal.format", decimal_format)];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    converter::make("JsonConverter", &settings).expect("the converter's settings are constant")
}

pub(crate) fn with_base64_decimals(data: &SchemaAndValue) -> Result<bytes::Bytes> {
    static CONVERTER: LazyLock<Box<dyn Converter>> = LazyLock::new(|| schemaless("BASE64"));
    Ok(CONVERTER.write("", data)?.unwrap_or_else(|| "null".into()))
}

/// Formats a value as JSON without a schema. Decimals of any length are written as numbers.
pub(crate) fn text(value: &Value) -> String {
    let schema = match value {
        Value::Struct(value) => Some(value.schema().clone()),
        _ => None,
    };
    let written = JSON.write("", &SchemaAndValue { schema, value: value.clone() });
    written
        .ok()
        .flatten()
        .map_or_else(|| value.to_string(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Formats headers as a JSON array of objects with `key` and `value`.
pub(crate) fn headers(headers: &Headers) -> String {
    let headers = headers.iter().map(|header| {
        Value::map([("key", header.key.as_str().into()), ("value", header.value.value.clone())])
    });
    text(&Value::Array(headers.collect()))
}

pub(crate) fn read(text: &str) -> Result<SchemaAndValue> {
    JSON.read("", Some(&text.to_owned().into()))
}

fn with_schemas() -> Result<Box<dyn Converter>> {
    converter::make("JsonConverter", &[("schemas.enable".to_owned(), "true".to_owned())].into())
}

/// Encodes an optional schema as an envelope with a null payload.
pub(crate) fn write_schema(schema: &SchemaRef) -> Result<bytes::Bytes> {
    let envelope = with_schemas()?.write("", &SchemaAndValue::new(schema.clone(), Value::Null))?;
    envelope.ok_or_else(|| Error::fatal("a schema was encoded as a tombstone"))
}

pub(crate) fn read_schema(envelope: Vec<u8>) -> Result<SchemaRef> {
    with_schemas()?.read("", Some(&envelope.into()))?.schema.ok_or_else(|| Error::data("it has no schema"))
}

/// The JSON values of a file.
pub(crate) enum JsonValues {
    Sequence(Box<StreamDeserializer<'static, IoRead<Text>, Box<RawValue>>>),
    Array(std::vec::IntoIter<Box<RawValue>>),
}

fn invalid(error: serde_json::Error) -> Error {
    if error.is_io() { read_failed(error.into()) } else { Error::data(format!("invalid JSON: {error}")) }
}

impl JsonValues {
    /// Reads the values of a file. With `splits_array`, a file that is one array gives the array's elements.
    pub(crate) fn new(text: Text, splits_array: bool) -> Result<Self> {
        if !splits_array || !text.sample().trim_start().starts_with('[') {
            return Ok(Self::Sequence(Box::new(Deserializer::from_reader(text).into_iter())));
        }
        let values: Vec<_> = serde_json::from_reader(text.take(WHOLE_MAX))
            .map_err(|error| invalid(error).within(format!("an array of at most {} MiB", WHOLE_MAX >> 20)))?;
        Ok(Self::Array(values.into_iter()))
    }

    pub(crate) fn next(&mut self) -> Result<Option<Box<RawValue>>> {
        match self {
            Self::Sequence(values) => values.next().transpose().map_err(invalid),
            Self::Array(values) => Ok(values.next()),
        }
    }
}
