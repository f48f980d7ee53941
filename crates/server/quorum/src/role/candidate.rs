//! The candidate role: increments the epoch and requests votes.
//!
//! Invariant: the new epoch and the candidate's vote for itself are persisted before the candidate sends a Vote
//! request, so it cannot vote again in that epoch after a restart. This relies on the caller to execute
//! [`Effect::WriteState`] before calling [`Quorum::next_request`]. `transition_to` asserts the vote in memory.
//! `the_first_start_bumps_the_epoch_and_writes_the_voters` tests that the write is the first effect, but only with a
//! sole voter, which sends no request.

use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::request_round::RequestRound;
use crate::state_file::StateFile;

/// The state of a candidate.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) round: RequestRound,
    /// When the election times out.
    pub(crate) deadline: MonoTime,
}

impl Quorum {
    /// Increments the epoch, votes for this replica and requests votes. A sole voter wins at once.
    pub(crate) fn start_election(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(epoch) = self.next_epoch_or_unattach(now, effects) else { return };
        self.state = StateFile { leader_epoch: epoch, leader_id: None, voted: Some(self.local.key) };
        effects.push(self.persist_state());

        let deadline = now.mono.plus_ms(self.election_ms());
        let round = RequestRound::new(self.other_voters(), now);
        self.elections += 1;
        self.transition_to(Role::Candidate(Candidate { round, deadline }), now, effects);
        self.count_votes(now, effects);
    }

    /// Counts the votes. Becomes leader on a majority, and backs off once a majority is impossible.
    pub(crate) fn count_votes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Candidate(role) = &mut self.role else { return };
        let granted = role.round.voters_with_result(true).count();
        let rejected = role.round.voters_with_result(false).count();
        if self.is_elected_by(granted) {
            return self.become_leader(now, effects);
        }

        if !self.is_majority(self.history.voters().len().saturating_sub(rejected)) {
            // Most likely a split vote. The random backoff lets one candidate start first next time.
            let wait_ms = self.backoff_ms();
            self.become_unattached(wait_ms, now, effects);
        }
    }
}
