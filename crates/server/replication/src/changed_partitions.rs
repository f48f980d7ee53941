//! The set of changed partitions of a fetch session, with the waker of its delayed fetch.
//!
//! ```text
//!  append to a log ─► add ─► wakes the delayed fetch ─► take ─► these partitions are read
//! ```
//! An incremental fetch normally reads only these partitions and those that its request lists. It therefore
//! costs time in proportion to the changes, not to the size of the session. `fetch_session` has the
//! exception.
//!
//! Invariant: a partition passed to [`ChangedPartitions::add`] is returned by the next [`ChangedPartitions::take`], once, however often
//! it was added. That holds even if the change is not urgent, and so does not wake the delayed fetch. Tested
//! by `changes_are_returned_once_and_urgent_ones_wake`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use base::ids::{PartitionIndex, TopicId};
use base::sync::{Mutex, MutexGuard};

/// The changed partitions of one fetch session.
#[derive(Debug, Default)]
pub struct ChangedPartitions {
    state: Mutex<State>,
    reads_store: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    changed: BTreeSet<(TopicId, PartitionIndex)>,
    /// Only for a consumer, whose partitions move away at each rebalance.
    subscribed: BTreeSet<(TopicId, PartitionIndex)>,
    waker: Option<Waker>,
}

impl ChangedPartitions {
    /// Marks a partition as changed. An urgent change wakes the delayed fetch; others go with the next
    /// response.
    pub fn add(&self, topic: TopicId, index: PartitionIndex, is_urgent: bool) {
        let waker = {
            let mut state = self.state();
            state.changed.insert((topic, index));
            state.waker.take_if(|_| is_urgent)
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Makes [`ChangedPartitions::add_if_subscribed`] accept a partition.
    pub fn subscribe(&self, topic: TopicId, index: PartitionIndex) {
        self.state().subscribed.insert((topic, index));
    }

    pub(crate) fn unsubscribe(&self, topic: TopicId, index: PartitionIndex) {
        self.state().subscribed.remove(&(topic, index));
    }

    /// Adds an urgent change. Returns false instead if the session has dropped the partition.
    pub fn add_if_subscribed(&self, topic: TopicId, index: PartitionIndex) -> bool {
        let is_subscribed = self.state().subscribed.contains(&(topic, index));
        if is_subscribed {
            self.add(topic, index, true);
        }
        is_subscribed
    }

    /// Records whether the follower's latest fetch accepts records through the store.
    pub fn set_reads_store(&self, reads_store: bool) {
        self.reads_store.store(reads_store, Ordering::SeqCst);
    }

    /// Returns whether the follower accepts records through the store, so that an append has nothing for it yet.
    pub fn reads_store(&self) -> bool {
        self.reads_store.load(Ordering::SeqCst)
    }

    /// Wakes the delayed fetch without a change.
    pub fn wake(&self) {
        let waker = self.state().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Returns the partitions that changed since the last call.
    pub fn take(&self) -> BTreeSet<(TopicId, PartitionIndex)> {
        std::mem::take(&mut self.state().changed)
    }

    /// Registers `waker`, to be woken by the next urgent change.
    pub fn wait(&self, waker: Waker) {
        self.state().waker = Some(waker);
    }

    /// Returns whether a waker is registered and has not been woken.
    pub fn is_awaited(&self) -> bool {
        self.state().waker.is_some()
    }

    /// Removes the waker.
    pub fn stop_waiting(&self) {
        self.state().waker = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_returned_once_and_urgent_ones_wake() {
        let changes = ChangedPartitions::default();
        let id = |index| (TopicId::ZERO, PartitionIndex(index));
        changes.wait(Waker::noop().clone());
        changes.add(TopicId::ZERO, PartitionIndex(2), false);
        assert!(changes.is_awaited());
        changes.add(TopicId::ZERO, PartitionIndex(1), true);
        changes.add(TopicId::ZERO, PartitionIndex(1), true);
        assert!(!changes.is_awaited());
        assert_eq!(changes.take(), BTreeSet::from([id(1), id(2)]));
        assert!(changes.take().is_empty());
    }
}
