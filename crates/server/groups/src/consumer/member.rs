//! A member of a consumer group.

use std::sync::Arc;

use protocol::records::consumer_group_current_member_assignment_value::ConsumerGroupCurrentMemberAssignmentValue;
use protocol::records::consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;

use super::partitions::{OwnedPartition, PartitionId, owned_partitions, owned_to_record};

/// The member epoch with which a member leaves. A member also has this epoch while its tombstones are replayed.
pub(super) const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves temporarily.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member's metadata: its client, subscription and timeouts. Topic names are sorted and unique.
pub(super) type MemberMetadata = ConsumerGroupMemberMetadataValue;

/// A member's metadata and current assignment.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub(super) metadata: Arc<MemberMetadata>,
    /// The member epoch; 0 before the first reconciliation.
    pub(super) epoch: i32,
    /// The previous member epoch, which a heartbeat may carry after a lost response.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    /// The assigned partitions.
    pub(super) assigned: Arc<[OwnedPartition]>,
    /// The partitions pending revocation.
    pub(super) revoking: Arc<[OwnedPartition]>,
}

/// A member's reconciliation state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has the whole target assignment of its epoch.
    Stable,
    /// The member must revoke partitions before it moves to the next epoch.
    Unrevoked,
    /// The member waits for partitions that other members have not revoked yet.
    Unreleased,
    /// A state written by a newer version.
    Unknown,
}

impl MemberState {
    fn of(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }

    fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }
}

impl Default for Member {
    fn default() -> Self {
        let metadata = MemberMetadata {
            instance_id: None,
            rack_id: None,
            server_assignor: None,
            classic_member_metadata: None,
            ..MemberMetadata::default()
        };
        Self {
            metadata: Arc::new(metadata),
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Arc::default(),
            revoking: Arc::default(),
        }
    }
}

impl Member {
    /// Whether the member uses the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.metadata.classic_member_metadata.is_some()
    }

    /// Returns the subscribed regular expression, unless it is absent or empty.
    pub(super) fn expression(&self) -> Option<&str> {
        self.metadata.subscribed_topic_regex.as_deref().filter(|expression| !expression.is_empty())
    }

    /// Whether the member is Stable at this assignment epoch.
    pub(super) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Iterates over the partitions that the member owns: assigned, or pending revocation.
    pub(super) fn owned_partitions(&self) -> impl Iterator<Item = &OwnedPartition> {
        self.assigned.iter().chain(self.revoking.iter())
    }

    /// Applies a ConsumerGroupCurrentMemberAssignment record.
    pub(super) fn replay(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = MemberState::of(value.state);
        self.assigned = owned_partitions(&value.assigned_partitions, value.member_epoch);
        self.revoking = owned_partitions(&value.partitions_pending_revocation, value.member_epoch);
    }

    /// Returns the value of the member's ConsumerGroupCurrentMemberAssignment record.
    pub(super) fn record(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned_partitions: owned_to_record(&self.assigned),
            partitions_pending_revocation: owned_to_record(&self.revoking),
            ..ConsumerGroupCurrentMemberAssignmentValue::default()
        }
    }
}

/// Finds a partition and its assignment epoch in a sorted list.
pub(super) fn find(owned: &[OwnedPartition], partition_id: PartitionId) -> Option<OwnedPartition> {
    owned.binary_search_by_key(&partition_id, |entry| entry.partition_id).ok().map(|at| owned[at])
}
