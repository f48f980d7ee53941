//! A multi-producer, single-consumer queue with a waker.
//!
//! Items are drained in submission order. The waker is called only if the queue was empty, so a busy worker is not
//! woken again. The waker may run the worker inline, so callers must not hold a lock while they submit.

use std::task::Waker;

use base::sync::{Mutex, MutexGuard};

/// An unbounded FIFO queue that one worker drains in batches.
pub struct Queue<T> {
    waker: Waker,
    state: Mutex<QueueState<T>>,
}

struct QueueState<T> {
    items: Vec<T>,
    closed: bool,
}

impl<T> Queue<T> {
    /// Creates a queue. `waker` runs or schedules its worker.
    pub fn new(waker: Waker) -> Self {
        Self { waker, state: Mutex::new(QueueState { items: Vec::new(), closed: false }) }
    }

    /// Submits all of `items`, leaving it empty.
    pub fn submit(&self, items: &mut Vec<T>) {
        if self.push(items) {
            self.wake();
        }
    }

    /// Submits one item.
    pub fn submit_one(&self, item: T) {
        if self.push_one(item) {
            self.wake();
        }
    }

    /// Like [`Queue::push`], for one item.
    #[must_use]
    pub fn push_one(&self, item: T) -> bool {
        let mut state = self.state();
        state.items.push(item);
        state.items.len() == 1
    }

    /// Submits all of `items` without waking the worker. Returns true if the caller must then call
    /// [`Queue::wake`].
    #[must_use]
    pub fn push(&self, items: &mut Vec<T>) -> bool {
        let mut state = self.state();
        let was_empty = state.items.is_empty();
        state.items.append(items);
        was_empty
    }

    /// Wakes the worker.
    pub fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Moves the queued items into `items`, which must be empty. Returns false if the queue is closed and
    /// empty, so that the worker may exit.
    pub fn drain(&self, items: &mut Vec<T>) -> bool {
        debug_assert!(items.is_empty());
        let mut state = self.state();
        std::mem::swap(&mut state.items, items);
        !(state.closed && items.is_empty())
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.state().items.is_empty()
    }

    /// Closes the queue. The worker exits once it has drained it.
    pub fn close(&self) {
        self.state().closed = true;
        self.wake();
    }

    fn state(&self) -> MutexGuard<'_, QueueState<T>> {
        self.state.lock()
    }
}
