//! Finds the keys of a topic whose last record lies before a mark. The search takes several passes if the keys do not
//! fit into memory at once. This module does no I/O.
//!
//! Invariant: a key with a record after the mark, in any partition, is never stale. A hash collision can only keep a
//! stale key, and never delete a live one.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// The most keys in one pass. A hash set of this many has 8 Mi slots. A stale key takes twice the space, and counts
/// twice. Both tables together stay below 200 MiB, also while one grows.
pub(super) const KEYS_MAX: usize = 7_000_000;

/// The keys of one pass: those whose hashes have these lowest bits.
#[derive(Clone, Copy, Default)]
struct HashSlice {
    mask: u64,
    bits: u64,
}

impl HashSlice {
    fn has(self, hash: u64) -> bool {
        hash & self.mask == self.bits
    }
}

/// The search for stale keys. Each pass takes the records after the mark, and then those before it, partition by
/// partition.
pub(super) struct StaleKeys {
    hasher: RandomState,
    keys_max: usize,
    slice: HashSlice,
    later_slices: Vec<HashSlice>,
    live: HashSet<u64>,
    /// The offset of each key's last record in the current partition, unless that is a tombstone.
    stale: HashMap<u64, i64>,
}

impl StaleKeys {
    pub(super) fn new(keys_max: usize) -> Self {
        Self {
            hasher: RandomState::new(),
            keys_max,
            slice: HashSlice::default(),
            later_slices: vec![HashSlice::default()],
            live: HashSet::new(),
            stale: HashMap::new(),
        }
    }

    /// Begins the next pass. Returns false if all keys have had their pass.
    pub(super) fn begin_pass(&mut self) -> bool {
        self.live = HashSet::new();
        let Some(slice) = self.later_slices.pop() else { return false };
        self.slice = slice;
        true
    }

    pub(super) fn add_after_mark(&mut self, key: &[u8]) {
        let hash = self.hasher.hash_one(key);
        if self.slice.has(hash) {
            self.live.insert(hash);
            self.limit();
        }
    }

    pub(super) fn add_before_mark(&mut self, key: &[u8], offset: i64, is_tombstone: bool) {
        let hash = self.hasher.hash_one(key);
        if is_tombstone {
            self.stale.remove(&hash);
        } else if self.slice.has(hash) && !self.live.contains(&hash) {
            self.stale.insert(hash, offset);
            self.limit();
        }
    }

    /// Returns the offsets of the last records of the partition's stale keys, in order. A later pass may return one again.
    pub(super) fn end_partition(&mut self) -> Vec<i64> {
        let mut offsets = Vec::from_iter(std::mem::take(&mut self.stale).into_values());
        offsets.sort_unstable();
        offsets
    }

    /// Leaves half of the keys to a later pass if there are too many.
    fn limit(&mut self) {
        if self.live.len() + 2 * self.stale.len() <= self.keys_max {
            return;
        }

        let bit = self.slice.mask + 1;
        self.slice.mask |= bit;
        self.later_slices.push(HashSlice { bits: self.slice.bits | bit, ..self.slice });

        // The tables are rebuilt, because `retain` would leave deleted slots in them, which make them grow.
        let slice = self.slice;
        self.live = std::mem::take(&mut self.live).into_iter().filter(|hash| slice.has(*hash)).collect();
        self.stale =
            std::mem::take(&mut self.stale).into_iter().filter(|(hash, _)| slice.has(*hash)).collect();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn any_limit_finds_exactly_the_keys_without_a_later_record() {
        // Each key is written twice. Multiples of 3 are live, and those of 5 are deleted.
        let expected =
            BTreeSet::from_iter((0..500).filter(|key| key % 3 != 0 && key % 5 != 0).map(|key| 500 + key));
        for keys_max in [20, 100, 1000] {
            let mut keys = StaleKeys::new(keys_max);
            let mut found = BTreeSet::new();
            while keys.begin_pass() {
                (0..500_i64).step_by(3).for_each(|key| keys.add_after_mark(&key.to_be_bytes()));
                for offset in 0..1000_i64 {
                    keys.add_before_mark(
                        &(offset % 500).to_be_bytes(),
                        offset,
                        offset >= 500 && offset % 5 == 0,
                    );
                    assert!(keys.live.len() + 2 * keys.stale.len() <= keys_max);
                }
                found.extend(keys.end_partition());
            }
            assert_eq!(found, expected, "{keys_max}");
        }
    }
}
