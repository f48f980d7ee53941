//! Stand-ins for the user-defined functions that the public cases call. They exist in tests only.
//!
//! The cases use them to check overload resolution, lazy evaluation and functions that fail. Their behaviour is inferred from the cases.

use crate::aggregates::{Aggregate, AggregateParameters, Definition};
use crate::data::cast;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::EvaluationError;
use crate::functions::{Call, Evaluate, Function, Nulls};
use crate::table_functions::TableFunction;

pub(super) fn register() {
    crate::functions::register_for_tests(SCALARS);
    crate::aggregates::register_for_tests(AGGREGATES);
    crate::table_functions::register_for_tests(TABLE_FUNCTIONS);
}

const fn scalar(name: &'static str, signatures: &'static str, evaluate: Evaluate) -> Function {
    Function { name, signatures, about: "", nulls: Nulls::Seen, evaluate }
}

const SCALARS: &[Function] = &[
    scalar("WHENCONDITION", "(BOOLEAN, BOOLEAN) -> BOOLEAN", if_expected),
    scalar("WHENRESULT", "(INT, BOOLEAN) -> INT", if_expected),
    scalar("BAD_UDF", "(BOOLEAN) -> INT; (INT) -> STRING", |call| match call.arguments[0] {
        Value::Boolean(false) => Ok(Value::Integer(0)),
        _ => Err(EvaluationError::new("planted failure")),
    }),
    scalar("TOSTRUCT", "(STRING) -> STRUCT<A STRING>", |call| Ok(Value::Struct(call.arguments.into()))),
    scalar(
        "TEST_UDF",
        "() -> STRUCT<A STRING>; (STRUCT<A STRING>) -> STRING; (INT, STRING) -> STRING; (BIGINT, STRING) -> STRING; \
         (BIGINT, BIGINT, STRING) -> STRING; (BIGINT...) -> STRING",
        name_of_overload,
    ),
];

/// Returns the first argument. The second says whether the call may be evaluated at all.
fn if_expected(call: &Call<'_>) -> Result<Value, EvaluationError> {
    assert_eq!(call.arguments[1], Value::Boolean(true), "a branch was evaluated that must be skipped");
    Ok(call.arguments[0].clone())
}

fn name_of_overload(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let word = |kind: &Option<SqlType>| match kind {
        Some(SqlType::Integer) => "Int",
        Some(SqlType::Bigint) => "Long",
        _ => "String",
    };
    let words: String = call.kinds.iter().map(word).collect();
    Ok(match call.arguments {
        [] => Value::Struct([Value::text("foo")].into()),
        [Value::Struct(fields)] => fields[0].clone(),
        _ if words.ends_with("Long") => Value::text("doStuffLongVarargs"),
        _ => Value::text(format!("doStuff{words}")),
    })
}

const TABLE_FUNCTIONS: &[(&str, &str, TableFunction)] = &[
    ("TEST_UDTF", "(DECIMAL) -> DECIMAL(30, 10); (T) -> T; (A, B, C, D, E, F, G) -> STRING", |call| {
        let texts = call.arguments.iter().zip(call.kinds.iter().flatten()).map(first_as_text);
        Ok(if call.has(1) { texts.collect() } else { call.arguments.to_vec() })
    }),
    ("THROWING_UDTF", "(BOOLEAN) -> BOOLEAN", |call| match call.arguments[0] {
        Value::Boolean(true) => Err(EvaluationError::new("planted failure")),
        _ => Ok(call.arguments.to_vec()),
    }),
];

fn first_as_text(argument: (&Value, &SqlType)) -> Value {
    Value::text(match argument {
        (Value::Array(items), SqlType::Array(kind)) => cast::text(&items[0], kind),
        (Value::Map(entries), SqlType::Map(_, kind)) => cast::text(&entries[0].1, kind),
        (value, kind) => cast::text(value, kind),
    })
}

const fn aggregate(
    name: &'static str,
    signatures: &'static str,
    columns: usize,
    make: fn(&AggregateParameters<'_>) -> Box<dyn Aggregate>,
) -> Definition {
    Definition { name, signatures, columns, about: "", undoes: true, make }
}

/// More columns than any case passes.
const VARIADIC: usize = 100;

const AGGREGATES: &[Definition] = &[
    aggregate("VAR_ARG", "(BIGINT) -> BIGINT; (BIGINT, STRING...) -> BIGINT", VARIADIC, total),
    aggregate("MULTI_ARG", "(BIGINT, STRING, INT, STRING...) -> BIGINT", 2, total),
    aggregate("FOUR_ARG", "(BIGINT, STRING, STRING, STRING, INT, STRING...) -> BIGINT", 4, total),
    aggregate("FIVE_ARG", "(BIGINT, STRING, STRING, STRING, INT, INT, STRING...) -> BIGINT", 5, total),
    // A signature here repeats its last parameter only, so the two lengths that the cases use are listed.
    aggregate(
        "MID_VAR_ARG",
        "(BIGINT, INT, INT) -> BIGINT; (BIGINT, STRING, STRING, STRING, STRING, STRING, INT, INT) -> BIGINT",
        VARIADIC,
        |_| Box::new(Total { initial: 0, trailing_constants: 2 }),
    ),
    aggregate("GENERIC_VAR_ARG", "(A, B) -> ARRAY<A>; (A, B, C...) -> ARRAY<A>", VARIADIC, |_| {
        Box::new(CompleteRows)
    }),
    aggregate("OBJ_COL_ARG", "(INT) -> ARRAY<INT>; (INT, A, B, C, D, E) -> ARRAY<INT>", VARIADIC, |_| {
        Box::new(CompleteRows)
    }),
    aggregate("TEST_UDAF", "(T) -> T", 1, |_| Box::new(FieldSums)),
];

/// A number's value, or a string's length.
fn weight(values: &[Value]) -> i64 {
    values.iter().filter_map(|value| value.as_i64().or(value.as_str().map(|text| text.len() as i64))).sum()
}

fn total(made: &AggregateParameters<'_>) -> Box<dyn Aggregate> {
    Box::new(Total { initial: weight(made.literals), trailing_constants: 0 })
}

/// Sums the weights of all columns. Constants count once.
struct Total {
    initial: i64,
    trailing_constants: usize,
}

impl Aggregate for Total {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let (columns, constants) = arguments.split_at(arguments.len() - self.trailing_constants);
        Value::Bigint(state.as_i64().unwrap_or(self.initial + weight(constants)) + weight(columns))
    }

    fn merge(&self, _: Value, _: Value) -> Value {
        unreachable!("no case has session windows")
    }
}

/// Collects the first argument of the rows that have no null.
struct CompleteRows;

impl Aggregate for CompleteRows {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let added = arguments.first().filter(|_| !arguments.iter().any(Value::is_null));
        Value::Array(
            state.as_array().into_iter().flat_map(|items| items.iter()).chain(added).cloned().collect(),
        )
    }

    fn merge(&self, _: Value, _: Value) -> Value {
        unreachable!("no case has session windows")
    }
}

/// Sums integers, or each field of a struct.
struct FieldSums;

fn add_scaled(state: &Value, value: &Value, factor: i32) -> Value {
    match (state, value) {
        (Value::Integer(sum), Value::Integer(number)) => Value::Integer(sum + factor * number),
        (Value::Bigint(sum), Value::Bigint(number)) => Value::Bigint(sum + i64::from(factor) * number),
        (Value::Struct(sums), Value::Struct(fields)) => Value::Struct(
            sums.iter().zip(fields.iter()).map(|(sum, field)| add_scaled(sum, field, factor)).collect(),
        ),
        _ => value.clone(),
    }
}

impl Aggregate for FieldSums {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        add_scaled(&state, &arguments[0], 1)
    }

    fn undo(&self, state: Value, arguments: &[Value]) -> Value {
        add_scaled(&state, &arguments[0], -1)
    }

    fn merge(&self, earlier: Value, later: Value) -> Value {
        add_scaled(&earlier, &later, 1)
    }
}
