//! ORDER BY and DISTINCT.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use standard_sql::operators::{Aggregate, AggregateFunction, Sort};

use super::{Context, Outcome, Sink, put_row, take_row};
use crate::data::sort_key::{self, Order};
use crate::data::value::{Value, memory_size};
use crate::ksql::pull_plan::Plan;
use crate::standard::errors::to_analytics;

pub(super) fn order_by<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    keys: &[(usize, Order)],
    top: usize,
    sink: Sink<'_>,
) -> Outcome {
    let sorters = context.in_parallel(input, |pipeline, memory| {
        let mut sorter = Sort::new(context.operators()?, memory).top(top);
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

    let mut sorted = Sort::finish(sorters)?;
    while let Some((_, row)) = sorted.next_entry()? {
        sink(&take_row(row)?)?;
    }
    Ok(())
}

/// Finds the first row of each key. A key's state is a marker, followed by the row unless the row has already been
/// sent.
struct FirstRow {
    new_rows: mpsc::Sender<Vec<Value>>,
    /// Whether any state has been saved. From then on, a key without a state may have occurred before.
    has_saved: AtomicBool,
}

impl AggregateFunction for FirstRow {
    fn add(&self, state: &mut Box<[Value]>, row: &[u8]) -> standard_sql::Result<isize> {
        if !state.is_empty() {
            return Ok(0);
        }
        let mut row = take_row(row).map_err(to_analytics)?;
        if !self.has_saved.load(Ordering::Relaxed) {
            self.new_rows.send(std::mem::take(&mut row)).expect("the receiver outlives the plan");
        }
        *state = std::iter::once(Value::Null).chain(row).collect();
        Ok(memory_size(state) as isize)
    }

    fn save(&self, state: &[Value], out: &mut Vec<u8>) {
        self.has_saved.store(true, Ordering::Relaxed);
        put_row(out, &state[1..]);
    }
}

/// Returns new rows as they arrive while their keys fit into memory, so that a LIMIT ends the scan.
pub(super) fn distinct<'a>(context: &'a Context<'a>, input: &'a Plan, sink: Sink<'_>) -> Outcome {
    let (new_rows, found) = mpsc::channel();
    let function = Arc::new(FirstRow { new_rows, has_saved: false.into() });
    let (mut groups, mut entry) =
        (Aggregate::new(context.operators()?, function.clone(), context.memory), Vec::new());

    context.run(input, &mut |row| {
        entry.clear();
        row.iter().for_each(|value| sort_key::put(&mut entry, value));
        let key_length = entry.len();
        put_row(&mut entry, row);
        groups.push(&entry[..key_length], &entry[key_length..])?;
        found.try_iter().try_for_each(|row| sink(&row))
    })?;
    groups.flush()?;
    found.try_iter().try_for_each(|row| sink(&row))?;

    // Once the keys have outgrown memory, states are saved to disk, and new rows are held back because their keys may
    // have occurred before. Those rows are deduplicated by sorting. An empty row marks a key whose row was already
    // sent.
    if !function.has_saved.load(Ordering::Relaxed) {
        return Ok(());
    }
    let (mut sorted, mut last) = (Sort::finish(vec![groups.finish()?])?, Vec::new());
    while let Some((key, row)) = sorted.next_entry()? {
        if key != last && !row.is_empty() {
            sink(&take_row(row)?)?;
        }
        key.clone_into(&mut last);
    }
    Ok(())
}
