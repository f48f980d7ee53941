//! The threads of a log directory: one per shard, and those that wait for the disk on their behalf.
//!
//! ```text
//!  connections ─► shard ─► fsync jobs ─► fsync threads, or `write_back` if no request waits ─► Op::Synced
//!                   ├────► file jobs ──► file threads ─► Op::Resume
//!                   ├────► log start offsets ─► file threads ─► Op::LogStartWritten
//!                   ├────► journal trims ─► file threads
//!                   └────► removals ───► `remover`
//! ```

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::mpsc_queue::Queue;
use broker::partition::Slot;
use broker::shard::{Effects, FileJob, JournalTrim, Op, Shard, ShardQueue};
use net::clock::SystemClock;
use storage::flush::{SyncJob, Synced};
use storage::log_start_job::LogStartJob;

use super::cleaner::CleanerWaker;
use super::inline_worker::{Runner, Worker};
use super::remover::Remover;
use super::write_back::{BackgroundIo, Syncs};

/// The maximum number of concurrent fsyncs per log directory.
const SYNC_THREADS: usize = 2;
/// The maximum number of partitions per log directory whose files are changed at once.
const FILE_THREADS: usize = 4;
/// The most bytes of recent batches that one shard caches, and that all shards of a log directory cache together.
const SHARD_CACHE_BYTES: usize = 2 << 20;
const DIRECTORY_CACHE_BYTES: usize = 4 << 20;
const POOLS_OUTLIVE_SHARDS: &str = "the threads of a pool live as long as a shard can send";

/// The shards of one log directory.
pub struct ShardThreads {
    runners: Vec<Arc<Runner<ShardWorker>>>,
    background_io: BackgroundIo,
    remover: Remover,
    threads: Vec<JoinHandle<()>>,
}

/// Fsync jobs that run one after another, and the shard to notify when all are complete.
pub struct SyncRequest {
    queue: Arc<ShardQueue>,
    jobs: Vec<(Slot, SyncJob)>,
}

/// The work of a file thread.
enum FileTask {
    Parked(Arc<ShardQueue>, FileJob),
    LogStart(Arc<ShardQueue>, Slot, LogStartJob),
    Trim(JournalTrim),
}

impl FileTask {
    fn run(self) {
        match self {
            Self::Parked(queue, job) => queue.submit_one(job.run()),
            Self::LogStart(queue, slot, job) => queue.submit_one(Op::LogStartWritten(slot, job.run())),
            Self::Trim(trim) => trim.run(),
        }
    }
}

impl SyncRequest {
    /// Executes the jobs with `run`, and submits the results to the shard.
    pub fn run(self, run: impl Fn(SyncJob) -> Synced) {
        let mut results = self.jobs.into_iter().map(|(slot, job)| Op::Synced(slot, run(job))).collect();
        self.queue.submit(&mut results);
    }
}

impl ShardThreads {
    /// Starts `count` shards for the log directory with the index `dir`. A shard wakes `cleaner` when a log becomes
    /// compacted. `awaited` runs and tracks the fsyncs that requests wait for.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(
        dir: usize,
        count: usize,
        clock: SystemClock,
        awaited: &Syncs,
        cleaner: &CleanerWaker,
    ) -> io::Result<Self> {
        let (background_io, thread) = BackgroundIo::start(dir, awaited.clone())?;
        let mut threads = vec![thread];
        let (remover, thread) = Remover::start(dir)?;
        threads.push(thread);

        let awaited = awaited.clone();
        let run_sync = move |request: SyncRequest| request.run(|job| awaited.run(job));
        let syncs = start_pool(&format!("sync-{dir}"), SYNC_THREADS, run_sync, &mut threads)?;
        let file_jobs = start_pool(&format!("files-{dir}"), FILE_THREADS, FileTask::run, &mut threads)?;

        let mut runners = Vec::new();
        for index in 0..count {
            let worker = ShardWorker {
                // The shards share the directory's allowance for caching recent batches, and each has a limit of its
                // own too.
                shard: Shard::new(SHARD_CACHE_BYTES.min(DIRECTORY_CACHE_BYTES / count)),
                effects: Effects::default(),
                syncs: syncs.clone(),
                file_jobs: file_jobs.clone(),
                background_io: background_io.clone(),
                remover: remover.clone(),
                cleaner: cleaner.clone(),
            };
            let runner = Runner::new(clock, ShardQueue::new, |_| worker);
            runners.push(runner.clone());
            let name = format!("shard-{dir}-{index}");
            threads.push(std::thread::Builder::new().name(name).spawn(move || runner.run_to_end())?);
        }
        Ok(Self { runners, background_io, remover, threads })
    }

    /// Returns the queue of each shard.
    pub fn queues(&self) -> Vec<Arc<ShardQueue>> {
        self.runners.iter().map(|runner| runner.inbox().clone()).collect()
    }

    /// Closes the queues and waits until every shard has drained its queue.
    pub fn stop(self) {
        self.background_io.stop();
        drop(self.background_io);
        self.remover.stop();

        for runner in self.runners {
            runner.close();
        }
        // The I/O threads exit when the last shard has dropped its sender.
        for thread in self.threads {
            // A shard that panicked has aborted the process already.
            let _ = thread.join();
        }
    }
}

/// A shard, with the channels to which it hands off background work.
struct ShardWorker {
    shard: Shard,
    effects: Effects,
    syncs: Sender<SyncRequest>,
    file_jobs: Sender<FileTask>,
    background_io: BackgroundIo,
    remover: Remover,
    cleaner: CleanerWaker,
}

impl ShardWorker {
    fn start_syncs(&mut self, queue: &Arc<ShardQueue>) {
        // The jobs that use the journal share one fsync. They form one request, so that they also share one run of the
        // shard afterwards.
        let jobs: Vec<_> = self.effects.syncs.extract_if(.., |(_, job)| job.uses_journal()).collect();
        if !jobs.is_empty() {
            self.syncs.send(SyncRequest { queue: queue.clone(), jobs }).expect(POOLS_OUTLIVE_SHARDS);
        }

        for (slot, job) in self.effects.syncs.drain(..) {
            let is_awaited = job.is_awaited();
            let request = SyncRequest { queue: queue.clone(), jobs: vec![(slot, job)] };
            if is_awaited {
                self.syncs.send(request).expect(POOLS_OUTLIVE_SHARDS);
            } else {
                self.background_io.sync(request);
            }
        }
    }
}

impl Worker for ShardWorker {
    type Item = Op;
    type Inbox = ShardQueue;

    fn queue(inbox: &ShardQueue) -> &Queue<Op> {
        inbox
    }

    fn run(&mut self, queue: &Arc<ShardQueue>, ops: &mut Vec<Op>, now: Now) {
        self.shard.run(ops, now, &mut self.effects);

        if !self.effects.syncs.is_empty() {
            self.start_syncs(queue);
        }
        for job in self.effects.file_jobs.drain(..) {
            self.file_jobs.send(FileTask::Parked(queue.clone(), job)).expect(POOLS_OUTLIVE_SHARDS);
        }
        while let Some((slot, job)) = self.effects.log_start_jobs.pop() {
            self.file_jobs.send(FileTask::LogStart(queue.clone(), slot, job)).expect(POOLS_OUTLIVE_SHARDS);
        }
        while let Some(trim) = self.effects.journal_trims.pop() {
            self.file_jobs.send(FileTask::Trim(trim)).expect(POOLS_OUTLIVE_SHARDS);
        }

        for removal in self.effects.removals.drain(..) {
            self.remover.remove(removal);
        }
        self.effects.write_backs.drain(..).for_each(|piece| self.background_io.write_back(piece));

        self.effects.wake();
        if std::mem::take(&mut self.effects.has_compacted) {
            self.cleaner.wake();
        }
        for failure in self.effects.failures.drain(..) {
            tracing::error!(%failure, "a partition went offline because its disk failed");
        }
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        self.shard.next_timeout()
    }
}

/// Starts `count` threads that call `run` with each task, until the last sender is dropped.
fn start_pool<T: Send + 'static>(
    name: &str,
    count: usize,
    run: impl Fn(T) + Clone + Send + 'static,
    threads: &mut Vec<JoinHandle<()>>,
) -> io::Result<Sender<T>> {
    let (sender, tasks) = channel();
    let tasks = Arc::new(Mutex::new(tasks));
    for index in 0..count {
        let tasks = tasks.clone();
        let run = run.clone();
        let run_tasks = move || {
            loop {
                let task = tasks.lock().recv();
                let Ok(task) = task else { return };
                run(task);
            }
        };
        threads.push(std::thread::Builder::new().name(format!("{name}-{index}")).spawn(run_tasks)?);
    }
    Ok(sender)
}
