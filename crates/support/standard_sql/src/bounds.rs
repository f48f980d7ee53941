//! Derives from the conditions on a scan which values its columns can have.

use std::ops::RangeInclusive;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use formats::data::value::Value;

use crate::arithmetic::scale;
use crate::values::{Times, cast, values};
use crate::views::TypedColumn;

const UNBOUNDED: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// The conditions on a scan. A table may use them to read less. The query applies the conditions again, so a table may
/// return more rows.
pub struct Bounds<'a>(pub(crate) &'a [Expr]);

impl Bounds<'_> {
    /// Returns a range that holds every matching value of an integer column. For a timestamp column, the range is in
    /// milliseconds.
    pub fn range(&self, column: &str) -> RangeInclusive<i64> {
        self.0.iter().map(|condition| range(column, condition)).fold(UNBOUNDED, intersection)
    }

    /// Returns the only values of a column that can match, each once, if the conditions list them.
    pub fn values(&self, column: &str) -> Option<Vec<Value>> {
        let mut found =
            self.0.iter().filter_map(|condition| listed(column, condition)).min_by_key(Vec::len)?;
        found.retain(|value| !value.is_null());
        found.sort();
        found.dedup();
        Some(found)
    }

    /// Like [`Self::values`], but in the exact form that a view has for this column. The result includes null if IS
    /// NULL asks for it.
    pub fn typed_values(&self, column: &TypedColumn) -> Option<Vec<Value>> {
        let kind = column.kind.arrow();
        let lists = self.0.iter().filter_map(|condition| literals(&column.name, &kind, condition));

        let mut found = Vec::new();
        for literal in lists.min_by_key(Vec::len)? {
            // A value that the column cannot hold matches no row.
            let Ok(converted) = cast(&literal.to_array().ok()?, &kind) else { continue };
            found.extend(values(&converted, Times::Stored).ok()?);
        }

        found.sort();
        found.dedup();

        // The doubles 0 and -0 are equal, but a view stores them as different text.
        if let Some(Value::Double(zero)) = found.iter().find(|value| matches!(value, Value::Double(0.0))) {
            found.push(Value::Double(-zero));
        }
        Some(found)
    }
}

fn intersection(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

/// Returns the smallest range that covers both ranges.
fn hull(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().min(b.start())..=*a.end().max(b.end())
}

fn is_column(expression: &Expr, name: &str) -> bool {
    matches!(expression, Expr::Column(column) if column.name == name)
}

/// Whether an expression is the column `name`, or a cast of `rowtime` that keeps the instant and its precision.
fn is_same_value(expression: &Expr, name: &str) -> bool {
    use datafusion::arrow::datatypes::TimeUnit::{Microsecond, Nanosecond};
    match expression {
        Expr::Cast(cast)
            if let DataType::Timestamp(Microsecond | Nanosecond, zone) = cast.field.data_type() =>
        {
            name == "rowtime"
                && zone.as_deref().is_none_or(|zone| zone == crate::types::UTC)
                && is_column(&cast.expr, name)
        }
        _ => is_column(expression, name),
    }
}

fn constant(expression: &Expr) -> Option<Value> {
    values(&expression.as_literal().map(ScalarValue::to_array)?.ok()?, Times::Millis).ok()?.pop()
}

/// Returns the range to which a condition limits the column `name`.
fn range(name: &str, condition: &Expr) -> RangeInclusive<i64> {
    let compared = |operator: Option<Operator>, other: &Expr| {
        // `step` is what `<` takes off the bound. It is 0 for a timestamp: `constant` rounds a timestamp down to
        // milliseconds, so a time below the exact bound can still have the bound's millisecond.
        let (number, step) = match constant(other) {
            Some(Value::Integer(number)) => (number.into(), 1),
            Some(Value::Bigint(number)) => (number, 1),
            Some(Value::Timestamp(millis)) => (millis, 0),
            _ => return UNBOUNDED,
        };
        match operator {
            Some(Operator::Eq) => number..=number,
            Some(Operator::Lt) => i64::MIN..=number.saturating_sub(step),
            Some(Operator::LtEq) => i64::MIN..=number,
            Some(Operator::Gt) => number.saturating_add(1)..=i64::MAX,
            Some(Operator::GtEq) => number..=i64::MAX,
            _ => UNBOUNDED,
        }
    };

    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => intersection(range(name, left), range(name, right)),
            Operator::Or => hull(range(name, left), range(name, right)),

            // `is_same_value` also accepts a cast of `rowtime` that keeps the instant and its precision.
            _ if is_same_value(left, name) => compared(Some(*op), right),
            _ if is_same_value(right, name) => compared(op.swap(), left),
            _ => UNBOUNDED,
        },
        Expr::InList(list) if !list.negated && is_column(&list.expr, name) => {
            list.list.iter().map(|item| compared(Some(Operator::Eq), item)).reduce(hull).unwrap_or(UNBOUNDED)
        }
        _ => UNBOUNDED,
    }
}

/// Returns the values to which a condition limits the column `name`, if the condition lists them.
fn listed(name: &str, condition: &Expr) -> Option<Vec<Value>> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => listed(name, left).or_else(|| listed(name, right)),
            Operator::Or => Some([listed(name, left)?, listed(name, right)?].concat()),
            Operator::Eq if is_column(left, name) => Some(vec![constant(right)?]),
            Operator::Eq if is_column(right, name) => Some(vec![constant(left)?]),
            _ => None,
        },
        Expr::InList(list) if !list.negated && is_column(&list.expr, name) => {
            list.list.iter().map(constant).collect()
        }
        _ => None,
    }
}

/// Whether a cast gives different values different results, and can be undone.
fn is_reversible(from: &DataType, to: &DataType) -> bool {
    use datafusion::arrow::datatypes::TimeUnit::{Microsecond, Nanosecond};
    let is_exact = |kind: &DataType| kind.is_integer() || kind.is_decimal();
    let is_in_utc = |kind: &DataType| match kind {
        DataType::Timestamp(_, zone) => zone.as_deref().is_none_or(|zone| zone == crate::types::UTC),
        _ => *kind == DataType::Date32,
    };
    match to {
        DataType::Timestamp(Microsecond | Nanosecond, _) => is_in_utc(from) && is_in_utc(to),
        DataType::Float64 => from.is_floating(),
        _ if to.is_string() => from.is_string(),
        _ => is_exact(from) && is_exact(to) && scale(from) <= scale(to),
    }
}

/// Returns the literals to which a condition limits the column `name` of the type `kind`. The literals may still have
/// another type.
fn literals(name: &str, kind: &DataType, condition: &Expr) -> Option<Vec<ScalarValue>> {
    let is_the_column = |value: &Expr| match value {
        Expr::Cast(cast) => is_column(&cast.expr, name) && is_reversible(kind, cast.field.data_type()),
        _ => is_column(value, name),
    };
    let literal = |value: &Expr| value.as_literal().cloned();
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => literals(name, kind, left).or_else(|| literals(name, kind, right)),
            Operator::Or => Some([literals(name, kind, left)?, literals(name, kind, right)?].concat()),
            Operator::Eq if is_the_column(left) => Some(vec![literal(right)?]),
            Operator::Eq if is_the_column(right) => Some(vec![literal(left)?]),
            _ => None,
        },
        Expr::InList(list) if !list.negated && is_the_column(&list.expr) => {
            list.list.iter().map(literal).collect()
        }
        Expr::IsNull(value) if is_the_column(value) => Some(vec![ScalarValue::Null]),
        Expr::Not(value) if is_column(value, name) => Some(vec![false.into()]),
        _ => is_column(condition, name).then(|| vec![true.into()]),
    }
}
