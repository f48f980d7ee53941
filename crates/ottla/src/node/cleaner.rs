//! The log cleaner threads, which compact logs (`log.cleaner.*`).
//!
//! ```text
//! a shard opens a compacted log ─► wake ─► scan compacted logs ─► clean the dirtiest ─► swap, in its shard
//!                                           ▲    └ none cleanable: wait log.cleaner.backoff.ms    │
//!                                           └─────────────────────────────────────────────────────┘
//! ```
//! Invariants: at most one thread cleans a log at a time. While the broker has no compacted log, the threads
//! sleep until [`CleanerWaker::wake`]. A partition whose cleaning failed, other than for a full disk, is
//! uncleanable until the broker restarts or the partition is recreated.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use base::config::BrokerConfig;
use base::sync::{Condvar, Mutex, MutexGuard};
use broker::broker::Broker;
use broker::compaction_round::{Cleaning, memory};
use broker::log_dirs::LogDirs;
use broker::partition::{PartitionHandle, TopicIdPartition};
use net::clock::SystemClock;
use replication::throttle::Throttle;
use storage::compaction::{CleanError, CleanRound, CleanStats, Cleanable, Throttler, dirtiest};

use self::metrics::Round;

mod io_throttle;
mod metrics;

use self::io_throttle::Throttled;
pub use self::metrics::CleanerMetrics;

/// The minimum delay before a scan. The wake-up for a new log comes before the broker's partition list contains that
/// log.
const SCAN_DELAY_MIN: Duration = Duration::from_millis(10);

/// The cleaner's nice value. Under CPU contention client requests take priority, and the cleaner still gets a
/// quarter of a core, which is enough for hundreds of MB per second.
const NICENESS: i32 = 5;

/// Wakes the cleaner threads when a compacted log is opened or a log becomes compacted.
#[derive(Clone, Default)]
pub struct CleanerWaker(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    /// Held by the thread that scans for the dirtiest log.
    scan_lock: Mutex<()>,
}

#[derive(Default)]
struct State {
    stopping: bool,
    /// The time of the next scan; `None` while there is no compacted log.
    next_scan: Option<Instant>,
    /// Whether [`CleanerWaker::wake`] was called since a thread last checked.
    is_woken: bool,
    in_progress: HashSet<TopicIdPartition>,
    uncleanable: BTreeMap<TopicIdPartition, PathBuf>,
}

/// The running threads.
pub struct CleanerThreads {
    waker: CleanerWaker,
    threads: Vec<JoinHandle<()>>,
}

/// The state of one cleaner thread.
#[derive(Clone)]
struct Cleaner {
    waker: CleanerWaker,
    broker: Arc<Broker>,
    dirs: Arc<LogDirs>,
    clock: SystemClock,
    throttle: Arc<Mutex<Throttle>>,
    metrics: Arc<CleanerMetrics>,
    /// This thread's index, in `0..count`.
    index: usize,
    count: usize,
}

impl CleanerWaker {
    /// Schedules a scan, unless one is scheduled already.
    pub fn wake(&self) {
        let mut state = self.state();
        state.is_woken = true;
        self.0.changed.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Applies a shorter `log.cleaner.backoff.ms` to the wait in progress.
    fn scan_within(&self, backoff: Duration) {
        let mut state = self.state();
        state.next_scan = state.next_scan.map(|at| at.min(Instant::now() + backoff));
        self.0.changed.notify_all();
    }

    fn is_stopping(&self) -> bool {
        self.state().stopping
    }

    /// Sleeps for `time`. Returns false if shutdown interrupted the sleep.
    fn pause(&self, time: Duration) -> bool {
        let until = Instant::now() + time;
        let mut state = self.state();
        while !state.stopping {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return true;
            }
            state = self.0.changed.wait_timeout(state, left);
        }
        false
    }
}

impl CleanerThreads {
    /// Starts `log.cleaner.threads` threads, none if `log.cleaner.enable` is off.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(
        waker: CleanerWaker,
        broker: Arc<Broker>,
        dirs: Arc<LogDirs>,
        clock: SystemClock,
        metrics: Arc<CleanerMetrics>,
    ) -> io::Result<Self> {
        let config = broker.config();
        let count = match config.log_cleaner_enable {
            true => usize::try_from(config.log_cleaner_threads).unwrap_or(0),
            false => 0,
        };

        // All threads share one throttle. A shorter `log.cleaner.backoff.ms` also applies to a wait in progress.
        let throttle = Arc::new(Mutex::default());
        let rescheduled = waker.clone();
        broker.on_configured(Box::new(move |config, _| rescheduled.scan_within(backoff(config))));

        let mut threads = Vec::new();
        for index in 0..count {
            let cleaner = Cleaner {
                waker: waker.clone(),
                broker: broker.clone(),
                dirs: dirs.clone(),
                clock,
                throttle: throttle.clone(),
                metrics: metrics.clone(),
                index,
                count,
            };
            let name = format!("log-cleaner-{index}");
            threads.push(thread::Builder::new().name(name).spawn(move || cleaner.run())?);
        }
        Ok(Self { waker, threads })
    }

    /// Aborts any cleaning in progress and joins the threads.
    pub fn stop(self) {
        self.waker.state().stopping = true;
        self.waker.0.changed.notify_all();
        for thread in self.threads {
            // A thread that panicked has aborted the process already.
            let _ = thread.join();
        }
    }
}

impl Cleaner {
    fn run(&self) {
        // Only Linux has per-thread priorities. If the call is denied, the cleaner keeps normal priority.
        if !base::platform::is_portable() {
            let _ = rustix::process::setpriority_process(None, NICENESS);
        }
        while self.wait_for_scan() {
            while let Some((handle, plan)) = self.choose() {
                let partition = handle.shared.replica();
                let ended = self.clean(&handle, &plan);
                self.waker.state().in_progress.remove(&partition);

                match ended {
                    Ok(()) => {}
                    Err(CleanError::Aborted) if self.waker.is_stopping() => return,
                    // The log changed during cleaning; the next scan reconsiders it.
                    Err(CleanError::Aborted) => break,
                    Err(error) => {
                        self.handle_failure(&handle, &error);
                        // Back off, or the same log would be selected again immediately.
                        if is_full(&error) {
                            break;
                        }
                    }
                }
            }
        }
    }

    /// Blocks until the next scan is due. Returns false on shutdown.
    fn wait_for_scan(&self) -> bool {
        let mut state = self.waker.state();
        loop {
            let backoff = backoff(&self.broker.config());
            if state.stopping {
                return false;
            }
            if std::mem::take(&mut state.is_woken) && state.next_scan.is_none() {
                state.next_scan = Some(Instant::now() + backoff);
                self.waker.0.changed.notify_all();
            }

            let Some(at) = state.next_scan else {
                state = self.waker.0.changed.wait(state);
                continue;
            };

            let left = at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                state.next_scan = Some(Instant::now() + backoff);
                return true;
            }
            state = self.waker.0.changed.wait_timeout(state, left);
        }
    }

    /// Selects the dirtiest log and marks it as in progress. Suspends scans if no log is compacted.
    fn choose(&self) -> Option<(PartitionHandle, Cleanable)> {
        // Scans are serialized. The state lock is not held during a scan, so shards do not block on its I/O.
        let _scanning = self.waker.0.scan_lock.lock();
        let mut handles = self.broker.partitions();
        handles.retain(|handle| handle.shared.reader().is_compacted());
        let handles = self.available(handles);

        let (mut candidates, now) = (Vec::new(), self.clock.now());
        for handle in handles {
            match handle.shared.reader().cleanable(now.wall) {
                Ok(Some(cleanable)) => candidates.push((handle, cleanable)),
                Ok(None) => {}
                Err(error) => self.handle_failure(&handle, &error.into()),
            }
        }

        self.metrics.record_scan(candidates.iter().map(|(_, cleanable)| cleanable), now);
        let chosen = dirtiest(candidates);
        if let Some((handle, _)) = &chosen {
            self.waker.state().in_progress.insert(handle.shared.replica());
        }
        chosen
    }

    /// Returns the partitions of `compacted` that are online, not being cleaned and not marked uncleanable.
    fn available(&self, mut compacted: Vec<PartitionHandle>) -> Vec<PartitionHandle> {
        let mut state = self.waker.state();
        if compacted.is_empty() && !state.is_woken {
            state.next_scan = None;
        }

        if !state.uncleanable.is_empty() {
            // Drop the uncleanable marks of partitions that are no longer hosted or compacted.
            let here: HashSet<TopicIdPartition> =
                compacted.iter().map(|handle| handle.shared.replica()).collect();
            state.uncleanable.retain(|partition, _| here.contains(partition));
            self.metrics.set_uncleanable(state.uncleanable.values());
        }

        compacted.retain(|handle| {
            let partition = handle.shared.replica();
            let is_taken =
                state.in_progress.contains(&partition) || state.uncleanable.contains_key(&partition);
            !is_taken && !handle.shared.is_offline()
        });
        compacted
    }

    fn clean(&self, handle: &PartitionHandle, plan: &Cleanable) -> Result<(), CleanError> {
        let began = Instant::now();
        let mut cleaning = Cleaning { broker: &self.broker, dirs: &self.dirs, handle, run_shard: || {} };
        let mut throttler = Throttled(self);
        let mut round =
            cleaning.begin(*plan)?.map(memory(&self.broker.config(), self.count), &mut throttler)?;
        self.write_segments(cleaning, &mut round, &mut throttler)?;
        let stats = round.stats();
        cleaning.finish(round)?;
        self.report_round(handle, plan, stats, began.elapsed());
        Ok(())
    }

    /// Writes the cleaned segments. A second thread fsyncs and swaps in each while the next is written.
    fn write_segments(
        &self,
        mut cleaning: Cleaning<'_, impl FnMut() + Send>,
        round: &mut CleanRound,
        throttler: &mut impl Throttler,
    ) -> Result<(), CleanError> {
        thread::scope(|scope| {
            // The channel has no capacity, so the writer is at most one segment ahead of the swap.
            let (sender, receiver) = sync_channel(0);
            let swapping = thread::Builder::new().name(format!("log-cleaner-sync-{}", self.index));
            let swap_all = move || receiver.into_iter().try_for_each(|segment| cleaning.swap(segment));
            let swapping = swapping.spawn_scoped(scope, swap_all).map_err(no_thread)?;

            let written = loop {
                match round.next_segment(throttler) {
                    Ok(Some(segment)) => {
                        // The swap thread has failed; joining it returns the error.
                        if sender.send(segment).is_err() {
                            break Ok(());
                        }
                    }
                    Ok(None) => break Ok(()),
                    Err(error) => break Err(error),
                }
            };

            drop(sender);
            // A thread that panicked has aborted the process already.
            let swapped = swapping.join().unwrap_or(Err(CleanError::Aborted));
            // A failed swap also stops the writing, so its error takes precedence.
            swapped.and(written)
        })
    }

    fn report_round(&self, handle: &PartitionHandle, plan: &Cleanable, stats: CleanStats, time: Duration) {
        tracing::info!(
            topic = %handle.shared.topic, partition = %handle.shared.index, from = %plan.first_dirty,
            bytes = stats.bytes_read, kept = stats.bytes_written, ms = time.as_millis() as u64, "compacted"
        );
        let round = Round { stats, time };
        self.metrics.record_round(self.index, round);
    }

    /// Handles a cleaning failure. A full disk is retried later; any other error marks the partition
    /// uncleanable.
    fn handle_failure(&self, handle: &PartitionHandle, error: &CleanError) {
        let (topic, partition) = (&handle.shared.topic, handle.shared.index);
        if is_full(error) {
            tracing::error!(%topic, %partition, %error, "log cleaning failed: the disk is full");
            return;
        }

        tracing::error!(%topic, %partition, %error, "log cleaning failed; the partition is marked uncleanable");
        if let CleanError::Failed(error) = error {
            handle.shared.observe(error);
        }

        let dir = handle.shared.reader().dir();
        let parent = dir.parent().map(Path::to_owned).unwrap_or_default();
        let mut state = self.waker.state();
        state.uncleanable.insert(handle.shared.replica(), parent);
        self.metrics.set_uncleanable(state.uncleanable.values());
    }
}

fn backoff(config: &BrokerConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.log_cleaner_backoff_ms).unwrap_or(0)).max(SCAN_DELAY_MIN)
}

fn is_full(error: &CleanError) -> bool {
    matches!(
        error,
        CleanError::Failed(storage::Error::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull
    )
}

/// Treats a failure to spawn the swap thread as an abort, so that the cleaning is retried.
fn no_thread(error: io::Error) -> CleanError {
    tracing::error!(%error, "cannot spawn a log cleaner thread");
    CleanError::Aborted
}
