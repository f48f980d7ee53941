//! Derives from the conditions on a scan which values its columns can have.

use std::ops::RangeInclusive;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use formats::data::value::Value;

use crate::values::{Times, values};

const UNBOUNDED: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// The conditions on a scan. They only save work: the query applies them again.
pub struct Bounds<'a>(pub(crate) &'a [Expr]);

impl Bounds<'_> {
    /// A range with every matching value of an integer column, or with the milliseconds of a timestamp column.
    pub fn range(&self, column: &str) -> RangeInclusive<i64> {
        self.0.iter().map(|condition| range(column, condition)).fold(UNBOUNDED, intersection)
    }

    /// The only values of a column that can match, each once, if the conditions list them.
    pub fn values(&self, column: &str) -> Option<Vec<Value>> {
        let mut found =
            self.0.iter().filter_map(|condition| listed(column, condition)).min_by_key(Vec::len)?;
        found.retain(|value| !value.is_null());
        found.sort();
        found.dedup();
        Some(found)
    }
}

fn intersection(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

fn hull(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().min(b.start())..=*a.end().max(b.end())
}

fn is_column(expression: &Expr, name: &str) -> bool {
    matches!(expression, Expr::Column(column) if column.name == name)
}

/// Whether it is the column, or the same instant with at least its precision.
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

fn range(name: &str, condition: &Expr) -> RangeInclusive<i64> {
    let compared = |operator: Option<Operator>, other: &Expr| {
        // A timestamp was rounded down to milliseconds.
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
