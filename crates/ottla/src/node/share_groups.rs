//! Runs the share coordinators and the share worker.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use base::config::BrokerConfig;
use base::time::{MonoTime, Now};
use broker::coordinator_runtime::CoordinatorSettings;
use broker::mpsc_queue::Queue;
use broker::share::{Event, ShareQueue, ShareWorker, Shares, is_state_stored};
use net::clock::SystemClock;
use share::coordinator::ShareCoordinator;

use super::coordinators::CoordinatorThread;
use super::inline_worker::{Runner, Worker};

/// The running share coordinators and share worker.
pub struct ShareThreads {
    coordinators: CoordinatorThread<ShareCoordinator>,
    worker: Arc<Runner<ShareWorker>>,
    thread: JoinHandle<()>,
}

impl ShareThreads {
    /// Starts the coordinators and the worker.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(config: &BrokerConfig, clock: SystemClock) -> io::Result<Self> {
        let class = &config.group_share_persister_class_name;
        if !is_state_stored(config) {
            tracing::warn!(
                "group.share.persister.class.name={class}: share groups lose their progress when a leader changes"
            );
        } else if !class.ends_with(".DefaultStatePersister") {
            tracing::warn!(
                "group.share.persister.class.name={class} has no effect: Ottla loads no Java classes"
            );
        }

        let load_threads = usize::try_from(config.share_coordinator_threads).unwrap_or(1);
        let coordinators = CoordinatorThread::start(
            "share-state",
            CoordinatorSettings::of_shares(config),
            load_threads,
            clock,
        )?;

        let worker =
            Runner::new(clock, Queue::new, |queue: &Arc<ShareQueue>| ShareWorker::new(queue.clone()));
        let own = worker.clone();
        let thread =
            std::thread::Builder::new().name("share-worker".to_owned()).spawn(move || own.run_to_end())?;
        Ok(Self { coordinators, worker, thread })
    }

    /// Returns the broker's handle to the coordinators and the worker.
    pub fn handle(&self) -> Shares {
        Shares::new(self.coordinators.queue().clone(), self.worker.inbox().clone())
    }

    /// Waits until the worker and the coordinators have handled what was submitted.
    pub fn stop(self) {
        self.worker.close();
        // A panic has aborted the process already.
        let _ = self.thread.join();
        self.coordinators.stop();
    }
}

impl Worker for ShareWorker {
    type Item = Event;
    type Inbox = ShareQueue;

    fn queue(inbox: &ShareQueue) -> &ShareQueue {
        inbox
    }

    fn run(&mut self, _: &Arc<ShareQueue>, events: &mut Vec<Event>, now: Now) {
        Self::run(self, events, now);
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        Self::next_timeout(self)
    }
}
