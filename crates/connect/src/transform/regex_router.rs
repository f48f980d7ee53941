//! `RegexRouter`: another topic for records whose topic matches whole.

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
    let text = config.string("regex");
    let compile = |text: &str| {
        Regex::new(text).map_err(|error| {
            let why = error.to_string().lines().last().unwrap_or_default().to_owned();
            Error::config(format!("Invalid value {text} for configuration regex: Invalid regex: {why}"))
        })
    };
    let (whole, first) = (compile(&format!("^(?:{text})$"))?, compile(text)?);
    Ok(Box::new(RegexRouter { whole, first, replacement: config.string("replacement").to_owned() }))
}

struct RegexRouter {
    /// Decides.
    whole: Regex,
    /// Is replaced. Of `a|ab` that is the `a` of a topic `ab`, as in Java.
    first: Regex,
    replacement: String,
}

impl Transform for RegexRouter {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        if self.whole.is_match(&record.topic) {
            let routed = self.first.replace(&record.topic, &self.replacement, 1);
            record.topic = routed
                .map_err(|error| Error::data(format!("replacement {}: {error}", self.replacement)))?
                .into();
        }
        Ok(Some(record))
    }
}
