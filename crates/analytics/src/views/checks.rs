//! What must be found before a view is optimized, which turns the clock and the session's values into constants.

use datafusion::arrow::datatypes::{DataType, IntervalUnit};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, ScalarUDF, cast, lit};

use super::{functions, refused};
use crate::error::{Error, Result};
use crate::functions::columnar;
use crate::notes::Note;
use crate::session::Environment;
use crate::times::{DAY_MICROS, in_zone};
use crate::types::UTC;

/// Stands for [`Step::Recent`](super::Step::Recent), with the time and the offset as its arguments.
const IS_RECENT: &str = "is_recent";

fn other_use_of_clock() -> Error {
    refused(
        "the current time, except as `time > now() - INTERVAL '…'` without months, joined by AND in WHERE",
    )
}

pub(super) fn check_function(function: &ScalarUDF) -> Result<()> {
    match function.name() {
        "now" | "current_date" | "current_time" | IS_RECENT => Err(other_use_of_clock()),
        // A user's function is volatile, and can have the name of an internal one.
        name => match functions::find(name) {
            Some(listed) if listed.signature().volatility == function.signature().volatility => Ok(()),
            _ => Err(refused(format_args!("the function {name}"))),
        },
    }
}

fn interval_micros(interval: &Expr, environment: &Environment) -> Option<i64> {
    let value = match interval {
        Expr::Cast(cast) => return interval_micros(&cast.expr, environment),
        _ => interval.as_literal()?.cast_to(&DataType::Interval(IntervalUnit::MonthDayNano)).ok()?,
    };
    // A month before the clock can move backwards.
    match value {
        ScalarValue::IntervalMonthDayNano(Some(interval)) if interval.months == 0 => {
            if interval.days != 0 && environment.time_zone.has_transitions() {
                environment.notes.add(Note::DaysOfFixedLength);
            }
            i64::from(interval.days).checked_mul(DAY_MICROS)?.checked_add(interval.nanoseconds / 1000)
        }
        _ => None,
    }
}

/// By how many microseconds an expression is ahead of the clock.
fn clock_offset(bound: &Expr, environment: &Environment) -> Option<i64> {
    match bound {
        Expr::Alias(alias) => clock_offset(&alias.expr, environment),
        Expr::ScalarFunction(call) if call.name() == "now" => Some(0),
        // A local clock can move backwards.
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::Timestamp(_, zone) if zone.is_some() || environment.time_zone.is_utc()) => {
            clock_offset(&cast.expr, environment)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => {
            clock_offset(left, environment)?.checked_sub(interval_micros(right, environment)?)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) => {
            clock_offset(left, environment)?.checked_add(interval_micros(right, environment)?)
        }
        _ => None,
    }
}

fn mark_recent(condition: &Expr, environment: &Environment) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let (time, bound) = match op {
        Operator::Gt | Operator::GtEq => (left, right),
        Operator::Lt | Operator::LtEq => (right, left),
        _ => return None,
    };
    let offset = clock_offset(bound, environment)?
        .checked_sub(matches!(op, Operator::GtEq | Operator::LtEq).into())?;
    let marker = columnar(IS_RECENT, 2, |_| DataType::Boolean, |_| Err(other_use_of_clock().into()));
    Some(marker.call(vec![cast((**time).clone(), in_zone(UTC)), lit(offset)]))
}

/// Returns the time and the offset of a condition on the clock.
pub(super) fn as_recent(condition: &Expr) -> Option<(&Expr, i64)> {
    let Expr::ScalarFunction(call) = condition else { return None };
    match (call.name(), &call.args[..]) {
        (IS_RECENT, [time, Expr::Literal(ScalarValue::Int64(Some(offset)), _)]) => Some((time, *offset)),
        _ => None,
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

fn prepare_operator(mut plan: LogicalPlan, environment: &Environment) -> Result<LogicalPlan> {
    match &mut plan {
        LogicalPlan::Filter(filter) => {
            let conditions = split_conjunction(&filter.predicate).into_iter();
            let marked = conditions
                .map(|condition| mark_recent(condition, environment).unwrap_or_else(|| condition.clone()));
            filter.predicate = conjunction(marked).expect("there is a condition");
        }
        LogicalPlan::Limit(limit) if limit.skip.is_none() && !is_sorted(&limit.input) => {
            return Err(refused("LIMIT without ORDER BY"));
        }
        LogicalPlan::RecursiveQuery(_) => return Err(refused("WITH RECURSIVE")),
        _ => {}
    }
    plan.apply_expressions(|expression| {
        expression.apply(|part| {
            if let Expr::ScalarFunction(call) = part
                && as_recent(part).is_none()
            {
                check_function(&call.func)?;
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(plan)
}

/// Marks the conditions on the clock, and refuses what would not give the same rows each time.
pub(super) fn prepare(plan: LogicalPlan, environment: &Environment) -> Result<LogicalPlan> {
    Ok(plan
        .transform_up_with_subqueries(|plan| Ok(Transformed::yes(prepare_operator(plan, environment)?)))
        .data()?)
}
