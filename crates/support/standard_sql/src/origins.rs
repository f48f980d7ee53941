//! Where a column of an operator comes from.

use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, TableScan};

pub(crate) enum Origin<'a> {
    Scan(&'a TableScan),
    /// The column is the one at this position of each input.
    Inputs(usize),
    /// The column is computed from the inputs, by this expression if one is known.
    Computed(Option<Box<Expr>>),
}

/// Returns where the column at `index` of an operator comes from, one level down.
pub(crate) fn origin(plan: &LogicalPlan, index: usize) -> Origin<'_> {
    let computed = |value: Option<&Expr>| Origin::Computed(value.cloned().map(Box::new));
    match plan {
        LogicalPlan::TableScan(scan) => Origin::Scan(scan),
        LogicalPlan::Projection(projection) => computed(projection.expr.get(index)),
        LogicalPlan::Distinct(Distinct::On(distinct)) => computed(distinct.select_expr.get(index)),
        LogicalPlan::Aggregate(aggregate) => {
            computed(aggregate.group_expr.iter().chain(&aggregate.aggr_expr).nth(index))
        }
        LogicalPlan::Window(window)
            if let Some(call) = index.checked_sub(window.input.schema().fields().len()) =>
        {
            computed(window.window_expr.get(call))
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => Origin::Inputs(index),
        LogicalPlan::Unnest(unnest) => Origin::Inputs(unnest.dependency_indices[index]),
        _ => computed(Some(&Expr::from(plan.schema().qualified_field(index)))),
    }
}
