//! The follower role: sends Fetch and FetchSnapshot requests, and handles their responses.
//!
//! ```text
//!  Fetch ─┬─► batches ─► append, fsync ─────────────────────► Fetch …
//!         ├─► diverging epoch ─► truncate ──────────────────► Fetch …
//!         └─► snapshot id ─► FetchSnapshot … ─► install ────► Fetch …
//! ```
//! Invariants:
//! - At most one Fetch or FetchSnapshot is awaited, so its response applies to the log end offset for which it
//!   was requested. Asserted in `next_fetch`. A role change abandons the request: a late response can still
//!   update the leader and the epoch, but its records, diverging epoch or snapshot are ignored.
//! - A node with the controller role fetches only when its whole log is fsynced, because the leader counts a
//!   voter's fetch offset toward the high watermark. A broker-only node does not wait. Asserted in
//!   `next_fetch`.
//! - A diverging epoch that ends below this replica's high watermark is a fatal error and causes no
//!   truncation, because the leader then lacks committed records. `node::simulation_tests` checks that
//!   committed records are kept, not the error.
//!
//! That check is not sufficient: the high watermark is unknown after a restart, the truncation offset can be
//! lower than the end of the diverging epoch, and a snapshot also replaces the log. The caller therefore
//! checks each [`Effect::Truncate`] and [`Effect::InstallSnapshot`] against its own high watermark, which it also
//! stores on disk (`check_keeps_committed` in the `metadata` crate).

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};

use super::Role;
use crate::error::Error;
use crate::fetch_messages::{Leadership, Payload, RaftRequest, RaftResponse};
use crate::node::{Effect, Quorum};
use crate::snapshot::SnapshotId;
use crate::voters::Endpoint;

/// The backoff after the first failed fetch, in ms. Each further failure doubles the backoff.
const BACKOFF_MS: i64 = 20;
/// The maximum fetch backoff, in ms.
const BACKOFF_MS_MAX: i64 = 1_000;
/// The size of the largest snapshot that is fetched. A node would not have the memory for a larger metadata image.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
/// When the leader is known to be down, the fetch timeout is cut to a random delay below this, in ms. The
/// jitter makes split votes rare.
const LEADER_DOWN_JITTER_MS: i64 = 50;

/// The state of a follower.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// The leader's endpoint.
    pub(crate) endpoint: Endpoint,
    /// When the fetch timeout expires. A voter then starts a pre-vote.
    pub(crate) fetch_deadline: MonoTime,
    /// Whether a fetch has succeeded in this role, and the leader has not been found down or resigned since. While
    /// this is true, the replica rejects pre-votes.
    pub(crate) has_live_leader: bool,
    /// The earliest time for the next AddRaftVoter, RemoveRaftVoter or UpdateRaftVoter request about this
    /// replica (see `next_membership_request`).
    pub(crate) membership_request_at: MonoTime,
    /// The number of the membership request that is in flight.
    pub(crate) membership_request: Option<u64>,
    /// Whether the leader accepted the last membership request.
    pub(crate) is_update_acknowledged: bool,
}

/// The fetch state of a follower or an unattached replica.
#[derive(Debug, Default)]
pub(crate) struct FetchState {
    /// The number of the fetch in flight.
    in_flight: Option<u64>,
    /// Consecutive failed fetches.
    failures: u32,
    /// The earliest time for the next fetch.
    next_at: MonoTime,
    /// The round-robin position for leader discovery.
    next_server: usize,
    /// The snapshot being fetched, and the bytes received so far.
    snapshot: Option<(SnapshotId, Vec<u8>)>,
}

impl FetchState {
    /// Records a failed fetch and backs off.
    fn fail(&mut self, now: Now) {
        let backoff_ms = BACKOFF_MS.saturating_mul(1 << self.failures.min(10)).min(BACKOFF_MS_MAX);
        self.failures += 1;
        self.next_at = now.mono.plus_ms(backoff_ms);
    }

    /// Resets the state on a role change, which abandons the fetch in flight.
    pub(crate) fn reset(&mut self, now: Now) {
        *self = Self { next_server: self.next_server, next_at: now.mono, ..Self::default() };
    }

    /// Returns whether the next fetch of a follower goes to the leader. After failures, fetches alternate between
    /// the leader and leader discovery.
    pub(crate) fn is_leaders_turn(&self) -> bool {
        self.failures.is_multiple_of(2)
    }

    /// Returns the index of the next of `count` servers to ask for the leader, or `None` if there is no server.
    pub(crate) fn next_server(&mut self, count: usize) -> Option<usize> {
        let index = self.next_server.checked_rem(count);
        self.next_server = self.next_server.wrapping_add(1);
        index
    }

    /// Returns whether request `number` is the fetch in flight, and if so marks it complete.
    pub(crate) fn take(&mut self, number: u64) -> bool {
        self.in_flight.take_if(|in_flight| *in_flight == number).is_some()
    }
}

impl Quorum {
    /// Becomes a follower of the current epoch's leader at `endpoint`.
    pub(crate) fn become_follower(&mut self, endpoint: Endpoint, now: Now, effects: &mut Vec<Effect>) {
        let fetch_deadline = now.mono.plus_ms(self.timing.fetch_ms);
        self.elections = 0;
        let role = Follower {
            endpoint,
            fetch_deadline,
            has_live_leader: false,
            membership_request_at: now.mono,
            membership_request: None,
            is_update_acknowledged: false,
        };
        self.transition_to(Role::Follower(role), now, effects);
    }

    /// Returns the Fetch or FetchSnapshot request that is due, and its destination.
    pub(crate) fn next_fetch(&mut self, now: Now) -> Option<(Endpoint, RaftRequest)> {
        if self.fetch_at()? > now.mono {
            return None;
        }
        let server = self.fetch_destination()?;

        assert!(self.fetch_state.in_flight.is_none(), "at most one fetch is in flight");
        assert!(
            !self.is_controller || self.durable_end >= self.log_end,
            "a controller's fetch offset is fsynced"
        );
        self.fetch_state.in_flight = Some(self.last_request);

        let epoch = self.epoch();
        let request = match &self.fetch_state.snapshot {
            Some((id, bytes)) => RaftRequest::Snapshot { epoch, id: *id, position: bytes.len() as u64 },
            None => RaftRequest::Fetch {
                epoch,
                offset: self.log_end,
                last_epoch: self.last_epoch,
                high_watermark: self.high_watermark(),
            },
        };
        Some((server, request))
    }

    /// Returns when the next fetch is due. Returns `None` in a role that does not fetch, while a fetch is in
    /// flight, and while a controller waits for an fsync.
    pub(crate) fn fetch_at(&self) -> Option<MonoTime> {
        let follows = matches!(self.role, Role::Unattached(_) | Role::Follower(_));
        let may_fetch = !self.is_controller || self.durable_end >= self.log_end;
        (follows && may_fetch && self.fetch_state.in_flight.is_none()).then_some(self.fetch_state.next_at)
    }

    /// Handles a fetch that got no response. `is_down` means that the peer's process is known to be down.
    pub(crate) fn on_fetch_failure(&mut self, is_down: bool, now: Now) {
        let sent_to_leader = self.fetch_state.is_leaders_turn();
        self.fetch_state.fail(now);
        if is_down && sent_to_leader {
            self.on_leader_down(now);
        }
    }

    /// Shortens the fetch timeout, because the leader is known to be down or to have resigned.
    fn on_leader_down(&mut self, now: Now) {
        let wait_ms = self.rng.below(LEADER_DOWN_JITTER_MS);
        if let Role::Follower(follower) = &mut self.role {
            follower.has_live_leader = false;
            follower.fetch_deadline = follower.fetch_deadline.min(now.mono.plus_ms(wait_ms));
        }
    }

    /// Handles the response to the Fetch or FetchSnapshot request in flight.
    pub(crate) fn on_fetch_response(
        &mut self,
        response: RaftResponse,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        if response.leadership.code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return Err(Error::Voters(
                "the controllers belong to another cluster: its id is not the one in this node's meta.properties"
                    .to_owned(),
            ));
        }

        // A new epoch or leader changes the role, which resets the fetch state, so the payload is then dropped. After
        // failures, fetches alternate between the leader and leader discovery, so this one need not have gone to the
        // leader.
        let sent_to_leader = self.fetch_state.is_leaders_turn();
        if self.update_leader_and_epoch(&response.leadership, now, effects) {
            return Ok(());
        }

        if response.leadership.code != ErrorCode::NONE {
            // The snapshot may have been replaced by a newer snapshot, whose id the next Fetch response gives.
            self.fetch_state.snapshot = None;
            self.fetch_state.fail(now);
            let resigned = response.leadership.code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && response.leadership.epoch == self.epoch();
            if resigned && sent_to_leader {
                // The fetch timeout is shortened, because the leader is known to be gone.
                self.on_leader_down(now);
            }
            return Ok(());
        }

        self.fetch_state.failures = 0;
        self.fetch_state.next_at = now.mono;
        if let Role::Follower(follower) = &mut self.role {
            follower.has_live_leader = true;
            follower.fetch_deadline = now.mono.plus_ms(self.timing.fetch_ms);
        }

        match response.content {
            // These payloads carry nothing for a fetch.
            Payload::Nothing | Payload::Vote(_) | Payload::Versions(_) => {}
            Payload::Batches { bytes, high_watermark } => {
                if !bytes.is_empty() {
                    effects.push(Effect::Replicate(bytes));
                }
                effects.extend(high_watermark.map(Effect::Follow));
            }
            Payload::Diverges { epoch, end } => {
                if self.high_watermark().is_some_and(|committed| end < committed) {
                    return Err(Error::Voters(format!(
                        "the leader's log ends epoch {epoch} at {end}, but {} was committed here",
                        self.high_watermark().unwrap_or_default()
                    )));
                }
                effects.push(Effect::Truncate { epoch, end });
            }
            Payload::FetchSnapshot(id) => self.fetch_state.snapshot = Some((id, Vec::new())),
            Payload::SnapshotChunk { id, size, position, bytes } => {
                self.on_snapshot_chunk(id, size, position, &bytes, effects)
            }
        }
        Ok(())
    }

    /// Adds a chunk to the snapshot being fetched, and has the caller install the snapshot once all `size` bytes are
    /// there.
    fn on_snapshot_chunk(
        &mut self,
        id: SnapshotId,
        size: u64,
        position: u64,
        chunk: &[u8],
        effects: &mut Vec<Effect>,
    ) {
        let Some((wanted, bytes)) = &mut self.fetch_state.snapshot else { return };
        let is_next_chunk = *wanted == id && position == bytes.len() as u64 && size <= SNAPSHOT_BYTES_MAX;
        if !is_next_chunk || chunk.is_empty() {
            // Abandon the download. The next Fetch response gives the id of the current snapshot.
            self.fetch_state.snapshot = None;
            return;
        }

        bytes.extend_from_slice(chunk);
        if bytes.len() as u64 >= size {
            let (id, bytes) = self.fetch_state.snapshot.take().expect("it was there");
            effects.push(Effect::InstallSnapshot(id, bytes));
        }
    }

    /// Applies the epoch and leader reported by a peer. Returns `true` if the report changes the state: the epoch is
    /// higher, or a leader is discovered in the current epoch.
    pub(crate) fn update_leader_and_epoch(
        &mut self,
        reported: &Leadership,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if reported.epoch < self.epoch() || reported.epoch < LeaderEpoch(0) {
            return false;
        }

        // Ignore a peer that names this replica as the leader, because only winning an election makes a leader.
        let leader = reported.leader.filter(|leader| *leader != self.local.key.id);
        let endpoint = leader.and_then(|id| self.endpoint_of(id, reported.endpoint.as_ref()));
        if reported.epoch > self.epoch() {
            self.advance_epoch(reported.epoch, leader, now, effects);
        } else {
            let is_discovering = match &self.role {
                // After a restart `quorum-state` may name a leader whose endpoint only the response gives.
                Role::Unattached(_) => endpoint.is_some() || self.leader().is_none(),
                Role::Prospective(_) | Role::Candidate(_) => self.leader().is_none(),
                Role::Follower(_) | Role::Leader(_) | Role::Resigned(_) => false,
            };
            if !is_discovering || leader.is_none() {
                return false;
            }
            if self.leader().is_none() {
                self.state.leader_id = leader;
                effects.push(self.persist_state());
            }
        }

        if let Some(endpoint) = endpoint {
            self.become_follower(endpoint, now, effects);
        }
        true
    }

    /// Returns the leader's endpoint as the peer reported it, or else from the voter set.
    pub(crate) fn endpoint_of(
        &self,
        leader: base::ids::NodeId,
        reported: Option<&Endpoint>,
    ) -> Option<Endpoint> {
        let voter = self.history().voters().get(leader);
        reported.cloned().or_else(|| voter?.endpoints.first().cloned())
    }

    /// Returns the leader's endpoint while this replica is a follower.
    pub fn leader_endpoint(&self) -> Option<&Endpoint> {
        match &self.role {
            Role::Follower(follower) => Some(&follower.endpoint),
            _ => None,
        }
    }

    /// Records a follower's log end offset and last epoch after an append, a truncation or a snapshot.
    pub fn on_log_replicated(&mut self, log_end: Offset, last_epoch: LeaderEpoch) {
        assert!(!self.is_leader(), "a leader does not replicate from another node");
        self.log_end = log_end;
        self.last_epoch = last_epoch;
        self.durable_end = self.durable_end.min(log_end);
        self.history.truncate_to(log_end);
    }

    /// Advances the high watermark to the leader's `offset`, capped at the local log end offset. Returns the
    /// new high watermark if it advanced.
    pub fn follow_high_watermark(&mut self, offset: Offset) -> Option<Offset> {
        let offset = offset.min(self.log_end);
        if self.high_watermark().is_some_and(|known| offset <= known) {
            return None;
        }
        self.raise_high_watermark(offset);
        Some(offset)
    }
}
