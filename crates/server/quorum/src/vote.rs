//! Whom a replica votes for, and what it makes of a leader that begins or ends its epoch.
//!
//! Invariants: one vote an epoch, durable before it is given; nobody is elected whose log lacks what is committed, because a
//! majority has that and votes only for who has as much (Raft, section 5.4.1).

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use base::time::Now;

use crate::fetch::{Answer, Asked, Leadership, Payload, Question};
use crate::node::{Effect, Quorum};
use crate::role::Role;
use crate::voters::{Endpoint, ReplicaKey};

/// The first successor of a leader that gave up stands at once, the others wait so much longer each, in ms.
const SUCCESSION_MS: i64 = 100;

/// Somebody asks for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ballot {
    /// The epoch that it would lead; for a pre-vote the one that it is in.
    pub epoch: LeaderEpoch,
    /// Who is asked, if that is said.
    pub voter: Option<ReplicaKey>,
    /// Where the log of who asks ends.
    pub log_end: Offset,
    /// The epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Whether it only wants to know.
    pub is_pre_vote: bool,
}

impl Quorum {
    /// What another replica says or asks about who leads. The answer may leave once the effects are carried out.
    pub fn on_question(&mut self, asked: &Asked, now: Now, effects: &mut Vec<Effect>) -> Answer {
        let (code, content) = match &asked.question {
            Question::Vote(ballot) => self.on_ballot(asked.key, ballot, now, effects),
            Question::BeginEpoch { epoch, voter, endpoint } => {
                let code = self.on_leader(*epoch, asked.key, endpoint.clone(), now, effects);
                let is_meant = voter.is_none_or(|voter| voter.is_same(self.local.key));
                let code =
                    if code == ErrorCode::NONE && !is_meant { ErrorCode::INVALID_VOTER_KEY } else { code };
                (code, Payload::Nothing)
            }
            Question::EndEpoch { epoch, successors, endpoint } => {
                let code = self.on_leader(*epoch, asked.key, endpoint.clone(), now, effects);
                if code == ErrorCode::NONE {
                    self.succeed(successors, now);
                }
                (code, Payload::Nothing)
            }
            Question::Fetch { .. } | Question::Snapshot { .. } => unreachable!("the log answers those"),
            Question::Versions
            | Question::AddVoter(_)
            | Question::RemoveVoter(_)
            | Question::UpdateVoter { .. } => unreachable!("the controller answers those"),
        };
        Answer { leadership: self.leadership(code), content }
    }

    fn on_ballot(
        &mut self,
        candidate: ReplicaKey,
        ballot: &Ballot,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> (ErrorCode, Payload) {
        if ballot.epoch < self.epoch() {
            return (ErrorCode::FENCED_LEADER_EPOCH, Payload::Nothing);
        }
        if ballot.epoch > self.epoch() {
            self.enter(ballot.epoch, None, now, effects);
        }
        if ballot.voter.is_some_and(|voter| !voter.is_same(self.local.key)) {
            return (ErrorCode::INVALID_VOTER_KEY, Payload::Nothing);
        }
        let has_as_much = (ballot.last_epoch, ballot.log_end) >= (self.last_epoch, self.log_end);
        let granted = match ballot.is_pre_vote {
            true => has_as_much && !self.hears_leader(),
            false => self.vote(candidate, has_as_much, now, effects),
        };
        (ErrorCode::NONE, Payload::Vote(granted))
    }

    fn hears_leader(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => follower.hears_leader,
            _ => false,
        }
    }

    /// Votes, if nobody else has this replica's vote and nobody leads.
    fn vote(
        &mut self,
        candidate: ReplicaKey,
        has_as_much: bool,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if !matches!(self.role, Role::Unattached(_) | Role::Prospective(_)) {
            return false;
        }
        if let Some(voted) = self.state.voted {
            return voted.is_same(candidate) && has_as_much;
        }
        if self.leader().is_some() || !has_as_much {
            return false;
        }
        self.state.voted = Some(candidate);
        effects.push(self.write_state());
        let wait_ms = self.election_ms();
        self.detach(wait_ms, now, effects);
        true
    }

    /// A leader speaks of its epoch.
    fn on_leader(
        &mut self,
        epoch: LeaderEpoch,
        leader: ReplicaKey,
        endpoint: Option<Endpoint>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> ErrorCode {
        if epoch < self.epoch() {
            return ErrorCode::FENCED_LEADER_EPOCH;
        }
        if epoch == self.epoch() && self.leader().is_some_and(|known| known != leader.id) {
            tracing::error!(%epoch, one = ?self.leader(), other = %leader, "two nodes say that they lead the same epoch");
            return ErrorCode::INVALID_REQUEST;
        }
        let told = Leadership { code: ErrorCode::NONE, epoch, leader: Some(leader.id), endpoint };
        self.learn(&told, now, effects);
        // One that was looking for another leader need not go on.
        if matches!(self.role, Role::Prospective(_))
            && let Some(endpoint) = self.endpoint_of(leader.id, told.endpoint.as_ref())
        {
            self.attach(endpoint, now, effects);
        }
        ErrorCode::NONE
    }

    /// The leader has given up: who is named first stands at once.
    fn succeed(&mut self, successors: &[ReplicaKey], now: Now) {
        let place = successors.iter().position(|key| key.is_same(self.local.key));
        let wait_ms = match place {
            Some(0) => 0,
            Some(place) => SUCCESSION_MS * place as i64 + self.chance.below(SUCCESSION_MS),
            None => self.timing.backoff_ms_max,
        };
        if let Role::Follower(follower) = &mut self.role {
            follower.hears_leader = false;
            follower.fetch_until = follower.fetch_until.min(now.mono.plus_ms(wait_ms));
        }
    }
}
