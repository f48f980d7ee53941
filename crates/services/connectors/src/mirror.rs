//! MirrorMaker 2: replicates another cluster's topics (partitions, configs and records) and consumer group
//! offsets.
//!
//! ```text
//! source.rs              copies records unchanged, by partition; creates and configures remote topics
//! offset_syncs.rs        stores which offsets the copies got
//! checkpoint.rs          translates group offsets to the remote topics
//! heartbeat.rs           emits heartbeats, whose copies show that a replication flow works
//! replication_policy.rs  selects topics, and names their copies
//! ```
//! The connectors run in a worker of the target cluster.
//!
//! Invariant: a group that fails over to the target may read records twice, but misses none.

mod checkpoint;
mod heartbeat;
mod offset_syncs;
mod offset_translation;
mod replication_policy;
mod source;
mod source_epoch;
mod source_task;
mod topic_acls;

use std::time::Duration;

use client::ErrorCode;
use connect::config::{Config, ConfigKey, Importance, Type, Validator};
use connect::{Error, Result};

use crate::common::boxed_future::BoxFuture;
use crate::common::client_options::apply;

pub(crate) use checkpoint::PLUGIN as CHECKPOINT;
pub(crate) use heartbeat::PLUGIN as HEARTBEAT;
pub(crate) use source::PLUGIN as SOURCE;

const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::High, doc)
}

/// The settings that the mirror connectors share.
const KEYS: &[ConfigKey] = &[
    key("source.cluster.alias", Type::String, "Alias of the source cluster; prefixes the names of its mirrored topics."),
    key("target.cluster.alias", Type::String, "Alias of the target cluster (this one).").default("target"),
    key("source.cluster.bootstrap.servers", Type::String, "Bootstrap brokers of the source cluster.").validator(Validator::NonEmpty),
    key("target.cluster.bootstrap.servers", Type::String, "Bootstrap brokers of the target cluster (this one).").validator(Validator::NonEmpty),
    key("topics", Type::List, "Topics to copy, as regular expressions.").default(".*"),
    key("topics.exclude", Type::List, "Topics not to copy.").default("mm2.*\\.internal,.*\\.internal,.*\\.replica,__.*"),
    key("replication.policy.class", Type::String, "DefaultReplicationPolicy prefixes topic names with the cluster alias; IdentityReplicationPolicy keeps \
     them unchanged.")
        .default("org.apache.kafka.connect.mirror.DefaultReplicationPolicy")
        .validator(Validator::Check(replication_policy::check_class)),
    key("replication.policy.separator", Type::String, "Separator between the cluster alias and the topic name.").default("."),
    key("enabled", Type::Boolean, "Whether the connector has tasks.").default("true"),
    key("topics.blacklist", Type::List, "The older name of topics.exclude.").null(),
    key("offset-syncs.topic.location", Type::String, "The cluster with the topic that maps source offsets to those of the copies.")
        .default("target")
        .validator(Validator::OneOf(&["source", "target"])),
];

/// Returns an interval of at least one second, or `None` if a negative value disables the work, as in Kafka.
fn interval(config: &Config, name: &str) -> Option<Duration> {
    u64::try_from(config.int(name)).ok().map(|seconds| Duration::from_secs(seconds.max(1)))
}

/// Boxed to compile faster: see [`BoxFuture`].
fn admin<'a>(config: &'a Config, cluster: &'a str) -> BoxFuture<'a, Result<client::Admin>> {
    Box::pin(async move {
        let mut options = client::Secured::from(client::ClientOptions::new(""));
        apply(config, &[cluster], |name, value| options.set(name, value))?;
        Ok(options.admin().await?)
    })
}

/// Creates a compacted topic with one partition, unless it exists. `cluster` is the prefix of the cluster's settings,
/// and `setting` names the setting with the replication factor.
///
/// Boxed to compile faster: see [`BoxFuture`].
fn create_compacted<'a>(
    config: &'a Config,
    cluster: &'a str,
    name: &'a str,
    setting: &'a str,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let target = admin(config, cluster).await?;
        let mut replicas = config.int(setting) as i16;
        if !config.originals().contains_key(setting) {
            replicas =
                replicas.min(target.describe_cluster().await?.brokers.len().try_into().unwrap_or(i16::MAX));
        }

        let topic = client::admin::NewTopic::new(name)
            .partitions(1)
            .replication_factor(replicas)
            .config("cleanup.policy", "compact")
            .config("segment.bytes", "16777216");
        let created = target.create_topics(&[topic], false).await?.pop();
        if let Some(Err(error)) = created
            && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
            && !target.list_topics(true).await?.iter().any(|topic| &**topic == name)
        {
            let message = format!("cannot create the topic {name}: {error}");
            let is_denied = matches!(
                error.code(),
                Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::POLICY_VIOLATION)
            );
            return Err(if is_denied { Error::fatal(message) } else { Error::retriable(message) });
        }
        Ok(())
    })
}

/// Encodes a length-prefixed string, as in Kafka's protocol.
fn prefixed(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
