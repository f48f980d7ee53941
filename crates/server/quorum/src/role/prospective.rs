//! The prospective role: requests pre-votes, so that a voter that is partitioned from the leader does not
//! disrupt the quorum (KIP-996).
//!
//! Invariant: becoming prospective and sending pre-votes changes neither the epoch nor the persisted vote. Tested by
//! `a_pre_vote_changes_no_persistent_state`. A prospective replica can still adopt a peer's higher epoch or grant a
//! vote, and then leaves this role.
//!
//! The replica becomes a candidate, which does increment the epoch, when a majority grants its pre-vote. If another
//! voter does not support pre-vote, the replica becomes a candidate without that majority. A sole voter skips this
//! role.

use base::time::{MonoTime, Now};

use super::Role;
use crate::node::{Effect, Quorum};
use crate::request_round::RequestRound;

/// The state of a prospective voter.
#[derive(Clone, Debug)]
pub(crate) struct Prospective {
    pub(crate) round: RequestRound,
    /// When the pre-vote times out and restarts.
    pub(crate) deadline: MonoTime,
}

impl Quorum {
    /// Requests pre-votes from the other voters. A sole voter starts an election at once.
    pub(crate) fn start_pre_vote(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_sole_voter() {
            return self.start_election(now, effects);
        }
        let deadline = now.mono.plus_ms(self.election_ms());
        let round = RequestRound::new(self.other_voters(), now);
        self.transition_to(Role::Prospective(Prospective { round, deadline }), now, effects);
    }

    /// Counts the pre-votes. Starts an election on a majority, and leaves the prospective role once a
    /// majority is impossible.
    pub(crate) fn count_pre_votes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Prospective(role) = &self.role else { return };
        let granted = role.round.voters_with_result(true).count();
        let rejected = role.round.voters_with_result(false).count();
        if self.is_elected_by(granted) {
            return self.start_election(now, effects);
        }
        if self.is_majority(self.history.voters().len().saturating_sub(rejected)) {
            return;
        }

        // Other voters have a live leader or a more up-to-date log. Return to the leader, or discover it.
        let leader = self.leader().filter(|leader| *leader != self.local.key.id);
        match leader.and_then(|leader| self.endpoint_of(leader, None)) {
            Some(endpoint) => self.become_follower(endpoint, now, effects),
            None => {
                let wait_ms = self.backoff_ms();
                self.become_unattached(wait_ms, now, effects);
            }
        }
    }
}
