//! Computes window functions over the sorted rows of one partition.

use std::collections::BTreeMap;
use std::ops::Range;

use standard_sql::views::{Aggregate, Call, FrameBound, SortKey, Type, Window, WindowCall};

use super::state::{plus, put_sort_keys};
use super::totals::{Total, canonical};
use crate::data::value::Value;
use crate::error::Result;

struct Partition<'a> {
    order: &'a [SortKey],
    rows: &'a [&'a [Value]],
    /// The number of each row's group of peers.
    groups: Vec<usize>,
    /// The first row of each group, and then the number of rows.
    group_starts: Vec<usize>,
}

/// Returns the results of each row, or `None` if one of them is out of range. `types` are those of the results.
pub(super) fn evaluate(
    window: &Window,
    types: &[Type],
    rows: &[&[Value]],
) -> Result<Vec<Option<Vec<Value>>>> {
    let partition = Partition::new(&window.order, rows);
    let mut results = vec![Some(Vec::new()); rows.len()];
    for (call, kind) in window.calls.iter().zip(types) {
        formats::interruption::poll();
        let mut frame = Frame::default();
        for (index, values) in results.iter_mut().enumerate() {
            match (partition.result(call, kind, index, &mut frame)?, &mut *values) {
                (Some(result), Some(values)) => values.push(result),
                _ => *values = None,
            }
        }
    }
    Ok(results)
}

/// The bucket of a row, from 1. The first buckets have the rows that are left over.
fn tile(index: usize, rows: usize, buckets: usize) -> usize {
    let size = rows / buckets;
    let larger_buckets = rows % buckets;
    let in_larger_buckets = larger_buckets * (size + 1);
    1 + if index < in_larger_buckets {
        index / (size + 1)
    } else {
        larger_buckets + (index - in_larger_buckets) / size
    }
}

/// Adds a distance to a position, and keeps the result in `0..=limit`.
fn moved(position: usize, distance: i64, limit: usize) -> usize {
    position.saturating_add_signed(distance as isize).min(limit)
}

impl<'a> Partition<'a> {
    fn new(order: &'a [SortKey], rows: &'a [&'a [Value]]) -> Self {
        let mut groups = Vec::with_capacity(rows.len());
        let mut group_starts = Vec::new();
        let mut last_key = None;
        for (index, row) in rows.iter().enumerate() {
            let mut key = Vec::new();
            put_sort_keys(&mut key, order.iter().copied(), row);
            if last_key.as_ref() != Some(&key) {
                group_starts.push(index);
            }
            groups.push(group_starts.len() - 1);
            last_key = Some(key);
        }
        group_starts.push(rows.len());
        Self { order, rows, groups, group_starts }
    }

    /// The first row of a frame, or with `is_end` the row after its last.
    fn position(&self, bound: FrameBound, index: usize, is_end: bool) -> usize {
        let past = usize::from(is_end);
        match bound {
            FrameBound::Unbounded => past * self.rows.len(),
            FrameBound::Rows(distance) => moved(index + past, distance, self.rows.len()),
            FrameBound::Groups(distance) => {
                self.group_starts[moved(self.groups[index] + past, distance, self.group_starts.len() - 1)]
            }
            FrameBound::Value(column) => {
                let encoded = |row: &[Value], column: usize| {
                    let mut key = Vec::new();
                    put_sort_keys(&mut key, [SortKey { column, ..self.order[0] }], row);
                    key
                };
                let limit = encoded(self.rows[index], column);
                self.rows.partition_point(|row| {
                    let key = encoded(row, self.order[0].column);
                    key < limit || is_end && key == limit
                })
            }
        }
    }

    fn frame(&self, [start, end]: [FrameBound; 2], index: usize) -> Range<usize> {
        let start = self.position(start, index, false);
        start..self.position(end, index, true).max(start)
    }

    /// Returns the result of a call for the row at `index`, or `None` if it is out of range. `last_frame` is the frame
    /// of the call's previous row.
    fn result(
        &self,
        call: &WindowCall,
        kind: &Type,
        index: usize,
        last_frame: &mut Frame,
    ) -> Result<Option<Value>> {
        // A group is a run of peers: rows that sort equal. `group_starts` has the first row of each group, and then
        // the number of rows.
        let count = self.rows.len();
        let group = self.groups[index];
        let whole = |number: usize| Value::Bigint(number as i64);
        Ok(Some(match call {
            WindowCall::RowNumber => whole(index + 1),
            WindowCall::Rank => whole(self.group_starts[group] + 1),
            WindowCall::DenseRank => whole(group + 1),
            WindowCall::PercentRank => {
                Value::Double(self.group_starts[group] as f64 / (count - 1).max(1) as f64)
            }
            WindowCall::CumeDist => Value::Double(self.group_starts[group + 1] as f64 / count as f64),
            WindowCall::Ntile(buckets) => whole(tile(index, count, *buckets as usize)),

            // This is `lead`, or `lag` if `rows` is negative. `default` is the index of a column.
            WindowCall::Shifted { column, rows, default } => {
                let other = index.checked_add_signed(*rows as isize).and_then(|other| self.rows.get(other));
                other.map_or(&self.rows[index][*default], |other| &other[*column]).clone()
            }

            // `position` counts from 1, or from -1 for the last row of the frame.
            WindowCall::Nth { column, position, frame } => {
                let mut rows = self.rows[self.frame(*frame, index)].iter();
                let skipped = position.unsigned_abs() as usize - 1;
                let row = if *position > 0 { rows.nth(skipped) } else { rows.nth_back(skipped) };
                row.map(|row| row[*column].clone()).unwrap_or_default()
            }
            WindowCall::Aggregate { column, call, frame } => {
                last_frame.move_to(self.frame(*frame, index), call, |row| &self.rows[row][*column])?;
                return Ok(last_frame.result(call, kind));
            }
        }))
    }
}

/// An aggregate over some adjacent rows.
#[derive(Default)]
struct Frame {
    rows: Range<usize>,
    total: Total,
    /// The frame's values with their counts, for DISTINCT, MIN and MAX.
    values: BTreeMap<Value, i64>,
}

impl Frame {
    fn add(&mut self, call: &Call, value: &Value, count: i64) -> Result<()> {
        if value.is_null() {
            return Ok(());
        }
        if call.is_distinct || matches!(call.function, Aggregate::Min | Aggregate::Max) {
            let value = canonical(value);
            let before = self.values.remove(&value).unwrap_or(0);
            let after = plus(before, count)?;
            self.values.extend((after > 0).then_some((value, after)));
            if before > 0 && after > 0 {
                return Ok(());
            }
        }
        self.total.add(&call.function, value, count)
    }

    /// Moves the frame to these rows. The frame first grows to span both ranges and then shrinks, so that no count
    /// becomes negative.
    fn move_to<'a>(
        &mut self,
        rows: Range<usize>,
        call: &Call,
        value_of: impl Fn(usize) -> &'a Value,
    ) -> Result<()> {
        let old = std::mem::replace(&mut self.rows, rows.clone());
        let both = old.start.min(rows.start)..old.end.max(rows.end);
        let gained = (both.start..old.start).chain(old.end..both.end).map(|row| (row, 1));
        let lost = (both.start..rows.start).chain(rows.end..both.end).map(|row| (row, -1));
        gained.chain(lost).try_for_each(|(row, count)| self.add(call, value_of(row), count))
    }

    fn result(&self, call: &Call, kind: &Type) -> Option<Value> {
        match call.function {
            Aggregate::Min => Some(self.values.keys().next().cloned().unwrap_or_default()),
            Aggregate::Max => Some(self.values.keys().next_back().cloned().unwrap_or_default()),
            _ => self.total.result(&call.function, kind).as_ref().map(canonical),
        }
    }
}
