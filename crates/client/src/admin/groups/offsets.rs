//! Lists, alters and deletes the committed offsets of groups.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use protocol::messages::offset_fetch_response::OffsetFetchResponse;

use crate::OffsetAndMetadata;
use crate::admin::Admin;
use crate::admin::coordinators::{CoordinatorHandler, GroupOutcome, GroupOutcomes};
use crate::boxed::BoxFuture;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// A group's committed offset for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or [`LeaderEpoch::NONE`] if none was committed.
    pub leader_epoch: LeaderEpoch,
    /// The metadata that was committed with the offset.
    pub metadata: String,
}

/// Committed offsets by partition, in the broker's order.
type CommittedOffsets = Vec<(TopicPartition, CommittedOffset)>;

/// One result for each partition.
type PartitionResults = BTreeMap<TopicPartition, Result<()>>;

/// The last version of OffsetFetch and OffsetCommit that identifies topics by name. Later versions need a topic ID,
/// which a deleted topic lacks.
const LAST_VERSION_WITH_NAMES: i16 = 9;

impl Admin {
    /// Returns all committed offsets of each group, as one result per group.
    pub async fn list_consumer_group_offsets(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<CommittedOffsets>> {
        self.list_consumer_group_offsets_boxed(groups).await
    }

    fn list_consumer_group_offsets_boxed<'a>(
        &'a self,
        groups: &'a [&'a str],
    ) -> BoxFuture<'a, HashMap<String, Result<CommittedOffsets>>> {
        Box::pin(self.call_coordinators(groups, &Fetch))
    }

    /// Sets the committed offsets of a group without active members. Returns one result per partition.
    ///
    /// # Errors
    /// If the coordinator does not respond in time.
    pub async fn alter_consumer_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PartitionResults> {
        let offsets =
            offsets.iter().map(|(partition, offset)| (partition.clone(), OffsetAndMetadata::new(*offset)));
        self.commit_consumer_group_offsets(group, &offsets.collect()).await
    }

    /// Like [`Admin::alter_consumer_group_offsets`], with each offset's leader epoch and metadata.
    ///
    /// # Errors
    /// If the coordinator does not respond in time.
    pub async fn commit_consumer_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<PartitionResults> {
        self.call_coordinator(group, &Commit(offsets)).await
    }

    /// Deletes committed offsets for topics that the group does not subscribe to. Returns one result per
    /// partition.
    ///
    /// # Errors
    /// If the coordinator does not respond in time or rejects the whole request.
    pub async fn delete_consumer_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<PartitionResults> {
        self.call_coordinator(group, &Delete(partitions)).await
    }
}

struct Fetch;

impl CoordinatorHandler for Fetch {
    type Output = CommittedOffsets;

    const OPERATION: &'static str = "listing offsets of groups";

    /// Fetches all committed offsets of `groups` from their coordinator `node`. In the request, `topics: None` asks
    /// for every topic.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<CommittedOffsets>> {
        let connection = cluster.connection(node).await?;
        let version = connection.version_of::<OffsetFetchRequest>()?.min(LAST_VERSION_WITH_NAMES);
        let time = cluster.options().request_timeout;

        // From version 8 on, one request can ask for several groups. Older brokers get one request per group.
        if version >= 8 {
            let group = |group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
            let request =
                OffsetFetchRequest { groups: groups.into_iter().map(group).collect(), ..Default::default() };
            return Ok(batched_outcomes(connection.call_as(version, &request, time).await?));
        }

        let mut outcomes = Vec::new();
        for group_id in groups {
            let request =
                OffsetFetchRequest { group_id: group_id.clone(), topics: None, ..Default::default() };
            let response = connection.call_as(version, &request, time).await?;
            let rows = response.topics.into_iter().flat_map(|topic| {
                let name: Arc<str> = topic.name.into();
                topic.partitions.into_iter().map(move |row| {
                    let partition = TopicPartition::new(name.clone(), row.partition_index);
                    let (offset, epoch) = (row.committed_offset, row.committed_leader_epoch);
                    (partition, row.error_code, committed(offset, epoch, row.metadata))
                })
            });
            outcomes.push((group_id, GroupOutcome::from_code(response.error_code, || valid_offsets(rows))));
        }
        Ok(outcomes)
    }
}

/// Returns the outcome of each group in an OffsetFetch response of version 8 or later.
fn batched_outcomes(response: OffsetFetchResponse) -> GroupOutcomes<CommittedOffsets> {
    let group = |group: protocol::messages::offset_fetch_response::OffsetFetchResponseGroup| {
        let rows = group.topics.into_iter().flat_map(|topic| {
            let name: Arc<str> = topic.name.into();
            topic.partitions.into_iter().map(move |row| {
                let partition = TopicPartition::new(name.clone(), row.partition_index);
                let (offset, epoch) = (row.committed_offset, row.committed_leader_epoch);
                (partition, row.error_code, committed(offset, epoch, row.metadata))
            })
        });
        (group.group_id, GroupOutcome::from_code(group.error_code, || valid_offsets(rows)))
    };
    response.groups.into_iter().map(group).collect()
}

fn committed(offset: i64, leader_epoch: i32, metadata: Option<String>) -> CommittedOffset {
    let (offset, leader_epoch) = (Offset(offset), LeaderEpoch(leader_epoch));
    CommittedOffset { offset, leader_epoch, metadata: metadata.unwrap_or_default() }
}

/// Collects the offsets, omitting partitions that have an error or no committed offset.
fn valid_offsets(
    rows: impl Iterator<Item = (TopicPartition, ErrorCode, CommittedOffset)>,
) -> CommittedOffsets {
    rows.filter(|(partition, code, committed)| {
        if !code.is_none() {
            tracing::warn!(%partition, error = code.message(), "no committed offset is known");
        }
        code.is_none() && committed.offset.0 >= 0
    })
    .map(|(partition, _, committed)| (partition, committed))
    .collect()
}

struct Commit<'a>(&'a BTreeMap<TopicPartition, OffsetAndMetadata>);

impl CoordinatorHandler for Commit<'_> {
    type Output = PartitionResults;

    const OPERATION: &'static str = "altering offsets of a group";

    /// Commits the offsets in `self.0` for each of `groups` on their coordinator `node`. The requests name no member,
    /// because an admin client is not in the group.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<PartitionResults>> {
        let connection = cluster.connection(node).await?;
        let version = connection.version_of::<OffsetCommitRequest>()?.min(LAST_VERSION_WITH_NAMES);
        let row = |(partition, offset): (&TopicPartition, &OffsetAndMetadata)| {
            let row = OffsetCommitRequestPartition {
                partition_index: partition.partition.0,
                committed_offset: offset.offset.0,
                committed_leader_epoch: offset.leader_epoch.0,
                committed_metadata: Some(offset.metadata.clone()),
            };
            (partition.topic.clone(), row)
        };
        let topic = |(name, partitions): (Arc<str>, _)| OffsetCommitRequestTopic {
            name: name.to_string(),
            partitions,
            ..Default::default()
        };

        let mut outcomes = Vec::new();
        for group_id in groups {
            let request = OffsetCommitRequest {
                group_id: group_id.clone(),
                topics: by_topic(self.0.iter().map(row)).into_iter().map(topic).collect(),
                ..Default::default()
            };
            let response = connection.call_as(version, &request, cluster.options().request_timeout).await?;

            // OffsetCommit has no top-level error code. `commit_outcome` finds the errors of the whole group among
            // those of the partitions.
            let rows = response.topics.into_iter().flat_map(|topic| {
                let name: Arc<str> = topic.name.into();
                topic
                    .partitions
                    .into_iter()
                    .map(move |row| (TopicPartition::new(name.clone(), row.partition_index), row.error_code))
            });
            outcomes.push((group_id, commit_outcome(rows)));
        }
        Ok(outcomes)
    }
}

/// Classifies an OffsetCommit response, which reports group-level errors on each partition.
fn commit_outcome(rows: impl Iterator<Item = (TopicPartition, ErrorCode)>) -> GroupOutcome<PartitionResults> {
    let mut results = PartitionResults::new();
    for (partition, code) in rows {
        match GroupOutcome::<()>::from_error(code, None) {
            GroupOutcome::CoordinatorMoved(error) => return GroupOutcome::CoordinatorMoved(error),
            GroupOutcome::Retry(error) => return GroupOutcome::Retry(error),
            GroupOutcome::Completed(_) if code == ErrorCode::REBALANCE_IN_PROGRESS => {
                return GroupOutcome::Retry(Error::refused(code, None));
            }
            GroupOutcome::Completed(_) => _ = results.insert(partition, Error::check(code, None)),
        }
    }
    GroupOutcome::Completed(Ok(results))
}

struct Delete<'a>(&'a [TopicPartition]);

impl CoordinatorHandler for Delete<'_> {
    type Output = PartitionResults;

    const OPERATION: &'static str = "deleting offsets of a group";

    /// Deletes the committed offsets of the partitions in `self.0`, for each of `groups` on their coordinator `node`.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<PartitionResults>> {
        let mut outcomes = Vec::new();
        for group_id in groups {
            let row = |partition: &TopicPartition| {
                let row = OffsetDeleteRequestPartition { partition_index: partition.partition.0 };
                (partition.topic.clone(), row)
            };
            let topic = |(name, partitions): (Arc<str>, _)| OffsetDeleteRequestTopic {
                name: name.to_string(),
                partitions,
            };
            let request = OffsetDeleteRequest {
                group_id: group_id.clone(),
                topics: by_topic(self.0.iter().map(row)).into_iter().map(topic).collect(),
            };
            let response = cluster.call(node, &request).await?;

            let mut results = PartitionResults::new();
            for topic in response.topics {
                let name: Arc<str> = topic.name.into();
                results.extend(topic.partitions.into_iter().map(|row| {
                    let partition = TopicPartition::new(name.clone(), row.partition_index);
                    (partition, Error::check(row.error_code, None))
                }));
            }
            outcomes.push((group_id, GroupOutcome::from_code(response.error_code, || results)));
        }
        Ok(outcomes)
    }
}

/// Groups the rows of a request by their topic.
pub(super) fn by_topic<T>(rows: impl Iterator<Item = (Arc<str>, T)>) -> BTreeMap<Arc<str>, Vec<T>> {
    let mut topics: BTreeMap<Arc<str>, Vec<T>> = BTreeMap::new();
    for (topic, row) in rows {
        topics.entry(topic).or_default().push(row);
    }
    topics
}
