//! The watermark of a view that declares a lateness. Times are microseconds since the epoch.
//!
//! ```text
//! t | partition → its latest time        for each stream with an event time
//! view w        → the watermark
//! view l        → the number of late records
//! view a        → true, while the latest records are ahead of the clock
//! ```
//! Invariant: the watermark never falls, and no row with an earlier time passes.

use super::dataflow::{Context, Delta};
use super::state::{self, Store, VIEW};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::Result;

const LATEST_TIMES: u8 = b't';
const WATERMARK: u8 = b'w';
const LATE_RECORDS: u8 = b'l';
const AHEAD_OF_CLOCK: u8 = b'a';
/// A time that is further ahead of the clock than this counts as the clock's time, because one mistaken time would
/// make all other records late.
const CLOCK_SKEW_MICROS_MAX: i64 = 60_000_000;

/// Whether a partition holds the watermark back.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Activity {
    Active,
    /// The partition has been read to its end, and has had no record for a while.
    Idle,
}

fn read_time(store: &dyn Store, key: &[u8]) -> Result<Option<i64>> {
    Ok(store.read(key)?.first().and_then(Value::as_i64))
}

fn latest_key(operator: usize, partition: i32) -> Vec<u8> {
    state::key(operator, LATEST_TIMES, [&Value::Integer(partition)])
}

pub(super) fn latest_time(store: &dyn Store, operator: usize, partition: i32) -> Result<Option<i64>> {
    read_time(store, &latest_key(operator, partition))
}

pub(crate) fn current(store: &dyn Store) -> Result<i64> {
    Ok(read_time(store, &state::key(VIEW, WATERMARK, []))?.unwrap_or(i64::MIN))
}

pub(super) fn set(store: &mut dyn Store, watermark: i64) -> Result<()> {
    store.write(state::key(VIEW, WATERMARK, []), &[Value::Bigint(watermark)])
}

pub(crate) fn late_records(store: &dyn Store) -> Result<i64> {
    Ok(state::number(&store.read(&state::key(VIEW, LATE_RECORDS, []))?, 0))
}

pub(crate) fn is_ahead_of_clock(store: &dyn Store) -> Result<bool> {
    Ok(store.get(&state::key(VIEW, AHEAD_OF_CLOCK, []))?.is_some())
}

/// Returns the time that all active partitions have reached. If none is active, returns the latest time of any
/// partition.
pub(super) fn reached_time(partitions: &[(Activity, Option<i64>)]) -> Option<i64> {
    let active = partitions.iter().filter(|(activity, _)| *activity == Activity::Active);
    let latest = || partitions.iter().filter_map(|(_, time)| *time).max();
    active.map(|(_, time)| *time).min().unwrap_or_else(latest)
}

/// Drops the late rows, passes the others on, and notes the partition's latest time. The rows must be of one
/// partition.
pub(super) fn apply(context: &mut Context<'_>, deltas: Vec<Delta>) -> Result<()> {
    let partition = context.partition.expect("a watermark reads a scan");
    let watermark = current(context.store)?;
    let now = context.clock.saturating_mul(1000);
    let rows = Vec::from_iter(deltas.iter().map(|delta| &delta.row[..]));
    let results = context.evaluator().evaluate(&rows);

    let known = latest_time(context.store, context.id, partition)?;
    let mut latest = known;
    let mut late = 0;
    let was_ahead = is_ahead_of_clock(context.store)?;
    let mut is_ahead = was_ahead;
    for (Delta { row, count, .. }, result) in deltas.into_iter().zip(results) {
        // A row whose time fails to evaluate passes. The error counts where the query computes the time, unless a
        // condition leaves the row out before.
        match result.ok().and_then(|values| values[0].as_i64()) {
            Some(time) if time < watermark => {
                late += count;
                continue;
            }
            Some(time) => {
                // A time too far in the future counts as now, so that it cannot make all other rows late.
                is_ahead = time > now.saturating_add(CLOCK_SKEW_MICROS_MAX);
                latest = latest.max(Some(if is_ahead { now } else { time }));
            }
            None => {}
        }
        context.emit(row, count)?;
    }

    if let Some(time) = latest.filter(|_| latest != known) {
        context.store.write(latest_key(context.id, partition), &[Value::Bigint(time)])?;
    }
    if is_ahead != was_ahead {
        let key = state::key(VIEW, AHEAD_OF_CLOCK, []);
        context.store.put(key, is_ahead.then(|| codec::encode(&[Value::Boolean(true)])))?;
    }
    if late > 0 {
        context.store.count(state::key(VIEW, LATE_RECORDS, []), late, Value::Null)?;
    }
    Ok(())
}
