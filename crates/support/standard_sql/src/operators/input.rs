//! Collects and measures the entries that a plan will read.

use std::fmt;
use std::sync::{Arc, LazyLock};

use base::sync::Mutex;
use datafusion::arrow::array::{Array, ArrayBuilder, ArrayRef, LargeBinaryBuilder, RecordBatch, UInt64Array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::spill::spill_pool::{SpillPoolSink, spsc_channel};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, SpillManager};
use futures_util::stream::{self, StreamExt};

use super::Operators;
use crate::error::Result;
use crate::stream_operator::Batches;

/// The columns of a [`source`]. The last one numbers its rows.
pub(super) const KEY: usize = 0;
pub(super) const VALUE: usize = 1;
pub(super) const POSITION: usize = 2;

/// What an entry costs besides its bytes: two offsets, its position, and its place in a hash table.
const ENTRY_OVERHEAD: usize = 48;
/// The least memory of an operator. With less, the operator could not merge its spill files.
const OPERATOR_BYTES_MIN: usize = 1 << 20;
/// The size at which a new spill file begins. Each file is deleted once it has been read.
const FILE_BYTES: usize = 128 << 20;

static NUMBERED: LazyLock<SchemaRef> = LazyLock::new(|| {
    let columns =
        [("key", DataType::LargeBinary), ("value", DataType::LargeBinary), ("position", DataType::UInt64)];
    Arc::new(Schema::new(columns.map(|(name, kind)| Field::new(name, kind, true)).to_vec()))
});
static ENTRIES: LazyLock<SchemaRef> = LazyLock::new(|| Arc::new(Schema::new(&NUMBERED.fields()[..POSITION])));

pub(super) fn column(index: usize) -> Arc<dyn PhysicalExpr> {
    Arc::new(Column::new(NUMBERED.field(index).name(), index))
}

pub(super) fn ascending<const N: usize>(columns: [usize; N]) -> LexOrdering {
    columns.map(|index| PhysicalSortExpr::new_default(column(index))).into()
}

/// The usual size of a batch, for an operator with this memory.
pub(super) fn batch_bytes(memory: usize) -> usize {
    (memory.max(OPERATOR_BYTES_MIN) / 64).min(1 << 20)
}

/// The sizes of some entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) widest: usize,
    /// The sum of the squares of all sizes.
    squares: f64,
}

impl Sizes {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            rows: self.rows + other.rows,
            bytes: self.bytes + other.bytes,
            widest: self.widest.max(other.widest),
            squares: self.squares + other.squares,
        }
    }

    /// Raises `memory` to what a merge of such entries needs.
    pub(super) fn working_memory(self, memory: usize) -> usize {
        memory.max(OPERATOR_BYTES_MIN).max(16 * self.widest)
    }

    /// Returns the number of rows for a batch, because DataFusion limits batches by rows and not by bytes. Even a
    /// batch of the widest entries then takes at most an eighth of the memory. `may_repeat` is true for a join, whose
    /// batch can hold one entry many times.
    pub(super) fn batch_rows(self, memory: usize, may_repeat: bool) -> usize {
        let room = self.working_memory(memory) / 8;
        // Any n distinct entries have at most sqrt(n * squares) bytes.
        let distinct = if may_repeat { 0 } else { ((room as f64).powi(2) / self.squares) as usize };
        let usual = batch_bytes(memory) / (self.bytes / self.rows.max(1)).max(1);
        usual.min(distinct.max(room / self.widest.max(1))).clamp(1, 8192)
    }
}

/// The entries of the next batch.
#[derive(Default)]
pub(super) struct Pending {
    keys: LargeBinaryBuilder,
    values: LargeBinaryBuilder,
    pub(super) bytes: usize,
}

impl Pending {
    /// Appends an entry, and returns its size.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> usize {
        let bytes = key.len() + value.len() + ENTRY_OVERHEAD;
        self.keys.append_value(key);
        self.values.append_value(value);
        self.bytes += bytes;
        bytes
    }

    pub(super) fn rows(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn take(&mut self) -> RecordBatch {
        self.bytes = 0;
        let columns = [self.keys.finish(), self.values.finish()].map(|mut column| {
            column.shrink_to_fit();
            Arc::new(column) as ArrayRef
        });
        RecordBatch::try_new(ENTRIES.clone(), columns.into()).expect("each entry has a key and a value")
    }
}

/// Entries that stay in memory until they exceed `memory`, and then go to spill files.
pub(super) struct Input {
    pub(super) operators: Operators,
    pub(super) sizes: Sizes,
    memory: usize,
    pending: Pending,
    batches: Vec<RecordBatch>,
    spilled: Option<(SpillPoolSink, SendableRecordBatchStream)>,
}

impl Input {
    pub(super) fn new(operators: &Operators, memory: usize) -> Self {
        let (sizes, pending, batches) = Default::default();
        Self { operators: operators.clone(), sizes, memory, pending, batches, spilled: None }
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let bytes = self.pending.push(key, value);
        self.sizes =
            self.sizes.plus(Sizes { rows: 1, bytes, widest: bytes, squares: (bytes as f64).powi(2) });

        if self.is_in_memory() && self.sizes.bytes > self.memory {
            let Operators { environment, spills, .. } = self.operators.clone();
            let files = SpillManager::new(Arc::new(environment), spills, ENTRIES.clone());
            self.spilled = Some(spsc_channel(FILE_BYTES, Arc::new(files)));
        } else if self.pending.bytes < batch_bytes(self.memory) {
            return Ok(());
        }

        self.batches.push(self.pending.take());
        if let Some((files, _)) = &self.spilled {
            self.batches.drain(..).try_for_each(|batch| files.push_batch(&batch))?;
        }
        Ok(())
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.spilled.is_none()
    }

    /// Takes all entries, and leaves this input empty.
    pub(super) fn take(&mut self) -> Self {
        let empty = Self::new(&self.operators, self.memory);
        std::mem::replace(self, empty)
    }

    /// Returns the entries that are not on disk, and keeps them.
    pub(super) fn in_memory(&mut self) -> Batches {
        self.batches.extend((self.pending.rows() > 0).then(|| self.pending.take()));
        stream::iter(self.batches.clone()).map(Ok).boxed()
    }

    /// Returns all entries in the order of their arrival: first those on disk, and then the rest.
    pub(super) fn into_batches(mut self) -> Batches {
        let last = self.in_memory();
        stream::iter(self.spilled.map(|(_, reader)| reader)).flatten().chain(last).boxed()
    }
}

/// Returns a plan that yields the entries with their positions. The plan can run only once.
pub(super) fn source(batches: Batches) -> Result<Arc<dyn ExecutionPlan>> {
    let partitions = vec![Arc::new(Source(Mutex::new(Some(batches)))) as _];
    Ok(Arc::new(StreamingTableExec::try_new(
        NUMBERED.clone(),
        partitions,
        None,
        [ascending([POSITION])],
        false,
        None,
    )?))
}

struct Source(Mutex<Option<Batches>>);

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Source").finish_non_exhaustive()
    }
}

impl PartitionStream for Source {
    fn schema(&self) -> &SchemaRef {
        &NUMBERED
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = self.0.lock().take().expect("it runs once");
        let mut positions = 0..0;
        let numbered = batches.map(move |batch| {
            let (_, mut columns, rows) = batch?.into_parts();
            positions = positions.end..positions.end + rows as u64;
            columns.push(Arc::new(UInt64Array::from_iter_values(positions.clone())));
            Ok(RecordBatch::try_new(NUMBERED.clone(), columns)?)
        });
        Box::pin(RecordBatchStreamAdapter::new(NUMBERED.clone(), numbered))
    }
}
