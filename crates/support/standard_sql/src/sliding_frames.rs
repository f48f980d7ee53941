//! Aggregates of doubles over window frames that lose rows. DataFusion subtracts a row that leaves the frame, which
//! cannot undo the row's rounding or its NaN. Here the frame is a queue of two stacks, and states are only merged.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, WindowFunctionDefinition,
};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};

/// The beginnings of the names of the aggregates that DataFusion computes by subtraction.
const SUBTRACTING: [&str; 7] = ["sum", "avg", "stddev", "var", "covar", "corr", "regr_"];

/// Makes a window function that returns a double merge states instead of subtracting rows.
pub(crate) fn without_subtraction(call: &mut WindowFunction) {
    if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun
        && !call.params.distinct
        && SUBTRACTING.iter().any(|name| function.name().starts_with(name))
    {
        *function = Arc::new(AggregateUDF::new_from_impl(Merging(function.clone())));
    }
}

/// Hides a window function's order properties. DataFusion would reverse a list to save a sort, and would take a
/// running minimum for sorted although it starts with nulls.
pub(crate) fn without_order_shortcuts(call: &mut WindowFunction) {
    if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun
        && ["array_agg", "string_agg", "min", "max"].contains(&function.name())
    {
        *function = Arc::new(AggregateUDF::new_from_impl(Merging(function.clone())));
    }
}

/// An aggregate without the properties that the optimizer uses, and with a [`Frame`] in place of subtraction.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Merging(Arc<AggregateUDF>);

impl AggregateUDFImpl for Merging {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, kinds: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(kinds)
    }

    fn return_type(&self, kinds: &[DataType]) -> Result<DataType> {
        self.0.return_type(kinds)
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(call)
    }

    fn create_sliding_accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if !SUBTRACTING.iter().any(|name| self.name().starts_with(name)) {
            return self.0.create_sliding_accumulator(call);
        }

        let function = AggregateExprBuilder::new(self.0.clone(), call.exprs.to_vec());
        let function = function.schema(Arc::new(call.schema.clone())).alias(call.name).build()?;
        Ok(Box::new(Frame {
            older: Vec::new(),
            newer: Vec::new(),
            of_newer: function.create_accumulator()?,
            function,
        }))
    }
}

/// The rows of a sliding frame, as a queue of two stacks. Rows enter `newer`, and leave from `older`.
#[derive(Debug)]
struct Frame {
    function: AggregateFunctionExpr,
    /// For each older row, the state of that row together with the older rows after it. The oldest row is last.
    older: Vec<Vec<ScalarValue>>,
    /// The arguments of each newer row.
    newer: Vec<Vec<ScalarValue>>,
    /// The state of all newer rows together.
    of_newer: Box<dyn Accumulator>,
}

fn arrays(row: &[ScalarValue]) -> Result<Vec<ArrayRef>> {
    row.iter().map(ScalarValue::to_array).collect()
}

impl Frame {
    /// Returns the state of the whole frame.
    fn merged(&mut self) -> Result<Box<dyn Accumulator>> {
        let mut all = self.function.create_accumulator()?;
        for state in self.older.last().into_iter().chain([&self.of_newer.state()?]) {
            all.merge_batch(&arrays(state)?)?;
        }
        Ok(all)
    }
}

impl Accumulator for Frame {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        for row in 0..columns[0].len() {
            self.newer.push(
                columns
                    .iter()
                    .map(|column| ScalarValue::try_from_array(column, row))
                    .collect::<Result<_>>()?,
            );
        }
        self.of_newer.update_batch(columns)
    }

    fn retract_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        for _ in 0..columns[0].len() {
            // When no older row is left, all newer rows become older ones.
            if self.older.is_empty() {
                let mut suffix = self.function.create_accumulator()?;
                for row in self.newer.drain(..).rev() {
                    suffix.update_batch(&arrays(&row)?)?;
                    self.older.push(suffix.state()?);
                }
                self.of_newer = self.function.create_accumulator()?;
            }
            self.older.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.merged()?.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.merged()?.state()
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        datafusion::common::internal_err!("a frame has no partial states")
    }

    fn size(&self) -> usize {
        self.older.iter().chain(&self.newer).map(ScalarValue::size_of_vec).sum()
    }
}
