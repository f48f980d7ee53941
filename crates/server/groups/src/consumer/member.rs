//! A member of a consumer group.

use std::sync::Arc;

use protocol::records::consumer_group_current_member_assignment_value::ConsumerGroupCurrentMemberAssignmentValue;
use protocol::records::consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;

use super::partitions::{Held, Place, held, record_held};

/// The epoch of a member that has left, while its records go one by one.
pub(super) const LEFT: i32 = -1;
/// The epoch of a static member whose process is away for a moment.
pub(super) const AWAY: i32 = -2;

/// What a member says of itself. Its topics are sorted, each is there once.
pub(super) type Profile = ConsumerGroupMemberMetadataValue;

/// A member: what it says of itself, and what it has.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub(super) profile: Arc<Profile>,
    /// The last epoch that it reached; 0 before the first.
    pub(super) epoch: i32,
    /// The epoch before: a heartbeat may name it when the answer with the newer one was lost.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    /// What it may work on.
    pub(super) assigned: Arc<[Held]>,
    /// What it was told to give up and has not yet.
    pub(super) revoking: Arc<[Held]>,
}

/// How far a member is on its way to what it should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has what the assignment of its epoch gives it.
    Stable,
    /// It gives up partitions before anything else.
    Unrevoked,
    /// It waits for partitions that others have not given up yet.
    Unreleased,
    /// A state of a newer version.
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
        let profile = Profile {
            instance_id: None,
            rack_id: None,
            server_assignor: None,
            classic_member_metadata: None,
            ..Profile::default()
        };
        Self {
            profile: Arc::new(profile),
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Arc::default(),
            revoking: Arc::default(),
        }
    }
}

impl Member {
    /// Whether it speaks the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.profile.classic_member_metadata.is_some()
    }

    /// The regular expression it reads by.
    pub(super) fn expression(&self) -> Option<&str> {
        self.profile.subscribed_topic_regex.as_deref().filter(|expression| !expression.is_empty())
    }

    /// Whether it has all that the assignment of this epoch gives it.
    pub(super) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Everything that nobody else may have yet.
    pub(super) fn held(&self) -> impl Iterator<Item = &Held> {
        self.assigned.iter().chain(self.revoking.iter())
    }

    /// Takes over what a record says of its partitions.
    pub(super) fn replay(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = MemberState::of(value.state);
        self.assigned = held(&value.assigned_partitions, value.member_epoch);
        self.revoking = held(&value.partitions_pending_revocation, value.member_epoch);
    }

    /// The record of its partitions.
    pub(super) fn record(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned_partitions: record_held(&self.assigned),
            partitions_pending_revocation: record_held(&self.revoking),
            ..ConsumerGroupCurrentMemberAssignmentValue::default()
        }
    }
}

/// Whether a sorted list has the partition, and since when.
pub(super) fn find(held: &[Held], place: Place) -> Option<Held> {
    held.binary_search_by_key(&place, |held| held.place).ok().map(|at| held[at])
}
