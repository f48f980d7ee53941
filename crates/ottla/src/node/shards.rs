//! The threads of a log directory: one per shard, and the fsync threads.
//!
//! ```text
//!  connections ─► shard (see `runner`) ─► fsync jobs ─► fsync threads, or `write_back` if no request waits
//!                   ▲                                       │
//!                   └────────────── Op::Synced ◄────────────┘
//! ```

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::partition::Slot;
use broker::queue::Queue;
use broker::shard::{Effects, Op, Shard, ShardQueue};
use net::clock::SystemClock;
use storage::sync::{SyncJob, Synced};

use super::cleaner::CleanerBell;
use super::inline_worker::{Runner, Worker};
use super::write_back::{Leisure, Syncs};

/// The maximum number of concurrent fsyncs per log directory.
const SYNC_THREADS: usize = 2;

/// The shards of one log directory.
pub struct ShardThreads {
    runners: Vec<Arc<Runner<ShardWorker>>>,
    leisure: Leisure,
    threads: Vec<JoinHandle<()>>,
}

/// An fsync job and the shard to notify when it completes.
pub struct SyncRequest {
    queue: Arc<ShardQueue>,
    slot: Slot,
    job: SyncJob,
}

impl SyncRequest {
    /// Executes the job with `run`, and submits the result to the shard.
    pub fn run(self, run: impl FnOnce(SyncJob) -> Synced) {
        self.queue.submit_one(Op::Synced(self.slot, run(self.job)));
    }
}

impl ShardThreads {
    /// Starts `count` shards for log directory `dir`. They wake `cleaner` when a log becomes compacted.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(
        dir: usize,
        count: usize,
        clock: SystemClock,
        awaited: &Syncs,
        cleaner: &CleanerBell,
    ) -> io::Result<Self> {
        let (leisure, thread) = Leisure::start(dir, awaited.clone())?;
        let mut threads = vec![thread];
        let (syncs, requests) = channel();
        let requests = Arc::new(Mutex::new(requests));
        for index in 0..SYNC_THREADS {
            let (requests, awaited) = (requests.clone(), awaited.clone());
            let name = format!("sync-{dir}-{index}");
            let run = move || run_syncs(&requests, &awaited);
            threads.push(std::thread::Builder::new().name(name).spawn(run)?);
        }
        let mut runners = Vec::new();
        for index in 0..count {
            let (syncs, leisure, cleaner) = (syncs.clone(), leisure.clone(), cleaner.clone());
            let (shard, effects) = Default::default();
            let worker = ShardWorker { shard, effects, syncs, leisure, cleaner };
            let runner = Runner::new(clock, ShardQueue::new, |_| worker);
            runners.push(runner.clone());
            let name = format!("shard-{dir}-{index}");
            threads.push(std::thread::Builder::new().name(name).spawn(move || runner.run_to_end())?);
        }
        Ok(Self { runners, leisure, threads })
    }

    /// Returns the queue of each shard.
    pub fn queues(&self) -> Vec<Arc<ShardQueue>> {
        self.runners.iter().map(|runner| runner.entrance().clone()).collect()
    }

    /// Closes the queues and waits until every shard has drained its queue.
    pub fn stop(self) {
        self.leisure.stop();
        drop(self.leisure);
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
    leisure: Leisure,
    cleaner: CleanerBell,
}

impl Worker for ShardWorker {
    type Item = Op;
    type Entrance = ShardQueue;

    fn queue(entrance: &ShardQueue) -> &Queue<Op> {
        entrance
    }

    fn run(&mut self, queue: &Arc<ShardQueue>, ops: &mut Vec<Op>, now: Now) {
        self.shard.run(ops, now, &mut self.effects);
        for (slot, job) in self.effects.syncs.drain(..) {
            let request = SyncRequest { queue: queue.clone(), slot, job };
            match request.job.is_awaited() {
                true => self.syncs.send(request).expect("sync threads live as long as a shard can send"),
                false => self.leisure.sync(request),
            }
        }
        self.effects.write_backs.drain(..).for_each(|piece| self.leisure.write_back(piece));
        self.effects.wake();
        if std::mem::take(&mut self.effects.has_compacted) {
            self.cleaner.ring();
        }
        for failure in self.effects.failures.drain(..) {
            tracing::error!(%failure, "a partition went offline because its disk failed");
        }
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        self.shard.next_timeout()
    }
}

fn run_syncs(requests: &Mutex<Receiver<SyncRequest>>, awaited: &Syncs) {
    loop {
        let request = requests.lock().recv();
        let Ok(request) = request else { return };
        request.run(|job| awaited.run(job));
    }
}
