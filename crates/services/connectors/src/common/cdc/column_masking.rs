//! `column.mask.with.N.chars` and `column.truncate.to.N.chars`.

use connect::{Error, Properties, Result, Value};
use formats::regex::Regex;

use super::include_exclude::whole;

/// How a column's values are hidden. If several rules match a column, the smallest mask in this type's order applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mask {
    Stars(u16),
    Truncate(usize),
}

impl Mask {
    /// The rules of a configuration, each with a pattern for `schema.table.column`.
    pub(crate) fn rules(properties: &Properties) -> Result<Vec<(Regex, Self)>> {
        let mut rules = Vec::new();
        for (name, patterns) in properties {
            let length = |prefix| name.strip_prefix(prefix)?.strip_suffix(".chars");
            let mask = match (length("column.mask.with."), length("column.truncate.to.")) {
                (Some(length), _) => length.parse().map(Self::Stars),
                (_, Some(length)) => length.parse().map(Self::Truncate),
                _ => continue,
            };
            let mask = mask.map_err(|error| Error::config(format!("{name}: invalid length: {error}")))?;
            for pattern in patterns.split(',') {
                rules.push((whole(pattern.trim()).map_err(|error| error.within(name))?, mask));
            }
        }
        Ok(rules)
    }

    pub(crate) fn apply(self, value: Value) -> Value {
        match (self, value) {
            (Self::Stars(count), _) => "*".repeat(count.into()).into(),
            (Self::Truncate(count), Value::String(text)) => Value::String(text.chars().take(count).collect()),
            (Self::Truncate(count), Value::Bytes(bytes)) => bytes.slice(..count.min(bytes.len())).into(),
            (_, other) => other,
        }
    }
}
