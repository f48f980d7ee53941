//! Confluent's `ExtractTopic`: the key, the value, one of their fields or a header names the topic.

use super::json_path::JsonPath;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::Value;
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "field",
        Type::String,
        Importance::Medium,
        "The field or header with the topic. If empty, it is the whole key or value.",
    )
    .default(""),
    ConfigKey::new(
        "field.format",
        Type::String,
        Importance::Medium,
        "Whether field is a name (PLAIN) or a path such as $.a.b.",
    )
    .default("PLAIN")
    .validator(Validator::OneOfAnyCase(&["PLAIN", "JSON_PATH"])),
    ConfigKey::new(
        "skip.missing.or.null",
        Type::Boolean,
        Importance::Low,
        "Whether a record without a topic in it keeps its topic, instead of being an error.",
    )
    .default("false"),
];

/// Creates the transform. With [`Part::Record`], the topic is taken from a header.
pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let name = config.string("field");
    let is_path = config.string("field.format").eq_ignore_ascii_case("JSON_PATH");
    if part == Part::Record && (name.is_empty() || is_path) {
        return Err(Error::config("field must be the plain name of a header"));
    }
    let path = if is_path { JsonPath::parse(name)? } else { JsonPath::of_field(name) };
    Ok(Box::new(ExtractTopic {
        part,
        name: name.to_owned(),
        path,
        skips: config.boolean("skip.missing.or.null"),
    }))
}

struct ExtractTopic {
    part: Part,
    name: String,
    path: JsonPath,
    skips: bool,
}

impl Transform for ExtractTopic {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let found = match self.part {
            Part::Key => self.path.select(&record.key.value),
            Part::Value => self.path.select(&record.value.value),
            Part::Record => record.headers.last(&self.name),
        };
        match found.filter(|value| !value.is_null() && value.as_str() != Some("")) {
            Some(value @ (Value::Struct(_) | Value::Map(_) | Value::Array(_))) => {
                return Err(Error::data(format!("a {} cannot be the name of a topic", value.kind())));
            }
            Some(value) => record.topic = value.to_string().into(),
            None if self.skips => {}
            None => {
                return Err(Error::data(format!(
                    "the topic in {:?} is missing or null; see skip.missing.or.null",
                    self.name
                )));
            }
        }
        Ok(Some(record))
    }
}
