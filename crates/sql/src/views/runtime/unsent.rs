//! Records that wait to be sent, packed into one allocation. Many small allocations that are freed in another order
//! slow the allocator down.

use std::hash::BuildHasher;
use std::ops::Range;

use bytes::Bytes;

use crate::views::state::FastMap;

/// Where a key or a value is in the buffer. `None` stands for null.
type Place = Option<Range<usize>>;

#[derive(Default)]
pub(super) struct Unsent {
    bytes: Vec<u8>,
    /// The key and the value of each record.
    records: Vec<(Place, Place)>,
    /// The last record that [`Self::fold`] has added for each hash of a key.
    by_hash: FastMap<u64, usize>,
}

impl Unsent {
    /// The memory that the waiting records use, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + self.records.len() * size_of::<(Place, Place, u64, usize)>()
    }

    fn add_bytes(&mut self, bytes: Option<&[u8]>) -> Place {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        Some(start..self.bytes.len())
    }

    pub(super) fn push(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let record = (self.add_bytes(key), self.add_bytes(value));
        self.records.push(record);
    }

    /// Replaces the value of a waiting record with this key, or else adds a record. If two keys have one hash, both may be sent twice.
    pub(super) fn fold(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.by_hash.hasher().hash_one(key);
        let next = self.records.len();
        let index = self.by_hash.entry(hash).or_insert(next);
        let earlier = self.records.get(*index).filter(|(stored_key, _)| {
            stored_key.clone().is_some_and(|stored_key| self.bytes[stored_key] == *key)
        });
        let Some((_, place)) = earlier else {
            *index = next;
            return self.push(Some(key), value);
        };

        let index = *index;
        self.records[index].1 = match (place.clone(), value) {
            (Some(place), Some(value)) if value.len() <= place.len() => {
                let place = place.start..place.start + value.len();
                self.bytes[place.clone()].copy_from_slice(value);
                Some(place)
            }
            _ => self.add_bytes(value),
        };
    }

    /// Takes the keys and values, in the order in which they were first added.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Option<Bytes>, Option<Bytes>)> {
        let capacity = self.bytes.len();
        let bytes = Bytes::from(std::mem::replace(&mut self.bytes, Vec::with_capacity(capacity)));
        self.by_hash.clear();
        self.records.drain(..).map(move |(key, value)| {
            let [key, value] = [key, value].map(|place| Some(bytes.slice(place?)));
            (key, value)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_sent_once_with_its_last_value() {
        let mut unsent = Unsent::default();
        for _batch in 0..2 {
            let changes = [
                ("a", Some("12")),
                ("b", Some("3")),
                ("a", Some("4")),
                ("c", None),
                ("b", Some("567")),
                ("d", Some("8")),
            ];
            for (key, value) in changes.into_iter().chain([("c", Some("")), ("d", None)]) {
                unsent.fold(key.as_bytes(), value.map(str::as_bytes));
            }
            let expected = [("a", Some("4")), ("b", Some("567")), ("c", Some("")), ("d", None)];
            let expected = expected.map(|(key, value)| (Some(Bytes::from(key)), value.map(Bytes::from)));
            assert_eq!(Vec::from_iter(unsent.drain()), expected);
            assert_eq!(unsent.size(), 0);
        }
    }
}
