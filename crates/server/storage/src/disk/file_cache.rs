//! Bounds the segment and index files that a node keeps open.
//!
//! Eviction uses the clock algorithm: a file that was used since the last sweep gets a second chance. A cache
//! hit takes only the file's own lock.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use base::sync::{Mutex, MutexGuard};

use super::File;

/// The open files of one disk.
pub struct FileCache {
    /// The number of files that may be open. The cache itself keeps about three quarters of that.
    budget: usize,
    /// The number of all open files, including those that only a response or a sync job holds.
    pub(super) open: AtomicUsize,
    cached: Mutex<VecDeque<Weak<Mutex<Slot>>>>,
}

/// A file that can be closed and reopened by its name.
#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) file: Option<Arc<dyn File>>,
    /// Whether the file was used since the last eviction sweep.
    pub(crate) used: bool,
    /// Whether the path will be reused by another file. A pinned file cannot be reopened, and so must not be evicted.
    pub(crate) is_pinned: bool,
    /// Whether the cache has an entry for this slot.
    pub(crate) is_cached: bool,
}

impl FileCache {
    pub(super) fn new(budget: usize) -> Self {
        Self { budget, open: AtomicUsize::new(0), cached: Mutex::default() }
    }

    /// Whether responses and sync jobs must not keep further files open.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.open.load(Ordering::Relaxed) >= self.budget
    }

    /// Adds a file that was just opened, and closes others if the cache is over its share of the budget.
    pub(crate) fn insert(&self, slot: &Arc<Mutex<Slot>>) {
        let mut cached = self.cached();

        // Entries of dropped slots are removed only when the queue would have to grow, which amortizes the cost.
        if cached.len() == cached.capacity() {
            cached.retain(|slot| slot.strong_count() > 0);
            let live = cached.len();
            cached.reserve(live);
        }

        evict(&mut cached, self.budget - self.budget / 4);
        cached.push_back(Arc::downgrade(slot));
    }

    /// Closes half of the cached files.
    pub(super) fn shrink(&self) {
        let mut cached = self.cached();
        let keep = cached.len() / 2;
        evict(&mut cached, keep);
    }

    fn cached(&self) -> MutexGuard<'_, VecDeque<Weak<Mutex<Slot>>>> {
        self.cached.lock()
    }
}

/// Closes files until at most `keep` are cached. Two sweeps suffice, because the first clears every `used` flag.
fn evict(cached: &mut VecDeque<Weak<Mutex<Slot>>>, keep: usize) {
    for _ in 0..2 * cached.len() {
        if cached.len() <= keep {
            return;
        }
        let Some(entry) = cached.pop_front().and_then(|entry| entry.upgrade()) else { continue };
        // The calling thread may hold this slot's lock itself, so a locked slot is skipped.
        if let Some(mut slot) = entry.try_lock()
            && !std::mem::take(&mut slot.used)
        {
            slot.is_cached = false;
            if !slot.is_pinned {
                slot.file = None;
            }
            continue;
        }
        cached.push_back(Arc::downgrade(&entry));
    }
}
