//! The first rows of each partition. Over input that only appends, no other row is kept.
//!
//! ```text
//! n | partition | sort key | row → count | where the row starts in the key
//! ```
//! If partitions expire, `partition` starts with their time.

use std::collections::BTreeMap;

use bytes::Bytes;
use standard_sql::views::TopN;

use super::dataflow::{Context, Delta};
use super::state::{self, number};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::Result;

pub(super) const ROWS: u8 = b'n';
/// The initial capacity of a key, which is enough for most.
const KEY_CAPACITY: usize = 128;

/// One copy of a row that is among the first of its partition. Winners sort in the order of the result.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Winner<'a> {
    key: &'a [u8],
    row_start: usize,
    /// The row's position if that is part of the result, or else the number of the copy.
    number: usize,
}

#[derive(Clone, Copy, PartialEq)]
struct Entry {
    count: i64,
    row_start: usize,
}

type Entries = BTreeMap<Bytes, Entry>;

/// Returns enough entries of a partition for all its winners.
fn first_entries(context: &Context<'_>, top: &TopN, prefix: &[u8]) -> Result<Entries> {
    let mut entries = Entries::new();
    for (key, value) in context.store.range(prefix, &state::after(prefix), top.limit)? {
        let values = state::decode(&value)?;
        entries.insert(key, Entry { count: number(&values, 0), row_start: number(&values, 1) as usize });
    }
    Ok(entries)
}

/// Returns the winners among the entries, in the order of the result.
fn winners<'a>(top: &TopN, entries: &'a Entries) -> Vec<Winner<'a>> {
    let mut winners = Vec::with_capacity(entries.len());
    for (key, entry) in entries {
        for copy in 0..(top.limit - winners.len()).min(entry.count as usize) {
            let number = if top.is_numbered { winners.len() + 1 } else { copy };
            winners.push(Winner { key, row_start: entry.row_start, number });
        }
    }
    winners
}

pub(super) fn apply(context: &mut Context<'_>, top: &TopN, deltas: Vec<Delta>) -> Result<()> {
    let partitions = context.by_partition(ROWS, &top.partition, deltas);
    // A row can move to another partition, so all retractions come first.
    let mut added = Vec::new();
    for (prefix, deltas) in partitions {
        let stored = first_entries(context, top, &prefix)?;
        let entries = if context.input(0).only_appends {
            keep_winners(context, top, &prefix, deltas, &stored)?
        } else {
            keep_all(context, top, &prefix, deltas)?
        };

        let old = winners(top, &stored);
        let new = winners(top, &entries);
        for winner in old.iter().filter(|winner| new.binary_search(winner).is_err()) {
            context.emit(row_of(top, winner)?, -1)?;
        }
        for winner in new.iter().filter(|winner| old.binary_search(winner).is_err()) {
            added.push(row_of(top, winner)?);
        }
    }
    added.into_iter().try_for_each(|row| context.emit(row, 1))
}

/// Makes `key` the start of a row's key, which is all but the row itself.
fn start_key(key: &mut Vec<u8>, top: &TopN, prefix: &[u8], row: &[Value]) {
    key.clear();
    key.extend_from_slice(prefix);
    state::put_sort_keys(key, top.order.iter().copied(), row);
}

/// Completes a key, and returns where the row starts in it.
fn finish_key(key: &mut Vec<u8>, row: &[Value]) -> usize {
    let row_start = key.len();
    for value in row {
        codec::put(key, value);
    }
    row_start
}

/// Stores all changes of a partition, and returns its new first entries.
fn keep_all(context: &mut Context<'_>, top: &TopN, prefix: &[u8], deltas: Vec<Delta>) -> Result<Entries> {
    for Delta { row, count, .. } in deltas {
        let mut key = Vec::with_capacity(KEY_CAPACITY);
        start_key(&mut key, top, prefix, &row);
        let row_start = finish_key(&mut key, &row);
        context.store.count(key, count, Value::Bigint(row_start as i64))?;
    }
    first_entries(context, top, prefix)
}

/// Replaces the `stored` entries of a partition that only grows with those of its new winners, which are the rows
/// within the limit. Returns entries that include all winners. `prefix` is the start of the partition's store keys.
fn keep_winners(
    context: &mut Context<'_>,
    top: &TopN,
    prefix: &[u8],
    deltas: Vec<Delta>,
    stored: &Entries,
) -> Result<Entries> {
    let mut entries = stored.clone();
    let mut key = Vec::with_capacity(KEY_CAPACITY);
    for Delta { row, count, .. } in deltas {
        start_key(&mut key, top, prefix, &row);

        // A row that sorts after all entries of a full partition cannot win.
        if entries.len() == top.limit && entries.last_key_value().is_some_and(|(last, _)| **last < *key) {
            continue;
        }
        let row_start = finish_key(&mut key, &row);
        let entry = entries.entry(Bytes::copy_from_slice(&key)).or_insert(Entry { count: 0, row_start });

        // More copies of a row than the limit can never be shown, and no row is retracted here, so the count is
        // capped.
        entry.count = state::plus(entry.count, count)?.min(top.limit as i64);
        if entries.len() > top.limit {
            entries.pop_last();
        }
    }

    // An entry can stand for several copies, so the limit may be reached before the last entry. Only the entries up to
    // the last winner are stored.
    let last_winner = winners(top, &entries).pop();
    let wins = |key: &Bytes| last_winner.as_ref().is_some_and(|last| **key <= *last.key);
    for (key, entry) in entries.iter().filter(|(key, entry)| wins(key) && stored.get(*key) != Some(entry)) {
        let values = [Value::Bigint(entry.count), Value::Bigint(entry.row_start as i64)];
        context.store.write(key.to_vec(), &values)?;
    }
    for key in stored.keys().filter(|key| !wins(key)) {
        context.store.put(key.to_vec(), None)?;
    }
    Ok(entries)
}

fn row_of(top: &TopN, winner: &Winner<'_>) -> Result<Vec<Value>> {
    let mut row = state::decode(&winner.key[winner.row_start..])?;
    if top.is_numbered {
        row.push(Value::Bigint(winner.number as i64));
    }
    Ok(row)
}
