//! The record cache: of the updates of one key between two commits, only the last is passed on. This module does no
//! I/O.
//!
//! Invariant: records leave in the order of their last updates, and all of them before a commit.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use client::Record;

/// The memory overhead of an entry, in addition to its key and value.
const ENTRY_OVERHEAD: usize = 256;

/// The latest record of each topic and key. The caller can attach a `T` to each record.
pub(crate) struct RecordCache<T = ()> {
    /// The sequence number of the last update of each topic and key.
    updates: HashMap<(std::sync::Arc<str>, Option<Bytes>), u64>,
    records: BTreeMap<u64, (Record, T)>,
    next: u64,
    size: usize,
}

// The derived implementation would require `T: Default`.
impl<T> Default for RecordCache<T> {
    fn default() -> Self {
        Self { updates: HashMap::new(), records: BTreeMap::new(), next: 0, size: 0 }
    }
}

fn size(record: &Record) -> usize {
    ENTRY_OVERHEAD + [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum::<usize>()
}

impl<T> RecordCache<T> {
    /// Replaces the record of the same topic and key.
    pub(crate) fn put(&mut self, record: Record, extra: T) {
        let replaced = self.updates.insert((record.topic.clone(), record.key.clone()), self.next);
        self.size += size(&record);
        self.size -=
            replaced.and_then(|update| self.records.remove(&update)).map_or(0, |(old, _)| size(&old));
        self.records.insert(self.next, (record, extra));
        self.next += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Removes the least recently updated record, if the cache has more than `limit` bytes.
    pub(crate) fn evict(&mut self, limit: usize) -> Option<(Record, T)> {
        if self.size <= limit {
            return None;
        }
        let (_, (record, extra)) = self.records.pop_first()?;
        self.updates.remove(&(record.topic.clone(), record.key.clone()));
        self.size -= size(&record);
        Some((record, extra))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_update_of_each_key_leaves_in_order() {
        let mut cache = RecordCache::default();
        for (topic, key, value) in [("t", "a", "1"), ("t", "b", "2"), ("u", "a", "3"), ("t", "a", "4")] {
            cache.put(Record::new(topic).key(key).value(value), ());
        }
        let mut values = |limit| std::iter::from_fn(|| cache.evict(limit)?.0.value).collect::<Vec<_>>();
        assert_eq!(values(2 * (ENTRY_OVERHEAD + 2)), ["2"]);
        assert_eq!(values(0), ["3", "4"]);
    }
}
