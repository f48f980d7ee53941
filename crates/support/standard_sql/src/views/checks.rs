//! Refuses what would not give the same rows each time. The checks run before the optimizer turns the session's values
//! into constants.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF};

use super::{clock, functions, refused};
use crate::error::Result;

/// Fails unless a stored plan may call this function.
pub(super) fn check_function(function: &ScalarUDF) -> Result<()> {
    match function.name() {
        "now" | "current_date" | "current_time" | clock::IS_RECENT | clock::COMPARISON => {
            Err(clock::other_use())
        }
        // A user's function can have the name of an internal one. The volatility tells them apart, because a user's
        // function is volatile.
        name => match functions::find(name) {
            Some(listed) if listed.signature().volatility == function.signature().volatility => Ok(()),
            _ => Err(refused(format_args!("the function {name}"))),
        },
    }
}

fn is_sorted(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Sort(_) => true,
        LogicalPlan::Distinct(datafusion::logical_expr::Distinct::On(distinct)) => {
            distinct.sort_expr.is_some()
        }
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) => is_sorted(plan.inputs()[0]),
        _ => false,
    }
}

fn check_operator(plan: &LogicalPlan) -> datafusion::common::Result<TreeNodeRecursion> {
    match plan {
        LogicalPlan::Limit(limit) if limit.skip.is_none() && !is_sorted(&limit.input) => {
            return Err(refused("LIMIT without ORDER BY").into());
        }
        LogicalPlan::RecursiveQuery(_) => return Err(refused("WITH RECURSIVE").into()),
        _ => {}
    }

    plan.apply_expressions(|expression| {
        expression.apply(|part| {
            if let Expr::ScalarFunction(call) = part
                && !clock::is_reading(part)
            {
                check_function(&call.func)?;
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })
}

/// Checks a plan as it was written, before any rule has run. [`clock`] checks the uses of the current time.
pub(super) fn check(plan: &LogicalPlan) -> Result<()> {
    plan.apply_with_subqueries(check_operator)?;
    Ok(())
}
