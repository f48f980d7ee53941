//! A streams group as its records define it, and those records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use protocol::group_record::GroupRecord;
use protocol::records::streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey;
use protocol::records::streams_group_current_member_assignment_value::{
    self as current, StreamsGroupCurrentMemberAssignmentValue,
};
use protocol::records::streams_group_member_metadata_key::StreamsGroupMemberMetadataKey;
use protocol::records::streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
use protocol::records::streams_group_metadata_key::StreamsGroupMetadataKey;
use protocol::records::streams_group_metadata_value::{LastAssignmentConfig, StreamsGroupMetadataValue};
use protocol::records::streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey;
use protocol::records::streams_group_target_assignment_member_value::{
    self as target, StreamsGroupTargetAssignmentMemberValue,
};
use protocol::records::streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey;
use protocol::records::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
use protocol::records::streams_group_topology_key::StreamsGroupTopologyKey;
use protocol::records::streams_group_topology_value::StreamsGroupTopologyValue;

use crate::list::GroupState;
use crate::share_streams_common::{Membership, RecordEffect, ReplayedGroup};

/// The key under which the group's record stores the standby replica count of its last assignment.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// A subtopology id and a partition.
pub(super) type Task = (Arc<str>, i32);
pub(super) type Topology = StreamsGroupTopologyValue;

/// A streams group, as replayed from its records.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamsGroup {
    pub(crate) membership: Membership<Member, Tasks>,
    pub(super) topology: Option<Arc<Topology>>,
    /// The epoch of the topology if all its topics were usable at this group epoch, else -1.
    pub(super) validated_topology_epoch: i32,
    /// The number of standby replicas at this group epoch.
    pub(super) standby_replicas: Option<i32>,
}

/// Tasks by role. Like Apache Kafka 4.3, the coordinator assigns no warm-up tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tasks {
    pub(super) active: BTreeSet<Task>,
    pub(super) standby: BTreeSet<Task>,
}

/// A member's reconciliation state, with the numbers that its record stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    #[default]
    Stable = 1,
    /// The member must revoke tasks before it moves to the next epoch.
    Unrevoked = 2,
    /// The member waits for tasks that other members have not revoked yet.
    Unreleased = 3,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(super) metadata: StreamsGroupMemberMetadataValue,
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Tasks,
    pub(super) revoking: Tasks,
    /// The epoch at which each active task, assigned or being revoked, was assigned.
    pub(super) assigned_at: BTreeMap<Task, i32>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        Self {
            membership: Membership::default(),
            topology: None,
            validated_topology_epoch: -1,
            standby_replicas: None,
        }
    }
}

impl StreamsGroup {
    pub(crate) fn state(&self) -> GroupState {
        let membership = &self.membership;
        let is_reconciled = |member: &Arc<Member>| {
            member.state == MemberState::Stable && member.epoch == membership.assignment_epoch
        };
        if membership.members.is_empty() {
            GroupState::Empty
        } else if self
            .topology
            .as_ref()
            .is_none_or(|topology| topology.epoch != self.validated_topology_epoch)
        {
            GroupState::NotReady
        } else if membership.needs_assignment() {
            GroupState::Assigning
        } else if membership.members.values().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// The tombstones of a group without members.
    pub(crate) fn delete(&self, id: &str) -> Result<Vec<GroupRecord>, ErrorCode> {
        if !self.membership.members.is_empty() {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        let key = StreamsGroupMetadataKey { group_id: id.to_owned() };
        Ok(vec![
            assignment_record(id, None),
            GroupRecord::StreamsGroupMetadata(key, None),
            topology_record(id, None),
        ])
    }
}

/// Collects a list of any generated `TaskIds` type into a set of tasks.
macro_rules! task_set {
    ($lists:expr) => {{
        let mut tasks = std::collections::BTreeSet::<$crate::streams::group::Task>::new();
        for list in $lists {
            let id: std::sync::Arc<str> = list.subtopology_id.as_str().into();
            tasks.extend(list.partitions.iter().map(|partition| (id.clone(), *partition)));
        }
        tasks
    }};
}
pub(super) use task_set;

pub(super) fn by_subtopology(tasks: &BTreeSet<Task>) -> impl Iterator<Item = (String, Vec<i32>)> {
    let mut lists: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (id, partition) in tasks {
        lists.entry(id).or_default().push(*partition);
    }
    lists.into_iter().map(|(id, partitions)| (id.to_owned(), partitions))
}

impl ReplayedGroup for StreamsGroup {
    fn record_group(record: &GroupRecord) -> Option<(&str, RecordEffect)> {
        Some(match record {
            GroupRecord::StreamsGroupMetadata(key, None) => (&key.group_id, RecordEffect::Deletes),
            GroupRecord::StreamsGroupMetadata(key, Some(_)) => (&key.group_id, RecordEffect::Sets),
            GroupRecord::StreamsGroupTopology(key, value) => (&key.group_id, RecordEffect::of(value)),
            GroupRecord::StreamsGroupMemberMetadata(key, value) => (&key.group_id, RecordEffect::of(value)),
            GroupRecord::StreamsGroupTargetAssignmentMetadata(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            GroupRecord::StreamsGroupTargetAssignmentMember(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            _ => return None,
        })
    }

    fn apply(&mut self, record: &GroupRecord) {
        let membership = &mut self.membership;
        match record {
            GroupRecord::StreamsGroupMetadata(_, Some(value)) => {
                membership.epoch = value.epoch;
                membership.metadata_hash = value.metadata_hash;
                self.validated_topology_epoch = value.validated_topology_epoch;
                let standby = value
                    .last_assignment_configs
                    .iter()
                    .flatten()
                    .find(|config| config.key == STANDBY_REPLICAS);
                self.standby_replicas = standby.and_then(|config| config.value.parse().ok());
            }
            GroupRecord::StreamsGroupTopology(_, value) => {
                self.topology = value.as_deref().cloned().map(sorted).map(Arc::new)
            }
            GroupRecord::StreamsGroupMemberMetadata(key, Some(value)) => {
                membership.member_mut(&key.member_id).metadata = value.as_ref().clone()
            }
            GroupRecord::StreamsGroupMemberMetadata(key, None) => {
                drop(membership.members.remove(key.member_id.as_str()))
            }
            GroupRecord::StreamsGroupTargetAssignmentMetadata(_, value) => {
                // A tombstone resets the epoch to -1, for no target assignment, and the time to 0, for unknown.
                membership.assignment_epoch = value.as_ref().map_or(-1, |value| value.assignment_epoch);
                membership.assignment_time_ms = value.as_ref().map_or(0, |value| value.assignment_timestamp);
            }
            GroupRecord::StreamsGroupTargetAssignmentMember(key, value) => {
                let tasks = value.as_ref().map(|value| Tasks {
                    active: task_set!(&value.active_tasks),
                    standby: task_set!(&value.standby_tasks),
                });
                membership.set_target(&key.member_id, tasks);
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment(key, Some(value)) => {
                membership.member_mut(&key.member_id).replay(value)
            }
            // The tombstone of a member's assignment needs no handling, because the member's own tombstone follows it.
            _ => {}
        }
    }
}

impl Member {
    fn replay(&mut self, value: &StreamsGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = match value.state {
            1 => MemberState::Stable,
            2 => MemberState::Unrevoked,
            _ => MemberState::Unreleased,
        };

        self.assigned =
            Tasks { active: task_set!(&value.active_tasks), standby: task_set!(&value.standby_tasks) };
        self.revoking = Tasks {
            active: task_set!(&value.active_tasks_pending_revocation),
            standby: task_set!(&value.standby_tasks_pending_revocation),
        };

        // A task without a stored assignment epoch gets the member epoch.
        self.assigned_at.clear();
        for list in value.active_tasks.iter().chain(&value.active_tasks_pending_revocation) {
            let id: Arc<str> = list.subtopology_id.as_str().into();
            let epochs =
                list.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(value.member_epoch));
            self.assigned_at
                .extend(list.partitions.iter().map(|partition| (id.clone(), *partition)).zip(epochs));
        }
    }
}

/// Puts the subtopologies in order, so that equal topologies compare equal.
pub(super) fn sorted(mut topology: Topology) -> Topology {
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    topology
}

pub(super) fn epoch_record(
    id: &str,
    epoch: i32,
    metadata_hash: i64,
    validated_topology_epoch: i32,
    standby_replicas: Option<i32>,
) -> GroupRecord {
    let config = |replicas: i32| LastAssignmentConfig {
        key: STANDBY_REPLICAS.to_owned(),
        value: replicas.to_string(),
        ..Default::default()
    };
    let last_assignment_configs = Some(standby_replicas.map(config).into_iter().collect());
    let value = StreamsGroupMetadataValue {
        epoch,
        metadata_hash,
        validated_topology_epoch,
        last_assignment_configs,
        ..Default::default()
    };
    GroupRecord::StreamsGroupMetadata(
        StreamsGroupMetadataKey { group_id: id.to_owned() },
        Some(Box::new(value)),
    )
}

pub(super) fn topology_record(id: &str, topology: Option<Topology>) -> GroupRecord {
    GroupRecord::StreamsGroupTopology(
        StreamsGroupTopologyKey { group_id: id.to_owned() },
        topology.map(Box::new),
    )
}

pub(super) fn member_record(
    id: &str,
    member: &str,
    metadata: Option<StreamsGroupMemberMetadataValue>,
) -> GroupRecord {
    let key = StreamsGroupMemberMetadataKey { group_id: id.to_owned(), member_id: member.to_owned() };
    GroupRecord::StreamsGroupMemberMetadata(key, metadata.map(Box::new))
}

pub(super) fn assignment_record(id: &str, epoch_and_time: Option<(i32, i64)>) -> GroupRecord {
    let value = epoch_and_time.map(|(assignment_epoch, assignment_timestamp)| {
        StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }
    });
    GroupRecord::StreamsGroupTargetAssignmentMetadata(
        StreamsGroupTargetAssignmentMetadataKey { group_id: id.to_owned() },
        value.map(Box::new),
    )
}

pub(super) fn target_record(id: &str, member: &str, tasks: Option<&Tasks>) -> GroupRecord {
    let lists = |tasks| {
        by_subtopology(tasks)
            .map(|(subtopology_id, partitions)| target::TaskIds {
                subtopology_id,
                partitions,
                ..Default::default()
            })
            .collect()
    };
    let value = tasks.map(|tasks| StreamsGroupTargetAssignmentMemberValue {
        active_tasks: lists(&tasks.active),
        standby_tasks: lists(&tasks.standby),
        ..Default::default()
    });
    let key = StreamsGroupTargetAssignmentMemberKey { group_id: id.to_owned(), member_id: member.to_owned() };
    GroupRecord::StreamsGroupTargetAssignmentMember(key, value.map(Box::new))
}

pub(super) fn current_record(id: &str, member_id: &str, member: Option<&Member>) -> GroupRecord {
    let value = member.map(|member| {
        let lists = |tasks, is_active: bool| {
            let list = |(subtopology_id, partitions): (String, Vec<i32>)| {
                let id: Arc<str> = subtopology_id.as_str().into();
                let epoch = |partition: &i32| {
                    member.assigned_at.get(&(id.clone(), *partition)).copied().unwrap_or(member.epoch)
                };
                let assignment_epochs = is_active.then(|| partitions.iter().map(epoch).collect());
                current::TaskIds { subtopology_id, partitions, assignment_epochs, ..Default::default() }
            };
            by_subtopology(tasks).map(list).collect()
        };
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: member.epoch,
            previous_member_epoch: member.previous_epoch,
            state: member.state as i8,
            active_tasks: lists(&member.assigned.active, true),
            standby_tasks: lists(&member.assigned.standby, false),
            active_tasks_pending_revocation: lists(&member.revoking.active, true),
            standby_tasks_pending_revocation: lists(&member.revoking.standby, false),
            ..Default::default()
        }
    });

    let key =
        StreamsGroupCurrentMemberAssignmentKey { group_id: id.to_owned(), member_id: member_id.to_owned() };
    GroupRecord::StreamsGroupCurrentMemberAssignment(key, value.map(Box::new))
}
