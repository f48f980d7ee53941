//! One partition in its shard: its log, and those that wait for an end to move.
//!
//! ```text
//!  stage ─► stage ─► settle: write ─► high watermark ─► answers up to the deciding end ─► sync, if one is due
//!                                          ▲                                                │
//!                                          └───────────────── synced ◄──────────────────────┘
//! ```
//! Invariant: both queues of those who wait are sorted by the offset waited for.

mod extent;
mod following;
mod leading;
fn is_restoring(shared: &PartitionShared) -> bool {
    shared.reader().tiering().is_some_and(|tiering| tiering.is_restoring)
}

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use base::config::remote::METADATA_TOPIC;
use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset, ProducerId};
use base::time::{MonoTime, Now};
use machine::Producer;
use replication::acks::{Acks, Durability, ReplicaEnds, answering_end, leader_end};
use replication::leader::Followers;
use storage::Ends;
use storage::append::{AppendRefusal, Appended};
use storage::config::LogConfig;
use storage::error::Error;
use storage::log::Log;
use storage::sync::Synced;

use super::{Adopt, Append, Appender, Effects, OnLogStart, Visit};
use crate::broker::Broker;
use crate::in_sync::InSync;
use crate::log_dirs::LogDirState;
use crate::partition::{PartitionShared, Role, Slot, Standing};
use crate::repair::LOG_END;
use extent::RecordedExtent;

pub use following::{Follow, Followed, OnFollowed};

/// A partition that its shard owns.
pub(super) struct Hosted {
    slot: Slot,
    log: Log,
    shared: Arc<PartitionShared>,
    standing: Standing,
    durability: Durability,
    staged: bool,
    /// Its shard has it in the list of those to settle.
    pub(super) is_touched: bool,
    syncing: bool,
    /// Those whom the leader's own log can answer, and those who wait for its followers.
    waiting: [VecDeque<Waiting>; 2],
    /// Those who wait until the logs of all in sync begin at an offset, and for how long.
    trimmed: Vec<(Offset, MonoTime, OnLogStart)>,
    /// How far the followers are, while this node leads.
    followers: Followers,
    leads_since: MonoTime,
    /// Who is to be in sync beside this node, as the controller was asked and has not said yet.
    asked: Option<Vec<NodeId>>,
    /// Who was in an ISR that the controller refused, since the last news of a follower.
    refused: Vec<NodeId>,
    in_sync: Arc<InSync>,
    /// What came of the last fetch from the leader, and who is to hear of it.
    followed: Option<(Followed, OnFollowed)>,
    recorded: RecordedExtent,
    /// The log's directory, as in `shared`.
    dir: Arc<LogDirState>,
    /// Its writes may use the disk's reserve.
    is_internal: bool,
    is_restoring: bool,
    /// The last offset at which a follower made no progress.
    suspected: Offset,
}

/// An appender that is answered when its end reaches `needed`.
struct Waiting {
    needed: Offset,
    acks: Acks,
    appended: Appended,
    appender: Appender,
}

impl Hosted {
    pub(super) fn new(adopt: Adopt, now: Now) -> Self {
        let durability = durability_of(&adopt.config);
        adopt.shared.set_durability(durability);
        let mut hosted = Self {
            recorded: RecordedExtent::unknown(&adopt.shared),
            dir: adopt.shared.log_dir(),
            is_internal: Broker::is_internal(&adopt.shared.topic) || *adopt.shared.topic == *METADATA_TOPIC,
            is_restoring: is_restoring(&adopt.shared),
            suspected: Offset::NONE,
            slot: adopt.slot,
            standing: adopt.standing,
            log: adopt.log,
            shared: adopt.shared,
            durability,
            staged: false,
            is_touched: false,
            syncing: false,
            waiting: Default::default(),
            trimmed: Vec::new(),
            followers: Followers::new(Offset::ZERO),
            leads_since: now.mono,
            asked: None,
            refused: Vec::new(),
            in_sync: adopt.in_sync,
            followed: None,
        };
        hosted.begin_to_lead(now);
        hosted.raise_high_watermark();
        hosted
    }

    pub(super) fn slot(&self) -> Slot {
        self.slot
    }

    /// Whether the producer has a transaction open here.
    pub(super) fn is_in_transaction(&self, producer: Producer) -> bool {
        let entry = self.log.producers().entry(producer.id);
        entry.is_some_and(|entry| entry.epoch() == producer.epoch && entry.transaction_start().is_some())
    }

    /// Whether the log remembers anything that the producer wrote.
    pub(super) fn knows(&self, producer: ProducerId) -> bool {
        self.log.producers().entry(producer).is_some()
    }

    pub(super) fn log_start(&self) -> Offset {
        self.ends().log_start
    }

    /// Stages a batch; false when it is refused.
    pub(super) fn stage(&mut self, append: Append, now: Now, effects: &mut Effects) -> bool {
        let Append { batch, acks, appender, .. } = append;
        if !self.standing.leads() {
            appender.refuse_gone(effects);
            return false;
        }
        if self.is_restoring && !matches!(appender, Appender::Marker(_)) {
            appender.refuse(
                AppendRefusal::new(ErrorCode::KAFKA_STORAGE_ERROR, "the topic is being restored"),
                effects,
            );
            return false;
        }
        if acks == Acks::All && !self.has_enough_in_sync() {
            appender.refuse(AppendRefusal::of(ErrorCode::NOT_ENOUGH_REPLICAS), effects);
            return false;
        }
        if !self.dir.admits(batch.len(), self.is_internal || matches!(appender, Appender::Marker(_))) {
            appender.refuse(
                AppendRefusal::new(ErrorCode::KAFKA_STORAGE_ERROR, "the log directory is low on disk space"),
                effects,
            );
            return false;
        }
        if let Appender::Producer(part) = &appender
            && let Some(code) = part.earlier_refusal(self.log.producers(), now)
        {
            appender.refuse(AppendRefusal::of(code), effects);
            return false;
        }
        let epoch = self.standing.epoch;
        let staged = appender
            .check(epoch, self.log.staged_end())
            .and_then(|()| self.log.stage(now, epoch, batch, appender.origin()));
        match staged {
            Ok(appended) => {
                let needed = appended.last_offset.next();
                self.wait(Waiting { needed, acks, appended, appender });
                self.staged = true;
                true
            }
            Err(refusal) => {
                appender.refuse_at(self.ends().log_start, refusal, effects);
                false
            }
        }
    }

    /// `appender` is answered when the high watermark has reached the log's present end.
    pub(super) fn await_commit(&mut self, appender: Appender) {
        let needed = self.log.staged_end();
        let appended = Appended {
            first_offset: needed,
            last_offset: Offset(needed.0 - 1),
            log_append_time: None,
            log_start_offset: self.ends().log_start,
            duplicate: false,
        };
        self.wait(Waiting { needed, acks: Acks::All, appended, appender });
    }

    fn wait(&mut self, mut waiting: Waiting) {
        let queue = &mut self.waiting[usize::from(waiting.acks == Acks::All)];
        // A batch that was there before is answered after those that came since.
        waiting.needed = queue.back().map_or(waiting.needed, |last| last.needed.max(waiting.needed));
        queue.push_back(waiting);
    }

    /// Whether what is written now can be committed.
    fn has_enough_in_sync(&self) -> bool {
        let Role::Leader { in_sync, .. } = &self.standing.role else { return false };
        in_sync.len() + 1 >= self.standing.min_in_sync
    }

    /// Writes what is staged, moves the ends, answers, and starts a sync if one is due.
    pub(super) fn settle(&mut self, slot: Slot, now: Now, effects: &mut Effects) {
        if std::mem::take(&mut self.staged) {
            let before = self.ends().log_end;
            if let Err(error) = self.log.write_staged(now) {
                return self.fail(&error, effects);
            }
            self.followers.written(before, now);
            self.shared.written(before, self.ends().log_end);
        }
        if self.log.is_offline() {
            return self.fail(&Error::Offline(self.log.dir().to_path_buf()), effects);
        }
        let committed = self.log.ends().high_watermark;
        self.raise_high_watermark();
        if let Err(error) = self.record_extent(now) {
            return self.fail(&error, effects);
        }
        self.track_stall(committed, now);
        self.answer(effects);
        self.tell_trimmed(now);
        self.tell_follower();
        if !self.syncing {
            let job = if self.wants_sync(now) { self.log.sync_job() } else { self.log.background_sync_job() };
            if let Some(job) = job {
                self.syncing = true;
                effects.syncs.push((slot, job));
            }
        }
        effects.write_backs.extend(self.log.write_back());
    }

    /// A sync ended: [`Hosted::settle`] follows.
    pub(super) fn synced(&mut self, _slot: Slot, synced: Synced, now: Now, effects: &mut Effects) {
        self.syncing = false;
        if let Err(error) = self.log.synced(synced, now) {
            self.fail(&error, effects);
        }
    }

    pub(super) fn configure(&mut self, config: Arc<LogConfig>) {
        self.durability = durability_of(&config);
        self.shared.set_durability(self.durability);
        self.is_restoring = is_restoring(&self.shared);
        self.log.update_config(config);
    }

    /// Who waits for what a later leader may not have is told to ask again elsewhere.
    pub(super) fn stand(&mut self, standing: Standing, now: Now, effects: &mut Effects) {
        assert!(self.standing.epoch <= standing.epoch, "epochs only grow");
        if standing.partition_epoch > self.standing.partition_epoch {
            self.asked = None;
        }
        let begins = standing.epoch > self.standing.epoch || !self.standing.leads();
        self.standing = standing;
        if !self.standing.leads() {
            self.give_up_waiting(effects);
        } else if begins {
            self.begin_to_lead(now);
        } else {
            self.let_join();
        }
        self.shared.wake_all();
    }

    /// The epoch begins here: what followers had in an earlier one says nothing.
    fn begin_to_lead(&mut self, now: Now) {
        let Role::Leader { replicas, .. } = &self.standing.role else { return };
        if !replicas.is_empty() {
            self.log.begin_epoch(self.standing.epoch);
        }
        self.followers = Followers::new(self.log.staged_end());
        self.leads_since = now.mono;
    }

    fn give_up_waiting(&mut self, effects: &mut Effects) {
        let all = self.waiting.iter_mut().flat_map(|queue| queue.drain(..));
        all.for_each(|waiting| waiting.appender.refuse_gone(effects));
        self.trimmed.drain(..).for_each(|(.., then)| then(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    }

    pub(super) fn visit(&mut self, visit: Visit, now: Now, effects: &mut Effects) {
        if let Err(error) = self.shrinking(LOG_END, now, |this| visit(&mut this.log, now)) {
            self.fail(&error, effects);
        }
        self.dir = self.shared.log_dir();
    }

    /// The log's directory failed: nothing of it is read or written any more, and whoever waits is told.
    pub(super) fn take_offline(&mut self, effects: &mut Effects) {
        self.log.take_offline();
        self.fail(&Error::Offline(self.log.dir().to_path_buf()), effects);
    }

    /// Retention.
    pub(super) fn maintain(&mut self, now: Now, effects: &mut Effects) {
        if self.log.is_offline() {
            return;
        }
        let start_before = self.ends().log_start;
        let mut result = self.shrinking(LOG_END, now, |this| this.log.delete_old_segments(now).map(drop));
        if result.is_ok() && self.dir.is_full() {
            // Space matters more now than `file.delete.delay.ms`.
            result = self.log.remove_deleted_files(Now { mono: MonoTime(u64::MAX), ..now });
        }
        self.log.release_idle();
        if self.ends().log_start != start_before {
            self.shared.wake_all();
        }
        if let Err(error) = result {
            self.fail(&error, effects);
        }
    }

    pub(super) fn expire_producers(&mut self, now: Now) {
        self.log.expire_producers(now);
    }

    /// Removes files that were deleted long enough ago.
    pub(super) fn remove_deleted_files(&mut self, now: Now, effects: &mut Effects) {
        if self.log.next_removal_at().is_some_and(|at| at <= now.mono)
            && !self.log.is_offline()
            && let Err(error) = self.log.remove_deleted_files(now)
        {
            self.fail(&error, effects);
        }
    }

    /// When `flush.ms` asks for a sync, a file is to be removed, or somebody has waited long enough.
    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        // The end of the sync under way is looked at anyway.
        let flush_at = self.log.next_flush_at().filter(|_| !self.syncing);
        let is_online = !self.log.is_offline() && !self.shared.is_offline();
        let given_up_at = self.trimmed.iter().map(|(_, until, _)| *until);
        flush_at
            .into_iter()
            .chain(self.log.next_removal_at())
            .chain(given_up_at)
            .chain(self.recorded.due)
            .min()
            .filter(|_| is_online)
    }

    /// Gives the log away. Whoever still waits is told to ask again elsewhere.
    pub(super) fn release(mut self, effects: &mut Effects) -> Log {
        self.give_up_waiting(effects);
        if let Some((_, on_followed)) = self.followed.take() {
            on_followed(Followed::Refused);
        }
        self.shared.wake_all();
        self.log
    }

    fn ends(&self) -> Ends {
        self.shared.reader().ends()
    }

    fn wants_sync(&self, now: Now) -> bool {
        let ends = self.ends();
        let promised = self.durability == Durability::Synced && ends.durable_end < ends.log_end;
        promised || self.log.flush_due(now)
    }

    fn raise_high_watermark(&mut self) {
        let ends = self.ends();
        let own = leader_end(self.durability, ends.log_end, ends.durable_end);
        if let Some(committed) = self.committed(own).filter(|committed| *committed > ends.high_watermark) {
            self.log.set_high_watermark(committed);
            self.shared.advanced(ends.high_watermark, committed);
        }
    }

    /// Notes since when the high watermark, which was at `before`, has been waiting.
    fn track_stall(&self, before: Offset, now: Now) {
        let ends = self.log.ends();
        let since = self.shared.waiting_since().filter(|_| ends.high_watermark == before).unwrap_or(now.mono);
        self.shared.set_waiting_since(
            (self.standing.leads() && ends.high_watermark < ends.log_end).then_some(since),
        );
    }

    fn answer(&mut self, effects: &mut Effects) {
        let ends = self.ends();
        let ends = ReplicaEnds {
            log_end: ends.log_end,
            durable_end: ends.durable_end,
            high_watermark: ends.high_watermark,
        };
        for queue in &mut self.waiting {
            debug_assert!(
                queue.iter().is_sorted_by_key(|waiting| waiting.needed),
                "the first is answered first"
            );
            while let Some(first) = queue.front() {
                let end = answering_end(first.acks, self.durability, ends);
                if end.is_some_and(|end| end < first.needed) {
                    break;
                }
                let Waiting { appended, appender, .. } = queue.pop_front().expect("there is a first");
                appender.accept(appended, effects);
            }
        }
    }

    fn fail(&mut self, error: &Error, effects: &mut Effects) {
        let reason = error.to_string();
        if self.shared.observe(error) && !self.shared.is_offline() {
            self.shared.set_offline();
            effects.failures.push(format!("{}: {reason}", self.log.topic_partition()));
        }
        for waiting in self.waiting.iter_mut().flat_map(|queue| queue.drain(..)) {
            waiting.appender.refuse(AppendRefusal::new(ErrorCode::KAFKA_STORAGE_ERROR, &reason), effects);
        }
        if let Some((_, on_followed)) = self.followed.take() {
            on_followed(Followed::Refused);
        }
        self.trimmed.drain(..).for_each(|(.., then)| then(Err(ErrorCode::KAFKA_STORAGE_ERROR)));
    }
}

fn durability_of(config: &LogConfig) -> Durability {
    if config.flush_messages <= 1 { Durability::Synced } else { Durability::Written }
}
