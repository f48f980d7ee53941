//! A replica that follows the leader: what it asks, and what an answer means.
//!
//! ```text
//!  fetch ─► batches ─► appended, durable ─► fetch …        cut where the logs part ─► fetch …
//!                                                          a snapshot, part by part ─► taken ─► fetch …
//! ```
//! Invariants: one question is under way at most; a replica that votes asks only when all that it has is durable, because the
//! leader counts what it asks from; nothing below the high watermark is ever cut.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};

use super::Role;
use crate::error::Error;
use crate::fetch::{Answer, Leadership, Payload, Question};
use crate::node::{Effect, Quorum};
use crate::snapshot::SnapshotId;
use crate::voters::Endpoint;

/// The pause after a first question that was of no use; each further one doubles it.
const BACKOFF_MS: i64 = 20;
/// The longest pause.
const BACKOFF_MS_MAX: i64 = 1_000;
/// A snapshot that is larger is not taken: its node would not have the memory for the image either.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
/// A leader whose process is gone is not waited for: so long at most, so that seldom two ask for votes at once.
const GONE_MS: i64 = 50;

/// Follows the leader.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// Where the leader is reached.
    pub(crate) endpoint: Endpoint,
    /// If it votes it looks for another leader then.
    pub(crate) fetch_until: MonoTime,
    /// Whether the leader has answered in this epoch, and was not silent since.
    pub(crate) hears_leader: bool,
    /// It tells the leader of itself then, if there is something to tell.
    pub(crate) join_at: MonoTime,
    /// The number of the question by which it does.
    pub(crate) joining: Option<u64>,
    /// Whether the leader has heard it.
    pub(crate) is_known: bool,
}

/// What a replica that follows remembers of its questions.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    /// The number of the question that is under way.
    asked: Option<u64>,
    /// Questions in a row that were of no use.
    failures: u32,
    next_at: MonoTime,
    /// The servers are asked in turn.
    next_server: usize,
    /// The snapshot that is being taken, as far as it is here.
    snapshot: Option<(SnapshotId, Vec<u8>)>,
}

impl Questions {
    /// The last question was of no use.
    fn fail(&mut self, now: Now) {
        let pause_ms = BACKOFF_MS.saturating_mul(1 << self.failures.min(10)).min(BACKOFF_MS_MAX);
        self.failures += 1;
        self.next_at = now.mono.plus_ms(pause_ms);
    }

    /// Another role has begun: what is under way does not count any more.
    pub(crate) fn begin_anew(&mut self, now: Now) {
        *self = Self { next_server: self.next_server, next_at: now.mono, ..Self::default() };
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    pub(crate) fn next_server(&mut self, count: usize) -> Option<usize> {
        let place = self.next_server.checked_rem(count);
        self.next_server = self.next_server.wrapping_add(1);
        place
    }

    /// Whether the answer to question `number` is awaited; it is not any more.
    pub(crate) fn take(&mut self, number: u64) -> bool {
        self.asked.take_if(|asked| *asked == number).is_some()
    }
}

impl Quorum {
    /// Follows the leader of this epoch, who is reached there.
    pub(crate) fn attach(&mut self, endpoint: Endpoint, now: Now, effects: &mut Vec<Effect>) {
        let fetch_until = now.mono.plus_ms(self.timing.fetch_ms);
        self.elections = 0;
        let role = Follower {
            endpoint,
            fetch_until,
            hears_leader: false,
            join_at: now.mono,
            joining: None,
            is_known: false,
        };
        self.become_role(Role::Follower(role), now, effects);
    }

    /// What to ask of the log now, and whom.
    pub(crate) fn next_fetch(&mut self, now: Now) -> Option<(Endpoint, Question)> {
        if self.fetch_at()? > now.mono {
            return None;
        }
        let server = self.whom_to_ask()?;
        self.questions.asked = Some(self.asked);
        let epoch = self.epoch();
        let question = match &self.questions.snapshot {
            Some((id, bytes)) => Question::Snapshot { epoch, id: *id, position: bytes.len() as u64 },
            None => Question::Fetch {
                epoch,
                offset: self.log_end,
                last_epoch: self.last_epoch,
                high_watermark: self.high_watermark,
            },
        };
        Some((server, question))
    }

    /// When something is to be asked of the log; `None` while an answer is awaited, or a sync.
    pub(crate) fn fetch_at(&self) -> Option<MonoTime> {
        let follows = matches!(self.role, Role::Unattached(_) | Role::Follower(_));
        let may_ask = !self.is_controller || self.durable_end >= self.log_end;
        (follows && may_ask && self.questions.asked.is_none()).then_some(self.questions.next_at)
    }

    /// Nobody answered the last question; whether that is certain to stay so.
    pub(crate) fn on_fetch_silence(&mut self, is_gone: bool, now: Now) {
        let asked_leader = self.questions.failures.is_multiple_of(2);
        self.questions.fail(now);
        if is_gone && asked_leader {
            self.leader_is_gone(now);
        }
    }

    /// The leader does not lead any more, for certain: a voter does not wait for it.
    fn leader_is_gone(&mut self, now: Now) {
        let wait_ms = self.chance.below(GONE_MS);
        if let Role::Follower(follower) = &mut self.role {
            follower.hears_leader = false;
            follower.fetch_until = follower.fetch_until.min(now.mono.plus_ms(wait_ms));
        }
    }

    /// The answer to the last question about the log.
    pub(crate) fn on_fetched(
        &mut self,
        answer: Answer,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        if answer.leadership.code == ErrorCode::INCONSISTENT_CLUSTER_ID {
            return Err(Error::Voters(
                "the controllers are of another cluster: its id is not the one in this node's meta.properties"
                    .to_owned(),
            ));
        }
        let asked_leader = self.questions.failures.is_multiple_of(2);
        if self.learn(&answer.leadership, now, effects) {
            return Ok(());
        }
        if answer.leadership.code != ErrorCode::NONE {
            // The snapshot may be gone, because there is a newer one: the next fetch names it.
            self.questions.snapshot = None;
            self.questions.fail(now);
            let resigned = answer.leadership.code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && answer.leadership.epoch == self.epoch();
            if resigned && asked_leader {
                self.leader_is_gone(now);
            }
            return Ok(());
        }
        (self.questions.failures, self.questions.next_at) = (0, now.mono);
        if let Role::Follower(follower) = &mut self.role {
            follower.hears_leader = true;
            follower.fetch_until = now.mono.plus_ms(self.timing.fetch_ms);
        }
        match answer.content {
            Payload::Nothing | Payload::Vote(_) | Payload::Versions(_) => {}
            Payload::Batches { bytes, high_watermark } => {
                if !bytes.is_empty() {
                    effects.push(Effect::Replicate(bytes));
                }
                effects.extend(high_watermark.map(Effect::Follow));
            }
            Payload::Diverges { epoch, end } => {
                if self.high_watermark.is_some_and(|committed| end < committed) {
                    return Err(Error::Voters(format!(
                        "the leader's log ends epoch {epoch} at {end}, but {} was committed here",
                        self.high_watermark.unwrap_or_default()
                    )));
                }
                effects.push(Effect::Cut { epoch, end });
            }
            Payload::SeeSnapshot(id) => self.questions.snapshot = Some((id, Vec::new())),
            Payload::Part { id, size, position, bytes } => self.on_part(id, size, position, &bytes, effects),
        }
        Ok(())
    }

    fn on_part(&mut self, id: SnapshotId, size: u64, position: u64, part: &[u8], effects: &mut Vec<Effect>) {
        let Some((wanted, bytes)) = &mut self.questions.snapshot else { return };
        let goes_on = *wanted == id && position == bytes.len() as u64 && size <= SNAPSHOT_BYTES_MAX;
        if !goes_on || part.is_empty() {
            // Another snapshot may have taken its place: the next fetch names it.
            self.questions.snapshot = None;
            return;
        }
        bytes.extend_from_slice(part);
        if bytes.len() as u64 >= size {
            let (id, bytes) = self.questions.snapshot.take().expect("it was there");
            effects.push(Effect::TakeSnapshot(id, bytes));
        }
    }

    /// Takes note of who leads. True when something else is to be done now: there is a later epoch, or a leader where none was
    /// known.
    pub(crate) fn learn(&mut self, told: &Leadership, now: Now, effects: &mut Vec<Effect>) -> bool {
        if told.epoch < self.epoch() || told.epoch < LeaderEpoch(0) {
            return false;
        }
        // What this replica led, it knows best.
        let leader = told.leader.filter(|leader| *leader != self.local.key.id);
        let endpoint = leader.and_then(|id| self.endpoint_of(id, told.endpoint.as_ref()));
        if told.epoch > self.epoch() {
            self.enter(told.epoch, leader, now, effects);
        } else {
            let looks = match &self.role {
                // After a start the state file names a leader whose address only the answer has.
                Role::Unattached(_) => endpoint.is_some() || self.leader().is_none(),
                Role::Prospective(_) | Role::Candidate(_) => self.leader().is_none(),
                Role::Follower(_) | Role::Leader(_) | Role::Resigned(_) => false,
            };
            if !looks || leader.is_none() {
                return false;
            }
            if self.leader().is_none() {
                self.state.leader_id = leader;
                effects.push(self.write_state());
            }
        }
        if let Some(endpoint) = endpoint {
            self.attach(endpoint, now, effects);
        }
        true
    }

    /// Where a leader is reached: as the answer says, or the voters.
    pub(crate) fn endpoint_of(&self, leader: base::ids::NodeId, told: Option<&Endpoint>) -> Option<Endpoint> {
        let voter = self.history().voters().get(leader);
        told.cloned().or_else(|| voter?.endpoints.first().cloned())
    }

    /// Where the leader is reached, as long as it is known and is not this replica.
    pub fn leader_endpoint(&self) -> Option<&Endpoint> {
        match &self.role {
            Role::Follower(follower) => Some(&follower.endpoint),
            _ => None,
        }
    }

    /// The log was brought to this end by what the leader said.
    pub fn followed(&mut self, log_end: Offset, last_epoch: LeaderEpoch) {
        assert!(!self.is_leader(), "a leader's log ends where it says");
        self.log_end = log_end;
        self.last_epoch = last_epoch;
        self.durable_end = self.durable_end.min(log_end);
        self.history.truncate_to(log_end);
    }

    /// The leader says that everything below `offset` is committed: here that counts as far as the log goes.
    pub fn follow_to(&mut self, offset: Offset) -> Option<Offset> {
        let offset = offset.min(self.log_end);
        let is_news = self.high_watermark.is_none_or(|known| known < offset);
        is_news.then(|| *self.high_watermark.insert(offset))
    }
}
