//! Aggregates that collect values: lists, sets and histograms.

use std::sync::Arc;

use super::{Aggregate, Definition, Made};
use crate::data::value::Value;

const fn nested(
    name: &'static str,
    signatures: &'static str,
    about: &'static str,
    undoes: bool,
    make: fn(&Made<'_>) -> Box<dyn Aggregate>,
) -> Definition {
    Definition { name, signatures, columns: 1, about, undoes, make }
}

pub(super) const ALL: &[Definition] = &[
    nested("ATTR", "(T) -> T", "The value that all rows have; null where they differ.", true, |_| {
        Box::new(Attribute)
    }),
    nested(
        "COLLECT_LIST",
        "(T) -> ARRAY<T>",
        "All values, up to `ksql.functions.collect_list.limit` (1,000).",
        true,
        |made| Box::new(List { distinct: false, limit: made.limit }),
    ),
    nested(
        "COLLECT_SET",
        "(T) -> ARRAY<T>",
        "The distinct values, up to `ksql.functions.collect_set.limit` (1,000).",
        false,
        |made| Box::new(List { distinct: true, limit: made.limit }),
    ),
    nested("COUNT_DISTINCT", "(T) -> BIGINT", "The number of distinct values.", false, |_| {
        Box::new(Distinct)
    }),
    nested(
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

struct List {
    distinct: bool,
    limit: usize,
}

impl Aggregate for List {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let known = state.as_array().map_or(&[][..], |all| all);
        if self.distinct && known.contains(&arguments[0]) {
            return state;
        }
        if known.len() >= self.limit {
            report_limit(if self.distinct { "collect_set" } else { "collect_list" }, self.limit);
            return state;
        }
        Value::Array(known.iter().chain(&arguments[..1]).cloned().collect())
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

/// Adjusts a value's count in a histogram.
fn counted(state: Value, value: &Value, by: i64, limit: usize) -> Value {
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

fn merged(earlier: Value, later: &Value, limit: usize) -> Value {
    let entries: Arc<[(Value, Value)]> = later.as_map().cloned().unwrap_or_else(|| [].into());
    entries
        .iter()
        .fold(earlier, |state, (value, count)| counted(state, value, count.as_i64().unwrap_or(0), limit))
}

struct Histogram(usize);

impl Aggregate for Histogram {
    fn initial(&self) -> Value {
        Value::Map([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() { state } else { counted(state, &arguments[0], 1, self.0) }
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() { state } else { counted(state, &arguments[0], -1, self.0) }
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        merged(earlier, &later, self.0)
    }
}

struct Attribute;

impl Aggregate for Attribute {
    fn initial(&self) -> Value {
        Value::Map([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        counted(state, &arguments[0], 1, usize::MAX)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        counted(state, &arguments[0], -1, usize::MAX)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        merged(earlier, &later, usize::MAX)
    }

    fn result(&self, state: &Value) -> Value {
        match state.as_map().map(|entries| &entries[..]) {
            Some([(value, _)]) => value.clone(),
            _ => Value::Null,
        }
    }
}

/// The values themselves, sorted: exact, at the price of memory.
struct Distinct;

impl Aggregate for Distinct {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let known = state.as_array().map_or(&[][..], |items| items);
        match known.binary_search(&arguments[0]) {
            Err(place) if !arguments[0].is_null() => {
                let (before, after) = known.split_at(place);
                Value::Array(before.iter().chain(&arguments[..1]).chain(after).cloned().collect())
            }
            _ => state,
        }
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        items(later).into_iter().fold(earlier, |state, item| self.add(state, &[item]))
    }

    fn result(&self, state: &Value) -> Value {
        // A pull query keeps the values elsewhere, and only their count here.
        state.as_array().map_or_else(|| state.clone(), |items| Value::Bigint(items.len() as i64))
    }
}
