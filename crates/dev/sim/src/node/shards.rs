//! A node's shards and the work that they have handed to other threads.

use std::sync::Arc;

use base::time::{MonoTime, Now};
use broker::partition::Slot;
use broker::removal::Removal;
use broker::shard::{Effects, FileJob, JournalTrim, Op, Shard, ShardQueue};
use storage::flush::SyncJob;
use storage::log_start_job::LogStartJob;

use super::Flag;

/// So small that fetches both hit and miss it.
const CACHE_BYTES: usize = 4 << 10;

/// All shards, of every log directory.
#[derive(Default)]
pub(super) struct Shards {
    shards: Vec<Driven>,
    /// Each with the shard that has requested it.
    pub(super) pending: Vec<(usize, DiskJob)>,
    /// Whether any shard hosts a compacted log.
    pub(super) has_compacted: bool,
}

pub(super) enum DiskJob {
    Sync(Slot, SyncJob),
    Files(FileJob),
    LogStart(Slot, LogStartJob),
    Remove(Removal),
    Trim(JournalTrim),
}

struct Driven {
    shard: Shard,
    queue: Arc<ShardQueue>,
    woken: Flag,
}

impl Shards {
    /// Adds a shard and returns its queue.
    pub(super) fn add(&mut self) -> Arc<ShardQueue> {
        let woken = Flag::default();
        let queue = Arc::new(ShardQueue::new(woken.waker()));
        self.shards.push(Driven { shard: Shard::new(CACHE_BYTES), queue: queue.clone(), woken });
        queue
    }

    pub(super) fn busy(&self, now: Now) -> Vec<usize> {
        let due = |shard: &Driven| shard.shard.next_timeout().is_some_and(|at| at <= now.mono);
        let busy = self.shards.iter().enumerate().filter(|(_, shard)| shard.woken.is_set() || due(shard));
        busy.map(|(index, _)| index).collect()
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.shards.iter().filter_map(|shard| shard.shard.next_timeout()).min()
    }

    pub(super) fn run(&mut self, index: usize, now: Now) {
        let driven = &mut self.shards[index];
        driven.woken.take();
        let (mut ops, mut effects) = (Vec::new(), Effects::default());
        driven.queue.drain(&mut ops);
        driven.shard.run(&mut ops, now, &mut effects);
        self.has_compacted |= effects.has_compacted;
        effects.wake();
        self.pending.extend(effects.syncs.into_iter().map(|(slot, job)| (index, DiskJob::Sync(slot, job))));
        self.pending.extend(effects.file_jobs.into_iter().map(|job| (index, DiskJob::Files(job))));
        let log_starts = effects.log_start_jobs.into_iter();
        self.pending.extend(log_starts.map(|(slot, job)| (index, DiskJob::LogStart(slot, job))));
        self.pending.extend(effects.journal_trims.into_iter().map(|trim| (index, DiskJob::Trim(trim))));
        self.pending.extend(effects.removals.into_iter().map(|removal| (index, DiskJob::Remove(removal))));
    }

    pub(super) fn run_disk_job(&mut self, index: usize) {
        let (shard, job) = self.pending.remove(index);
        let queue = &self.shards[shard].queue;
        match job {
            DiskJob::Sync(slot, job) => queue.submit_one(Op::Synced(slot, job.run())),
            DiskJob::Files(job) => queue.submit_one(job.run()),
            DiskJob::LogStart(slot, job) => queue.submit_one(Op::LogStartWritten(slot, job.run())),
            DiskJob::Trim(trim) => trim.run(),
            DiskJob::Remove(removal) => removal.run(&|_| {}),
        }
    }

    /// Runs the shards and their file jobs until all submitted operations are applied.
    pub(super) fn drain(&mut self, now: Now) {
        loop {
            if let Some(index) = self.shards.iter().position(|shard| shard.woken.is_set()) {
                self.run(index, now);
            } else if let Some(index) =
                self.pending.iter().position(|(_, job)| matches!(job, DiskJob::Files(_)))
            {
                self.run_disk_job(index);
            } else {
                return;
            }
        }
    }
}
