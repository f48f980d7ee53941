//! One step of a member towards what it should have.
//!
//! ```text
//!             must give up partitions
//!  Stable ────────────────────────────► Unrevoked ──┐ has given them up
//!     ▲                                              ▼
//!     └── all are free ◄── Unreleased ◄── others still have some of what it should get
//! ```
//! Invariant: a member is given a partition only once nobody else has it, and reaches an epoch only once it has given up
//! all that the epoch takes from it.

use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::member::{Member, MemberState, find};
use super::partitions::{Held, Place};

/// What a step depends on beside the member.
pub(super) struct Step<'a> {
    /// What it should have.
    pub(super) target: &'a [Place],
    /// Since which epoch of the group.
    pub(super) epoch: i32,
    /// What it says that it has; nothing when it does not say.
    pub(super) owned: Option<&'a [TopicPartitions]>,
    /// Whether it began to read something else just now.
    pub(super) has_new_subscription: bool,
}

impl Step<'_> {
    /// The member after the step. `reads` tells of a topic whether the member reads it, `is_taken` of a partition whether
    /// somebody else has it.
    ///
    /// `None` for a member in an unknown state that has partitions: only giving up all of them helps.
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

    /// Whether the member has one of these partitions, as far as one knows.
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

    /// Takes away at once what the member no longer reads, whatever it should have.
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
