//! One replica in its shard: its log, and the appends that wait for acknowledgement. This has the role of Kafka's
//! `Partition`.
//!
//! ```text
//!  stage ─► stage ─► settle: write ─► advance the high watermark ─► acknowledge ─► start an fsync if due
//!                                          ▲                                                │
//!                                          └───────────────── synced ◄──────────────────────┘
//! ```
//! Invariants:
//! - The leader epoch that is applied to a hosted replica never decreases, so stale metadata cannot restore
//!   an earlier leadership. Asserted in `apply_leader_state`. Until it applies the newer epoch, a deposed
//!   leader can still append, and can acknowledge `acks=1` records that it later truncates.
//! - Pending appends are in two queues: one for `acks=0` and `acks=1`, and one for `acks=all`. Each is sorted
//!   by the offset that the append waits for, so `acknowledge` can stop at the first one that must still
//!   wait. Asserted there, in debug builds only.

mod follower;
mod high_watermark;
mod inventory;
mod isr;
mod mirror;
mod preallocation;
mod relay;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::config::tiered_storage::METADATA_TOPIC;
use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset, ProducerId};
use base::time::{MonoTime, Now};
use machine::{Marker, Producer};
use replication::acks::{Acks, Durability, ReplicaEnds, acknowledgement_offset};
use replication::follower_progress::Followers;
use storage::Ends;
use storage::append::{AppendRefusal, Appended};
use storage::config::LogConfig;
use storage::error::Error;
use storage::flush::Synced;
use storage::journal::Journal;
use storage::log::Log;

use super::write_state::{BatchKind, Closed, WriteState};
use super::{Adopt, Append, Appender, Effects, JournalTrim, LogOperation, OnLogStart, earliest};
use crate::alter_partition_sender::AlterPartitionManager;
use crate::broker::Broker;
use crate::log_dirs::LogDirState;
use crate::partition::{LeaderAndIsr, PartitionShared, Role, Slot, Writer};
use crate::relay::{Content, RelayedLog};
use crate::removal::Removal;
use crate::repair_state::LOG_END;
use inventory::RecordedExtent;
use isr::RepeatedFetch;
use preallocation::Preallocation;

pub use follower::{Follow, FollowListener, Followed, OnFollowed};
pub use mirror::{MirrorError, MirrorOp, Mirrored, OnMirrored};

/// A replica that its shard owns.
pub(super) struct HostedReplica {
    slot: Slot,
    log: Log,
    shared: Arc<PartitionShared>,
    leader_and_isr: LeaderAndIsr,
    durability: Durability,
    /// The log must be fsynced up to this offset whatever `durability` says, because a transaction on a durable topic
    /// depends on those records.
    sync_end: Offset,
    /// What the next write consists of.
    staged: Option<Content>,
    /// Whether the replica is in its shard's list of partitions to settle.
    pub(super) is_touched: bool,
    /// Whether an fsync job is queued or running.
    syncing: bool,
    /// The pending appends: first those that need only the leader's log, then those with acks=all.
    waiting: [VecDeque<PendingAppend>; 2],
    /// DeleteRecords requests that wait for the ISR's log start offsets, with their deadlines.
    log_start_waiters: Vec<(Offset, MonoTime, OnLogStart)>,
    /// The followers' fetch offsets, while this node leads.
    followers: Followers,
    leader_since: MonoTime,
    /// The ISR (without this node) that was sent in AlterPartition, until the request is rejected or the
    /// partition epoch advances.
    proposed_isr: Option<Vec<NodeId>>,
    /// The members of the ISRs in rejected AlterPartition requests. Cleared by the next follower fetch or ISR
    /// check.
    rejected_members: Vec<NodeId>,
    alter_partition_manager: Arc<AlterPartitionManager>,
    /// The result of applying the last fetch response, and the replica fetcher's callback for it.
    followed: Option<(Followed, OnFollowed)>,
    recorded: RecordedExtent,
    /// The log's directory, cached from `shared`.
    dir: Arc<LogDirState>,
    /// Whether the topic is internal, so that its writes may use the disk's reserve.
    is_internal: bool,
    /// Whether the topic was being restored when the shard last applied its config.
    is_restoring: bool,
    /// The fetch offsets that followers have repeated, at most one for each follower.
    repeated_fetches: Vec<RepeatedFetch>,
    preallocation: Preallocation,
    /// The progress through the object store, while this node leads a partition that replicates that way.
    relayed: Option<Arc<RelayedLog>>,
    /// The offsets that the partition's fetches were last told of.
    announced: Ends,
    /// The replica fetcher to tell when the log start offset that its leader has sent is durable.
    awaits_log_start: Option<Arc<dyn FollowListener>>,
}

/// The result of [`HostedReplica::stage_in_place`].
pub(super) enum Staging {
    /// The batch is staged, and the replica must be settled.
    Staged,
    /// The batch was refused, and the appender has its error.
    Refused,
    /// Nothing has happened, because the batch needs a new segment or another file.
    NeedsFiles(Append),
}

/// An append that is acknowledged when the offset that its `acks` level selects reaches `needed`.
struct PendingAppend {
    needed: Offset,
    acks: Acks,
    appended: Appended,
    appender: Appender,
}

impl HostedReplica {
    /// Creates a replica from the log that the shard adopts, in the role that `adopt` gives it.
    pub(super) fn new(adopt: Adopt, now: Now) -> Self {
        let durability = durability_of(&adopt.config);
        adopt.shared.set_durability(durability);

        let mut hosted = Self {
            recorded: RecordedExtent::unknown(&adopt.shared),
            dir: adopt.shared.log_dir(),
            is_internal: Broker::is_internal(&adopt.shared.topic) || *adopt.shared.topic == *METADATA_TOPIC,
            is_restoring: adopt.shared.write_state().is(Closed::Restoring),
            repeated_fetches: Vec::new(),
            preallocation: Preallocation::new(now),
            slot: adopt.slot,
            leader_and_isr: adopt.leader_and_isr,
            // The previous process may have ended before its fsync.
            sync_end: if adopt.shared.serves_durable_transactions() {
                adopt.log.ends().log_end
            } else {
                Offset::ZERO
            },
            announced: adopt.log.ends(),
            awaits_log_start: None,
            log: adopt.log,
            shared: adopt.shared,
            durability,
            staged: None,
            relayed: None,
            is_touched: false,
            syncing: false,
            waiting: Default::default(),
            log_start_waiters: Vec::new(),
            followers: Followers::new(Offset::ZERO),
            leader_since: now.mono,
            proposed_isr: None,
            rejected_members: Vec::new(),
            alter_partition_manager: adopt.alter_partition_manager,
            followed: None,
        };

        // The log uses its directory's journal whenever it has `flush.messages=1`.
        hosted.use_journal();

        // On a follower, `become_leader` does nothing.
        hosted.become_leader(now);

        // `update_relay` opens the relayed log on the leader of a partition that replicates through the object store.
        hosted.update_relay();
        hosted.advance_high_watermark();
        hosted
    }

    fn use_journal(&mut self) {
        if let Some(journal) = self.dir.journal.get() {
            self.log.use_journal(journal);
        }
    }

    pub(super) fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns whether the producer has an open transaction here in its current epoch.
    pub(super) fn is_in_transaction(&self, producer: Producer) -> bool {
        let entry = self.log.producers().entry(producer.id);
        entry.is_some_and(|entry| entry.epoch() == producer.epoch && entry.transaction_start().is_some())
    }

    /// Returns the marker that aborts a transaction which is open here from an earlier epoch of the producer.
    pub(super) fn abort_of_earlier_epoch(&self, producer: Producer) -> Option<Marker> {
        let entry = self.log.producers().entry(producer.id)?;
        (entry.epoch() < producer.epoch && entry.transaction_start().is_some()).then(|| Marker {
            producer: Producer { id: producer.id, epoch: entry.epoch() },
            coordinator_epoch: entry.coordinator_epoch().max(0),
            committed: false,
            is_epoch_new: false,
        })
    }

    pub(super) fn shared(&self) -> &Arc<PartitionShared> {
        &self.shared
    }

    /// Returns whether the log has state for this producer id.
    pub(super) fn has_producer(&self, producer: ProducerId) -> bool {
        self.log.producers().entry(producer).is_some()
    }

    /// Returns the retriable error of a client's earlier batch that is still missing from the log.
    pub(super) fn earlier_rejection(&self, appender: &Appender, now: Now) -> Option<ErrorCode> {
        let Appender::Producer(part) = appender else { return None };
        part.earlier_rejection(self.log.producers(), now)
    }

    pub(super) fn log_start(&self) -> Offset {
        self.ends().log_start
    }

    /// Returns what closes the partition at this point in the shard's queue.
    fn write_state(&self) -> WriteState {
        WriteState {
            leads: self.leader_and_isr.leads(),
            writer: self.leader_and_isr.writer,
            is_restoring: self.is_restoring,
            store_check: self.shared.store_check(),
        }
    }

    /// Validates a batch and stages it for the next write, unless that would create, sync or remove a file.
    pub(super) fn stage_in_place(&mut self, append: Append, now: Now, effects: &mut Effects) -> Staging {
        if let Err(refusal) = self.check_writable(&append, now) {
            append.appender.refuse(refusal, effects);
            return Staging::Refused;
        }

        let epoch = self.leader_and_isr.epoch;
        let staged = append
            .appender
            .check(epoch, self.log.staged_end())
            .and_then(|()| self.log.stage_in_place(now, epoch, &append.batch, append.appender.origin()));
        match staged.transpose() {
            Some(staged) => self.on_staged(append, staged, effects),
            None => Staging::NeedsFiles(append),
        }
    }

    /// Stages the batch of a [`Staging::NeedsFiles`].
    pub(super) fn stage(&mut self, append: Append, now: Now, effects: &mut Effects) {
        let staged =
            self.log.stage(now, self.leader_and_isr.epoch, append.batch.clone(), append.appender.origin());
        self.on_staged(append, staged, effects);
    }

    fn check_writable(&self, append: &Append, now: Now) -> Result<(), AppendRefusal> {
        let is_marker = matches!(append.appender, Appender::Marker(_));
        let kind = if is_marker { BatchKind::TransactionMarker } else { BatchKind::Records };
        if let Some(refusal) = self.write_state().refusal(kind) {
            return Err(refusal);
        }
        if append.acks == Acks::All && !self.meets_min_isr() {
            return Err(AppendRefusal::of(ErrorCode::NOT_ENOUGH_REPLICAS));
        }
        if !self.dir.admits(append.batch.len(), self.is_internal || is_marker) {
            return Err(AppendRefusal::new(
                ErrorCode::KAFKA_STORAGE_ERROR,
                "the log directory is low on disk space",
            ));
        }
        match self.earlier_rejection(&append.appender, now) {
            Some(code) => Err(AppendRefusal::of(code)),
            None => Ok(()),
        }
    }

    /// Reports a refusal, or queues a staged batch for its acknowledgement.
    fn on_staged(
        &mut self,
        append: Append,
        staged: Result<Appended, AppendRefusal>,
        effects: &mut Effects,
    ) -> Staging {
        let Append { acks, mut appender, batch, .. } = append;
        match staged {
            Ok(appended) => {
                let needed = appended.last_offset.next();

                // A transaction on a topic with `flush.messages=1` depends on this batch of an internal topic, so the
                // log must be fsynced up to here.
                if self.is_internal && self.shared.is_of_durable_transaction(&batch) {
                    self.sync_end = self.log.staged_end();
                }

                // `relayed` is set if the partition replicates through the object store. `await_relay` lets the
                // request give back its memory permit, which it must not hold while it waits for an upload.
                if self.relayed.is_some()
                    && let Appender::Producer(part) = &mut appender
                {
                    part.await_relay();
                }

                // The staged batches count as markers only while they include no other batch.
                self.staged = match appender {
                    Appender::Marker(_) => self.staged.or(Some(Content::Markers)),
                    _ => Some(Content::Records),
                };
                self.wait(PendingAppend { needed, acks, appended, appender });
                Staging::Staged
            }
            Err(refusal) => {
                appender.refuse_at(self.ends().log_start, refusal, effects);
                Staging::Refused
            }
        }
    }

    /// Notifies `appender` when the high watermark reaches the current log end offset.
    pub(super) fn await_commit(&mut self, appender: Appender) {
        let needed = self.log.staged_end();
        let appended = Appended {
            first_offset: needed,
            last_offset: Offset(needed.0 - 1),
            log_append_time: None,
            log_start_offset: self.ends().log_start,
            duplicate: false,
        };
        self.wait(PendingAppend { needed, acks: Acks::All, appended, appender });
    }

    fn wait(&mut self, mut waiting: PendingAppend) {
        let queue = &mut self.waiting[usize::from(waiting.acks == Acks::All)];
        // A duplicate batch has old offsets. It waits behind the newer appends, which keeps the queue sorted.
        waiting.needed = queue.back().map_or(waiting.needed, |last| last.needed.max(waiting.needed));
        queue.push_back(waiting);
    }

    /// Returns whether this node leads and the ISR meets `min.insync.replicas`.
    fn meets_min_isr(&self) -> bool {
        let Role::Leader { in_sync, .. } = &self.leader_and_isr.role else { return false };
        in_sync.len() + 1 >= self.leader_and_isr.min_in_sync
    }

    /// Writes the staged batches, advances the high watermark, completes waiters, and starts an fsync if one
    /// is due.
    pub(super) fn settle(&mut self, slot: Slot, now: Now, effects: &mut Effects) {
        if let Some(content) = self.staged.take() {
            let before = self.ends().log_end;
            if let Err(error) = self.log.write_staged(now) {
                return self.fail(&error, effects);
            }
            self.on_written(before, content, now);
        }
        if self.log.is_offline() {
            return self.fail(&Error::Offline(self.log.dir().to_path_buf()), effects);
        }

        let committed = self.log.ends().high_watermark;
        self.advance_high_watermark();

        // The inventory is written before any acknowledgement, so that the next startup knows what the log must have.
        if let Err(error) = self.record_extent(now) {
            return self.fail(&error, effects);
        }
        self.announce_other_changes();
        self.publish_producer_count();

        // `committed` is the high watermark from before this run, so the health checks learn since when it has not
        // moved.
        self.track_stall(committed, now);

        self.acknowledge(effects);
        self.complete_log_start_waiters(now);

        // On a follower, the replica fetcher sends its next Fetch only after this report, which waits for a required
        // fsync.
        self.notify_fetcher();

        // If no fsync of the whole log is due, a background job still syncs the closed segments and new leader epochs.
        if !self.syncing {
            let job = if self.wants_sync(now) { self.log.sync_job() } else { self.log.background_sync_job() };
            if let Some(job) = job {
                self.syncing = true;
                effects.syncs.push((slot, job));
            }
        }

        // Two more jobs run off this thread: one persists a requested log start offset, and one hands the completed
        // chunks of the active segment to the kernel for writing.
        if let Some(job) = self.log.log_start_job() {
            effects.log_start_jobs.push((slot, job));
        }
        if let Some(write_back) = self.log.write_back() {
            effects.write_backs.push(write_back);
        }
    }

    /// Wakes the fetches after any change of the log's offsets that was not an append or a commit, such as a truncation.
    fn announce_other_changes(&mut self) {
        let ends = self.ends();
        let announced = std::mem::replace(&mut self.announced, ends);
        if ends.log_start != announced.log_start {
            self.report_log_start();
        }

        // No fetch waits for the appends of a follower.
        let has_other_end = if self.leader_and_isr.leads() {
            ends.log_end != announced.log_end
        } else {
            ends.log_end < announced.log_end
        };

        if has_other_end
            || ends.log_start != announced.log_start
            || ends.high_watermark != announced.high_watermark
            || ends.last_stable != announced.last_stable
        {
            self.shared.wake_all();
        }
    }

    /// Handles a completed fsync. The shard calls [`HostedReplica::settle`] afterwards.
    pub(super) fn on_synced(&mut self, _slot: Slot, synced: Synced, now: Now, effects: &mut Effects) {
        assert!(self.syncing, "an fsync completes only after it has started");
        self.syncing = false;
        if let Some(job) = self.dir.journal.get().and_then(Journal::trim_job) {
            effects.journal_trims.push(JournalTrim { job, dir: self.dir.clone() });
        }
        if let Err(error) = self.log.synced(synced, now) {
            self.fail(&error, effects);
        }
    }

    pub(super) fn configure(&mut self, config: Arc<LogConfig>) {
        self.durability = durability_of(&config);
        self.shared.set_durability(self.durability);
        self.is_restoring = self.shared.write_state().is(Closed::Restoring);
        self.log.update_config(config);
    }

    /// Applies a new leader and ISR state. If this node is not the leader, pending appends fail with
    /// NOT_LEADER_OR_FOLLOWER, because the new leader may lack their records.
    pub(super) fn apply_leader_state(
        &mut self,
        leader_and_isr: LeaderAndIsr,
        now: Now,
        effects: &mut Effects,
    ) {
        assert!(self.leader_and_isr.epoch <= leader_and_isr.epoch, "the leader epoch never decreases");
        if leader_and_isr.partition_epoch > self.leader_and_isr.partition_epoch {
            self.proposed_isr = None;
        }

        let is_new_epoch = leader_and_isr.epoch > self.leader_and_isr.epoch || !self.leader_and_isr.leads();
        self.leader_and_isr = leader_and_isr;
        if self.leader_and_isr.writer == Writer::Mirror {
            // After a mirror's reversal, the records that pending appends wait for are truncated.
            self.fail_waiters(effects);
        }
        if !self.leader_and_isr.leads() {
            self.shared.elected_at.store(i64::MAX, Ordering::Release);
            self.fail_waiters(effects);
        } else if is_new_epoch {
            self.become_leader(now);
        } else {
            self.maybe_expand_isr();
        }

        self.update_relay();
        self.shared.wake_all();
    }

    /// Starts a leader epoch. The followers' fetch offsets are reset, because followers may have truncated
    /// since an earlier epoch.
    fn become_leader(&mut self, now: Now) {
        let Role::Leader { replicas, .. } = &self.leader_and_isr.role else { return };
        self.shared.elected_at.store(self.log.staged_end().0, Ordering::Release);
        if !replicas.is_empty() && self.leader_and_isr.writer != Writer::Mirror {
            self.log.begin_epoch(self.leader_and_isr.epoch);
        }
        self.followers = Followers::new(self.log.staged_end());
        self.leader_since = now.mono;
        self.shared.on_lead_taken(self.leader_and_isr.epoch);
    }

    fn fail_waiters(&mut self, effects: &mut Effects) {
        for waiting in self.waiting.iter_mut().flat_map(|queue| queue.drain(..)) {
            waiting.appender.reject_not_leader(effects);
        }
        for (.., callback) in self.log_start_waiters.drain(..) {
            callback(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
    }

    pub(super) fn with_log(&mut self, operation: LogOperation, now: Now, effects: &mut Effects) {
        let end_before = self.ends().log_end;
        if let Err(error) = self.with_lowered_extent(LOG_END, now, |this| operation(&mut this.log, now)) {
            self.fail(&error, effects);
        }

        if self.relayed.is_some() && self.ends().log_end != end_before {
            // The log was restarted, so the relay's offsets no longer apply.
            self.close_relay();
            self.update_relay();
            self.shared.wake_all();
        }

        self.dir = self.shared.log_dir();
        self.use_journal();
    }

    /// Takes the log offline after its directory failed. Waiters get KAFKA_STORAGE_ERROR.
    pub(super) fn take_offline(&mut self, effects: &mut Effects) {
        self.log.take_offline();
        self.fail(&Error::Offline(self.log.dir().to_path_buf()), effects);
    }

    /// Returns whether segments have expired, or preallocated blocks must be released.
    pub(super) fn has_space_to_reclaim(&self, now: Now) -> bool {
        // An error counts as expired segments, so that retention runs and reports it.
        let has_expired =
            || self.log.count_expired_segments(self.dir.retention_time(now)).map_or(true, |count| count > 0);
        let must_give_up = || self.dir.is_full() && self.log.count_segments_to_give_up() > 0;
        !self.log.is_offline() && (self.has_blocks_to_release(now) || has_expired() || must_give_up())
    }

    pub(super) fn apply_retention(&mut self, now: Now, effects: &mut Effects) {
        let result = self.with_lowered_extent(LOG_END, now, |this| {
            let retention_time = this.dir.retention_time(now);
            let start = this.log_start();
            let limit = this.log.exceeded_retention_limit(retention_time)?;
            this.log.delete_old_segments(retention_time)?;
            this.shared.note_deletion_from(start, || limit);
            if this.dir.is_full() { this.log.give_up_segments(now) } else { Ok(()) }
        });
        match result {
            Ok(()) => self.release_idle(now, effects),
            Err(error) => self.fail(&error, effects),
        }
    }

    /// Closes the files that were unused since the last call. On a full disk, also removes deleted segments at once.
    pub(super) fn release_idle(&mut self, now: Now, effects: &mut Effects) {
        if self.dir.is_full() {
            // Space matters more now than `file.delete.delay.ms`.
            self.remove_deleted_files(Now { mono: MonoTime(u64::MAX), ..now }, effects);
        }
        self.log.release_idle();
    }

    pub(super) fn expire_producers(&mut self, now: Now) {
        self.log.expire_producers(self.dir.retention_time(now));
        self.publish_producer_count();
    }

    fn publish_producer_count(&self) {
        self.shared.producer_count.store(self.log.producers().len() as u64, Ordering::Relaxed);
    }

    /// Removes deleted segments' files once `file.delete.delay.ms` has passed.
    pub(super) fn remove_deleted_files(&mut self, now: Now, effects: &mut Effects) {
        if self.log.is_offline() {
            return;
        }
        for path in self.log.take_deleted_files(now.mono) {
            effects.removals.push(Removal::of_file(self.log.disk(), self.dir.clone(), path));
        }
    }

    /// Returns the earliest of: the `flush.ms` deadline, a file removal, a DeleteRecords timeout, an
    /// inventory write and the end of a preallocation.
    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        if self.log.is_offline() || self.shared.is_offline() {
            return None;
        }
        // The completion of an fsync in flight triggers a run anyway.
        let mut next = self.log.next_flush_at().filter(|_| !self.syncing);
        next = earliest(next, self.log.next_removal_at());
        next = earliest(next, self.recorded.due);
        next = earliest(next, self.preallocation.expires_at());
        self.log_start_waiters.iter().fold(next, |next, (_, deadline, _)| earliest(next, Some(*deadline)))
    }

    /// Hands the log back. Waiters fail with NOT_LEADER_OR_FOLLOWER.
    pub(super) fn release(mut self, effects: &mut Effects) -> Log {
        self.close_relay();
        self.fail_waiters(effects);
        self.refuse_followed();
        self.shared.wake_all();
        self.log
    }

    fn ends(&self) -> Ends {
        self.log.ends()
    }

    fn durability(&self) -> Durability {
        if self.ends().durable_end < self.sync_end { Durability::Synced } else { self.durability }
    }

    fn wants_sync(&self, now: Now) -> bool {
        let ends = self.ends();
        let must_fsync = self.durability() == Durability::Synced && ends.durable_end < ends.log_end;
        must_fsync || self.log.flush_due(now)
    }

    /// Acknowledges the pending appends that have reached their `acks` level.
    fn acknowledge(&mut self, effects: &mut Effects) {
        if self.waiting.iter().all(VecDeque::is_empty) {
            return;
        }

        let durability = self.durability();
        let ends = self.ends();
        let ends = ReplicaEnds {
            log_end: ends.log_end,
            durable_end: ends.durable_end,
            high_watermark: ends.high_watermark,
        };
        for queue in &mut self.waiting {
            debug_assert!(
                queue.iter().is_sorted_by_key(|waiting| waiting.needed),
                "pending appends are sorted by offset"
            );
            while let Some(first) = queue.front() {
                let end = acknowledgement_offset(first.acks, durability, ends);
                if end.is_some_and(|end| end < first.needed) {
                    break;
                }
                let PendingAppend { appended, appender, .. } = queue.pop_front().expect("checked above");
                appender.accept(appended, effects);
            }
        }
    }

    /// Reports a failure of the log, and fails everything that waits for it with KAFKA_STORAGE_ERROR.
    fn fail(&mut self, error: &Error, effects: &mut Effects) {
        let reason = error.to_string();
        if self.shared.observe(error) && !self.shared.is_offline() {
            self.shared.set_offline();
            effects.failures.push(format!("{}: {reason}", self.log.topic_partition()));
        }

        for waiting in self.waiting.iter_mut().flat_map(|queue| queue.drain(..)) {
            waiting.appender.refuse(AppendRefusal::new(ErrorCode::KAFKA_STORAGE_ERROR, &reason), effects);
        }
        self.refuse_followed();
        for (.., callback) in self.log_start_waiters.drain(..) {
            callback(Err(ErrorCode::KAFKA_STORAGE_ERROR));
        }
    }
}

fn durability_of(config: &LogConfig) -> Durability {
    if config.flush_messages <= 1 { Durability::Synced } else { Durability::Written }
}
