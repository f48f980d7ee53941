//! GROUP BY and DISTINCT. Without keys there is always a row.
//!
//! ```text
//! g | group                → rows | (values | their sum or extreme) for each call
//! v | call | group | value → count | the value of MIN or MAX     for DISTINCT, and for MIN and MAX over input with retractions
//! ```

use std::collections::BTreeMap;

use analytics::views::{Aggregate, Call, Type};
use num_bigint::BigInt;

use super::dataflow::{Context, Delta};
use super::state::{self, number, plus};
use crate::aggregates::{Aggregate as _, Exact};
use crate::data::decimal::Decimal;
use crate::data::sort_key::{self, Order};
use crate::data::value::Value;
use crate::error::Result;

/// The state of one call in one group.
#[derive(Clone, Default)]
struct Total {
    /// The arguments that are not null.
    count: i64,
    value: Value,
}

/// Gives equal values equal bytes, so that a group is retracted as it was emitted.
fn canonical(value: &Value) -> Value {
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
    /// `prefix` starts the keys of the values of this call and group.
    fn update<'a>(
        &mut self,
        context: &mut Context<'_>,
        call: Call,
        prefix: impl Fn() -> Vec<u8>,
        arguments: impl Iterator<Item = (&'a Value, i64)>,
    ) -> Result<()> {
        let only_appends = context.input(0).only_appends;
        let key_of = |value: &Value| {
            let mut key = prefix();
            sort_key::put_ordered(
                &mut key,
                value,
                Order { is_descending: call.function == Aggregate::Max, nulls_first: false },
            );
            key
        };
        let mut has_lost_extreme = false;
        for (value, mut count) in arguments.filter(|(value, _)| !value.is_null()) {
            if call.is_distinct {
                let key = key_of(value);
                if only_appends && context.store.get(&key)?.is_some() {
                    continue;
                }
                let before = context.store.count(key, count, Value::Null)?;
                count = (before + count).signum() - before.signum();
            }
            self.count = plus(self.count, count)?;
            match call.function {
                Aggregate::Count => {}
                Aggregate::Sum | Aggregate::Average => {
                    self.value = add_to_sum(std::mem::take(&mut self.value), value, count)
                }
                Aggregate::Min | Aggregate::Max => {
                    let value = canonical(value);
                    if !only_appends {
                        let before = context.store.count(key_of(&value), count, value.clone())?;
                        has_lost_extreme |= before + count == 0 && value == self.value;
                    }
                    let is_better =
                        if call.function == Aggregate::Min { value < self.value } else { value > self.value };
                    if is_better || self.value.is_null() {
                        self.value = value;
                    }
                }
            }
        }
        if has_lost_extreme {
            self.value = context.store.first_detail(&prefix())?;
        }
        if self.count == 0 {
            self.value = Value::Null;
        }
        Ok(())
    }

    /// Returns `None` if the type cannot hold it.
    fn result(&self, function: Aggregate, kind: &Type) -> Option<Value> {
        Some(match (function, kind) {
            (Aggregate::Count, _) => Value::Bigint(self.count),
            _ if self.count == 0 => Value::Null,
            (Aggregate::Min | Aggregate::Max, _) => self.value.clone(),
            (Aggregate::Sum, Type::Float64) => Exact::Sum.result(&self.value),
            (Aggregate::Average, Type::Float64) => Exact::Average.result(&self.value),
            (Aggregate::Average, Type::Decimal(_, scale) | Type::WideDecimal(_, scale)) => {
                // It is truncated. The plan rounds its last digit.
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

pub(super) fn apply(context: &mut Context<'_>, calls: &[Call], deltas: Vec<Delta>) -> Result<()> {
    let key_count = context.operator().types.len() - calls.len();
    let mut groups: BTreeMap<Vec<u8>, Vec<Delta>> = BTreeMap::new();
    if key_count == 0 {
        groups.insert(state::key(context.id, b'g', []), Vec::new());
    }
    for delta in deltas {
        groups.entry(state::key(context.id, b'g', &delta.row[..key_count])).or_default().push(delta);
    }
    for (key, deltas) in groups {
        let group = Vec::from_iter((0..key_count).map(|column| canonical(&deltas[0].row[column])));
        update_group(context, calls, key, &group, &deltas)?;
    }
    Ok(())
}

/// What a group contributes to the output.
#[derive(PartialEq)]
enum Outcome {
    Absent,
    Results(Vec<Value>),
    Overflow,
}

fn update_group(
    context: &mut Context<'_>,
    calls: &[Call],
    key: Vec<u8>,
    group: &[Value],
    deltas: &[Delta],
) -> Result<()> {
    let types = &context.operator().types[group.len()..];
    let outcome = |totals: &[Total]| {
        let results = totals
            .iter()
            .zip(calls)
            .zip(types)
            .map(|((total, call), kind)| total.result(call.function, kind));
        results
            .map(|result| result.as_ref().map(canonical))
            .collect::<Option<_>>()
            .map_or(Outcome::Overflow, Outcome::Results)
    };
    let stored = context.store.read(&key)?;
    let pairs = stored.get(1..).unwrap_or_default().as_chunks::<2>().0;
    let mut totals: Vec<Total> =
        pairs.iter().map(|pair| Total { count: number(pair, 0), value: pair[1].clone() }).collect();
    totals.resize(calls.len(), Total::default());
    let old = if stored.is_empty() { Outcome::Absent } else { outcome(&totals) };

    let rows = deltas.iter().try_fold(number(&stored, 0), |rows, delta| plus(rows, delta.count))?;
    let operator = context.id;
    for (index, (total, call)) in totals.iter_mut().zip(calls).enumerate() {
        let prefix = || state::key(operator, b'v', [&Value::Integer(index as i32)].into_iter().chain(group));
        let arguments = deltas.iter().map(|delta| (&delta.row[group.len() + index], delta.count));
        total.update(context, *call, prefix, arguments)?;
    }
    let mut new = Outcome::Absent;
    let mut entry = Vec::with_capacity(1 + 2 * calls.len());
    if rows > 0 || group.is_empty() {
        new = outcome(&totals);
        entry.push(Value::Bigint(rows));
        entry.extend(totals.into_iter().flat_map(|total| [Value::Bigint(total.count), total.value]));
    }
    context.store.write(key, &entry)?;

    if old == new {
        return Ok(());
    }
    for (outcome, count) in [(old, -1), (new, 1)] {
        match outcome {
            Outcome::Absent => {}
            Outcome::Results(results) => context.emit([group, &results].concat(), count)?,
            Outcome::Overflow => {
                context.fail(group, count, "a sum or an average is out of range".to_owned())?
            }
        }
    }
    Ok(())
}
