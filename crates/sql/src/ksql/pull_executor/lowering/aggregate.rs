//! GROUP BY, without windows or with those of a fixed size. Each thread has a hash aggregate. The partial states of a group then meet
//! in key order, oldest first.
//!
//! ```text
//! group      groups | window start | 0                   ──► group values | window start | states
//! distinct   groups | window start | 1 | index | value   ──► nothing
//! ```
//! COUNT_DISTINCT counts the entries that follow its group, so that its values can spill too.

use std::sync::Arc;

use standard_sql::operators::{Aggregate, AggregateFunction, Sort};

use super::{Context, Outcome, Sink, out_of_memory, put_row, take_row, take_value};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value, memory_size};
use crate::data::{codec, sort_key};
use crate::error::Result;
use crate::expression::Compiled;
use crate::ksql::pull_executor::row_operators::compile_all;
use crate::ksql::pull_plan::{Aggregation, Plan};
use crate::ksql::streaming_query::aggregate_calls::Used;
use crate::standard::errors::to_analytics;
use crate::syntax::statement::WindowKind;

const GROUP: u8 = 0;
const DISTINCT: u8 = 1;

/// How an aggregate's state is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StateKind {
    FixedSize,
    Growing,
    /// The distinct values are entries of their own, which sort after the entry of their group.
    Distinct,
}

fn state_kind(used: &Used) -> StateKind {
    match (used.name(), &used.result) {
        ("COUNT_DISTINCT", _) => StateKind::Distinct,
        ("COUNT" | "SUM" | "AVG" | "MIN" | "MAX", SqlType::Integer | SqlType::Bigint | SqlType::Double) => {
            StateKind::FixedSize
        }
        _ => StateKind::Growing,
    }
}

/// Returns a row's time, or reports that the row is in no window because its time is null or negative.
pub(super) fn time_of(value: &Value) -> Option<i64> {
    let time = value.as_i64().filter(|time| *time >= 0);
    if time.is_none() {
        crate::expression::problem("a row without a valid ROWTIME is in no window".to_owned());
    }
    time
}

/// All aggregate functions of a query, combined into one. The input is `arguments | group values | window start`, or
/// empty for a distinct value.
struct Functions {
    calls: Vec<(Used, StateKind)>,
    /// The number of values before the states.
    width: usize,
    state_bytes_max: usize,
    query_memory: usize,
}

impl Functions {
    /// Adds one input to the entry of a group, and returns by how many bytes the entry has grown. An empty `entry` is
    /// a new group.
    fn update(&self, entry: &mut Box<[Value]>, mut input: &[u8]) -> Result<isize> {
        let (is_new, mut growth) = (entry.is_empty(), 0);
        if is_new {
            let states = self.calls.iter().map(|(used, _)| used.aggregate.initial());
            *entry = std::iter::repeat_n(Value::Null, self.width).chain(states).collect();
        }

        for ((used, state_kind), state) in self.calls.iter().zip(&mut entry[self.width..]) {
            let size = |state: &Value| {
                if *state_kind == StateKind::Growing { memory_size(std::slice::from_ref(state)) } else { 0 }
            };
            let before = size(state);
            match used.argument_count() {
                // COUNT_DISTINCT takes no argument here, because its values are entries of their own.
                _ if *state_kind == StateKind::Distinct => {}
                0 => used.aggregate.update(state, &[]),
                1 => used.aggregate.update(state, &[take_value(&mut input)?]),
                count => {
                    let arguments = (0..count).map(|_| take_value(&mut input)).collect::<Result<Vec<_>>>()?;
                    used.aggregate.update(state, &arguments);
                }
            }
            let after = size(state);
            if after > self.state_bytes_max {
                return Err(out_of_memory(&format!("The values of one {}", used.name()), self.query_memory));
            }
            growth += after as isize - before as isize;
        }

        // The group values and the window start follow the arguments in the input. Only a new entry stores them.
        if !is_new {
            return Ok(growth);
        }
        for value in &mut entry[..self.width] {
            *value = take_value(&mut input)?;
        }
        Ok(memory_size(entry) as isize)
    }
}

impl AggregateFunction for Functions {
    fn add(&self, entry: &mut Box<[Value]>, input: &[u8]) -> standard_sql::Result<isize> {
        if input.is_empty() { Ok(0) } else { self.update(entry, input).map_err(to_analytics) }
    }

    fn save(&self, entry: &[Value], out: &mut Vec<u8>) {
        put_row(out, entry);
    }
}

/// Turns the rows of one thread into the entries of its plan.
struct Partial<'a> {
    plan: Aggregate,
    calls: &'a [(Used, StateKind)],
    by: &'a [Compiled],
    /// The size and the advance of the windows, and the slot with the rows' time.
    windows: Option<(i64, i64, usize)>,
    key: Vec<u8>,
    input: Vec<u8>,
    /// The row's arguments of COUNT_DISTINCT, by the index of the call.
    distinct: Vec<(u32, Value)>,
}

impl Partial<'_> {
    fn add(&mut self, row: &[Value]) -> Outcome {
        self.key.clear();
        self.input.clear();
        self.distinct.clear();
        for (index, (used, state_kind)) in (0..).zip(self.calls) {
            for value in used.arguments(row) {
                match state_kind {
                    StateKind::Distinct => self.distinct.extend((!value.is_null()).then_some((index, value))),
                    _ => codec::put(&mut self.input, &value),
                }
            }
        }

        for group in self.by {
            let value = match group.borrowed(row) {
                Some(value) => value,
                None => &group.evaluate(row),
            };
            sort_key::put(&mut self.key, value);
            codec::put(&mut self.input, value);
        }

        let Some((size, advance, slot)) = self.windows else { return self.add_to_window(None) };
        let Some(time) = time_of(&row[slot]) else { return Ok(()) };
        let first = (time - size + advance).max(0) / advance;
        (first..=time / advance).try_for_each(|index| self.add_to_window(Some(index * advance)))
    }

    fn add_to_window(&mut self, start: Option<i64>) -> Outcome {
        let (group_length, input_length) = (self.key.len(), self.input.len());
        start.into_iter().for_each(|start| sort_key::put_i64(&mut self.key, start));
        codec::put(&mut self.input, &start.map_or(Value::Null, Value::Bigint));
        let window_length = self.key.len();
        self.key.push(GROUP);
        self.plan.push(&self.key, &self.input)?;

        // Each argument of COUNT_DISTINCT gets an entry whose key sorts right after the group's key.
        for (index, value) in &self.distinct {
            self.key.truncate(window_length);
            self.key.push(DISTINCT);
            self.key.extend(index.to_be_bytes());
            sort_key::put(&mut self.key, value);
            self.plan.push(&self.key, &[])?;
        }

        // The buffers are restored, because the row may belong to further windows.
        self.key.truncate(group_length);
        self.input.truncate(input_length);
        Ok(())
    }
}

/// A group whose partial states are being merged.
struct Group {
    key: Vec<u8>,
    values: Key,
    start: i64,
    states: Row,
}

impl Group {
    fn parse(key: &[u8], entry: &[u8], width: usize) -> Outcome<Self> {
        let mut values = take_row(entry)?;
        let states = Row(values.split_off(width + 1));
        let start = values.pop().and_then(|start| start.as_i64()).unwrap_or_default();
        Ok(Self { key: key.to_vec(), values: Key::of(values), start, states })
    }
}

/// Aggregates the input by group and window, and passes one row for each result to `sink`.
pub(super) fn run<'a>(
    context: &'a Context<'a>,
    input: &'a Plan,
    aggregation: &'a Aggregation,
    sink: Sink<'_>,
) -> Outcome {
    // Windows are given as their size, their advance, and the slot with the rows' time.
    let windows = aggregation.window.map(|(kind, slot)| match kind {
        WindowKind::Tumbling { size } => (size, size, slot),
        WindowKind::Hopping { size, advance } => (size, advance, slot),
        WindowKind::Session { .. } => unreachable!("sessions have their own operator"),
    });
    let by = &compile_all(&aggregation.groups, input)?;

    // `width` counts the values before the states in an entry: those of the group, and the window start.
    let functions = Arc::new(Functions {
        calls: aggregation.totals.0.iter().map(|used| (used.clone(), state_kind(used))).collect(),
        width: by.len() + 1,
        state_bytes_max: context.memory,
        query_memory: context.resources.memory,
    });

    // Each thread aggregates its own rows into partial states.
    let states = context.in_parallel(input, |pipeline, memory| {
        let plan = Aggregate::new(context.operators()?, functions.clone(), memory);
        let (key, input, distinct) = Default::default();
        let mut partial = Partial { plan, calls: &functions.calls, by, windows, key, input, distinct };
        pipeline.run(&mut |row| partial.add(row))?;
        let states = partial.plan.finish()?;

        // Evaluation errors are recorded per thread, so each thread hands its own to the query before it ends.
        context.resources.problems.collect();
        Ok(states)
    })?;

    let totals = &aggregation.totals;
    let result = |group: &Group| {
        let bounds = windows.map(|(size, ..)| (group.start, group.start.saturating_add(size)));
        totals.results(&group.values, bounds, &group.states)
    };

    // The partial states are merged in key order. An empty entry is a value of COUNT_DISTINCT, which is counted once
    // even if it occurs in several partial results.
    let (mut sorted, mut ticker) = (Sort::finish(states)?, context.ticker());
    let (mut current, mut last_distinct) = (None::<Group>, Vec::new());
    while let Some((key, entry)) = sorted.next_entry()? {
        if let (Some(group), []) = (&mut current, entry) {
            if key != last_distinct {
                key.clone_into(&mut last_distinct);
                let index = key[group.key.len()..].first_chunk().map(|index| u32::from_be_bytes(*index));
                let count = &mut group.states.0[index.expect("a distinct entry follows its group") as usize];
                *count = Value::Bigint(count.as_i64().unwrap_or(0) + 1);
            }
        } else {
            let mut next = Group::parse(key, entry, aggregation.groups.len())?;
            match current.take() {
                Some(earlier) if next.key == earlier.key => {
                    next.states = totals.merge(earlier.states, next.states);
                    if memory_size(&next.states.0) > context.memory {
                        return Err(context.out_of_memory("The aggregates of one group"));
                    }
                }
                Some(earlier) => sink(&result(&earlier)?.0)?,
                None => {}
            }
            current = Some(next);
        }

        // A tick fails if the query has been canceled.
        ticker.tick()?;
    }

    match current {
        Some(group) => sink(&result(&group)?.0),
        // An aggregate without GROUP BY returns one row even for empty input. The key of its only group is the
        // constant 1.
        None if aggregation.is_global && windows.is_none() => {
            sink(&totals.results(&Key::of(vec![Value::Integer(1)]), None, &totals.initial())?.0)
        }
        None => Ok(()),
    }
}
