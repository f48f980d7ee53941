//! Statements and queries stay within the budget of a row.

use client::Record;
use streams::TestDriver;

use crate::ksql::engine::{Effect, Engine};
use crate::syntax::parser;

const SMALL: usize = 100_000;
const EXCEEDED: &str = "ksql.query.row.memory.bytes";

/// Replaces `@` by `inner`, `count` times over.
fn nested(outer: &str, inner: &str, count: usize) -> String {
    (0..count).fold(inner.to_owned(), |text, _| outer.replace('@', &text))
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
    for input in records {
        driver.pipe_record(record(&planned.reads[0].topic, *input)).unwrap();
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

    use crate::ksql::pull_executor::testing::Topics;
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
            crate::ksql::pull_plan::plan(&query, &engine.catalog, &engine.properties, &|_| true).unwrap();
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
