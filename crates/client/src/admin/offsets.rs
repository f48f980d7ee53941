//! ListOffsets: looks up offsets by timestamp or by position in the log.

use std::collections::{BTreeMap, HashMap};

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::sync::Mutex;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use tokio::task::JoinSet;

use super::Admin;
use crate::boxed::BoxFuture;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The offset to look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset under `read_committed`.
    Latest,
    /// The offset of the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The local log start offset (KIP-405).
    EarliestLocal,
    /// The highest offset in remote storage (KIP-1005).
    LatestTiered,
    /// The first offset that has not been copied to remote storage (KIP-1023).
    EarliestPendingUpload,
    /// The offset of the first record with this timestamp or a later one, in ms since the Unix epoch.
    Timestamp(i64),
}

/// The ListOffsets result for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset, or [`Offset::NONE`] if no record matches.
    pub offset: Offset,
    /// The record's timestamp for a lookup by timestamp, and otherwise -1.
    pub timestamp: i64,
    /// The leader epoch of the offset, or [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
}

impl OffsetSpec {
    /// Returns the request's `timestamp` field, in which negative values select the special lookups.
    fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::EarliestPendingUpload => -6,
            Self::Timestamp(timestamp) => timestamp,
        }
    }

    /// Returns the first ListOffsets version that supports this lookup.
    fn version(self) -> i16 {
        match self {
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
            Self::EarliestPendingUpload => 11,
            _ => 1,
        }
    }
}

/// ListOffsets results by partition.
pub(crate) type ListedOffsets = HashMap<TopicPartition, Result<ListedOffset>>;

impl Admin {
    /// Looks up offsets on the partitions' leaders, under `read_uncommitted`. Returns one result per
    /// partition.
    ///
    /// # Errors
    /// If metadata cannot be fetched.
    pub async fn list_offsets(
        &self,
        partitions: &[(TopicPartition, OffsetSpec)],
    ) -> Result<HashMap<TopicPartition, Result<ListedOffset>>> {
        self.list_offsets_boxed(partitions).await
    }

    fn list_offsets_boxed<'a>(
        &'a self,
        partitions: &'a [(TopicPartition, OffsetSpec)],
    ) -> BoxFuture<'a, Result<HashMap<TopicPartition, Result<ListedOffset>>>> {
        Box::pin(list_offsets(&self.cluster, partitions, 0))
    }
}

/// Queries all leaders concurrently, and retries partitions with retriable errors until `api_timeout`
/// expires.
pub(crate) async fn list_offsets(
    cluster: &Cluster,
    partitions: &[(TopicPartition, OffsetSpec)],
    isolation_level: i8,
) -> Result<ListedOffsets> {
    for (partition, _) in partitions {
        cluster.track(&partition.topic);
    }
    if partitions.iter().any(|(partition, _)| cluster.metadata().leader(partition).is_none()) {
        cluster.retry("asking for metadata", || async { cluster.refresh().await }).await?;
    }

    // Results accumulate across attempts, so that a retry asks only for the partitions that failed.
    let listed = Mutex::new(ListedOffsets::new());
    let finished = cluster.retry("listing offsets", || async {
        let pending = pending_partitions(partitions, &listed.lock());
        let results = list_offsets_once(cluster, pending, isolation_level).await;
        let mut errors = results.values().filter_map(|result| result.as_ref().err());
        let retriable = errors.find(|error| error.retriable_read()).cloned();
        listed.lock().extend(results);
        retriable.map_or(Ok(()), Err)
    });

    // After a timeout, each unfinished partition keeps its last error as its result.
    match finished.await {
        Ok(()) | Err(Error::TimedOut(_)) => Ok(listed.into_inner()),
        Err(error) => Err(error),
    }
}

/// Returns the partitions that have no result yet, or a retriable error.
fn pending_partitions(
    partitions: &[(TopicPartition, OffsetSpec)],
    listed: &ListedOffsets,
) -> Vec<(TopicPartition, OffsetSpec)> {
    let pending = |partition| match listed.get(partition) {
        None => true,
        Some(Ok(_)) => false,
        Some(Err(error)) => error.retriable_read(),
    };
    partitions.iter().filter(|(partition, _)| pending(partition)).cloned().collect()
}

/// Sends one ListOffsets request to each leader, without retries. `isolation_level` is the protocol's code: 0 for
/// `read_uncommitted`, and 1 for `read_committed`.
pub(crate) async fn list_offsets_once(
    cluster: &Cluster,
    partitions: Vec<(TopicPartition, OffsetSpec)>,
    isolation_level: i8,
) -> ListedOffsets {
    let metadata = cluster.metadata();
    let mut listed = ListedOffsets::new();
    let mut by_leader: BTreeMap<NodeId, Vec<(TopicPartition, OffsetSpec)>> = BTreeMap::new();
    for (partition, spec) in partitions {
        match metadata.leader(&partition) {
            Some(leader) => by_leader.entry(leader).or_default().push((partition, spec)),
            None => {
                let code = match metadata.partition(&partition) {
                    Some(_) => ErrorCode::LEADER_NOT_AVAILABLE,
                    None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                };
                listed.insert(partition, Err(Error::refused(code, None)));
            }
        }
    }

    let mut requests = JoinSet::new();
    for (leader, partitions) in by_leader {
        let cluster = cluster.clone();
        requests.spawn(async move {
            let response = list_offsets_on_leader(&cluster, leader, &partitions, isolation_level).await;
            response.unwrap_or_else(|error| {
                partitions.into_iter().map(|(partition, _)| (partition, Err(error.clone()))).collect()
            })
        });
    }

    // Joining fails only if a task panicked or was cancelled. Its partitions are then missing from the result.
    while let Some(response) = requests.join_next().await {
        listed.extend(response.unwrap_or_default());
    }
    listed
}

/// Sends one ListOffsets request to `leader`. A partition whose lookup needs a newer version than the broker has gets
/// an error of its own, and is left out of the request.
async fn list_offsets_on_leader(
    cluster: &Cluster,
    leader: NodeId,
    partitions: &[(TopicPartition, OffsetSpec)],
    isolation_level: i8,
) -> Result<ListedOffsets> {
    let connection = cluster.connection(leader).await?;
    let version = connection.version_of::<ListOffsetsRequest>()?;

    let mut listed = ListedOffsets::new();
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    let metadata = cluster.metadata();
    for (partition, spec) in partitions {
        if spec.version() > version {
            let text = format!("The broker does not support {spec:?} offsets.");
            listed.insert(partition.clone(), Err(Error::Unsupported(text)));
            continue;
        }

        // With the cached leader epoch, the broker can refuse the request if its own epoch for the partition differs.
        let epoch = metadata.partition(partition).map_or(LeaderEpoch::NONE, |row| row.leader_epoch);
        topics.entry(&partition.topic).or_default().push(ListOffsetsPartition {
            partition_index: partition.partition.0,
            current_leader_epoch: epoch.0,
            timestamp: spec.timestamp(),
        });
    }

    let time = cluster.options().request_timeout;

    // A replica ID of -1 tells the broker that a client asks, and not a follower.
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics: topics
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions })
            .collect(),
        timeout_ms: i32::try_from(time.as_millis()).unwrap_or(i32::MAX),
    };
    if request.topics.is_empty() {
        return Ok(listed);
    }

    let response = connection.call_as(version, &request, time).await?;
    for topic in response.topics {
        let name: std::sync::Arc<str> = topic.name.into();
        for row in topic.partitions {
            let partition = TopicPartition::new(name.clone(), row.partition_index);
            let result = Error::check(row.error_code, None).map(|()| ListedOffset {
                offset: Offset(row.offset),
                timestamp: row.timestamp,
                leader_epoch: LeaderEpoch(row.leader_epoch),
            });
            listed.insert(partition, result);
        }
    }
    Ok(listed)
}
