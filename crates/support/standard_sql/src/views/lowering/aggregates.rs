//! Lowers GROUP BY, DISTINCT and DISTINCT ON.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::functions::core::expr_fn::named_struct;
use datafusion::logical_expr::expr::{AggregateFunction, AggregateFunctionParams, Sort};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{self as logical, Expr, ExprSchemable, lit, when};

use super::windows::positive_constant;
use super::{Id, Lowering, sort_keys, types_of, without_alias};
use crate::arithmetic::{AVERAGED, WIDEN};
use crate::error::Result;
use crate::views::{Aggregate, Call, List, Step, refused};

/// Lowers an aggregate that keeps no list. Returns the call and its argument, which is null for the rows that FILTER
/// excludes.
pub(super) fn scalar_call(
    name: &str,
    arguments: &[Expr],
    is_distinct: bool,
    filter: Option<&Expr>,
    schema: &DFSchema,
) -> Result<(Call, Expr)> {
    let function = match (name, arguments) {
        ("count", [_]) => Aggregate::Count,
        ("sum" | "avg", [argument]) if !argument.get_type(schema)?.is_numeric() => {
            return Err(refused(format_args!("{name} of intervals, instead of their EXTRACT(EPOCH …)")));
        }
        ("sum", [_]) => Aggregate::Sum,
        ("avg", [_]) => Aggregate::Average,
        ("min" | "bool_and", [_]) => Aggregate::Min,
        ("max" | "bool_or", [_]) => Aggregate::Max,
        ("var" | "var_pop", [_]) => Aggregate::Variance { is_sample: name == "var" },
        ("stddev" | "stddev_pop", [_]) => Aggregate::Deviation { is_sample: name == "stddev" },
        _ => return Err(refused(format_args!("the aggregate {name}"))),
    };
    let is_distinct = is_distinct && !matches!(function, Aggregate::Min | Aggregate::Max);
    Ok((Call { function, is_distinct }, filtered(arguments[0].clone(), filter.cloned())?))
}

fn filtered(argument: Expr, filter: Option<Expr>) -> Result<Expr> {
    Ok(match filter {
        Some(condition) => when(condition, argument).end()?,
        None => argument,
    })
}

/// Lowers an aggregate that keeps a list of its items. Returns the call and its argument: a struct of the item and the
/// keys of its order.
fn list_call(
    params: &AggregateFunctionParams,
    separator: Option<&Expr>,
    only_item: Option<usize>,
) -> Result<(Call, Expr)> {
    let item = &params.args[0];
    let separator = separator.map(|separator| {
        let constant =
            separator.as_literal().ok_or_else(|| refused("string_agg with a separator that varies"));
        constant.map(|text| text.try_as_str().flatten().unwrap_or_default().to_owned())
    });

    let skips_nulls =
        separator.is_some() || params.null_treatment == Some(logical::expr::NullTreatment::IgnoreNulls);
    let conditions =
        params.filter.as_deref().cloned().into_iter().chain(skips_nulls.then(|| item.clone().is_not_null()));

    let fields = [item].into_iter().chain(params.order_by.iter().map(|key| &key.expr)).enumerate();
    let packed =
        named_struct(fields.flat_map(|(index, field)| [lit(index.to_string()), field.clone()]).collect());
    let list = List { order: sort_keys(1.., &params.order_by), separator: separator.transpose()?, only_item };
    let call = Call { function: Aggregate::List(list), is_distinct: params.distinct };
    Ok((call, filtered(packed, conjunction(conditions))?))
}

fn aggregate_call(call: &AggregateFunction, schema: &DFSchema) -> Result<(Call, Expr)> {
    let params = &call.params;
    let name = match (call.func.name(), &params.args[..]) {
        ("array_agg", [_]) => return list_call(params, None, None),
        ("string_agg", [_, separator]) => return list_call(params, Some(separator), None),
        // Without an order, `first_value` takes the only row of a scalar subquery, which `min` does too.
        ("first_value", _) if params.order_by.is_empty() => "min",
        ("first_value", [_]) => return list_call(params, None, Some(0)),
        ("last_value", [_]) if !params.order_by.is_empty() => {
            let order_by = params.order_by.iter().map(Sort::reverse).collect();
            return list_call(&AggregateFunctionParams { order_by, ..params.clone() }, None, Some(0));
        }
        // DataFusion plans `(array_agg(…))[position]` as `nth_value`.
        ("nth_value", [_, position]) => {
            let position = positive_constant(position, "a subscript of array_agg")?;
            return list_call(params, None, Some(position as usize - 1));
        }
        (name, _) => name,
    };

    let arguments = match (name, &params.args[..]) {
        ("sum" | "avg", [argument]) => without_widening(argument, schema)?,
        (_, arguments) => arguments,
    };
    scalar_call(name, arguments, params.distinct, params.filter.as_deref(), schema)
}

/// Removes the conversion of a bigint to a decimal, which the planner adds so that a sum cannot overflow. A view's sum
/// becomes a decimal only when it must.
fn without_widening<'a>(argument: &'a Expr, schema: &DFSchema) -> Result<&'a [Expr]> {
    if let Expr::ScalarFunction(conversion) = argument
        && [WIDEN, AVERAGED].contains(&conversion.name())
        && conversion.args[0].get_type(schema)? == DataType::Int64
    {
        return Ok(&conversion.args);
    }
    Ok(std::slice::from_ref(argument))
}

impl Lowering<'_> {
    /// Adds the operators for an aggregate over the operator `input`, and returns the last one. A projection first
    /// computes the group keys, followed by one argument for each call.
    pub(super) fn aggregate(&mut self, input: Id, aggregate: &logical::Aggregate) -> Result<Id> {
        let schema = aggregate.input.schema();
        let mut functions = Vec::new();
        for call in aggregate.aggr_expr.iter().map(without_alias) {
            let Expr::AggregateFunction(call) = call else { return Err(refused(call)) };
            functions.push(call);
        }

        let mut columns = aggregate.group_expr.clone();
        // DataFusion plans DISTINCT ON as `first_value` of each column. The values must come from one row, so this
        // keeps the first row of each group.
        if let Some(order) = functions.first().map(|call| &call.params.order_by)
            && !columns.is_empty()
            && functions.iter().all(|AggregateFunction { func, params }| {
                func.name() == "first_value"
                    && params.order_by == *order
                    && params.filter.is_none()
                    && params.null_treatment.is_none()
            })
        {
            let top = self.top(input, &columns, order, Some(1), schema)?;
            columns.extend(functions.iter().map(|call| call.params.args[0].clone()));
            return self.project(top, &columns, schema);
        }

        let mut calls = Vec::new();
        for function in functions {
            let (call, argument) = aggregate_call(function, schema)?;
            calls.push(call);
            columns.push(argument);
        }
        let arguments = self.project(input, &columns, schema)?;
        Ok(self.add(Step::Aggregate(calls), vec![arguments], types_of(&aggregate.schema)?))
    }
}
