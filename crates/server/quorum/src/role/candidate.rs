//! A voter that asks for votes, in an epoch of its own.
//!
//! Invariant: its vote for itself is durable before anybody is asked.

use base::ids::LeaderEpoch;
use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::round::Round;
use crate::state_file::StateFile;

/// Asks for votes.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) round: Round,
    /// It is given up then.
    pub(crate) until: MonoTime,
}

impl Quorum {
    /// Begins an epoch and asks for votes in it. A voter that is alone has a majority with its own.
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

    /// Somebody has voted.
    pub(crate) fn on_vote(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Candidate(role) = &mut self.role else { return };
        let (yes, no) = (role.round.who(true).count(), role.round.who(false).count());
        if self.is_elected_by(yes) {
            return self.lead(now, effects);
        }
        if !self.is_majority(self.history.voters().len().saturating_sub(no)) {
            // Several stood at once, most likely: who waits least stands alone the next time.
            let wait_ms = self.backoff_ms();
            self.detach(wait_ms, now, effects);
        }
    }
}
