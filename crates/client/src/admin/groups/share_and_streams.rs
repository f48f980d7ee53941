//! Describes share groups (KIP-932) and streams groups (KIP-1071).

use std::collections::HashMap;

use base::ids::{NodeId, Offset};
use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;

use super::MemberDescription;
use crate::admin::Admin;
use crate::admin::coordinators::{AllTold, Question, Told};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::record::TopicPartition;

/// Partitions with their start offset and, if the broker reports it, their lag.
type ShareOffsets = Vec<(TopicPartition, Offset, Option<i64>)>;

impl Admin {
    /// The members of share groups. One result per group.
    pub async fn list_share_group_members(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<Vec<MemberDescription>>> {
        self.ask_coordinators(groups, &ShareMembers).await
    }

    /// The members of streams groups, each with the source partitions of its active tasks. One result per group.
    pub async fn list_streams_group_members(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<Vec<MemberDescription>>> {
        self.ask_coordinators(groups, &StreamsMembers).await
    }

    /// The start offset and lag of each partition of share groups. One result per group.
    pub async fn list_share_group_offsets(&self, groups: &[&str]) -> HashMap<String, Result<ShareOffsets>> {
        self.ask_coordinators(groups, &ShareProgress).await
    }
}

fn member(
    member_id: String,
    client_id: String,
    host: String,
    assignment: Vec<TopicPartition>,
) -> MemberDescription {
    MemberDescription {
        member_id,
        group_instance_id: None,
        rack_id: None,
        client_id,
        host,
        assignment,
        target_assignment: None,
        member_epoch: None,
        upgraded: None,
    }
}

fn partitions<'a>(topic: &'a str, indexes: &'a [i32]) -> impl Iterator<Item = TopicPartition> + 'a {
    indexes.iter().map(move |index| TopicPartition::new(topic, *index))
}

struct ShareMembers;

impl Question for ShareMembers {
    type Answer = Vec<MemberDescription>;

    const DOING: &'static str = "describing share groups";

    async fn ask(
        &self,
        cluster: &Cluster,
        node: NodeId,
        group_ids: Vec<String>,
    ) -> Result<AllTold<Self::Answer>> {
        let request = ShareGroupDescribeRequest { group_ids, include_authorized_operations: false };
        let groups = cluster.call(node, &request).await?.groups.into_iter().map(|group| {
            let members = group.members.into_iter().map(|one| {
                let topics = one.assignment.topic_partitions.iter();
                let assignment =
                    topics.flat_map(|topic| partitions(&topic.topic_name, &topic.partitions)).collect();
                member(one.member_id, one.client_id, one.client_host, assignment)
            });
            (group.group_id, Told::checked(group.error_code, || members.collect()))
        });
        Ok(groups.collect())
    }
}

struct StreamsMembers;

impl Question for StreamsMembers {
    type Answer = Vec<MemberDescription>;

    const DOING: &'static str = "describing streams groups";

    async fn ask(
        &self,
        cluster: &Cluster,
        node: NodeId,
        group_ids: Vec<String>,
    ) -> Result<AllTold<Self::Answer>> {
        let request = StreamsGroupDescribeRequest { group_ids, include_authorized_operations: false };
        let groups = cluster.call(node, &request).await?.groups.into_iter().map(|group| {
            let subtopologies =
                group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
            let members = group.members.into_iter().map(|one| {
                let mut assignment = Vec::new();
                for tasks in &one.assignment.active_tasks {
                    for known in
                        subtopologies.iter().filter(|known| known.subtopology_id == tasks.subtopology_id)
                    {
                        let topics = known
                            .source_topics
                            .iter()
                            .chain(known.repartition_source_topics.iter().map(|topic| &topic.name));
                        assignment.extend(topics.flat_map(|topic| partitions(topic, &tasks.partitions)));
                    }
                }
                member(one.member_id, one.client_id, one.client_host, assignment)
            });
            (group.group_id, Told::checked(group.error_code, || members.collect()))
        });
        Ok(groups.collect())
    }
}

struct ShareProgress;

impl Question for ShareProgress {
    type Answer = ShareOffsets;

    const DOING: &'static str = "listing offsets of share groups";

    async fn ask(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<AllTold<Self::Answer>> {
        let groups = groups
            .into_iter()
            .map(|group_id| DescribeShareGroupOffsetsRequestGroup { group_id, topics: None })
            .collect();
        let response = cluster.call(node, &DescribeShareGroupOffsetsRequest { groups }).await?;
        let groups = response.groups.into_iter().map(|group| {
            let offsets = group.topics.iter().flat_map(|topic| {
                let started =
                    topic.partitions.iter().filter(|row| row.error_code.is_none() && row.start_offset >= 0);
                started.map(|row| {
                    (
                        TopicPartition::new(topic.topic_name.as_str(), row.partition_index),
                        Offset(row.start_offset),
                        (row.lag >= 0).then_some(row.lag),
                    )
                })
            });
            (group.group_id.clone(), Told::checked(group.error_code, || offsets.collect()))
        });
        Ok(groups.collect())
    }
}
