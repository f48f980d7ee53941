//! The state of a consumer group, replayed from its records.
//!
//! ```text
//!  group epoch ≥ assignment epoch ≥ member epochs
//!       │               │                 └ the assignment epoch that each member has reconciled to
//!       │               └ the group epoch of the current target assignment
//!       └ bumped when members, subscriptions or topic metadata change
//! ```
//! Replay accepts records in any order that compaction can leave: each sets one part of the state, and any
//! record other than a tombstone creates its group if necessary.

use std::sync::Arc;

use imbl::OrdMap;
use protocol::group_record::GroupRecord;
use protocol::records::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;

use super::member::{LEAVE_EPOCH, Member, MemberMetadata};
use super::partitions::{TargetAssignment, target};
use crate::list::GroupState;
use crate::{GroupId, MemberId};

/// The initial group epoch and assignment epoch.
const INITIAL_EPOCH: i32 = 1;

/// A consumer group. Cloning is O(1).
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroup {
    pub(super) epoch: i32,
    /// The hash of the subscribed topics' metadata: see [`crate::topic_hash`].
    pub(super) metadata_hash: i64,
    /// The group epoch of the target assignment; -1 while the group's tombstones are replayed.
    pub(super) assignment_epoch: i32,
    /// When the target assignment was computed, in epoch milliseconds; 0 if unknown.
    pub(super) assignment_time_ms: i64,
    /// Whether the log still has a ConsumerGroupPartitionMetadata record, which older Kafka versions wrote.
    pub(super) has_partition_metadata: bool,
    pub(super) members: OrdMap<MemberId, Arc<Member>>,
    /// The target assignment of each member.
    pub(super) targets: OrdMap<MemberId, TargetAssignment>,
    /// The resolved topics of each regular expression.
    pub(super) expressions: OrdMap<Arc<str>, Arc<ConsumerGroupRegularExpressionValue>>,
}

impl Default for ConsumerGroup {
    fn default() -> Self {
        Self {
            epoch: INITIAL_EPOCH,
            metadata_hash: 0,
            assignment_epoch: INITIAL_EPOCH,
            assignment_time_ms: 0,
            has_partition_metadata: false,
            members: OrdMap::new(),
            targets: OrdMap::new(),
            expressions: OrdMap::new(),
        }
    }
}

impl ConsumerGroup {
    /// Returns the group's state, derived from its epochs and members.
    pub fn state(&self) -> GroupState {
        let mut members = self.members.values();
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch > self.assignment_epoch {
            GroupState::Assigning
        } else if members.any(|member| !member.is_reconciled_to(self.assignment_epoch)) {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    /// Returns the static member with this instance id.
    pub(super) fn static_member(&self, instance_id: &str) -> Option<(&MemberId, &Arc<Member>)> {
        let has_instance_id = |member: &Member| member.metadata.instance_id.as_deref() == Some(instance_id);
        self.members.iter().find(|(_, member)| has_instance_id(member))
    }

    /// Applies a consumer group record and ignores any other. Returns the id of a group that it creates.
    pub(crate) fn replay<'a>(
        groups: &mut OrdMap<GroupId, Arc<Self>>,
        record: &'a GroupRecord,
    ) -> Option<&'a str> {
        let (id, is_value) = record_group(record)?;
        if let GroupRecord::ConsumerGroupMetadata(_, None) = record {
            groups.remove(id);
            return None;
        }

        let creates_group = is_value && !groups.contains_key(id);
        if creates_group {
            groups.insert(id.into(), Arc::default());
        }
        Arc::make_mut(groups.get_mut(id)?).apply(record);
        creates_group.then_some(id)
    }

    /// Applies a record of this group, other than the tombstone that deletes the group.
    pub(super) fn apply(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::ConsumerGroupMetadata(_, Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }

            // Only older Kafka versions wrote this record. Its content is not used: the flag makes the next metadata
            // refresh write its tombstone.
            GroupRecord::ConsumerGroupPartitionMetadata(_, value) => {
                self.has_partition_metadata = value.is_some();
            }
            GroupRecord::ConsumerGroupMemberMetadata(key, Some(value)) => {
                self.member_mut(&key.member_id).metadata = Arc::new(normalize(value.as_ref().clone()));
            }
            GroupRecord::ConsumerGroupMemberMetadata(key, None) => {
                self.members.remove(key.member_id.as_str());
            }
            GroupRecord::ConsumerGroupTargetAssignmentMetadata(_, value) => {
                // A tombstone resets the epoch to -1, for no target assignment, and the time to 0, for unknown.
                self.assignment_epoch = value.as_ref().map_or(-1, |value| value.assignment_epoch);
                self.assignment_time_ms = value.as_ref().map_or(0, |value| value.assignment_timestamp);
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember(key, Some(value)) => {
                self.targets.insert(key.member_id.as_str().into(), target(&value.topic_partitions));
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember(key, None) => {
                self.targets.remove(key.member_id.as_str());
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment(key, Some(value)) => {
                self.member_mut(&key.member_id).replay(value);
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment(key, None) => {
                // This tombstone clears the member's assignment. The member stays until its metadata tombstone.
                if let Some(member) = self.members.get_mut(key.member_id.as_str()) {
                    let metadata = member.metadata.clone();
                    let gone = Member {
                        metadata,
                        epoch: LEAVE_EPOCH,
                        previous_epoch: LEAVE_EPOCH,
                        ..Member::default()
                    };
                    *member = Arc::new(gone);
                }
            }
            GroupRecord::ConsumerGroupRegularExpression(key, Some(value)) => {
                let value = Arc::new(value.as_ref().clone());
                self.expressions.insert(key.regular_expression.as_str().into(), value);
            }
            GroupRecord::ConsumerGroupRegularExpression(key, None) => {
                self.expressions.remove(key.regular_expression.as_str());
            }

            // The caller handles the group's own tombstone, and passes no records of other group types.
            _ => {}
        }
    }

    /// Returns a member for modification, and creates it if this is its first record.
    fn member_mut(&mut self, id: &str) -> &mut Member {
        if !self.members.contains_key(id) {
            self.members.insert(id.into(), Arc::default());
        }
        Arc::make_mut(self.members.get_mut(id).expect("it was just inserted"))
    }
}

/// Returns a consumer group record's group id and whether it has a value. `None` for other record types.
fn record_group(record: &GroupRecord) -> Option<(&str, bool)> {
    Some(match record {
        GroupRecord::ConsumerGroupMetadata(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupPartitionMetadata(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupMemberMetadata(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupTargetAssignmentMetadata(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupTargetAssignmentMember(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupCurrentMemberAssignment(key, value) => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupRegularExpression(key, value) => (&key.group_id, value.is_some()),
        _ => return None,
    })
}

/// Sorts and deduplicates the subscribed topic names.
pub(super) fn normalize(mut metadata: MemberMetadata) -> MemberMetadata {
    metadata.subscribed_topic_names.sort_unstable();
    metadata.subscribed_topic_names.dedup();
    metadata
}

impl ConsumerGroup {
    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }
}
