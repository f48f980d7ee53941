//! Runs the coordinators of one internal topic. A log is loaded in the same step that requests the load.

use std::sync::Arc;
use std::sync::mpsc::channel;

use base::ids::{Offset, PartitionIndex};
use base::time::{MonoTime, Now};
use broker::coordinator_runtime::{
    CoordinatorQueue, CoordinatorSettings, Coordinators, Event, Logged, ReadOperation,
};
use broker::mpsc_queue::Queue;

use super::Flag;

pub(super) struct Coordinating<M: Logged> {
    coordinators: Coordinators<M>,
    queue: Arc<CoordinatorQueue<M>>,
    woken: Flag,
    /// The number of log loads.
    pub(super) loads: u64,
    /// The committed end offset and state of the coordinator of partition 0, as of the last run.
    pub(super) committed: Option<(Offset, M::Replicated)>,
}

impl<M: Logged> Coordinating<M> {
    pub(super) fn new(settings: CoordinatorSettings) -> Self {
        let woken = Flag::default();
        let queue = Arc::new(Queue::new(woken.waker()));
        Self {
            coordinators: Coordinators::new(queue.clone(), settings),
            queue,
            woken,
            loads: 0,
            committed: None,
        }
    }

    /// Returns the coordinators' request queue.
    pub(super) fn queue(&self) -> &Arc<CoordinatorQueue<M>> {
        &self.queue
    }

    pub(super) fn is_busy(&self, now: Now) -> bool {
        self.woken.is_set() || self.next_timeout().is_some_and(|at| at <= now.mono)
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.coordinators.next_timeout()
    }

    pub(super) fn run(&mut self, now: Now) {
        self.woken.take();
        let (mut events, mut loads) = (Vec::new(), Vec::new());
        self.queue.drain(&mut events);
        let (tell, told) = channel();
        let read: ReadOperation<M> = Box::new(move |shard| {
            _ = tell.send(shard.ok().map(|shard| (shard.committed_end(), shard.committed().clone())));
        });
        events.push(Event::Read(PartitionIndex(0), read));
        self.coordinators.run(&mut events, now, &mut loads);
        self.committed = told.try_recv().expect("the callback runs in the same step");
        self.loads += loads.len() as u64;
        for load in loads {
            load.run();
        }
    }
}
