//! A thread for a worker that has no clock of its own, and runs when it is woken or its timer is due.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::thread::JoinHandle;

use base::time::{MonoTime, Now};
use net::clock::SystemClock;

use super::thread_wakers::Parking;

/// Its waker can be handed out before it starts.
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

    /// `work` returns when it must be called next, even without a wake-up.
    pub(super) fn start(
        &mut self,
        name: &str,
        clock: SystemClock,
        mut work: impl FnMut(Now) -> Option<MonoTime> + Send + 'static,
    ) -> io::Result<()> {
        let parking = self.parking.clone();
        let is_stopped = self.is_stopped.clone();
        let run = move || {
            parking.take_place();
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
