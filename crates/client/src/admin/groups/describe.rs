//! Describes consumer groups of either protocol.

use std::collections::HashMap;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use protocol::Message;
use protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member};
use protocol::messages::consumer_protocol_assignment::ConsumerProtocolAssignment;
use protocol::messages::describe_groups_request::DescribeGroupsRequest;
use protocol::messages::describe_groups_response::{self as classic, DescribedGroupMember};
use wire::reader::Reader;

use super::{GroupState, GroupType};
use crate::admin::Admin;
use crate::admin::coordinators::{CoordinatorHandler, GroupOutcome, GroupOutcomes};
use crate::boxed::BoxFuture;
use crate::cluster::{Broker, Cluster};
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// A consumer group and its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// The group ID.
    pub group_id: String,
    /// The group type.
    pub group_type: GroupType,
    /// The group state.
    pub state: GroupState,
    /// The assignor's name. Empty for a classic group without members.
    pub assignor: String,
    /// The group coordinator.
    pub coordinator: Broker,
    /// The group epoch; `None` for classic groups.
    pub group_epoch: Option<i32>,
    /// The group epoch for which the target assignment was computed; `None` for classic groups.
    pub target_assignment_epoch: Option<i32>,
    /// The members, in the broker's order.
    pub members: Vec<MemberDescription>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member ID.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The member's `client.rack`; `None` for classic groups.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The member's current assignment.
    pub assignment: Vec<TopicPartition>,
    /// The member's target assignment; `None` for classic groups.
    pub target_assignment: Option<Vec<TopicPartition>>,
    /// The member epoch; `None` for classic groups.
    pub member_epoch: Option<i32>,
    /// Whether the member uses the consumer protocol (KIP-848); `None` if the broker does not report it.
    pub upgraded: Option<bool>,
}

impl Admin {
    /// Describes consumer groups and their members. Returns one result per group.
    pub async fn describe_consumer_groups(
        &self,
        groups: &[&str],
    ) -> HashMap<String, Result<ConsumerGroupDescription>> {
        self.describe_consumer_groups_boxed(groups).await
    }

    fn describe_consumer_groups_boxed<'a>(
        &'a self,
        groups: &'a [&'a str],
    ) -> BoxFuture<'a, HashMap<String, Result<ConsumerGroupDescription>>> {
        Box::pin(self.call_coordinators(groups, &Describe))
    }
}

/// Sends ConsumerGroupDescribe, then DescribeGroups for the groups that do not use that protocol.
struct Describe;

impl CoordinatorHandler for Describe {
    type Output = ConsumerGroupDescription;

    const OPERATION: &'static str = "describing groups";

    /// Describes `groups` on their coordinator `node`. ConsumerGroupDescribe is tried first. It knows only groups of
    /// the consumer protocol, so a group that it does not find may be a classic one, and is asked for with
    /// DescribeGroups. So are all groups if the broker does not support ConsumerGroupDescribe.
    async fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> Result<GroupOutcomes<ConsumerGroupDescription>> {
        // A description includes the address of the group's coordinator, which comes from the cached metadata.
        let broker = broker_of(cluster, node)?;
        let request =
            ConsumerGroupDescribeRequest { group_ids: groups.clone(), include_authorized_operations: false };
        let mut outcomes = Vec::new();

        // The groups to ask for again with DescribeGroups. Each keeps the error message of ConsumerGroupDescribe,
        // which is more detailed than that of DescribeGroups.
        let mut classic_groups: HashMap<String, Option<String>> = HashMap::new();
        match cluster.call(node, &request).await {
            Ok(response) => {
                for row in response.groups {
                    match row.error_code {
                        ErrorCode::NONE => outcomes.push(described(row, &broker)),
                        ErrorCode::GROUP_ID_NOT_FOUND => {
                            classic_groups.insert(row.group_id, row.error_message);
                        }
                        ErrorCode::UNSUPPORTED_VERSION => _ = classic_groups.insert(row.group_id, None),
                        code => {
                            outcomes.push((row.group_id, GroupOutcome::from_error(code, row.error_message)))
                        }
                    }
                }
            }
            Err(Error::Unsupported(_)) => {
                classic_groups.extend(groups.into_iter().map(|group| (group, None)))
            }
            Err(error) => return Err(error),
        }
        if classic_groups.is_empty() {
            return Ok(outcomes);
        }

        let request = DescribeGroupsRequest {
            groups: classic_groups.keys().cloned().collect(),
            include_authorized_operations: false,
        };
        for row in cluster.call(node, &request).await?.groups {
            outcomes.push(match row.error_code {
                ErrorCode::NONE => described_classic(row, &broker),
                ErrorCode::GROUP_ID_NOT_FOUND => {
                    let message = classic_groups.remove(&row.group_id).flatten().or(row.error_message);
                    (row.group_id, GroupOutcome::from_error(row.error_code, message))
                }
                code => (row.group_id, GroupOutcome::from_error(code, row.error_message)),
            });
        }
        Ok(outcomes)
    }
}

/// Returns the address and rack of a broker from the cached metadata.
pub(super) fn broker_of(cluster: &Cluster, node: NodeId) -> Result<Broker> {
    let broker = cluster.metadata().brokers.get(&node).cloned();
    broker.ok_or_else(|| Error::Unavailable(format!("Broker {node} is not available.")))
}

type DescribeOutcome = (String, GroupOutcome<ConsumerGroupDescription>);

fn described(row: DescribedGroup, coordinator: &Broker) -> DescribeOutcome {
    let description = ConsumerGroupDescription {
        group_id: row.group_id.clone(),
        group_type: GroupType::Consumer,
        state: GroupState::parse(&row.group_state),
        assignor: row.assignor_name,
        coordinator: coordinator.clone(),
        group_epoch: Some(row.group_epoch),
        target_assignment_epoch: Some(row.assignment_epoch),
        members: row.members.into_iter().map(member).collect(),
    };
    (row.group_id, GroupOutcome::Completed(Ok(description)))
}

fn member(row: Member) -> MemberDescription {
    MemberDescription {
        member_id: row.member_id,
        group_instance_id: row.instance_id,
        rack_id: row.rack_id,
        client_id: row.client_id,
        host: row.client_host,
        assignment: partitions(row.assignment),
        target_assignment: Some(partitions(row.target_assignment)),
        member_epoch: Some(row.member_epoch),
        upgraded: (row.member_type != -1).then_some(row.member_type == 1),
    }
}

fn partitions(assignment: Assignment) -> Vec<TopicPartition> {
    let rows = assignment.topic_partitions.into_iter().map(|row| (row.topic_name, row.partitions));
    flatten_partitions(rows)
}

/// Expands each topic with its partition indexes into one `TopicPartition` per index.
pub(super) fn flatten_partitions(rows: impl Iterator<Item = (String, Vec<i32>)>) -> Vec<TopicPartition> {
    rows.flat_map(|(topic, partitions)| {
        let topic: std::sync::Arc<str> = topic.into();
        partitions.into_iter().map(move |index| TopicPartition::new(topic.clone(), index))
    })
    .collect()
}

fn described_classic(row: classic::DescribedGroup, coordinator: &Broker) -> DescribeOutcome {
    if !["", "consumer"].contains(&row.protocol_type.as_str()) {
        let text = format!("GroupId {} is not a consumer group ({}).", row.group_id, row.protocol_type);
        return (row.group_id, GroupOutcome::Completed(Err(Error::Invalid(text))));
    }

    let members: Result<Vec<_>> = row.members.into_iter().map(classic_member).collect();
    let description = members.map(|members| ConsumerGroupDescription {
        group_id: row.group_id.clone(),
        group_type: GroupType::Classic,
        state: GroupState::parse(&row.group_state),
        assignor: row.protocol_data,
        coordinator: coordinator.clone(),
        group_epoch: None,
        target_assignment_epoch: None,
        members,
    });
    (row.group_id, GroupOutcome::Completed(description))
}

fn classic_member(row: DescribedGroupMember) -> Result<MemberDescription> {
    let mut assignment = Vec::new();
    if !row.member_assignment.is_empty() {
        // The assignment starts with its version. Newer versions only append fields.
        let mut reader = Reader::new(row.member_assignment);
        let version = reader.i16()?.min(ConsumerProtocolAssignment::SCHEMA.max);
        let read = ConsumerProtocolAssignment::decode(&mut reader, version)?;
        assignment =
            flatten_partitions(read.assigned_partitions.into_iter().map(|row| (row.topic, row.partitions)));
    }

    Ok(MemberDescription {
        member_id: row.member_id,
        group_instance_id: row.group_instance_id,
        rack_id: None,
        client_id: row.client_id,
        host: row.client_host,
        assignment,
        target_assignment: None,
        member_epoch: None,
        upgraded: None,
    })
}
