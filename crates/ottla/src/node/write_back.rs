//! The background I/O thread of a log directory: early write-back of dirty pages, and fsyncs of closed
//! segments.
//!
//! ```text
//!  shards ─► foreground fsyncs ─► fsync threads      (see `shards`)
//!     └────► write-back and background fsyncs, in order ─► this thread
//! ```
//! Invariant: write-back keeps pace with appends, but yields to foreground fsyncs (those that a request waits
//! for). While these are active, each chunk is delayed by up to [`PAUSE`], unless the backlog has reached
//! [`LEFT_MAX`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use base::time::MonoTime;
use net::clock::SystemClock;
use storage::flush::{SyncJob, Synced};
use storage::write_back::WriteBack;

use super::shards::SyncRequest;

/// Foreground fsyncs count as active for this long after the last one, since another is likely to follow.
const EXPECTED: Duration = Duration::from_millis(50);
/// The maximum delay of a write-back chunk while foreground fsyncs are active.
const PAUSE: Duration = Duration::from_millis(100);
/// The backlog at which write-back stops yielding: the kernel would otherwise flush it all in one burst.
const LEFT_MAX: u64 = 2 << 30;

/// Tracks the foreground fsyncs of the whole process.
#[derive(Clone)]
pub struct Syncs {
    clock: SystemClock,
    awaited: Arc<Awaited>,
}

#[derive(Default)]
struct Awaited {
    under_way: AtomicUsize,
    /// When the last foreground fsync completed, in nanoseconds of the monotonic clock.
    ended: AtomicU64,
}

/// The handle to the background I/O thread.
#[derive(Clone)]
pub struct Leisure {
    sender: Sender<Task>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Bytes that wait to be written back.
    left: AtomicU64,
    stopping: AtomicBool,
}

enum Task {
    WriteBack(WriteBack),
    Sync(SyncRequest),
}

impl Syncs {
    /// Creates a tracker with no fsync in flight.
    pub fn new(clock: SystemClock) -> Self {
        Self { clock, awaited: Arc::default() }
    }

    /// Runs a foreground fsync on the calling thread.
    pub fn run(&self, job: SyncJob) -> Synced {
        self.awaited.under_way.fetch_add(1, Ordering::Relaxed);
        let synced = job.run();
        self.awaited.ended.store(self.clock.now().mono.0, Ordering::Relaxed);
        self.awaited.under_way.fetch_sub(1, Ordering::Relaxed);
        synced
    }

    fn are_awaited(&self) -> bool {
        let ended = MonoTime(self.awaited.ended.load(Ordering::Relaxed));
        let is_recent = ended != MonoTime::default() && self.clock.now().mono.since(ended) < EXPECTED;
        is_recent || self.awaited.under_way.load(Ordering::Relaxed) > 0
    }
}

impl Leisure {
    /// Starts the thread of log directory number `dir`.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(dir: usize, syncs: Syncs) -> io::Result<(Self, JoinHandle<()>)> {
        let (sender, tasks) = channel();
        let shared = Arc::new(Shared::default());
        let of_thread = shared.clone();
        let run = move || run(&tasks, &of_thread, &syncs);
        let thread = std::thread::Builder::new().name(format!("write-back-{dir}")).spawn(run)?;
        Ok((Self { sender, shared }, thread))
    }

    /// Queues a byte range for write-back.
    pub fn write_back(&self, piece: WriteBack) {
        self.shared.left.fetch_add(piece.size_bytes(), Ordering::Relaxed);
        self.send(Task::WriteBack(piece));
    }

    /// Queues a background fsync.
    pub fn sync(&self, request: SyncRequest) {
        self.send(Task::Sync(request));
    }

    /// Discards the remaining tasks. That is safe, because closing a log fsyncs it.
    pub fn stop(&self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
    }

    fn send(&self, task: Task) {
        self.sender.send(task).expect("the write-back thread outlives its senders");
    }
}

fn run(tasks: &Receiver<Task>, shared: &Shared, syncs: &Syncs) {
    let is_stopping = || shared.stopping.load(Ordering::Relaxed);
    for task in tasks {
        match task {
            _ if is_stopping() => {}
            Task::WriteBack(piece) => {
                let mut waited = Duration::ZERO;
                while waited < PAUSE
                    && shared.left.load(Ordering::Relaxed) < LEFT_MAX
                    && syncs.are_awaited()
                    && !is_stopping()
                {
                    const STEP: Duration = Duration::from_millis(5);
                    std::thread::sleep(STEP);
                    waited += STEP;
                }
                piece.run();
                shared.left.fetch_sub(piece.size_bytes(), Ordering::Relaxed);
            }
            Task::Sync(request) => request.run(SyncJob::run),
        }
    }
}
