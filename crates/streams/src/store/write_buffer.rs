//! The write buffer of a persistent store: the changes since the last flush.
//!
//! ```text
//! entry   key length u32 | value length u32, or all ones for a deletion | key | value
//! ```
//! Entries are packed into one allocation, and found through a hash table. Keeping them ordered costs more, so a
//! sorted index replaces the hash table only from the first scan until the next flush.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashTable;
use smallvec::SmallVec;

use super::engine::bounds;

/// A key and its new value; `None` is a deletion.
pub(super) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// The memory that the write buffers of this process share.
const SHARED_BYTES: usize = 192 << 20;
/// A buffer is never full below the first size, and always at the second.
const OWN_BYTES: (usize, usize) = (4 << 20, 64 << 20);
/// A buffer reports its size in steps, so that threads rarely contend for the total.
const STEP_BYTES: usize = 64 << 10;
static TOTAL_BYTES: AtomicUsize = AtomicUsize::new(0);

const HEADER: usize = 8;
const DELETED: u32 = u32::MAX;

/// Most keys fit into the nodes of the sorted index, which spares a cache miss for each comparison.
type SortedKey = SmallVec<u8, 40>;

#[derive(Default)]
pub(super) struct Changes {
    entries: Vec<u8>,
    /// The bytes of entries that were replaced by one of another length.
    garbage: usize,
    hasher: foldhash::fast::RandomState,
    /// The hash and the position of each entry, until `in_order` is set.
    by_key: HashTable<(u32, u32)>,
    in_order: OnceLock<BTreeMap<SortedKey, u32>>,
    /// This buffer's part of [`TOTAL_BYTES`].
    reported: usize,
}

fn read(entries: &[u8], position: u32) -> Change<'_> {
    let (header, rest) =
        entries[position as usize..].split_first_chunk::<HEADER>().expect("an entry has a header");
    let lengths = u64::from_le_bytes(*header);
    let ((key, rest), length) = (rest.split_at(lengths as u32 as usize), (lengths >> 32) as u32);
    (key, (length != DELETED).then(|| &rest[..length as usize]))
}

fn size((key, value): Change<'_>) -> usize {
    HEADER + key.len() + value.map_or(0, <[u8]>::len)
}

/// Repeats a 32-bit hash in both halves, because the hash table uses the lowest and the highest bits of a hash.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether the buffer should be flushed now, to bound memory.
    pub(super) fn is_full(&self) -> bool {
        self.reported >= OWN_BYTES.1
            || self.reported >= OWN_BYTES.0 && TOTAL_BYTES.load(Ordering::Relaxed) >= SHARED_BYTES
    }

    /// Returns a key's change, if there is one. The inner `None` is a deletion.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let position = match self.in_order.get() {
            Some(index) => *index.get(key)?,
            None => {
                let hash = self.hasher.hash_one(key) as u32;
                let has_key = |slot: &(u32, u32)| slot.0 == hash && read(&self.entries, slot.1).0 == key;
                self.by_key.find(widened(hash), has_key)?.1
            }
        };
        Some(read(&self.entries, position).1)
    }

    /// Adds a change; `None` is a deletion. The value is the concatenation of its parts. The key and the value must
    /// each be shorter than 2 GiB.
    pub(super) fn insert(&mut self, key: &[u8], value: Option<[&[u8]; 2]>) {
        let end = u32::try_from(self.entries.len()).expect("a full buffer is flushed");

        // Find the position of the key's entry. A new key gets `end`. The sorted index is used if a scan has built it,
        // and otherwise the hash table, whose slots hold a hash and a position.
        let position = match self.in_order.get_mut() {
            Some(index) => {
                self.by_key = HashTable::new();
                index.entry(SortedKey::from(key)).or_insert(end)
            }
            None => {
                let hash = self.hasher.hash_one(key) as u32;
                let has_key = |slot: &(u32, u32)| slot.0 == hash && read(&self.entries, slot.1).0 == key;
                let entry = self.by_key.entry(widened(hash), has_key, |slot| widened(slot.0));
                &mut entry.or_insert((hash, end)).into_mut().1
            }
        };

        // A value of the same length is overwritten in place. Otherwise the old entry becomes garbage.
        let length = value.map(|[head, tail]| head.len() + tail.len());
        let [head, tail] = value.unwrap_or_default();
        if *position != end {
            let old = read(&self.entries, *position);
            if old.1.map(<[u8]>::len) == length {
                let (first, rest) =
                    self.entries[*position as usize + HEADER + key.len()..].split_at_mut(head.len());
                first.copy_from_slice(head);
                return rest[..tail.len()].copy_from_slice(tail);
            }
            self.garbage += size(old);
            *position = end;
        }

        let lengths =
            [key.len() as u32, length.map_or(DELETED, |length| length as u32)].map(u32::to_le_bytes);
        [lengths.as_flattened(), key, head, tail]
            .into_iter()
            .for_each(|part| self.entries.extend_from_slice(part));

        // Compacting only when garbage exceeds half of the buffer keeps the cost per change constant. `report_size`
        // updates the total of all write buffers.
        if self.garbage > STEP_BYTES.max(self.entries.len() / 2) {
            self.compact();
        }
        self.report_size();
    }

    /// Copies the live entries into a new allocation, without the garbage.
    fn compact(&mut self) {
        let old = std::mem::take(&mut self.entries);
        self.garbage = 0;
        let sorted = self.in_order.get_mut().into_iter().flat_map(BTreeMap::values_mut);
        for position in self.by_key.iter_mut().map(|slot| &mut slot.1).chain(sorted) {
            let entry = &old[*position as usize..][..size(read(&old, *position))];
            *position = self.entries.len() as u32;
            self.entries.extend_from_slice(entry);
        }
    }

    fn report_size(&mut self) {
        // The nodes of a B-tree are about half full.
        let sorted = self.in_order.get().map_or(0, |index| index.len() * 2 * size_of::<SortedKey>());
        let bytes = (self.entries.len() + self.by_key.allocation_size() + sorted) / STEP_BYTES * STEP_BYTES;
        if bytes != self.reported {
            TOTAL_BYTES.fetch_add(bytes, Ordering::Relaxed);
            TOTAL_BYTES.fetch_sub(std::mem::replace(&mut self.reported, bytes), Ordering::Relaxed);
        }
    }

    /// Returns the changes with keys in `[from, to)`, unbounded if `to` is `None`.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Change<'_>> + use<'_> {
        let with_key = |position| (SortedKey::from(read(&self.entries, position).0), position);
        let index =
            (!self.is_empty()).then(|| self.in_order.get_or_init(|| self.sorted().map(with_key).collect()));
        let range = index.map(|index| index.range::<[u8], _>(bounds(from, to))).unwrap_or_default();
        range.map(|(_, position)| read(&self.entries, *position))
    }

    /// Returns all changes in the order of their keys.
    pub(super) fn all(&self) -> impl Iterator<Item = Change<'_>> {
        let index = self.in_order.get();
        let others = index.is_none().then(|| self.sorted()).into_iter().flatten();
        let positions = index.into_iter().flat_map(BTreeMap::values).copied().chain(others);
        positions.map(|position| read(&self.entries, position))
    }

    /// Sorts the hash table's positions by key. Most comparisons need only a copy of the key's bytes after the common
    /// prefix, which spares them a cache miss.
    fn sorted(&self) -> impl Iterator<Item = u32> + use<> {
        let key = |position: u32| read(&self.entries, position).0;
        let mut positions: Vec<_> = self.by_key.iter().map(|slot| slot.1).collect();
        // Sorting the positions first makes the following passes read the entries sequentially.
        positions.sort_unstable();

        // Find the keys' common prefix. A store's reserved keys are ignored, because they are short and would leave no
        // prefix.
        let mut long_keys = positions.iter().map(|position| key(*position)).filter(|key| key.len() > 1);
        let first = long_keys.next().unwrap_or_default();
        let prefix = long_keys.fold(first, |prefix, key| {
            &prefix[..key.iter().zip(prefix).take_while(|(left, right)| left == right).count()]
        });

        // Pack the 12 key bytes after the prefix and the position into one number, and sort by that.
        let with_head = |position: u32| {
            let mut head = [0; 12];
            match key(position).strip_prefix(prefix) {
                Some(rest) => head.iter_mut().zip(rest).for_each(|(to, from)| *to = *from),

                // A key without the prefix sorts before or after all that have it.
                None if key(position) < prefix => {}
                None => head.fill(u8::MAX),
            }
            head.into_iter().fold(0, |number, byte| number << 8 | u128::from(byte)) << 32
                | u128::from(position)
        };
        let mut heads: Vec<u128> = positions.into_iter().map(with_head).collect();
        heads.sort_unstable();

        // Keys whose 12 bytes are equal are compared in full.
        for equal in heads.chunk_by_mut(|left, right| left >> 32 == right >> 32) {
            equal.sort_unstable_by_key(|head| key(*head as u32));
        }
        heads.into_iter().map(|head| head as u32)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        TOTAL_BYTES.fetch_sub(self.reported, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_sorted_whatever_their_prefixes_and_lengths() {
        let long = "x".repeat(50);
        for prefix in ["", "m", "mmmm"] {
            let tails = ["a", "a\0", "b", &format!("{long}1"), &format!("{long}0"), "\u{10ffff}"]
                .map(|tail| format!("{prefix}{tail}"));
            let mut keys: Vec<_> =
                tails.iter().map(String::as_str).chain(["", "c", "z"]).map(str::as_bytes).collect();
            let mut changes = Changes::default();
            keys.iter().for_each(|key| changes.insert(key, None));
            keys.sort();
            assert_eq!(changes.all().map(|(key, _)| key).collect::<Vec<_>>(), keys);
            assert_eq!(changes.range(&[], None).map(|(key, _)| key).collect::<Vec<_>>(), keys);
        }
    }

    #[test]
    fn replaced_values_do_not_fill_the_buffer() {
        for first_scan in [0, 1, 3000, usize::MAX] {
            let (mut changes, mut model) = (Changes::default(), BTreeMap::new());
            for step in 0..6000 {
                let (key, value) = (
                    [(step * 7 % 50) as u8],
                    (step % 11 > 0).then(|| vec![step as u8; step / 100 % 3 * 500]),
                );
                changes.insert(&key, value.as_deref().map(|value| value.split_at(value.len() / 3).into()));
                assert_eq!(changes.get(&key), Some(value.as_deref()));
                model.insert(key, value);
                if step >= first_scan {
                    assert_eq!(changes.range(&[], None).count(), model.len());
                }
            }
            assert!(changes.all().eq(model.iter().map(|(key, value)| (&key[..], value.as_deref()))));
            assert!(changes.entries.len() < 3 * STEP_BYTES);
        }
    }
}
