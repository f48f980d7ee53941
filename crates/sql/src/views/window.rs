//! Window functions. A change computes them for the rows of its partition before and after it, and emits the difference.
//!
//! ```text
//! w | partition | reversed sort key | row → count | where the row starts in the key
//! ```
//! The last row comes first, so that a new one need not read those far before it. If partitions expire, `partition` starts with their time.

use std::collections::BTreeMap;

use bytes::Bytes;
use standard_sql::views::{SortKey, Window};

use super::dataflow::{Context, Delta};
use super::state::{self, Cursor, number, plus};
use super::totals::OUT_OF_RANGE;
use super::window_functions;
use crate::data::codec;
use crate::data::value::{Value, memory_size};
use crate::error::{Error, Result};

pub(super) const ROWS: u8 = b'w';
const PARTITION_BYTES_MAX: usize = 256 << 20;

struct Entry {
    row: Vec<Value>,
    count: i64,
}

/// Rows of one partition, by their keys.
type Entries = BTreeMap<Bytes, Entry>;

/// One copy of a row, by its key, and its encoded results. The results are `None` if they are out of range.
type Outcome = (Bytes, Option<Vec<u8>>);

fn too_large() -> Error {
    Error::statement(format!(
        "A partition of a window function has more than {} MiB. Create the view again with smaller partitions.",
        PARTITION_BYTES_MAX >> 20
    ))
}

/// Returns the key of a row's entry, and where the row starts in it.
fn key_of(window: &Window, prefix: &[u8], row: &[Value]) -> (Bytes, usize) {
    let reversed =
        |key: &SortKey| SortKey { is_descending: !key.is_descending, nulls_first: !key.nulls_first, ..*key };
    let mut key = prefix.to_vec();
    state::put_sort_keys(&mut key, window.order.iter().map(reversed), row);
    let row_start = key.len();
    key.extend(codec::encode(row));
    (key.into(), row_start)
}

/// Reads the rows from the one with the key `earliest` on, the earlier rows that a change there affects, and those that they depend on.
fn read(context: &Context<'_>, window: &Window, prefix: &[u8], earliest: &[u8]) -> Result<Entries> {
    let mut earlier_rows = window.reach().map_or(usize::MAX, |reach| reach.saturating_mul(2));
    let mut cursor = Cursor::new(prefix.to_vec(), state::after(prefix));
    let mut entries = Entries::new();
    let mut bytes = 0;
    while let Some((key, stored)) = cursor.next(context.store)? {
        if *key > *earliest {
            let Some(left) = earlier_rows.checked_sub(1) else { break };
            earlier_rows = left;
        }
        let row = state::decode(&key[number(&stored, 1) as usize..])?;
        bytes += key.len() + memory_size(&row);
        if bytes > PARTITION_BYTES_MAX {
            return Err(too_large());
        }
        entries.insert(key, Entry { row, count: number(&stored, 0) });
    }
    Ok(entries)
}

/// Computes the window functions for each copy of these rows. The outcomes are sorted.
fn outcomes(context: &Context<'_>, window: &Window, entries: &Entries) -> Result<Vec<Outcome>> {
    let copies = entries.values().fold(0, |sum, entry| (entry.count as usize).saturating_add(sum));
    if copies > PARTITION_BYTES_MAX / size_of::<Outcome>() {
        return Err(too_large());
    }

    let in_order = entries.iter().rev();
    let (keys, rows): (Vec<&Bytes>, Vec<&[Value]>) = in_order
        .flat_map(|(key, entry)| std::iter::repeat_n((key, &entry.row[..]), entry.count as usize))
        .unzip();
    let types = &context.operator().types[context.input(0).types.len()..];
    let results = window_functions::evaluate(window, types, &rows)?;
    let encoded = results.into_iter().map(|values| values.map(|values| codec::encode(&values)));
    let mut outcomes = Vec::from_iter(keys.into_iter().cloned().zip(encoded));
    outcomes.sort_unstable();
    Ok(outcomes)
}

/// Returns the outcomes of `all` that `others` lacks. Both are sorted, and can have duplicates.
fn difference<'a>(all: &'a [Outcome], others: &[Outcome]) -> Vec<&'a Outcome> {
    let mut others = others.iter().peekable();
    let is_missing = |outcome: &&Outcome| {
        while others.next_if(|other| other < outcome).is_some() {}
        others.next_if(|other| other == outcome).is_none()
    };
    all.iter().filter(is_missing).collect()
}

fn emit(context: &mut Context<'_>, mut row: Vec<Value>, results: Option<&[u8]>, count: i64) -> Result<()> {
    let Some(results) = results else { return context.fail(&row, count, OUT_OF_RANGE.to_owned()) };
    row.extend(state::decode(results)?);
    context.emit(row, count)
}

pub(super) fn apply(context: &mut Context<'_>, window: &Window, deltas: Vec<Delta>) -> Result<()> {
    // A row can move to another partition, so all retractions come first.
    let mut added = Vec::new();
    for (prefix, deltas) in context.by_partition(ROWS, &window.partition, deltas) {
        let keys = Vec::from_iter(deltas.iter().map(|delta| key_of(window, &prefix, &delta.row)));
        let (earliest, _) = keys.iter().max().expect("a partition has a change");
        let mut entries = read(context, window, &prefix, earliest)?;
        let old = outcomes(context, window, &entries)?;

        for (Delta { row, count, .. }, (key, row_start)) in deltas.into_iter().zip(keys) {
            context.store.count(key.to_vec(), count, Value::Bigint(row_start as i64))?;
            let entry = entries.entry(key).or_insert(Entry { row, count: 0 });
            entry.count = plus(entry.count, count)?;
        }

        let new = outcomes(context, window, &entries)?;
        for (key, results) in difference(&old, &new) {
            emit(context, entries[key].row.clone(), results.as_deref(), -1)?;
        }
        let gained = difference(&new, &old).into_iter();
        added.extend(gained.map(|(key, results)| (entries[key].row.clone(), results.clone())));
    }
    added.into_iter().try_for_each(|(row, results)| emit(context, row, results.as_deref(), 1))
}
