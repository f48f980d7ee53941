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
                let mut found: Vec<_> = changes.iter().filter(|(key, _)| within(key)).collect();
                found.sort_unstable_by_key(|(key, _)| *key);
                Box::new(found.into_iter())
            }
            Kept::InOrder(changes) => Box::new(changes.range::<[u8], _>(bounds(from, to))),
        }
    }
}
