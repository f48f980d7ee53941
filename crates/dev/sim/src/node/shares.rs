//! The share coordinators and the share worker of a simulated broker.

use std::sync::Arc;

use base::config::BrokerConfig;
use base::time::{MonoTime, Now};
use broker::coordinator_runtime::CoordinatorSettings;
use broker::mpsc_queue::Queue;
use broker::share::{ShareQueue, ShareWorker, Shares};
use share::coordinator::ShareCoordinator;

use super::Flag;
use super::coordinators::Coordinating;

pub(super) struct Sharing {
    coordinators: Coordinating<ShareCoordinator>,
    worker: ShareWorker,
    queue: Arc<ShareQueue>,
    woken: Flag,
}

impl Sharing {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        let woken = Flag::default();
        let queue = Arc::new(Queue::new(woken.waker()));
        Self {
            coordinators: Coordinating::new(CoordinatorSettings::of_shares(config)),
            worker: ShareWorker::new(queue.clone()),
            queue,
            woken,
        }
    }

    pub(super) fn handle(&self) -> Shares {
        Shares::new(self.coordinators.queue().clone(), self.queue.clone())
    }

    pub(super) fn is_busy(&self, now: Now) -> bool {
        self.coordinators.is_busy(now)
            || self.woken.is_set()
            || self.worker.next_timeout().is_some_and(|at| at <= now.mono)
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.coordinators.next_timeout().into_iter().chain(self.worker.next_timeout()).min()
    }

    /// Runs the coordinators once, or else the worker.
    pub(super) fn run(&mut self, now: Now) {
        if self.coordinators.is_busy(now) {
            return self.coordinators.run(now);
        }
        self.woken.take();
        let mut events = Vec::new();
        self.queue.drain(&mut events);
        self.worker.run(&mut events, now);
    }
}
