//! The resigned role: a former leader sends EndQuorumEpoch, so that the other voters elect a successor
//! without waiting for the fetch timeout.
//!
//! Invariant: a leader that has resigned appends nothing more in that epoch, and never leads it again. Each
//! append of a control batch asserts that this replica is the leader, and `Quorum::appended` does so for the
//! caller's batches in debug builds. `transition_to` asserts that only a candidate, which has a new epoch,
//! becomes the leader.

use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::request_round::RequestRound;
use crate::voters::ReplicaKey;

/// The state of a resigned leader.
#[derive(Clone, Debug)]
pub(crate) struct Resigned {
    pub(crate) end_epoch_round: RequestRound,
    /// The preferred candidates, by descending match offset.
    pub(crate) successors: Vec<ReplicaKey>,
    /// When this replica moves on to the next epoch.
    pub(crate) deadline: MonoTime,
}

impl Quorum {
    /// Begins a graceful shutdown: a leader resigns, and this replica starts no further election.
    pub fn shut_down(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.is_stopping = true;
        self.resign(now, effects);
    }

    /// Returns whether shutdown may proceed: this replica is not the leader, and has no EndQuorumEpoch
    /// request outstanding.
    pub fn has_handed_over(&self) -> bool {
        match &self.role {
            Role::Resigned(role) => role.end_epoch_round.is_complete(),
            Role::Leader(_) => false,
            _ => true,
        }
    }

    /// Steps down as the leader. Does nothing in any other role.
    pub(crate) fn resign(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Leader(leader) = &self.role else { return };
        let successors = leader.successors(self.history.voters(), self.local.key);
        let end_epoch_round = RequestRound::new(self.other_voters(), now);
        let deadline = now.mono.plus_ms(self.election_ms());
        self.transition_to(Role::Resigned(Resigned { end_epoch_round, successors, deadline }), now, effects);
    }

    /// Leaves the epoch that this replica led, and becomes unattached in the next one.
    pub(crate) fn leave_resigned_epoch(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some(epoch) = self.next_epoch_or_unattach(now, effects) {
            self.advance_epoch(epoch, None, now, effects);
        }
    }
}
