//! Computes the window functions that need a whole partition as each partition ends, and counts its rows against the memory limit.
//! DataFusion's operator holds all of its input, outside the limit.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, UInt64Array};
use datafusion::arrow::compute::{concat, concat_batches, take_record_batch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::physical_expr::PhysicalSortExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::WindowExpr;
use datafusion::physical_plan::windows::WindowAggExec;
use futures_util::stream::{self, Fuse};
use futures_util::{StreamExt, TryStreamExt};

use crate::stream_operator::{Batches, Plan, replace};

#[derive(Debug)]
pub(crate) struct WindowsByPartition;

impl PhysicalOptimizerRule for WindowsByPartition {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        plan.transform_up(|plan| {
            let Some(window) = plan.downcast_ref::<WindowAggExec>() else { return Ok(Transformed::no(plan)) };
            let (keys, functions, schema) =
                (window.partition_by_sort_keys()?, window.window_expr().to_vec(), plan.schema());
            Ok(Transformed::yes(replace(
                &plan,
                "PartitionWindowExec",
                window.input().clone(),
                move |input, partition, context| {
                    let partitions = Partitions {
                        keys: keys.clone(),
                        functions: functions.clone(),
                        schema: schema.clone(),
                        held: Vec::new(),
                        memory: MemoryConsumer::new("a partition of a window function")
                            .register(context.memory_pool()),
                        batch_rows: context.session_config().batch_size(),
                        input: input.execute(partition, context)?.fuse(),
                    };
                    Ok(stream::try_unfold(partitions, Partitions::next).try_flatten().boxed())
                },
            )))
        })
        .data()
    }

    fn name(&self) -> &str {
        "windows_by_partition"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Reads sorted rows, and computes the window functions for the partitions that have ended.
struct Partitions {
    /// The rows, sorted by `keys`.
    input: Fuse<SendableRecordBatchStream>,
    keys: Vec<PhysicalSortExpr>,
    functions: Vec<Arc<dyn WindowExpr>>,
    schema: SchemaRef,
    /// The rows so far of the partition that has not ended. No batch is empty.
    held: Vec<RecordBatch>,
    memory: MemoryReservation,
    batch_rows: usize,
}

impl Partitions {
    fn ranges(&self, rows: &RecordBatch) -> Result<Vec<Range<usize>>> {
        let keys =
            self.keys.iter().map(|key| key.evaluate_to_sort_column(rows)).collect::<Result<Vec<_>>>()?;
        evaluate_partition_ranges(rows.num_rows(), &keys)
    }

    /// Returns the row at which the last partition of a batch starts, or `None` if no partition starts in the batch.
    fn last_start(&self, batch: &RecordBatch) -> Result<Option<usize>> {
        // A row of the open partition goes in front, so that a start at the batch's first row is found too.
        let before = self.held.last().unwrap_or(batch).slice(0, 1);
        let ranges = self.ranges(&concat_batches(&batch.schema(), [&before, batch])?)?;
        Ok(ranges.last().and_then(|range| range.start.checked_sub(1)))
    }

    /// Reads until at least one partition has ended, and returns the results for all that have.
    async fn next(mut self) -> Result<Option<(Batches, Self)>> {
        self.memory.free();

        let mut later = Vec::new();
        while later.is_empty()
            && let Some(batch) = self.input.try_next().await?
        {
            let count = batch.num_rows();
            if count == 0 {
                continue;
            }

            // Only the batch's own rows are counted, because the batch can be a slice of far larger arrays.
            for column in batch.columns() {
                self.memory.try_grow(column.to_data().get_slice_memory_size()?)?;
            }
            self.memory.try_grow(count * self.functions.len() * size_of::<i64>())?;

            let start = self.last_start(&batch)?;
            later.extend(start.map(|start| batch.slice(start, count - start)));
            self.held.push(batch.slice(0, start.unwrap_or(count)));
        }

        let whole = std::mem::replace(&mut self.held, later);
        let Some(first) = whole.first() else { return Ok(None) };
        let rows = concat_batches(&first.schema(), &whole)?;
        drop(whole);
        Ok(Some((self.evaluate(&rows)?, self)))
    }

    /// Appends the results of all functions to whole partitions, and returns the rows in batches of the usual size.
    fn evaluate(&self, rows: &RecordBatch) -> Result<Batches> {
        let ranges = self.ranges(rows)?;
        let mut columns = rows.columns().to_vec();
        for function in &self.functions {
            let parts = ranges.iter().map(|range| function.evaluate(&rows.slice(range.start, range.len())));
            let parts = parts.collect::<Result<Vec<_>>>()?;
            columns.push(concat(&Vec::from_iter(parts.iter().map(|part| &**part)))?);
        }

        let all = RecordBatch::try_new(self.schema.clone(), columns)?;
        let size = self.batch_rows;
        // The batches are copies, because a slice would count with the size of the whole partition in the next
        // operator.
        let copies = (0..all.num_rows()).step_by(size).map(move |start| {
            let positions =
                UInt64Array::from_iter_values(start as u64..all.num_rows().min(start + size) as u64);
            Ok(take_record_batch(&all, &positions)?)
        });
        Ok(stream::iter(copies).boxed())
    }
}
