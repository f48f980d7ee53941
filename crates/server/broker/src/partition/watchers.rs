//! Tells fetches that a partition has changed.
//!
//! Only the partition's shard writes the log. A fetch subscribes first and reads afterwards, and stays subscribed
//! between its requests, so that it misses no change.
//!
//! Invariant: after each run of a shard, every change of an offset that a response carries has marked the partition in
//! all its fetches. `HostedReplica::announce_other_changes` covers the changes that are neither an append nor a
//! commit. The simulator checks this invariant with [`crate::session::BrokerSession::assert_fetch_is_current`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

use base::ids::Offset;
use base::sync::Mutex;
use replication::changed_partitions::{Change, ChangedPartitions, WAKE};

use super::PartitionShared;

/// The offset whose advance gives a fetch more to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    HighWatermark,
    LogEnd,
}

/// The fetches and the share partitions that read a partition.
#[derive(Default)]
pub(super) struct Watchers {
    fetches: Mutex<Vec<Watcher>>,
    /// The fetches that have accepted this partition through the object store. These are kept apart from `fetches`,
    /// because a follower leaves a partition out of its session while its replica waits for the disk, and the appends
    /// of that time must still travel through the store.
    store_readers: Mutex<Vec<Weak<ChangedPartitions>>>,
    has_share_waiters: AtomicBool,
    share_waiters: Mutex<Vec<Arc<ShareWaiter>>>,
}

struct Watcher {
    changes: Arc<ChangedPartitions>,
    /// The partition's number in `changes`.
    number: u32,
    awaited: Awaited,
}

/// A fetch's interest in a partition, which ends when this is dropped.
pub(crate) struct Subscription {
    /// The partition. The reference is weak, so that an idle session does not keep the files of a deleted partition
    /// open.
    partition: Weak<PartitionShared>,
    changes: Arc<ChangedPartitions>,
    number: u32,
}

/// A share partition's wait for the next advance of the high watermark.
pub(crate) struct ShareWaiter {
    is_done: AtomicBool,
    /// The waker may do its work inline and then wait again, so it is called without a lock.
    waker: Waker,
}

impl Subscription {
    /// Returns the partition, unless it was removed and closed.
    #[inline]
    pub(crate) fn partition(&self) -> Option<Arc<PartitionShared>> {
        self.partition.upgrade()
    }

    pub(crate) fn is_to(&self, partition: &Arc<PartitionShared>) -> bool {
        self.partition.as_ptr() == Arc::as_ptr(partition)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(partition) = self.partition() else { return };
        let mut fetches = partition.watchers.fetches.lock();
        let is_own =
            |watcher: &Watcher| watcher.number == self.number && Arc::ptr_eq(&watcher.changes, &self.changes);
        let own = fetches.iter().position(is_own).expect("only its subscription removes a watcher");
        fetches.swap_remove(own);
        partition.reader.set_caching(!fetches.is_empty());
    }
}

impl ShareWaiter {
    pub(crate) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }

    /// Cancels the wait. The partition drops this waiter at its next advance, or when it makes room for another
    /// waiter.
    pub(crate) fn cancel(&self) {
        self.is_done.store(true, Ordering::Release);
    }
}

impl PartitionShared {
    /// Marks partition `number` in `changes` from now on. The caller must read the partition afterwards.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        changes: &Arc<ChangedPartitions>,
        number: u32,
        awaited: Awaited,
    ) -> Subscription {
        if changes.reads_store() {
            let mut readers = self.watchers.store_readers.lock();
            readers.retain(|reader| reader.strong_count() > 0 && reader.as_ptr() != Arc::as_ptr(changes));
            readers.push(Arc::downgrade(changes));
        }

        let mut fetches = self.watchers.fetches.lock();
        fetches.push(Watcher { changes: changes.clone(), number, awaited });
        self.reader.set_caching(true);
        Subscription { partition: Arc::downgrade(self), changes: changes.clone(), number }
    }

    /// Calls `waker` at the next change for consumers. The caller must read the offsets afterwards.
    pub(crate) fn wait_as_share_partition(&self, waker: Waker) -> Arc<ShareWaiter> {
        let waiter = Arc::new(ShareWaiter { is_done: AtomicBool::new(false), waker });
        let mut waiters = self.watchers.share_waiters.lock();
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| !waiter.is_done());
            // Doubling the room lets as many additions as there are waiters precede the next scan.
            let waiting = waiters.len();
            waiters.reserve(waiting);
        }

        waiters.push(waiter.clone());
        self.watchers.has_share_waiters.store(true, Ordering::SeqCst);
        waiter
    }

    /// Announces that the high watermark advanced from `from` to `to`. Followers are not woken, and learn of the
    /// advance with their next response.
    pub(crate) fn advanced(&self, from: Offset, to: Offset) {
        let mut bytes = None;
        for watcher in self.watchers.fetches.lock().iter() {
            let readable = match watcher.awaited {
                Awaited::HighWatermark => self.bytes_for(watcher, from, to, &mut bytes),
                Awaited::LogEnd => 0,
            };
            watcher.changes.mark(watcher.number, Change::Log, readable);
        }
        self.wake_share_waiters();
    }

    /// Announces to followers that the log end offset advanced from `from` to `to`.
    pub(crate) fn written(&self, from: Offset, to: Offset) {
        let mut bytes = None;
        for watcher in self.watchers.fetches.lock().iter().filter(|watcher| watcher.is_follower()) {
            watcher.changes.mark(watcher.number, Change::Log, self.bytes_for(watcher, from, to, &mut bytes));
        }
    }

    /// Returns whether a follower accepts records through the store.
    pub(crate) fn has_store_readers(&self) -> bool {
        self.watchers.store_readers.lock().iter().filter_map(Weak::upgrade).any(|reader| reader.reads_store())
    }

    /// Like [`PartitionShared::written`], but only for the followers that do not wait for the upload.
    pub(crate) fn written_and_held(&self, bytes: u64) {
        for watcher in self.watchers.fetches.lock().iter() {
            if watcher.is_follower() && !watcher.changes.reads_store() {
                watcher.changes.mark(watcher.number, Change::Log, bytes.max(1));
            }
        }
    }

    /// Marks the partition in the followers' fetches, and adds those fetches to `to_wake`, which the caller must wake.
    pub(crate) fn mark_released(&self, to_wake: &mut Vec<Arc<ChangedPartitions>>) {
        for watcher in self.watchers.fetches.lock().iter().filter(|watcher| watcher.is_follower()) {
            watcher.changes.mark(watcher.number, Change::Log, 0);
            if !to_wake.iter().any(|known| Arc::ptr_eq(known, &watcher.changes)) {
                to_wake.push(watcher.changes.clone());
            }
        }
    }

    /// Makes the followers' fetches report their offsets again, without waking them.
    pub(crate) fn request_follower_positions(&self) {
        for watcher in self.watchers.fetches.lock().iter().filter(|watcher| watcher.is_follower()) {
            watcher.changes.mark(watcher.number, Change::State, 0);
        }
    }

    /// Wakes all parked fetches, after a change of leadership, log start offset or disk state.
    pub fn wake_all(&self) {
        self.wake(Change::State);
    }

    /// Wakes all parked fetches, because remote records have become available.
    pub(crate) fn wake_readers(&self) {
        self.wake(Change::Log);
    }

    fn wake(&self, change: Change) {
        for watcher in self.watchers.fetches.lock().iter() {
            watcher.changes.mark(watcher.number, change, WAKE);
        }
        self.wake_share_waiters();
    }

    /// Returns the bytes from `from` to `to`, or [`WAKE`] for a fetch that does not count bytes. `measured` caches the
    /// size, so that the log is measured at most once for all fetches.
    #[inline]
    fn bytes_for(&self, watcher: &Watcher, from: Offset, to: Offset, measured: &mut Option<u64>) -> u64 {
        if !watcher.changes.counts_bytes() {
            return WAKE;
        }
        *measured.get_or_insert_with(|| self.reader.bytes_between(from, to).max(1))
    }

    fn wake_share_waiters(&self) {
        if !self.watchers.has_share_waiters.load(Ordering::SeqCst) {
            return;
        }

        let mut waiters = self.watchers.share_waiters.lock();
        let woken = std::mem::take(&mut *waiters);
        self.watchers.has_share_waiters.store(false, Ordering::SeqCst);
        drop(waiters);

        for waiter in woken {
            if !waiter.is_done.swap(true, Ordering::AcqRel) {
                waiter.waker.wake_by_ref();
            }
        }
    }
}

impl Watcher {
    fn is_follower(&self) -> bool {
        self.awaited == Awaited::LogEnd
    }
}
