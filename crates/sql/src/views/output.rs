//! Turns the changes of a result into the records of the view's topic. Those of one key are folded until the next flush.
//!
//! ```text
//! view o | row hash → copies       only if rows are retracted and no columns identify them
//! ```

use std::collections::hash_map::Entry;

use analytics::views::{Plan, TypedColumn, json};

use super::View;
use super::dataflow::Delta;
use super::state::{self, FastMap, Store, VIEW, inconsistent};
use crate::data::value::Value;
use crate::error::Result;

const PENDING_BYTES_MAX: usize = 8 << 20;
/// What an entry costs besides its text.
const ENTRY_BYTES: usize = 128;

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
}

impl Output {
    pub(super) fn new(view: &View, plan: &Plan) -> Self {
        Self {
            columns: view.columns.clone(),
            key: plan.key.clone(),
            only_appends: plan.only_appends(),
            pending: FastMap::default(),
            pending_bytes: 0,
        }
    }

    pub(super) fn apply(&mut self, store: &mut dyn Store, deltas: Vec<Delta>) -> Result<()> {
        for Delta { row, count } in deltas {
            let value = json::object(self.columns.iter().zip(&row));
            let key = self
                .key
                .as_ref()
                .map(|key| json::object(key.iter().map(|column| (&self.columns[*column], &row[*column]))));
            if self.only_appends {
                for (key, value) in std::iter::repeat_n((key, value), state::plus(0, count)? as usize) {
                    store.publish(key, Some(value))?;
                }
            } else if let Some(key) = key {
                self.fold(store, key, value, count)?;
            } else {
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

    fn fold(&mut self, store: &mut dyn Store, key: String, value: String, count: i64) -> Result<()> {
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
        if self.pending_bytes > PENDING_BYTES_MAX { self.flush(store) } else { Ok(()) }
    }

    pub(super) fn flush(&mut self, store: &mut dyn Store) -> Result<()> {
        self.pending_bytes = 0;
        let mut changed =
            Vec::from_iter(self.pending.drain().filter(|(_, update)| update.before != update.after));
        changed.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        changed.into_iter().try_for_each(|(key, update)| store.publish(Some(key), update.after))
    }
}
