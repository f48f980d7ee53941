//! An LRU cache of downloaded chunks and indexes.
//!
//! Invariant: after `insert` or `expire`, either the cached parts fit the size limit or all of them are
//! pinned. Downloads in flight do not count toward the limit.
//!
//! A read that waits for a download pins the parts that it needs, because it needs them all at once. Pins are
//! not counted per read: a pin ends when any read is done with the part, or [`PIN_MS`] after it was last set.
//! A pin prevents only eviction: `remove_segment` drops pinned parts too. The test
//! `the_least_recently_used_part_is_evicted_unless_a_read_waits_for_it` checks a pin and its expiry, but not
//! pinned parts that exceed the limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::time::MonoTime;
use base::uuid::Uuid;
use bytes::Bytes;
use storage::remote::SegmentIndexes;

/// How long a part is kept for the read that waits for it.
const PIN_MS: i64 = 2_000;
/// A prefetched chunk that is not read for this long does not hold back further prefetching.
const PREFETCHED_MS: i64 = 10_000;
/// The maximum number of entries, which bounds what eviction scans. To enforce it, an entry counts as at least the
/// size limit divided by this.
const ENTRIES_MAX: u64 = 4096;

/// A segment id and a chunk number, or `None` for the segment's indexes.
pub(super) type Key = (Uuid, Option<u32>);

#[derive(Clone)]
pub(super) enum Part {
    Indexes(Arc<SegmentIndexes>),
    Chunk(Bytes),
}

pub(super) struct Cache {
    limit: u64,
    size: u64,
    uses: u64,
    entries: BTreeMap<Key, Entry>,
    /// Downloads in flight or in their backoff, with their sizes.
    loading: BTreeMap<Key, u64>,
    /// Parts whose last download failed.
    failed: BTreeSet<Key>,
}

struct Entry {
    part: Part,
    size: u64,
    last_use: (u64, MonoTime),
    is_unread: bool,
    pinned_until: MonoTime,
}

impl Cache {
    pub(super) fn new(limit: u64) -> Self {
        let (entries, loading, failed) = Default::default();
        Self { limit, size: 0, uses: 0, entries, loading, failed }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn get(&mut self, key: Key, now: MonoTime) -> Option<Part> {
        let entry = self.entries.get_mut(&key)?;
        self.uses += 1;
        entry.last_use = (self.uses, now);
        entry.is_unread = false;
        Some(entry.part.clone())
    }

    /// Like [`Cache::get`], without counting as a use.
    pub(super) fn peek(&self, key: Key) -> Option<&Part> {
        self.entries.get(&key).map(|entry| &entry.part)
    }

    pub(super) fn set_pinned(&mut self, keys: &[Key], is_pinned: bool, now: MonoTime) {
        for key in keys {
            self.entries
                .entry(*key)
                .and_modify(|entry| entry.pinned_until = if is_pinned { now.plus_ms(PIN_MS) } else { now });
        }
    }

    /// Returns whether a part is neither cached nor being downloaded.
    pub(super) fn is_absent(&self, key: Key) -> bool {
        !self.entries.contains_key(&key) && !self.loading.contains_key(&key)
    }

    pub(super) fn has_failed(&self, key: Key) -> bool {
        self.failed.contains(&key)
    }

    /// Registers a download. Returns whether the caller must perform it.
    pub(super) fn begin_load(&mut self, key: Key, size: u64, loads_max: usize) -> bool {
        self.is_absent(key) && self.loading.len() < loads_max && self.loading.insert(key, size).is_none()
    }

    /// Returns whether prefetching `size` more bytes leaves half of the cache for what is being read.
    pub(super) fn may_prefetch(&self, size: u64, now: MonoTime) -> bool {
        let unread = self
            .entries
            .values()
            .filter(|entry| entry.is_unread && now < entry.last_use.1.plus_ms(PREFETCHED_MS));
        unread.map(|entry| entry.size).chain(self.loading.values().copied()).sum::<u64>() + size
            <= self.limit / 2
    }

    pub(super) fn insert(&mut self, key: Key, part: Part, is_awaited: bool, now: MonoTime) {
        let size = match &part {
            Part::Indexes(indexes) => indexes.size_bytes(),
            Part::Chunk(bytes) => bytes.len(),
        };
        let size = (size as u64).max(self.limit / ENTRIES_MAX);

        self.uses += 1;
        self.size += size;
        let pinned_until = if is_awaited { now.plus_ms(PIN_MS) } else { now };
        let replaced = self
            .entries
            .insert(key, Entry { part, size, last_use: (self.uses, now), is_unread: true, pinned_until });
        debug_assert!(replaced.is_none(), "a part is downloaded once at a time");

        self.loading.remove(&key);
        self.failed.remove(&key);
        self.shrink(now);
    }

    pub(super) fn set_failed(&mut self, key: Key) {
        self.failed.insert(key);
    }

    /// Allows a failed download to be retried.
    pub(super) fn end_backoff(&mut self, key: Key) {
        self.loading.remove(&key);
    }

    /// Drops all parts of a segment.
    pub(super) fn remove_segment(&mut self, id: Uuid) {
        self.remove_if(|key, _| key.0 == id);
    }

    /// Evicts the parts that were not used for `retention_ms`, except those that a read waits for. Such a read needs
    /// all its parts at once, and would otherwise never finish if the downloads take longer than the retention.
    pub(super) fn expire(&mut self, retention_ms: i64, now: MonoTime) {
        self.remove_if(|_, entry| {
            retention_ms >= 0 && entry.last_use.1.plus_ms(retention_ms) < now && entry.pinned_until <= now
        });
        self.failed.retain(|key| self.loading.contains_key(key));
        self.shrink(now);
        debug_assert_eq!(self.size, self.entries.values().map(|entry| entry.size).sum::<u64>());
    }

    fn remove_if(&mut self, is_removed: impl Fn(&Key, &Entry) -> bool) {
        self.size -= self
            .entries
            .extract_if(.., |key, entry| is_removed(key, entry))
            .map(|(_, entry)| entry.size)
            .sum::<u64>();
    }

    fn shrink(&mut self, now: MonoTime) {
        while self.size > self.limit
            && let Some((&key, _)) = self
                .entries
                .iter()
                .filter(|(_, entry)| entry.pinned_until <= now)
                .min_by_key(|(_, entry)| entry.last_use.0)
        {
            self.size -= self.entries.remove(&key).map_or(0, |entry| entry.size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_part_is_evicted_unless_a_read_waits_for_it() {
        let (mut cache, key) = (Cache::new(300), |chunk| (Uuid::ONE, Some(chunk)));
        let cached =
            |cache: &Cache| (0..9).filter(|chunk| cache.peek(key(*chunk)).is_some()).collect::<Vec<_>>();
        let (start, later) = (MonoTime(0), MonoTime(0).plus_ms(PIN_MS));
        let insert = |cache: &mut Cache, chunk, is_awaited, now| {
            cache.insert(key(chunk), Part::Chunk(vec![0; 100].into()), is_awaited, now)
        };
        (0..3).for_each(|chunk| insert(&mut cache, chunk, chunk == 0, start));
        cache.get(key(1), start);
        insert(&mut cache, 3, false, start);
        assert_eq!(cached(&cache), [0, 1, 3]);
        insert(&mut cache, 4, false, later);
        assert_eq!((cached(&cache), cache.size()), (vec![1, 3, 4], 300));
        assert!(!cache.may_prefetch(100, later), "two of three are unread");
    }

    #[test]
    fn a_part_does_not_expire_while_a_read_waits_for_it() {
        let (mut cache, key, start) = (Cache::new(300), |chunk| (Uuid::ONE, Some(chunk)), MonoTime(0));
        for (chunk, is_awaited) in [(0, true), (1, false)] {
            cache.insert(key(chunk), Part::Chunk(vec![0; 100].into()), is_awaited, start);
        }
        cache.expire(0, start.plus_ms(PIN_MS - 1));
        assert_eq!([0, 1].map(|chunk| cache.peek(key(chunk)).is_some()), [true, false]);
        cache.expire(0, start.plus_ms(PIN_MS));
        assert_eq!(cache.size(), 0);
    }
}
