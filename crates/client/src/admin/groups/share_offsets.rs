//! The start offsets of share groups: list, alter and delete.

use std::collections::{BTreeMap, HashMap};

use base::ids::{LeaderEpoch, NodeId, Offset};
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::delete_share_group_offsets_request::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};

use super::offsets::by_topic;
use crate::admin::Admin;
use crate::admin::coordinators::{CoordinatorHandler, GroupOutcome, GroupOutcomes};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The progress of a share group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePartitionOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// Every record below this offset is acknowledged or archived. `None` until the group first fetches.
    pub start_offset: Option<Offset>,
    /// The leader epoch of the stored state.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The number of records whose delivery is not complete, if the broker reports it.
    pub lag: Option<i64>,
}

/// Partitions with their start offset and, if the broker reports it, their lag.
type ShareOffsets = Vec<(TopicPartition, Offset, Option<i64>)>;

impl Admin {
    /// Returns each share group's progress in every partition for which it has state, as one result per
    /// group.
    pub async fn describe_share_group_offsets(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<Vec<SharePartitionOffset>>> {
        self.call_coordinators(groups, &List).await
    }

    /// Returns the start offset and lag of each partition that a share group has fetched from, as one result
    /// per group.
    pub async fn list_share_group_offsets(&self, groups: &[&str]) -> HashMap<String, Result<ShareOffsets>> {
        let started = |rows: Vec<SharePartitionOffset>| {
            rows.into_iter().filter_map(|row| Some((row.partition, row.start_offset?, row.lag))).collect()
        };
        let described = self.describe_share_group_offsets(groups).await.into_iter();
        described.map(|(id, rows)| (id, rows.map(started))).collect()
    }

    /// Sets the start offsets of an empty share group, and discards its delivery state. Returns one result
    /// per partition.
    ///
    /// # Errors
    /// If the coordinator does not respond in time, or rejects the whole request.
    pub async fn alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        self.call_coordinator(group, &Alter(offsets)).await
    }

    /// Deletes an empty share group's state for these topics. Returns one result per topic.
    ///
    /// # Errors
    /// If the coordinator does not respond in time, or rejects the whole request.
    pub async fn delete_share_group_offsets(
        &self,
        group: &str,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Result<()>>> {
        self.call_coordinator(group, &Delete(topics)).await
    }
}

struct List;

impl CoordinatorHandler for List {
    type Output = Vec<SharePartitionOffset>;

    const OPERATION: &'static str = "listing offsets of share groups";

    /// Fetches the start offsets of `groups` from their coordinator `node`. In the request, `topics: None` asks for
    /// every topic. A partition with an error is logged and left out.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<Self::Output>> {
        let group = |group_id| DescribeShareGroupOffsetsRequestGroup { group_id, topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: groups.into_iter().map(group).collect() };

        let groups = cluster.call(node, &request).await?.groups.into_iter().map(|group| {
            let mut offsets = Vec::new();
            for topic in group.topics {
                for row in topic.partitions {
                    let partition = TopicPartition::new(topic.topic_name.as_str(), row.partition_index);
                    if let Err(error) = Error::check(row.error_code, row.error_message) {
                        tracing::warn!(%partition, %error, "the start offset is not available");
                        continue;
                    }

                    // A negative number stands for an absent value. Without a start offset, the epoch and the lag are
                    // left out too.
                    let is_started = row.start_offset >= 0;
                    offsets.push(SharePartitionOffset {
                        partition,
                        start_offset: is_started.then_some(Offset(row.start_offset)),
                        leader_epoch: (is_started && row.leader_epoch >= 0)
                            .then_some(LeaderEpoch(row.leader_epoch)),
                        lag: (is_started && row.lag >= 0).then_some(row.lag),
                    });
                }
            }
            (
                group.group_id,
                GroupOutcome::from_code_and_message(group.error_code, group.error_message, offsets),
            )
        });
        Ok(groups.collect())
    }
}

struct Alter<'a>(&'a BTreeMap<TopicPartition, Offset>);

impl CoordinatorHandler for Alter<'_> {
    type Output = BTreeMap<TopicPartition, Result<()>>;

    const OPERATION: &'static str = "altering offsets of a share group";

    /// Sets the start offsets in `self.0` for each of `groups` on their coordinator `node`.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<Self::Output>> {
        let mut outcomes = Vec::new();
        for group_id in groups {
            let rows = self.0.iter().map(|(partition, offset)| {
                let row = AlterShareGroupOffsetsRequestPartition {
                    partition_index: partition.partition.0,
                    start_offset: offset.0,
                };
                (partition.topic.clone(), row)
            });
            let topics = by_topic(rows).into_iter();
            let topics = topics.map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
                topic_name: name.to_string(),
                partitions,
            });
            let request =
                AlterShareGroupOffsetsRequest { group_id: group_id.clone(), topics: topics.collect() };
            let response = cluster.call(node, &request).await?;

            let mut results = BTreeMap::new();
            for topic in response.responses {
                results.extend(topic.partitions.into_iter().map(|row| {
                    let partition = TopicPartition::new(topic.topic_name.as_str(), row.partition_index);
                    (partition, Error::check(row.error_code, row.error_message))
                }));
            }
            outcomes.push((
                group_id,
                GroupOutcome::from_code_and_message(response.error_code, response.error_message, results),
            ));
        }
        Ok(outcomes)
    }
}

struct Delete<'a>(&'a [&'a str]);

impl CoordinatorHandler for Delete<'_> {
    type Output = BTreeMap<String, Result<()>>;

    const OPERATION: &'static str = "deleting offsets of a share group";

    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<Self::Output>> {
        let mut outcomes = Vec::new();
        for group_id in groups {
            let topics = self
                .0
                .iter()
                .map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: (*name).to_owned() });
            let request =
                DeleteShareGroupOffsetsRequest { group_id: group_id.clone(), topics: topics.collect() };
            let response = cluster.call(node, &request).await?;

            let rows = response.responses.into_iter();
            let results =
                rows.map(|row| (row.topic_name, Error::check(row.error_code, row.error_message))).collect();
            outcomes.push((
                group_id,
                GroupOutcome::from_code_and_message(response.error_code, response.error_message, results),
            ));
        }
        Ok(outcomes)
    }
}
