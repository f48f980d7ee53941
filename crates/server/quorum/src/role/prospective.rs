//! A voter that asks whether it would be elected, so that one who only lost its own way to the leader disturbs nobody (KIP-996).
//!
//! Invariant: the epoch stays, and no vote is given.

use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::round::Round;

/// Asks whether it would be elected.
#[derive(Clone, Debug)]
pub(crate) struct Prospective {
    pub(crate) round: Round,
    /// Everybody is asked anew then.
    pub(crate) until: MonoTime,
}

impl Quorum {
    /// Asks the other voters whether they would vote for this one.
    pub(crate) fn sound_out(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_alone() {
            return self.stand(now, effects);
        }
        let until = now.mono.plus_ms(self.election_ms());
        let round = Round::of(self.other_voters(), now);
        self.become_role(Role::Prospective(Prospective { round, until }), now, effects);
    }

    /// Somebody has said whether it would vote for this one.
    pub(crate) fn on_pre_vote(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Prospective(role) = &self.role else { return };
        let (yes, no) = (role.round.who(true).count(), role.round.who(false).count());
        if self.is_elected_by(yes) {
            return self.stand(now, effects);
        }
        if self.is_majority(self.history.voters().len().saturating_sub(no)) {
            return;
        }
        // Others hear the leader, or know more: it is looked for again.
        let leader = self.leader().filter(|leader| *leader != self.local.key.id);
        match leader.and_then(|leader| self.endpoint_of(leader, None)) {
            Some(endpoint) => self.attach(endpoint, now, effects),
            None => {
                let wait_ms = self.backoff_ms();
                self.detach(wait_ms, now, effects);
            }
        }
    }
}
