//! `time > now() - interval`: keeps the rows that pass, and retracts each when the clock reaches it.
//!
//! ```text
//! c | time | row → count
//! ```

use super::dataflow::{Context, Delta};
use super::state::{self, Cursor};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::Result;

/// The least time that passes, in microseconds.
fn earliest(clock: i64, offset_micros: i64) -> Value {
    Value::Bigint(clock.saturating_mul(1000).saturating_add(offset_micros).saturating_add(1))
}

pub(super) fn apply(
    context: &mut Context<'_>,
    column: usize,
    offset_micros: i64,
    deltas: Vec<Delta>,
) -> Result<()> {
    let earliest = earliest(context.clock, offset_micros);
    // A null is less than any time.
    for Delta { row, count } in deltas.into_iter().filter(|delta| delta.row[column] >= earliest) {
        let key = [state::key(context.id, b'c', [&row[column]]), codec::encode(&row)].concat();
        context.store.count(key, count, Value::Null)?;
        context.emit(row, count)?;
    }
    Ok(())
}

pub(super) fn expire(context: &mut Context<'_>, offset_micros: i64, last_clock: i64) -> Result<()> {
    let [from, to] = [last_clock, context.clock]
        .map(|clock| state::key(context.id, b'c', [&earliest(clock, offset_micros)]));
    let row_start = from.len();
    let mut cursor = Cursor::new(from, to);
    while let Some((key, entry)) = cursor.next(context.store)? {
        context.store.put(key.to_vec(), None)?;
        context.emit(state::decode(&key[row_start..])?, -state::number(&entry, 0))?;
    }
    Ok(())
}
