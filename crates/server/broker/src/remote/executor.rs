//! A small executor without threads or a clock of its own, so that the simulator can drive the tasks of
//! tiered storage.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use base::sync::Mutex;
use base::time::{MonoTime, Now};
use futures_channel::oneshot;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::{Context, manager, ownership, scrub_schedule};
use crate::broker::Broker;
use crate::task_clock::Task;

/// Runs the tasks of a broker's tiered storage. Call [`TieringWorker::run`] on a thread that may block on the
/// disk.
pub struct TieringWorker {
    context: Context,
    tasks: FuturesUnordered<Task>,
    waker: Waker,
}

impl TieringWorker {
    /// Returns `None` for a broker without tiered storage. `waker` schedules a call of
    /// [`TieringWorker::run`].
    pub fn new(broker: Arc<Broker>, waker: Waker) -> Option<Self> {
        let tiers = broker.tiered_storage()?.clone();
        tiers.spawn(manager::run);
        tiers.spawn(ownership::run_heartbeats);
        tiers.spawn(scrub_schedule::run);
        let context = Context { broker, tiers, clock: Arc::default(), limits: Arc::default() };
        Some(Self { context, tasks: FuturesUnordered::new(), waker })
    }

    /// Polls the tasks that can make progress.
    pub fn run(&mut self, now: Now) {
        self.context.clock.advance(now);
        let mut jobs = Vec::new();
        self.context.tiers.jobs.drain(&mut jobs);
        self.tasks.extend(jobs.into_iter().map(|job| job(self.context.clone())));
        let mut context = std::task::Context::from_waker(&self.waker);
        while let Poll::Ready(Some(())) = self.tasks.poll_next_unpin(&mut context) {}
    }

    /// Returns when [`TieringWorker::run`] must be called next, even without a wake-up.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.context.clock.next_timeout()
    }
}

impl Drop for TieringWorker {
    fn drop(&mut self) {
        // Breaks a reference cycle: jobs hold partitions, which hold the queue.
        self.context.tiers.jobs.drain(&mut Vec::new());
    }
}

/// A notification that wakes all tasks that are listening at that moment.
#[derive(Default)]
pub(super) struct Signal(Mutex<Vec<oneshot::Sender<()>>>);

impl Signal {
    pub(super) fn listen(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut listeners = self.0.lock();
        listeners.retain(|listener| !listener.is_canceled());
        listeners.push(sender);
        receiver
    }

    pub(super) fn notify(&self) {
        let listeners = std::mem::take(&mut *self.0.lock());
        for listener in listeners {
            _ = listener.send(());
        }
    }
}

/// A fair semaphore whose size may change.
#[derive(Clone, Default)]
pub(super) struct Permits(Arc<Mutex<Holders>>);

#[derive(Default)]
struct Holders {
    limit: usize,
    count: usize,
    waiting: VecDeque<oneshot::Sender<Permit>>,
}

/// A semaphore permit, released on drop.
pub(super) struct Permit(Permits);

impl Permits {
    pub(super) async fn acquire(&self, limit: i32) -> Option<Permit> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut holders = self.0.lock();
            holders.limit = usize::try_from(limit).unwrap_or(1);
            holders.waiting.push_back(sender);
        }
        self.grant();
        receiver.await.ok()
    }

    /// Hands free permits to the waiting tasks, in order, and drops the tasks that no longer wait.
    fn grant(&self) {
        loop {
            let mut holders = self.0.lock();
            let is_free = holders.count < holders.limit;
            let Some(sender) = holders.waiting.pop_front_if(|sender| is_free || sender.is_canceled()) else {
                return;
            };
            if !sender.is_canceled() {
                holders.count += 1;
                drop(holders);
                let _ = sender.send(Permit(self.clone()));
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.0.lock().count -= 1;
        self.0.grant();
    }
}
