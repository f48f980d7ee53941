//! Replaces the comparisons with the current time by markers, which the optimizer can move and the lowering turns into operators.

use std::cell::RefCell;

use datafusion::arrow::datatypes::{DataType, Field, IntervalMonthDayNano, IntervalUnit, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Between, BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, cast, ident, lit,
};
use datafusion::optimizer::simplify_expressions::{ExprSimplifier, SimplifyContext};

use super::expression::Term;
use super::{Clock, Expression, Type, interval_parts, refused};
use crate::arithmetic::{folded, rewrite_expressions};
use crate::error::{Error, Result};
use crate::functions::columnar;
use crate::notes::Note;
use crate::session::Environment;
use crate::time_windows::fixed_length;
use crate::times::in_zone;
use crate::types::UTC;

/// The marker for a [`Step::Recent`](super::Step::Recent), with the time and the offset as its arguments.
pub(super) const IS_RECENT: &str = "is_recent";
/// The marker for a [`Clock`], with the compared value and the clock's index as its arguments.
pub(super) const COMPARISON: &str = "is_after_clock";

/// Returns the error for a use of the current time that no marker covers.
pub(super) fn other_use() -> Error {
    refused("the current time, except in a comparison with a value of the row")
}

/// Whether an expression is itself a call that returns the current time.
pub(super) fn is_reading(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if matches!(call.name(), "now" | "current_date"))
}

fn reads_clock(value: &Expr) -> bool {
    value.exists(|part| Ok(is_reading(part))).expect("the test cannot fail")
}

/// Whether an expression depends on the clock and on no column.
fn is_bound(value: &Expr) -> bool {
    reads_clock(value) && !value.any_column_refs() && !value.contains_outer()
}

/// Returns a call that stands for a condition. The call is never evaluated.
fn marker(name: &str, arguments: Vec<Expr>) -> Expr {
    columnar(name, 2, |_| DataType::Boolean, |_| Err(other_use().into())).call(arguments)
}

fn interval_micros(interval: &Expr, environment: &Environment) -> Option<i64> {
    let value = match interval {
        Expr::Cast(cast) => return interval_micros(&cast.expr, environment),
        _ => interval.as_literal()?.cast_to(&DataType::Interval(IntervalUnit::MonthDayNano)).ok()?,
    };

    // Months are refused, because a bound that is a month before the clock can move backwards.
    let micros = fixed_length(&value)?;
    let has_days = matches!(value, ScalarValue::IntervalMonthDayNano(Some(interval)) if interval.days != 0);
    if has_days && environment.time_zone.has_transitions() {
        environment.notes.add(Note::DaysOfFixedLength);
    }
    Some(micros)
}

/// Returns by how many microseconds an expression is ahead of the clock, if that distance is constant.
fn clock_offset(bound: &Expr, environment: &Environment) -> Option<i64> {
    match bound {
        Expr::Alias(alias) => clock_offset(&alias.expr, environment),
        Expr::ScalarFunction(call) if call.name() == "now" => Some(0),
        // A cast to local time counts only in UTC, because a local clock can move backwards.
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

/// Returns the marker for a condition such as `time > now() - interval`, or `None` for any other condition.
fn mark_recent(condition: &Expr, environment: &Environment) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let (time, bound) = match op {
        Operator::Gt | Operator::GtEq => (left, right),
        Operator::Lt | Operator::LtEq => (right, left),
        _ => return None,
    };
    if reads_clock(time) {
        return None;
    }

    // The marker means "after", so a bound that includes equal times moves back by one microsecond.
    let offset = clock_offset(bound, environment)?
        .checked_sub(matches!(op, Operator::GtEq | Operator::LtEq).into())?;
    Some(marker(IS_RECENT, vec![cast((**time).clone(), in_zone(UTC)), lit(offset)]))
}

/// Returns the time and the offset, if a condition is the marker [`IS_RECENT`].
pub(super) fn as_recent(condition: &Expr) -> Option<(&Expr, i64)> {
    let Expr::ScalarFunction(call) = condition else { return None };
    match (call.name(), &call.args[..]) {
        (IS_RECENT, [time, Expr::Literal(ScalarValue::Int64(Some(offset)), _)]) => Some((time, *offset)),
        _ => None,
    }
}

/// Returns a value as a constant that can be added to the clock. A comparison of intervals takes a month for 30 days,
/// and a day for 24 hours, so the constant has only that fixed length.
fn distance(value: &Expr) -> Option<Expr> {
    let constant = folded(value.clone()).ok()?;
    let ScalarValue::IntervalMonthDayNano(Some(parts)) = constant.as_literal()? else {
        return Some(constant);
    };
    let days = parts.months.checked_mul(30)?.checked_add(parts.days)?;
    let micros = fixed_length(&ScalarValue::new_interval_mdn(0, days, parts.nanoseconds))?;
    Some(lit(ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(
        0,
        0,
        micros.checked_mul(1000)?,
    )))))
}

/// Rewrites `now() - time < distance` to `time > now() - distance`, and likewise `time - now()`.
fn solved_for_time(difference: &Expr, operator: Operator, other: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) = difference else { return None };
    // Only times are rearranged. For doubles, the rearranged sum would be rounded in another way.
    if ![left, right].iter().all(|side| side.get_type(schema).is_ok_and(|kind| kind.is_temporal())) {
        return None;
    }

    let [left, right] = [left, right].map(|side| (**side).clone());
    if is_bound(&left) && right.any_column_refs() {
        return Some(binary_expr(right, operator.swap()?, left - distance(other)?));
    }
    (is_bound(&right) && left.any_column_refs()).then_some(binary_expr(
        left,
        operator,
        right + distance(other)?,
    ))
}

fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

/// Rewrites a condition on the clock to one or two comparisons that have the clock on only one side.
fn normalized(condition: &Expr, schema: &DFSchema) -> Option<Expr> {
    match condition {
        Expr::Between(Between { expr, negated, low, high }) if reads_clock(condition) => {
            let [lower, upper] = [(Operator::GtEq, low), (Operator::LtEq, high)].map(|(operator, bound)| {
                let half = binary_expr((**expr).clone(), operator, (**bound).clone());
                normalized(&half, schema).unwrap_or(half)
            });
            Some(if *negated { !lower.and(upper) } else { lower.and(upper) })
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            solved_for_time(left, *op, right, schema)
                .or_else(|| solved_for_time(right, op.swap()?, left, schema))
        }
        _ => None,
    }
}

/// Marks the lower bounds on times in WHERE, in a plan as it was written. A row that has fallen below such a bound
/// need not be kept.
pub(super) fn mark_lower_bounds(plan: LogicalPlan, environment: &Environment) -> Result<LogicalPlan> {
    let plan = rewrite_expressions(plan, &|part, schema| {
        Ok(normalized(&part, schema).map_or_else(|| Transformed::no(part), Transformed::yes))
    })?;

    let marked = plan.transform_up_with_subqueries(|mut plan| {
        if let LogicalPlan::Filter(filter) = &mut plan {
            let conditions = split_conjunction(&filter.predicate).into_iter();
            let marked = conditions
                .map(|condition| mark_recent(condition, environment).unwrap_or_else(|| condition.clone()));
            filter.predicate = conjunction(marked).expect("there is a condition");
        }
        Ok(Transformed::yes(plan))
    });
    Ok(marked.data()?)
}

fn has_months(step: &Expression) -> bool {
    step.as_literal().is_none_or(|(_, value)| interval_parts(&value).is_some_and(|[months, ..]| months != 0))
}

/// Whether a later clock never gives a lesser bound. A bound that is a month before the clock can move backwards, and
/// so can a local time.
fn only_rises(bound: &Expression) -> bool {
    let (term, operands) = bound.split();
    match (term, &operands[..]) {
        (Term::Column(_), _) => true,
        (Term::Cast(Type::Timestamp(..) | Type::Date), [time]) => only_rises(time),
        (Term::Binary(name), [time, step]) if name == "+" || name == "-" => {
            !has_months(step) && only_rises(time)
        }
        (Term::Function(name), [_, time]) if name == "date_trunc" => only_rises(time),
        _ => false,
    }
}

/// Converts a bound to a stored expression whose only column is the clock.
fn lowered(bound: &Expr) -> Result<Expression> {
    const NAME: &str = "clock";
    let schema = DFSchema::try_from(Schema::new(vec![Field::new(NAME, in_zone(UTC), true)]))?;
    let of_column = bound.clone().transform_up(|part| {
        if !is_reading(&part) {
            return Ok(Transformed::no(part));
        }
        Ok(Transformed::yes(cast(ident(NAME), part.get_type(&schema)?)))
    });
    let context = SimplifyContext::builder().with_schema(schema.clone().into()).build();
    Expression::of(&ExprSimplifier::new(context).simplify(of_column.data()?)?, &schema)
}

/// Rewrites a comparison of a value with the clock to [`COMPARISON`] markers, and adds what those stand for to
/// `clocks`.
fn mark_comparison(condition: &Expr, clocks: &mut Vec<Clock>) -> Result<Option<Expr>> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return Ok(None) };
    let (value, operator, bound) = match op.swap() {
        Some(_) if is_comparison(*op) && is_bound(right) && !reads_clock(left) => (left, *op, right),
        Some(swapped) if is_comparison(*op) && is_bound(left) && !reads_clock(right) => {
            (right, swapped, left)
        }
        _ => return Ok(None),
    };

    let bound = lowered(bound)?;
    let mut is_after = |includes_equal: bool| {
        let clock = Clock { column: 0, bound: bound.clone(), includes_equal, only_rises: only_rises(&bound) };
        let index = clocks.iter().position(|known| *known == clock).unwrap_or_else(|| {
            clocks.push(clock);
            clocks.len() - 1
        });
        marker(COMPARISON, vec![(**value).clone(), lit(index as i64)])
    };

    Ok(Some(match operator {
        Operator::Gt => is_after(false),
        Operator::GtEq => is_after(true),
        Operator::Lt => !is_after(true),
        Operator::LtEq => !is_after(false),
        Operator::Eq => is_after(true).and(!is_after(false)),
        _ => is_after(false).or(!is_after(true)),
    }))
}

/// Marks all comparisons with the clock, and returns the plan with what its markers stand for. The plan must be
/// analyzed, so that both sides of a comparison have one type.
pub(super) fn mark_comparisons(plan: LogicalPlan) -> Result<(LogicalPlan, Vec<Clock>)> {
    let clocks = RefCell::new(Vec::new());
    let marked = rewrite_expressions(plan, &|part, _| {
        let marker = mark_comparison(&part, &mut clocks.borrow_mut())?;
        Ok(marker.map_or_else(|| Transformed::no(part), Transformed::yes))
    })?;

    // Any use of the clock that is left cannot be maintained.
    marked.apply_with_subqueries(|plan| {
        plan.apply_expressions(|value| {
            if reads_clock(value) { Err(other_use().into()) } else { Ok(TreeNodeRecursion::Continue) }
        })
    })?;
    Ok((marked, clocks.into_inner()))
}
