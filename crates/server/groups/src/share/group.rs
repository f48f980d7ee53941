//! A share group as its records define it, and those records.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use base::uuid::Uuid;
use metadata::image::Image;
use protocol::group_record::GroupRecord;
use protocol::records::share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey;
use protocol::records::share_group_current_member_assignment_value::{
    ShareGroupCurrentMemberAssignmentValue, TopicPartitions,
};
use protocol::records::share_group_member_metadata_key::ShareGroupMemberMetadataKey;
use protocol::records::share_group_member_metadata_value::ShareGroupMemberMetadataValue;
use protocol::records::share_group_metadata_key::ShareGroupMetadataKey;
use protocol::records::share_group_metadata_value::ShareGroupMetadataValue;
use protocol::records::share_group_state_partition_metadata_key::ShareGroupStatePartitionMetadataKey;
use protocol::records::share_group_state_partition_metadata_value::{
    ShareGroupStatePartitionMetadataValue, TopicInfo, TopicPartitionsInfo,
};
use protocol::records::share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey;
use protocol::records::share_group_target_assignment_member_value::{
    ShareGroupTargetAssignmentMemberValue, TopicPartition,
};
use protocol::records::share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey;
use protocol::records::share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue;

use super::Partitions;
use crate::list::GroupState;
use crate::share_streams_common::{Membership, RecordEffect, ReplayedGroup};

/// A share group, as replayed from its records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShareGroup {
    pub(crate) membership: Membership<Member, Partitions>,
    pub(super) states: Arc<PartitionStates>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(super) metadata: ShareGroupMemberMetadataValue,
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) assigned: Partitions,
}

/// The partitions for which the share coordinator stores the group's state, and the changes that are under way.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PartitionStates {
    pub(super) initializing: Partitions,
    pub(super) initialized: Partitions,
    pub(super) deleting: Vec<TopicId>,
}

impl ShareGroup {
    pub(crate) fn state(&self) -> GroupState {
        if self.membership.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.membership
            .members
            .values()
            .flat_map(|member| &member.metadata.subscribed_topic_names)
            .map(String::as_str)
    }

    /// The tombstones of a group without members and without stored state.
    pub(crate) fn delete(&self, id: &str) -> Result<Vec<GroupRecord>, ErrorCode> {
        if !(self.membership.members.is_empty()
            && self.states.initialized.is_empty()
            && self.states.initializing.is_empty())
        {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        let states = ShareGroupStatePartitionMetadataKey { group_id: id.to_owned() };
        Ok(vec![
            assignment_record(id, None),
            GroupRecord::ShareGroupStatePartitionMetadata(states, None),
            GroupRecord::ShareGroupMetadata(ShareGroupMetadataKey { group_id: id.to_owned() }, None),
        ])
    }
}

impl ReplayedGroup for ShareGroup {
    fn record_group(record: &GroupRecord) -> Option<(&str, RecordEffect)> {
        Some(match record {
            GroupRecord::ShareGroupMetadata(key, None) => (&key.group_id, RecordEffect::Deletes),
            GroupRecord::ShareGroupMetadata(key, Some(_)) => (&key.group_id, RecordEffect::Sets),
            GroupRecord::ShareGroupMemberMetadata(key, value) => (&key.group_id, RecordEffect::of(value)),
            GroupRecord::ShareGroupTargetAssignmentMetadata(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            GroupRecord::ShareGroupTargetAssignmentMember(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            GroupRecord::ShareGroupCurrentMemberAssignment(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            GroupRecord::ShareGroupStatePartitionMetadata(key, value) => {
                (&key.group_id, RecordEffect::of(value))
            }
            _ => return None,
        })
    }

    fn apply(&mut self, record: &GroupRecord) {
        let membership = &mut self.membership;
        match record {
            GroupRecord::ShareGroupMetadata(_, Some(value)) => {
                membership.epoch = value.epoch;
                membership.metadata_hash = value.metadata_hash;
            }
            GroupRecord::ShareGroupMemberMetadata(key, Some(value)) => {
                let metadata = &mut membership.member_mut(&key.member_id).metadata;
                *metadata = value.as_ref().clone();
                metadata.subscribed_topic_names.sort_unstable();
            }
            GroupRecord::ShareGroupMemberMetadata(key, None) => {
                drop(membership.members.remove(key.member_id.as_str()))
            }
            GroupRecord::ShareGroupTargetAssignmentMetadata(_, value) => {
                // A tombstone resets the epoch to -1, for no target assignment, and the time to 0, for unknown.
                membership.assignment_epoch = value.as_ref().map_or(-1, |value| value.assignment_epoch);
                membership.assignment_time_ms = value.as_ref().map_or(0, |value| value.assignment_timestamp);
            }
            GroupRecord::ShareGroupTargetAssignmentMember(key, value) => {
                let target = value.as_ref().map(|value| {
                    flatten(value.topic_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions)))
                });
                membership.set_target(&key.member_id, target);
            }
            GroupRecord::ShareGroupCurrentMemberAssignment(key, Some(value)) => {
                let member = membership.member_mut(&key.member_id);
                member.epoch = value.member_epoch;
                member.previous_epoch = value.previous_member_epoch;
                member.assigned = flatten(
                    value.assigned_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions)),
                );
            }
            GroupRecord::ShareGroupStatePartitionMetadata(_, value) => {
                let partitions = |topics: &[TopicPartitionsInfo]| {
                    flatten(topics.iter().map(|topic| (topic.topic_id, &topic.partitions)))
                };
                let states = value.as_ref().map(|value| PartitionStates {
                    initializing: partitions(&value.initializing_topics),
                    initialized: partitions(&value.initialized_topics),
                    deleting: value.deleting_topics.iter().map(|topic| TopicId(topic.topic_id)).collect(),
                });
                self.states = Arc::new(states.unwrap_or_default());
            }
            // The tombstone of a member's assignment needs no handling, because the member's own tombstone follows it.
            _ => {}
        }
    }
}

fn flatten<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Partitions {
    topics
        .flat_map(|(id, indexes)| indexes.iter().map(move |index| (TopicId(id), PartitionIndex(*index))))
        .collect()
}

pub(super) fn by_topic(partitions: &Partitions) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic.0).or_default().push(index.0);
    }
    topics.into_iter()
}

pub(super) fn epoch_record(id: &str, epoch: i32, metadata_hash: i64) -> GroupRecord {
    let value = ShareGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
    GroupRecord::ShareGroupMetadata(ShareGroupMetadataKey { group_id: id.to_owned() }, Some(Box::new(value)))
}

pub(super) fn member_record(
    id: &str,
    member: &str,
    metadata: Option<ShareGroupMemberMetadataValue>,
) -> GroupRecord {
    let key = ShareGroupMemberMetadataKey { group_id: id.to_owned(), member_id: member.to_owned() };
    GroupRecord::ShareGroupMemberMetadata(key, metadata.map(Box::new))
}

pub(super) fn assignment_record(id: &str, epoch_and_time: Option<(i32, i64)>) -> GroupRecord {
    let value = epoch_and_time.map(|(assignment_epoch, assignment_timestamp)| {
        ShareGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        }
    });
    GroupRecord::ShareGroupTargetAssignmentMetadata(
        ShareGroupTargetAssignmentMetadataKey { group_id: id.to_owned() },
        value.map(Box::new),
    )
}

pub(super) fn target_record(id: &str, member: &str, target: Option<&Partitions>) -> GroupRecord {
    let topic = |(topic_id, partitions)| TopicPartition { topic_id, partitions, ..Default::default() };
    let value = target.map(|target| ShareGroupTargetAssignmentMemberValue {
        topic_partitions: by_topic(target).map(topic).collect(),
        ..Default::default()
    });
    let key = ShareGroupTargetAssignmentMemberKey { group_id: id.to_owned(), member_id: member.to_owned() };
    GroupRecord::ShareGroupTargetAssignmentMember(key, value.map(Box::new))
}

pub(super) fn current_record(id: &str, member_id: &str, member: Option<&Member>) -> GroupRecord {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    let value = member.map(|member| ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        assigned_partitions: by_topic(&member.assigned).map(topic).collect(),
        ..Default::default()
    });
    let key =
        ShareGroupCurrentMemberAssignmentKey { group_id: id.to_owned(), member_id: member_id.to_owned() };
    GroupRecord::ShareGroupCurrentMemberAssignment(key, value.map(Box::new))
}

/// Returns the record of the group's partition states. Deleted topics are left out, because the share coordinator
/// removes their state itself.
pub(super) fn states_record(id: &str, states: &PartitionStates, image: &Image) -> GroupRecord {
    let name = |topic: Uuid| Some(image.topic_by_id(TopicId(topic))?.name.to_string());
    let topics = |partitions: &Partitions| {
        let info = |(topic_id, partitions)| {
            Some(TopicPartitionsInfo {
                topic_id,
                topic_name: name(topic_id)?,
                partitions,
                ..Default::default()
            })
        };
        by_topic(partitions).filter_map(info).collect()
    };
    let deleting =
        |id: &TopicId| Some(TopicInfo { topic_id: id.0, topic_name: name(id.0)?, ..Default::default() });

    let value = ShareGroupStatePartitionMetadataValue {
        initializing_topics: topics(&states.initializing),
        initialized_topics: topics(&states.initialized),
        deleting_topics: states.deleting.iter().filter_map(deleting).collect(),
        ..Default::default()
    };
    GroupRecord::ShareGroupStatePartitionMetadata(
        ShareGroupStatePartitionMetadataKey { group_id: id.to_owned() },
        Some(Box::new(value)),
    )
}
