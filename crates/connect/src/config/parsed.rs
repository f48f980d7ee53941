//! A parsed configuration. Invariant: every defined key has a value of its declared type or null, so the
//! typed getters cannot fail.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::{ConfigKey, ConfigValue, DefaultValue, Properties};
use crate::error::{Error, Result};
use crate::release::Release;
use crate::warnings::Warnings;

/// A validated configuration. The getters panic for an undefined key or the wrong type, which is a
/// programming error.
#[derive(Clone, Default)]
pub struct Config {
    values: BTreeMap<&'static str, ConfigValue>,
    originals: Properties,
    warnings: Warnings,
}

impl Config {
    /// Parses the properties against these key tables. Other keys are kept in [`Config::originals`].
    ///
    /// # Errors
    /// The first missing or invalid key, with Kafka's message.
    pub fn parse(tables: &[&'static [ConfigKey]], properties: &Properties) -> Result<Self> {
        let mut values = BTreeMap::new();
        for key in tables.iter().copied().flatten() {
            let value = read(key.name, key, properties.get(key.name).map(String::as_str));
            values.insert(key.name, value.map_err(Error::config)?);
        }
        Ok(Self { values, originals: properties.clone(), warnings: Warnings::of_connector(properties) })
    }

    /// Replaces the collection of warnings, as for a configuration that is derived from a task's.
    pub fn with_warnings(self, warnings: Warnings) -> Self {
        Self { warnings, ..self }
    }

    /// Returns where a task reports lossy conversions and guesses.
    pub fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    /// Returns whether the connector has `strict=true`, and so fails instead of making a lossy conversion.
    pub fn is_strict(&self) -> bool {
        self.warnings.is_strict()
    }

    /// Returns the release that created the connector, whose defaults it keeps.
    pub fn created_by(&self) -> Release {
        Release::of(&self.originals)
    }

    fn value(&self, name: &str) -> &ConfigValue {
        self.values.get(name).unwrap_or_else(|| panic!("the config key {name} is not defined"))
    }

    /// Returns a string, or the empty string for null.
    pub fn string(&self, name: &str) -> &str {
        self.optional(name).unwrap_or_default()
    }

    /// Returns a string or password, or `None` for null.
    pub fn optional(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            ConfigValue::Null => None,
            ConfigValue::String(text) | ConfigValue::Password(text) => Some(text),
            other => panic!("{name} is not a string but {other:?}"),
        }
    }

    /// Returns a boolean, or false for null.
    pub fn boolean(&self, name: &str) -> bool {
        match self.value(name) {
            ConfigValue::Null => false,
            ConfigValue::Boolean(value) => *value,
            other => panic!("{name} is not a boolean but {other:?}"),
        }
    }

    /// Returns an integer, or 0 for null.
    pub fn int(&self, name: &str) -> i64 {
        match self.value(name) {
            ConfigValue::Null => 0,
            ConfigValue::Integer(value) => *value,
            other => panic!("{name} is not an integer but {other:?}"),
        }
    }

    /// Returns a floating-point number, or 0 for null.
    pub fn double(&self, name: &str) -> f64 {
        match self.value(name) {
            ConfigValue::Null => 0.0,
            ConfigValue::Double(value) => *value,
            other => panic!("{name} is not a number but {other:?}"),
        }
    }

    /// Returns an integer as a size or count. A negative value gives 0.
    pub fn size(&self, name: &str) -> usize {
        usize::try_from(self.int(name)).unwrap_or(0)
    }

    /// Returns an integer of milliseconds as a duration. A negative value gives zero.
    pub fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(u64::try_from(self.int(name)).unwrap_or(0))
    }

    /// Returns a list, which is empty for null.
    pub fn list(&self, name: &str) -> &[String] {
        match self.value(name) {
            ConfigValue::Null => &[],
            ConfigValue::List(words) => words,
            other => panic!("{name} is not a list but {other:?}"),
        }
    }

    /// Returns all properties, unparsed.
    pub fn originals(&self) -> &Properties {
        &self.originals
    }

    /// Returns the properties whose names have this prefix, with the prefix removed.
    pub fn with_prefix(&self, prefix: &str) -> Properties {
        let all = self.originals.iter();
        all.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    }
}

/// Prints only the parsed values, because the original properties may contain passwords.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(&self.values).finish()
    }
}

/// Returns the given or default value of a key. The error is a complete message.
pub(super) fn read(
    name: &str,
    key: &ConfigKey,
    given: Option<&str>,
) -> std::result::Result<ConfigValue, String> {
    match (given, key.default) {
        (Some(text), _) | (None, DefaultValue::Value(text)) => ConfigValue::parse(name, key, text),
        (None, DefaultValue::Null) => Ok(ConfigValue::Null),
        (None, DefaultValue::Required) => {
            Err(format!("Missing required configuration \"{name}\" which has no default value."))
        }
    }
}
