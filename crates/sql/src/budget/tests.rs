//! Each way to build much from little ends at the budget.

use client::Record;
use streams::TestDriver;

use super::*;
use crate::engine::{Effect, Engine};
use crate::expression::compile_constant;
use crate::syntax::parser;

const SMALL: usize = 100_000;
const EXCEEDED: &str = "ksql.query.row.memory.bytes";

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

/// With the stream S and the table T, whose column N is a length.
fn engine() -> Engine {
    let mut engine = Engine::default();
    engine.properties.overlay([(EXCEEDED.to_owned(), SMALL.to_string())]);
    let sources = "CREATE STREAM s (k STRING KEY, n INT) WITH (kafka_topic='s', value_format='JSON', partitions=1);
        CREATE TABLE t (k STRING PRIMARY KEY, n INT) WITH (kafka_topic='t', value_format='JSON', partitions=1);
        CREATE FUNCTION wide(n INT) RETURNS STRING RETURN REPLACE(LPAD('x', n, 'x'), 'x', LPAD('y', n, 'y'));";
    execute(&mut engine, sources).unwrap();
    engine
}

fn execute(engine: &mut Engine, sql: &str) -> crate::Result<Vec<Effect>> {
    engine.prepare(sql)?.iter().map(|(statement, text)| engine.execute(statement, text, 0)).collect()
}

fn record(topic: &str, (key, length): (&str, i32)) -> Record {
    Record::new(topic).key(key.to_owned()).value(format!(r#"{{"N": {length}}}"#)).timestamp(0)
}

const RECORDS: [(&str, i32); 3] = [("a", 2), ("b", 1000), ("c", 3)];

#[test]
fn a_persistent_query_skips_and_counts_the_record() {
    for query in [
        "STREAM o AS SELECT k, LEN(wide(n)) AS v FROM s",
        "STREAM o AS SELECT k, n FROM s WHERE wide(n) IS NOT NULL",
        "STREAM o AS SELECT k, n FROM s WHERE wide(n) IS NULL OR TRUE",
        "STREAM o AS SELECT SUBSTRING(wide(n), 1, 0) + k AS p, n FROM s PARTITION BY SUBSTRING(wide(n), 1, 0) + k",
        "STREAM o AS SELECT k, EXPLODE(ARRAY[LEN(wide(n))]) AS v FROM s",
        "STREAM o AS SELECT k, v AS a, v AS b, v AS c FROM (SELECT k, LPAD('x', n * 40, 'x') AS v FROM s) q",
        "TABLE o AS SELECT k, LEN(wide(n)) AS v FROM t",
        "TABLE o AS SELECT k, v + 1 AS w FROM (SELECT k, LEN(wide(n)) AS v FROM t) q",
        "TABLE o AS SELECT k, SUM(LEN(wide(n))) AS v FROM s GROUP BY k",
        "TABLE o AS SELECT k, SUM(LEN(wide(n))) AS v FROM t GROUP BY k",
        "TABLE o AS SELECT k, LEN(wide(SUM(n))) AS v FROM s GROUP BY k",
        "TABLE o AS SELECT k, LEN(wide(SUM(n))) AS v FROM s WINDOW TUMBLING (SIZE 1 HOUR) GROUP BY k",
        "TABLE o AS SELECT k, SUM(n) AS v FROM s GROUP BY k HAVING LEN(wide(SUM(n))) > 0",
    ] {
        let (keys, skipped) = run(query, &RECORDS);
        assert_eq!((keys.as_str(), skipped), ("ac", 1), "{query}");
    }
}

/// Returns the first byte of each result's key, and the number of errors, which must all name the budget.
fn run(query: &str, records: &[(&str, i32)]) -> (String, u64) {
    let mut engine = engine();
    execute(&mut engine, &format!("CREATE {query};")).unwrap_or_else(|error| panic!("{query}: {error}"));
    let planned = engine.queries.into_values().next().unwrap().planned;
    let problems = planned.problems.clone();
    let mut driver = TestDriver::new(&planned.topology).unwrap().on_error(move |failed| {
        problems.add(failed.error.to_string());
        streams::OnError::Continue
    });
    for one in records {
        driver.pipe_record(record(&planned.reads[0].topic, *one)).unwrap();
    }
    assert!(
        planned.problems.last().iter().all(|text| text.contains(EXCEEDED)),
        "{:?}",
        planned.problems.last()
    );
    let results = driver.read_records("O").into_iter().filter(|record| record.value.is_some());
    (results.map(|record| char::from(record.key.unwrap()[0])).collect(), planned.problems.count())
}

#[test]
fn the_results_and_the_state_of_one_record_share_a_budget() {
    let exploded =
        "STREAM o AS SELECT k, EXPLODE(GENERATE_SERIES(1, n)) AS i, LPAD('x', 9000, 'x') AS v FROM s";
    assert_eq!(run(exploded, &RECORDS), (format!("aa{}ccc", "b".repeat(12)), 1));
    let hopping = "TABLE o AS SELECT k, COUNT(*) AS v FROM s WINDOW HOPPING (SIZE 1000 DAYS, ADVANCE BY 1 MILLISECOND) GROUP BY k";
    assert_eq!(run(hopping, &RECORDS), (String::new(), 3));
    let collected =
        "TABLE o AS SELECT k, ARRAY_LENGTH(COLLECT_LIST(LPAD('x', n, 'x'))) AS v FROM s GROUP BY k";
    assert_eq!(run(collected, &[("a", 30_000); 5]).1, 2);
}

#[cfg(feature = "analytics")]
#[test]
fn a_pull_query_fails_and_returns_no_part_of_the_row() {
    use std::collections::BTreeMap;

    use crate::pull_executor::testing::Topics;
    use crate::syntax::statement::Statement;

    let engine = engine();
    let records = RECORDS.map(|(key, length)| record("s", (key, length * 10)));
    let topics = BTreeMap::from([("s".to_owned(), records.to_vec())]);
    for sql in [
        "SELECT LEN(REPLACE(LPAD('x', 50000, 'x'), 'x', LPAD('y', 50000, 'y')))",
        "SELECT k FROM s WHERE wide(n) IS NULL",
        "SELECT SUM(LEN(wide(n))) FROM s",
        "SELECT COUNT(*) FROM s GROUP BY wide(n)",
        "SELECT k FROM s ORDER BY wide(n)",
        "SELECT a.k FROM s a JOIN s b ON wide(a.n) = b.k",
        "SELECT a.k FROM s a JOIN s b ON wide(a.n + b.n) > ''",
        "SELECT LAG(wide(n)) OVER (ORDER BY k) FROM s",
        "SELECT SUM(LEN(wide(n))) OVER (ORDER BY k) FROM s",
        "SELECT CUBE_EXPLODE(GENERATE_SERIES(1, 20))",
    ] {
        let Some((Statement::Select(query), _)) = engine.prepare(sql).unwrap().pop() else { panic!("{sql}") };
        let (plan, _) =
            crate::pull_plan::plan(&query, &engine.catalog, &engine.properties, &|_| true).unwrap();
        let error = Topics(&topics).run(&plan, 1 << 20, 1).err().unwrap_or_else(|| panic!("{sql}"));
        assert!(error.message.contains(EXCEEDED), "{sql}: {error}");
    }
}

#[test]
fn a_short_statement_has_no_huge_plan() {
    let doubled_variables = format!("DEFINE a = 'x'; {}", "DEFINE a = '${a}${a}'; ".repeat(60));
    let doubled_types: String =
        (0..60).map(|n| format!("CREATE TYPE t{} AS STRUCT<a t{n}, b t{n}>;", n + 1)).collect();
    let doubled_joins: String = (0..60)
        .map(|n| format!(", q{} AS (SELECT a.k AS k, a.n AS n FROM q{n} a JOIN q{n} b ON a.k = b.k)", n + 1))
        .collect();
    let select = |value: String| format!("CREATE STREAM o AS SELECT k, {value} AS v FROM s;");
    for (sql, expected) in [
        (doubled_variables, "can add at most"),
        (format!("CREATE TYPE t0 AS INT; {doubled_types}"), "names and types"),
        (
            format!("CREATE TABLE o AS WITH q0 AS (SELECT * FROM t){doubled_joins} SELECT * FROM q60;"),
            "sources and subqueries",
        ),
        (select(nested("TRANSFORM(@, x => STRUCT(a := x, b := x))", "ARRAY[1]", 60)), "names and types"),
        (select(nested("TRANSFORM(@, x => x * x)", "ARRAY[9.9]", 60)), "digits"),
        (select("CAST(n AS DECIMAL(2000000000, 1000000000))".to_owned()), "too large"),
        (format!("CREATE STREAM o AS SELECT *{} FROM s;", ", *".repeat(6000)), "columns"),
        (
            format!(
                "CREATE TABLE o AS SELECT k, TOPK(n, CASE WHEN LPAD('a', 30000, 'a') LIKE '%{}b%' THEN 1 ELSE 2 END) FROM s GROUP BY k;",
                "a_".repeat(500)
            ),
            "too costly",
        ),
        (
            "CREATE TABLE o AS SELECT k, TOPK(n, LEN(LPAD('a', 1000000, 'a'))) FROM s GROUP BY k;".to_owned(),
            "too costly",
        ),
        ("INSERT INTO s VALUES (wide(1000), 1);".to_owned(), EXCEEDED),
    ] {
        let error = execute(&mut engine(), &sql).err().unwrap_or_else(|| panic!("{sql}"));
        assert!(error.message.contains(expected), "{expected}: {error}");
    }
    let repeated = format!("SELECT CONCAT($1{})", ", $1".repeat(100));
    let parameter = crate::syntax::expression::Expression::String("x".repeat(1 << 20));
    assert!(parser::statements_with(&repeated, vec![parameter]).is_err());
    let (long, other) = ("a".repeat(1 << 20), "b".repeat(1 << 20));
    assert_eq!(crate::error::did_you_mean(&long, [other.as_str()]), "");
}
