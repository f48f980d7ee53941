//! Joins. The right side goes into a hash table. If it does not fit, both sides are sorted by key and merged.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::row_operators::compile_all;
use super::sort::ENTRY_OVERHEAD;
use super::{Context, Outcome, Sink, Ticker, put_row, take_row};
use crate::data::sort_key;
use crate::data::value::{Value, memory_size};
use crate::expression::{Compiled, compile};
use crate::pull_plan::Join;
use crate::sorted_runs::{Cursor, Sorter};

/// The rows of the right side with one key, each with whether it has matched.
type Bucket = Vec<(Vec<Value>, bool)>;

/// The last byte of a sorted key, so that the right rows of a key come before its left rows.
const RIGHT: u8 = 0;
const LEFT: u8 = 1;

/// Builds the joined rows.
struct Matcher<'a, 's> {
    join: &'a Join,
    conditions: Vec<Compiled>,
    row: Vec<Value>,
    ticker: Ticker<'a>,
    sink: Sink<'s>,
}

impl Matcher<'_, '_> {
    fn probe(&mut self, left: &[Value], bucket: &mut [(Vec<Value>, bool)]) -> Outcome {
        self.row.clear();
        self.row.extend_from_slice(left);
        let mut has_matched = false;
        for (right, is_matched) in bucket {
            self.ticker.tick()?;
            self.row.extend_from_slice(right);
            let holds = || self.conditions.iter().all(|condition| condition.holds(&self.row));
            if self.conditions.is_empty() || self.ticker.0.resources.budget.run(holds)? {
                (has_matched, *is_matched) = (true, true);
                (self.sink)(&self.row)?;
            }
            self.row.truncate(left.len());
        }
        if has_matched || !self.join.preserves().0 {
            return Ok(());
        }
        self.row.resize(left.len() + self.join.right.scope.0.len(), Value::Null);
        (self.sink)(&self.row)
    }

    /// Returns the rows of a bucket that never matched, if the join preserves them.
    fn finish(&mut self, bucket: Bucket) -> Outcome {
        for (right, _) in bucket.into_iter().filter(|(_, is_matched)| !is_matched && self.join.preserves().1)
        {
            self.row.clear();
            self.row.resize(self.join.left.scope.0.len(), Value::Null);
            self.row.extend(right);
            (self.sink)(&self.row)?;
        }
        Ok(())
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
    let mut matcher = Matcher { join, conditions, row: Vec::new(), ticker: context.ticker(), sink };
    let left_keys = compile_all(join.keys.iter().map(|(left, _)| left), &join.left)?;
    let right_keys = compile_all(join.keys.iter().map(|(_, right)| right), &join.right)?;
    let memory = context.memory / 3 * 2;
    let (mut table, mut size, mut key) = (HashMap::<Vec<u8>, Bucket, RandomState>::default(), 0, Vec::new());
    let mut sorter = Sorter::new(context.resources.spill, context.memory / 3);
    context.run(&join.right, &mut |row| {
        if !encode_key(&right_keys, row, &mut key) {
            return matcher.finish(vec![(row.to_vec(), false)]);
        }
        if size > memory {
            return push(&mut sorter, &mut key, RIGHT, row);
        }
        size += key.len() + memory_size(row) + ENTRY_OVERHEAD;
        table.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1)).push((row.to_vec(), false));
        if size > memory {
            for (mut key, bucket) in std::mem::take(&mut table) {
                bucket.iter().try_for_each(|(row, _)| push(&mut sorter, &mut key, RIGHT, row))?;
            }
        }
        Ok(())
    })?;
    context.run(&join.left, &mut |row| match encode_key(&left_keys, row, &mut key) {
        false => matcher.probe(row, &mut []),
        true if size > memory => push(&mut sorter, &mut key, LEFT, row),
        true => matcher.probe(row, table.get_mut(&key).map_or(&mut [], |bucket| bucket)),
    })?;
    table.into_values().try_for_each(|bucket| matcher.finish(bucket))?;
    merge(context, Sorter::finish([sorter])?, &mut matcher, memory)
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
