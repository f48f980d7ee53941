//! Compares a value with a bound that depends on the clock, and replaces a row when the bound passes its value.
//!
//! ```text
//! c | value | row → count | where the row starts in the key        unless the result can no longer change
//! ```

use standard_sql::views::Clock;

use super::dataflow::{Context, Delta};
use super::state::{self, Cursor, number};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::{Error, Result};

const ROWS: u8 = b'c';

/// Evaluates the bound at a time of the clock, which is in milliseconds.
fn bound_at(context: &Context<'_>, clock: i64) -> Result<Value> {
    let mut results = context.evaluator().evaluate(&[&[Value::Bigint(clock.saturating_mul(1000))]]);
    let values = results.pop().expect("there is a result for the row");
    let mut values = values.map_err(|error| {
        Error::statement(format!("Its expression of the current time fails: {}.", error.message))
    })?;
    Ok(values.pop().unwrap_or_default())
}

fn is_after(clock: &Clock, value: &Value, bound: &Value) -> Option<bool> {
    let is_known = !value.is_null() && !bound.is_null();
    is_known.then(|| if clock.includes_equal { value >= bound } else { value > bound })
}

/// Whether a later time can give a row another result. Only then is the row stored.
fn can_change(clock: &Clock, value: &Value, result: Option<bool>) -> bool {
    let has_settled = clock.only_rises && result == Some(false);
    !value.is_null() && !has_settled
}

fn emit(context: &mut Context<'_>, mut row: Vec<Value>, result: Option<bool>, count: i64) -> Result<()> {
    row.push(result.map_or(Value::Null, Value::Boolean));
    context.emit(row, count)
}

pub(super) fn apply(context: &mut Context<'_>, clock: &Clock, deltas: Vec<Delta>) -> Result<()> {
    let bound = bound_at(context, context.clock)?;
    for Delta { row, count, .. } in deltas {
        let value = &row[clock.column];
        let result = is_after(clock, value, &bound);
        if can_change(clock, value, result) {
            let prefix = state::key(context.id, ROWS, [value]);
            let row_start = Value::Bigint(prefix.len() as i64);
            context.store.count([prefix, codec::encode(&row)].concat(), count, row_start)?;
        }
        emit(context, row, result, count)?;
    }
    Ok(())
}

/// Replaces the rows whose result differs between `last_clock` and the current clock.
pub(super) fn advance(context: &mut Context<'_>, clock: &Clock, last_clock: i64) -> Result<()> {
    let old = bound_at(context, last_clock)?;
    let new = bound_at(context, context.clock)?;
    if old == new {
        return Ok(());
    }

    // Only the rows between the two bounds can change. If either bound is null, all rows are visited, because a null
    // bound makes every result null.
    let passed = (!old.is_null() && !new.is_null()).then(|| [(&old).min(&new), (&old).max(&new)]);
    let [first, last] = [0, 1].map(|end| state::key(context.id, ROWS, passed.map(|bounds| bounds[end])));

    let mut cursor = Cursor::new(first, state::after(&last));
    while let Some((key, entry)) = cursor.next(context.store)? {
        let row = state::decode(&key[number(&entry, 1) as usize..])?;
        let value = &row[clock.column];
        let before = is_after(clock, value, &old);
        let now = is_after(clock, value, &new);
        if !can_change(clock, value, now) {
            context.store.put(key.to_vec(), None)?;
        }
        if before != now {
            emit(context, row.clone(), before, -number(&entry, 0))?;
            emit(context, row, now, number(&entry, 0))?;
        }
    }
    Ok(())
}
