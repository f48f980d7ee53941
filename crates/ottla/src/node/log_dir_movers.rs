//! The threads that copy replicas to other log directories (`num.replica.alter.log.dirs.threads`).
//!
//! Each thread copies its share of the future replicas round-robin, and sleeps while no move is in progress.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use broker::broker::Broker;
use broker::log_dir_moves::MoveStep;
use net::clock::SystemClock;
use replication::throttle::Throttle;

use super::thread_wakers::Parking;

/// The most bytes copied from one replica before moving on to the next.
const TURN_BYTES: usize = 1 << 20;

/// The running threads.
pub struct MoverThreads {
    stopping: Arc<AtomicBool>,
    threads: Vec<(Parking, JoinHandle<()>)>,
}

struct Mover {
    broker: Arc<Broker>,
    clock: SystemClock,
    stopping: Arc<AtomicBool>,
    parking: Parking,
    /// This thread's index, in `0..count`.
    index: usize,
    count: usize,
}

impl MoverThreads {
    /// Starts the configured number of threads, by default one per log directory. Starts none if there is
    /// only one directory.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(broker: &Arc<Broker>, clock: SystemClock) -> io::Result<Self> {
        let dirs = broker.log_dirs().len();
        let wanted = broker.config().num_replica_alter_log_dirs_threads;
        let wanted = wanted.and_then(|count| usize::try_from(count).ok()).unwrap_or(dirs);
        let count = if dirs > 1 { wanted.max(1) } else { 0 };

        let stopping = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for index in 0..count {
            let parking = Parking::default();
            broker.moves().add_waker(parking.waker());
            let mover = Mover {
                broker: broker.clone(),
                clock,
                stopping: stopping.clone(),
                parking: parking.clone(),
                index,
                count,
            };
            let name = format!("replica-mover-{index}");
            threads.push((parking, std::thread::Builder::new().name(name).spawn(move || mover.run())?));
        }
        Ok(Self { stopping, threads })
    }

    /// Stops the threads. Unfinished moves restart when the broker restarts.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Release);
        for (parking, thread) in self.threads {
            parking.wake();
            // A thread that panicked has aborted the process already.
            let _ = thread.join();
        }
    }
}

impl Mover {
    fn run(&self) {
        self.parking.register_thread();
        let mut throttle = Throttle::default();
        while !self.stopping.load(Ordering::Acquire) {
            let now = self.clock.now();
            if let Some(at) = throttle.next_check(self.rate(), now) {
                self.parking.park(Some(at.since(now.mono)));
                continue;
            }

            let mut moves = self.broker.moves().all();
            moves.retain(|moved| moved.replica().1.0 as usize % self.count == self.index);
            let (mut copied, mut next) = (0, None);
            let turn_bytes = self.turn_bytes();
            for moved in &moves {
                match moved.turn(&self.broker, turn_bytes, self.clock.now()) {
                    MoveStep::Copied(bytes) => copied += bytes,
                    MoveStep::Waits(until) => next = next.into_iter().chain(until).min(),
                }
            }

            if copied == 0 {
                self.parking.park(next.map(|next| next.since(self.clock.now().mono)));
            } else if let Some(rate) = self.rate() {
                throttle.take(copied, rate, now);
            }
        }
    }

    /// Returns the bytes to copy per turn: at most 100 ms of the rate limit, so a new limit applies promptly.
    fn turn_bytes(&self) -> usize {
        self.rate().map_or(TURN_BYTES, |rate| (rate / 10).clamp(1, TURN_BYTES as i64) as usize)
    }

    /// This thread's share of `replica.alter.log.dirs.io.max.bytes.per.second`.
    fn rate(&self) -> Option<i64> {
        Some(self.broker.config().replica_alter_log_dirs_io_max_bytes_per_second? / self.count as i64)
    }
}
