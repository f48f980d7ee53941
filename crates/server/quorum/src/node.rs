//! One replica's part in the quorum: its role, its epoch, and what is committed.
//!
//! ```text
//!              nobody leads              most would vote             a majority has
//!  Unattached ─────────────► Prospective ──────────────► Candidate ────────────────► Leader
//!     ▲   │                       ▲       epoch + 1                                    │ a majority is silent, or it is
//!     │   └─ told of a leader ─► Follower  silent leader                               ▼ about to stop
//!     └───────────────────── a later epoch, from any of them ◄───────────────────── Resigned
//! ```
//! Each role has a file (`role`); who votes for whom stands in `vote`. Invariants: an epoch or vote is written down and durable
//! before anything is done under it; the epoch only grows; the high watermark never falls, and counts every log only as far as it
//! is durable (Apache counts a leader's log end before its own sync, so that a quorum of one can lose what it has acknowledged).
//!
//! How to drive it: [`Quorum::start`] once; then [`Quorum::tick`] at [`Quorum::next_timeout`], [`Quorum::next_question`] until
//! there is none, and every answer to [`Quorum::on_answer`] or [`Quorum::on_silence`]. Effects are carried out in their order
//! before anything else is asked of the value.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use bytes::Bytes;

use crate::chance::Chance;
use crate::control::ControlRecord;
use crate::error::Error;
use crate::fetch::{Answer, Leadership, Payload, Question};
use crate::role::{Candidate, Follower, Prospective, Questions, Role, Unattached};
use crate::snapshot::SnapshotId;
use crate::state_file::StateFile;
use crate::vote::Ballot;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

/// After a start a voter soon asks whether it would be elected: who leads is not disturbed by that.
const START_MS: i64 = 100;
/// The pause after a first election that nobody won; each further one may double it.
const BACKOFF_MS: i64 = 50;

/// What a replica is told about itself.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This replica as it wants to be known: key, endpoints and range of `kraft.version`.
    pub local: Voter,
    /// `controller.quorum.bootstrap.servers`: who knows the leader when nobody else is known.
    pub servers: Vec<Endpoint>,
    /// Whether this replica may vote: a broker alone only follows.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: a controller that is no voter adds itself.
    pub auto_join: bool,
    /// How long it waits.
    pub timing: Timing,
    /// What it draws comes of this: no two replicas should have the same.
    pub seed: u64,
}

/// How long a replica waits.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// `controller.quorum.election.timeout.ms`: for votes, and up to twice as long.
    pub election_ms: i64,
    /// `controller.quorum.fetch.timeout.ms`: for a leader that does not answer.
    pub fetch_ms: i64,
    /// `controller.quorum.election.backoff.max.ms`: between two elections at most.
    pub backoff_ms_max: i64,
}

/// Kafka's.
impl Default for Timing {
    fn default() -> Self {
        Self { election_ms: 1_000, fetch_ms: 2_000, backoff_ms_max: 1_000 }
    }
}

/// What was found on disk.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The state file; `None` if there is none.
    pub state: Option<StateFile>,
    /// Levels and voters that snapshot and log say.
    pub history: VoterHistory,
    /// One past the last record of the log.
    pub log_end: Offset,
    /// The epoch of the log's last batch, or of the snapshot when the log is empty.
    pub last_epoch: LeaderEpoch,
}

/// What the caller must do, in this order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Make this the state file's text; it must be durable before the next effect is looked at.
    WriteState(String),
    /// Append this control batch, which begins at `base` and ends before `end`.
    Append {
        /// The offset of its first record.
        base: Offset,
        /// One past its last record.
        end: Offset,
        /// The batch.
        batch: Bytes,
    },
    /// This replica leads in this epoch: records may be appended from the end of the control batch on.
    Elected(LeaderEpoch),
    /// This replica does not lead any more: what it appended and did not see committed may stay or go.
    Resigned,
    /// What came of the change of voters with this number.
    Changed(u64, Result<(), Refusal>),
    /// Everything below this offset is committed.
    HighWatermark(Offset),
    /// Append these batches of the leader, and say where the log ends then ([`Quorum::followed`]).
    Replicate(Bytes),
    /// The leader's high watermark, for [`Quorum::follow_to`] once the batches before it are in the log.
    Follow(Offset),
    /// Cut the log where it and the leader's part: in the leader's the epoch ends at `end`.
    Cut {
        /// The last epoch that both may have in common.
        epoch: LeaderEpoch,
        /// Where it ends in the leader's log.
        end: Offset,
    },
    /// Begin anew with this snapshot.
    TakeSnapshot(SnapshotId, Vec<u8>),
}

/// A question to another replica.
#[derive(Clone, Debug, PartialEq)]
pub struct Asking {
    /// Comes back with the answer.
    pub number: u64,
    /// Who is asked.
    pub whom: Endpoint,
    /// What.
    pub question: Question,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// There may be one the next time.
    Unknown,
    /// Its process is gone: nobody listens there.
    Gone,
    /// It does not know such questions.
    Unsupported,
}

/// A replica of the metadata quorum.
pub struct Quorum {
    pub(crate) local: Voter,
    pub(crate) servers: Vec<Endpoint>,
    pub(crate) is_controller: bool,
    pub(crate) auto_join: bool,
    pub(crate) timing: Timing,
    pub(crate) chance: Chance,
    pub(crate) history: VoterHistory,
    pub(crate) role: Role,
    pub(crate) state: StateFile,
    pub(crate) log_end: Offset,
    /// The epoch of the log's last record.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) durable_end: Offset,
    pub(crate) high_watermark: Option<Offset>,
    /// The number of the question that was asked last.
    pub(crate) asked: u64,
    pub(crate) questions: Questions,
    /// Elections in a row that this replica stood in and did not win.
    pub(crate) elections: u32,
    /// It leads no more before it stops.
    pub(crate) is_stopping: bool,
}

impl Quorum {
    /// A replica on what its disk says. It does nothing before [`Quorum::start`].
    ///
    /// # Errors
    /// When nobody could ever lead, or the voters name this node wrongly.
    pub fn open(settings: Settings, loaded: Loaded) -> Result<Self, Error> {
        let Loaded { state, history, log_end, last_epoch } = loaded;
        let Settings { local, servers, is_controller, auto_join, timing, seed } = settings;
        check_voters(history.voters(), local.key, is_controller, !servers.is_empty())?;
        let mut state = state.unwrap_or(StateFile::NOTHING);
        // A log of a later epoch than the state file: the file was lost or restored. The log knows better.
        if state.leader_epoch < last_epoch {
            state = StateFile { leader_epoch: last_epoch, leader_id: None, voted: None };
        }
        Ok(Self {
            local,
            servers,
            is_controller,
            auto_join,
            timing,
            chance: Chance::new(seed),
            history,
            role: Role::Unattached(Unattached { election_at: MonoTime(0) }),
            state,
            log_end,
            last_epoch,
            durable_end: Offset::ZERO,
            high_watermark: None,
            asked: 0,
            questions: Questions::default(),
            elections: 0,
            is_stopping: false,
        })
    }

    /// Begins. A voter that is alone has a majority with its own vote and leads at once, in a new epoch: it cannot know
    /// what it did in the old one. All others look for a leader.
    pub fn start(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_voter() && self.is_alone() {
            return self.stand(now, effects);
        }
        if self.leader() == Some(self.local.key.id) {
            // What it said in that epoch may be lost here, so it never speaks in it again.
            self.take_part_again(now, effects);
        }
        let wait_ms = self.chance.below(START_MS);
        self.detach(wait_ms, now, effects);
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.settle_change(now, effects);
        let stands = self.may_stand();
        let is_due = |at: MonoTime| at <= now.mono;
        match &self.role {
            Role::Leader(role) if role.look_at.is_some_and(is_due) => self.look_at_voters(now, effects),
            Role::Resigned(role) if is_due(role.until) => self.take_part_again(now, effects),
            Role::Unattached(Unattached { election_at: at })
            | Role::Follower(Follower { fetch_until: at, .. })
            | Role::Prospective(Prospective { until: at, .. })
            | Role::Candidate(Candidate { until: at, .. })
                if stands && is_due(*at) =>
            {
                self.sound_out(now, effects);
            }
            _ => {}
        }
    }

    /// When [`Quorum::tick`] or [`Quorum::next_question`] has something to do.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let change = match &self.role {
            Role::Leader(leader) => {
                leader.pending.as_ref().and_then(|pending| pending.next_timeout(self.high_watermark))
            }
            _ => self.join_at(),
        };
        [self.role_timeout(), self.fetch_at(), change].into_iter().flatten().min()
    }

    /// Who only follows, or is about to stop, does not stand.
    fn role_timeout(&self) -> Option<MonoTime> {
        let stands = self.may_stand();
        let leads = matches!(self.role, Role::Leader(_) | Role::Resigned(_));
        (stands || leads).then(|| self.role.next_timeout()).flatten()
    }

    /// What to ask another replica now; the answer goes to [`Quorum::on_answer`] or [`Quorum::on_silence`].
    pub fn next_question(&mut self, now: Now) -> Option<Asking> {
        self.asked += 1;
        let number = self.asked;
        if let Some((whom, question)) = self.next_greeting(number) {
            return Some(Asking { number, whom, question });
        }
        let (epoch, log_end, last_epoch) = (self.epoch(), self.log_end, self.last_epoch);
        let endpoint = self.local.endpoints.first().cloned();
        let (round, is_pre_vote) = match &mut self.role {
            Role::Unattached(_) | Role::Follower(_) => {
                let asked = self.next_fetch(now).or_else(|| self.next_join(number, now));
                return asked.map(|(whom, question)| Asking { number, whom, question });
            }
            Role::Prospective(role) => (&mut role.round, true),
            Role::Candidate(role) => (&mut role.round, false),
            Role::Leader(role) => (&mut role.begun, false),
            Role::Resigned(role) => (&mut role.told, false),
        };
        let id = round.next(number, now)?;
        // One that was removed from the voters meanwhile need not be asked.
        let voter = self.history.voters().get(id)?;
        let whom = voter.endpoints.first()?.clone();
        let question = match &self.role {
            Role::Leader(_) => Question::BeginEpoch { epoch, voter: Some(voter.key), endpoint },
            Role::Resigned(role) => {
                Question::EndEpoch { epoch, successors: role.successors.clone(), endpoint }
            }
            _ => Question::Vote(Ballot { epoch, voter: Some(voter.key), log_end, last_epoch, is_pre_vote }),
        };
        Some(Asking { number, whom, question })
    }

    /// The answer to question `number`.
    ///
    /// # Errors
    /// The leader's log and this one differ in what is committed, or the leader is of another cluster: this replica cannot
    /// go on.
    pub fn on_answer(
        &mut self,
        number: u64,
        answer: Answer,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        if self.questions.take(number) {
            return self.on_fetched(answer, now, effects);
        }
        self.learn(&answer.leadership, now, effects);
        let is_leader = self.is_leader();
        // Who is told something has nothing to refuse.
        let yes = answer.content == Payload::Vote(true) || is_leader;
        if self.role.round().is_some_and(|round| round.answered(number, yes)) {
            self.on_pre_vote(now, effects);
            self.on_vote(now, effects);
        } else if is_leader {
            let levels = match answer.content {
                Payload::Versions(levels) => Some(levels),
                _ => None,
            };
            self.greeted(number, levels, now, effects);
        } else {
            self.joined(number, answer.leadership.code);
        }
        Ok(())
    }

    /// Nobody answered question `number`.
    pub fn on_silence(&mut self, number: u64, silence: Silence, now: Now, effects: &mut Vec<Effect>) {
        if self.questions.take(number) {
            return self.on_fetch_silence(silence == Silence::Gone, now);
        }
        let is_prospective = matches!(self.role, Role::Prospective(_));
        let is_resigned = matches!(self.role, Role::Resigned(_));
        if let Some(round) = self.role.round() {
            match silence {
                // Whoever does not know pre-votes is asked for its vote (KIP-996).
                Silence::Unsupported if is_prospective => {
                    if round.answered(number, false) {
                        self.stand(now, effects);
                    }
                }
                // Who is gone need not be told.
                Silence::Gone if is_resigned => drop(round.answered(number, false)),
                _ => round.failed(number, now),
            }
        }
        self.greeted(number, None, now, effects);
    }

    /// The caller has appended records of its own: the log now ends at `log_end`.
    pub fn appended(&mut self, log_end: Offset) {
        debug_assert!(self.is_leader() && self.log_end <= log_end);
        self.log_end = log_end;
        self.last_epoch = self.epoch();
    }

    /// Everything below `durable_end` survives a loss of power here.
    pub fn durable(&mut self, durable_end: Offset, effects: &mut Vec<Effect>) {
        debug_assert!(durable_end <= self.log_end, "what is durable was appended before");
        self.durable_end = self.durable_end.max(durable_end);
        self.advance_high_watermark(effects);
    }

    /// A control record that the leader wrote at `offset`.
    ///
    /// # Errors
    /// It names voters that cannot be.
    pub fn take_control(&mut self, offset: Offset, record: &ControlRecord) -> Result<(), Error> {
        self.history.take(offset, record)
    }

    /// The log was read anew, after a cut or with a snapshot.
    pub fn reloaded(&mut self, history: VoterHistory, log_end: Offset, last_epoch: LeaderEpoch) {
        self.history = history;
        self.followed(log_end, last_epoch);
    }

    /// This replica as it is known.
    pub fn local(&self) -> &Voter {
        &self.local
    }

    /// The log now starts at `start`, where a snapshot ends.
    pub fn trim_to(&mut self, start: Offset) {
        self.history.trim_to(start);
    }

    /// The epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.state.leader_epoch
    }

    /// The epoch's leader, when known.
    pub fn leader(&self) -> Option<NodeId> {
        self.state.leader_id
    }

    /// Whether this replica leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// What every answer to another replica says of the leader.
    pub fn leadership(&self, code: ErrorCode) -> Leadership {
        let endpoint = match self.is_leader() {
            true => self.local.endpoints.first(),
            false => self.leader_endpoint(),
        };
        Leadership { code, epoch: self.epoch(), leader: self.leader(), endpoint: endpoint.cloned() }
    }

    /// Whether a replica that is in `epoch` may be answered by this one.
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

    /// Everything below it is committed; `None` before that is known in this run.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// Levels and voters by offset.
    pub fn history(&self) -> &VoterHistory {
        &self.history
    }

    /// Whether this replica votes.
    pub fn is_voter(&self) -> bool {
        self.is_controller && self.history.voters().contains(self.local.key)
    }

    /// Whether this replica asks for votes when nobody leads. A voter that was removed does until it knows that to be committed:
    /// the others may still need its vote, and it gives none to a log without that record (Ongaro's thesis, section 4.2.2).
    fn may_stand(&self) -> bool {
        let open = self.history.voters_offset().filter(|offset| Some(*offset) >= self.high_watermark);
        let before = open.and_then(|offset| self.history.before(offset).1);
        let is_leaving = self.is_controller && before.is_some_and(|voters| voters.contains(self.local.key));
        (self.is_voter() || is_leaving) && !self.is_stopping
    }

    /// Whether the votes of so many others make this one the leader: its own counts if it is a voter.
    pub(crate) fn is_elected_by(&self, others: usize) -> bool {
        self.is_majority(others + usize::from(self.is_voter()))
    }

    /// Whether nobody votes but this one.
    pub(crate) fn is_alone(&self) -> bool {
        self.other_voters().next().is_none()
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        let local = self.local.key.id;
        self.history.voters().iter().map(|voter| voter.key.id).filter(move |id| *id != local)
    }

    /// Whether so many voters are a majority.
    pub(crate) fn is_majority(&self, count: usize) -> bool {
        count > self.history.voters().len() / 2
    }

    /// How long to wait for an election: no two should wait equally long.
    pub(crate) fn election_ms(&mut self) -> i64 {
        self.timing.election_ms + self.chance.below(self.timing.election_ms)
    }

    /// How long to wait after an election that nobody won.
    pub(crate) fn backoff_ms(&mut self) -> i64 {
        let longest = BACKOFF_MS << self.elections.min(10);
        self.chance.below(longest.min(self.timing.backoff_ms_max))
    }

    /// Takes up another role. What was asked in the old one does not count any more.
    pub(crate) fn become_role(&mut self, role: Role, now: Now, effects: &mut Vec<Effect>) {
        let led = self.is_leader();
        self.drop_change(effects);
        self.role = role;
        self.questions.begin_anew(now);
        effects.extend(led.then_some(Effect::Resigned));
    }

    pub(crate) fn write_state(&self) -> Effect {
        Effect::WriteState(self.state.to_json(self.history.kraft_version(), self.history.voters()))
    }
}

/// Whether this replica can take part: as a voter, or as one that follows.
fn check_voters(
    voters: &VoterSet,
    local: ReplicaKey,
    is_controller: bool,
    has_servers: bool,
) -> Result<(), Error> {
    let reason = match voters.get(local.id) {
        Some(_) if !is_controller => format!(
            "this node is a broker alone, but the metadata quorum has a voter {} too: give one of them another node.id",
            local.id
        ),
        None if !is_controller && (has_servers || !voters.is_empty()) => return Ok(()),
        None if !is_controller => {
            "nobody says where the controllers are: set controller.quorum.bootstrap.servers".to_owned()
        }
        // A controller that is no voter follows those that are, and may become one.
        None if has_servers || voters.len() > 1 => return Ok(()),
        None if voters.is_empty() => {
            "the metadata quorum has no voter: the directory was formatted without one".to_owned()
        }
        None => format!(
            "this node {} is no voter of the metadata quorum, which has the voters {voters}",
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
