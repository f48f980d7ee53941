//! GROUP BY and DISTINCT. An aggregate without keys always has one row.
//!
//! ```text
//! g | group                → rows | (values | their sum or extreme) for each call
//! v | call | group | value → count | the value of MIN or MAX     for DISTINCT, and for MIN and MAX over input with retractions
//! ```
//! If groups expire, `group` starts with their time.

use std::ops::Range;

use standard_sql::views::{Aggregate, Call};

use super::dataflow::{Context, Delta};
use super::lists;
use super::state::{self, number, plus};
use super::totals::{OUT_OF_RANGE, Total, canonical};
use crate::data::sort_key::{self, Order};
use crate::data::value::Value;
use crate::error::Result;

const GROUPS: u8 = b'g';
const VALUES: u8 = b'v';

/// Applies changed arguments to the total of one call in one group. Each argument comes with a count of copies, which
/// is negative for a retraction. `prefix` returns the start of the store keys under which the call keeps that group's
/// values.
fn update_total<'a>(
    context: &mut Context<'_>,
    total: &mut Total,
    call: &Call,
    prefix: impl Fn() -> Vec<u8>,
    arguments: impl Iterator<Item = (&'a Value, i64)>,
) -> Result<()> {
    let only_appends = context.input(0).only_appends;
    let is_max = call.function == Aggregate::Max;
    let key_of = |value: &Value| {
        let mut key = prefix();
        sort_key::put_ordered(&mut key, value, Order { is_descending: is_max, nulls_first: false });
        key
    };

    // `store.count` adds to the count under a key, stores the given value beside it, and returns the count before the
    // change.
    let mut has_lost_extreme = false;
    for (value, mut count) in arguments.filter(|(value, _)| !value.is_null()) {
        if let Aggregate::List(list) = &call.function {
            lists::add(context.store, list, prefix(), value, count)?;
        } else if call.is_distinct {
            // A distinct value counts only when its first copy arrives or its last copy is retracted.
            let key = key_of(value);
            if !only_appends {
                let before = context.store.count(key, count, Value::Null)?;
                count = (before + count).signum() - before.signum();
            } else if context.store.get(&key)?.is_none() {
                context.store.write(key, &[Value::Bigint(count), Value::Null])?;
                count = 1;
            } else {
                continue;
            }
        }

        total.add(&call.function, value, count)?;
        if matches!(call.function, Aggregate::Min | Aggregate::Max) {
            // `canonical` gives equal values equal bytes, so that a result is retracted as it was emitted. The values
            // are stored only if the input can retract the extreme, which the next best must then replace.
            let value = canonical(value);
            if !only_appends {
                let before = context.store.count(key_of(&value), count, value.clone())?;
                has_lost_extreme |= before + count == 0 && value == total.value;
            }
            let is_better = if is_max { value > total.value } else { value < total.value };
            if is_better || total.value.is_null() {
                total.value = value;
            }
        }
    }

    // The stored values are sorted with the best first, so the first is the new MIN or MAX.
    if has_lost_extreme {
        total.value = context.store.first_detail(&prefix())?;
    }
    if total.count == 0 {
        total.value = Value::Null;
    }
    Ok(())
}

pub(super) fn apply(context: &mut Context<'_>, calls: &[Call], deltas: Vec<Delta>) -> Result<()> {
    let key_count = context.operator().types.len() - calls.len();
    let mut groups = context.by_partition(GROUPS, &Vec::from_iter(0..key_count), deltas);
    if key_count == 0 && groups.is_empty() {
        groups.push((state::key(context.id, GROUPS, []), Vec::new()));
    }
    for (key, deltas) in groups {
        let values = Vec::from_iter((0..key_count).map(|column| canonical(&deltas[0].row[column])));
        Group { calls, values: &values }.update(context, key, &deltas)?;
    }
    Ok(())
}

/// Deletes the state of the groups with these times. The groups' rows stay in the result.
pub(super) fn forget(context: &mut Context<'_>, calls: &[Call], times: &Range<Value>) -> Result<()> {
    context.forget_section(GROUPS, times)?;
    for index in 0..calls.len() {
        let key = |time| state::key(context.id, VALUES, [&Value::Integer(index as i32), time]);
        context.store.delete_range(key(&times.start), key(&times.end))?;
    }
    Ok(())
}

/// What a group contributes to the output.
#[derive(PartialEq)]
enum Outcome {
    Absent,
    Results(Vec<Value>),
    Error(&'static str),
}

struct Group<'a> {
    calls: &'a [Call],
    /// The values of the group's key columns.
    values: &'a [Value],
}

impl Group<'_> {
    fn prefix_of_values(&self, operator: usize, time: Option<&Value>, call: usize) -> Vec<u8> {
        state::key(
            operator,
            VALUES,
            [&Value::Integer(call as i32)].into_iter().chain(time).chain(self.values),
        )
    }

    fn outcome(&self, context: &Context<'_>, totals: &[Total]) -> Result<Outcome> {
        let types = &context.operator().types[self.values.len()..];
        let mut results = Vec::with_capacity(totals.len());
        for (index, (total, call)) in totals.iter().zip(self.calls).enumerate() {
            let (result, error) = match &call.function {
                Aggregate::List(list) => {
                    let prefix =
                        self.prefix_of_values(context.id, context.expiry_time(0, self.values), index);
                    (lists::read(context.store, list, call.is_distinct, prefix)?, lists::TOO_LARGE)
                }
                function => (total.result(function, &types[index]).as_ref().map(canonical), OUT_OF_RANGE),
            };
            let Some(result) = result else { return Ok(Outcome::Error(error)) };
            results.push(result);
        }
        Ok(Outcome::Results(results))
    }

    /// Applies changes to the group that is stored under `key`. If its outcome changes, the old one is retracted
    /// before the new one is emitted.
    fn update(&self, context: &mut Context<'_>, key: Vec<u8>, deltas: &[Delta]) -> Result<()> {
        // The entry is the group's number of rows, followed by a count and a value for each call.
        let stored = context.store.read(&key)?;
        let pairs = stored.get(1..).unwrap_or_default().as_chunks::<2>().0;
        let mut totals: Vec<Total> =
            pairs.iter().map(|pair| Total { count: number(pair, 0), value: pair[1].clone() }).collect();
        totals.resize(self.calls.len(), Total::default());
        let old = if stored.is_empty() { Outcome::Absent } else { self.outcome(context, &totals)? };

        let rows = deltas.iter().try_fold(number(&stored, 0), |rows, delta| plus(rows, delta.count))?;
        let operator = context.id;

        // If groups expire, `time` is the group's value that says when. The store keys of the calls' values start with
        // it. A changed row holds the group's values, followed by one argument for each call.
        let time = context.expiry_time(0, self.values);
        for (index, (total, call)) in totals.iter_mut().zip(self.calls).enumerate() {
            let arguments = deltas.iter().map(|delta| (&delta.row[self.values.len() + index], delta.count));
            update_total(context, total, call, || self.prefix_of_values(operator, time, index), arguments)?;
        }

        // A group without rows is deleted by writing an empty entry. An aggregate without keys keeps its one row.
        let mut new = Outcome::Absent;
        let mut entry = Vec::with_capacity(1 + 2 * self.calls.len());
        if rows > 0 || self.values.is_empty() {
            new = self.outcome(context, &totals)?;
            entry.push(Value::Bigint(rows));
            entry.extend(totals.into_iter().flat_map(|total| [Value::Bigint(total.count), total.value]));
        }
        context.store.write(key, &entry)?;

        if old == new {
            return Ok(());
        }
        for (outcome, count) in [(old, -1), (new, 1)] {
            match outcome {
                Outcome::Absent => {}
                Outcome::Results(results) => context.emit([self.values, &results].concat(), count)?,
                Outcome::Error(message) => context.fail(self.values, count, message.to_owned())?,
            }
        }
        Ok(())
    }
}
