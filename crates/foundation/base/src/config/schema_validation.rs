//! The topic configs with which a broker checks records against the schema registry.

use super::error::ConfigError;
use super::properties::Properties;
use super::tables::TopicConfig;
use super::value::{Field, Value, trim};

/// Turns the check of keys on.
pub const KEY_VALIDATION: &str = "confluent.key.schema.validation";
/// Turns the check of values on.
pub const VALUE_VALIDATION: &str = "confluent.value.schema.validation";
/// The [`SubjectNameStrategy`] of keys.
pub const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
/// The [`SubjectNameStrategy`] of values.
pub const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";
/// The [`ValidationLevel`].
pub const LEVEL: &str = "ottla.schema.validation.level";
/// The [`ValidationAction`].
pub const ACTION: &str = "ottla.schema.validation.action";
/// A read-only topic config that DescribeConfigs returns only when it is requested by name: the invalid records that
/// the responding broker has seen, as JSON.
pub const REPORT: &str = "ottla.schema.validation.report";
/// The client id of a restore, whose records are not checked if its principal may alter the topic's configs.
pub const RESTORE_CLIENT_ID: &str = "ottla-restore";

const STRATEGY_PACKAGE: &str = "io.confluent.kafka.serializers.subject.";

/// The subject that a record's schema must be a version of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectNameStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// Avro's full name, the Protobuf message's, or JSON Schema's `title`.
    RecordName,
    /// `TOPIC-` and the record's name.
    TopicRecordName,
}

impl SubjectNameStrategy {
    /// Parses a class name, with or without Confluent's package.
    pub fn parse(class: &str) -> Option<Self> {
        let name = class.strip_prefix(STRATEGY_PACKAGE).unwrap_or(class);
        [Self::TopicName, Self::RecordName, Self::TopicRecordName]
            .into_iter()
            .find(|strategy| strategy.name() == name)
    }

    /// Returns the class name without its package.
    pub fn name(self) -> &'static str {
        match self {
            Self::TopicName => "TopicNameStrategy",
            Self::RecordName => "RecordNameStrategy",
            Self::TopicRecordName => "TopicRecordNameStrategy",
        }
    }
}

/// How much of a key or value is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationLevel {
    /// Only the schema id is checked.
    Id,
    /// The schema id and the data are checked.
    Body,
}

impl Field for ValidationLevel {
    fn of(value: &Value) -> Self {
        match String::of(value).as_str() {
            "id" => Self::Id,
            "body" => Self::Body,
            other => panic!("the check of {LEVEL} let `{other}` through"),
        }
    }
}

/// What happens to a batch with an invalid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValidationAction {
    /// The producer gets INVALID_RECORD.
    Refuse,
    /// The batch is appended, and the invalid record is counted.
    Count,
}

impl ValidationAction {
    /// Returns the config's value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::Count => "count",
        }
    }
}

impl Field for ValidationAction {
    fn of(value: &Value) -> Self {
        match String::of(value).as_str() {
            "refuse" => Self::Refuse,
            "count" => Self::Count,
            other => panic!("the check of {ACTION} let `{other}` through"),
        }
    }
}

/// How a topic's records are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValidationRules {
    /// The strategy of keys, if they are checked.
    pub key: Option<SubjectNameStrategy>,
    /// The strategy of values, if they are checked.
    pub value: Option<SubjectNameStrategy>,
    /// How much is checked.
    pub level: ValidationLevel,
    /// What happens to an invalid record.
    pub action: ValidationAction,
}

impl ValidationRules {
    /// Returns the rules of a topic, or `None` if neither its keys nor its values are checked.
    ///
    /// # Errors
    /// If a strategy is unknown.
    pub fn of(config: &TopicConfig) -> Result<Option<Self>, ConfigError> {
        let key = strategy(KEY_STRATEGY, &config.confluent_key_subject_name_strategy)?;
        let value = strategy(VALUE_STRATEGY, &config.confluent_value_subject_name_strategy)?;
        if !config.confluent_key_schema_validation && !config.confluent_value_schema_validation {
            return Ok(None);
        }
        Ok(Some(Self {
            key: config.confluent_key_schema_validation.then_some(key),
            value: config.confluent_value_schema_validation.then_some(value),
            level: config.ottla_schema_validation_level,
            action: config.ottla_schema_validation_action,
        }))
    }
}

fn strategy(config: &str, class: &str) -> Result<SubjectNameStrategy, ConfigError> {
    let reason = "String must be one of: TopicNameStrategy, RecordNameStrategy, TopicRecordNameStrategy";
    SubjectNameStrategy::parse(class).ok_or_else(|| ConfigError::invalid(config, class.to_owned(), reason))
}

/// Returns whether this topic config turns a check on.
pub fn turns_on(name: &str, value: &str) -> bool {
    [KEY_VALIDATION, VALUE_VALIDATION].contains(&name) && trim(value).eq_ignore_ascii_case("true")
}

/// Checks that the overrides of `topic` do not make it refuse the records of the cluster or of its services.
///
/// # Errors
/// An error to return to the client with INVALID_CONFIG.
pub fn check_topic(topic: &str, overrides: &Properties) -> Result<(), ConfigError> {
    let is_internal = crate::internal_topics::owner(topic).is_some();
    if is_internal && overrides.iter().any(|(name, value)| turns_on(name, value)) {
        return Err(ConfigError::Rule(format!("The internal topic {topic} cannot have schema validation.")));
    }
    Ok(())
}
