//! The first rows of each partition. Over input that only appends, no other row is kept.
//!
//! ```text
//! n | partition | sort key | row → count | where the row starts in the key
//! ```

use std::collections::{BTreeMap, BTreeSet};

use analytics::views::TopN;
use bytes::Bytes;

use super::dataflow::{Context, Delta};
use super::state::{self, number};
use crate::data::codec;
use crate::data::sort_key::{self, Order};
use crate::data::value::Value;
use crate::error::Result;

/// One copy of a row. They sort in the order of the result.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Winner {
    key: Bytes,
    row_start: usize,
    /// Its position if that is part of the result, or else the number of the copy.
    number: usize,
}

fn winners(context: &Context<'_>, top: &TopN, prefix: &[u8]) -> Result<BTreeSet<Winner>> {
    let mut winners = BTreeSet::new();
    for (key, entry) in context.store.range(prefix, &state::after(prefix), top.limit)? {
        let entry = state::decode(&entry)?;
        let row_start = number(&entry, 1) as usize;
        for copy in 0..(top.limit - winners.len()).min(number(&entry, 0) as usize) {
            let number = if top.is_numbered { winners.len() + 1 } else { copy };
            winners.insert(Winner { key: key.clone(), row_start, number });
        }
    }
    Ok(winners)
}

pub(super) fn apply(context: &mut Context<'_>, top: &TopN, deltas: Vec<Delta>) -> Result<()> {
    let mut partitions: BTreeMap<Vec<u8>, Vec<Delta>> = BTreeMap::new();
    for delta in deltas {
        let prefix = state::key(context.id, b'n', top.partition.iter().map(|column| &delta.row[*column]));
        partitions.entry(prefix).or_default().push(delta);
    }
    // A row can move to another partition, so all retractions come first.
    let mut added = Vec::new();
    for (prefix, deltas) in partitions {
        let old = winners(context, top, &prefix)?;
        let new = update(context, top, &prefix, deltas, &old)?;
        for winner in old.difference(&new) {
            emit(context, top, winner, -1)?;
        }
        added.extend(new.into_iter().filter(|winner| !old.contains(winner)));
    }
    added.iter().try_for_each(|winner| emit(context, top, winner, 1))
}

/// Stores the changes of a partition, and returns its new winners.
fn update(
    context: &mut Context<'_>,
    top: &TopN,
    prefix: &[u8],
    deltas: Vec<Delta>,
    old: &BTreeSet<Winner>,
) -> Result<BTreeSet<Winner>> {
    let only_appends = context.input(0).only_appends;
    let mut written = Vec::new();
    for Delta { row, count } in deltas {
        let mut key = prefix.to_vec();
        for sort in &top.order {
            sort_key::put_ordered(
                &mut key,
                &row[sort.column],
                Order { is_descending: sort.is_descending, nulls_first: sort.nulls_first },
            );
        }
        let row_start = Value::Bigint(key.len() as i64);
        key.extend(codec::encode(&row));
        let cannot_win =
            only_appends && old.len() == top.limit && old.last().is_none_or(|last| last.key <= key);
        if !cannot_win {
            context.store.count(key.clone(), count, row_start)?;
            written.push(key);
        }
    }
    let new = winners(context, top, prefix)?;
    if let Some(last) = new.last().filter(|_| only_appends) {
        let stored = written.iter().map(|key| &key[..]).chain(old.iter().map(|winner| &winner.key[..]));
        for loser in stored.filter(|key| **key > last.key[..]) {
            context.store.put(loser.to_vec(), None)?;
        }
    }
    Ok(new)
}

fn emit(context: &mut Context<'_>, top: &TopN, winner: &Winner, count: i64) -> Result<()> {
    let mut row = state::decode(&winner.key[winner.row_start..])?;
    if top.is_numbered {
        row.push(Value::Bigint(winner.number as i64));
    }
    context.emit(row, count)
}
