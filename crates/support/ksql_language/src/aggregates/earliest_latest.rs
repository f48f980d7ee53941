//! EARLIEST_BY_OFFSET and LATEST_BY_OFFSET: the first or last values in the order of the topic.

use super::{Aggregate, AggregateParameters, Definition};
use crate::data::types::SqlType;
use crate::data::value::Value;

const SIGNATURES: &str = "(T) -> T; (T, BOOLEAN) -> T; (T, INT) -> ARRAY<T>; (T, INT, BOOLEAN) -> ARRAY<T>";

const fn definition(
    name: &'static str,
    about: &'static str,
    make: fn(&AggregateParameters<'_>) -> Box<dyn Aggregate>,
) -> Definition {
    Definition { name, signatures: SIGNATURES, columns: 1, about, undoes: false, make }
}

pub(super) const ALL: &[Definition] = &[
    definition(
        "EARLIEST_BY_OFFSET",
        "The first value or first n values; pass FALSE to include nulls.",
        |made| ByOffset::new(made, false).for_input(made),
    ),
    definition("LATEST_BY_OFFSET", "The last value or last n values; pass FALSE to include nulls.", |made| {
        ByOffset::new(made, true).for_input(made)
    }),
];

/// EARLIEST_BY_OFFSET or LATEST_BY_OFFSET. The state is an array of at most `count` values, oldest first.
struct ByOffset {
    latest: bool,
    count: usize,
    /// Whether the call has no count, so that the result is a value instead of an array.
    is_single: bool,
    ignores_nulls: bool,
}

impl ByOffset {
    fn new(made: &AggregateParameters<'_>, latest: bool) -> Self {
        let count = made.literals.iter().find_map(|literal| match literal {
            Value::Integer(count) => Some((*count).max(1) as usize),
            _ => None,
        });
        let ignores_nulls = !made.literals.contains(&Value::Boolean(false));
        let is_single = count.is_none();
        debug_assert!(is_single || matches!(made.result, SqlType::Array(_)), "several values are an array");
        Self { latest, count: count.unwrap_or(1), is_single, ignores_nulls }
    }

    fn for_input(self, made: &AggregateParameters<'_>) -> Box<dyn Aggregate> {
        if made.has_sessions && made.plan_version.orders_session_rows() {
            Box::new(InSessions(self))
        } else {
            Box::new(self)
        }
    }
}

impl Aggregate for ByOffset {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let known = state.as_array().map_or(&[][..], |items| items);
        let is_full = known.len() >= self.count;
        if arguments[0].is_null() && self.ignores_nulls || is_full && !self.latest {
            return state;
        }
        let kept = if is_full { &known[1..] } else { known };
        Value::Array(kept.iter().chain(&arguments[..1]).cloned().collect())
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        let items = later.as_array().cloned().unwrap_or_else(|| [].into());
        items.iter().fold(earlier, |state, item| self.add(state, std::slice::from_ref(item)))
    }

    fn result(&self, state: &Value) -> Value {
        if !self.is_single {
            return state.clone();
        }
        state.as_array().and_then(|items| items.first()).cloned().unwrap_or_default()
    }
}

/// [`ByOffset`] for session windows. The records of two sessions can alternate in the topic, so each item of the state
/// is a struct `sequence number | value`, and a merge sorts the items by that number.
struct InSessions(ByOffset);

fn items(state: &Value) -> &[Value] {
    state.as_array().map_or(&[], |items| items)
}

fn field(item: &Value, place: usize) -> Value {
    if let Value::Struct(fields) = item {
        fields.get(place).cloned().unwrap_or_default()
    } else {
        Value::Null
    }
}

impl Aggregate for InSessions {
    fn initial(&self) -> Value {
        self.0.initial()
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() && self.0.ignores_nulls {
            return state;
        }
        self.0.add(state, &[Value::Struct([arguments[1].clone(), arguments[0].clone()].into())])
    }

    fn needs_sequence_number(&self) -> bool {
        true
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        let mut all = [items(&earlier), items(&later)].concat();
        all.sort_by_key(|item| field(item, 0).as_i64());
        self.0.merge(self.initial(), Value::Array(all.into()))
    }

    fn result(&self, state: &Value) -> Value {
        self.0.result(&Value::Array(items(state).iter().map(|item| field(item, 1)).collect()))
    }
}
