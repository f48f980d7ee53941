//! Wakers that only set a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

/// A flag that a wake-up sets and [`Flag::take`] clears.
#[derive(Clone, Default)]
pub struct Flag(Arc<Woken>);

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Flag {
    /// Returns a waker that sets the flag.
    pub fn waker(&self) -> Waker {
        Waker::from(self.0.clone())
    }

    /// Whether the flag is set.
    pub fn is_set(&self) -> bool {
        self.0.0.load(Ordering::Relaxed)
    }

    /// Clears the flag and returns its previous value.
    pub fn take(&self) -> bool {
        self.0.0.swap(false, Ordering::Relaxed)
    }

    /// Sets the flag.
    pub fn set(&self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}
