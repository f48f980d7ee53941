//! Reconciles a member one step towards its target assignment (Kafka's `CurrentAssignmentBuilder`).
//!
//! ```text
//!             must revoke partitions
//!  Stable ────────────────────────────► Unrevoked ──┐ has revoked them
//!     ▲                                             ▼
//!     └── all released ◄── Unreleased ◄── other members still own part of its target
//! ```
//! Invariants:
//! - A step adds a partition to a member's assignment only if no other member is assigned it or is revoking
//!   it. `GroupUpdate::reconcile` asserts it in debug builds, and
//!   `a_partition_belongs_to_one_member_whatever_fails` tests it.
//! - While a member is revoking partitions, a step neither changes its member epoch nor adds a partition. A
//!   step ends the revocation only if the request lists the owned partitions without them, because the member
//!   may consume them until then. A heartbeat that omits the list confirms nothing. The test named above does
//!   not check this invariant.
//!
//! Leaving, removal after a timeout and a downgrade to a classic group are not steps. Each ends a revocation
//! without a confirmation, even when a static member leaves temporarily (member epoch -2).

use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::member::{Member, MemberState, find};
use super::partitions::{OwnedPartition, PartitionId};

/// The inputs of one reconciliation step, other than the member.
pub(super) struct Reconciliation<'a> {
    /// The member's target assignment, sorted.
    pub(super) target: &'a [PartitionId],
    /// The assignment epoch.
    pub(super) epoch: i32,
    /// The partitions that the request reports as owned; `None` if it omits them.
    pub(super) owned: Option<&'a [TopicPartitions]>,
    /// Whether this request changed the member's subscription.
    pub(super) has_new_subscription: bool,
}

impl Reconciliation<'_> {
    /// Returns the member's next state. `is_subscribed` tells whether the member subscribes to a topic, and
    /// `is_owned_by_other` whether another member owns a partition.
    ///
    /// Returns `None` for a member in an unknown state, unless the member reports no owned partitions. The caller then
    /// fences the member.
    pub(super) fn next_state(
        &self,
        member: &Member,
        is_subscribed: impl Fn(Uuid) -> bool,
        is_owned_by_other: impl Fn(PartitionId) -> bool,
    ) -> Option<Member> {
        let waits = match member.state {
            MemberState::Stable => member.epoch == self.epoch,
            MemberState::Unrevoked => self.still_owns(&member.revoking),
            MemberState::Unreleased => false,
            MemberState::Unknown if self.owned.is_some_and(<[_]>::is_empty) => false,
            MemberState::Unknown => return None,
        };

        Some(if !waits {
            self.towards_target(member, is_subscribed, is_owned_by_other)
        } else if self.has_new_subscription {
            self.revoke_unsubscribed(member, is_subscribed)
        } else {
            member.clone()
        })
    }

    /// Whether the member still owns one of these partitions. True if the request does not report its
    /// partitions.
    fn still_owns(&self, partitions: &[OwnedPartition]) -> bool {
        let Some(owned) = self.owned else { return true };
        let is_there = |topic: &TopicPartitions| {
            topic.partitions.iter().any(|partition| find(partitions, (topic.topic_id, *partition)).is_some())
        };
        owned.iter().any(is_there)
    }

    /// Returns the member's state after one step: it first revokes what is not in its target, and only then moves to
    /// the new epoch and gets the free partitions of its target.
    ///
    /// `is_subscribed` tells whether the member subscribes to a topic id, which is the first part of a `PartitionId`.
    /// `is_owned_by_other` tells whether another member is assigned a partition or is still revoking it.
    fn towards_target(
        &self,
        member: &Member,
        is_subscribed: impl Fn(Uuid) -> bool,
        is_owned_by_other: impl Fn(PartitionId) -> bool,
    ) -> Member {
        let is_wanted = |partition_id: PartitionId| {
            self.target.binary_search(&partition_id).is_ok() && is_subscribed(partition_id.0)
        };

        // The member has to confirm a revocation only if it may still own one of those partitions: its request lists
        // one, or lists no partitions at all. Otherwise they are dropped in this step.
        let (mut kept, to_revoke): (Vec<OwnedPartition>, Vec<OwnedPartition>) =
            member.assigned.iter().partition(|entry| is_wanted(entry.partition_id));
        if !to_revoke.is_empty() && self.still_owns(&to_revoke) {
            return Member {
                state: MemberState::Unrevoked,
                previous_epoch: member.epoch,
                assigned: kept.into(),
                revoking: to_revoke.into(),
                ..member.clone()
            };
        }

        let mut state = MemberState::Stable;
        let missing = self.target.iter().filter(|partition_id| {
            is_subscribed(partition_id.0) && find(&member.assigned, **partition_id).is_none()
        });
        for partition_id in missing {
            if is_owned_by_other(*partition_id) {
                state = MemberState::Unreleased;
            } else {
                kept.push(OwnedPartition { partition_id: *partition_id, assignment_epoch: self.epoch });
            }
        }
        kept.sort_unstable();

        Member {
            state,
            epoch: self.epoch,
            previous_epoch: member.epoch,
            assigned: kept.into(),
            revoking: [].into(),
            ..member.clone()
        }
    }

    /// Revokes the partitions of topics that the member no longer subscribes to, without waiting for a new
    /// target.
    fn revoke_unsubscribed(&self, member: &Member, is_subscribed: impl Fn(Uuid) -> bool) -> Member {
        let (kept, mut unsubscribed): (Vec<OwnedPartition>, Vec<OwnedPartition>) =
            member.assigned.iter().partition(|entry| is_subscribed(entry.partition_id.0));
        if unsubscribed.is_empty() {
            return member.clone();
        }

        unsubscribed.extend(member.revoking.iter());
        unsubscribed.sort_unstable();
        let is_revoked = !self.still_owns(&unsubscribed);
        Member {
            state: if is_revoked { member.state } else { MemberState::Unrevoked },
            previous_epoch: member.epoch,
            assigned: kept.into(),
            revoking: if is_revoked { member.revoking.clone() } else { unsubscribed.into() },
            ..member.clone()
        }
    }
}
