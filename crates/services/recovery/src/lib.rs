//! Tiered storage from outside the broker: its object store, the state of each partition, and the backup and restore
//! of a cluster.
//!
//! Read `backup_format` first, which defines what the store holds. `backup` writes that, and `restore` rebuilds a
//! cluster from it. Both reach the cluster only through `cluster`, and leave the records of compacted topics to
//! `compacted`. A restore also uses `inventory` to list the store, `takeover` to become its owner, and `journal` to
//! remember its steps. The other modules are small helpers.

mod backup;
mod backup_format;
mod backup_time;
mod cluster;
mod compacted;
mod configs;
mod inventory;
mod journal;
mod lost_offsets;
mod replica_status;
mod restore;
mod retrying_store;
mod selection;
mod service_records;
mod store;
mod takeover;

use std::collections::BTreeMap;

use base::config::health_keys;
use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{NodeId, TopicId};
use client::Admin;
use client::admin::{ConfigEntry, ResourceType, TopicDescription};
use cluster_access::configs::value;
use cluster_access::{Error, ErrorKind, Result};
use storage::remote::TierReport;

pub use backup::Backup;
pub use backup_time::{SavedEnds, backup_time, saved_ends};
pub use cluster::{ClusterApi, Reply};
pub use lost_offsets::LostOffsets;
pub use replica_status::ReplicaStatus;
pub use restore::{BackupSummary, PartitionReport, RecordSource, Report, Restore};
pub use store::ObjectStorage;
pub use takeover::{claim, claim_on};

/// The most partitions or config resources in one DescribeConfigs request.
const STATUS_BATCH: usize = 1000;

/// The state of every replica of the tiered topics among `names`, or of all tiered topics. A partition's leader comes first.
///
/// # Errors
/// A topic does not exist or is not tiered, or the request is denied.
pub async fn status(admin: &Admin, names: &[String]) -> Result<Vec<ReplicaStatus>> {
    let topics = describe(admin, names).await?;
    let all: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let configs = configs(admin, ResourceType::Topic, &all).await?;

    let mut tiered = Vec::new();
    for (topic, configs) in topics.into_iter().zip(configs) {
        if value(&configs, "remote.storage.enable").is_some_and(|value| value == "true") {
            tiered.push(topic);
        } else if !names.is_empty() {
            return Err(Error::invalid(format!(
                "Topic '{}' is not tiered. Set remote.storage.enable=true on it.",
                topic.name
            )));
        }
    }
    status_of(admin, &tiered).await
}

/// Asks each broker for the tier state of its replicas, which brokers report as hidden configs.
async fn status_of(admin: &Admin, topics: &[TopicDescription]) -> Result<Vec<ReplicaStatus>> {
    let mut replicas = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            let mut brokers = partition.replicas.clone();
            brokers.sort_by_key(|broker| Some(*broker) != partition.leader);
            let key = format!("{}{}-{}", health_keys::TIERS, topic.name, partition.index);
            for broker in brokers {
                replicas.push((broker, key.clone(), ReplicaStatus::new(&topic.name, partition, broker)));
            }
        }
    }

    let mut states: BTreeMap<(NodeId, String), TierReport> = BTreeMap::new();
    for broker in admin.describe_cluster().await?.brokers {
        let keys: Vec<&str> =
            replicas.iter().filter(|(id, ..)| *id == broker.id).map(|(_, key, _)| key.as_str()).collect();
        for keys in keys.chunks(STATUS_BATCH) {
            match admin.describe_broker_configs(broker.id, keys).await.map_err(Error::from) {
                Ok(entries) => states.extend(entries.into_iter().filter_map(|entry| {
                    Some(((broker.id, entry.name), serde_json::from_str(&entry.value?).ok()?))
                })),

                // The replicas of a broker that is down get no report.
                Err(error) if error.kind == ErrorKind::Unavailable => break,
                Err(error) => return Err(error),
            }
        }
    }

    let rows = replicas.into_iter().map(|(broker, key, mut row)| {
        row.report = states.remove(&(broker, key));
        row
    });
    Ok(rows.collect())
}

/// The named topics, or all, in the order of their names.
async fn describe(admin: &Admin, names: &[String]) -> Result<Vec<TopicDescription>> {
    let mut wanted = if names.is_empty() {
        admin.list_topics(true).await?
    } else {
        names.iter().map(|name| name.as_str().into()).collect()
    };
    wanted.sort();
    let described = admin.describe_topics(&wanted).await?.into_iter().zip(&wanted);
    let described = described.map(|(topic, name)| topic.map_err(|error| Error::from(error).at(name)));
    // A topic may be deleted after it was listed.
    described
        .filter(|topic| {
            !names.is_empty() || !matches!(topic, Err(error) if error.kind == ErrorKind::NotFound)
        })
        .collect()
}

async fn configs(admin: &Admin, kind: ResourceType, names: &[&str]) -> Result<Vec<Vec<ConfigEntry>>> {
    let mut all = Vec::new();
    for names in names.chunks(STATUS_BATCH) {
        for configs in admin.describe_configs(kind, names).await? {
            all.push(configs?);
        }
    }
    Ok(all)
}

/// The time of the newest backup in the store, if a broker knows of one.
///
/// # Errors
/// The request is denied.
pub async fn last_backup(admin: &Admin) -> Result<Option<i64>> {
    let Some(broker) = admin.describe_cluster().await?.brokers.pop() else { return Ok(None) };
    let entries = admin.describe_broker_configs(broker.id, &[health_keys::BACKUP]).await?;
    Ok(value(&entries, health_keys::BACKUP).and_then(|time| time.parse().ok()))
}

/// Returns the id of the metadata topic, which distinguishes this cluster from an earlier one with the same cluster
/// id.
fn incarnation(topics: &[TopicDescription]) -> Option<TopicId> {
    topics.iter().find(|topic| *topic.name == *METADATA_TOPIC).map(|topic| topic.id)
}
