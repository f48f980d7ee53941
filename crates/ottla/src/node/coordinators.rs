//! The threads that run the coordinators of one internal topic and load their state from its partitions.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use base::time::{MonoTime, Now};
use broker::coordinator_runtime::{
    CoordinatorQueue, CoordinatorSettings, Coordinators, Event, LoadJob, Logged,
};
use broker::log_dirs::Workers;
use broker::mpsc_queue::Queue;
use net::clock::SystemClock;

use super::inline_worker::{Runner, Worker};
use super::log_dirs::Threads;

/// The running coordinators.
pub struct CoordinatorThread<M: Logged> {
    runner: Arc<Runner<CoordinatorWorker<M>>>,
    thread: JoinHandle<()>,
}

impl<M: Logged> CoordinatorThread<M> {
    /// Starts the worker, with no partitions yet. `name` prefixes the thread names; `load_threads` threads
    /// load coordinator state.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(
        name: &'static str,
        settings: CoordinatorSettings,
        load_threads: usize,
        clock: SystemClock,
    ) -> io::Result<Self> {
        let runner = Runner::new(clock, Queue::new, |queue: &Arc<CoordinatorQueue<M>>| CoordinatorWorker {
            name,
            coordinators: Coordinators::new(queue.clone(), settings),
            loads: Vec::new(),
            load_threads,
        });
        let own = runner.clone();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || own.run_to_end())?;
        Ok(Self { runner, thread })
    }

    /// Returns the coordinators' queue.
    pub fn queue(&self) -> &Arc<CoordinatorQueue<M>> {
        self.runner.inbox()
    }

    /// Closes the queue and waits until all queued operations are processed.
    pub fn stop(self) {
        self.runner.close();
        // A thread that panicked has aborted the process already.
        let _ = self.thread.join();
    }
}

struct CoordinatorWorker<M: Logged> {
    name: &'static str,
    coordinators: Coordinators<M>,
    loads: Vec<LoadJob<M>>,
    load_threads: usize,
}

impl<M: Logged> Worker for CoordinatorWorker<M> {
    type Item = Event<M>;
    type Inbox = CoordinatorQueue<M>;

    fn queue(inbox: &CoordinatorQueue<M>) -> &Queue<Self::Item> {
        inbox
    }

    fn run(&mut self, _: &Arc<CoordinatorQueue<M>>, events: &mut Vec<Self::Item>, now: Now) {
        self.coordinators.run(events, now, &mut self.loads);
        if self.loads.is_empty() {
            return;
        }
        let (loads, threads) = (std::mem::take(&mut self.loads), self.load_threads);
        let load = move || drop(Threads.map(threads, loads, LoadJob::run));
        let name = format!("{}-load", self.name);
        if let Err(error) = std::thread::Builder::new().name(name).spawn(load) {
            tracing::error!(%error, of = self.name, "cannot spawn a thread to load the coordinator state");
        }
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        self.coordinators.next_timeout()
    }
}
