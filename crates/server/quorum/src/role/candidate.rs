//! The candidate role: increments the epoch and requests votes.
//!
//! Invariant: the candidate's vote for itself is persisted before it sends any Vote request. `transition_to`
//! asserts the vote, and `the_first_start_bumps_the_epoch_and_writes_the_voters` tests that it is written
//! first.

use base::ids::LeaderEpoch;
use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::round::Round;
use crate::state_file::StateFile;

/// The state of a candidate.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) round: Round,
    /// When the election times out.
    pub(crate) until: MonoTime,
}

impl Quorum {
    /// Increments the epoch, votes for this replica and requests votes. A sole voter wins at once.
    pub(crate) fn stand(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let epoch = LeaderEpoch(self.epoch().0 + 1);
        self.state = StateFile { leader_epoch: epoch, leader_id: None, voted: Some(self.local.key) };
        effects.push(self.write_state());
        let until = now.mono.plus_ms(self.election_ms());
        let round = Round::of(self.other_voters(), now);
        self.elections += 1;
        self.become_role(Role::Candidate(Candidate { round, until }), now, effects);
        self.on_vote(now, effects);
    }

    /// Counts the votes. Becomes leader on a majority, and backs off once a majority is impossible.
    pub(crate) fn on_vote(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Candidate(role) = &mut self.role else { return };
        let (yes, no) = (role.round.who(true).count(), role.round.who(false).count());
        if self.is_elected_by(yes) {
            return self.lead(now, effects);
        }
        if !self.is_majority(self.history.voters().len().saturating_sub(no)) {
            // Most likely a split vote. The random backoff lets one candidate start first next time.
            let wait_ms = self.backoff_ms();
            self.detach(wait_ms, now, effects);
        }
    }
}
