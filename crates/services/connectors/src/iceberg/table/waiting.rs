//! The changes of one Kafka partition that wait for their commit.
//!
//! Appended rows become Arrow arrays while they are still in the CPU's cache, and the memory of their values is then
//! reused for the next rows.

use arrow_array::RecordBatch;
use connect::{Result, Value};

use crate::common::arrays;

const ARRAY_ROWS: usize = 1024;
/// The memory that a change with an id takes besides its values: its slot in a vector that grows by doubling, and its
/// entries in the hash sets of its commit.
pub(super) const UPSERT_OVERHEAD_BYTES: usize = 2 * size_of::<Change>() + 192;

/// What one record does to the table. `id` is null for an append, and `row` is null for a delete.
pub(super) struct Change {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    /// Orders the changes of all partitions.
    pub(super) arrival: u64,
    /// The id of the rows to delete.
    pub(super) id: Value,
    /// The row to add, unless it has moved to an array.
    pub(super) row: Value,
    /// The indexes of the row's columns that have a placeholder.
    pub(super) unchanged: Vec<usize>,
    /// The memory of the id and the row, as values, with the overhead of an upsert.
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Waiting {
    /// The changes, in the order of their offsets.
    pub(super) changes: Vec<Change>,
    /// The rows of the first `array_rows` changes.
    pub(super) arrays: Vec<RecordBatch>,
    array_rows: usize,
}

impl Waiting {
    /// Moves the latest rows into an Arrow batch, if there are enough. The rows must be appends to a table without
    /// partitions.
    pub(super) fn move_to_array(&mut self, schema: &arrow_schema::SchemaRef) -> Result<()> {
        let latest = &mut self.changes[self.array_rows..];
        if latest.len() >= ARRAY_ROWS {
            self.arrays
                .push(arrays::batch(schema, &Vec::from_iter(latest.iter().map(|change| &change.row)))?);
            for change in latest {
                change.row = Value::Null;
            }
            self.array_rows = self.changes.len();
        }
        Ok(())
    }

    /// Removes the first `count` changes, and returns the bytes of memory that they were counted with.
    pub(super) fn remove(&mut self, count: usize) -> usize {
        let mut left = count.min(self.array_rows);
        self.array_rows -= left;
        self.arrays.retain_mut(|batch| {
            let removed = left.min(batch.num_rows());
            left -= removed;
            *batch = batch.slice(removed, batch.num_rows() - removed);
            batch.num_rows() > 0
        });
        self.changes.drain(..count).map(|change| change.bytes).sum()
    }
}
