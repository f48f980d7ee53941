//! Predicates: which records a transform is applied to.

use formats::regex::Regex;

use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

/// Tests a record.
pub(super) type Predicate = Box<dyn Fn(&ConnectRecord) -> bool + Send>;

/// The definition of a predicate class.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PredicatePlugin {
    /// The predicate's fully qualified Java class name.
    pub(crate) class: &'static str,
    /// The predicate's config keys, without the prefix.
    pub(crate) keys: &'static [ConfigKey],
    pub(super) make: fn(&Config) -> Result<Predicate>,
}

/// The built-in predicates, in the order of `/connector-plugins`.
pub(crate) const PREDICATES: &[PredicatePlugin] = &[
    PredicatePlugin {
        class: "org.apache.kafka.connect.transforms.predicates.HasHeaderKey",
        keys: &[ConfigKey::new("name", Type::String, Importance::Medium, "The header that must be present.")
            .validator(Validator::NonEmpty)],
        make: |config| {
            let name = config.string("name").to_owned();
            Ok(Box::new(move |record| record.headers.iter().any(|header| header.key == name)))
        },
    },
    PredicatePlugin {
        class: "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
        keys: &[],
        make: |_| Ok(Box::new(|record| record.value.value.is_null())),
    },
    PredicatePlugin {
        class: "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
        keys: &[ConfigKey::new(
            "pattern",
            Type::String,
            Importance::Medium,
            "Regular expression for the whole topic name.",
        )
        .validator(Validator::NonEmpty)],
        make: |config| {
            let text = config.string("pattern");
            let regex = Regex::new(&format!("^(?:{text})$")).map_err(|error| {
                let why = error.to_string().lines().last().unwrap_or_default().to_owned();
                Error::config(format!("Invalid value {text} for configuration pattern: entry must be a Java-compatible regular expression: {why}"))
            })?;
            Ok(Box::new(move |record| regex.is_match(&record.topic)))
        },
    },
];

impl PredicatePlugin {
    /// Finds a predicate by its fully qualified or simple class name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        PREDICATES.iter().find(|plugin| name == plugin.class || plugin.class.rsplit('.').next() == Some(name))
    }
}
