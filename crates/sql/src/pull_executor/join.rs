//! Joins. The right side goes into a hash table. If it does not fit, the left side does. If neither fits, both sides
//! are sorted by key and merged.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;

use super::row_operators::compile_all;
use super::sort::ENTRY_OVERHEAD;
use super::{Context, Outcome, Sink, Ticker, put_row, take_row};
use crate::data::sort_key;
use crate::data::value::{Value, memory_size};
use crate::expression::{Compiled, compile};
use crate::pull_plan::Join;
use crate::sorted_runs::{Cursor, Sorter};

/// The rows of one side with one key, each with whether it has matched.
type Bucket = Vec<(Vec<Value>, bool)>;

/// The last byte of a sorted key, so that the right rows of a key come before its left rows.
const RIGHT: u8 = 0;
const LEFT: u8 = 1;

/// Builds the joined rows.
struct Matcher<'a, 's> {
    join: &'a Join,
    conditions: Vec<Compiled>,
    row: Vec<Value>,
    /// Whether the buckets have the rows of the left side.
    is_swapped: bool,
    ticker: Ticker<'a>,
    sink: Sink<'s>,
}

impl Matcher<'_, '_> {
    /// The slots of a side in the joined row, and whether its unmatched rows are returned.
    fn side(&self, is_in_buckets: bool) -> (Range<usize>, bool) {
        let (width, (left, right)) = (self.join.left.scope.0.len(), self.join.preserves());
        if is_in_buckets == self.is_swapped { (0..width, left) } else { (width..self.row.len(), right) }
    }

    fn probe(&mut self, row: &[Value], bucket: &mut [(Vec<Value>, bool)]) -> Outcome {
        let ((own, is_preserved), (others, _)) = (self.side(false), self.side(true));
        self.row[own].clone_from_slice(row);
        let mut has_matched = false;
        for (other, is_matched) in bucket {
            self.ticker.tick()?;
            self.row[others.clone()].clone_from_slice(other);
            let holds = || self.conditions.iter().all(|condition| condition.holds(&self.row));
            if self.conditions.is_empty() || self.ticker.0.resources.budget.run(holds)? {
                (has_matched, *is_matched) = (true, true);
                (self.sink)(&self.row)?;
            }
        }
        if has_matched || !is_preserved {
            return Ok(());
        }
        self.row[others].fill(Value::Null);
        (self.sink)(&self.row)
    }

    /// Returns the rows of a bucket that never matched, if the join preserves them.
    fn finish(&mut self, bucket: Bucket) -> Outcome {
        let (own, is_preserved) = self.side(true);
        for (row, _) in bucket.into_iter().filter(|(_, is_matched)| !is_matched && is_preserved) {
            self.row.fill(Value::Null);
            self.row[own.clone()].clone_from_slice(&row);
            (self.sink)(&self.row)?;
        }
        Ok(())
    }
}

/// The rows of one side: in a hash table while they fit, and then in the sorter.
struct Side {
    tag: u8,
    table: HashMap<Vec<u8>, Bucket, RandomState>,
    /// `None` once they do not fit.
    room: Option<usize>,
}

impl Side {
    fn add(&mut self, key: &mut Vec<u8>, row: &[Value], sorter: &mut Sorter<'_>) -> Outcome {
        let Some(room) = self.room else { return push(sorter, key, self.tag, row) };
        self.room = room.checked_sub(key.len() + memory_size(row) + ENTRY_OVERHEAD);
        self.table.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1)).push((row.to_vec(), false));
        if self.room.is_none() {
            for (mut key, bucket) in std::mem::take(&mut self.table) {
                bucket.iter().try_for_each(|(row, _)| push(sorter, &mut key, self.tag, row))?;
            }
        }
        Ok(())
    }

    fn bucket(&mut self, key: &[u8]) -> &mut [(Vec<Value>, bool)] {
        self.table.get_mut(key).map_or(&mut [], |bucket| bucket)
    }
}

/// Returns false if a part is null: such a key equals none.
fn encode_key(parts: &[Compiled], row: &[Value], key: &mut Vec<u8>) -> bool {
    key.clear();
    parts.iter().map(|part| part.evaluate(row)).all(|value| {
        sort_key::put(key, &value);
        !value.is_null()
    })
}

fn push(sorter: &mut Sorter<'_>, key: &mut Vec<u8>, side: u8, row: &[Value]) -> Outcome {
    key.push(side);
    let length = key.len();
    put_row(key, row);
    sorter.push(&key[..length], &key[length..])?;
    key.truncate(length - 1);
    Ok(())
}

pub(super) fn run<'a>(context: &'a Context<'a>, join: &'a Join, sink: Sink<'_>) -> Outcome {
    let kinds = [join.left.scope.kinds(), join.right.scope.kinds()].concat();
    let conditions =
        join.conditions.iter().map(|condition| compile(condition, &kinds)).collect::<Result<_, _>>()?;
    let mut matcher = Matcher {
        join,
        conditions,
        row: vec![Value::Null; kinds.len()],
        is_swapped: false,
        ticker: context.ticker(),
        sink,
    };
    let left_keys = compile_all(join.keys.iter().map(|(left, _)| left), &join.left)?;
    let right_keys = compile_all(join.keys.iter().map(|(_, right)| right), &join.right)?;
    let memory = context.memory / 3 * 2;
    let [mut left, mut right] =
        [LEFT, RIGHT].map(|tag| Side { tag, table: HashMap::default(), room: Some(memory) });
    let (mut sorter, mut key) = (Sorter::new(context.resources.spill, context.memory / 3), Vec::new());
    context.run(&join.right, &mut |row| match encode_key(&right_keys, row, &mut key) {
        false => matcher.finish(vec![(row.to_vec(), false)]),
        true => right.add(&mut key, row, &mut sorter),
    })?;
    context.run(&join.left, &mut |row| match encode_key(&left_keys, row, &mut key) {
        false => matcher.probe(row, &mut []),
        true if right.room.is_none() => left.add(&mut key, row, &mut sorter),
        true => matcher.probe(row, right.bucket(&key)),
    })?;
    right.table.into_values().try_for_each(|bucket| matcher.finish(bucket))?;
    let mut sorted = Sorter::finish([sorter])?;
    if left.room.is_none() {
        return merge(context, sorted, &mut matcher, memory);
    }
    matcher.is_swapped = true;
    while let Some(([key @ .., RIGHT], row)) = sorted.entry() {
        matcher.probe(&take_row(row)?, left.bucket(key))?;
        matcher.ticker.tick()?;
        sorted.advance()?;
    }
    left.table.into_values().try_for_each(|bucket| matcher.finish(bucket))
}

fn merge(
    context: &Context<'_>,
    mut sorted: impl Cursor,
    matcher: &mut Matcher<'_, '_>,
    memory: usize,
) -> Outcome {
    let (mut current, mut bucket, mut size) = (Vec::new(), Bucket::new(), 0);
    while let Some(([key @ .., side], row)) = sorted.entry() {
        if key != current {
            matcher.finish(std::mem::take(&mut bucket))?;
            key.clone_into(&mut current);
            size = 0;
        }
        let row = take_row(row)?;
        if *side == LEFT {
            matcher.probe(&row, &mut bucket)?;
        } else {
            size += memory_size(&row);
            if size > memory {
                return Err(context.out_of_memory("The rows with one join key on the right side"));
            }
            bucket.push((row, false));
        }
        matcher.ticker.tick()?;
        sorted.advance()?;
    }
    matcher.finish(bucket)
}
