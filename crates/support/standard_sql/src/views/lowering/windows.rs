//! Lowers window functions.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    self as logical, Expr, ExprSchemable, Operator, WindowFrameBound, WindowFrameUnits, binary_expr, cast,
    lit,
};

use super::aggregates::scalar_call;
use super::{Id, Lowering, sort_keys, without_alias};
use crate::error::Result;
use crate::views::{FrameBound, Step, Type, Window, WindowCall, refused};

/// Collects the values that calls read. Until they are columns, a call names each by its position here.
struct Arguments<'a> {
    values: Vec<Expr>,
    schema: &'a DFSchema,
}

fn integer(value: &ScalarValue) -> Option<i64> {
    if let ScalarValue::Int64(number) = value.cast_to(&DataType::Int64).ok()? { number } else { None }
}

fn constant(value: &Expr, function: &str) -> Result<i64> {
    let number = value.as_literal().and_then(integer).filter(|number| *number != i64::MIN);
    number.ok_or_else(|| refused(format_args!("{function} with a number that is not constant")))
}

pub(super) fn positive_constant(value: &Expr, function: &str) -> Result<i64> {
    match constant(value, function)? {
        number @ 1.. => Ok(number),
        _ => Err(refused(format_args!("{function} with a number below 1"))),
    }
}

impl Arguments<'_> {
    /// Adds a value, and returns its position.
    fn add(&mut self, value: Expr) -> usize {
        self.values.push(value);
        self.values.len() - 1
    }

    fn frame_bound(&mut self, bound: &WindowFrameBound, params: &WindowFunctionParams) -> Result<FrameBound> {
        let units = params.window_frame.units;
        let (distance, precedes) = match bound {
            _ if bound.is_unbounded() => return Ok(FrameBound::Unbounded),
            WindowFrameBound::CurrentRow if units == WindowFrameUnits::Rows => {
                return Ok(FrameBound::Rows(0));
            }
            WindowFrameBound::CurrentRow => return Ok(FrameBound::Groups(0)),
            WindowFrameBound::Preceding(distance) => (distance, true),
            WindowFrameBound::Following(distance) => (distance, false),
        };

        let count = || {
            let count = integer(distance).ok_or_else(|| refused("a frame of this size"))?;
            Result::Ok(if precedes { -count } else { count })
        };
        match (units, params.order_by.first()) {
            (WindowFrameUnits::Rows, _) => count().map(FrameBound::Rows),
            (WindowFrameUnits::Groups, _) => count().map(FrameBound::Groups),
            (WindowFrameUnits::Range, None) => Err(refused("RANGE without ORDER BY")),
            (WindowFrameUnits::Range, Some(key)) => {
                let operator = if precedes == key.asc { Operator::Minus } else { Operator::Plus };
                let moved = binary_expr(key.expr.clone(), operator, lit(distance.clone()));
                let checked = crate::arithmetic::rewrite(moved, self.schema)?.data;
                Ok(FrameBound::Value(self.add(cast(checked, key.expr.get_type(self.schema)?))))
            }
        }
    }

    fn frame(&mut self, params: &WindowFunctionParams) -> Result<[FrameBound; 2]> {
        let frame = &params.window_frame;
        Ok([self.frame_bound(&frame.start_bound, params)?, self.frame_bound(&frame.end_bound, params)?])
    }

    fn nth(&mut self, position: i64, params: &WindowFunctionParams) -> Result<WindowCall> {
        Ok(WindowCall::Nth { column: self.add(params.args[0].clone()), position, frame: self.frame(params)? })
    }

    /// Lowers one window function. `add` makes an argument a column of the window's input, and returns its position.
    fn call(&mut self, function: &WindowFunction) -> Result<WindowCall> {
        let params = &function.params;
        if params.null_treatment == Some(NullTreatment::IgnoreNulls) {
            return Err(refused("IGNORE NULLS"));
        }
        Ok(match (function.fun.name(), &params.args[..]) {
            ("rank", []) => WindowCall::Rank,
            ("dense_rank", []) => WindowCall::DenseRank,
            ("percent_rank", []) => WindowCall::PercentRank,
            ("cume_dist", []) => WindowCall::CumeDist,
            (name @ "ntile", [count]) => WindowCall::Ntile(positive_constant(count, name)?),
            (name @ ("lag" | "lead"), [value, rest @ ..]) => {
                let rows = rest.first().map_or(Ok(1), |rows| constant(rows, name))?;
                let default = cast(rest.get(1).cloned().unwrap_or_default(), value.get_type(self.schema)?);
                WindowCall::Shifted {
                    column: self.add(value.clone()),
                    rows: if name == "lag" { -rows } else { rows },
                    default: self.add(default),
                }
            }
            ("first_value", [_]) => self.nth(1, params)?,

            // The position -1 is the last row of the frame.
            ("last_value", [_]) => self.nth(-1, params)?,
            (name @ "nth_value", [_, position]) => self.nth(positive_constant(position, name)?, params)?,
            (name @ ("array_agg" | "string_agg"), _) => {
                return Err(refused(format_args!("{name} with OVER")));
            }
            (name, arguments) => {
                let (call, argument) =
                    scalar_call(name, arguments, params.distinct, params.filter.as_deref(), self.schema)?;
                WindowCall::Aggregate { column: self.add(argument), call, frame: self.frame(params)? }
            }
        })
    }
}

/// Replaces the positions of a call's arguments by their columns.
fn resolve(call: &mut WindowCall, columns: &[usize]) {
    let mut positions = Vec::new();
    match call {
        WindowCall::Shifted { column, default, .. } => positions.extend([column, default]),
        WindowCall::Nth { column, frame, .. } | WindowCall::Aggregate { column, frame, .. } => {
            positions.push(column);
            for bound in frame {
                if let FrameBound::Value(column) = bound {
                    positions.push(column);
                }
            }
        }
        _ => {}
    }
    for position in positions {
        *position = columns[*position];
    }
}

/// Each `row_number` gets an operator of its own, because a later condition may limit it.
fn can_share_operator(a: &WindowFunction, b: &WindowFunction) -> bool {
    a.params.partition_by == b.params.partition_by
        && a.params.order_by == b.params.order_by
        && [a, b].iter().all(|function| function.fun.name() != "row_number")
}

impl Lowering<'_> {
    /// Adds the operator for functions that share their partitions and order. The output starts with the columns of
    /// the input, and ends with the functions' results, which have the types `results`.
    fn window_calls(
        &mut self,
        input: Id,
        functions: &[&WindowFunction],
        results: Vec<Type>,
        schema: &DFSchema,
    ) -> Result<Id> {
        let WindowFunctionParams { partition_by, order_by, .. } = &functions[0].params;
        if functions[0].fun.name() == "row_number" {
            return self.top(input, partition_by, order_by, None, schema);
        }

        let keys = partition_by.iter().chain(order_by.iter().map(|key| &key.expr));
        let mut arguments = Arguments { values: keys.cloned().collect(), schema };
        let mut calls =
            functions.iter().map(|function| arguments.call(function)).collect::<Result<Vec<_>>>()?;

        let (input, columns) = self.extend(input, arguments.values.iter().collect(), schema)?;
        calls.iter_mut().for_each(|call| resolve(call, &columns));
        let (partition, rest) = columns.split_at(partition_by.len());
        let window =
            Window { partition: partition.to_vec(), order: sort_keys(rest.to_vec(), order_by), calls };
        Ok(self.add(Step::Window(window), vec![input], [self.types(input), results].concat()))
    }

    pub(super) fn window(&mut self, mut input: Id, window: &logical::Window) -> Result<Id> {
        let mut functions = Vec::new();
        for call in window.window_expr.iter().map(without_alias) {
            let Expr::WindowFunction(function) = call else { return Err(refused(call)) };
            functions.push(&**function);
        }

        let types = super::types_of(&window.schema)?;
        for group in functions.chunk_by(|a, b| can_share_operator(a, b)) {
            let width = self.width(input);
            let results = types[width..width + group.len()].to_vec();
            let computed = self.window_calls(input, group, results, window.input.schema())?;
            let end = self.width(computed);
            input = self.select(computed, (0..width).chain(end - group.len()..end));
        }
        Ok(input)
    }
}
