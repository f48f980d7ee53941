//! The cleaner's offset map: from a key to its latest offset, in a fixed amount of memory.
//!
//! ```text
//! slot   | 128 bits of the key's SHA-256 | offset + 1 |     0: free
//! ```
//! As in Kafka, only key digests are stored. A collision would let one key's record delete another's, so this map uses
//! SHA-256 where Kafka uses MD5. The table uses open addressing and never removes entries.
//!
//! Invariant: a table that has slots keeps one slot free, so that every probe terminates. `limit` enforces this, and
//! `put_all` asserts it on entry.

use std::hint::black_box;

use base::ids::Offset;
use sha2::{Digest as _, Sha256};

/// The size of a slot in bytes.
pub(crate) const SLOT_SIZE: usize = 24;

/// The two words of a key's digest, and the offset plus one, which is 0 in a free slot.
type Slot = [u64; 3];

/// A hash table from key digests to offsets.
pub(crate) struct OffsetMap {
    slots: Vec<Slot>,
    used: usize,
    /// The number of slots that may be used.
    limit: usize,
}

impl OffsetMap {
    /// Returns a table sized for `keys` keys at `load_factor`, but no larger than `memory_bytes`.
    pub(crate) fn new(memory_bytes: usize, load_factor: f64, keys: u64) -> Self {
        let affordable = memory_bytes / SLOT_SIZE;
        let wanted = keys as f64 / load_factor.clamp(0.01, 1.0);
        let count = if wanted < affordable as f64 { wanted as usize + 2 } else { affordable };
        let limit = (count as f64 * load_factor.clamp(0.0, 1.0)) as usize;
        // One slot stays free whatever the factor.
        Self { slots: vec![[0; 3]; count], used: 0, limit: limit.min(count.saturating_sub(1)) }
    }

    /// Records the latest offset of each key. Returns false if a new key does not fit.
    pub(crate) fn put_all(&mut self, records: &[(Digest, Offset)]) -> bool {
        if self.slots.is_empty() {
            return records.is_empty();
        }
        assert!(self.used < self.slots.len(), "a probe needs a free slot to terminate");

        // Touch each key's first slot to prefetch it. These slots are rarely in the CPU cache, and the cache
        // misses overlap in this loop, whereas `put` would wait for them one after another.
        black_box(records.iter().fold(0, |sum, (digest, _)| sum ^ self.slots[self.first_slot(*digest)][2]));
        records.iter().all(|(digest, offset)| self.put(*digest, *offset))
    }

    fn put(&mut self, digest: Digest, offset: Offset) -> bool {
        let at = self.find(digest);
        if self.slots[at][2] == 0 {
            if self.used == self.limit {
                return false;
            }
            self.used += 1;
        }
        self.slots[at] = [digest.0, digest.1, offset.0 as u64 + 1];
        true
    }

    /// Returns the latest offset of `key`, if it is in the map.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        if self.slots.is_empty() {
            return None;
        }
        let [_, _, offset] = self.slots[self.find(Digest::of(key))];
        (offset > 0).then(|| Offset(offset as i64 - 1))
    }

    /// Returns a bitmap of the map's offsets in `start..end`, limited to the first `bits` offsets.
    pub(crate) fn newest(&self, start: Offset, end: Offset, bits: usize) -> NewestOffsets {
        let span = usize::try_from(end.0 - start.0).unwrap_or(0).min(bits);
        let mut newest = NewestOffsets { start, span, bits: vec![0; span.div_ceil(64)] };
        for [_, _, offset] in &self.slots {
            if let Some(at) = newest.bit_index(Offset(*offset as i64 - 1)) {
                newest.bits[at / 64] |= 1 << (at % 64);
            }
        }
        newest
    }

    /// Returns the fraction of slots in use.
    pub(crate) fn utilization(&self) -> f64 {
        if self.slots.is_empty() { 0.0 } else { self.used as f64 / self.slots.len() as f64 }
    }

    /// Returns the digest's slot, or the free slot where it would be inserted.
    fn find(&self, digest: Digest) -> usize {
        let mut at = self.first_slot(digest);
        while self.slots[at][2] != 0 && (self.slots[at][0], self.slots[at][1]) != (digest.0, digest.1) {
            at += 1;
            if at == self.slots.len() {
                at = 0;
            }
        }
        at
    }

    /// Returns the first slot to probe for the digest.
    #[inline]
    fn first_slot(&self, digest: Digest) -> usize {
        ((u128::from(digest.0) * self.slots.len() as u128) >> 64) as usize
    }
}

/// The first 128 bits of a key's SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest(u64, u64);

/// A bitmap of the offsets in a range that are the latest of their keys.
pub(crate) struct NewestOffsets {
    start: Offset,
    /// The number of offsets in the range.
    span: usize,
    bits: Vec<u64>,
}

impl NewestOffsets {
    /// Returns whether `offset` is the latest of its key; `None` if it is outside the range.
    #[inline]
    pub(crate) fn contains(&self, offset: Offset) -> Option<bool> {
        self.bit_index(offset).map(|at| self.bits[at / 64] >> (at % 64) & 1 == 1)
    }

    #[inline]
    fn bit_index(&self, offset: Offset) -> Option<usize> {
        let at = usize::try_from(offset.0.wrapping_sub(self.start.0)).ok()?;
        (at < self.span).then_some(at)
    }
}

impl Digest {
    pub(crate) fn of(key: &[u8]) -> Self {
        let bytes = Sha256::digest(key);
        let word = |at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().expect("a digest has 32 bytes"));
        Self(word(0), word(8))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(map: &mut OffsetMap, key: i64, offset: i64) -> bool {
        map.put_all(&[(Digest::of(&key.to_be_bytes()), Offset(offset))])
    }

    #[test]
    fn the_newest_offset_of_each_key_is_known() {
        let mut map = OffsetMap::new(1 << 20, 0.9, 1000);
        for round in 0..3 {
            for key in 0..1000i64 {
                assert!(put(&mut map, key, round * 1000 + key));
            }
        }
        for key in 0..1000i64 {
            assert_eq!(map.get(&key.to_be_bytes()), Some(Offset(2000 + key)));
        }
        assert_eq!(map.get(b"another"), None);
        assert!((0.85..=0.9).contains(&map.utilization()), "{}", map.utilization());
    }

    #[test]
    fn the_newest_offsets_of_a_range_are_known_without_their_keys() {
        let mut map = OffsetMap::new(1 << 20, 0.9, 1000);
        for offset in 0..300i64 {
            assert!(put(&mut map, offset % 170, offset));
        }
        let check = |start: i64, end: i64, bits: usize, is_in: std::ops::Range<i64>| {
            let newest = map.newest(Offset(start), Offset(end), bits);
            for offset in -1..400 {
                let expect = is_in.contains(&offset).then_some((130..300).contains(&offset));
                assert_eq!(newest.contains(Offset(offset)), expect, "{start} {end} {bits} {offset}");
            }
        };
        check(0, 300, 1000, 0..300);
        check(100, 200, 1000, 100..200);
        check(100, 400, 150, 100..250);
        check(200, 100, 1000, 0..0);
        check(64, 128, 64, 64..128);
    }

    #[test]
    fn memory_bounds_the_keys_and_known_keys_always_fit() {
        let check = |memory, load_factor, expect: i64| {
            let mut map = OffsetMap::new(memory, load_factor, 1_000_000);
            let fitting = (0..).take_while(|key: &i64| put(&mut map, *key, *key)).count() as i64;
            assert_eq!(fitting, expect, "{memory} {load_factor}");
            for key in 0..fitting {
                assert!(put(&mut map, key, key + 7));
                assert_eq!(map.get(&key.to_be_bytes()), Some(Offset(key + 7)));
            }
            assert_eq!(map.get(b"another"), None);
        };
        check(0, 0.9, 0);
        check(23, 0.9, 0);
        check(240, 0.9, 9);
        check(240, 1.0, 9);
        check(240, 0.5, 5);
        check(2400, 0.9, 90);
    }
}
