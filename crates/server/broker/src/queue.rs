//! A queue from many threads to whoever works on what is in it.
//!
//! Invariant: items of one caller are taken in the order they were submitted. The waker is called only when the queue was
//! empty, so a busy worker is not disturbed; it may do the work there and then, so no lock may be held at a submit.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// See the module.
pub struct Queue<T> {
    waker: Waker,
    queued: Mutex<Queued<T>>,
}

struct Queued<T> {
    items: Vec<T>,
    closed: bool,
}

impl<T> Queue<T> {
    /// The queue of the worker that `waker` runs, or has run soon.
    pub fn new(waker: Waker) -> Self {
        Self { waker, queued: Mutex::new(Queued { items: Vec::new(), closed: false }) }
    }

    /// Submits all of `items`, leaving it empty.
    pub fn submit(&self, items: &mut Vec<T>) {
        if self.push(items) {
            self.wake();
        }
    }

    /// Submits one item.
    pub fn submit_one(&self, item: T) {
        self.submit(&mut vec![item]);
    }

    /// Submits all of `items` without waking the worker. True when it has to be woken, by [`Queue::wake`].
    #[must_use]
    pub fn push(&self, items: &mut Vec<T>) -> bool {
        let mut queued = self.queued();
        let was_empty = queued.items.is_empty();
        queued.items.append(items);
        was_empty
    }

    /// Wakes the worker.
    pub fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Exchanges what is queued for the empty `items`; false when the queue is closed and empty: the worker may end.
    pub fn drain(&self, items: &mut Vec<T>) -> bool {
        debug_assert!(items.is_empty());
        let mut queued = self.queued();
        std::mem::swap(&mut queued.items, items);
        !(queued.closed && items.is_empty())
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.queued().items.is_empty()
    }

    /// Nothing more will come: the worker ends when it has done what is queued.
    pub fn close(&self) {
        self.queued().closed = true;
        self.wake();
    }

    fn queued(&self) -> MutexGuard<'_, Queued<T>> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
