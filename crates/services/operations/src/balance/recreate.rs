//! Recreates a replica of a failed log directory on its own broker: one reassignment removes it, and the next adds it again.
//!
//! Invariant: the partition's replication factor is recorded before the replica is removed, and until it is back, so the plan
//! after an interruption adds it again. The record is the name of a cluster-wide broker config.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use base::config::balancer_records::{BARRIER, FACTOR, parse_factor};
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ConfigChange, ResourceType};

use super::cluster_layout::{describe, describe_topics};
use super::execute::{METADATA_LAG, Move, POLL_INTERVAL};
use crate::{Error, ErrorKind, Result, time};

/// Returns the replication factors that were recorded.
pub(super) async fn recorded_factors(admin: &Admin) -> Result<BTreeMap<TopicPartition, usize>> {
    Ok(records(admin).await?.into_values().flatten().collect())
}

/// Returns the recorded replication factors by the names of their configs, with `None` where the topic was deleted.
async fn records(admin: &Admin) -> Result<BTreeMap<String, Option<(TopicPartition, usize)>>> {
    let configs = admin.describe_config(ResourceType::Broker, "", false).await?;
    let parsed: Vec<_> =
        configs.iter().filter_map(|entry| Some((&entry.name, parse_factor(&entry.name)?))).collect();
    let ids = topic_ids(admin, parsed.iter().map(|(_, (topic, ..))| Arc::from(*topic)).collect()).await?;
    let records = parsed.into_iter().map(|(name, (topic, id, index, factor))| {
        let exists = ids.get(topic).is_some_and(|current| current == id);
        (name.clone(), exists.then(|| (TopicPartition::new(topic, index), factor)))
    });
    Ok(records.collect())
}

/// Returns the ids of those topics that exist.
async fn topic_ids(admin: &Admin, names: BTreeSet<Arc<str>>) -> Result<BTreeMap<Arc<str>, String>> {
    let topics = describe_topics(admin, &Vec::from_iter(names)).await?;
    Ok(topics.into_iter().map(|topic| (topic.name, topic.id.to_string())).collect())
}

/// Removes the lost replicas of these moves, and returns once their brokers know that.
pub(super) async fn remove_lost(admin: &Admin, moves: &[Move]) -> Result<()> {
    let moves: Vec<&Move> = moves.iter().filter(|planned| !planned.recreated.is_empty()).collect();
    if moves.is_empty() {
        return Ok(());
    }

    // The factors are recorded first, so that a run that is interrupted after the removal still restores them.
    let ids = topic_ids(admin, moves.iter().map(|planned| planned.partition.topic.clone()).collect()).await?;
    let record = |planned: &&Move| {
        let (topic, index) = (&planned.partition.topic, planned.partition.partition);
        Some((format!("{FACTOR}{}.{index}.{}.{topic}", planned.to.len(), ids.get(topic)?), present()))
    };
    let records: Vec<_> = moves.iter().filter_map(record).collect();

    // The empty resource name means the cluster-wide broker configs.
    admin.alter_config(ResourceType::Broker, "", &records).await?;

    let remaining =
        |planned: &Move| planned.from.iter().copied().filter(|id| !planned.recreated.contains(id)).collect();
    let targets = moves.iter().map(|planned| (planned.partition.clone(), Some(remaining(planned)))).collect();

    // The `true` allows the replication factor to change, which a removal needs.
    for (partition, result) in admin.alter_reassignments(&targets, true).await? {
        result.map_err(|error| Error::from(error).at(partition))?;
    }

    // The controller completes a removal at once if the remaining replicas are in sync. One that is still pending is cancelled.
    let mut pending = admin.list_reassignments().await?;
    pending.retain(|partition, _| targets.contains_key(partition));
    if let Some(partition) = pending.keys().next() {
        admin
            .alter_reassignments(&pending.keys().map(|partition| (partition.clone(), None)).collect(), true)
            .await?;
        let message = format!("{partition} cannot be repaired while another replica is out of sync.");
        return Err(Error::new(ErrorKind::Conflict, message));
    }

    // A broker must have seen the removal before the replica is added again.
    let mut brokers: Vec<NodeId> = moves.iter().flat_map(|planned| planned.recreated.clone()).collect();
    brokers.sort_unstable();
    brokers.dedup();
    for broker in brokers {
        await_metadata(admin, broker).await?;
    }
    Ok(())
}

/// Deletes the records of the partitions that have their replicas again, or were deleted.
pub(super) async fn forget_finished(admin: &Admin) -> Result<()> {
    let mut records = records(admin).await?;
    if records.is_empty() {
        return Ok(());
    }
    let (in_flight, described) = (admin.list_reassignments().await?, describe(admin, None).await?);
    records.retain(|_, record| {
        record.as_ref().is_none_or(|(partition, factor)| {
            !in_flight.contains_key(partition)
                && described.get(partition).is_none_or(|row| row.replicas.len() >= *factor)
        })
    });
    let changes: Vec<_> = records.into_keys().map(|name| (name, ConfigChange::Delete)).collect();
    Ok(admin.alter_config(ResourceType::Broker, "", &changes).await?)
}

/// Waits until a broker has applied all earlier metadata, by writing a config and reading it back from that broker.
async fn await_metadata(admin: &Admin, broker: NodeId) -> Result<()> {
    let (name, since) = (format!("{BARRIER}{}", time::now_ms()), Instant::now());
    let resource = broker.to_string();
    admin.alter_config(ResourceType::Broker, &resource, &[(name.clone(), present())]).await?;
    let mut is_applied = false;
    while !is_applied && since.elapsed() < METADATA_LAG {
        tokio::time::sleep(POLL_INTERVAL).await;
        is_applied = !admin.describe_broker_configs(broker, &[&name]).await?.is_empty();
    }
    admin.alter_config(ResourceType::Broker, &resource, &[(name, ConfigChange::Delete)]).await?;
    if !is_applied {
        let message = format!("The metadata of broker {broker} lags behind the controller's.");
        return Err(Error::new(ErrorKind::Unavailable, message));
    }
    Ok(())
}

/// The value of a config that serves only as a marker.
pub(super) fn present() -> ConfigChange {
    ConfigChange::Set("true".to_owned())
}
