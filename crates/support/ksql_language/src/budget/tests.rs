//! Each way to build much from little ends at the budget.

use super::*;
use crate::expression::compile_constant;
use crate::syntax::parser;

const SMALL: usize = 100_000;

/// Replaces `@` by `inner`, `count` times over.
fn nested(outer: &str, inner: &str, count: usize) -> String {
    (0..count).fold(inner.to_owned(), |text, _| outer.replace('@', &text))
}

fn evaluate(sql: &str, budget: usize) -> Result<Value, Exceeded> {
    let compiled = compile_constant(&parser::expression(sql).unwrap()).unwrap();
    Budget(budget).run(|| compiled.evaluate(&[]))
}

#[test]
fn no_expression_builds_more_than_its_budget() {
    let (text, series) = ("LPAD('x', 5000, 'x')", "GENERATE_SERIES(1, 500)");
    let with = |value: &str, body: &str| format!("TRANSFORM(ARRAY[{value}], x => {body})");
    let long_name = "n".repeat(1000);
    let structs = format!("TRANSFORM({series}, i => STRUCT(a := i))");
    for sql in [
        format!("LEN(REPLACE({text}, 'x', {text}))"),
        format!("LEN(REGEXP_REPLACE({text}, 'x', '{}'))", "y".repeat(30)),
        format!("ARRAY_LENGTH(REGEXP_EXTRACT_ALL('(?=(.*))', {text}, 1))"),
        format!("ARRAY_LENGTH(REGEXP_SPLIT_TO_ARRAY({text}, 'x'))"),
        format!("REGEXP_EXTRACT({text}, 'x')"),
        format!("ARRAY_LENGTH(SPLIT({text}, ''))"),
        format!("ARRAY_LENGTH(SPLIT(TO_BYTES({text}, 'utf8'), TO_BYTES('x', 'utf8')))"),
        format!("LEN(ARRAY_JOIN({series}, {text}))"),
        "JSON_ARRAY_LENGTH('[' + LPAD('1', 9999, '1,') + ']')".to_owned(),
        with(text, &format!("LEN(CONCAT({}x))", "x, ".repeat(30))),
        with(text, &format!("LEN(CONCAT_WS(x{}))", ", ''".repeat(30))),
        with(text, &format!("ARRAY_LENGTH(ARRAY[{}x])", "x, ".repeat(30))),
        with(text, &format!("ARRAY_LENGTH(TRANSFORM({series}, i => x))")),
        with(series, "REDUCE(x, 0, (s, i) => REDUCE(x, s, (t, j) => t + j))"),
        format!("REDUCE({series}, 'x', (s, i) => s + s)"),
        format!("REDUCE({series}, 'x', (s, i) => s || s)"),
        format!("REDUCE({series}, ARRAY[1], (s, i) => ARRAY_CONCAT(s, s))"),
        format!("REDUCE({series}, '\"', (s, i) => TO_JSON_STRING(s))"),
        format!("REDUCE({series}, 'x', (s, i) => ENCODE(s, 'utf8', 'hex'))"),
        format!("REDUCE({series}, 'x', (s, i) => CAST(ARRAY[s, s] AS STRING))"),
        nested("TRANSFORM(@, x => ARRAY[x, x])", "ARRAY[1]", 40),
        nested("TRANSFORM(@, x => MAP('a' := x, 'b' := x))", "ARRAY[1]", 40),
        format!("CAST({structs} AS ARRAY<STRUCT<a INT, {long_name} INT>>) IS NULL"),
        format!("CAST({series} AS ARRAY<DECIMAL(9000, 8000)>) IS NULL"),
        format!("TRANSFORM({series}, i => STRUCT({long_name} := i)) IS NULL"),
        // These would otherwise turn an error into a value.
        format!("COALESCE(REPLACE({text}, 'x', {text}), 'fallback')"),
        format!("STRUCT(a := REPLACE({text}, 'x', {text})) IS NULL"),
    ] {
        assert_eq!(evaluate(&sql, SMALL), Err(Exceeded(SMALL)), "{sql}");
        assert_eq!(crate::expression::problems(), [""; 0], "{sql}");
    }
    assert_eq!(evaluate(&format!("LEN(REPLACE({text}, 'x', 'yy'))"), SMALL), Ok(Value::Integer(10_000)));
}

#[test]
fn each_kind_of_loop_ends_with_the_time_of_its_row() {
    let text = "LPAD('a', 3000, 'a')";
    for sql in [
        "REDUCE(GENERATE_SERIES(1, 1000), 0, (s, i) => s + i)".to_owned(),
        "TRANSFORM(ARRAY[1, 2], i => LEN(LPAD('a', 100000, 'a')))".to_owned(),
        format!("{text} LIKE '%{}b%'", "a_".repeat(50)),
        format!("REGEXP_REPLACE({text}, 'a', '')"),
        format!("REGEXP_EXTRACT_ALL('a', {text})"),
        format!("REGEXP_SPLIT_TO_ARRAY({text}, 'a')"),
        format!("EXTRACTJSONFIELD(LPAD('', 500, '[') + LPAD('', 500, ']'), '${}')", "[0]".repeat(400)),
        format!("ARRAY[{}TRUE]", "'a' = 'b', ".repeat(300)),
    ] {
        let compiled = compile_constant(&parser::expression(&sql).unwrap()).unwrap();
        let late = Budget::default().run(|| {
            CLOCK.set((Instant::now().checked_sub(TIME_MAX + Duration::from_secs(1)), usize::MAX));
            compiled.evaluate(&[])
        });
        assert_eq!(late, Err(Exceeded(OUT_OF_TIME)), "{sql}");
        assert!(Budget::default().run(|| !compiled.evaluate(&[]).is_null()).unwrap(), "{sql}");
    }
}

/// A comparison at each position would take 10^10 steps or more for each of these.
#[test]
fn searches_in_long_values_end() {
    let (text, wanted) = ("LPAD('a', 2000000, 'a')", "LPAD('b', 1000000, 'a')");
    let (low, high) = ("GENERATE_SERIES(1, 100000)", "GENERATE_SERIES(100000, 200000)");
    for (sql, expected) in [
        (format!("{text} LIKE '%' + {wanted}"), Value::Boolean(false)),
        (format!("{text} LIKE '%' + {wanted} + '%'"), Value::Boolean(false)),
        (format!("INSTR({text}, {wanted})"), Value::Integer(0)),
        (
            format!("ARRAY_LENGTH(SPLIT(TO_BYTES({text}, 'utf8'), TO_BYTES({wanted}, 'utf8')))"),
            Value::Integer(1),
        ),
        (format!("ARRAY_LENGTH(ARRAY_INTERSECT({low}, {high}))"), Value::Integer(1)),
        (format!("ARRAY_LENGTH(ARRAY_EXCEPT({low}, {high}))"), Value::Integer(99_999)),
        (format!("ARRAY_CONTAINS(TRANSFORM({low}, i => MAP(0 := i)), AS_MAP({low}, {low}))"), Value::Null),
    ] {
        assert_eq!(evaluate(&sql, Budget::default().0), Ok(expected), "{sql}");
    }
}

/// Without a reservation, each of these would allocate more than a terabyte.
#[test]
fn a_result_is_refused_before_it_is_allocated() {
    let text = "LPAD('x', 2000000, 'x')";
    for sql in [
        format!("REPLACE({text}, 'x', {text})"),
        format!("REPLACE({text}, '', {text})"),
        format!("ARRAY_JOIN(GENERATE_SERIES(1, 1000000), {text})"),
    ] {
        assert!(evaluate(&sql, Budget::default().0).is_err(), "{sql}");
    }
}

#[test]
fn the_default_budget_admits_what_single_functions_allow() {
    for (sql, length) in [
        ("ARRAY_LENGTH(GENERATE_SERIES(1, 1000000))", 1_000_000),
        ("LEN(REPLACE(LPAD('x', 4000, 'x'), 'x', LPAD('y', 4000, 'y')))", 16_000_000),
    ] {
        assert_eq!(evaluate(sql, Budget::default().0), Ok(Value::Integer(length)));
    }
}
