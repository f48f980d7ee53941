//! Kafka's configs: their definitions, validation and precedence.
//!
//! ```text
//!   defs/configs/*.def ──build──▶ BROKER TOPIC GROUP CLIENT_METRICS   (tables: name, type, default, check, doc)
//!                                 BrokerConfig TopicConfig            (structs: the implemented configs)
//!   server.properties ──properties──▶ Properties ──NodeConfig::parse──▶ validated startup configuration
//!   Layers{static, dynamic default, dynamic broker} + topic overrides ──▶ TopicConfig, DescribeConfigs
//! ```
//!
//! Configs are looked up by name only in this module; other code reads struct fields. Invariant: every value
//! in such a struct has passed its table's validation.

pub mod client_metrics;
pub mod definition;
pub mod dynamic;
pub mod error;
pub mod group;
pub mod kinds;
pub mod listener;
pub mod node;
pub mod precedence;
pub mod properties;
pub mod reference;
pub mod replication_mode;
pub mod schema_validation;
mod subject_names;
pub mod tables;
pub mod tiered_storage;
pub mod topic;
pub mod unsupported_security;
pub mod value;
pub mod zookeeper;

pub use definition::{Definition, Table, Values};
pub use error::ConfigError;
pub use kinds::{CleanupPolicy, Password, TimestampType, TopicCompression};
pub use listener::{Listener, SecurityProtocol};
pub use node::NodeConfig;
pub use precedence::{ConfigSource, Layers};
pub use properties::Properties;
pub use tables::{BROKER, BrokerConfig, CLIENT_METRICS, GROUP, GroupConfig, TOPIC, TopicConfig};
pub use unsupported_security::unbuilt_security;

/// The free space that a log directory keeps. Brokers enforce these limits, and the balancer plans with them.
pub mod disk_limits {
    /// Returns the free space below which writes are refused. `configured` is `ottla.disk.reserve.bytes`; a negative
    /// value means 5% of the volume, up to 256 MiB.
    pub fn reserve_bytes(configured: i64, total_bytes: u64) -> u64 {
        u64::try_from(configured).unwrap_or((total_bytes / 20).min(256 << 20))
    }

    /// Returns the space above the reserve that reassignments leave to live traffic.
    pub fn headroom_bytes(total_bytes: u64) -> u64 {
        (total_bytes / 10).min(1 << 30)
    }
}

/// The prefixes of the dynamic broker configs in which the balancer keeps its state. The state is in the configs'
/// names, because Kafka hides the values of configs that it does not know.
#[doc(hidden)]
pub mod balancer_records {
    /// The prefix of a record that holds the replication factor of a partition under repair. The name continues with
    /// `FACTOR.PARTITION.TOPIC_ID.TOPIC`.
    pub const FACTOR: &str = "ottla.balancer.factor.";
    /// The prefix of a record for a broker whose balancing round has not ended. The name continues with the broker's
    /// id.
    pub const ROUND: &str = "ottla.balancer.round.";
    /// The prefix of a record that the balancer writes only in order to read it back. The name continues with a time.
    pub const BARRIER: &str = "ottla.balancer.barrier.";

    /// Returns whether a config is one of these records.
    pub fn is_record(name: &str) -> bool {
        [FACTOR, ROUND, BARRIER].iter().any(|prefix| name.starts_with(prefix))
    }

    /// Returns the topic, its id, the partition and the replication factor of a [`FACTOR`] record.
    pub fn parse_factor(name: &str) -> Option<(&str, &str, i32, usize)> {
        let (factor, rest) = name.strip_prefix(FACTOR)?.split_once('.')?;
        let (index, rest) = rest.split_once('.')?;
        let (id, topic) = rest.split_once('.')?;
        Some((topic, id, index.parse().ok()?, factor.parse().ok()?))
    }
}

/// A read-only broker config that every client may request by name. Its value says where the services are, as
/// `registry=URL,connect=URL,…`, and is null while they start. The host 0.0.0.0 or `[::]` stands for the broker's
/// host.
pub const SERVICE_URLS: &str = "ottla.services.urls";

/// Read-only broker configs that DescribeConfigs returns only when they are requested by name, with one finding per line.
pub mod health_keys {
    /// Problems of the broker and its replicas.
    pub const BROKER: &str = "ottla.health.broker";
    /// Problems of the cluster.
    pub const CLUSTER: &str = "ottla.health.cluster";
    /// Facts that need attention but harm no client.
    pub const NOTICES: &str = "ottla.health.notices";
    /// The reassignments to this broker that make no progress. [`BROKER`] lists these too.
    pub const MOVES: &str = "ottla.health.moves";
    /// The time of the newest backup in milliseconds, or nothing if there is no backup.
    pub const BACKUP: &str = "ottla.health.backup";
    /// The prefix of the state of this broker's replica of a tiered partition, as JSON. The name continues with
    /// `TOPIC-PARTITION`.
    pub const TIERS: &str = "ottla.health.tiers.";
    /// `super.users`, which Kafka does not describe.
    pub const SUPER_USERS: &str = "ottla.authorizer.super.users";
    /// `allow.everyone.if.no.acl.found`, which Kafka does not describe.
    pub const ALLOW_EVERYONE: &str = "ottla.authorizer.allow.everyone";
}
