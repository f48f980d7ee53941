//! A hash aggregate of the caller's function. When its memory is full, the states go to a stable sort. DataFusion's
//! own spilling would merge the states in any order, and functions such as LATEST_BY_OFFSET depend on that order.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray, LargeBinaryBuilder, RecordBatch};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err};
use datafusion::execution::TaskContext;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use formats::data::value::Value;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::mpsc;

use super::input::{KEY, Pending, VALUE, batch_bytes, column, source};
use super::{Operators, Output, Sort};
use crate::stream_operator::Batches;

const BATCH_ROWS: usize = 512;

/// Folds the values of a key into a state, in the order of their arrival.
pub trait AggregateFunction: Send + Sync {
    /// Adds a value to a state, which starts empty. Returns by how many bytes the state has grown.
    ///
    /// # Errors
    /// Any error, which then fails the query.
    fn add(&self, state: &mut Box<[Value]>, value: &[u8]) -> crate::Result<isize>;

    /// Appends a state to `out`.
    fn save(&self, state: &[Value], out: &mut Vec<u8>);
}

/// The groups of one thread.
pub struct Aggregate {
    operators: Operators,
    function: Arc<dyn AggregateFunction>,
    memory: usize,
    pending: Pending,
    running: Option<Running>,
    states: Sort,
}

/// A plan that waits for more input.
struct Running {
    input: mpsc::UnboundedSender<Result<RecordBatch>>,
    output: Batches,
    context: Arc<TaskContext>,
}

impl Aggregate {
    /// Returns an aggregate that spills beyond `memory`.
    pub fn new(operators: &Operators, function: Arc<dyn AggregateFunction>, memory: usize) -> Self {
        let part_memory = memory / 3 * 2;
        Self {
            operators: operators.clone(),
            function,
            memory: part_memory,
            pending: Pending::default(),
            running: None,
            states: Sort::new(operators, part_memory),
        }
    }

    /// Adds an entry.
    ///
    /// # Errors
    /// The function has failed, or the states cannot spill.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> crate::Result<()> {
        self.pending.push(key, value);
        let is_full = self.pending.rows() == BATCH_ROWS || self.pending.bytes >= batch_bytes(self.memory);
        if is_full { self.flush() } else { Ok(()) }
    }

    /// Passes the entries so far to the function.
    ///
    /// # Errors
    /// As for [`Self::push`].
    pub fn flush(&mut self) -> crate::Result<()> {
        if self.pending.rows() == 0 {
            return Ok(());
        }

        let mut running = self.running.take().map_or_else(|| self.start(), Ok)?;
        running.input.send(Ok(self.pending.take())).expect("the plan has not ended");
        // One poll makes the plan consume the batch. The plan then waits for more input.
        let early = running.output.next().now_or_never().flatten().transpose()?;
        assert!(early.is_none(), "a hash aggregate returns rows only after its input");

        if running.context.memory_pool().reserved() > self.memory {
            return self.save(running);
        }
        self.running = Some(running);
        Ok(())
    }

    /// Returns the saved states. A key can have several, which the caller merges.
    ///
    /// # Errors
    /// As for [`Self::push`].
    pub fn finish(mut self) -> crate::Result<Sort> {
        self.flush()?;
        self.running.take().map_or(Ok(()), |running| self.save(running))?;
        Ok(self.states)
    }

    /// Starts a plan that groups the entries which are sent to it.
    fn start(&self) -> crate::Result<Running> {
        let (input, mut batches) = mpsc::unbounded_channel();
        let entries = source(stream::poll_fn(move |context| batches.poll_recv(context)).boxed())?;

        let adapter = AggregateUDF::new_from_impl(Adapter(
            self.function.clone(),
            Signature::any(1, Volatility::Volatile),
        ));
        let schema = entries.schema();
        let groups = PhysicalGroupBy::new_single(vec![(column(KEY), "key".to_owned())]);
        let call = AggregateExprBuilder::new(Arc::new(adapter), vec![column(VALUE)])
            .schema(schema.clone())
            .alias("value")
            .build()?;
        let plan = AggregateExec::try_new(
            AggregateMode::Single,
            groups,
            vec![Arc::new(call)],
            vec![None],
            entries,
            schema,
        )?;

        // The plan gets no memory limit, because it must not spill by itself. `flush` watches its size instead.
        let context = self.operators.context(usize::MAX, 8192);
        Ok(Running { input, output: plan.execute(0, context.clone())?.boxed(), context })
    }

    /// Ends the input of a plan, and moves all of its states into the sort.
    fn save(&mut self, Running { input, output, .. }: Running) -> crate::Result<()> {
        drop(input);
        let mut output = Output::new(&self.operators, output)?;
        while let Some((key, state)) = output.next_entry()? {
            self.states.push(key, state)?;
        }
        Ok(())
    }
}

/// Presents the caller's function to DataFusion as an aggregate function.
struct Adapter(Arc<dyn AggregateFunction>, Signature);

impl fmt::Debug for Adapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for Adapter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Adapter {}

impl Hash for Adapter {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

impl AggregateUDFImpl for Adapter {
    fn name(&self) -> &str {
        "aggregate"
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::LargeBinary)
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        internal_err!("the plan groups by a key")
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(States { function: self.0.clone(), all: Vec::new(), bytes: 0 }))
    }
}

/// The state of each group, by the number that DataFusion gives the group.
struct States {
    function: Arc<dyn AggregateFunction>,
    all: Vec<Box<[Value]>>,
    bytes: usize,
}

fn single_stage<T>() -> Result<T> {
    internal_err!("the plan has one stage, which does not spill")
}

impl GroupsAccumulator for States {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        _: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.all.resize_with(count, Box::default);
        for (value, group) in values[0].as_binary::<i64>().iter().zip(groups) {
            let growth = self.function.add(&mut self.all[*group], value.unwrap_or_default())?;
            self.bytes = self.bytes.saturating_add_signed(growth);
        }
        Ok(())
    }

    fn evaluate(&mut self, groups: EmitTo) -> Result<ArrayRef> {
        let mut saved = LargeBinaryBuilder::new();
        let mut bytes = Vec::new();
        for state in groups.take_needed(&mut self.all) {
            bytes.clear();
            self.function.save(&state, &mut bytes);
            saved.append_value(&bytes);
        }
        Ok(Arc::new(saved.finish()))
    }

    fn state(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        single_stage()
    }

    fn merge_batch(&mut self, _: &[ArrayRef], _: &[usize], _: usize) -> Result<()> {
        single_stage()
    }

    fn convert_to_state(&self, _: &[ArrayRef], _: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        single_stage()
    }

    fn size(&self) -> usize {
        self.bytes + size_of_val(&*self.all)
    }
}
