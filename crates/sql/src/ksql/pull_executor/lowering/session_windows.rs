//! GROUP BY with session windows. Rows are sorted by group and arrival, and sessions merge as they do in a persistent query, so that
//! aggregates that depend on the order of rows agree with it.

use std::collections::BTreeMap;

use standard_sql::operators::Sort;

use super::aggregate::time_of;
use super::{Context, Outcome, Sink, put_row, take_row};
use crate::data::sort_key;
use crate::data::value::{Key, Row, Value, memory_size};
use crate::ksql::pull_executor::row_operators::compile_all;
use crate::ksql::pull_plan::{Aggregation, Plan};
use crate::ksql::streaming_query::aggregate_calls::Totals;

/// The bytes that a session takes in addition to its states.
const ENTRY_OVERHEAD: usize = 128;

/// The sessions of one group.
#[derive(Default)]
struct Sessions {
    /// Maps the start of each session to the time of its last row and its aggregate states.
    all: BTreeMap<i64, (i64, Row)>,
    size: usize,
}

impl Sessions {
    /// Adds a row, and merges all sessions that are within `gap` of its time.
    fn add(&mut self, totals: &Totals, gap: i64, time: i64, arguments: &Row) {
        let size = |states: &Row| memory_size(&states.0) + ENTRY_OVERHEAD;
        let (mut start, mut end, mut merged) = (time, time, None);
        while let Some((&first, (last, _))) = self.all.range(..=time.saturating_add(gap)).next_back()
            && *last >= time.saturating_sub(gap)
            && let Some((last, states)) = self.all.remove(&first)
        {
            self.size -= size(&states);
            (start, end) = (start.min(first), end.max(last));
            merged = Some(match merged {
                Some(later) => totals.merge(states, later),
                None => states,
            });
        }

        let states = totals.add(arguments, merged.unwrap_or_else(|| totals.initial()));
        self.size += size(&states);
        self.all.insert(start, (end, states));
    }
}

/// Aggregates the input by group and session. `gap` is the inactivity in milliseconds that ends a session, and `slot`
/// is the slot with the rows' time. Rows without a valid time are left out.
pub(super) fn run<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    aggregation: &'a Aggregation,
    (gap, slot): (i64, usize),
    sink: Sink<'_>,
) -> Outcome {
    let (totals, by) = (&aggregation.totals, compile_all(&aggregation.groups, input)?);

    // An entry is `groups | arrival ──► group values | time | arguments`.
    let sorters = context.in_parallel(input, |pipeline, memory| {
        let mut sorter = Sort::new(context.operators()?, memory / 2);
        let (mut key, mut entry, mut values, mut arrival) = (Vec::new(), Vec::new(), Vec::new(), 0);
        pipeline.run(&mut |row| {
            let Some(time) = time_of(&row[slot]) else { return Ok(()) };
            key.clear();
            entry.clear();
            values.clear();
            values.extend(by.iter().map(|group| group.evaluate(row)));
            values.iter().for_each(|value| sort_key::put(&mut key, value));
            arrival += 1;
            sort_key::put_i64(&mut key, arrival);
            values.push(Value::Bigint(time));
            values.extend(totals.0.iter().flat_map(|used| used.arguments(row)));
            put_row(&mut entry, &values);
            Ok(sorter.push(&key, &entry)?)
        })?;
        Ok(sorter)
    })?;

    // The rows of a group are now adjacent, so only the sessions of one group are in memory at a time.
    let (mut sorted, mut ticker) = (Sort::finish(sorters)?, context.ticker());
    let (mut group_key, mut group, mut sessions) = (Vec::new(), Key::of(Vec::new()), Sessions::default());
    let mut sequence_number = 0;
    let mut emit = |group: &Key, sessions: Sessions| {
        let mut all = sessions.all.into_iter();
        all.try_for_each(|(start, (end, states))| {
            sink(&totals.results(group, Some((start, end)), &states)?.0)
        })
    };

    while let Some((key, entry)) = sorted.next_entry()? {
        let (key, mut values) = (&key[..key.len() - size_of::<i64>()], take_row(entry)?);
        let mut arguments = Row(values.split_off(by.len() + 1));

        // Aggregates such as LATEST_BY_OFFSET take one more argument, which grows with each row of a group and so
        // orders the rows.
        sequence_number += 1;
        arguments.0.extend(totals.needs_sequence_number().then_some(Value::Bigint(sequence_number)));
        let time = values.pop().and_then(|time| time.as_i64()).unwrap_or_default();

        // `sessions` is empty only before the first row.
        if key != group_key || sessions.all.is_empty() {
            emit(&group, std::mem::take(&mut sessions))?;
            (group_key, group) = (key.to_vec(), Key::of(values));
        }
        sessions.add(totals, gap, time, &arguments);
        if sessions.size > context.memory {
            return Err(context.out_of_memory("The sessions of one group"));
        }

        // A tick fails if the query has been canceled.
        ticker.tick()?;
    }
    emit(&group, sessions)
}
