//! Kafka's replication throttle, for the moves that are in flight.
//!
//! The traffic of in-sync replicas counts against the rate if their partition is listed, so only those in flight are.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::{Admin, ConfigChange, ConfigSource, ResourceType};

use super::execute::Move;
use crate::Result;

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Sets the rates of the running brokers, or removes them if `rate` is 0.
pub(super) async fn set_rates(admin: &Admin, rate: u64) -> Result<()> {
    let changes = RATES.map(|name| {
        (name.to_owned(), if rate == 0 { ConfigChange::Delete } else { ConfigChange::Set(rate.to_string()) })
    });
    for broker in admin.describe_cluster().await?.brokers {
        let name = broker.id.to_string();
        let alter = admin.alter_config(ResourceType::Broker, &name, &changes);
        // A broker that has just failed is listed until its session expires. A rate alone throttles nothing.
        tokio::select! {
            result = alter => result?,
            () = super::execute::until_down(admin, broker.id) => {}
        }
    }
    Ok(())
}

/// Makes these moves the throttled ones of their topic.
pub(super) async fn set_replicas(admin: &Admin, topic: &str, moves: &[&Move]) -> Result<()> {
    let list = |brokers: fn(&Move) -> Vec<NodeId>| {
        let entries = moves
            .iter()
            .flat_map(|one| brokers(one).into_iter().map(|id| format!("{}:{id}", one.partition.partition)));
        Some(entries.collect::<Vec<_>>().join(","))
            .filter(|list| !list.is_empty())
            .map_or(ConfigChange::Delete, ConfigChange::Set)
    };
    let changes = [
        (REPLICAS[0].to_owned(), list(|one| one.from.clone())),
        (REPLICAS[1].to_owned(), list(|one| one.added().collect())),
    ];
    match admin.alter_config(ResourceType::Topic, topic, &changes).await {
        Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Removes all throttles, also those of an interrupted run, unless a reassignment is in progress.
pub(super) async fn clear(admin: &Admin) -> Result<()> {
    if !admin.list_reassignments().await?.is_empty() {
        return Ok(());
    }
    let topics: BTreeSet<Arc<str>> = admin.list_topics(true).await?.into_iter().collect();
    for names in topics.iter().map(|name| &**name).collect::<Vec<_>>().chunks(500) {
        for (topic, configs) in names.iter().zip(admin.describe_configs(ResourceType::Topic, names).await?) {
            if configs.iter().flatten().any(|entry| {
                entry.source == ConfigSource::DynamicTopic && REPLICAS.contains(&entry.name.as_str())
            }) {
                set_replicas(admin, topic, &[]).await?;
            }
        }
    }
    set_rates(admin, 0).await
}
