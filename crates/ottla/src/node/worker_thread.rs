//! A thread for a worker that has no clock of its own, and runs when it is woken or its timer is due.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::thread::JoinHandle;

use base::time::{MonoTime, Now};
use net::clock::SystemClock;

use super::thread_wakers::Parking;

/// The handle of a worker's thread. The waker can be handed out before the thread starts.
#[derive(Default)]
pub(super) struct WorkerThread {
    parking: Parking,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl WorkerThread {
    pub(super) fn waker(&self) -> Waker {
        self.parking.waker()
    }

    /// Starts the thread, which calls `work` after each wake-up. `work` returns the time at which it must be called
    /// even without one.
    pub(super) fn start(
        &mut self,
        name: &str,
        clock: SystemClock,
        mut work: impl FnMut(Now) -> Option<MonoTime> + Send + 'static,
    ) -> io::Result<()> {
        let parking = self.parking.clone();
        let is_stopped = self.is_stopped.clone();
        let run = move || {
            parking.register_thread();
            while !is_stopped.load(Ordering::Acquire) {
                let next_timeout = work(clock.now());
                parking.park(next_timeout.map(|at| at.since(clock.now().mono)));
            }
        };
        self.thread = Some(std::thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }

    pub(super) fn stop(self) {
        self.is_stopped.store(true, Ordering::Release);
        self.parking.wake();
        // A thread that panicked has aborted the process already.
        let _ = self.thread.map(JoinHandle::join);
    }
}
