//! Confluent's `Filter`: keeps or drops the records whose key or value matches a JSONPath condition.

use super::json_path::JsonPath;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "filter.condition",
        Type::String,
        Importance::High,
        "A JSONPath with a filter, such as $[?(@.amount < 42 && @.state == 'paid')].",
    ),
    ConfigKey::new(
        "filter.type",
        Type::String,
        Importance::High,
        "Whether matching records are the ones kept or the ones dropped.",
    )
    .validator(Validator::OneOfAnyCase(&["include", "exclude"])),
    ConfigKey::new(
        "missing.or.null.behavior",
        Type::String,
        Importance::Medium,
        "For a record in which the path before the filter is missing or null.",
    )
    .default("fail")
    .validator(Validator::OneOfAnyCase(&["fail", "include", "exclude"])),
];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let is = |name: &str, value: &str| config.string(name).eq_ignore_ascii_case(value);
    Ok(Box::new(Filter {
        part,
        condition: JsonPath::parse(config.string("filter.condition"))?,
        keeps_matches: is("filter.type", "include"),
        keeps_missing: (!is("missing.or.null.behavior", "fail"))
            .then(|| is("missing.or.null.behavior", "include")),
    }))
}

struct Filter {
    part: Part,
    condition: JsonPath,
    keeps_matches: bool,
    /// Whether a record is kept if the path is missing or null. With `None`, such a record is an error.
    keeps_missing: Option<bool>,
}

impl Transform for Filter {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let keeps = self
            .condition
            .matches(&self.part.of(&mut record).value)
            .map(|matches| matches == self.keeps_matches);
        let keeps = keeps.or(self.keeps_missing).ok_or_else(|| {
            Error::data("the path of filter.condition is missing or null; see missing.or.null.behavior")
        })?;
        Ok(keeps.then_some(record))
    }
}
