//! The set of a fetch's partitions that have changed since it last read them, with the waker of its connection.
//!
//! ```text
//!  append to a log ─► mark ─► wakes the parked fetch ─► take ─► these partitions are read
//! ```
//! A fetch therefore costs time in proportion to the changes, not to the number of its partitions. Each fetch numbers
//! its own partitions, from zero.
//!
//! Invariants, tested by `changes_are_returned_once_and_enough_bytes_wake`:
//! - A partition that is marked is returned by the next [`ChangedPartitions::take`], once, even if the change does not
//!   wake the fetch.
//! - No wake-up is lost between `take` and [`ChangedPartitions::wait`], which counts the bytes that arrived meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use base::sync::Mutex;

/// A number of bytes that wakes any fetch.
pub const WAKE: u64 = u64::MAX;

/// What has changed in a partition. The greater change includes the lesser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The partition's offsets or records.
    Log,
    /// The partition's role, its ISR, or anything else after which the leader must record a follower's fetch offset
    /// again.
    State,
}

/// The changed partitions of one fetch session, or of one connection's fetches without a session.
#[derive(Debug, Default)]
pub struct ChangedPartitions {
    state: Mutex<State>,
    reads_store: AtomicBool,
    counts_bytes: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The pending change of each partition, indexed by partition number.
    marks: Vec<Option<Change>>,
    /// The numbers of the partitions that have a pending change in `marks`.
    marked: Vec<u32>,
    /// The bytes that have become readable since the last `take`.
    bytes: u64,
    /// The parked fetch's waker, and the value of `bytes` that it waits for.
    parked: Option<(Waker, u64)>,
}

impl ChangedPartitions {
    /// Marks a partition in which `bytes` more have become readable. With 0 bytes the fetch is not woken, and the
    /// change goes with its next response.
    #[inline]
    pub fn mark(&self, partition: u32, change: Change, bytes: u64) {
        let mut state = self.state.lock();
        if state.marks.len() <= partition as usize {
            state.marks.resize(partition as usize + 1, None);
        }

        let before = state.marks[partition as usize];
        state.marks[partition as usize] = before.max(Some(change));
        if before.is_none() {
            state.marked.push(partition);
        }

        let waker = state.add_bytes(bytes);
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Wakes the parked fetch without a change.
    pub fn wake(&self) {
        let waker = self.state.lock().add_bytes(WAKE);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Calls `changed` with each marked partition, and clears the marks. This also ends the wait of a parked fetch.
    #[inline]
    pub fn take(&self, mut changed: impl FnMut(u32, Change)) {
        let state = &mut *self.state.lock();
        state.bytes = 0;
        state.parked = None;
        for partition in state.marked.drain(..) {
            changed(partition, state.marks[partition as usize].take().expect("it is marked"));
        }
    }

    /// Calls `waker` once `bytes` have become readable since the last [`ChangedPartitions::take`], which may be now.
    pub fn wait(&self, waker: &Waker, bytes: u64) {
        assert!(bytes > 0, "a fetch waits for something");
        let mut state = self.state.lock();
        if state.bytes < bytes {
            state.parked = Some((waker.clone(), bytes));
        } else {
            drop(state);
            waker.wake_by_ref();
        }
    }

    /// Returns whether a fetch is parked and has not been woken.
    pub fn is_awaited(&self) -> bool {
        self.state.lock().parked.is_some()
    }

    /// Removes the waker.
    pub fn stop_waiting(&self) {
        self.state.lock().parked = None;
    }

    /// Returns whether the next [`ChangedPartitions::take`] returns this partition.
    pub fn is_marked(&self, partition: u32) -> bool {
        self.state.lock().marks.get(partition as usize).is_some_and(Option::is_some)
    }

    /// Records whether the follower's latest fetch accepts records through the object store.
    pub fn set_reads_store(&self, reads_store: bool) {
        self.reads_store.store(reads_store, Ordering::SeqCst);
    }

    /// Returns whether the follower reads records through the object store, so that a local append gives it nothing to
    /// fetch yet.
    pub fn reads_store(&self) -> bool {
        self.reads_store.load(Ordering::SeqCst)
    }

    /// Records whether the latest fetch waits for more than one byte.
    pub fn set_counts_bytes(&self, counts_bytes: bool) {
        self.counts_bytes.store(counts_bytes, Ordering::Release);
    }

    /// Returns whether an append must be marked with its size. Otherwise [`WAKE`] saves measuring it.
    #[inline]
    pub fn counts_bytes(&self) -> bool {
        self.counts_bytes.load(Ordering::Acquire)
    }
}

impl State {
    /// Counts newly readable bytes. Returns the waker of the parked fetch if there are now as many as it waits for.
    #[inline]
    fn add_bytes(&mut self, bytes: u64) -> Option<Waker> {
        self.bytes = self.bytes.saturating_add(bytes);
        let satisfied = self.parked.take_if(|(_, needed)| *needed <= self.bytes);
        satisfied.map(|(waker, _)| waker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(changes: &ChangedPartitions) -> Vec<(u32, Change)> {
        let mut taken = Vec::new();
        changes.take(|partition, change| taken.push((partition, change)));
        taken
    }

    #[test]
    fn changes_are_returned_once_and_enough_bytes_wake() {
        let changes = ChangedPartitions::default();
        changes.wait(Waker::noop(), 100);
        changes.mark(2, Change::State, 0);
        changes.mark(2, Change::Log, 60);
        assert!(changes.is_awaited());
        changes.mark(1, Change::Log, 40);
        assert!(!changes.is_awaited());
        assert_eq!(take(&changes), [(2, Change::State), (1, Change::Log)]);
        assert_eq!(take(&changes), []);

        changes.mark(1, Change::Log, WAKE);
        changes.mark(1, Change::Log, WAKE);
        changes.wait(Waker::noop(), 100);
        assert!(!changes.is_awaited(), "the change came between the read and the wait");
    }
}
