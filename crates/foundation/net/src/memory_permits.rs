//! The memory pool from which a large, partly read frame reserves its size before the rest is read.
//!
//! Invariant: a reservation takes the pool over its budget only in these two cases (test
//! `the_budget_holds_and_waiters_are_woken`):
//! - Nothing else is reserved. A frame larger than the whole budget can therefore be read.
//! - The frame is small, at most 1/16 of the budget, and small frames then hold at most a quarter of the
//!   budget together. A frame that takes the whole budget therefore does not stop ordinary producers.
//!
//! For requests, `queued.max.request.bytes` sets the budget if it is positive. Otherwise the node uses a
//! default budget, so the pool is never disabled.
//!
//! The pool does not bound all request memory. A frame takes a permit only if it is larger than [`FREE`]
//! bytes, follows authentication, and is still incomplete when the connection examines its size prefix. One
//! read can fill the read buffer, which holds 64 KiB, or up to 1 MiB if it is reused. Frames that are
//! complete in that buffer take no permit. Only a Produce request keeps its permit after its handler has
//! returned.
//!
//! The pool is not fair. A release wakes all waiters and each tries again, so smaller frames can overtake a
//! large one indefinitely.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use base::sync::{Mutex, MutexGuard};

/// Frames up to this many bytes need no permit, because they fit in the connection's shared read buffer.
pub const FREE: usize = 16 * 1024;

/// A pool of request memory. Clones share the same budget.
#[derive(Clone, Debug)]
pub struct Permits {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    budget: usize,
    state: Mutex<PoolState>,
}

#[derive(Debug, Default)]
struct PoolState {
    taken: usize,
    /// The part of `taken` that small frames hold.
    taken_by_small: usize,
    waiters: VecDeque<Waker>,
}

/// A reservation of bytes from the pool, released on drop.
#[derive(Debug)]
pub struct Permit {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Permits {
    /// Returns a pool of `budget` bytes.
    pub fn new(budget: usize) -> Self {
        Self { shared: Arc::new(Shared { budget, state: Mutex::default() }) }
    }

    /// Returns the number of bytes currently reserved.
    pub fn taken(&self) -> usize {
        self.shared.state().taken
    }

    /// Returns whether a frame has been refused since the last release.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.shared.state().waiters.is_empty()
    }

    /// Reserves `bytes`. If they are unavailable, returns `None` and registers `waker` for the next release.
    pub fn take(&self, bytes: usize, waker: &Waker) -> Option<Permit> {
        let mut state = self.shared.state();
        let (budget, small) = (self.shared.budget, self.shared.small_bytes(bytes));
        if state.taken == 0
            || state.taken + bytes <= budget
            || (small > 0 && state.taken_by_small + small <= budget / 4)
        {
            state.taken += bytes;
            state.taken_by_small += small;
            return Some(Permit { shared: self.shared.clone(), bytes });
        }

        if !state.waiters.iter().any(|waiter| waiter.will_wake(waker)) {
            state.waiters.push_back(waker.clone());
        }
        None
    }
}

impl Shared {
    /// Returns the size of a small frame, and 0 for any other.
    fn small_bytes(&self, bytes: usize) -> usize {
        if bytes <= self.budget / 16 { bytes } else { 0 }
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let waiters = {
            let mut state = self.shared.state();
            state.taken -= self.bytes;
            state.taken_by_small -= self.shared.small_bytes(self.bytes);
            std::mem::take(&mut state.waiters)
        };
        for waiter in waiters {
            waiter.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_budget_holds_and_waiters_are_woken() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let waker = Waker::from(count.clone());
        let permits = Permits::new(100);
        let first = permits.take(60, &waker).expect("there is room");
        assert!(permits.take(60, &waker).is_none());
        assert!(permits.take(60, &waker).is_none(), "a repeated request registers one waker");
        drop(first);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        let whole = permits.take(500, &waker).expect("an oversized frame is admitted alone");
        assert!(permits.take(7, &waker).is_none());
        let small: Vec<_> = (0..9).map_while(|_| permits.take(6, &waker)).collect();
        assert_eq!(small.len(), 4);
        drop((whole, small));
        assert_eq!(permits.taken(), 0);
    }
}
