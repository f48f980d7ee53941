//! A shard: the partitions that one thread at a time works on, and the queue by which others reach them.
//!
//! ```text
//!  connections ──► ShardQueue ──► Shard::run: stage all ─► one write per partition ─► answers ─► wakes
//!  sync pool   ──►    (ops)                                        └─► sync jobs ──► sync pool
//! ```
//! A plain value: whoever drives it brings the ops and the time, and carries out the effects. Invariants: a partition has
//! at most one sync under way; nobody is woken before everything that was drained together is answered.

mod appender;
mod hosted;
mod queue;
mod verifications;

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use bytes::Bytes;
use machine::Producer;
use replication::acks::Acks;
use replication::leader::Fetched;
use storage::config::LogConfig;
use storage::log::Log;
use storage::sync::{SyncJob, Synced};
use storage::write_back::WriteBack;

use crate::in_sync::InSync;
use crate::partition::{PartitionShared, Slot, Standing};

pub(crate) use appender::origin_of;
pub use appender::{Appender, CoordinatorPart, MISPLACED, MarkerPart, OnWritten, Outcome, Told, Woken};
use hosted::Hosted;
pub use hosted::{Follow, Followed, OnFollowed};
pub use queue::{ShardOps, ShardQueue};
use verifications::Verifications;
pub use verifications::{Verdict, Verification};

/// One thing to do for a partition.
pub enum Op {
    /// A batch.
    Append(Append),
    /// A batch that is part of a transaction, if the transaction's coordinator knows of that.
    AppendInTransaction(Append, Verification),
    /// The coordinator says whether a producer's partition takes part.
    Verified(Slot, Producer, Verdict),
    /// Tells when everything that is in the log now is committed.
    AwaitCommit(Slot, Appender),
    /// Tells when the logs of all in sync begin there or later, or the time is over.
    AwaitLogStart(Slot, Offset, MonoTime, OnLogStart),
    /// A log to own from now on.
    Adopt(Box<Adopt>),
    /// Another configuration.
    Configure(Slot, Arc<LogConfig>),
    /// This node leads or follows from now on, or others must have what it leads.
    Stand(Slot, Standing),
    /// A sync ended.
    Synced(Slot, Synced),
    /// The log is handed back, to be closed or deleted.
    Release(Slot, Box<dyn FnOnce(Log) + Send>),
    /// Something to do with the log on the thread that owns it, such as a step of a compaction. An error takes the log
    /// offline. Dropped if the log is not here.
    Visit(Slot, Visit),
    /// The log's directory failed.
    TakeOffline(Slot),
    /// A follower has come further.
    Fetched(Slot, Fetched),
    /// This process of a broker is alive, as the metadata say: it may be in sync, in all partitions.
    IsAlive(NodeId, BrokerEpoch),
    /// What the leader of an epoch has for this follower.
    Follow(Slot, LeaderEpoch, Follow, OnFollowed),
    /// The controller will not have the ISR that was asked for in this epoch of the partition.
    InSyncRefused(Slot, i32),
    /// Followers that have lagged for longer than so many ms are to be left out, in all partitions.
    CheckInSync(i64),
    /// Retention, for all partitions.
    Maintain,
    /// Producers that have been idle for too long are forgotten, in all partitions.
    ExpireProducers,
}

/// Told that a log begins elsewhere for everybody, or why that is not known.
pub type OnLogStart = Box<dyn FnOnce(Result<(), ErrorCode>) + Send>;

/// What an [`Op::Visit`] does.
pub type Visit = Box<dyn FnOnce(&mut Log, Now) -> Result<(), storage::Error> + Send>;

/// A batch to append.
pub struct Append {
    /// Where.
    pub slot: Slot,
    /// The batch as it was sent.
    pub batch: Bytes,
    /// When its appender is answered.
    pub acks: Acks,
    /// Who is told what came of it.
    pub appender: Appender,
}

/// A log that comes to a shard.
pub struct Adopt {
    /// Its place, given by the queue.
    pub slot: Slot,
    /// The log.
    pub log: Log,
    /// Its shared side.
    pub shared: Arc<PartitionShared>,
    /// What governs it.
    pub config: Arc<LogConfig>,
    /// What this node is to it.
    pub standing: Standing,
    /// Where it asks for another ISR.
    pub in_sync: Arc<InSync>,
}

/// What a shard asks its driver to do after a run.
#[derive(Default)]
pub struct Effects {
    /// Those that have an answer.
    pub wakes: Vec<Woken>,
    /// Syncs to run elsewhere; their end comes back as [`Op::Synced`].
    pub syncs: Vec<(Slot, SyncJob)>,
    /// Bytes that may go to the disk when there is time, elsewhere.
    pub write_backs: Vec<WriteBack>,
    /// Logs that went offline, by name with the reason.
    pub failures: Vec<String>,
    /// There is a log whose `cleanup.policy` has `compact`, which it may not have had before.
    pub has_compacted: bool,
}

impl Effects {
    /// Wakes those that have an answer.
    pub fn wake(&mut self) {
        for woken in self.wakes.drain(..) {
            woken.wake();
        }
    }
}

/// Partitions that are worked on together.
#[derive(Default)]
pub struct Shard {
    slots: Vec<Option<Hosted>>,
    /// Slots with something staged in this run, each once.
    touched: Vec<Slot>,
    verifications: Verifications,
    /// When the first log asks for a look: see [`Hosted::next_timeout`].
    next_timeout: Option<MonoTime>,
}

impl Shard {
    /// Does all of `ops`, leaving it empty, and says in `effects` what is left to others.
    pub fn run(&mut self, ops: &mut Vec<Op>, now: Now, effects: &mut Effects) {
        for op in ops.drain(..) {
            self.on(op, now, effects);
        }
        if self.next_timeout.is_some_and(|at| at <= now.mono) {
            self.on_timeout(now, effects);
        }
        let mut touched = std::mem::take(&mut self.touched);
        for slot in touched.drain(..) {
            let Some(hosted) = self.get(slot) else { continue };
            hosted.is_touched = false;
            hosted.settle(slot, now, effects);
            if let Some(at) = hosted.next_timeout() {
                self.look_at(at);
            }
        }
        self.touched = touched;
    }

    /// When [`Shard::run`] must be called at the latest, if only with no ops.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.next_timeout
    }

    fn on(&mut self, op: Op, now: Now, effects: &mut Effects) {
        match op {
            Op::Append(append) => {
                if let Appender::Marker(part) = &append.appender {
                    self.verifications.ended(append.slot, &part.marker);
                }
                self.stage(append, now, effects);
            }
            Op::AppendInTransaction(append, verification) => {
                self.append_in_transaction(append, verification, now, effects);
            }
            Op::Verified(slot, producer, verdict) => self.verified(slot, producer, verdict, now, effects),
            Op::AwaitCommit(slot, appender) => match self.get(slot) {
                Some(hosted) => {
                    hosted.await_commit(appender);
                    self.touch(slot);
                }
                None => appender.refuse_gone(effects),
            },
            Op::AwaitLogStart(slot, log_start, until, then) => match self.get(slot) {
                Some(hosted) => {
                    hosted.await_log_start(log_start, until, then);
                    self.touch(slot);
                }
                None => then(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
            },
            Op::Synced(slot, synced) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.synced(slot, synced, now, effects);
                    self.touch(slot);
                }
            }
            Op::Adopt(adopt) => {
                let slot = adopt.slot;
                effects.has_compacted |= adopt.config.cleanup_policy.compact;
                self.adopt(*adopt, now);
                // What a crash left may not be on disk yet: where that counts, nothing is readable before it is.
                self.touch(slot);
            }
            Op::Configure(slot, config) => {
                if let Some(hosted) = self.get(slot) {
                    effects.has_compacted |= config.cleanup_policy.compact;
                    hosted.configure(config);
                    self.touch(slot);
                }
            }
            Op::Stand(slot, standing) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.stand(standing, now, effects);
                    self.touch(slot);
                }
            }
            Op::Fetched(slot, fetched) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.fetched(fetched, now);
                    self.touch(slot);
                }
            }
            Op::IsAlive(node, epoch) => {
                self.slots.iter_mut().flatten().for_each(|hosted| hosted.is_alive(node, epoch));
            }
            Op::Follow(slot, epoch, follow, on_followed) => match self.get(slot) {
                Some(hosted) => {
                    hosted.follow(epoch, follow, on_followed, now, effects);
                    self.touch(slot);
                }
                None => on_followed(Followed::Refused),
            },
            Op::InSyncRefused(slot, partition_epoch) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.in_sync_refused(partition_epoch);
                    self.touch(slot);
                }
            }
            Op::CheckInSync(lag_ms) => {
                self.slots.iter_mut().flatten().for_each(|hosted| hosted.check_in_sync(lag_ms, now));
            }
            Op::Visit(slot, visit) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.visit(visit, now, effects);
                    let next = hosted.next_timeout();
                    next.into_iter().for_each(|at| self.look_at(at));
                }
            }
            Op::TakeOffline(slot) => {
                if let Some(hosted) = self.get(slot) {
                    hosted.take_offline(effects);
                }
            }
            Op::Release(slot, take) => self.release(slot, take, now, effects),
            Op::Maintain => {
                let hosted = self.slots.iter_mut().flatten();
                let next = hosted.filter_map(|hosted| {
                    hosted.maintain(now, effects);
                    hosted.next_timeout()
                });
                next.min().into_iter().for_each(|at| self.look_at(at));
            }
            Op::ExpireProducers => {
                self.slots.iter_mut().flatten().for_each(|hosted| hosted.expire_producers(now));
            }
        }
    }

    fn stage(&mut self, append: Append, now: Now, effects: &mut Effects) {
        let slot = append.slot;
        match self.get(slot) {
            Some(hosted) => {
                if hosted.stage(append, now, effects) && !std::mem::replace(&mut hosted.is_touched, true) {
                    self.touched.push(slot);
                }
            }
            None => append.appender.refuse_gone(effects),
        }
    }

    fn adopt(&mut self, adopt: Adopt, now: Now) {
        let index = adopt.slot.index as usize;
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        debug_assert!(self.slots[index].is_none(), "a slot is given out again only after its release");
        self.slots[index] = Some(Hosted::new(adopt, now));
    }

    /// Everything staged is written and answered before the log leaves.
    fn release(&mut self, slot: Slot, take: Box<dyn FnOnce(Log) + Send>, now: Now, effects: &mut Effects) {
        if let Some(hosted) = self.get(slot) {
            hosted.settle(slot, now, effects);
            let hosted = self.slots[slot.index as usize].take().expect("it was there just now");
            take(hosted.release(effects));
        }
    }

    fn on_timeout(&mut self, now: Now, effects: &mut Effects) {
        self.next_timeout = None;
        for index in 0..self.slots.len() {
            let Some(hosted) = &mut self.slots[index] else { continue };
            let slot = hosted.slot();
            hosted.remove_deleted_files(now, effects);
            match hosted.next_timeout() {
                Some(at) if at <= now.mono => self.touch(slot),
                Some(at) => self.look_at(at),
                None => {}
            }
        }
    }

    fn get(&mut self, slot: Slot) -> Option<&mut Hosted> {
        self.slots.get_mut(slot.index as usize)?.as_mut().filter(|hosted| hosted.slot() == slot)
    }

    fn touch(&mut self, slot: Slot) {
        if let Some(hosted) = self.get(slot)
            && !std::mem::replace(&mut hosted.is_touched, true)
        {
            self.touched.push(slot);
        }
    }

    fn look_at(&mut self, at: MonoTime) {
        self.next_timeout = Some(self.next_timeout.map_or(at, |next| next.min(at)));
    }
}
