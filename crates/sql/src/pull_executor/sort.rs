//! ORDER BY and DISTINCT.

use std::collections::HashSet;

use foldhash::fast::RandomState;

use super::{Context, Outcome, Sink, put_row, take_row};
use crate::data::sort_key::{self, Order};
use crate::pull_plan::Plan;
use crate::sorted_runs::{Cursor, Sorter};

/// What an entry of a hash table costs besides its contents.
pub(super) const ENTRY_OVERHEAD: usize = 128;

pub(super) fn order_by<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    keys: &[(usize, Order)],
    top: usize,
    sink: Sink<'_>,
) -> Outcome {
    let sorters = context.in_parallel(input, |pipeline, memory| {
        let mut sorter = Sorter::new(context.resources.spill, memory).top(top);
        let mut entry = Vec::new();
        pipeline.run(&mut |row| {
            entry.clear();
            keys.iter().for_each(|(slot, order)| sort_key::put_ordered(&mut entry, &row[*slot], *order));
            if sorter.wants(&entry) {
                let key_length = entry.len();
                put_row(&mut entry, row);
                sorter.push(&entry[..key_length], &entry[key_length..])?;
            }
            Ok(())
        })?;
        Ok(sorter)
    })?;
    let mut sorted = Sorter::finish(sorters)?;
    while let Some((_, row)) = sorted.entry() {
        sink(&take_row(row)?)?;
        sorted.advance()?;
    }
    Ok(())
}

/// Returns new rows at once while their keys fit into memory. Later ones are sorted to find their duplicates.
pub(super) fn distinct<'a>(context: &'a Context<'a>, input: &'a Plan, sink: Sink<'_>) -> Outcome {
    let (mut seen, mut size) = (HashSet::<Box<[u8]>, RandomState>::default(), 0);
    let (mut overflow, mut entry) = (Sorter::new(context.resources.spill, context.memory / 2), Vec::new());
    context.run(input, &mut |row| {
        entry.clear();
        row.iter().for_each(|value| sort_key::put(&mut entry, value));
        if seen.contains(&entry[..]) {
            return Ok(());
        }
        if size < context.memory / 2 {
            size += entry.len() + ENTRY_OVERHEAD;
            seen.insert(entry[..].into());
            return sink(row);
        }
        let key_length = entry.len();
        put_row(&mut entry, row);
        Ok(overflow.push(&entry[..key_length], &entry[key_length..])?)
    })?;
    drop(seen);
    let (mut sorted, mut last, mut ticker) = (Sorter::finish([overflow])?, Vec::new(), context.ticker());
    while let Some((key, row)) = sorted.entry() {
        if key != last {
            key.clone_into(&mut last);
            sink(&take_row(row)?)?;
        }
        ticker.tick()?;
        sorted.advance()?;
    }
    Ok(())
}
