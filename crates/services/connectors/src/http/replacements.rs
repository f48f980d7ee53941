//! `regex.patterns`: rewrites the text of each record before it joins a batch.

use connect::config::{Config, ConfigKey, Type};
use connect::{ConnectRecord, Error, Result};
use formats::regex::Regex;

use crate::common::config_keys::key;

pub(super) const KEYS: &[ConfigKey] = &[
    key(
        "regex.patterns",
        Type::String,
        "Regular expressions whose matches in each record's text are replaced, in order.",
    )
    .default(""),
    key("regex.replacements", Type::String, "A replacement for each, with $1, ${key} and ${topic}.")
        .default(""),
    key("regex.separator", Type::String, "Separator between the entries of both.").default("~"),
];

#[derive(Default)]
pub(super) struct Replacements(Vec<(Regex, String)>);

impl Replacements {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let [patterns, replacements] =
            ["regex.patterns", "regex.replacements"].map(|name| match config.string("regex.separator") {
                "" => vec![config.string(name)],
                separator => config.string(name).split(separator).collect(),
            });

        if patterns == [""] && replacements == [""] {
            return Ok(Self::default());
        }
        if patterns.len() != replacements.len() || patterns.contains(&"") {
            return Err(Error::config(
                "regex.patterns and regex.replacements must have the same number of entries",
            ));
        }

        let rule = |(pattern, replacement): (&str, &str)| {
            let pattern =
                Regex::new(pattern).map_err(|error| Error::config(format!("regex.patterns: {error}")))?;
            Ok((pattern, replacement.to_owned()))
        };
        patterns.into_iter().zip(replacements).map(rule).collect::<Result<_>>().map(Self)
    }

    pub(super) fn apply(&self, text: String, record: &ConnectRecord) -> Result<String> {
        let literal = |text: &str| text.replace('\\', r"\\").replace('$', r"\$");
        self.0.iter().try_fold(text, |text, (pattern, replacement)| {
            let key = if record.key.value.is_null() { String::new() } else { record.key.value.to_string() };
            let replacement =
                replacement.replace("${topic}", &literal(&record.topic)).replace("${key}", &literal(&key));
            pattern
                .replace(&text, &replacement, usize::MAX)
                .map_err(|error| Error::fatal(format!("regex.replacements: {error}")))
        })
    }
}
