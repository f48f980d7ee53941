//! A shard: a set of partitions that one thread at a time appends to, and the operations that other threads
//! submit to it.
//!
//! ```text
//!  connections ──► ShardQueue ──► Shard::run: stage all ─► one write per partition ─► replies ─► wake-ups
//!  other pools ──►    (ops)                                        └─► fsync jobs, file jobs and removals
//! ```
//! A shard has no thread or clock: the caller supplies the operations and the time, and executes the [`Effects`].
//! Wake-ups are among those, so a connection is woken only after all replies of a run are stored.
//!
//! A replica is *parked* while another thread works on its files. To *settle* a replica is to write its staged batches
//! and do all that follows from that.
//!
//! Invariant: a hosted replica has at most one job queued or running in the sync pool, so appends that arrive
//! meanwhile share a later fsync. `HostedReplica::settle` starts a job only while its `syncing` flag is
//! clear, and `HostedReplica::on_synced` asserts that it is set. Other fsyncs of the same log can overlap with
//! that job: a truncation or a log directory swap, for example, fsyncs in a [`FileJob`].

mod appender;
mod codec_budget;
mod parking;
mod queue;
mod replica;
mod transaction_verification;
mod write_state;

use std::collections::HashMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use bytes::Bytes;
use machine::Producer;
use replication::acks::Acks;
use replication::follower_progress::Fetched;
use storage::batch_cache::BatchCache;
use storage::config::LogConfig;
use storage::flush::{SyncJob, Synced};
use storage::journal::TrimJob;
use storage::log::Log;
use storage::log_start_job::{LogStartJob, LogStartWritten};
use storage::write_back::WriteBack;

use crate::alter_partition_sender::AlterPartitionManager;
use crate::log_dirs::LogDirState;
use crate::partition::{LeaderAndIsr, PartitionShared, Slot};
use crate::removal::Removal;

pub(crate) use appender::origin_of;
pub use appender::{
    AppendListener, Appender, CoordinatorPart, MISPLACED, MarkerPart, OnWritten, Outcome, Woken,
};
use codec_budget::{CodecBudget, Sender};
use parking::Deferred;
pub use parking::{FileJob, Resumed};
pub use queue::{ShardOps, ShardQueue};
pub use replica::{
    Follow, FollowListener, Followed, MirrorError, MirrorOp, Mirrored, OnFollowed, OnMirrored,
};
use replica::{HostedReplica, Staging};
use transaction_verification::Verifications;
pub use transaction_verification::{Verification, VerificationResult};
pub(crate) use write_state::{CheckEvent, Closed, Comparison, StoreCheck, WriteState};

/// A batch stays in the cache for at most twice this long.
const CACHE_EXPIRY_MS: i64 = 1_000;

/// An operation on one partition, or on all partitions of a shard.
pub enum Op {
    /// Appends a batch.
    Append(Append),
    /// Appends a transactional batch, once the coordinator has confirmed that the partition is in the
    /// transaction.
    AppendInTransaction(Append, Box<Verification>),
    /// The transaction coordinator's verification result for a producer.
    Verified(Slot, Producer, VerificationResult),
    /// Notifies the appender when the high watermark reaches the current log end offset.
    AwaitCommit(Slot, Appender),
    /// Calls back when every ISR member's log start offset has reached this offset, or at the deadline.
    AwaitLogStart(Slot, Offset, MonoTime, OnLogStart),
    /// Takes ownership of a log.
    Adopt(Box<Adopt>),
    /// Changes the log's config.
    Configure(Slot, Arc<LogConfig>),
    /// Applies a new leader, leader epoch or ISR.
    LeaderAndIsr(Slot, LeaderAndIsr),
    /// An fsync has completed.
    Synced(Slot, Synced),
    /// A follower's new log start offset is on disk.
    LogStartWritten(Slot, LogStartWritten),
    /// A [`FileJob`] has completed.
    Resume(Box<Resumed>),
    /// Hands the log back, to be closed or deleted.
    Release(Slot, Box<dyn FnOnce(Log) + Send>),
    /// Runs a closure on the log in a [`FileJob`], such as a step of a compaction. An error takes the log offline. The
    /// closure is dropped if the log is no longer here.
    WithLog(Slot, LogOperation),
    /// The log's directory has failed.
    TakeOffline(Slot),
    /// A follower has fetched at an offset, in a leader epoch.
    Fetched(Slot, LeaderEpoch, Fetched),
    /// In the metadata, this broker has this broker epoch and is neither fenced nor in controlled shutdown,
    /// so it may join the ISR of any partition.
    IsAlive(NodeId, BrokerEpoch),
    /// Applies a fetch response from the leader of this epoch to the follower's log.
    Follow(Slot, LeaderEpoch, Follow, OnFollowed),
    /// Changes the log of a mirror topic, if this node leads it in this epoch.
    Mirror(Slot, LeaderEpoch, MirrorOp, OnMirrored),
    /// The AlterPartition that was sent in this partition epoch was rejected or changed nothing.
    InSyncRefused(Slot, i32),
    /// Shrinks every ISR by the followers that have lagged for longer than this many ms.
    CheckInSync(i64),
    /// Calls back once the partition's earlier operations are applied, and their batches are written.
    Barrier(Slot, Box<dyn FnOnce() + Send>),
    /// Passes a removal on to the thread of this shard's log directory.
    Remove(Removal),
    /// Applies retention to all partitions.
    Maintain,
    /// Expires idle producers in all partitions.
    ExpireProducers,
}

// An operation is moved several times, and a larger one would be moved by calls of `memcpy`.
const _: () = assert!(size_of::<Op>() <= 128);

impl Op {
    /// Returns the partition that the operation is for. The operation waits while that partition is parked.
    fn slot(&self) -> Option<Slot> {
        match self {
            Self::Append(append) | Self::AppendInTransaction(append, _) => Some(append.slot),
            Self::Verified(slot, ..)
            | Self::AwaitCommit(slot, _)
            | Self::AwaitLogStart(slot, ..)
            | Self::Configure(slot, _)
            | Self::LeaderAndIsr(slot, _)
            | Self::Synced(slot, _)
            | Self::LogStartWritten(slot, _)
            | Self::Release(slot, _)
            | Self::WithLog(slot, _)
            | Self::TakeOffline(slot)
            | Self::Fetched(slot, ..)
            | Self::Follow(slot, ..)
            | Self::Mirror(slot, ..)
            | Self::InSyncRefused(slot, _)
            | Self::Barrier(slot, _) => Some(*slot),
            Self::Adopt(_)
            | Self::Resume(_)
            | Self::Remove(_)
            | Self::IsAlive(..)
            | Self::CheckInSync(_)
            | Self::Maintain
            | Self::ExpireProducers => None,
        }
    }
}

/// An [`Op`] on all partitions of a shard.
#[derive(Clone, Copy)]
enum Sweep {
    IsAlive(NodeId, BrokerEpoch),
    CheckInSync(i64),
    Maintain,
    ExpireProducers,
}

/// The callback of [`Op::AwaitLogStart`].
pub type OnLogStart = Box<dyn FnOnce(Result<(), ErrorCode>) + Send>;

/// The closure of an [`Op::WithLog`].
pub type LogOperation = Box<dyn FnOnce(&mut Log, Now) -> Result<(), storage::Error> + Send>;

/// A batch to append.
pub struct Append {
    /// The partition.
    pub slot: Slot,
    /// The batch as it was received.
    pub batch: Bytes,
    /// When the append is acknowledged.
    pub acks: Acks,
    /// The recipient of the result.
    pub appender: Appender,
}

/// A log that is handed to a shard.
pub struct Adopt {
    /// The slot from [`ShardQueue::reserve`].
    pub slot: Slot,
    /// The log.
    pub log: Log,
    /// The partition's shared state.
    pub shared: Arc<PartitionShared>,
    /// The log's config.
    pub config: Arc<LogConfig>,
    /// The initial leader and ISR state.
    pub leader_and_isr: LeaderAndIsr,
    /// The leader's AlterPartition sender.
    pub alter_partition_manager: Arc<AlterPartitionManager>,
}

/// The fsyncs that make room in a log directory's journal. They may run on any thread.
pub struct JournalTrim {
    job: TrimJob,
    dir: Arc<LogDirState>,
}

impl JournalTrim {
    /// Runs the fsyncs. An I/O error takes the log directory offline.
    pub fn run(self) {
        if self.dir.is_online()
            && let Err(error) = self.job.run()
        {
            self.dir.observe(&error);
        }
    }
}

/// The work that a shard leaves to its caller after a run.
#[derive(Default)]
pub struct Effects {
    /// The connections and coordinators to wake, and callbacks to run.
    pub wakes: Vec<Woken>,
    /// Fsyncs to run on another thread. Each result comes back as [`Op::Synced`].
    pub syncs: Vec<(Slot, SyncJob)>,
    /// The work on the files of parked partitions, to run on other threads.
    pub file_jobs: Vec<FileJob>,
    /// Log start offsets to write on another thread. Each result comes back as [`Op::LogStartWritten`].
    pub log_start_jobs: Vec<(Slot, LogStartJob)>,
    /// Journals to trim on another thread.
    pub journal_trims: Vec<JournalTrim>,
    /// Deleted files to unlink in the background.
    pub removals: Vec<Removal>,
    /// File ranges whose write-back can be started in the background.
    pub write_backs: Vec<WriteBack>,
    /// The logs that went offline, each as its name and the reason.
    pub failures: Vec<String>,
    /// Whether a log whose `cleanup.policy` includes `compact` was adopted or reconfigured.
    pub has_compacted: bool,
}

impl Effects {
    /// Performs and clears the wake-ups.
    pub fn wake(&mut self) {
        for woken in self.wakes.drain(..) {
            woken.wake();
        }
    }

    fn append(&mut self, other: Self) {
        let Self {
            wakes,
            syncs,
            file_jobs,
            log_start_jobs,
            journal_trims,
            removals,
            write_backs,
            failures,
            has_compacted,
        } = other;
        self.wakes.extend(wakes);
        self.syncs.extend(syncs);
        self.file_jobs.extend(file_jobs);
        self.log_start_jobs.extend(log_start_jobs);
        self.journal_trims.extend(journal_trims);
        self.removals.extend(removals);
        self.write_backs.extend(write_backs);
        self.failures.extend(failures);
        self.has_compacted |= has_compacted;
    }
}

/// A set of partitions that one thread at a time works on.
pub struct Shard {
    slots: Vec<Option<HostedReplica>>,
    /// The replicas that are parked, each with the operations that wait for its return.
    parked: HashMap<Slot, Vec<Deferred>>,
    /// The slots to settle at the end of this run.
    touched: Vec<Slot>,
    verifications: Verifications,
    codec_budget: CodecBudget,
    /// The earliest [`HostedReplica::next_timeout`] of any partition.
    next_timeout: Option<MonoTime>,
    /// The latest writes of all the shard's logs.
    cache: Arc<BatchCache>,
    /// When the cache next drops its older writes; `None` while it is empty.
    cache_expiry: Option<MonoTime>,
}

impl Shard {
    /// Returns a shard without partitions, which caches at most `cache_bytes` of their latest batches.
    pub fn new(cache_bytes: usize) -> Self {
        Self {
            slots: Vec::new(),
            parked: HashMap::new(),
            touched: Vec::new(),
            verifications: Verifications::default(),
            codec_budget: CodecBudget::default(),
            next_timeout: None,
            cache: Arc::new(BatchCache::new(cache_bytes)),
            cache_expiry: None,
        }
    }

    /// Drains and runs `ops`, and adds the caller's follow-up work to `effects`.
    pub fn run(&mut self, ops: &mut Vec<Op>, now: Now, effects: &mut Effects) {
        for op in ops.drain(..) {
            self.handle(op, now, effects);
        }
        self.resume_within_budget(now, effects);
        if self.next_timeout.is_some_and(|at| at <= now.mono) {
            self.on_timeout(now, effects);
        }

        // Each replica is settled once, after all operations, so that its appends share one write.
        let mut touched = std::mem::take(&mut self.touched);
        for slot in touched.drain(..) {
            let Some(replica) = self.get(slot) else { continue };
            replica.is_touched = false;
            replica.settle(slot, now, effects);
            if replica.must_adjust_preallocation(now) {
                self.park(slot, now, effects, |_, _| {});
            } else if let Some(at) = replica.next_timeout() {
                self.schedule_timeout(at);
            }
        }
        self.touched = touched;

        self.expire_cache(now);
    }

    /// Returns when [`Shard::run`] must be called next, even without operations.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        if self.codec_budget.has_waiting() {
            Some(MonoTime(0))
        } else {
            earliest(self.next_timeout, self.cache_expiry)
        }
    }

    fn expire_cache(&mut self, now: Now) {
        if self.cache_expiry.take_if(|at| *at <= now.mono).is_some() {
            self.cache.expire();
        }
        if self.cache_expiry.is_none() && !self.cache.is_empty() {
            self.cache_expiry = Some(now.mono.plus_ms(CACHE_EXPIRY_MS));
        }
    }

    /// Runs one operation, or defers it if its replica is parked. `touch` has a replica settled at the end of this
    /// run, and `sweep` applies an operation to all replicas. If the slot has no replica any more, the operation fails
    /// or is dropped.
    fn handle(&mut self, op: Op, now: Now, effects: &mut Effects) {
        let Some(op) = self.defer_if_parked(op) else { return };
        match op {
            Op::Append(append) => {
                // A marker ends its producer's transaction, so the batches that still await their verification must
                // not be appended after it.
                if let Appender::Marker(part) = &append.appender {
                    self.verifications.on_marker(append.slot, &part.marker);
                }
                self.stage(append, now, effects);
            }
            Op::AppendInTransaction(append, verification) => {
                self.append_in_transaction(append, *verification, now, effects);
            }
            Op::Verified(slot, producer, result) => self.on_verified(slot, producer, result, now, effects),
            Op::AwaitCommit(slot, appender) => match self.get(slot) {
                Some(replica) => {
                    replica.await_commit(appender);
                    self.touch(slot);
                }
                None => appender.reject_not_leader(effects),
            },
            Op::AwaitLogStart(slot, log_start, deadline, callback) => match self.get(slot) {
                Some(replica) => {
                    replica.await_log_start(log_start, deadline, callback);
                    self.touch(slot);
                }
                None => callback(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
            },
            Op::Synced(slot, synced) => {
                if let Some(replica) = self.get(slot) {
                    replica.on_synced(slot, synced, now, effects);
                    self.touch(slot);
                }
            }
            Op::LogStartWritten(slot, written) => {
                if let Some(replica) = self.get(slot) {
                    replica.on_log_start_written(written, effects);
                    self.touch(slot);
                }
            }
            Op::Adopt(adopt) => {
                let slot = adopt.slot;

                // `has_compacted` wakes the log cleaner.
                effects.has_compacted |= adopt.config.cleanup_policy.compact;
                self.adopt(*adopt, now);
                // Records recovered after a crash may not be on disk yet. If the topic requires an fsync,
                // this starts it, and they are not readable before it completes.
                self.touch(slot);
            }
            Op::Configure(slot, config) => {
                if let Some(replica) = self.get(slot) {
                    effects.has_compacted |= config.cleanup_policy.compact;
                    replica.configure(config);
                    self.touch(slot);
                }
            }
            Op::LeaderAndIsr(slot, leader_and_isr) => {
                if let Some(replica) = self.get(slot) {
                    replica.apply_leader_state(leader_and_isr, now, effects);
                    self.touch(slot);
                }
            }
            Op::Fetched(slot, leader_epoch, fetched) => {
                if let Some(replica) = self.get(slot) {
                    replica.on_follower_fetch(leader_epoch, fetched, now);
                    self.touch(slot);
                }
            }
            Op::Follow(slot, epoch, follow, on_followed) => {
                self.follow(slot, epoch, follow, on_followed, now, effects)
            }
            Op::Mirror(slot, epoch, op, on_mirrored) => {
                self.mirror(slot, epoch, op, on_mirrored, now, effects)
            }
            Op::InSyncRefused(slot, partition_epoch) => {
                if let Some(replica) = self.get(slot) {
                    replica.on_isr_rejected(partition_epoch);
                    self.touch(slot);
                }
            }
            Op::WithLog(slot, operation) => {
                if self.get(slot).is_some() {
                    self.park(slot, now, effects, move |replica, effects| {
                        replica.with_log(operation, now, effects)
                    });
                }
            }
            Op::TakeOffline(slot) => {
                if let Some(replica) = self.get(slot) {
                    replica.take_offline(effects);
                }
            }
            Op::Release(slot, take) => self.release(slot, take, now, effects),
            Op::Resume(resumed) => self.resume(*resumed, now, effects),
            Op::Barrier(_, callback) => effects.wakes.push(Woken::Then(callback)),
            Op::Remove(removal) => effects.removals.push(removal),
            Op::IsAlive(node, epoch) => self.sweep(Sweep::IsAlive(node, epoch), now, effects),
            Op::CheckInSync(lag_ms) => self.sweep(Sweep::CheckInSync(lag_ms), now, effects),
            Op::Maintain => self.sweep(Sweep::Maintain, now, effects),
            Op::ExpireProducers => self.sweep(Sweep::ExpireProducers, now, effects),
        }
    }

    /// Stages an append. The replica is parked first if the append needs new files, or if its connection has used up
    /// its codec budget.
    fn stage(&mut self, append: Append, now: Now, effects: &mut Effects) {
        let slot = append.slot;
        let sender = Sender::of(&append);
        let spent = sender.filter(|sender| self.codec_budget.is_spent(*sender));
        let Some(replica) = self.get(slot) else { return append.appender.reject_not_leader(effects) };
        if let Some(sender) = spent {
            return self.await_budget(sender, append, now, effects);
        }

        let staging = replica.stage_in_place(append, now, effects);
        self.codec_budget.charge(sender);
        match staging {
            Staging::Staged => self.touch(slot),
            Staging::Refused => {}
            Staging::NeedsFiles(append) => {
                self.park(slot, now, effects, move |replica, effects| replica.stage(append, now, effects));
            }
        }
    }

    fn follow(
        &mut self,
        slot: Slot,
        epoch: LeaderEpoch,
        follow: Follow,
        on_followed: OnFollowed,
        now: Now,
        effects: &mut Effects,
    ) {
        let Some(replica) = self.get(slot) else { return on_followed.report(Followed::Refused) };
        if replica.follows_in_place(&follow, now) {
            replica.follow(epoch, follow, on_followed, now, effects);
            self.touch(slot);
        } else {
            on_followed.report(Followed::Parked);
            self.park(slot, now, effects, move |replica, effects| {
                replica.follow(epoch, follow, on_followed, now, effects)
            });
        }
    }

    fn mirror(
        &mut self,
        slot: Slot,
        epoch: LeaderEpoch,
        op: MirrorOp,
        on_mirrored: OnMirrored,
        now: Now,
        effects: &mut Effects,
    ) {
        let Some(replica) = self.get(slot) else {
            return effects
                .wakes
                .push(Woken::Then(Box::new(move || on_mirrored(Err(MirrorError::NotLeader)))));
        };

        let is_in_place = replica.mirrors_in_place(&op, now);
        let work = move |replica: &mut HostedReplica, effects: &mut Effects| {
            let result = replica.mirror(epoch, op, now, effects);
            effects.wakes.push(Woken::Then(Box::new(move || on_mirrored(result))));
        };
        if is_in_place {
            work(replica, effects);
            self.touch(slot);
        } else {
            self.park(slot, now, effects, work);
        }
    }

    /// Applies an operation to all replicas. A parked replica gets it when it returns.
    fn sweep(&mut self, sweep: Sweep, now: Now, effects: &mut Effects) {
        for deferred in self.parked.values_mut() {
            deferred.push(Deferred::Sweep(sweep));
        }
        for index in 0..self.slots.len() {
            if let Some(replica) = &self.slots[index] {
                self.sweep_one(replica.slot(), sweep, now, effects);
            }
        }
    }

    fn sweep_one(&mut self, slot: Slot, sweep: Sweep, now: Now, effects: &mut Effects) {
        let Some(replica) = self.get(slot) else {
            // A deferred operation has parked or released the replica.
            if let Some(deferred) = self.parked.get_mut(&slot) {
                deferred.push(Deferred::Sweep(sweep));
            }
            return;
        };

        match sweep {
            Sweep::IsAlive(node, epoch) => replica.on_broker_active(node, epoch),
            Sweep::CheckInSync(lag_ms) => replica.maybe_shrink_isr(lag_ms, now),
            Sweep::ExpireProducers => replica.expire_producers(now),
            Sweep::Maintain if replica.has_space_to_reclaim(now) => {
                self.park(slot, now, effects, move |replica, effects| replica.apply_retention(now, effects));
            }
            Sweep::Maintain => replica.release_idle(now, effects),
        }
    }

    fn adopt(&mut self, adopt: Adopt, now: Now) {
        let index = adopt.slot.index as usize;
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        debug_assert!(self.slots[index].is_none(), "a slot is reused only after its release");
        adopt.shared.reader().use_cache(&self.cache);
        self.slots[index] = Some(HostedReplica::new(adopt, now));
    }

    /// Writes the staged batches and completes all waiters before it hands the log back.
    fn release(&mut self, slot: Slot, take: Box<dyn FnOnce(Log) + Send>, now: Now, effects: &mut Effects) {
        if let Some(mut replica) = self.take(slot) {
            replica.settle(slot, now, effects);
            take(replica.release(effects));
        }
    }

    fn on_timeout(&mut self, now: Now, effects: &mut Effects) {
        self.next_timeout = None;
        for index in 0..self.slots.len() {
            let Some(replica) = &mut self.slots[index] else { continue };
            let slot = replica.slot();
            replica.remove_deleted_files(now, effects);
            replica.record_delayed_high_watermark(now, effects);
            match replica.next_timeout() {
                Some(at) if at <= now.mono => self.touch(slot),
                Some(at) => self.schedule_timeout(at),
                None => {}
            }
        }
    }

    fn get(&mut self, slot: Slot) -> Option<&mut HostedReplica> {
        self.slots.get_mut(slot.index as usize)?.as_mut().filter(|replica| replica.slot() == slot)
    }

    fn take(&mut self, slot: Slot) -> Option<HostedReplica> {
        self.slots.get_mut(slot.index as usize)?.take_if(|replica| replica.slot() == slot)
    }

    /// Adds a replica to those that are settled at the end of this run.
    fn touch(&mut self, slot: Slot) {
        if let Some(replica) = self.get(slot)
            && !std::mem::replace(&mut replica.is_touched, true)
        {
            self.touched.push(slot);
        }
    }

    fn schedule_timeout(&mut self, at: MonoTime) {
        self.next_timeout = earliest(self.next_timeout, Some(at));
    }
}

#[inline]
fn earliest(first: Option<MonoTime>, second: Option<MonoTime>) -> Option<MonoTime> {
    match (first, second) {
        (Some(first), Some(second)) => Some(first.min(second)),
        _ => first.or(second),
    }
}
