//! Wakers for threads of the operating system.

use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

/// Parks one thread until it is woken. A wake-up that precedes the park is not lost.
#[derive(Clone, Default)]
pub struct Parking {
    thread: Arc<Parked>,
}

#[derive(Default)]
struct Parked(OnceLock<Thread>);

impl Wake for Parked {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // If no thread is registered yet, nothing is lost: the thread checks for work before it first parks.
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}

impl Parking {
    /// Returns a waker for the thread that parks here.
    pub fn waker(&self) -> Waker {
        Waker::from(self.thread.clone())
    }

    /// Wakes the thread that parks here.
    pub fn wake(&self) {
        self.thread.wake_by_ref();
    }

    /// Registers the calling thread as the one to wake. That thread must check for work before it first parks.
    pub fn register_thread(&self) {
        let _ = self.thread.0.set(std::thread::current());
    }

    /// Parks until woken or until the timeout expires.
    pub fn park(&self, at_most: Option<Duration>) {
        match at_most {
            Some(at_most) => std::thread::park_timeout(at_most),
            None => std::thread::park(),
        }
    }
}
