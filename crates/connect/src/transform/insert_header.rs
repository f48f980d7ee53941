//! `InsertHeader`: adds a header with a fixed value.

use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::converter::parse_literal;
use crate::data::SchemaAndValue;
use crate::error::Result;
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("header", Type::String, Importance::High, "The name of the header.")
        .validator(Validator::NonEmpty),
    ConfigKey::new(
        "value.literal",
        Type::String,
        Importance::High,
        "The header's value: a number, true, false, a JSON list or map, or otherwise a string.",
    ),
];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let value = parse_literal(config.string("value.literal"));
    Ok(Box::new(InsertHeader { header: config.string("header").to_owned(), value }))
}

struct InsertHeader {
    header: String,
    value: SchemaAndValue,
}

impl Transform for InsertHeader {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        record.headers.add(&*self.header, self.value.clone());
        Ok(Some(record))
    }
}
