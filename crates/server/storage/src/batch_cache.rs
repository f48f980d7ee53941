//! A cache of the batches that a group of logs has just written, so that followers and consumers at the log end
//! offset are served without a system call.
//!
//! The cache is a queue of writes, numbered by [`CacheKey`]. The cache needs no invalidation when a log changes: a log
//! reaches its cached writes only through the keys in its `RecentBatches`, and drops those keys whenever it changes
//! written bytes (`a_cached_read_equals_a_file_read`).
//!
//! Invariant: the writes take at most the cache's capacity, apart from the unused ends of their blocks. The cache is
//! empty after two calls of [`BatchCache::expire`] without an insertion
//! (`the_oldest_writes_leave_when_it_is_full_or_idle`).

use std::collections::VecDeque;
use std::ops::Range;

use base::sync::Mutex;
use bytes::{Bytes, BytesMut};

/// The size of the largest batch that is cached. Sending a larger batch from its file costs less than the copy.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 10;
/// The size limit of one cached write, and of one read from the cache.
pub(crate) const RUN_BYTES_MAX: usize = 256 << 10;
/// Small writes share memory blocks of this size. An allocation per write would cost more than the copy, because that
/// memory is no longer in the CPU cache when it is freed.
const BLOCK_BYTES: usize = 64 << 10;
/// The size of the largest write that goes into a shared block.
const SHARED_WRITE_BYTES_MAX: usize = BLOCK_BYTES / 16;
/// The bytes that each cached write counts for in addition to its batches.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The most recent writes of some logs, up to a size limit.
pub struct BatchCache {
    capacity: usize,
    state: Mutex<State>,
}

/// Identifies a write in its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheKey(u64);

#[derive(Default)]
struct State {
    /// The cached writes, oldest first.
    writes: VecDeque<CachedWrite>,
    /// The key of the oldest write.
    first_key: u64,
    bytes: usize,
    /// The next call of `expire` removes the writes with a lower key.
    expiring_below: u64,
    /// The unused rest of the newest block.
    block: BytesMut,
}

struct CachedWrite {
    /// The position of the write in its segment file.
    position: u64,
    batches: Bytes,
}

impl CacheKey {
    /// The key of a write that was not cached.
    pub(crate) const NONE: Self = Self(u64::MAX);
}

impl BatchCache {
    /// Returns an empty cache of at most `capacity` bytes. Memory is allocated only for the writes that are cached.
    pub fn new(capacity: usize) -> Self {
        Self { capacity, state: Mutex::default() }
    }

    /// Returns whether the cache holds no write.
    pub fn is_empty(&self) -> bool {
        self.state.lock().writes.is_empty()
    }

    /// Removes the writes that were already cached at the previous call.
    pub fn expire(&self) {
        let mut state = self.state.lock();
        while state.first_key < state.expiring_below {
            state.evict();
        }
        state.expiring_below = state.next_key();
        if state.writes.is_empty() {
            state.writes = VecDeque::new();
            state.block = BytesMut::new();
        }
    }

    /// Adds a copy of the batches that were written at `position`. `parts` yields their bytes, `length` in total.
    pub(crate) fn insert<'a>(
        &self,
        position: u64,
        length: usize,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> CacheKey {
        // A large write is copied before the lock is taken, so that readers do not wait for the copy.
        let (mut state, batches) = if length <= SHARED_WRITE_BYTES_MAX {
            let mut state = self.state.lock();
            let batches = state.copy_to_block(length, parts);
            (state, batches)
        } else {
            let mut own = Vec::with_capacity(length);
            parts.for_each(|part| own.extend_from_slice(part));
            (self.state.lock(), own.into())
        };

        let key = CacheKey(state.next_key());
        state.bytes += batches.len() + ENTRY_OVERHEAD_BYTES;
        state.writes.push_back(CachedWrite { position, batches });
        while state.bytes > self.capacity {
            state.evict();
        }
        key
    }

    /// Returns the bytes at `range` of a segment file, if all of them are cached. `keys` has the key of each batch
    /// from the start of the range on.
    pub(crate) fn read(&self, range: Range<u64>, mut keys: impl Iterator<Item = CacheKey>) -> Option<Bytes> {
        let state = self.state.lock();
        let mut key = keys.next()?;
        let first = state.get(key)?;
        if range.end <= first.end() {
            return Some(first.batches.slice(first.part(&range)));
        }

        // The range spans several writes, so their bytes are copied into one buffer.
        let mut joined = Vec::with_capacity((range.end - range.start) as usize);
        loop {
            let write = state.get(key)?;
            joined.extend_from_slice(&write.batches[write.part(&range)]);
            if range.end <= write.end() {
                assert_eq!(joined.len() as u64, range.end - range.start, "a log's writes are contiguous");
                return Some(joined.into());
            }
            key = keys.find(|next| *next != key)?;
        }
    }
}

impl State {
    fn next_key(&self) -> u64 {
        self.first_key + self.writes.len() as u64
    }

    fn get(&self, key: CacheKey) -> Option<&CachedWrite> {
        let index = key.0.checked_sub(self.first_key)?;
        self.writes.get(usize::try_from(index).ok()?)
    }

    fn copy_to_block<'a>(&mut self, length: usize, parts: impl Iterator<Item = &'a [u8]>) -> Bytes {
        if self.block.capacity() < length {
            self.block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        parts.for_each(|part| self.block.extend_from_slice(part));
        self.block.split().freeze()
    }

    fn evict(&mut self) {
        let oldest = self.writes.pop_front().expect("only writes are counted");
        self.bytes -= oldest.batches.len() + ENTRY_OVERHEAD_BYTES;
        self.first_key += 1;
    }
}

impl CachedWrite {
    fn end(&self) -> u64 {
        self.position + self.batches.len() as u64
    }

    /// Returns which part of `self.batches` lies within `range`, a range of the segment file.
    fn part(&self, range: &Range<u64>) -> Range<usize> {
        let start = range.start.max(self.position) - self.position;
        let end = range.end.min(self.end()) - self.position;
        start as usize..end as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_writes_leave_when_it_is_full_or_idle() {
        let cache = BatchCache::new(2 * (3 + ENTRY_OVERHEAD_BYTES));
        let insert = |position, text: &str| cache.insert(position, text.len(), text.as_bytes().chunks(2));
        let first = insert(0, "abc");
        let second = insert(3, "def");
        assert_eq!(cache.read(1..5, [first, first, second].into_iter()).unwrap(), "bcde");
        assert_eq!(cache.read(1..5, [first, CacheKey::NONE].into_iter()), None);

        let third = insert(6, "ghi");
        assert_eq!(cache.read(0..3, [first].into_iter()), None, "it was evicted");
        cache.expire();
        assert_eq!(cache.read(3..9, [second, third].into_iter()).unwrap(), "defghi");

        let fourth = insert(9, "jkl");
        cache.expire();
        assert_eq!(cache.read(6..9, [third].into_iter()), None, "it has expired");
        assert_eq!(cache.read(9..12, [fourth].into_iter()).unwrap(), "jkl");
        cache.expire();
        assert!(cache.is_empty());
        assert_eq!(cache.state.lock().writes.capacity(), 0);
        assert_eq!(cache.state.lock().block.capacity(), 0);
    }
}
