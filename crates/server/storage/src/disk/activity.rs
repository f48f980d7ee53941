//! What one log directory is doing: its operations in flight, and how long its writes and syncs took.
//!
//! An operation counts itself in one of two generations, which needs neither a clock nor a lock. A watchdog closes the
//! current generation at each tick. If the closed generation is not empty at a later tick, an operation has been
//! running at least since that generation was closed.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::histogram::Histogram;

/// The activity of one log directory.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct DirActivity {
    /// The index of the generation that new operations join.
    current: AtomicUsize,
    in_flight: [AtomicUsize; 2],
    /// The durations of the directory's writes, which usually end in the page cache.
    pub writes: Histogram,
    /// The durations of the fsyncs of the directory's files and subdirectories.
    pub syncs: Histogram,
}

/// A guard that counts an operation as in flight until the guard is dropped.
#[derive(Debug)]
pub struct InFlight<'a>(&'a AtomicUsize);

impl DirActivity {
    /// Counts an operation.
    #[inline]
    pub fn begin(&self) -> InFlight<'_> {
        let generation = &self.in_flight[self.current.load(Ordering::Relaxed) & 1];
        generation.fetch_add(1, Ordering::Relaxed);
        InFlight(generation)
    }

    /// Returns whether the closed generation has drained, that is, whether all operations have ended that were in
    /// flight at the last call that returned true. If so, closes the current generation. Only one thread may call
    /// this.
    pub fn tick(&self) -> bool {
        let closed = 1 - self.current.load(Ordering::Relaxed);
        let has_drained = self.in_flight[closed].load(Ordering::Relaxed) == 0;
        if has_drained {
            self.current.store(closed, Ordering::Relaxed);
        }
        has_drained
    }
}

impl Drop for InFlight<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operation_that_spans_two_ticks_is_a_stall() {
        let activity = DirActivity::default();
        let mut short = activity.begin();
        for _ in 0..5 {
            assert!(activity.tick(), "some operation is always in flight, but none for long");
            short = activity.begin();
        }
        assert!(activity.tick());
        for _ in 0..5 {
            drop(activity.begin());
            assert!(!activity.tick(), "other operations do not hide the one that hangs");
        }
        drop(short);
        assert!(activity.tick());
    }
}
