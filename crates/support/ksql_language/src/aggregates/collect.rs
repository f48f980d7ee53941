//! Aggregates that collect values: lists, sets and histograms.

use std::sync::Arc;

use super::{Aggregate, AggregateParameters, Definition};
use crate::data::value::Value;

/// Defines an aggregate of one column.
const fn definition(
    name: &'static str,
    signatures: &'static str,
    about: &'static str,
    undoes: bool,
    make: fn(&AggregateParameters<'_>) -> Box<dyn Aggregate>,
) -> Definition {
    Definition { name, signatures, columns: 1, about, undoes, make }
}

pub(super) const ALL: &[Definition] = &[
    definition("ATTR", "(T) -> T", "The value that all rows have; null where they differ.", true, |_| {
        Box::new(Attribute)
    }),
    definition(
        "COLLECT_LIST",
        "(T) -> ARRAY<T>",
        "All values, up to `ksql.functions.collect_list.limit` (1,000).",
        true,
        |made| Box::new(List { distinct: false, limit: made.limit }),
    ),
    definition(
        "COLLECT_SET",
        "(T) -> ARRAY<T>",
        "The distinct values, up to `ksql.functions.collect_set.limit` (1,000).",
        false,
        |made| Box::new(List { distinct: true, limit: made.limit }),
    ),
    definition("COUNT_DISTINCT", "(T) -> BIGINT", "The number of distinct values.", false, |_| {
        Box::new(Distinct)
    }),
    definition(
        "HISTOGRAM",
        "(STRING) -> MAP<STRING, BIGINT>",
        "How often each value occurs, for up to `ksql.functions.histogram.limit` values (1,000).",
        true,
        |made| Box::new(Histogram(made.limit)),
    ),
];

fn items(state: Value) -> Vec<Value> {
    match state {
        Value::Array(items) => items.to_vec(),
        _ => Vec::new(),
    }
}

fn report_limit(function: &str, limit: usize) {
    crate::expression::problem(format!(
        "a value is left out, because ksql.functions.{function}.limit is {limit}"
    ));
}

/// COLLECT_LIST and COLLECT_SET. The state is the array of values, in the order of their arrival.
struct List {
    distinct: bool,
    limit: usize,
}

impl Aggregate for List {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let collected = state.as_array().map_or(&[][..], |all| all);
        if self.distinct && collected.contains(&arguments[0]) {
            return state;
        }
        if collected.len() >= self.limit {
            report_limit(if self.distinct { "collect_set" } else { "collect_list" }, self.limit);
            return state;
        }
        Value::Array(collected.iter().chain(&arguments[..1]).cloned().collect())
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        let mut all = items(state);
        // The value is absent if it arrived when the list was full.
        if let Some(place) = all.iter().rposition(|item| *item == arguments[0]) {
            all.remove(place);
        }
        Value::Array(all.into())
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        items(later).into_iter().fold(earlier, |state, item| self.add(state, &[item]))
    }
}

/// Adds `by` to the count of `value` in a map of counts. An entry is removed when its count reaches zero, and none is
/// added beyond `limit` entries.
fn adjust_count(state: Value, value: &Value, by: i64, limit: usize) -> Value {
    let mut entries = match state {
        Value::Map(entries) => entries.to_vec(),
        _ => Vec::new(),
    };
    match entries.iter().position(|(known, _)| known == value) {
        Some(place) => {
            let count = entries[place].1.as_i64().unwrap_or(0) + by;
            entries[place].1 = Value::Bigint(count);
            if count <= 0 {
                entries.remove(place);
            }
        }
        None if by > 0 && entries.len() < limit => entries.push((value.clone(), Value::Bigint(by))),
        None if by > 0 => report_limit("histogram", limit),
        None => {}
    }
    Value::Map(entries.into())
}

fn merge_counts(earlier: Value, later: &Value, limit: usize) -> Value {
    let entries: Arc<[(Value, Value)]> = later.as_map().cloned().unwrap_or_else(|| [].into());
    entries
        .iter()
        .fold(earlier, |state, (value, count)| adjust_count(state, value, count.as_i64().unwrap_or(0), limit))
}

/// HISTOGRAM, with the maximum number of entries. The state maps each value to its count.
struct Histogram(usize);

impl Aggregate for Histogram {
    fn initial(&self) -> Value {
        Value::Map([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() { state } else { adjust_count(state, &arguments[0], 1, self.0) }
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() { state } else { adjust_count(state, &arguments[0], -1, self.0) }
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        merge_counts(earlier, &later, self.0)
    }
}

/// ATTR. The state maps each value to its count, so that rows can be retracted.
struct Attribute;

impl Aggregate for Attribute {
    fn initial(&self) -> Value {
        Value::Map([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        adjust_count(state, &arguments[0], 1, usize::MAX)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        adjust_count(state, &arguments[0], -1, usize::MAX)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        merge_counts(earlier, &later, usize::MAX)
    }

    fn result(&self, state: &Value) -> Value {
        match state.as_map().map(|entries| &entries[..]) {
            Some([(value, _)]) => value.clone(),
            _ => Value::Null,
        }
    }
}

/// COUNT_DISTINCT. The state is the sorted array of the values, so the count is exact, at the price of memory.
struct Distinct;

impl Aggregate for Distinct {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let sorted = state.as_array().map_or(&[][..], |items| items);
        match sorted.binary_search(&arguments[0]) {
            Err(place) if !arguments[0].is_null() => {
                let (before, after) = sorted.split_at(place);
                Value::Array(before.iter().chain(&arguments[..1]).chain(after).cloned().collect())
            }
            _ => state,
        }
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        items(later).into_iter().fold(earlier, |state, item| self.add(state, &[item]))
    }

    fn result(&self, state: &Value) -> Value {
        // A pull query keeps the values elsewhere, and passes their count as the state.
        state.as_array().map_or_else(|| state.clone(), |items| Value::Bigint(items.len() as i64))
    }
}
