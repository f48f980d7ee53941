//! Voter set changes (KIP-853): the leader adds, removes and updates voters, one change at a time.
//!
//! ```text
//!  add ─► check ApiVersions ─► check caught up ─► append VotersRecord (takes effect) ─► commit ─► respond
//!  remove, update ──────────────────────────────► append VotersRecord …
//! ```
//! With `ack_when_committed=false`, AddRaftVoter responds without waiting for the commit.
//!
//! Invariant: the leader adds or removes a voter only after the previous `VotersRecord` and a record of its
//! own epoch are committed. Each change adds or removes at most one voter, so the old and the new majority
//! overlap. A request that comes too early fails with REQUEST_TIMED_OUT. `check_change_allowed` enforces
//! this, `append_voters` asserts that no change is pending, and `node::simulation_tests` adds and removes
//! voters under faults.
//!
//! A new leader updates its own entry in the voter set without waiting. That is safe, because it adds or
//! removes no voter. `ottla storage recover-quorum` replaces the voter set offline, outside these rules.

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use protocol::records::kraft_version_record::KRaftVersionRecord;

use crate::control_records::{ControlRecord, control_batch};
use crate::fetch_messages::RaftRequest;
use crate::node::{Effect, Quorum};
use crate::role::Role;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterSet};

/// A new voter counts as caught up if it had reached the log end offset within this time, in ms, as in Kafka.
const CAUGHT_UP_MS: i64 = 3_600_000;

/// A requested change to the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a voter.
    Add {
        /// The new voter. Its `kraft.version` range is filled in from its ApiVersions response.
        voter: Voter,
        /// How long to wait for the new voter's ApiVersions response, in ms.
        timeout_ms: i64,
        /// Whether the response waits until the change is committed (`ack_when_committed`).
        waits: bool,
    },
    /// Removes a voter.
    Remove(ReplicaKey),
    /// Updates a voter's endpoints or supported `kraft.version` range.
    Update(Voter),
    /// Upgrades `kraft.version` to 1, which moves the voter set from the configuration into the log.
    Upgrade {
        /// Whether to validate the upgrade without applying it.
        only_check: bool,
    },
}

/// A voter change in progress.
#[derive(Clone, Debug)]
pub(crate) struct PendingChange {
    /// The request id to report the outcome with, or `None` if no response is outstanding.
    id: Option<u64>,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Waiting for the new voter's ApiVersions response. `in_flight` is the request number, once sent.
    AwaitingApiVersions { voter: Voter, waits: bool, in_flight: Option<u64>, deadline: MonoTime },
    /// The `VotersRecord` is appended. The change is committed when the high watermark reaches this offset.
    AwaitingCommit(Offset),
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(code, message))
}

impl PendingChange {
    /// Returns when the change next needs attention, given the high watermark.
    pub(crate) fn next_timeout(&self, committed: Option<Offset>) -> Option<MonoTime> {
        match &self.stage {
            Stage::AwaitingApiVersions { in_flight: None, .. } => Some(MonoTime(0)),
            Stage::AwaitingApiVersions { deadline, .. } => Some(*deadline),
            Stage::AwaitingCommit(end) => committed.filter(|committed| end <= committed).map(|_| MonoTime(0)),
        }
    }
}

impl Quorum {
    /// Starts a voter change. The outcome is reported by [`Effect::Changed`] with this `id`.
    pub fn change_voters(&mut self, id: u64, change: Change, now: Now, effects: &mut Vec<Effect>) {
        if let Err(refusal) = self.begin_change(id, change, now, effects) {
            effects.push(Effect::Changed(id, Err(refusal)));
        }
    }

    fn begin_change(
        &mut self,
        id: u64,
        change: Change,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        self.check_default_listener(&change)?;
        self.check_change_allowed()?;

        match change {
            Change::Add { voter, timeout_ms, waits } => self.begin_add(id, voter, timeout_ms, waits, now),
            Change::Remove(key) => self.begin_remove(id, key, now, effects),
            Change::Update(voter) => self.begin_update(id, voter, now, effects),
            Change::Upgrade { only_check } => {
                let voters = self.upgraded_voters()?;
                if only_check {
                    effects.push(Effect::Changed(id, Ok(())));
                } else {
                    self.append_voters(Some(id), voters, true, now, effects);
                }
                Ok(())
            }
        }
    }

    /// Starts to add a voter. Nothing is appended until the new voter has answered an ApiVersions request.
    fn begin_add(
        &mut self,
        id: u64,
        voter: Voter,
        timeout_ms: i64,
        waits: bool,
        now: Now,
    ) -> Result<(), Refusal> {
        check_level(self.history.kraft_version(), "adding")?;
        let voters = self.history.voters();
        if voters.get(voter.key.id).is_some() {
            return refuse(
                ErrorCode::DUPLICATE_VOTER,
                format!(
                    "The voter id for {} is already part of the set of voters {}.",
                    format_key(voter.key),
                    format_voters(voters)
                ),
            );
        }

        let deadline = now.mono.plus_ms(timeout_ms);
        self.set_pending(PendingChange {
            id: Some(id),
            stage: Stage::AwaitingApiVersions { voter, waits, in_flight: None, deadline },
        });
        Ok(())
    }

    /// Appends the voter set without the voter `key`. The last voter cannot be removed.
    fn begin_remove(
        &mut self,
        id: u64,
        key: ReplicaKey,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        check_level(self.history.kraft_version(), "removing")?;
        let voters = self.history.voters();
        if voters.get(key.id).is_none_or(|voter| voter.key != key) || voters.len() == 1 {
            return refuse(
                ErrorCode::VOTER_NOT_FOUND,
                format!(
                    "Cannot remove voter {} from the set of voters {}",
                    format_key(key),
                    format_voters(voters)
                ),
            );
        }

        let voters = voters.without(key.id);
        self.append_voters(Some(id), voters, false, now, effects);
        Ok(())
    }

    /// Records a voter's endpoints and `kraft.version` range. An unchanged voter succeeds without an append. `id`
    /// identifies the request in the `Effect::Changed` that reports the outcome.
    fn begin_update(
        &mut self,
        id: u64,
        voter: Voter,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        let level = self.history.kraft_version();
        let voters = self.history.voters();
        if !voters.contains(voter.key) {
            return refuse(
                ErrorCode::VOTER_NOT_FOUND,
                format!("{} is not in the voter set {voters}", voter.key),
            );
        }
        if voter.endpoints.is_empty() || !supports(&voter, level) {
            return refuse(
                ErrorCode::INVALID_REQUEST,
                format!("{} must have a listener and support kraft.version {level}", voter.key),
            );
        }

        if level == 0 {
            // Static voters are not in the log. Keep the update in memory for a later upgrade.
            if let Role::Leader(leader) = &mut self.role {
                leader.updated.insert(voter.key.id, voter);
            }
            effects.push(Effect::Changed(id, Ok(())));
        } else if voters.get(voter.key.id) == Some(&voter) {
            effects.push(Effect::Changed(id, Ok(())));
        } else {
            let voters = voters.with(voter);
            self.append_voters(Some(id), voters, false, now, effects);
        }
        Ok(())
    }

    /// Checks that an added or updated voter has the default controller listener.
    fn check_default_listener(&self, change: &Change) -> Result<(), Refusal> {
        let (Change::Add { voter, .. } | Change::Update(voter)) = change else { return Ok(()) };
        let listener = self.local.endpoints.first().map_or("", |endpoint| &endpoint.name);
        match voter.endpoints.iter().any(|endpoint| endpoint.name.eq_ignore_ascii_case(listener)) {
            true => Ok(()),
            false => refuse(
                ErrorCode::INVALID_REQUEST,
                format!("{} must have the default listener {listener}", format_key(voter.key)),
            ),
        }
    }

    /// Checks that this replica is the leader, has committed a record of its epoch, and has no pending or
    /// uncommitted voter change.
    fn check_change_allowed(&self) -> Result<(), Refusal> {
        let Role::Leader(leader) = &self.role else {
            return refuse(ErrorCode::NOT_LEADER_OR_FOLLOWER, "This node does not lead the metadata quorum");
        };
        if leader.pending.is_some() {
            return refuse(
                ErrorCode::REQUEST_TIMED_OUT,
                "Request timed out waiting for leader to handle previous voter change request",
            );
        }

        let Some(committed) = self.leader_high_watermark() else {
            return refuse(
                ErrorCode::REQUEST_TIMED_OUT,
                "Request timed out waiting for leader to establish HWM and fence previous voter changes",
            );
        };
        if let Some(latest) = self.history.voters_offset().filter(|offset| *offset >= committed) {
            return refuse(
                ErrorCode::REQUEST_TIMED_OUT,
                format!(
                    "Request timed out waiting for voters to commit the latest voter change at {latest} with HWM {committed}"
                ),
            );
        }
        Ok(())
    }

    /// Returns the voter set for `kraft.version` 1, with the directory ids reported by UpdateRaftVoter.
    fn upgraded_voters(&self) -> Result<VoterSet, Refusal> {
        let Role::Leader(leader) = &self.role else { unreachable!("only a leader changes the voters") };
        let voters = self.history.voters().iter().map(|voter| {
            let known = match voter.key.id == self.local.key.id {
                true => Some(&self.local),
                false => leader.updated.get(&voter.key.id),
            };
            known.filter(|known| supports(known, 1)).cloned().ok_or(voter.key.id)
        });
        let voters: Result<VoterSet, _> = voters.collect();
        voters.or_else(|id| {
            refuse(
                ErrorCode::INVALID_UPDATE_VERSION,
                format!("Invalid update version 1 for feature kraft.version. Voter {id} has not said that it supports it."),
            )
        })
    }

    /// Returns the ApiVersions request for a voter being added, if it has not been sent yet.
    pub(crate) fn next_api_versions_request(&mut self, number: u64) -> Option<(Endpoint, RaftRequest)> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let Some(PendingChange { stage: Stage::AwaitingApiVersions { voter, in_flight, .. }, .. }) =
            &mut leader.pending
        else {
            return None;
        };
        if in_flight.is_some() {
            return None;
        }
        *in_flight = Some(number);
        Some((voter.endpoints.first()?.clone(), RaftRequest::Versions))
    }

    /// Continues an AddRaftVoter with the response to request `number`. `levels` is the new voter's lowest and highest
    /// supported `kraft.version`, or `None` if the ApiVersions request failed. A response that no pending change
    /// awaits is ignored.
    pub(crate) fn on_api_versions_response(
        &mut self,
        number: u64,
        levels: Option<(i16, i16)>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(PendingChange { stage: Stage::AwaitingApiVersions { in_flight, .. }, .. }) = &leader.pending
        else {
            return;
        };
        if *in_flight != Some(number) {
            return;
        }

        let Some(PendingChange { id, stage: Stage::AwaitingApiVersions { mut voter, waits, .. } }) =
            leader.pending.take()
        else {
            unreachable!("the stage was just matched")
        };
        let id = id.expect("no response was sent yet");

        if let Err(refusal) = self.check_new_voter(&mut voter, levels, now) {
            return effects.push(Effect::Changed(id, Err(refusal)));
        }

        // Without `ack_when_committed`, the response goes out now and the commit is not reported.
        let voters = self.history.voters().with(voter);
        if !waits {
            effects.push(Effect::Changed(id, Ok(())));
        }
        self.append_voters(waits.then_some(id), voters, false, now, effects);
    }

    /// Checks that a new voter is reachable, supports the current `kraft.version` and has caught up. Stores
    /// `levels`, the range from the voter's ApiVersions response, in `voter`.
    fn check_new_voter(
        &self,
        voter: &mut Voter,
        levels: Option<(i16, i16)>,
        now: Now,
    ) -> Result<(), Refusal> {
        let Some(levels) = levels else {
            return refuse(
                ErrorCode::REQUEST_TIMED_OUT,
                format!("New voter {} is not ready to receive requests", format_key(voter.key)),
            );
        };

        voter.kraft_versions = levels;
        let level = self.history.kraft_version();
        if !supports(voter, level) {
            return refuse(
                ErrorCode::INVALID_REQUEST,
                format!(
                    "Aborted add voter operation for {} since the kraft.version range [min_version:{}, \
                     max_version:{}] doesn't support the finalized version {level}",
                    format_key(voter.key),
                    levels.0,
                    levels.1
                ),
            );
        }

        self.check_caught_up(voter, now)
    }

    /// Checks that a new voter has caught up. A lagging voter could stall commits.
    fn check_caught_up(&self, voter: &Voter, now: Now) -> Result<(), Refusal> {
        let Role::Leader(leader) = &self.role else { unreachable!("only a leader adds voters") };
        let progress = leader.replicas.get(&voter.key);
        let caught_up = progress.and_then(|progress| progress.caught_up);
        match caught_up.is_some_and(|at| at.plus_ms(CAUGHT_UP_MS) > now.wall) {
            true => Ok(()),
            false => refuse(
                ErrorCode::REQUEST_TIMED_OUT,
                format!(
                    "Aborted add voter operation for {} since it is lagging behind",
                    format_key(voter.key)
                ),
            ),
        }
    }

    /// Appends a `VotersRecord`. The new voter set takes effect at once, before it is committed. `id` is the request
    /// that gets its response at the commit, if any. With `is_upgrade`, the batch first raises `kraft.version` to 1.
    fn append_voters(
        &mut self,
        id: Option<u64>,
        voters: VoterSet,
        is_upgrade: bool,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        assert!(
            matches!(&self.role, Role::Leader(leader) if leader.pending.is_none()),
            "only the leader changes the voter set, one change at a time"
        );

        let base = self.log_end;
        let mut records = Vec::new();
        if is_upgrade {
            let record = KRaftVersionRecord { version: 0, kraft_version: 1, ..Default::default() };
            records.push(ControlRecord::KRaftVersion(record));
            self.history.set_kraft_version(base, 1);
        }
        records.push(ControlRecord::Voters(voters.to_record()));
        self.history.set_voters(base.plus(records.len() as i64 - 1), voters);

        self.log_end = base.plus(records.len() as i64);
        self.last_epoch = self.epoch();
        let batch = control_batch(base, self.epoch(), now.wall, &records);
        effects.push(Effect::Append { base, end: self.log_end, batch });
        self.await_commit(id);

        // A new voter must learn of this leader, and a leader that was the sole voter must start to check the quorum.
        let others: Vec<_> = self.other_voters().collect();
        let check_quorum_at = self.check_quorum_at(now);
        if let Role::Leader(leader) = &mut self.role {
            leader.check_quorum_at = check_quorum_at;
            for voter_id in others {
                leader.begin_epoch_round.resend(voter_id, now);
            }
        }
    }

    /// Marks a change as pending until the current log end offset is committed.
    pub(crate) fn await_commit(&mut self, id: Option<u64>) {
        self.set_pending(PendingChange { id, stage: Stage::AwaitingCommit(self.log_end) });
    }

    fn set_pending(&mut self, pending: PendingChange) {
        let Role::Leader(leader) = &mut self.role else { unreachable!("only a leader changes the voters") };
        leader.pending = Some(pending);
    }

    /// Completes the pending change if it is committed or has timed out. A leader that removed itself then
    /// resigns.
    pub(crate) fn complete_change(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let committed = self.high_watermark();
        let Role::Leader(leader) = &mut self.role else { return };
        let is_done = |pending: &mut PendingChange| match &pending.stage {
            Stage::AwaitingCommit(end) => committed.is_some_and(|committed| *end <= committed),
            Stage::AwaitingApiVersions { deadline, .. } => *deadline <= now.mono,
        };
        let Some(PendingChange { id, stage }) = leader.pending.take_if(is_done) else { return };

        let outcome = match stage {
            Stage::AwaitingCommit(_) => Ok(()),
            Stage::AwaitingApiVersions { .. } => {
                refuse(ErrorCode::REQUEST_TIMED_OUT, "New voter is not ready to receive requests")
            }
        };

        effects.extend(id.map(|id| Effect::Changed(id, outcome)));
        if !self.is_voter() {
            self.resign(now, effects);
        }
    }

    /// Fails the pending change with NOT_LEADER_OR_FOLLOWER when leadership is lost.
    pub(crate) fn abort_change(&mut self, effects: &mut Vec<Effect>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(PendingChange { id: Some(id), .. }) = leader.pending.take() {
            let refused = refuse(
                ErrorCode::NOT_LEADER_OR_FOLLOWER,
                "This node does not lead the metadata quorum any more",
            );
            effects.push(Effect::Changed(id, refused));
        }
    }
}

/// Formats a replica key as Kafka's error messages do.
fn format_key(key: ReplicaKey) -> String {
    format!("ReplicaKey(id={}, directoryId={})", key.id, key.directory)
}

fn format_voters(voters: &VoterSet) -> String {
    let keys: Vec<_> = voters.iter().map(|voter| format_key(voter.key)).collect();
    format!("[{}]", keys.join(", "))
}

fn supports(voter: &Voter, level: i16) -> bool {
    (voter.kraft_versions.0..=voter.kraft_versions.1).contains(&level)
}

/// Rejects adding or removing a voter while the voters are static. `what` names the operation in the error message.
fn check_level(level: i16, what: &str) -> Result<(), Refusal> {
    match level {
        0 => refuse(
            ErrorCode::UNSUPPORTED_VERSION,
            format!("Cluster doesn't support {what} voter because the kraft.version feature is 0"),
        ),
        _ => Ok(()),
    }
}

/// Requests that a follower sends about its own membership.
impl Quorum {
    /// Returns the membership request that is due: UpdateRaftVoter from a voter, or AddRaftVoter or
    /// RemoveRaftVoter from an observer with `controller.quorum.auto.join.enable`.
    pub(crate) fn next_membership_request(
        &mut self,
        number: u64,
        now: Now,
    ) -> Option<(Endpoint, RaftRequest)> {
        let request = self.needed_membership_request()?;
        let fetch_ms = self.timing.fetch_ms;
        let Role::Follower(follower) = &mut self.role else { return None };
        if follower.membership_request_at > now.mono {
            return None;
        }
        follower.membership_request_at = now.mono.plus_ms(fetch_ms);
        follower.membership_request = Some(number);
        Some((follower.endpoint.clone(), request))
    }

    /// Returns when the next membership request is due, if one is needed.
    pub(crate) fn membership_request_at(&self) -> Option<MonoTime> {
        let Role::Follower(follower) = &self.role else { return None };
        self.needed_membership_request().map(|_| follower.membership_request_at)
    }

    /// Returns the request that would bring this replica's entry in the voter set up to date, if any is needed.
    fn needed_membership_request(&self) -> Option<RaftRequest> {
        let Role::Follower(follower) = &self.role else { return None };
        if !self.is_controller || self.is_stopping || !follower.has_live_leader {
            return None;
        }

        let (voters, level) = (self.history.voters(), self.history.kraft_version());
        let may_auto_join = self.auto_join && level > 0;
        match voters.get(self.local.key.id) {
            Some(voter) if voter.key.is_same(self.local.key) => {
                let needs_update =
                    if level == 0 { !follower.is_update_acknowledged } else { *voter != self.local };
                needs_update
                    .then(|| RaftRequest::UpdateVoter { epoch: self.epoch(), voter: self.local.clone() })
            }
            // Same node id but another directory id: the disk was replaced. Remove the old voter first.
            Some(voter) => may_auto_join.then_some(RaftRequest::RemoveVoter(voter.key)),
            None => may_auto_join.then(|| RaftRequest::AddVoter(self.local.clone())),
        }
    }

    /// Handles the leader's response to a membership request.
    pub(crate) fn on_membership_response(&mut self, number: u64, code: ErrorCode) {
        if let Role::Follower(follower) = &mut self.role
            && follower
                .membership_request
                .take_if(|membership_request| *membership_request == number)
                .is_some()
        {
            follower.is_update_acknowledged = code == ErrorCode::NONE;
        }
    }
}
