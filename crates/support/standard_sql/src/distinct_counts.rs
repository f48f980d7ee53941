//! Plans an aggregate with DISTINCT as two groupings: first by the keys and the distinct argument, then by the keys
//! alone. Groupings can spill, and the set of distinct values of one group cannot. DataFusion has the same rewrite,
//! but beside a plain `count` it applies that only to some types.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::functions_aggregate::expr_fn::sum;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, ident, lit, when};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

pub(crate) const NAME: &str = "distinct_counts";
/// The column of the first grouping that has the distinct argument.
const VALUE: &str = "__distinct";

#[derive(Debug)]
pub(crate) struct DistinctCounts;

/// Returns the calls of an aggregate and their distinct argument, if the aggregate can be split. All calls with
/// DISTINCT must have the same argument, and the other calls must be computable from partial results.
fn splittable(aggregate: &Aggregate) -> Option<(Vec<AggregateFunction>, Expr)> {
    let call = |call: &Expr| {
        if let Expr::AggregateFunction(call) = call.clone().unalias_nested().data { Some(call) } else { None }
    };
    let calls: Vec<_> = aggregate.aggr_expr.iter().map(call).collect::<Option<_>>()?;
    let [value] = &calls.iter().find(|call| call.params.distinct)?.params.args[..] else { return None };

    let fits = |AggregateFunction { func, params }: &AggregateFunction| {
        ["count", "sum", "min", "max"].contains(&func.name())
            && params.order_by.is_empty()
            && (!params.distinct || params.filter.is_none() && params.args == [value.clone()])
    };
    let has_count = calls.iter().any(|call| !call.params.distinct && call.func.name() == "count");
    let has_sets = matches!(aggregate.group_expr.first(), Some(Expr::GroupingSet(_)));
    (has_count && !has_sets && calls.iter().all(fits)).then(|| (calls.clone(), value.clone()))
}

/// Builds the two groupings, and a projection that restores the names and types of the aggregate's columns. `calls`
/// are the aggregate's calls, and `value` is the argument that those with DISTINCT share.
fn split(aggregate: &Aggregate, calls: Vec<AggregateFunction>, value: Expr) -> Result<LogicalPlan> {
    let key_name = |index: usize| format!("__key_{index}");
    let keys = Vec::from_iter((0..aggregate.group_expr.len()).map(|index| ident(key_name(index))));

    // `parts` are the calls of the first grouping, `totals` are those of the second, and `results` are the final
    // columns.
    let mut results = keys.clone();
    let mut parts = Vec::new();
    let mut totals = Vec::new();
    for (index, call) in calls.into_iter().enumerate() {
        let name = format!("__call_{index}");
        let total = ident(&name);
        if call.params.distinct {
            totals.push(call.func.call(vec![ident(VALUE)]).alias(name));
            results.push(total);
            continue;
        }

        // A count is the sum of partial counts. Without any input row that sum is null, and the count is 0.
        if call.func.name() == "count" {
            totals.push(sum(total.clone()).alias(&name));
            results.push(when(total.clone().is_null(), lit(0_i64)).otherwise(total)?);
        } else {
            totals.push(call.func.call(vec![total.clone()]).alias(&name));
            results.push(total);
        }
        parts.push(Expr::AggregateFunction(call).alias(name));
    }

    let groups = aggregate
        .group_expr
        .iter()
        .enumerate()
        .map(|(index, key)| key.clone().unalias().alias(key_name(index)));
    let first =
        Aggregate::try_new(aggregate.input.clone(), groups.chain([value.alias(VALUE)]).collect(), parts)?;
    let second = Aggregate::try_new(Arc::new(LogicalPlan::Aggregate(first)), keys, totals)?;

    let named = results.into_iter().zip(aggregate.schema.iter()).map(|(result, (table, field))| {
        Ok(result.cast_to(field.data_type(), &second.schema)?.alias_qualified(table.cloned(), field.name()))
    });
    let named = named.collect::<Result<_>>()?;
    crate::subqueries::project(LogicalPlan::Aggregate(second), named)
}

impl OptimizerRule for DistinctCounts {
    fn name(&self) -> &str {
        NAME
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match &plan {
            LogicalPlan::Aggregate(aggregate) if let Some((calls, value)) = splittable(aggregate) => {
                split(aggregate, calls, value).map(Transformed::yes)
            }
            _ => Ok(Transformed::no(plan)),
        }
    }
}
