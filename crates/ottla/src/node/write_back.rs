//! The background I/O thread of a log directory: early write-back of dirty pages, and fsyncs of closed
//! segments.
//!
//! ```text
//!  shards ─► foreground fsyncs ─► fsync threads      (see `shards`)
//!     └────► write-back and background fsyncs, in order ─► this thread
//! ```
//! Invariant: write-back keeps pace with appends, but yields to foreground fsyncs (those that a request waits
//! for). While these are active, each chunk is delayed by up to [`CHUNK_DELAY_MAX`], unless the backlog has reached
//! [`BACKLOG_MAX_BYTES`].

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
const FSYNC_ACTIVE_WINDOW: Duration = Duration::from_millis(50);
/// The maximum delay of a write-back chunk while foreground fsyncs are active.
const CHUNK_DELAY_MAX: Duration = Duration::from_millis(100);
/// The backlog at which write-back stops yielding: the kernel would otherwise flush it all in one burst.
const BACKLOG_MAX_BYTES: u64 = 2 << 30;

/// Tracks the foreground fsyncs of the whole process.
#[derive(Clone)]
pub struct Syncs {
    clock: SystemClock,
    foreground: Arc<ForegroundFsyncs>,
}

#[derive(Default)]
struct ForegroundFsyncs {
    in_flight: AtomicUsize,
    /// When the last foreground fsync completed, in nanoseconds of the monotonic clock.
    last_completed: AtomicU64,
}

/// The handle to the background I/O thread.
#[derive(Clone)]
pub struct BackgroundIo {
    sender: Sender<Task>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Bytes that wait to be written back.
    backlog_bytes: AtomicU64,
    stopping: AtomicBool,
}

enum Task {
    WriteBack(WriteBack),
    Sync(SyncRequest),
}

impl Syncs {
    /// Creates a tracker with no fsync in flight.
    pub fn new(clock: SystemClock) -> Self {
        Self { clock, foreground: Arc::default() }
    }

    /// Runs a foreground fsync on the calling thread.
    pub fn run(&self, job: SyncJob) -> Synced {
        self.foreground.in_flight.fetch_add(1, Ordering::Relaxed);
        let synced = job.run();
        self.foreground.last_completed.store(self.clock.now().mono.0, Ordering::Relaxed);
        self.foreground.in_flight.fetch_sub(1, Ordering::Relaxed);
        synced
    }

    fn is_foreground_active(&self) -> bool {
        let last_completed = MonoTime(self.foreground.last_completed.load(Ordering::Relaxed));
        let is_recent = last_completed != MonoTime::default()
            && self.clock.now().mono.since(last_completed) < FSYNC_ACTIVE_WINDOW;
        is_recent || self.foreground.in_flight.load(Ordering::Relaxed) > 0
    }
}

impl BackgroundIo {
    /// Starts the thread of log directory number `dir`.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(dir: usize, syncs: Syncs) -> io::Result<(Self, JoinHandle<()>)> {
        let (sender, tasks) = channel();
        let shared = Arc::new(Shared::default());
        let thread_shared = shared.clone();
        let run = move || run(&tasks, &thread_shared, &syncs);
        let thread = std::thread::Builder::new().name(format!("write-back-{dir}")).spawn(run)?;
        Ok((Self { sender, shared }, thread))
    }

    /// Queues a byte range for write-back.
    pub fn write_back(&self, piece: WriteBack) {
        self.shared.backlog_bytes.fetch_add(piece.size_bytes(), Ordering::Relaxed);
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

/// Runs the queued tasks in order, until every sender has been dropped.
fn run(tasks: &Receiver<Task>, shared: &Shared, syncs: &Syncs) {
    let is_stopping = || shared.stopping.load(Ordering::Relaxed);
    for task in tasks {
        match task {
            _ if is_stopping() => {}
            Task::WriteBack(piece) => {
                let mut waited = Duration::ZERO;
                while waited < CHUNK_DELAY_MAX
                    && shared.backlog_bytes.load(Ordering::Relaxed) < BACKLOG_MAX_BYTES
                    && syncs.is_foreground_active()
                    && !is_stopping()
                {
                    const STEP: Duration = Duration::from_millis(5);
                    std::thread::sleep(STEP);
                    waited += STEP;
                }

                piece.run();
                shared.backlog_bytes.fetch_sub(piece.size_bytes(), Ordering::Relaxed);
            }
            Task::Sync(request) => request.run(SyncJob::run),
        }
    }
}
