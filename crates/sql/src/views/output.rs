//! Turns the changes of a result into the records of the view's topic. The changes of one key are folded until the
//! next flush.
//!
//! ```text
//! view o | row hash → copies       only if rows are retracted and no columns identify them
//! view d | key      → the hash of its published value, for a key that has lost its row since the last flush
//! ```
//! Invariant: a tombstone is published only at a flush, because a row is retracted before its replacement is added.

use std::collections::hash_map::Entry;

use standard_sql::views::{Plan, TypedColumn, json};

use super::View;
use super::dataflow::Delta;
use super::state::{self, Cursor, FastMap, Store, VIEW, inconsistent};
use crate::data::value::Value;
use crate::error::Result;

const PENDING_BYTES_MAX: usize = 8 << 20;
/// What an entry costs besides its text.
const ENTRY_BYTES: usize = 128;
const HELD_TOMBSTONES: u8 = b'd';

/// The value of a key at the last flush, and now.
struct Update {
    before: Option<String>,
    after: Option<String>,
}

pub(super) struct Output {
    columns: Vec<TypedColumn>,
    key: Option<Vec<usize>>,
    only_appends: bool,
    pending: FastMap<String, Update>,
    pending_bytes: usize,
    /// Whether the store has tombstones that did not fit into `pending`.
    holds_tombstones: bool,
}

fn held_key(key: &str) -> Vec<u8> {
    [&state::key(VIEW, HELD_TOMBSTONES, []), key.as_bytes()].concat()
}

fn digest(value: &str) -> [Value; 1] {
    [Value::Bytes(state::hash(value.as_bytes()).to_be_bytes().to_vec().into())]
}

impl Output {
    pub(super) fn new(view: &View, plan: &Plan) -> Self {
        Self {
            columns: view.columns.clone(),
            key: plan.key.clone(),
            only_appends: plan.only_appends(),
            pending: FastMap::default(),
            pending_bytes: 0,
            holds_tombstones: false,
        }
    }

    /// Takes changes of the result, each a row with a count that is negative for a retraction. The rows of a view that
    /// only appends are published at once, and all others are folded by key.
    pub(super) fn apply(&mut self, store: &mut dyn Store, deltas: Vec<Delta>) -> Result<()> {
        for Delta { row, count, .. } in deltas {
            let value = json::object(self.columns.iter().zip(&row));
            let key = self
                .key
                .as_ref()
                .map(|key| json::object(key.iter().map(|column| (&self.columns[*column], &row[*column]))));
            if self.only_appends {
                // `plus` fails for a count that is out of range.
                for (key, value) in std::iter::repeat_n((key, value), state::plus(0, count)? as usize) {
                    store.publish(key, Some(value))?;
                }
            } else if let Some(key) = key {
                self.fold(store, key, value, count)?;
            } else {
                // No columns identify the row, so each copy gets a key from the row's hash and its own number.
                let hash = state::hash(value.as_bytes());
                let entry = [&state::key(VIEW, b'o', [])[..], &hash.to_be_bytes()].concat();
                let before = store.count(entry, count, Value::Null)?;
                for copy in before.min(before + count)..before.max(before + count) {
                    self.fold(
                        store,
                        format!(r#"{{"hash":"{hash:032x}","copy":{copy}}}"#),
                        value.clone(),
                        count.signum(),
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Folds the addition (`count` is 1) or the retraction (-1) of a row into the pending update of its key.
    fn fold(&mut self, store: &mut dyn Store, key: String, value: String, count: i64) -> Result<()> {
        // The value counts twice, because an update can hold both an old and a new one.
        let bytes = ENTRY_BYTES + key.len() + 2 * value.len();
        match (self.pending.entry(key), count) {
            (Entry::Vacant(entry), 1) => {
                self.pending_bytes += bytes;
                entry.insert(Update { before: None, after: Some(value) });
            }
            (Entry::Vacant(entry), -1) => {
                self.pending_bytes += bytes;
                entry.insert(Update { before: Some(value), after: None });
            }
            (Entry::Occupied(entry), 1) if entry.get().after.is_none() => {
                entry.into_mut().after = Some(value)
            }
            (Entry::Occupied(entry), -1) if entry.get().after.as_ref() == Some(&value) => {
                entry.into_mut().after = None
            }
            _ => return Err(inconsistent("a key of the result has two rows")),
        }
        if self.pending_bytes <= PENDING_BYTES_MAX {
            return Ok(());
        }

        // Too much is pending. Values are published now, but tombstones wait in the store, because their keys may get
        // a row again before the flush.
        for (key, update) in self.take_changes() {
            match (update.before, update.after) {
                (Some(before), None) => {
                    self.holds_tombstones = true;
                    store.write(held_key(&key), &digest(&before))?;
                }
                (_, after) => self.publish(store, key, after)?,
            }
        }
        Ok(())
    }

    fn take_changes(&mut self) -> Vec<(String, Update)> {
        self.pending_bytes = 0;
        let mut changed =
            Vec::from_iter(self.pending.drain().filter(|(_, update)| update.before != update.after));
        changed.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        changed
    }

    /// Publishes a value or a tombstone. A value cancels the held tombstone of its key, and is skipped if the topic
    /// has that value already.
    fn publish(&self, store: &mut dyn Store, key: String, value: Option<String>) -> Result<()> {
        if let Some(value) = value.as_ref().filter(|_| self.holds_tombstones) {
            let published = store.read(&held_key(&key))?;
            if !published.is_empty() {
                store.put(held_key(&key), None)?;
                if published == digest(value) {
                    return Ok(());
                }
            }
        }
        store.publish(Some(key), value)
    }

    pub(super) fn flush(&mut self, store: &mut dyn Store) -> Result<()> {
        for (key, update) in self.take_changes() {
            self.publish(store, key, update.after)?;
        }
        if !std::mem::take(&mut self.holds_tombstones) {
            return Ok(());
        }

        let prefix = held_key("");
        let mut cursor = Cursor::new(prefix.clone(), state::after(&prefix));
        while let Some((entry, _)) = cursor.next(store)? {
            store.put(entry.to_vec(), None)?;
            store.publish(Some(String::from_utf8_lossy(&entry[prefix.len()..]).into_owned()), None)?;
        }
        Ok(())
    }
}
