//! A replica that knows an epoch, but nobody whom it could follow: it looks for a leader, and votes.

use base::ids::{LeaderEpoch, NodeId};
use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::state_file::StateFile;

/// Knows an epoch, but nobody whom it could follow.
#[derive(Clone, Debug)]
pub(crate) struct Unattached {
    /// If it votes it asks then whether it would be elected.
    pub(crate) election_at: MonoTime,
}

impl Quorum {
    /// A later epoch has begun, in which nobody can be followed yet.
    pub(crate) fn enter(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<NodeId>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        assert!(epoch > self.epoch(), "epochs only grow");
        self.state = StateFile { leader_epoch: epoch, leader_id: leader, voted: None };
        effects.push(self.write_state());
        let wait_ms = self.election_ms();
        self.detach(wait_ms, now, effects);
    }

    /// Nobody can be followed; for so long nobody is asked for votes.
    pub(crate) fn detach(&mut self, wait_ms: i64, now: Now, effects: &mut Vec<Effect>) {
        self.become_role(
            Role::Unattached(Unattached { election_at: now.mono.plus_ms(wait_ms) }),
            now,
            effects,
        );
    }
}
