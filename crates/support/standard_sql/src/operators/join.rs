//! A join on equal keys: a hash join if a side fits into memory, and otherwise a sort-merge join.
//!
//! If the right side fits, the left one is joined in portions as it arrives, and keeps its order.

use std::sync::Arc;

use base::sync::Mutex;
use datafusion::arrow::array::{AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Field, Schema, UInt64Type};
use datafusion::common::{JoinSide, JoinType, NullEquality};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode, SortMergeJoinExec};
use futures_util::StreamExt;

use super::input::{Input, KEY, POSITION, VALUE, column, source};
use super::sort::sorted;
use super::{Operators, Output};
use crate::error::{Error, Result};
use crate::functions::columnar;

/// Whether a left and a right value with equal keys match.
pub type JoinCondition = Box<dyn FnMut([&[u8]; 2]) -> Result<bool> + Send>;
/// Takes the left and the right value of a result. An unmatched row has only one.
pub type JoinSink<'a, E> = &'a mut dyn FnMut([Option<&[u8]>; 2]) -> Result<(), E>;

const LEFT: usize = 0;
const RIGHT: usize = 1;
/// In a joined row, the value of the plan's second input.
const SECOND_VALUE: usize = POSITION + 1 + VALUE;
/// The least size of a portion of the left side. A smaller portion is not worth a plan.
const PORTION_BYTES_MIN: usize = 128 << 10;

/// A join that takes all entries of the right side, and then those of the left.
pub struct Join {
    operators: Operators,
    sides: [Input; 2],
    preserves: [bool; 2],
    condition: Option<Arc<Mutex<JoinCondition>>>,
    memory: usize,
    /// For each row of the hashed side, whether any portion has matched it.
    matched: Vec<bool>,
}

impl Join {
    /// `preserves` says whether the unmatched rows of the left and of the right side are returned.
    pub fn new(
        operators: &Operators,
        preserves: [bool; 2],
        condition: Option<JoinCondition>,
        memory: usize,
    ) -> Self {
        let condition = condition.map(|condition| Arc::new(Mutex::new(condition)));
        let sides = [(); 2].map(|()| Input::new(operators, memory / 2));
        Self { operators: operators.clone(), sides, preserves, condition, memory, matched: Vec::new() }
    }

    /// Adds an entry of the right side.
    ///
    /// # Errors
    /// The entries cannot be spilled.
    pub fn push_right(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.sides[RIGHT].push(key, value)
    }

    /// Adds an entry of the left side, and may return results.
    ///
    /// # Errors
    /// The entries cannot be spilled, or the condition or the sink has failed.
    pub fn push_left<E: From<Error>>(
        &mut self,
        key: &[u8],
        value: &[u8],
        sink: JoinSink<'_, E>,
    ) -> Result<(), E> {
        let [left, right] = &mut self.sides;
        left.push(key, value)?;

        // Each portion builds the hash table again, so its size follows that of the table.
        let portion = (right.sizes.bytes / 2).max(PORTION_BYTES_MIN).min(self.memory / 4);
        if right.is_in_memory() && left.sizes.bytes >= portion { self.hash(RIGHT, sink) } else { Ok(()) }
    }

    /// Returns the remaining results.
    ///
    /// # Errors
    /// As for [`Self::push_left`].
    pub fn finish<E: From<Error>>(mut self, sink: JoinSink<'_, E>) -> Result<(), E> {
        let Some(hashed) = [RIGHT, LEFT].into_iter().find(|side| self.sides[*side].is_in_memory()) else {
            let mut output = self.merge_plan()?;
            while let Some(batch) = output.next_batch()? {
                emit(&batch, [VALUE, SECOND_VALUE], sink)?;
            }
            return Ok(());
        };

        // The unmatched rows of the hashed side are known only now, after all portions of the other side.
        self.hash(hashed, sink)?;
        if self.preserves[hashed] {
            let mut entries = Output::new(&self.operators, self.sides[hashed].in_memory())?;
            for is_matched in self.matched {
                if let Some((_, value)) = entries.next_entry()?.filter(|_| !is_matched) {
                    sink(by_side(hashed, [Some(value), None]))?;
                }
            }
        }
        Ok(())
    }

    /// Joins the entries that the other side has so far with a hash table of the side `hashed`.
    fn hash<E: From<Error>>(&mut self, hashed: usize, sink: JoinSink<'_, E>) -> Result<(), E> {
        self.matched.resize(self.sides[hashed].sizes.rows, false);
        let mut output = self.hash_plan(hashed)?;
        while let Some(batch) = output.next_batch()? {
            for position in batch.column(2).as_primitive::<UInt64Type>().iter().flatten() {
                self.matched[position as usize] = true;
            }
            emit(&batch, by_side(hashed, [0, 1]), sink)?;
        }
        Ok(())
    }

    /// Starts a hash join, which consumes the entries of the side that is not hashed. The result's columns are the
    /// hashed side's value, the other side's value, and the position of the hashed entry.
    fn hash_plan(&mut self, hashed: usize) -> Result<Output> {
        let batch_rows = self.sides[LEFT].sizes.plus(self.sides[RIGHT].sizes).batch_rows(self.memory, true);
        let plan = HashJoinExec::try_new(
            source(self.sides[hashed].in_memory())?,
            source(self.sides[1 - hashed].take().into_batches())?,
            vec![(column(KEY), column(KEY))],
            self.filter(hashed)?,
            if self.preserves[1 - hashed] { &JoinType::Right } else { &JoinType::Inner },
            Some(vec![VALUE, SECOND_VALUE, POSITION]),
            PartitionMode::CollectLeft,
            NullEquality::NullEqualsNothing,
            false,
        )?;
        Output::new(&self.operators, plan.execute(0, self.operators.context(usize::MAX, batch_rows))?.boxed())
    }

    /// Starts a sort-merge join, which consumes both sides.
    fn merge_plan(&mut self) -> Result<Output> {
        let sizes = self.sides[LEFT].sizes.plus(self.sides[RIGHT].sizes);
        let memory = self.memory / 2;
        let plan = SortMergeJoinExec::try_new(
            sorted(self.sides[LEFT].take().into_batches())?,
            sorted(self.sides[RIGHT].take().into_batches())?,
            vec![(column(KEY), column(KEY))],
            self.filter(LEFT)?,
            match self.preserves {
                [false, false] => JoinType::Inner,
                [true, false] => JoinType::Left,
                [false, true] => JoinType::Right,
                [true, true] => JoinType::Full,
            },
            vec![SortOptions::default()],
            NullEquality::NullEqualsNothing,
        )?;
        let context = self.operators.context(sizes.working_memory(memory), sizes.batch_rows(memory, true));
        Output::new(&self.operators, plan.execute(0, context)?.boxed())
    }

    /// Returns the caller's condition as the filter of a plan whose first input is the side `first`.
    fn filter(&self, first: usize) -> Result<Option<JoinFilter>> {
        let Some(condition) = self.condition.clone() else { return Ok(None) };
        let holds = columnar(
            "condition",
            2,
            |_| DataType::Boolean,
            move |call| {
                let columns = ColumnarValue::values_to_arrays(&call.args)?;
                let mut condition = condition.lock();
                let pairs = columns[0].as_binary::<i64>().iter().zip(columns[1].as_binary::<i64>());
                let truths =
                    pairs.map(|(a, b)| a.zip(b).map(|(a, b)| condition(by_side(first, [a, b]))).transpose());
                Ok(ColumnarValue::Array(Arc::new(truths.collect::<Result<BooleanArray>>()?)))
            },
        );

        let names = ["first", "second"];
        let schema = Schema::new(names.map(|name| Field::new(name, DataType::LargeBinary, true)).to_vec());
        let arguments = (0..2).map(|index| Arc::new(Column::new(names[index], index)) as _).collect();
        let call = ScalarFunctionExpr::try_new(Arc::new(holds), arguments, &schema, Arc::default())?;
        let columns = [JoinSide::Left, JoinSide::Right].map(|side| ColumnIndex { index: VALUE, side });
        Ok(Some(JoinFilter::new(Arc::new(call), columns.into(), Arc::new(schema))))
    }
}

/// Orders a pair, which starts with the side `first`, as left and right.
fn by_side<T>(first: usize, [a, b]: [T; 2]) -> [T; 2] {
    if first == LEFT { [a, b] } else { [b, a] }
}

/// Passes each row of a batch to the sink. `columns` are those of the left and of the right value.
fn emit<E>(batch: &RecordBatch, columns: [usize; 2], sink: JoinSink<'_, E>) -> Result<(), E> {
    let [left, right] = columns.map(|index| batch.column(index).as_binary::<i64>());
    left.iter().zip(right).try_for_each(|pair| sink(pair.into()))
}
