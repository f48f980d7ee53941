//! Handles inbound Vote, BeginQuorumEpoch and EndQuorumEpoch requests.
//!
//! Invariants:
//! - A replica votes for at most one candidate per epoch. Pre-votes do not count. The vote survives a
//!   restart, because the caller writes it to the `quorum-state` file before it responds.
//!   `one_vote_per_epoch_survives_restart_and_stale_epochs_are_rejected` tests this, but not the caller.
//! - A replica votes only for a candidate whose log is at least as up to date as its own, comparing the last
//!   epoch and then the log end offset. A majority has every committed record, so every elected leader has it
//!   too (leader completeness; Raft, section 5.4.1). Tested by `node::simulation_tests`.
//!
//! Both assume that a voter's `quorum-state` file and fsynced log are not lost or damaged.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use base::time::Now;

use crate::fetch_messages::{InboundRequest, Leadership, Payload, RaftRequest, RaftResponse};
use crate::node::{Effect, Quorum};
use crate::role::Role;
use crate::voters::{Endpoint, ReplicaKey};

/// The election delay per position in EndQuorumEpoch's preferred candidates, in ms. The first candidate has no delay.
const SUCCESSOR_BACKOFF_MS: i64 = 100;
/// The highest epoch to which a request may move a replica in one step. No real quorum reaches this epoch, and about
/// as many epochs remain above it for later elections.
const EPOCH_JUMP_MAX: LeaderEpoch = LeaderEpoch(1 << 30);

/// A Vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The candidate's epoch. In a pre-vote it is the sender's current epoch, not yet incremented.
    pub epoch: LeaderEpoch,
    /// The intended recipient, if the request names one.
    pub voter: Option<ReplicaKey>,
    /// The candidate's log end offset.
    pub log_end: Offset,
    /// The epoch of the candidate's last record.
    pub last_epoch: LeaderEpoch,
    /// Whether this is a pre-vote (KIP-996), which is not binding and is not persisted.
    pub is_pre_vote: bool,
}

impl Quorum {
    /// Handles a Vote, BeginQuorumEpoch or EndQuorumEpoch request, and returns the response. The caller must execute
    /// the effects before sending the response.
    pub fn on_request(
        &mut self,
        request: &InboundRequest,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> RaftResponse {
        let (code, content) = match &request.body {
            // An epoch is implausible if adopting it could use up the epochs, after which no leader could be elected.
            RaftRequest::Vote(VoteRequest { epoch, .. })
            | RaftRequest::BeginEpoch { epoch, .. }
            | RaftRequest::EndEpoch { epoch, .. }
                if self.is_implausible(*epoch) =>
            {
                tracing::warn!(%epoch, sender = %request.key, "rejected a quorum request with an implausible epoch");
                (ErrorCode::INVALID_REQUEST, Payload::Nothing)
            }
            RaftRequest::Vote(vote) => self.handle_vote_request(request.key, vote, now, effects),
            RaftRequest::BeginEpoch { epoch, voter, endpoint } => {
                // The leader and the epoch are applied even if the request was meant for another replica key, such as
                // this node with an earlier directory. Only the response reports that mismatch.
                let code = self.handle_leader_epoch(*epoch, request.key, endpoint.clone(), now, effects);
                let is_recipient = voter.is_none_or(|voter| voter.is_same(self.local.key));
                let code = if code == ErrorCode::NONE && !is_recipient {
                    ErrorCode::INVALID_VOTER_KEY
                } else {
                    code
                };
                (code, Payload::Nothing)
            }
            RaftRequest::EndEpoch { epoch, successors, endpoint } => {
                let code = self.handle_leader_epoch(*epoch, request.key, endpoint.clone(), now, effects);
                if code == ErrorCode::NONE {
                    // The leader has resigned, so this replica shortens its fetch timeout by its position among the
                    // successors.
                    self.on_leader_resigned(successors, now);
                }
                (code, Payload::Nothing)
            }
            RaftRequest::Fetch { .. } | RaftRequest::Snapshot { .. } => {
                unreachable!("the caller serves fetches from its log")
            }
            RaftRequest::Versions
            | RaftRequest::AddVoter(_)
            | RaftRequest::RemoveVoter(_)
            | RaftRequest::UpdateVoter { .. } => {
                unreachable!("the caller routes voter changes and ApiVersions")
            }
        };

        RaftResponse { leadership: self.leadership(code), content }
    }

    /// Returns whether adopting a request's epoch could use up the epochs, after which no leader can be
    /// elected. Above [`EPOCH_JUMP_MAX`], a replica that lags learns the epoch from responses instead.
    fn is_implausible(&self, epoch: LeaderEpoch) -> bool {
        epoch > EPOCH_JUMP_MAX && epoch.0 - 1 > self.epoch().0
    }

    fn handle_vote_request(
        &mut self,
        candidate: ReplicaKey,
        vote: &VoteRequest,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> (ErrorCode, Payload) {
        if vote.epoch < self.epoch() {
            return (ErrorCode::FENCED_LEADER_EPOCH, Payload::Nothing);
        }
        if vote.epoch > self.epoch() {
            self.advance_epoch(vote.epoch, None, now, effects);
        }
        if vote.voter.is_some_and(|voter| !voter.is_same(self.local.key)) {
            return (ErrorCode::INVALID_VOTER_KEY, Payload::Nothing);
        }

        let is_log_up_to_date = (vote.last_epoch, vote.log_end) >= (self.last_epoch, self.log_end);
        let granted = match vote.is_pre_vote {
            true => is_log_up_to_date && !self.has_live_leader(),
            false => self.try_grant_vote(candidate, is_log_up_to_date, now, effects),
        };
        (ErrorCode::NONE, Payload::Vote(granted))
    }

    fn has_live_leader(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => follower.has_live_leader,
            _ => false,
        }
    }

    /// Grants the vote if the candidate's log is up to date, and this replica has neither voted for another candidate
    /// nor learned of a leader in this epoch. Returns whether the vote is granted.
    fn try_grant_vote(
        &mut self,
        candidate: ReplicaKey,
        is_log_up_to_date: bool,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if !matches!(self.role, Role::Unattached(_) | Role::Prospective(_)) {
            return false;
        }
        if let Some(voted) = self.state.voted {
            return voted.is_same(candidate) && is_log_up_to_date;
        }
        if self.leader().is_some() || !is_log_up_to_date {
            return false;
        }

        self.state.voted = Some(candidate);
        effects.push(self.persist_state());
        let wait_ms = self.election_ms();
        self.become_unattached(wait_ms, now, effects);
        true
    }

    /// Validates and applies the leader and epoch of a BeginQuorumEpoch or EndQuorumEpoch request.
    fn handle_leader_epoch(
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
            tracing::error!(%epoch, one = ?self.leader(), other = %leader, "two nodes claim leadership of the same epoch");
            return ErrorCode::INVALID_REQUEST;
        }

        let reported = Leadership { code: ErrorCode::NONE, epoch, leader: Some(leader.id), endpoint };
        self.update_leader_and_epoch(&reported, now, effects);

        // A prospective voter abandons its pre-vote and follows this leader.
        if matches!(self.role, Role::Prospective(_))
            && let Some(endpoint) = self.endpoint_of(leader.id, reported.endpoint.as_ref())
        {
            self.become_follower(endpoint, now, effects);
        }
        ErrorCode::NONE
    }

    /// Shortens the fetch timeout after EndQuorumEpoch, by this replica's position among `successors`.
    fn on_leader_resigned(&mut self, successors: &[ReplicaKey], now: Now) {
        let position = successors.iter().position(|key| key.is_same(self.local.key));
        let wait_ms = match position {
            Some(0) => 0,
            Some(position) => SUCCESSOR_BACKOFF_MS * position as i64 + self.rng.below(SUCCESSOR_BACKOFF_MS),
            None => self.timing.backoff_ms_max,
        };
        if let Role::Follower(follower) = &mut self.role {
            follower.has_live_leader = false;
            follower.fetch_deadline = follower.fetch_deadline.min(now.mono.plus_ms(wait_ms));
        }
    }
}
