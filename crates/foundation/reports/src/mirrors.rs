//! What the controller, the brokers and the tools share about cluster mirroring.
//!
//! Mirroring has no API key or record type of its own, so that Apache Kafka can still read the metadata log. Everything is
//! JSON in configs whose names begin with [`PREFIX`], which DescribeConfigs does not list:
//!
//! | Resource | Name | Value |
//! |---|---|---|
//! | cluster default | `ottla.mirror.NAME` | [`Definition`] |
//! | topic | `ottla.mirror` | [`TopicMirror`] |
//! | topic | `ottla.mirror.PARTITION` | [`PartitionMirror`] |
//! | both, only in requests | `ottla.mirror-command.N` | [`MirrorCommand`], [`TopicCommand`] |
//! | broker, only in responses | `ottla.mirror-status` | [`Report`]s, in chunks |

#![expect(missing_docs, reason = "fields whose names say everything have no comment")]

mod command;
mod report;
mod settings;
mod state;

pub use command::{AclEntry, Action, MirrorCommand, PartitionChange, TopicCommand};
pub use report::{CoordinatorReport, PartitionReport, PartitionState, Report, STALE_MS, TopicReport};
pub use settings::{Filter, Patterns, SOURCE_CLUSTER_ID, Settings, SettingsError, StartAt};
pub use state::{Definition, PartitionMirror, Skipped, State, Stop, TopicMirror, reservation};

/// The prefix of all configs of mirroring, and the name of a topic's [`TopicMirror`].
pub const PREFIX: &str = "ottla.mirror";
/// The prefix of the configs that carry commands.
pub const COMMAND: &str = "ottla.mirror-command.";
/// The broker config whose value is the broker's [`Report`]s.
pub const STATUS: &str = "ottla.mirror-status";
/// The topic config whose value is the topic's [`TopicMirror::truncation`].
pub const TRUNCATION: &str = "ottla.mirror-truncation";
/// A hidden config of a topic that was failed over, and so may lack its last records. Each failover sets a different
/// value.
pub const FAILOVER: &str = "ottla.mirror-failover";
/// The client id of a mirror's requests.
pub const CLIENT_ID: &str = "ottla-mirror";

/// The topic config that turns tiered storage on.
pub const TIERED: &str = "remote.storage.enable";

/// Returns whether a topic config belongs to tiered storage. A mirror copies such configs only from a tiered topic.
pub fn is_tiering_config(name: &str) -> bool {
    name.starts_with("remote.") || name.starts_with("local.retention.")
}

/// Returns the name of the config for a mirror or a partition.
pub fn key(of: impl std::fmt::Display) -> String {
    format!("{PREFIX}.{of}")
}

/// Encodes a value as the JSON text of a config.
pub fn encode(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("all map keys are strings or numbers")
}

/// Parses the JSON text of a config. No error message is returned, because a message could quote a secret.
pub fn decode<T: serde::de::DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

/// Returns the names and values of the configs that carry `commands`. The controller applies them in order, all or none.
pub fn command_configs<T: serde::Serialize>(commands: &[T]) -> impl Iterator<Item = (String, String)> {
    commands.iter().enumerate().map(|(index, command)| (format!("{COMMAND}{index}"), encode(command)))
}
