//! The topics that no statement may write, create or delete, whatever its user's ACLs are.

use formats::regex::Regex;

use crate::error::{Error, Result};
use crate::settings::Properties;
use crate::settings::property_validation::{READ_ONLY_TOPICS, topic_patterns};

/// The internal topics, and the topics that match a pattern which the operator has added.
#[derive(Clone)]
pub(crate) struct ReadOnlyTopics(Vec<Regex>);

impl ReadOnlyTopics {
    pub(crate) fn new(properties: &Properties) -> Result<Self> {
        topic_patterns(properties.get(READ_ONLY_TOPICS).unwrap_or_default()).map(Self)
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        service_runtime::topic_log::check_not_internal(topic).is_err()
            || self.0.iter().any(|pattern| pattern.is_match(topic))
    }

    pub(crate) fn check(&self, topic: &str) -> Result<()> {
        if self.contains(topic) {
            return Err(Error::statement(format!(
                "The topic '{topic}' is read-only: it is an internal topic, or matches {READ_ONLY_TOPICS}."
            )));
        }
        Ok(())
    }
}
