//! TOPK and TOPKDISTINCT: the greatest values, greatest first.

use super::{Aggregate, AggregateParameters, Definition};
use crate::data::types::{Field, SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, Result};

const SIGNATURES: &str = "(INT, INT) -> ARRAY<INT>; (BIGINT, INT) -> ARRAY<BIGINT>; (DOUBLE, INT) -> ARRAY<DOUBLE>; \
    (DECIMAL, INT) -> ARRAY<DECIMAL>; (STRING, INT) -> ARRAY<STRING>; (DATE, INT) -> ARRAY<DATE>; \
    (TIME, INT) -> ARRAY<TIME>; (TIMESTAMP, INT) -> ARRAY<TIMESTAMP>; (BYTES, INT) -> ARRAY<BYTES>";

pub(super) const ALL: &[Definition] = &[
    Definition {
        name: "TOPK",
        signatures: SIGNATURES,
        columns: usize::MAX,
        about: "The k greatest values, where k is the last argument; further columns are returned in structs.",
        undoes: false,
        make: |made| Box::new(Top::new(made, false)),
    },
    Definition {
        name: "TOPKDISTINCT",
        signatures: SIGNATURES,
        columns: 1,
        about: "The k greatest distinct values, where k is the last argument.",
        undoes: false,
        make: |made| Box::new(Top::new(made, true)),
    },
];

/// Returns the parameter types and the result type of a call such as `TOPK(value, a, b, 3)`, whose result is an array
/// of structs of the value and the other columns.
pub(super) fn with_columns(kinds: &[Option<SqlType>]) -> Result<(Vec<SqlType>, SqlType)> {
    let known: Option<Vec<SqlType>> = kinds.iter().cloned().collect();
    let refused = || {
        let kinds: Vec<String> = kinds.iter().map(|kind| shown(kind.as_ref())).collect();
        Error::statement(format!("Function 'TOPK' does not accept parameters ({}).", kinds.join(", ")))
    };
    let known = known.filter(|kinds| kinds.last() == Some(&SqlType::Integer)).ok_or_else(refused)?;

    let field = |(place, kind): (usize, &SqlType)| Field {
        name: if place == 0 { "sort_col".to_owned() } else { format!("col{}", place - 1) },
        kind: kind.clone(),
    };
    let fields: Vec<Field> = known[..known.len() - 1].iter().enumerate().map(field).collect();
    Ok((known, SqlType::array(SqlType::Struct(fields.into()))))
}

/// TOPK or TOPKDISTINCT. The state is an array of at most `count` items, greatest first.
struct Top {
    count: usize,
    distinct: bool,
    /// Whether each item is a struct whose first field is the value to sort by.
    has_columns: bool,
}

impl Top {
    fn new(made: &AggregateParameters<'_>, distinct: bool) -> Self {
        let count = made.literals.last().and_then(Value::as_i64).unwrap_or(1).max(1) as usize;
        Self { count, distinct, has_columns: made.kinds.len() > 1 }
    }

    fn rank<'a>(&self, item: &'a Value) -> &'a Value {
        match item {
            Value::Struct(fields) if self.has_columns => &fields[0],
            item => item,
        }
    }

    fn insert(&self, state: Value, item: Value) -> Value {
        let known = state.as_array().map_or(&[][..], |items| items);
        let place = known.partition_point(|other| self.rank(other) >= self.rank(&item));
        let is_known = self.distinct && place > 0 && known[place - 1] == item;
        if place >= self.count || is_known {
            return state;
        }
        let (before, after) = known.split_at(place);
        let items = before.iter().cloned().chain([item]).chain(after.iter().cloned());
        Value::Array(items.take(self.count).collect())
    }
}

impl Aggregate for Top {
    fn initial(&self) -> Value {
        Value::Array([].into())
    }

    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        if arguments[0].is_null() {
            return state;
        }
        let item = if self.has_columns { Value::Struct(arguments.into()) } else { arguments[0].clone() };
        self.insert(state, item)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        let items = later.as_array().cloned().unwrap_or_else(|| [].into());
        items.iter().cloned().fold(earlier, |state, item| self.insert(state, item))
    }
}
