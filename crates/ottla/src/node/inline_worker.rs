//! Runs a single-threaded worker inline on the submitting thread, with a dedicated thread as the fallback.
//!
//! ```text
//!  submitter ─► queue ─► the worker, on the thread that found the queue empty
//!                └─────► the dedicated thread: timers, and items left after a submitter's last turn
//! ```
//! A request that finds the worker idle is handled on the thread that decoded it, which avoids a wake-up and
//! keeps its bytes in that core's cache.
//!
//! Invariants: at most one thread runs a worker at a time. No queued item is stranded: a submitter that fails to take
//! the lock can return, because the lock holder checks the queue again after unlocking. A submitter drains the queue
//! at most [`TURNS`] times and then hands over to the dedicated thread. A submitter beyond its [`InlineLimit`] hands
//! over at once.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Wake, Waker};

use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use broker::mpsc_queue::Queue;
use net::clock::SystemClock;

use super::thread_wakers::Parking;

/// How many times a submitter drains the queue before it hands over to the dedicated thread.
const TURNS: usize = 16;

thread_local! {
    /// The limit of this thread's group. The value is taken out while the thread runs a worker, so that the thread is
    /// not counted twice if that worker submits to another.
    static LIMIT: Cell<Option<InlineLimit>> = const { Cell::new(None) };
}

/// How many threads of a group may run workers at once.
#[derive(Clone)]
pub struct InlineLimit {
    threads_max: usize,
    running: Arc<AtomicUsize>,
}

impl InlineLimit {
    /// Creates a group without threads.
    pub fn new(threads_max: usize) -> Self {
        Self { threads_max, running: Arc::default() }
    }

    /// Adds the calling thread to the group.
    pub fn apply_to_this_thread(&self) {
        LIMIT.set(Some(self.clone()));
    }
}

/// A state machine that one thread at a time runs.
pub trait Worker: Send + Sized + 'static {
    /// A queued operation.
    type Item: Send;
    /// The shared handle through which other threads submit items.
    type Inbox: Send + Sync;

    /// Returns the handle's queue.
    fn queue(inbox: &Self::Inbox) -> &Queue<Self::Item>;

    /// Processes and removes all of `items`, and fires expired timers.
    fn run(&mut self, inbox: &Arc<Self::Inbox>, items: &mut Vec<Self::Item>, now: Now);

    /// Returns the deadline by which `run` must be called, even with no items. Zero means that the worker has deferred
    /// work for its dedicated thread.
    fn next_timeout(&self) -> Option<MonoTime>;
}

/// A worker with its queue and lock, runnable from any thread.
pub struct Runner<W: Worker> {
    inbox: Arc<W::Inbox>,
    running: Mutex<Running<W>>,
    /// Parks and wakes the dedicated thread.
    parking: Parking,
    is_closed: AtomicBool,
    clock: SystemClock,
}

struct Running<W: Worker> {
    worker: W,
    items: Vec<W::Item>,
    /// The time at which the dedicated thread next wakes.
    asleep_until: Option<MonoTime>,
}

/// The queue's waker: runs the worker on the submitting thread.
struct InlineWaker<W: Worker>(Weak<Runner<W>>);

impl<W: Worker> Wake for InlineWaker<W> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(runner) = self.0.upgrade() {
            runner.run_here_within_limit();
        }
    }
}

impl<W: Worker> Runner<W> {
    /// Creates a runner. `enter` builds the handle from the queue's waker, and `work` builds the worker.
    pub fn new(
        clock: SystemClock,
        make_inbox: impl FnOnce(Waker) -> W::Inbox,
        make_worker: impl FnOnce(&Arc<W::Inbox>) -> W,
    ) -> Arc<Self> {
        Arc::new_cyclic(|runner| {
            let inbox = Arc::new(make_inbox(Waker::from(Arc::new(InlineWaker(runner.clone())))));
            let running = Running { worker: make_worker(&inbox), items: Vec::new(), asleep_until: None };
            Self {
                inbox,
                running: Mutex::new(running),
                parking: Parking::default(),
                is_closed: AtomicBool::new(false),
                clock,
            }
        })
    }

    /// Returns the handle through which items are submitted.
    pub fn inbox(&self) -> &Arc<W::Inbox> {
        &self.inbox
    }

    /// Closes the queue. The dedicated thread exits once the queue is drained.
    pub fn close(&self) {
        W::queue(&self.inbox).close();
        self.is_closed.store(true, Ordering::Release);
        self.parking.wake();
    }

    fn run_here_within_limit(&self) {
        let Some(limit) = LIMIT.take() else { return self.run_here() };
        if limit.running.fetch_add(1, Ordering::Relaxed) < limit.threads_max {
            self.run_here();
        } else {
            self.parking.wake();
        }
        limit.running.fetch_sub(1, Ordering::Relaxed);
        LIMIT.set(Some(limit));
    }

    /// Runs the worker on the calling thread until the queue is empty, another thread holds the lock, or
    /// [`TURNS`] is reached.
    fn run_here(&self) {
        for _ in 0..TURNS {
            // Returning on contention is safe: the lock holder checks the queue again after unlocking.
            let Some(mut running) = self.running.try_lock() else { return };
            running.turn(&self.inbox, self.clock);

            // If the worker now has an earlier timer, the dedicated thread must wake up and sleep for a shorter time.
            let next = running.worker.next_timeout();
            let earlier = next.is_some() && running.asleep_until.is_none_or(|until| next < Some(until));
            if earlier {
                running.asleep_until = next;
            }
            drop(running);

            if earlier || next == Some(MonoTime(0)) {
                self.parking.wake();
            }
            // Deferred work is left to the dedicated thread.
            if self.queue().is_empty() || next == Some(MonoTime(0)) {
                return;
            }
        }
        self.parking.wake();
    }

    /// The dedicated thread's loop: handles timers and the items that submitters left, until the queue
    /// closes.
    pub fn run_to_end(&self) {
        self.parking.register_thread();
        loop {
            let mut running = self.running();
            let open = running.turn(&self.inbox, self.clock);

            // Keep a wake-up time that a submitter set even if its timer was cancelled, so that many
            // short-lived timers cost one wake-up.
            let now = self.clock.now().mono;
            let requested = running.asleep_until.filter(|until| *until > now);
            let timeout = [requested, running.worker.next_timeout()].into_iter().flatten().min();
            running.asleep_until = timeout;
            drop(running);

            if !open {
                return;
            }
            // A closed runner does not park: the wake-up of `close` may have been used up by a turn that still had
            // items.
            if self.queue().is_empty() && !self.is_closed.load(Ordering::Acquire) {
                self.parking.park(timeout.map(|at| at.since(now)));
            }
        }
    }

    fn queue(&self) -> &Queue<W::Item> {
        W::queue(&self.inbox)
    }

    fn running(&self) -> MutexGuard<'_, Running<W>> {
        self.running.lock()
    }
}

impl<W: Worker> Running<W> {
    /// Processes queued items and expired timers. Returns false if the queue is closed and was empty.
    fn turn(&mut self, inbox: &Arc<W::Inbox>, clock: SystemClock) -> bool {
        let open = W::queue(inbox).drain(&mut self.items);
        let now = clock.now();
        let due = self.worker.next_timeout().is_some_and(|at| at <= now.mono);
        if !self.items.is_empty() || due {
            self.worker.run(inbox, &mut self.items, now);
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Submits each number's predecessor.
    struct Countdown;

    impl Worker for Countdown {
        type Item = usize;
        type Inbox = Queue<usize>;

        fn queue(inbox: &Queue<usize>) -> &Queue<usize> {
            inbox
        }

        fn run(&mut self, queue: &Arc<Queue<usize>>, items: &mut Vec<usize>, _: Now) {
            items.drain(..).filter_map(|item| item.checked_sub(1)).for_each(|item| queue.submit_one(item));
        }

        fn next_timeout(&self) -> Option<MonoTime> {
            None
        }
    }

    #[test]
    fn the_thread_exits_after_it_drains_a_closed_queue() {
        let runner = Runner::new(SystemClock::start(), Queue::new, |_| Countdown);
        runner.inbox().submit_one(3 * TURNS);
        runner.close();
        let (exited, exit) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            runner.run_to_end();
            exited.send(runner.queue().is_empty())
        });
        assert_eq!(exit.recv_timeout(std::time::Duration::from_secs(30)), Ok(true));
    }
}
