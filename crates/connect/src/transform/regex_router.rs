//! `RegexRouter`: renames the topic of records whose whole topic name matches a pattern.

use formats::regex::Regex;

use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new("regex", Type::String, Importance::High, "Regular expression for the whole topic name."),
    ConfigKey::new(
        "replacement",
        Type::String,
        Importance::High,
        "The new topic name; $1 is the first capture group.",
    ),
];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(Rename::new(config, "regex", "replacement")?))
}

/// Replaces names that match a pattern as a whole.
pub(super) struct Rename {
    /// The anchored pattern, which decides whether a name matches.
    whole: Regex,
    /// The unanchored pattern, whose first match is replaced. As in Java, for `a|ab` that is the `a` of `ab`.
    first: Regex,
    replacement: String,
}

impl Rename {
    /// Reads the pattern and its replacement from the settings with the names `regex` and `replacement`.
    pub(super) fn new(config: &Config, regex: &str, replacement: &str) -> Result<Self> {
        let text = config.string(regex);
        let compile = |text: &str| {
            Regex::new(text).map_err(|error| {
                let why = error.to_string().lines().last().unwrap_or_default().to_owned();
                Error::config(format!("Invalid value {text} for configuration {regex}: Invalid regex: {why}"))
            })
        };
        Ok(Self {
            whole: compile(&format!("^(?:{text})$"))?,
            first: compile(text)?,
            replacement: config.string(replacement).to_owned(),
        })
    }

    /// Returns the new name, or `None` for a name that does not match.
    pub(super) fn of(&self, name: &str) -> Result<Option<String>> {
        let replaced = self.whole.is_match(name).then(|| self.first.replace(name, &self.replacement, 1));
        replaced
            .transpose()
            .map_err(|error| Error::data(format!("replacement {}: {error}", self.replacement)))
    }
}

impl Transform for Rename {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        record.topic = self.of(&record.topic)?.map_or(record.topic, Into::into);
        Ok(Some(record))
    }
}
