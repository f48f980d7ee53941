//! The unattached role: a replica with no leader to fetch from. The replica discovers the leader, and may grant a
//! vote.

use base::ids::{LeaderEpoch, NodeId};
use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::state_file::StateFile;

/// The state of an unattached replica.
#[derive(Clone, Debug)]
pub(crate) struct Unattached {
    /// When the election timeout expires. A voter then starts a pre-vote.
    pub(crate) election_at: MonoTime,
}

impl Quorum {
    /// Moves to a higher epoch, clears the vote, persists both, and becomes unattached.
    pub(crate) fn advance_epoch(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<NodeId>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        assert!(epoch > self.epoch(), "the epoch only increases");
        self.state = StateFile { leader_epoch: epoch, leader_id: leader, voted: None };
        effects.push(self.persist_state());
        let wait_ms = self.election_ms();
        self.become_unattached(wait_ms, now, effects);
    }

    /// Returns the epoch after the current one. If the epoch would overflow, logs an error and becomes unattached
    /// instead.
    pub(crate) fn next_epoch_or_unattach(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<LeaderEpoch> {
        let next = self.epoch().0.checked_add(1).map(LeaderEpoch);
        if next.is_none() {
            tracing::error!(epoch = %self.epoch(), "the quorum's epoch is at its maximum: no election can start");
            let wait_ms = self.election_ms();
            self.become_unattached(wait_ms, now, effects);
        }
        next
    }

    /// Becomes unattached, with an election timeout of `wait_ms`.
    pub(crate) fn become_unattached(&mut self, wait_ms: i64, now: Now, effects: &mut Vec<Effect>) {
        self.transition_to(
            Role::Unattached(Unattached { election_at: now.mono.plus_ms(wait_ms) }),
            now,
            effects,
        );
    }
}
