//! The leader role: appends the LeaderChange record, sends BeginQuorumEpoch, and advances the high watermark
//! to the offset that a majority has fsynced.
//!
//! Invariants:
//! - A new leader does not advance the high watermark until a majority has fsynced a record of its own epoch.
//!   Records of older epochs commit only together with that record (Raft, section 5.4.2). Tested by
//!   `a_later_start_writes_the_voters_only_when_they_changed`.
//! - Check quorum: the leader resigns if the voters that fetched in the last 1.5 fetch timeouts are not a
//!   majority, so that clients do not wait for records that cannot be committed. The leader counts itself if it
//!   is a voter, and checks four times per fetch timeout. The election counts as a fetch by every voter, to give
//!   the voters time to find the new leader. Tested by `a_leader_resigns_when_a_majority_stops_fetching`.

use std::collections::BTreeMap;

use base::ids::{DirectoryId, NodeId, Offset};
use base::time::{MonoTime, Now, WallTime};
use protocol::records::kraft_version_record::KRaftVersionRecord;
use protocol::records::leader_change_message::{self, LeaderChangeMessage};

use super::Role;
use crate::control_records::{ControlRecord, control_batch};
use crate::node::{Effect, Quorum};
use crate::request_round::RequestRound;
use crate::voter_changes::PendingChange;
use crate::voters::{ReplicaKey, Voter, VoterSet};

/// The leader forgets the progress of a replica that has not fetched for this long, in ms. This is Kafka's observer
/// session timeout.
const REPLICA_EXPIRY_MS: i64 = 300_000;

/// The state of the leader.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    /// The offset of the epoch's first record.
    pub(crate) epoch_start: Offset,
    /// The replication progress of the other voters and of observers.
    pub(crate) replicas: BTreeMap<ReplicaKey, Progress>,
    /// The BeginQuorumEpoch requests to the other voters.
    pub(crate) begin_epoch_round: RequestRound,
    /// When `check_quorum` next runs; `None` if there is no other voter.
    pub(crate) check_quorum_at: Option<MonoTime>,
    /// The voter change in progress.
    pub(crate) pending: Option<PendingChange>,
    /// The UpdateRaftVoter data received at `kraft.version` 0, kept for an upgrade.
    pub(crate) updated: BTreeMap<NodeId, Voter>,
    elected_at: MonoTime,
}

/// A replica's replication progress, taken from its Fetch requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    /// The match offset: below this offset the replica's log equals the leader's, and on a voter is fsynced. `None` if
    /// the last fetch offset was not valid in the leader's log.
    pub(crate) end: Option<Offset>,
    /// The time of the replica's last fetch.
    pub(crate) last_fetch: Now,
    /// The last time at which the replica was caught up with the leader's log end offset.
    pub(crate) caught_up: Option<WallTime>,
    /// The leader's log end offset at the last fetch.
    log_end: Offset,
}

impl Leader {
    /// Returns a voter's progress. If the voter's directory id is unknown and several directories of that node have
    /// fetched, the most recent fetch counts.
    pub(crate) fn progress_of(&self, voter: &Voter) -> Option<&Progress> {
        let first = ReplicaKey::new(voter.key.id, DirectoryId::default());
        let same = self.replicas.range(first..).take_while(|(key, _)| key.id == voter.key.id);
        let same = same.filter(|(key, _)| key.is_same(voter.key)).map(|(_, progress)| progress);
        same.max_by_key(|progress| progress.last_fetch.mono)
    }

    /// Returns the other voters by descending match offset.
    pub(crate) fn successors(&self, voters: &VoterSet, local: ReplicaKey) -> Vec<ReplicaKey> {
        let others = voters.iter().filter(|voter| voter.key.id != local.id);
        let mut others: Vec<_> = others
            .map(|voter| (self.progress_of(voter).and_then(|progress| progress.end), voter.key))
            .collect();
        others.sort_by_key(|(end, _)| std::cmp::Reverse(*end));
        others.into_iter().map(|(_, key)| key).collect()
    }

    /// Returns the latest time since which a majority has fetched, or `None` if the leader alone is a
    /// majority.
    fn last_majority_fetch(&self, voters: &VoterSet, local: NodeId) -> Option<MonoTime> {
        let others = voters.iter().filter(|voter| voter.key.id != local);
        let mut last_fetch: Vec<MonoTime> = others
            .map(|voter| {
                self.progress_of(voter)
                    .map_or(self.elected_at, |progress| progress.last_fetch.mono.max(self.elected_at))
            })
            .collect();
        last_fetch.sort_unstable_by(|left, right| right.cmp(left));

        // A leader that has removed itself from the voter set does not count toward the majority.
        let is_leader_removed = last_fetch.len() == voters.len();
        let needed = voters.len() / 2 + usize::from(is_leader_removed);
        needed.checked_sub(1).and_then(|last| last_fetch.get(last).copied())
    }
}

impl Quorum {
    /// Becomes the leader after winning an election.
    pub(crate) fn become_leader(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Role::Candidate(candidate) = &self.role else { unreachable!("only a candidate is elected") };
        let granting: Vec<_> =
            [self.local.key.id].into_iter().chain(candidate.round.voters_with_result(true)).collect();
        assert!(self.is_elected_by(granting.len() - 1), "a leader has the votes of a majority");

        // The vote need not be kept, because a replica that knows the leader of its epoch grants no other vote in that
        // epoch.
        self.state.leader_id = Some(self.local.key.id);
        self.state.voted = None;

        // `elections` counts the consecutive elections that this replica has not won.
        self.elections = 0;
        effects.push(self.persist_state());

        let leader = Leader {
            epoch_start: self.log_end,
            replicas: BTreeMap::new(),
            begin_epoch_round: RequestRound::new(self.other_voters(), now),
            check_quorum_at: self.check_quorum_at(now),
            pending: None,
            updated: BTreeMap::new(),
            elected_at: now.mono,
        };
        self.transition_to(Role::Leader(leader), now, effects);

        effects.push(self.append_epoch_start(&granting, now));

        // A voter whose removal is not yet committed can be elected. Marking the removal as pending makes this leader
        // resign once the removal commits. `None` means that no request awaits the outcome.
        if !self.is_voter() {
            self.await_commit(None);
        }
        effects.push(Effect::Elected(self.epoch()));
    }

    /// Returns the effect that appends the epoch's first control batch. With `kraft.version` 1 the log must hold the
    /// voter set. So the batch includes the voter set if that is only in the bootstrap snapshot, or if this voter's
    /// entry has changed.
    fn append_epoch_start(&mut self, granting: &[NodeId], now: Now) -> Effect {
        assert!(self.is_leader(), "only the leader appends");
        let voter = |id: NodeId| leader_change_message::Voter { voter_id: id.0, ..Default::default() };
        let mut records = vec![ControlRecord::LeaderChange(LeaderChangeMessage {
            version: 0,
            leader_id: self.local.key.id.0,
            voters: self.history.voters().iter().map(|member| voter(member.key.id)).collect(),
            granting_voters: granting.iter().map(|id| voter(*id)).collect(),
            ..Default::default()
        })];

        let base = self.log_end;
        let level = self.history.kraft_version();
        let in_log = self.history.voters_offset().is_some_and(|offset| offset >= Offset::ZERO);
        let voters = self.history.voters().with(self.local.clone());
        if level > 0 && self.is_voter() && (!in_log || voters != *self.history.voters()) {
            let version = KRaftVersionRecord { version: 0, kraft_version: level, ..Default::default() };
            records.push(ControlRecord::KRaftVersion(version));
            records.push(ControlRecord::Voters(voters.to_record()));
            self.history.set_kraft_version(base.plus(1), level);
            self.history.set_voters(base.plus(2), voters);
        }

        self.log_end = base.plus(records.len() as i64);
        self.last_epoch = self.epoch();
        let batch = control_batch(base, self.epoch(), now.wall, &records);
        Effect::Append { base, end: self.log_end, batch }
    }

    /// Records a fetch by replica `key`, which may advance the high watermark. `end` is the validated fetch
    /// offset, or `None` if the replica's log diverges or it needs a snapshot.
    pub fn on_fetch_from(
        &mut self,
        key: ReplicaKey,
        end: Option<Offset>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) {
        let log_end = self.log_end;
        let Role::Leader(leader) = &mut self.role else { return };
        if key.id == self.local.key.id {
            return;
        }

        // If the replica has reached the offset at which this log ended during the replica's previous fetch,
        // the replica counts as caught up at the time of that fetch.
        let previous = leader.replicas.get(&key).copied();
        let caught_up_time = |end: Offset| match previous {
            _ if end >= log_end => Some(now.wall),
            Some(previous) if end >= previous.log_end => Some(previous.last_fetch.wall),
            _ => None,
        };
        let caught_up =
            end.and_then(caught_up_time).or_else(|| previous.and_then(|previous| previous.caught_up));

        leader.replicas.insert(key, Progress { end, last_fetch: now, caught_up, log_end });
        self.advance_high_watermark(effects);
    }

    /// Returns the high watermark of a leader that has committed a record of its epoch. Before that, an earlier leader
    /// may have committed more than this leader knows, so a replica that had reached the known high watermark might
    /// not be up to date.
    pub fn leader_high_watermark(&self) -> Option<Offset> {
        let Role::Leader(leader) = &self.role else { return None };
        self.high_watermark().filter(|offset| *offset > leader.epoch_start)
    }

    /// Raises a leader's high watermark to the offset that a majority of the voters has fsynced.
    pub(crate) fn advance_high_watermark(&mut self, effects: &mut Vec<Effect>) {
        let Role::Leader(leader) = &self.role else { return };
        let durable = |voter: &Voter| match voter.key.id == self.local.key.id {
            true => Some(self.durable_end),
            false => leader.progress_of(voter).and_then(|progress| progress.end),
        };
        let majority = self.history.voters().majority_offset(durable);
        // Records of older epochs commit only together with the first record of this epoch.
        let Some(majority) = majority.filter(|offset| *offset > leader.epoch_start) else { return };
        if self.high_watermark().is_none_or(|known| known < majority) {
            self.raise_high_watermark(majority);
            effects.push(Effect::HighWatermark(majority));
        }
    }

    /// Resigns if a majority has stopped fetching. Otherwise resends BeginQuorumEpoch to each voter that has
    /// not fetched recently, and drops expired replicas.
    pub(crate) fn check_quorum(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let check_quorum_at = self.check_quorum_at(now);
        let voters = self.history.voters();
        let Role::Leader(leader) = &mut self.role else { return };

        let last_fetch = leader.last_majority_fetch(voters, self.local.key.id);
        if last_fetch.is_some_and(|last_fetch| last_fetch.plus_ms(self.timing.fetch_ms * 3 / 2) <= now.mono) {
            tracing::warn!(
                "no fetch from a majority of the voters: resigning as the leader of the metadata quorum"
            );
            return self.resign(now, effects);
        }

        for voter in voters.iter().filter(|voter| voter.key.id != self.local.key.id) {
            let last_fetch = leader.progress_of(voter).map(|progress| progress.last_fetch.mono);
            if last_fetch.is_none_or(|last_fetch| last_fetch.plus_ms(self.timing.fetch_ms / 2) <= now.mono) {
                leader.begin_epoch_round.resend(voter.key.id, now);
            }
        }

        leader.replicas.retain(|_, progress| progress.last_fetch.mono.plus_ms(REPLICA_EXPIRY_MS) > now.mono);
        leader.check_quorum_at = check_quorum_at;
    }

    /// Returns when `check_quorum` should run next, or `None` if there is no other voter.
    pub(crate) fn check_quorum_at(&self, now: Now) -> Option<MonoTime> {
        let has_other_voters = self.other_voters().next().is_some();
        has_other_voters.then(|| now.mono.plus_ms(self.timing.fetch_ms / 4))
    }
}
