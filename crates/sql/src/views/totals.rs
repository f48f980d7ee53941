//! The arithmetic of aggregates, which is exact so that a retracted value leaves no trace.

use std::collections::BTreeMap;

use num_bigint::BigInt;
use standard_sql::views::{Aggregate, Type};

use super::state::plus;
use crate::aggregates::{Aggregate as _, Exact};
use crate::data::decimal::Decimal;
use crate::data::value::Value;
use crate::error::Result;

pub(super) const OUT_OF_RANGE: &str = "a sum or an average is out of range";

/// The state of one call in one group.
#[derive(Clone, Default)]
pub(super) struct Total {
    /// The number of arguments that are not null.
    pub(super) count: i64,
    pub(super) value: Value,
}

/// Gives equal values equal bytes, so that a group is retracted as it was emitted.
pub(super) fn canonical(value: &Value) -> Value {
    match value {
        Value::Double(number) => Value::Double(if number.is_nan() { f64::NAN } else { number + 0.0 }),
        Value::Array(items) => Value::Array(items.iter().map(canonical).collect()),
        Value::Struct(fields) => Value::Struct(fields.iter().map(canonical).collect()),
        Value::Map(entries) => {
            let sorted: BTreeMap<_, _> =
                entries.iter().map(|(key, item)| (canonical(key), canonical(item))).collect();
            Value::Map(sorted.into_iter().collect())
        }
        other => other.clone(),
    }
}

fn add_to_sum(sum: Value, value: &Value, count: i64) -> Value {
    match (&sum, value) {
        (_, Value::Double(_)) => Exact::Sum.changed(sum, std::slice::from_ref(value), count),
        (Value::Null | Value::Bigint(_), Value::Bigint(number))
            if let Some(sum) =
                number.checked_mul(count).and_then(|term| term.checked_add(sum.as_i64().unwrap_or(0))) =>
        {
            Value::Bigint(sum)
        }
        (Value::Decimal(sum), Value::Decimal(term)) if sum.scale == term.scale => {
            Value::decimal(Decimal::new(&term.unscaled * count + &sum.unscaled, sum.scale))
        }
        _ => {
            let [sum, term] =
                [&sum, value].map(|number| number.as_decimal().unwrap_or_else(|| Decimal::new(0, 0)));
            Value::decimal(sum.plus(&Decimal::new(term.unscaled * count, term.scale)))
        }
    }
}

impl Total {
    /// Adds copies of a value that is not null, or retracts them. The caller keeps the extreme of MIN and MAX.
    pub(super) fn add(&mut self, function: &Aggregate, value: &Value, count: i64) -> Result<()> {
        self.count = plus(self.count, count)?;
        let before = std::mem::take(&mut self.value);
        self.value = match function {
            Aggregate::Sum | Aggregate::Average => add_to_sum(before, value, count),
            Aggregate::Variance { .. } | Aggregate::Deviation { .. } => {
                Exact::Deviation.changed(before, std::slice::from_ref(value), count)
            }
            Aggregate::Count | Aggregate::Min | Aggregate::Max | Aggregate::List(_) => before,
        };
        Ok(())
    }

    /// Returns the aggregate's result, or `None` if the type `kind` cannot hold it.
    pub(super) fn result(&self, function: &Aggregate, kind: &Type) -> Option<Value> {
        Some(match (function, kind) {
            (Aggregate::Count, _) => Value::Bigint(self.count),
            _ if self.count == 0 => Value::Null,
            (Aggregate::Min | Aggregate::Max, _) => self.value.clone(),
            (Aggregate::Variance { is_sample }, _) => {
                Exact::variance(&self.value, *is_sample).map_or(Value::Null, Value::Double)
            }
            (Aggregate::Deviation { is_sample }, _) => {
                Exact::variance(&self.value, *is_sample).map(f64::sqrt).map_or(Value::Null, Value::Double)
            }
            (Aggregate::List(_), _) => unreachable!("a list is read from its items"),
            (Aggregate::Sum, Type::Float64) => Exact::Sum.result(&self.value),
            (Aggregate::Average, Type::Float64) => Exact::Average.result(&self.value),
            (Aggregate::Average, Type::Decimal(_, scale) | Type::WideDecimal(_, scale)) => {
                // The quotient is truncated here. The plan rounds its last digit.
                let sum = self.value.as_decimal()?;
                let scale = u32::try_from(*scale).ok()?;
                let unscaled =
                    sum.unscaled * BigInt::from(10).pow(scale.checked_sub(sum.scale)?) / self.count;
                kind.import(&Value::decimal(Decimal::new(unscaled, scale)))?
            }
            (_, Type::Decimal(..) | Type::WideDecimal(..)) => kind.import(&self.value)?,
            _ if let Value::Bigint(sum) = self.value => Value::Bigint(sum),
            _ => Value::Bigint(self.value.as_decimal()?.unscaled.try_into().ok()?),
        })
    }
}
