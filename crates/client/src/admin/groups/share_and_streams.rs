//! Describes share groups (KIP-932) and streams groups (KIP-1071).

use std::collections::HashMap;
use std::marker::PhantomData;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use protocol::messages::share_group_describe_response as share;
use protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use protocol::messages::streams_group_describe_response as streams;

use super::describe::{broker_of, flatten_partitions};
use super::{ConsumerGroupDescription, GroupState, GroupType, MemberDescription};
use crate::admin::Admin;
use crate::admin::coordinators::{CoordinatorHandler, GroupOutcome, GroupOutcomes};
use crate::call::Call;
use crate::cluster::{Broker, Cluster};
use crate::error::Result;

/// A streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupDescription {
    /// The fields common to all groups. A member's assignment is the source partitions of its active tasks.
    pub group: ConsumerGroupDescription,
    /// The topology epoch, if the group has a topology.
    pub topology_epoch: Option<i32>,
    /// The subtopologies; empty until the topology's topics exist.
    pub subtopologies: Vec<Subtopology>,
    /// The tasks of each member, in the order of `group.members`.
    pub members: Vec<StreamsMember>,
}

/// The topics of one part of a topology.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subtopology {
    /// The subtopology ID.
    pub id: String,
    /// The input topics that it reads.
    pub source_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<String>,
    /// The changelog topics of its stores.
    pub changelog_topics: Vec<String>,
}

/// The part of a member's description that only streams groups have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsMember {
    /// The ID of the application instance that runs the member.
    pub process_id: String,
    /// The member's current tasks.
    pub tasks: StreamsTasks,
    /// The member's tasks in the target assignment.
    pub target_tasks: StreamsTasks,
}

/// Tasks by role, each as a subtopology id with partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsTasks {
    /// Tasks that process records.
    pub active: Vec<(String, Vec<i32>)>,
    /// Tasks that replicate state.
    pub standby: Vec<(String, Vec<i32>)>,
    /// Tasks that restore state before they become active.
    pub warmup: Vec<(String, Vec<i32>)>,
}

impl Admin {
    /// Describes share groups and their members. Returns one result per group.
    pub async fn describe_share_groups(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<ConsumerGroupDescription>> {
        self.call_coordinators(groups, &Describe::<ShareGroupDescribeRequest>(PhantomData)).await
    }

    /// Describes streams groups with their topology and members. Returns one result per group. Their offsets
    /// are listed, altered and deleted like those of consumer groups.
    pub async fn describe_streams_groups(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<StreamsGroupDescription>> {
        self.call_coordinators(groups, &Describe::<StreamsGroupDescribeRequest>(PhantomData)).await
    }

    /// Returns the members of share groups, as one result per group.
    pub async fn list_share_group_members(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<Vec<MemberDescription>>> {
        let described = self.describe_share_groups(groups).await.into_iter();
        described.map(|(id, result)| (id, result.map(|group| group.members))).collect()
    }

    /// Returns the members of streams groups, as one result per group. A member's assignment is the source
    /// partitions of its active tasks.
    pub async fn list_streams_group_members(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<Vec<MemberDescription>>> {
        let described = self.describe_streams_groups(groups).await.into_iter();
        described.map(|(id, result)| (id, result.map(|streams| streams.group.members))).collect()
    }
}

/// The describe request of one group type.
trait DescribeCall: Call + Send {
    type Description: Send;

    /// Returns the request that describes these groups.
    fn of(group_ids: Vec<String>) -> Self;

    /// Returns one row for each group in the response.
    fn rows(response: Self::Response, coordinator: &Broker) -> Vec<Row<Self::Description>>;
}

/// A group's id, error code, error message and description.
type Row<T> = (String, ErrorCode, Option<String>, T);

struct Describe<R>(PhantomData<R>);

impl<R: DescribeCall> CoordinatorHandler for Describe<R> {
    type Output = R::Description;

    const OPERATION: &'static str = "describing groups";

    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<Self::Output>> {
        let coordinator = broker_of(cluster, node)?;
        let rows = R::rows(cluster.call(node, &R::of(groups)).await?, &coordinator).into_iter();
        Ok(rows
            .map(|(id, code, message, description)| {
                (id, GroupOutcome::from_code_and_message(code, message, description))
            })
            .collect())
    }
}

impl DescribeCall for ShareGroupDescribeRequest {
    type Description = ConsumerGroupDescription;

    fn of(group_ids: Vec<String>) -> Self {
        Self { group_ids, include_authorized_operations: false }
    }

    fn rows(response: Self::Response, coordinator: &Broker) -> Vec<Row<Self::Description>> {
        let row = |row: share::DescribedGroup| {
            let group = ConsumerGroupDescription {
                group_id: row.group_id.clone(),
                group_type: GroupType::Share,
                state: GroupState::parse(&row.group_state),
                assignor: row.assignor_name,
                coordinator: coordinator.clone(),
                group_epoch: Some(row.group_epoch),
                target_assignment_epoch: Some(row.assignment_epoch),
                members: row.members.into_iter().map(share_member).collect(),
            };
            (row.group_id, row.error_code, row.error_message, group)
        };
        response.groups.into_iter().map(row).collect()
    }
}

fn share_member(row: share::Member) -> MemberDescription {
    let topics =
        row.assignment.topic_partitions.into_iter().map(|topic| (topic.topic_name, topic.partitions));
    MemberDescription {
        member_id: row.member_id,
        group_instance_id: None,
        rack_id: row.rack_id,
        client_id: row.client_id,
        host: row.client_host,
        assignment: flatten_partitions(topics),
        target_assignment: None,
        member_epoch: Some(row.member_epoch),
        upgraded: None,
    }
}

impl DescribeCall for StreamsGroupDescribeRequest {
    type Description = StreamsGroupDescription;

    fn of(group_ids: Vec<String>) -> Self {
        Self { group_ids, ..Self::default() }
    }

    fn rows(response: Self::Response, coordinator: &Broker) -> Vec<Row<Self::Description>> {
        let row = |row: streams::DescribedGroup| {
            let topology_epoch = row.topology.as_ref().map(|topology| topology.epoch);
            let subtopologies = row.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
            let subtopologies: Vec<_> = subtopologies.into_iter().map(subtopology).collect();
            let (common, members) =
                row.members.into_iter().map(|member| streams_member(member, &subtopologies)).unzip();

            let group = ConsumerGroupDescription {
                group_id: row.group_id.clone(),
                group_type: GroupType::Streams,
                state: GroupState::parse(&row.group_state),
                assignor: row.assignor_name.unwrap_or_default(),
                coordinator: coordinator.clone(),
                group_epoch: Some(row.group_epoch),
                target_assignment_epoch: Some(row.assignment_epoch),
                members: common,
            };
            let description = StreamsGroupDescription { group, topology_epoch, subtopologies, members };
            (row.group_id, row.error_code, row.error_message, description)
        };
        response.groups.into_iter().map(row).collect()
    }
}

fn subtopology(row: streams::Subtopology) -> Subtopology {
    let names = |topics: Vec<streams::TopicInfo>| topics.into_iter().map(|topic| topic.name).collect();
    Subtopology {
        id: row.subtopology_id,
        source_topics: row.source_topics,
        repartition_source_topics: names(row.repartition_source_topics),
        changelog_topics: names(row.state_changelog_topics),
    }
}

/// Splits a member into the fields that all group types share and the fields of streams groups.
fn streams_member(row: streams::Member, subtopologies: &[Subtopology]) -> (MemberDescription, StreamsMember) {
    let source_partitions = |tasks: &StreamsTasks| {
        flatten_partitions(tasks.active.iter().flat_map(|(id, partitions)| {
            let parts = subtopologies.iter().filter(move |part| part.id == *id);
            let topics =
                parts.flat_map(|part| part.source_topics.iter().chain(&part.repartition_source_topics));
            topics.map(|topic| (topic.clone(), partitions.clone()))
        }))
    };

    let (tasks, target_tasks) = (tasks(row.assignment), tasks(row.target_assignment));
    let common = MemberDescription {
        member_id: row.member_id,
        group_instance_id: row.instance_id,
        rack_id: row.rack_id,
        client_id: row.client_id,
        host: row.client_host,
        assignment: source_partitions(&tasks),
        target_assignment: Some(source_partitions(&target_tasks)),
        member_epoch: Some(row.member_epoch),
        upgraded: Some(!row.is_classic),
    };
    (common, StreamsMember { process_id: row.process_id, tasks, target_tasks })
}

fn tasks(row: streams::Assignment) -> StreamsTasks {
    let ids = |rows: Vec<streams::TaskIds>| {
        rows.into_iter().map(|row| (row.subtopology_id, row.partitions)).collect()
    };
    StreamsTasks {
        active: ids(row.active_tasks),
        standby: ids(row.standby_tasks),
        warmup: ids(row.warmup_tasks),
    }
}
