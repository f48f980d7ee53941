//! Config errors. Messages that reach clients match Kafka's.

use std::fmt;

/// A config error. Its `Display` text is used both for operators and in responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The value is invalid for the config.
    Invalid {
        /// The config.
        name: String,
        /// The value as given, or as parsed if it is out of bounds.
        value: String,
        /// The reason, as a clause without a full stop.
        why: String,
    },
    /// A config without default is not set.
    Missing {
        /// The config.
        name: String,
    },
    /// No config has this name.
    Unknown {
        /// What kind of config was meant, such as `topic`.
        table: &'static str,
        /// The name.
        name: String,
    },
    /// Configs conflict, or one violates a rule with its own message.
    Rule(String),
    /// A properties file is malformed.
    Syntax {
        /// The line, from 1.
        line: usize,
        /// The reason.
        why: String,
    },
}

impl ConfigError {
    /// Creates an error for an invalid value.
    pub fn invalid(name: &str, value: impl Into<String>, why: impl Into<String>) -> Self {
        Self::Invalid { name: name.to_owned(), value: value.into(), why: why.into() }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { name, value, why } => {
                write!(f, "Invalid value {value} for configuration {name}: {why}")
            }
            Self::Missing { name } => {
                write!(f, "Missing required configuration \"{name}\" which has no default value.")
            }
            Self::Unknown { table, name } => write!(f, "Unknown {table} config name: {name}"),
            Self::Rule(sentence) => f.write_str(sentence),
            Self::Syntax { line, why } => write!(f, "line {line}: {why}"),
        }
    }
}

impl std::error::Error for ConfigError {}
