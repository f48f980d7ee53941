//! A leader that gave up, and tells the other voters so that they elect the next one at once.
//!
//! Invariant: nothing is written any more in the epoch that it led.

use base::ids::LeaderEpoch;
use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::round::Round;
use crate::voters::ReplicaKey;

/// Led, and says that it does not any more.
#[derive(Clone, Debug)]
pub(crate) struct Resigned {
    pub(crate) told: Round,
    /// Who should lead next: who has most comes first.
    pub(crate) successors: Vec<ReplicaKey>,
    /// It takes part in the next epoch from then on.
    pub(crate) until: MonoTime,
}

impl Quorum {
    /// This node is about to stop: who leads gives up, and nobody is asked for votes any more.
    pub fn shut_down(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.is_stopping = true;
        self.resign(now, effects);
    }

    /// Whether the other voters know that this one is about to stop, or need not know.
    pub fn has_handed_over(&self) -> bool {
        match &self.role {
            Role::Resigned(role) => role.told.is_over(),
            Role::Leader(_) => false,
            _ => true,
        }
    }

    /// Gives up leading.
    pub(crate) fn resign(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Leader(leader) = &self.role else { return };
        let successors = leader.successors(self.history.voters(), self.local.key);
        let told = Round::of(self.other_voters(), now);
        let until = now.mono.plus_ms(self.election_ms());
        self.become_role(Role::Resigned(Resigned { told, successors, until }), now, effects);
    }

    /// The epoch in which this one led is over for it.
    pub(crate) fn take_part_again(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.enter(LeaderEpoch(self.epoch().0 + 1), None, now, effects);
    }
}
