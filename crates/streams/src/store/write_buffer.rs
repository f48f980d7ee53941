//! The write buffer of a persistent store: the changes since the last flush.
//!
//! Changes are kept in a hash map. Ordering costs more, so a sorted map is used only from the first scan
//! until the next flush.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::engine::bounds;

/// The new value of a key; `None` is a deletion.
pub(super) type Change = Option<Bytes>;

/// Changes in the order of their keys, from either end.
pub(super) type InOrder<'a> = Box<dyn DoubleEndedIterator<Item = (&'a Bytes, &'a Change)> + 'a>;

enum Kept {
    ByKey(HashMap<Bytes, Change>),
    InOrder(BTreeMap<Bytes, Change>),
}

pub(super) struct Changes {
    kept: Kept,
    is_scanned: AtomicBool,
}

impl Default for Changes {
    fn default() -> Self {
        Self { kept: Kept::ByKey(HashMap::new()), is_scanned: AtomicBool::new(false) }
    }
}

impl Changes {
    pub(super) fn len(&self) -> usize {
        match &self.kept {
            Kept::ByKey(changes) => changes.len(),
            Kept::InOrder(changes) => changes.len(),
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Change> {
        match &self.kept {
            Kept::ByKey(changes) => changes.get(key),
            Kept::InOrder(changes) => changes.get(key),
        }
    }

    pub(super) fn insert(&mut self, key: Bytes, change: Change) {
        if let Kept::ByKey(changes) = &mut self.kept
            && *self.is_scanned.get_mut()
        {
            self.kept = Kept::InOrder(std::mem::take(changes).into_iter().collect());
        }
        match &mut self.kept {
            Kept::ByKey(changes) => drop(changes.insert(key, change)),
            Kept::InOrder(changes) => drop(changes.insert(key, change)),
        }
    }

    /// Returns the changes with keys in `[from, to)`, unbounded if `to` is `None`.
    pub(super) fn range<'a>(&'a self, from: &[u8], to: Option<&[u8]>) -> InOrder<'a> {
        self.is_scanned.store(true, Ordering::Relaxed);
        match &self.kept {
            Kept::ByKey(changes) => {
                let within = |key: &Bytes| &key[..] >= from && to.is_none_or(|to| &key[..] < to);
                Box::new(sorted(changes.iter().filter(|(key, _)| within(key)).collect()))
            }
            Kept::InOrder(changes) => Box::new(changes.range::<[u8], _>(bounds(from, to))),
        }
    }
}

/// Sorts by key. Most comparisons need only a copy of the bytes after the common prefix, which spares them a cache miss.
fn sorted<'a>(
    changes: Vec<(&'a Bytes, &'a Change)>,
) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Change)> {
    // The reserved keys of a store are short, and would leave no common prefix.
    let first = changes.iter().map(|(key, _)| &key[..]).find(|key| key.len() > 1).unwrap_or_default();
    let shared = |key: &[u8]| key.iter().zip(first).take_while(|(one, other)| one == other).count();
    let prefix =
        changes.iter().filter(|(key, _)| key.len() > 1).map(|(key, _)| shared(key)).min().unwrap_or(0);
    let with_head = |change: (&'a Bytes, &'a Change)| {
        let mut head = [0; 16];
        let head = match change.0.strip_prefix(&first[..prefix]) {
            Some(rest) => {
                head.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
                u128::from_be_bytes(head)
            }
            None if change.0[..] < first[..prefix] => 0,
            None => u128::MAX,
        };
        (head, change)
    };
    let mut changes: Vec<_> = changes.into_iter().map(with_head).collect();
    changes.sort_unstable_by(|(head, (key, _)), (other_head, (other, _))| {
        head.cmp(other_head).then_with(|| key.cmp(other))
    });
    changes.into_iter().map(|(_, change)| change)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_sorted_whatever_their_prefixes_and_lengths() {
        let long = "x".repeat(20);
        for prefix in ["", "m", "mmmm"] {
            let tails = ["a", "a\0", "b", &format!("{long}1"), &format!("{long}0"), "\u{10ffff}"]
                .map(|tail| format!("{prefix}{tail}"));
            let mut keys: Vec<Bytes> =
                tails.into_iter().chain(["", "c", "z"].map(String::from)).map(Bytes::from).collect();
            let mut changes = Changes::default();
            keys.iter().for_each(|key| changes.insert(key.clone(), None));
            keys.sort();
            assert_eq!(changes.range(&[], None).map(|(key, _)| key.clone()).collect::<Vec<_>>(), keys);
        }
    }
}
