//! Derives from conditions which keys, partitions, offsets and timestamps a scan must read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::optimize::is_random;
use super::{Scan, UNBOUNDED};
use crate::budget::Budget;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::expression::{Compiled, compile, compile_as};
use crate::ksql::streaming_query::{Part, Scope};
use crate::settings::Properties;
use crate::syntax::expression::{Comparison, Expression};
use crate::syntax::print::quoted;
use crate::syntax::statement::Kind;

/// With more combinations of key values, the table is scanned.
const COMBINATIONS_MAX: usize = 100_000;

/// Narrows a scan by the conditions above it: a table to certain keys, and a stream to ranges of partitions, offsets
/// and timestamps.
pub(super) fn restrict(
    scan: &mut Scan,
    scope: &Scope,
    conditions: &[Expression],
    properties: &Properties,
) -> Result<()> {
    if scan.source.kind == Kind::Table {
        scan.keys = whole_keys(scope, conditions)?;
        return if scan.keys.is_none() { check_scan(scope, conditions, properties) } else { Ok(()) };
    }

    if conditions.is_empty() {
        return Ok(());
    }
    let range_of = |name: &str| {
        let slot = scope.named(None, name)[0];
        conditions.iter().map(|condition| range(slot, condition)).fold(UNBOUNDED, intersection)
    };
    scan.partitions = range_of("ROWPARTITION");
    scan.offsets = range_of("ROWOFFSET");
    // With a TIMESTAMP column, ROWTIME is not the timestamp of the record.
    if scan.source.timestamp.is_none() {
        scan.timestamps = range_of("ROWTIME");
    }
    Ok(())
}

fn intersection(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

/// Returns the smallest range that contains both ranges.
fn hull(a: RangeInclusive<i64>, b: RangeInclusive<i64>) -> RangeInclusive<i64> {
    *a.start().min(b.start())..=*a.end().max(b.end())
}

/// A range that contains every value of an integer slot for which the condition holds.
fn range(slot: usize, condition: &Expression) -> RangeInclusive<i64> {
    let is_slot = |expression: &Expression| *expression == Expression::Slot(slot);

    // Returns the range for `slot <how> other`, or for `other <how> slot` if mirrored. Only an integer constant gives
    // a bound.
    let compared = |how: Comparison, other: &Expression, is_mirrored: bool| {
        let constant =
            (other.slots().is_empty() && !is_random(other)).then(|| compile(other, &[]).ok()).flatten();
        let evaluate =
            |constant: Compiled| Budget::default().run_constant(other, || constant.evaluate(&[])).ok();
        let number = match constant.and_then(evaluate) {
            Some(Value::Integer(number)) => number.into(),
            Some(Value::Bigint(number)) => number,
            _ => return UNBOUNDED,
        };
        match (how, is_mirrored) {
            (Comparison::Equal, _) => number..=number,
            (Comparison::Less, false) | (Comparison::Greater, true) => i64::MIN..=number.saturating_sub(1),
            (Comparison::LessOrEqual, false) | (Comparison::GreaterOrEqual, true) => i64::MIN..=number,
            (Comparison::Greater, false) | (Comparison::Less, true) => number.saturating_add(1)..=i64::MAX,
            (Comparison::GreaterOrEqual, false) | (Comparison::LessOrEqual, true) => number..=i64::MAX,
            _ => UNBOUNDED,
        }
    };

    match condition {
        Expression::Compare(how, a, b) if is_slot(a) => compared(*how, b, false),
        Expression::Compare(how, a, b) if is_slot(b) => compared(*how, a, true),
        Expression::Between(value, low, high) if is_slot(value) => intersection(
            compared(Comparison::GreaterOrEqual, low, false),
            compared(Comparison::LessOrEqual, high, false),
        ),
        Expression::In(value, list) if is_slot(value) => {
            list.iter().map(|item| compared(Comparison::Equal, item, false)).reduce(hull).unwrap_or(UNBOUNDED)
        }
        Expression::And(a, b) => intersection(range(slot, a), range(slot, b)),
        Expression::Or(a, b) => hull(range(slot, a), range(slot, b)),
        _ => UNBOUNDED,
    }
}

/// Values of key columns, by their slots.
type Bound = BTreeMap<usize, Value>;

fn key_slot(scope: &Scope, expression: &Expression) -> Option<usize> {
    match expression {
        Expression::Slot(slot) if scope.0[*slot].part == Part::Key => Some(*slot),
        _ => None,
    }
}

/// Returns the keys that a condition allows through `=`, IN, AND and OR, or `None` if it does not restrict the keys in
/// this way.
fn key_bounds(scope: &Scope, condition: &Expression) -> Result<Option<Vec<Bound>>> {
    // A null matches no key.
    let value = |slot: usize, expression: &Expression| -> Result<Option<Bound>> {
        let (name, kind) = (&scope.0[slot].name, &scope.0[slot].kind);
        if matches!(expression, Expression::String(_)) && (kind.is_number() || *kind == SqlType::Boolean) {
            return Err(Error::statement(format!(
                "{expression} is not a valid value for the key column {name}, which is {kind}"
            )));
        }
        let value = compile_as(expression, &[], kind)?;
        let value = Budget::default().run_constant(expression, || value.evaluate(&[]))?;
        Ok((!value.is_null()).then(|| Bound::from([(slot, value)])))
    };

    Ok(match condition {
        Expression::Compare(Comparison::Equal, a, b) => match (key_slot(scope, a), key_slot(scope, b)) {
            (Some(slot), None) if b.slots().is_empty() => Some(Vec::from_iter(value(slot, b)?)),
            (None, Some(slot)) if a.slots().is_empty() => Some(Vec::from_iter(value(slot, a)?)),
            _ => None,
        },
        Expression::In(operand, list) if list.iter().all(|item| item.slots().is_empty()) => {
            match key_slot(scope, operand) {
                Some(_) if *list == [Expression::Null] => {
                    return Err(Error::statement("Primary key columns can not be NULL"));
                }
                Some(slot) => Some(
                    list.iter().filter_map(|item| value(slot, item).transpose()).collect::<Result<_>>()?,
                ),
                None => None,
            }
        }
        Expression::Or(a, b) => key_bounds(scope, a)?.zip(key_bounds(scope, b)?).map(|(mut a, b)| {
            a.extend(b);
            a
        }),
        Expression::And(a, b) => both(key_bounds(scope, a)?, key_bounds(scope, b)?),
        _ => None,
    })
}

/// Combines the key bounds of two conditions that must both hold. `None` allows any key.
fn both(a: Option<Vec<Bound>>, b: Option<Vec<Bound>>) -> Option<Vec<Bound>> {
    let (Some(first), Some(second)) = (&a, &b) else { return a.or(b) };
    if first.len() * second.len() > COMBINATIONS_MAX {
        return a;
    }
    let pairs = first.iter().flat_map(|bound| second.iter().map(move |other| (bound, other)));
    let agreeing = pairs.filter(|(bound, other)| {
        other.iter().all(|(slot, value)| bound.get(slot).is_none_or(|known| known == value))
    });
    Some(agreeing.map(|(bound, other)| bound.clone().into_iter().chain(other.clone()).collect()).collect())
}

/// Returns the distinct keys to look up, or `None` unless the conditions give a value for every key column.
fn whole_keys(scope: &Scope, conditions: &[Expression]) -> Result<Option<Vec<Vec<Value>>>> {
    let columns = scope.0.iter().filter(|slot| slot.part == Part::Key).count();
    let bounds = conditions
        .iter()
        .try_fold(None, |known, condition| Ok::<_, Error>(both(known, key_bounds(scope, condition)?)))?;
    let mut seen = BTreeSet::new();
    Ok(bounds.filter(|bounds| bounds.iter().all(|bound| bound.len() == columns)).map(|bounds| {
        let keys = bounds.into_iter().map(|bound| bound.into_values().collect::<Vec<_>>());
        keys.filter(|key| seen.insert(key.clone())).collect()
    }))
}

/// Refuses a table scan if the properties forbid it. A query with exactly one bound for each key column is a range
/// scan, which has a property of its own.
fn check_scan(scope: &Scope, conditions: &[Expression], properties: &Properties) -> Result<()> {
    if properties.is("ksql.query.pull.table.scan.enabled", true) {
        return Ok(());
    }

    let bounded =
        |key: &Expression, other: &Expression| key_slot(scope, key).filter(|_| other.slots().is_empty());
    let bounded = conditions.iter().filter_map(|condition| match condition {
        Expression::Compare(Comparison::NotEqual | Comparison::Distinct, ..) => None,
        Expression::Compare(_, a, b) => bounded(a, b).or_else(|| bounded(b, a)),
        _ => None,
    });
    let bounded: Vec<_> = bounded.collect();
    let keys: Vec<String> =
        scope.0.iter().filter(|slot| slot.part == Part::Key).map(|slot| quoted(&slot.name)).collect();
    if bounded.len() == keys.len()
        && BTreeSet::from_iter(bounded).len() == keys.len()
        && properties.is("ksql.query.pull.range.scan.enabled", true)
    {
        return Ok(());
    }

    Err(Error::statement(format!(
        "The query needs a table scan, which ksql.query.pull.table.scan.enabled forbids. Use = or IN for each key column: {}.",
        keys.join(", ")
    )))
}
