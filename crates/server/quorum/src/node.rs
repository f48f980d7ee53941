//! The Raft state machine of one replica: its role, epoch and high watermark.
//!
//! ```text
//!            election timeout          pre-vote majority            vote majority
//!  Unattached ─────────────► Prospective ──────────────► Candidate ────────────────► Leader
//!     ▲   │                       ▲         epoch + 1                                  │ check quorum fails,
//!     │   └─ leader found ─► Follower  fetch timeout                                   ▼ or shutdown
//!     └───────────────────── higher epoch, from any role ◄───────────────────────── Resigned
//! ```
//! The diagram shows the main transitions; a leader also resigns once its removal from the voter set is
//! committed. Each role has a file in `role`; the voting rules are in `vote`.
//!
//! Invariants:
//! - A new epoch or vote is persisted before any request or response depends on it, provided that the caller
//!   executes [`Effect::WriteState`] first.
//!   `the_first_start_bumps_the_epoch_and_writes_the_voters` and
//!   `one_vote_per_epoch_survives_restart_and_stale_epochs_are_rejected` test the effects, not the caller.
//! - The epoch never decreases, unless the `quorum-state` file is lost, replaced by an older copy, or
//!   quarantined with the log (`ottla storage reset-metadata`). `advance_epoch` asserts that the epoch grows,
//!   and `start_election` increments the epoch.
//! - This replica's high watermark never decreases while the process runs. The high watermark is unknown after
//!   a restart, and a new leader's may be lower than the old leader's until the new leader commits a record of
//!   its own epoch. `advance_high_watermark` and [`Quorum::follow_high_watermark`] ignore a lower offset, and
//!   `raise_high_watermark`, the field's only writer, asserts that the offset grows.
//! - The leader counts each voter's log, including its own, only up to the fsynced offset. Apache Kafka's
//!   leader counts its own log before the fsync, so Kafka can lose acknowledged records with a single voter.
//!   `nothing_is_committed_before_it_is_durable` tests a sole voter.
//! - An epoch has at most one leader, and committed records are never lost, unless a voter loses fsynced data
//!   or the operator forces a new quorum (`ottla storage recover-quorum`). Tested by
//!   `node::simulation_tests`, without snapshots.
//!
//! Usage: call [`Quorum::start`] once. Then call [`Quorum::tick`] at [`Quorum::next_timeout`], call
//! [`Quorum::next_request`] until it returns `None`, and pass each response to [`Quorum::on_response`] and
//! each failure to [`Quorum::on_request_failure`]. Execute the effects in order before the next call.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use bytes::Bytes;

use crate::control_records::ControlRecord;
use crate::error::Error;
use crate::fetch_messages::{Leadership, Payload, RaftRequest, RaftResponse};
use crate::rng::Rng;
use crate::role::{Candidate, FetchState, Follower, Prospective, Role, Unattached};
use crate::snapshot::SnapshotId;
use crate::state_file::StateFile;
use crate::vote::VoteRequest;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};

#[cfg(test)]
mod simulation_tests;
#[cfg(test)]
mod tests;

/// The maximum delay before the first pre-vote after startup, in ms. The delay can be short because a pre-vote does
/// not disrupt a live leader.
const STARTUP_JITTER_MS: i64 = 100;
/// The base of the exponential backoff after a lost election, in ms.
const BACKOFF_MS: i64 = 50;

/// The configuration of a replica.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This replica's key, endpoints and supported `kraft.version` range.
    pub local: Voter,
    /// `controller.quorum.bootstrap.servers`: the endpoints used to discover the leader.
    pub servers: Vec<Endpoint>,
    /// Whether this replica may be a voter. A broker-only node is always an observer.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: a controller that is not a voter adds itself.
    pub auto_join: bool,
    /// The timeouts.
    pub timing: Timing,
    /// The seed for randomized timeouts. Each replica should have a different one.
    pub seed: u64,
}

/// The Raft timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// `controller.quorum.election.timeout.ms`. Each timeout is randomized between this and twice this.
    pub election_ms: i64,
    /// `controller.quorum.fetch.timeout.ms`: how long a follower waits for a successful fetch.
    pub fetch_ms: i64,
    /// `controller.quorum.election.backoff.max.ms`: the maximum backoff between elections.
    pub backoff_ms_max: i64,
}

/// Kafka's defaults.
impl Default for Timing {
    fn default() -> Self {
        Self { election_ms: 1_000, fetch_ms: 2_000, backoff_ms_max: 1_000 }
    }
}

/// The state recovered from disk at startup.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The `quorum-state` file, or `None` if it does not exist.
    pub state: Option<StateFile>,
    /// The `kraft.version` and voter set history from the snapshot and the log.
    pub history: VoterHistory,
    /// The log end offset.
    pub log_end: Offset,
    /// The epoch of the log's last batch, or of the snapshot when the log is empty.
    pub last_epoch: LeaderEpoch,
}

/// An action for the caller. Effects must be executed in the order given.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Write this text to the `quorum-state` file, and fsync it before executing the next effect.
    WriteState(String),
    /// Append this control batch to the log.
    Append {
        /// The offset of the batch's first record.
        base: Offset,
        /// The offset after the batch's last record.
        end: Offset,
        /// The batch.
        batch: Bytes,
    },
    /// This replica is the leader of this epoch. The caller may append records after the control batch.
    Elected(LeaderEpoch),
    /// This replica is no longer the leader. Its uncommitted records may still commit, or be truncated.
    Resigned,
    /// The outcome of the voter change with this id.
    Changed(u64, Result<(), Refusal>),
    /// The high watermark advanced: all records below this offset are committed.
    HighWatermark(Offset),
    /// Append these fetched batches, then report the log end offset with [`Quorum::on_log_replicated`].
    Replicate(Bytes),
    /// Pass the leader's high watermark to [`Quorum::follow_high_watermark`], after appending the preceding batches.
    Follow(Offset),
    /// Truncate the log at the divergence point (see [`crate::log_divergence::truncation_offset`]).
    Truncate {
        /// The diverging epoch: the last one that both logs may share.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// Install this fetched snapshot, replacing the log.
    InstallSnapshot(SnapshotId, Vec<u8>),
}

/// An outbound request to another replica.
#[derive(Clone, Debug, PartialEq)]
pub struct OutboundRequest {
    /// The request number, to pass back with the response or failure.
    pub number: u64,
    /// The destination.
    pub recipient: Endpoint,
    /// The request.
    pub body: RaftRequest,
}

/// The reason that a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// A timeout or another failure that may be transient.
    Unknown,
    /// The peer's process is down: nothing listens at its endpoint.
    Gone,
    /// The peer does not support the request or its version.
    Unsupported,
}

/// A replica of the metadata quorum.
pub struct Quorum {
    pub(crate) local: Voter,
    /// The bootstrap servers, which are asked for the leader.
    pub(crate) servers: Vec<Endpoint>,
    pub(crate) is_controller: bool,
    pub(crate) auto_join: bool,
    pub(crate) timing: Timing,
    pub(crate) rng: Rng,
    pub(crate) history: VoterHistory,
    pub(crate) role: Role,
    /// The epoch, leader and vote, as the last [`Effect::WriteState`] stores them.
    pub(crate) state: StateFile,
    pub(crate) log_end: Offset,
    /// The epoch of the log's last record.
    pub(crate) last_epoch: LeaderEpoch,
    /// The offset up to which the local log is fsynced.
    pub(crate) durable_end: Offset,
    high_watermark: Option<Offset>,
    /// The number of the most recent outbound request.
    pub(crate) last_request: u64,
    pub(crate) fetch_state: FetchState,
    /// Consecutive elections that this replica started and did not win.
    pub(crate) elections: u32,
    /// Whether shutdown has begun. The replica then starts no election.
    pub(crate) is_stopping: bool,
}

impl Quorum {
    /// Returns a replica with the recovered state. The replica is idle until [`Quorum::start`].
    ///
    /// # Errors
    /// No leader could ever be elected or discovered, or the voter set conflicts with this node's roles or
    /// directory id.
    pub fn open(settings: Settings, loaded: Loaded) -> Result<Self, Error> {
        let Loaded { state, history, log_end, last_epoch } = loaded;
        let Settings { local, servers, is_controller, auto_join, timing, seed } = settings;
        check_voters(history.voters(), local.key, is_controller, !servers.is_empty())?;

        // If the log has a higher epoch than `quorum-state`, that file was lost or restored from an older copy.
        // The log's epoch then applies.
        let mut state = state.unwrap_or(StateFile::INITIAL);
        if state.leader_epoch < last_epoch {
            state = StateFile { leader_epoch: last_epoch, leader_id: None, voted: None };
        }

        Ok(Self {
            local,
            servers,
            is_controller,
            auto_join,
            timing,
            rng: Rng::new(seed),
            history,
            role: Role::Unattached(Unattached { election_at: MonoTime(0) }),
            state,
            log_end,
            last_epoch,
            durable_end: Offset::ZERO,
            high_watermark: None,
            last_request: 0,
            fetch_state: FetchState::default(),
            elections: 0,
            is_stopping: false,
        })
    }

    /// Starts the replica. A sole voter elects itself at once, in a new epoch, because it may have lost
    /// records that it appended in the old one. Any other replica starts by discovering the leader.
    pub fn start(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_voter() && self.is_sole_voter() {
            return self.start_election(now, effects);
        }

        if self.leader() == Some(self.local.key.id) {
            // The restart may have lost records that this replica had already replicated as leader, so it must never
            // resume that epoch.
            self.leave_resigned_epoch(now, effects);
        }

        let wait_ms = self.rng.below(STARTUP_JITTER_MS);
        self.become_unattached(wait_ms, now, effects);
    }

    /// Handles expired timeouts, and completes a committed voter change.
    pub fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.complete_change(now, effects);

        let may_start = self.may_start_election();
        let is_due = |at: MonoTime| at <= now.mono;
        match &self.role {
            Role::Leader(role) if role.check_quorum_at.is_some_and(is_due) => self.check_quorum(now, effects),
            Role::Resigned(role) if is_due(role.deadline) => self.leave_resigned_epoch(now, effects),
            Role::Unattached(Unattached { election_at: at })
            | Role::Follower(Follower { fetch_deadline: at, .. })
            | Role::Prospective(Prospective { deadline: at, .. })
            | Role::Candidate(Candidate { deadline: at, .. })
                if may_start && is_due(*at) =>
            {
                self.start_pre_vote(now, effects);
            }
            _ => {}
        }
    }

    /// Returns when [`Quorum::tick`] or [`Quorum::next_request`] next has work to do.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let change = match &self.role {
            Role::Leader(leader) => {
                leader.pending.as_ref().and_then(|pending| pending.next_timeout(self.high_watermark))
            }
            _ => self.membership_request_at(),
        };
        [self.role_timeout(), self.fetch_at(), change].into_iter().flatten().min()
    }

    /// Returns the role's next timeout. Observers and stopping replicas have no election timeout.
    fn role_timeout(&self) -> Option<MonoTime> {
        let may_start = self.may_start_election();
        let is_or_was_leader = matches!(self.role, Role::Leader(_) | Role::Resigned(_));
        (may_start || is_or_was_leader).then(|| self.role.next_timeout()).flatten()
    }

    /// Returns the next request to send. Report the result to [`Quorum::on_response`] or
    /// [`Quorum::on_request_failure`].
    pub fn next_request(&mut self, now: Now) -> Option<OutboundRequest> {
        self.last_request += 1;
        let number = self.last_request;

        // A leader that is adding a voter first asks that voter for its `kraft.version` range, with ApiVersions.
        if let Some((destination, body)) = self.next_api_versions_request(number) {
            return Some(OutboundRequest { number, recipient: destination, body });
        }

        // A round tracks one request to each of the other voters. A replica that fetches has no round. In every other
        // role, the round selects the next voter.
        let (epoch, log_end, last_epoch) = (self.epoch(), self.log_end, self.last_epoch);
        let endpoint = self.local.endpoints.first().cloned();
        let (round, is_pre_vote) = match &mut self.role {
            Role::Unattached(_) | Role::Follower(_) => {
                // A membership request updates this voter's entry, or lets an observer join the voter set
                // automatically.
                let request = self.next_fetch(now).or_else(|| self.next_membership_request(number, now));
                return request.map(|(destination, body)| OutboundRequest {
                    number,
                    recipient: destination,
                    body,
                });
            }
            Role::Prospective(role) => (&mut role.round, true),
            Role::Candidate(role) => (&mut role.round, false),
            Role::Leader(role) => (&mut role.begin_epoch_round, false),
            Role::Resigned(role) => (&mut role.end_epoch_round, false),
        };

        let id = round.next(number, now)?;
        // Skip a voter that was removed after the round started.
        let voter = self.history.voters().get(id)?;
        let destination = voter.endpoints.first()?.clone();

        let body = match &self.role {
            Role::Leader(_) => RaftRequest::BeginEpoch { epoch, voter: Some(voter.key), endpoint },
            Role::Resigned(role) => {
                RaftRequest::EndEpoch { epoch, successors: role.successors.clone(), endpoint }
            }

            // The remaining roles are Prospective and Candidate.
            _ => RaftRequest::Vote(VoteRequest {
                epoch,
                voter: Some(voter.key),
                log_end,
                last_epoch,
                is_pre_vote,
            }),
        };
        Some(OutboundRequest { number, recipient: destination, body })
    }

    /// Handles the response to request `number`.
    ///
    /// # Errors
    /// The leader's log diverges below the local high watermark, or its cluster id differs. Both are fatal.
    pub fn on_response(
        &mut self,
        number: u64,
        response: RaftResponse,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        // If this answers the fetch in flight, `take` marks that fetch as complete.
        if self.fetch_state.take(number) {
            return self.on_fetch_response(response, now, effects);
        }

        self.update_leader_and_epoch(&response.leadership, now, effects);

        // The response belongs to the role's round, to a leader's check of a new voter, or to a follower's
        // membership request. A leader's round is BeginQuorumEpoch, where any response is an acknowledgement.
        let is_leader = self.is_leader();
        let granted = response.content == Payload::Vote(true) || is_leader;
        if self.role.round().is_some_and(|round| round.on_response(number, granted)) {
            // Each of these does nothing in another role than its own: Prospective counts pre-votes, and Candidate
            // counts votes.
            self.count_pre_votes(now, effects);
            self.count_votes(now, effects);
        } else if is_leader {
            let levels = match response.content {
                Payload::Versions(levels) => Some(levels),
                _ => None,
            };
            self.on_api_versions_response(number, levels, now, effects);
        } else {
            self.on_membership_response(number, response.leadership.code);
        }
        Ok(())
    }

    /// Handles the failure of request `number`.
    pub fn on_request_failure(
        &mut self,
        number: u64,
        failure: RequestFailure,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        if self.fetch_state.take(number) {
            return self.on_fetch_failure(failure == RequestFailure::Gone, now);
        }

        let is_prospective = matches!(self.role, Role::Prospective(_));
        let is_resigned = matches!(self.role, Role::Resigned(_));
        if let Some(round) = self.role.round() {
            match failure {
                // A voter does not support pre-vote: go straight to a real election (KIP-996).
                RequestFailure::Unsupported if is_prospective => {
                    if round.on_response(number, false) {
                        self.start_election(now, effects);
                    }
                }
                // Do not retry EndQuorumEpoch to a voter that is down.
                RequestFailure::Gone if is_resigned => drop(round.on_response(number, false)),
                _ => round.on_failure(number, now),
            }
        }

        self.on_api_versions_response(number, None, now, effects);
    }

    /// Records that the caller, as leader, appended records up to the new log end offset `log_end`.
    pub fn appended(&mut self, log_end: Offset) {
        debug_assert!(self.is_leader() && self.log_end <= log_end);
        self.log_end = log_end;
        self.last_epoch = self.epoch();
    }

    /// Records that the local log is fsynced up to `durable_end`, which may advance the high watermark.
    pub fn durable(&mut self, durable_end: Offset, effects: &mut Vec<Effect>) {
        debug_assert!(durable_end <= self.log_end, "the fsynced offset does not exceed the log end offset");
        self.durable_end = self.durable_end.max(durable_end);
        self.advance_high_watermark(effects);
    }

    /// Applies a control record replicated from the leader at `offset`.
    ///
    /// # Errors
    /// The record holds an invalid voter set.
    pub fn apply_control_record(&mut self, offset: Offset, record: &ControlRecord) -> Result<(), Error> {
        self.history.take(offset, record)
    }

    /// Replaces the voter history and log end offset, after truncation or after installing a snapshot.
    pub fn reloaded(&mut self, history: VoterHistory, log_end: Offset, last_epoch: LeaderEpoch) {
        self.history = history;
        self.on_log_replicated(log_end, last_epoch);
    }

    /// Returns this replica's key, endpoints and supported `kraft.version` range.
    pub fn local(&self) -> &Voter {
        &self.local
    }

    /// Drops the voter history below the new log start offset `start`, where a snapshot ends.
    pub fn trim_to(&mut self, start: Offset) {
        self.history.trim_to(start);
    }

    /// Returns the current epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.state.leader_epoch
    }

    /// Returns the leader of the current epoch, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.state.leader_id
    }

    /// Returns whether this replica is the leader.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Returns the current leader and epoch for a response with error code `code`.
    pub fn leadership(&self, code: ErrorCode) -> Leadership {
        let endpoint = match self.is_leader() {
            true => self.local.endpoints.first(),
            false => self.leader_endpoint(),
        };
        Leadership { code, epoch: self.epoch(), leader: self.leader(), endpoint: endpoint.cloned() }
    }

    /// Validates a request that only the leader of `epoch` may serve. Returns the error code for the response, or
    /// NONE.
    pub fn check_epoch(&self, epoch: LeaderEpoch) -> ErrorCode {
        if epoch < self.epoch() {
            ErrorCode::FENCED_LEADER_EPOCH
        } else if epoch > self.epoch() {
            ErrorCode::UNKNOWN_LEADER_EPOCH
        } else if !self.is_leader() {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        } else {
            ErrorCode::NONE
        }
    }

    /// Returns the high watermark, or `None` if it has not been established since startup.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    pub(crate) fn raise_high_watermark(&mut self, offset: Offset) {
        assert!(self.high_watermark < Some(offset), "the high watermark only advances");
        self.high_watermark = Some(offset);
    }

    /// Returns the history of `kraft.version` and of the voter set.
    pub fn history(&self) -> &VoterHistory {
        &self.history
    }

    /// Returns whether this replica is in the current voter set.
    pub fn is_voter(&self) -> bool {
        self.is_controller && self.history.voters().contains(self.local.key)
    }

    /// Returns whether this replica may start an election. A removed voter may do so until it knows that its removal
    /// is committed. The reason is that the other voters may still need its vote, while it rejects every candidate
    /// whose log lacks the removal record (Ongaro's thesis, section 4.2.2).
    fn may_start_election(&self) -> bool {
        let uncommitted_change =
            self.history.voters_offset().filter(|offset| Some(*offset) >= self.high_watermark);
        let previous_voters = uncommitted_change.and_then(|offset| self.history.before(offset).1);
        let is_removal_uncommitted =
            self.is_controller && previous_voters.is_some_and(|voters| voters.contains(self.local.key));
        (self.is_voter() || is_removal_uncommitted) && !self.is_stopping
    }

    /// Returns whether the votes of `others` other voters elect this replica. The replica's own vote counts only if
    /// the replica is a voter.
    pub(crate) fn is_elected_by(&self, others: usize) -> bool {
        self.is_majority(others + usize::from(self.is_voter()))
    }

    /// Returns whether the voter set has no other node.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.other_voters().next().is_none()
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        let local = self.local.key.id;
        self.history.voters().iter().map(|voter| voter.key.id).filter(move |id| *id != local)
    }

    /// Returns whether `count` voters are a majority.
    pub(crate) fn is_majority(&self, count: usize) -> bool {
        count > self.history.voters().len() / 2
    }

    /// Returns an election timeout, randomized to avoid split votes.
    pub(crate) fn election_ms(&mut self) -> i64 {
        self.timing.election_ms + self.rng.below(self.timing.election_ms)
    }

    /// Returns a randomized exponential backoff for after a lost election.
    pub(crate) fn backoff_ms(&mut self) -> i64 {
        let max_ms = BACKOFF_MS << self.elections.min(10);
        self.rng.below(max_ms.min(self.timing.backoff_ms_max))
    }

    /// Changes the role. Abandons the fetch in flight, and aborts a pending voter change.
    pub(crate) fn transition_to(&mut self, role: Role, now: Now, effects: &mut Vec<Effect>) {
        let was_leader = self.is_leader();
        match role {
            Role::Candidate(_) => {
                assert_eq!(self.state.voted, Some(self.local.key), "a candidate has voted for itself");
            }
            Role::Leader(_) => {
                assert!(matches!(self.role, Role::Candidate(_)), "only a candidate becomes the leader");
                assert_eq!(self.leader(), Some(self.local.key.id), "a leader is recorded in the state file");
            }
            Role::Resigned(_) => assert!(was_leader, "only a leader resigns"),
            Role::Unattached(_) | Role::Follower(_) | Role::Prospective(_) => {}
        }

        self.abort_change(effects);
        self.role = role;
        self.fetch_state.reset(now);
        effects.extend(was_leader.then_some(Effect::Resigned));
    }

    /// Returns the effect that writes the current epoch, leader and vote to the `quorum-state` file.
    pub(crate) fn persist_state(&self) -> Effect {
        Effect::WriteState(self.state.to_json(self.history.kraft_version(), self.history.voters()))
    }
}

/// Checks that this replica can join the quorum, as a voter or as an observer. `has_servers` says whether
/// `controller.quorum.bootstrap.servers` is set.
fn check_voters(
    voters: &VoterSet,
    local: ReplicaKey,
    is_controller: bool,
    has_servers: bool,
) -> Result<(), Error> {
    let reason = match voters.get(local.id) {
        Some(_) if !is_controller => format!(
            "this node is broker-only, but the metadata quorum has a voter {} too: give one of them another node.id",
            local.id
        ),
        None if !is_controller && (has_servers || !voters.is_empty()) => return Ok(()),
        None if !is_controller => {
            "no controller address is configured: set controller.quorum.bootstrap.servers".to_owned()
        }
        // A controller outside the voter set is an observer, and may be added later.
        None if has_servers || voters.len() > 1 => return Ok(()),
        None if voters.is_empty() => {
            "the metadata quorum has no voter: the directory was formatted without one".to_owned()
        }
        None => format!(
            "this node {} is not a voter of the metadata quorum, which has the voters {voters}",
            local.id
        ),
        Some(voter) if !voter.key.is_same(local) && voters.len() == 1 => format!(
            "this node's metadata directory has the id {}, but the metadata quorum knows its voter {} with the directory {}",
            local.directory, local.id, voter.key.directory
        ),
        Some(_) => return Ok(()),
    };
    Err(Error::Voters(reason))
}
