//! Reconciles a member one step towards its target assignment (Kafka's `CurrentAssignmentBuilder`).
//!
//! ```text
//!             must revoke partitions
//!  Stable ────────────────────────────► Unrevoked ──┐ has revoked them
//!     ▲                                             ▼
//!     └── all released ◄── Unreleased ◄── other members still own part of its target
//! ```
//! Invariant: a member gets a partition only when no other member owns it, and moves to the assignment epoch
//! only after it has revoked every partition outside its target. The test
//! `a_partition_belongs_to_one_member_whatever_fails` checks it.

use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::member::{Member, MemberState, find};
use super::partitions::{Held, Place};

/// The inputs of one reconciliation step, other than the member.
pub(super) struct Step<'a> {
    /// The member's target assignment, sorted.
    pub(super) target: &'a [Place],
    /// The assignment epoch.
    pub(super) epoch: i32,
    /// The partitions that the request reports as owned; `None` if it omits them.
    pub(super) owned: Option<&'a [TopicPartitions]>,
    /// Whether this request changed the member's subscription.
    pub(super) has_new_subscription: bool,
}

impl Step<'_> {
    /// Returns the member's next state. `reads` tells whether the member subscribes to a topic, and
    /// `is_taken` whether another member owns a partition.
    ///
    /// Returns `None` for a member in an unknown state, unless it reports no owned partitions. The caller
    /// fences it.
    pub(super) fn take(
        &self,
        member: &Member,
        reads: impl Fn(Uuid) -> bool,
        is_taken: impl Fn(Place) -> bool,
    ) -> Option<Member> {
        let waits = match member.state {
            MemberState::Stable => member.epoch == self.epoch,
            MemberState::Unrevoked => self.still_has(&member.revoking),
            MemberState::Unreleased => false,
            MemberState::Unknown if self.owned.is_some_and(<[_]>::is_empty) => false,
            MemberState::Unknown => return None,
        };
        Some(match waits {
            false => self.towards_target(member, reads, is_taken),
            true if self.has_new_subscription => self.without_unread(member, reads),
            true => member.clone(),
        })
    }

    /// Whether the member still owns one of these partitions. True if the request does not report its
    /// partitions.
    fn still_has(&self, partitions: &[Held]) -> bool {
        let Some(owned) = self.owned else { return true };
        let is_there = |topic: &TopicPartitions| {
            topic.partitions.iter().any(|partition| find(partitions, (topic.topic_id, *partition)).is_some())
        };
        owned.iter().any(is_there)
    }

    fn towards_target(
        &self,
        member: &Member,
        reads: impl Fn(Uuid) -> bool,
        is_taken: impl Fn(Place) -> bool,
    ) -> Member {
        let is_wanted = |place: Place| self.target.binary_search(&place).is_ok() && reads(place.0);
        let (mut kept, to_give_up): (Vec<Held>, Vec<Held>) =
            member.assigned.iter().partition(|held| is_wanted(held.place));
        if !to_give_up.is_empty() && self.still_has(&to_give_up) {
            return Member {
                state: MemberState::Unrevoked,
                previous_epoch: member.epoch,
                assigned: kept.into(),
                revoking: to_give_up.into(),
                ..member.clone()
            };
        }
        let mut state = MemberState::Stable;
        let missing =
            self.target.iter().filter(|place| reads(place.0) && find(&member.assigned, **place).is_none());
        for place in missing {
            if is_taken(*place) {
                state = MemberState::Unreleased;
            } else {
                kept.push(Held { place: *place, since: self.epoch });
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
    fn without_unread(&self, member: &Member, reads: impl Fn(Uuid) -> bool) -> Member {
        let (kept, mut unread): (Vec<Held>, Vec<Held>) =
            member.assigned.iter().partition(|held| reads(held.place.0));
        if unread.is_empty() {
            return member.clone();
        }
        unread.extend(member.revoking.iter());
        unread.sort_unstable();
        let is_left = !self.still_has(&unread);
        Member {
            state: if is_left { member.state } else { MemberState::Unrevoked },
            previous_epoch: member.epoch,
            assigned: kept.into(),
            revoking: if is_left { member.revoking.clone() } else { unread.into() },
            ..member.clone()
        }
    }
}
