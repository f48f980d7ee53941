//! The topic config that chooses how records travel from a leader to its followers.

use super::error::ConfigError;
use super::properties::Properties;
use super::value::{Field, Value, trim};
use crate::internal_topics;

/// The name of the topic config, and of the brokers' default.
pub const MODE: &str = "ottla.replication.mode";

/// Why [`ReplicationMode::Store`] is refused without a store.
pub const NEEDS_STORE: &str = "ottla.replication.mode=store needs an object store. Add \
    remote.log.storage.system.enable=true and the store, such as rsm.config.storage.s3.bucket.name=BUCKET, to the \
    configuration of every broker and controller.";

/// The topic configs with which Kafka (KIP-1150) and Redpanda ask for topics without local logs.
const DISKLESS: [&str; 2] = ["diskless.enable", "redpanda.storage.mode"];

/// How records travel from a leader to its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ReplicationMode {
    /// The records travel in fetch responses.
    Direct,
    /// The records travel through the object store.
    Store,
}

impl ReplicationMode {
    /// Parses a value of [`MODE`].
    pub fn parse(text: &str) -> Option<Self> {
        match trim(text) {
            "direct" => Some(Self::Direct),
            "store" => Some(Self::Store),
            _ => None,
        }
    }

    /// Returns the mode of a topic with this override. The brokers' default does not apply to internal topics.
    pub fn of_topic(topic: &str, overridden: Option<&str>, default: Self) -> Self {
        let mode = overridden.and_then(Self::parse).unwrap_or(default);
        if mode == Self::Store && internal_topics::owner(topic).is_some() { Self::Direct } else { mode }
    }
}

impl Field for ReplicationMode {
    fn of(value: &Value) -> Self {
        Self::parse(&String::of(value)).expect("the table allows only these values")
    }
}

/// Returns whether these overrides ask for replication through the store.
pub fn asks_for_store(overrides: &Properties) -> bool {
    overrides.get(MODE).and_then(|text| ReplicationMode::parse(text)) == Some(ReplicationMode::Store)
}

/// Checks that an internal topic does not replicate through the store, so that the coordinators and the services never
/// wait for the store.
///
/// # Errors
/// An error to return to the client with INVALID_CONFIG.
pub fn check_topic(topic: &str, overrides: &Properties) -> Result<(), ConfigError> {
    if asks_for_store(overrides) && internal_topics::owner(topic).is_some() {
        return Err(ConfigError::Rule(format!("The internal topic {topic} cannot have {MODE}=store.")));
    }
    Ok(())
}

/// Refuses the configs for diskless topics, and replication through the store on a node without a store.
pub(super) fn check(overrides: &Properties, has_store: bool) -> Result<(), ConfigError> {
    if let Some(name) = DISKLESS.into_iter().find(|name| overrides.contains_key(*name)) {
        return Err(ConfigError::Rule(format!(
            "Unknown topic config name: {name}. Brokers need disks; {MODE}=store removes the replication traffic \
             between zones."
        )));
    }
    if asks_for_store(overrides) && !has_store {
        return Err(ConfigError::Rule(NEEDS_STORE.to_owned()));
    }
    Ok(())
}
