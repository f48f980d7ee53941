//! Debezium's `BinaryDataConverter`, for outbox events: bytes pass unchanged, and other values go to a second converter.

use bytes::Bytes;

use super::{Converter, TYPE};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::{Kind, SchemaAndValue, Value};
use crate::error::Result;

const DELEGATE: &str = "delegate.converter.type";

pub(super) const KEYS: &[ConfigKey] = &[
    TYPE,
    ConfigKey::new(
        DELEGATE,
        Type::String,
        Importance::High,
        "The converter of values that are not bytes, such as heartbeats.",
    )
    .null(),
    ConfigKey::new("delegate.converter.type.*", Type::Password, Importance::High, "Its settings.").null(),
];

pub(super) fn make(config: &Config) -> Result<Box<dyn Converter>> {
    let mut settings = config.with_prefix(&format!("{DELEGATE}."));
    settings.insert(TYPE.name.to_owned(), config.string(TYPE.name).to_owned());
    let delegate = config.optional(DELEGATE).map(|class| super::make(class, &settings)).transpose()?;
    Ok(Box::new(Binary { bytes: super::primitives::bytes(config)?, delegate }))
}

struct Binary {
    bytes: Box<dyn Converter>,
    delegate: Option<Box<dyn Converter>>,
}

impl Converter for Binary {
    fn write(&self, topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        let is_bytes = matches!(data.value, Value::Bytes(_))
            || data.value.is_null() && data.schema.as_ref().is_none_or(|schema| schema.kind == Kind::Bytes);
        self.delegate.as_ref().filter(|_| !is_bytes).unwrap_or(&self.bytes).write(topic, data)
    }

    fn read(&self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.bytes.read(topic, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_values_go_to_the_delegate() {
        let settings = [(DELEGATE, "JsonConverter"), ("delegate.converter.type.schemas.enable", "false")];
        let converter = crate::converter::make(
            "BinaryDataConverter",
            &settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        )
        .unwrap();
        let write = |value: Value| converter.write("t", &SchemaAndValue::schemaless(value)).unwrap();
        assert_eq!(
            [write(b"a".to_vec().into()), write("a".into()), write(Value::Null)],
            [Some("a".into()), Some("\"a\"".into()), None]
        );
    }
}
