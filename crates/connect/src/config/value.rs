//! Parses and validates one config value. The error messages are Kafka's.

use std::fmt;

use super::{ConfigKey, Type, Validator};

/// A parsed config value.
#[derive(Clone, PartialEq)]
pub enum ConfigValue {
    /// Not given, and the default is null.
    Null,
    /// The value of a [`Type::Boolean`].
    Boolean(bool),
    /// The value of a [`Type::String`] or [`Type::Class`].
    String(String),
    /// The value of a [`Type::Int`], [`Type::Short`] or [`Type::Long`].
    Integer(i64),
    /// The value of a [`Type::Double`].
    Double(f64),
    /// The value of a [`Type::List`].
    List(Vec<String>),
    /// The value of a [`Type::Password`].
    Password(String),
}

impl fmt::Debug for ConfigValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => value.fmt(f),
            Self::String(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Double(value) => value.fmt(f),
            Self::List(value) => value.fmt(f),
            Self::Password(_) => f.write_str(HIDDEN),
        }
    }
}

/// The placeholder that is shown instead of a password.
pub(crate) const HIDDEN: &str = "[hidden]";

impl ConfigValue {
    /// Parses and validates a value. The error is a complete message.
    pub(crate) fn parse(name: &str, key: &ConfigKey, text: &str) -> Result<Self, String> {
        let text = if key.kind == Type::String && !keeps_whitespace(key.name) { text.trim() } else { text };
        let shown = if key.kind == Type::Password { HIDDEN } else { text };
        let invalid = |why: &str| format!("Invalid value {shown} for configuration {name}: {why}");
        let value = Self::of_type(key.kind, text).map_err(|why| invalid(&why))?;
        key.validator.check(&value).map_err(|why| invalid(&why))?;
        Ok(value)
    }

    /// Parses a value without running the validator.
    pub(crate) fn of_type(kind: Type, text: &str) -> Result<Self, String> {
        let trimmed = text.trim();
        let integer = |name: &str, low: i64, high: i64| match trimmed.parse::<i64>() {
            Ok(value) if (low..=high).contains(&value) => Ok(Self::Integer(value)),
            _ => Err(format!("Not a number of type {name}")),
        };
        match kind {
            Type::Boolean if trimmed.eq_ignore_ascii_case("true") => Ok(Self::Boolean(true)),
            Type::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Self::Boolean(false)),
            Type::Boolean => Err("Expected value to be either true or false".to_owned()),
            Type::String => Ok(Self::String(text.to_owned())),
            Type::Class => Ok(Self::String(trimmed.to_owned())),
            Type::Password => Ok(Self::Password(text.to_owned())),
            Type::Int => integer("INT", i32::MIN.into(), i32::MAX.into()),
            Type::Short => integer("SHORT", i16::MIN.into(), i16::MAX.into()),
            Type::Long => integer("LONG", i64::MIN, i64::MAX),
            Type::Double => {
                trimmed.parse().map(Self::Double).map_err(|_| "Not a number of type DOUBLE".to_owned())
            }
            Type::List if trimmed.is_empty() => Ok(Self::List(Vec::new())),
            Type::List => Ok(Self::List(trimmed.split(',').map(|word| word.trim().to_owned()).collect())),
        }
    }

    /// Returns the value as the REST API shows it.
    pub fn shown(&self) -> Option<String> {
        match self {
            Self::Null => None,
            Self::Boolean(value) => Some(value.to_string()),
            Self::String(value) => Some(value.clone()),
            Self::Integer(value) => Some(value.to_string()),
            Self::Double(value) => Some(format!("{value:?}")),
            Self::List(words) => Some(words.join(",")),
            Self::Password(_) => Some(HIDDEN.to_owned()),
        }
    }
}

/// Returns whether a key's value keeps its surrounding whitespace. Kafka trims all strings, but separators and literal
/// text keep their whitespace here, as do passwords.
fn keeps_whitespace(name: &str) -> bool {
    ["separator", "delim", "replacement"].iter().any(|part| name.contains(part))
        || ["name", "batch.prefix", "batch.suffix", "regex.patterns", "static.value", "value.literal"]
            .contains(&name)
}

impl Validator {
    /// Checks a parsed value, and returns Kafka's message if the value is invalid.
    fn check(&self, value: &ConfigValue) -> Result<(), String> {
        let one_of = |words: &[&str], any_case: bool| {
            let known = |word: &String| {
                words.iter().any(|allowed| allowed == word || any_case && allowed.eq_ignore_ascii_case(word))
            };
            let all = match value {
                ConfigValue::List(list) => list.iter().all(known),
                ConfigValue::String(word) => known(word),
                _ => true,
            };
            let any = if any_case { " (case insensitive)" } else { "" };
            if all { Ok(()) } else { Err(format!("String must be one of{any}: {}", words.join(", "))) }
        };

        match (self, value) {
            (Self::AtLeast(low) | Self::Between(low, _), ConfigValue::Integer(value)) if value < low => {
                Err(format!("Value must be at least {low}"))
            }
            (Self::Between(_, high), ConfigValue::Integer(value)) if value > high => {
                Err(format!("Value must be no more than {high}"))
            }
            (Self::OneOf(words), _) => one_of(words, false),
            (Self::OneOfAnyCase(words), _) => one_of(words, true),
            (Self::NonEmpty, ConfigValue::String(text)) if text.is_empty() => {
                Err("String must be non-empty".to_owned())
            }
            (Self::NonEmpty, ConfigValue::List(words)) if words.is_empty() => {
                Err("List must contain at least one element".to_owned())
            }
            (Self::Check(check), ConfigValue::String(text) | ConfigValue::Password(text)) => check(text),
            (Self::Check(check), other) => check(&other.shown().unwrap_or_default()),

            // The value is within its bounds, or the validator does not apply to a value of this type.
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_trimmed_unless_whitespace_is_their_content() {
        for (name, text, expected) in [("mode", " ignore\t", "ignore"), ("csv.separator", "\t", "\t")] {
            let key = ConfigKey::new(name, Type::String, crate::Importance::Low, "")
                .validator(Validator::OneOf(&["ignore", "\t"]));
            assert_eq!(ConfigValue::parse(name, &key, text), Ok(ConfigValue::String(expected.to_owned())));
        }
    }
}
