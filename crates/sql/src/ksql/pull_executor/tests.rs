use std::collections::BTreeMap;

use client::Record;

use super::testing::Topics;
use crate::data::cast::display;
use crate::error::Result;
use crate::ksql::engine::Engine;
use crate::ksql::pull_plan::{Plan, bind, plan};
use crate::syntax::statement::Statement;

struct Fixture(Engine, BTreeMap<String, Vec<Record>>);

impl Fixture {
    /// The stream S has `rows` records at one-second intervals, with nulls in both columns. U has every third of their keys.
    fn new(rows: i64) -> Self {
        let mut engine = Engine::default();
        let sql = "CREATE STREAM s (k INT, v BIGINT, t STRING) WITH (kafka_topic='s', value_format='JSON');
                   CREATE STREAM u (k DECIMAL(9,2), name STRING) WITH (kafka_topic='u', value_format='JSON');
                   CREATE FUNCTION twice(x BIGINT) RETURNS BIGINT RETURN x + x;";
        for (statement, text) in engine.prepare(sql).unwrap() {
            engine.execute(&statement, &text, 0).unwrap();
        }
        let or_null = |number: i64, period: i64, value: i64| {
            if number % period == period - 1 { "null".to_owned() } else { value.to_string() }
        };
        let s = (0..rows).map(|n| {
            let value = format!(
                r#"{{"k":{},"v":{},"t":"t{}"}}"#,
                or_null(n, 7, n % (rows / 3)),
                or_null(n, 5, n * 7 % 11),
                n % 2
            );
            Record::new("s").value(value).timestamp(n * 1000)
        });
        let u = (0..rows / 2).map(|n| {
            Record::new("u")
                .value(format!(r#"{{"k":{},"name":"n{n}"}}"#, or_null(n, 4, n * 3)))
                .timestamp(n * 1000)
        });
        Self(engine, [("s".to_owned(), s.collect()), ("u".to_owned(), u.collect())].into())
    }

    fn plan(&self, sql: &str, is_optimized: bool) -> Result<Plan> {
        let Some((Statement::Select(query), _)) = self.0.prepare(sql)?.pop() else { panic!("{sql}") };
        let planner = if is_optimized { plan } else { bind };
        Ok(planner(&query, &self.0.catalog, &self.0.properties, &|_| true)?.0)
    }

    fn rows(&self, plan: &Plan, memory: usize, threads: usize) -> Result<(Vec<String>, u64)> {
        let (rows, spilled) = Topics(&self.1).run(plan, memory, threads)?;
        Ok((rows.iter().map(|row| row.iter().map(display).collect::<Vec<_>>().join(",")).collect(), spilled))
    }

    fn show(&self, sql: &str) -> String {
        let rows = self.plan(sql, true).and_then(|plan| self.rows(&plan, 1 << 20, 1));
        rows.map_or_else(|error| error.message, |(rows, _)| rows.join(" "))
    }
}

/// S is (0,0) (1,7) (2,3) (0,10) (1,null) (2,2) (null,9) (1,5) (2,1), and U's keys are 0, 3, 6 and null.
#[test]
fn queries_return_the_expected_rows() {
    let fixture = Fixture::new(9);
    for (sql, expected) in [
        ("SELECT v FROM s ORDER BY v DESC LIMIT 3", "null 10 9"),
        ("SELECT k FROM s ORDER BY v NULLS FIRST LIMIT 2 OFFSET 1", "0 2"),
        ("SELECT DISTINCT k FROM s ORDER BY 1", "0 1 2 null"),
        (
            "SELECT k AS key, SUM(v), COUNT(DISTINCT t) FROM s GROUP BY key ORDER BY COUNT(*), 1",
            "null,9,1 0,10,2 1,12,2 2,6,2",
        ),
        ("SELECT COUNT(*), MAX(v) FROM s WHERE v > 99", "0,null"),
        ("SELECT s.v, name FROM s JOIN u ON s.k = u.k", "0,n0 10,n0"),
        ("SELECT s.v, name FROM s JOIN u WITHIN 1 SECOND ON s.k = u.k", "0,n0"),
        ("SELECT COUNT(*), COUNT(v), COUNT(name) FROM s FULL JOIN u ON s.k = u.k AND v > 0", "12,8,4"),
        ("SELECT COUNT(*) FROM s LEFT JOIN u ON s.k = u.k WHERE name IS NULL", "7"),
        (
            "SELECT windowstart, windowend, COUNT(*) FROM s WINDOW TUMBLING (SIZE 5 SECONDS)",
            "0,5000,5 5000,10000,4",
        ),
        (
            "SELECT windowstart, COUNT(*) FROM s WINDOW HOPPING (SIZE 6 SECONDS, ADVANCE BY 4 SECONDS)",
            "0,6 4000,5 8000,1",
        ),
        (
            "SELECT k, windowstart, windowend FROM s WINDOW SESSION (3 SECONDS) WHERE k < 2 GROUP BY k HAVING COUNT(*) > 1",
            "0,0,3000 1,1000,7000",
        ),
        (
            "SELECT RANK() OVER (ORDER BY k), SUM(v) OVER (ORDER BY k) FROM s ORDER BY k LIMIT 3",
            "1,10 1,10 3,22",
        ),
        ("SELECT SUM(v) OVER (PARTITION BY k ORDER BY rowoffset) FROM s WHERE k < 2", "0 10 7 7 12"),
        ("SELECT LAG(v, 1, -1) OVER (PARTITION BY k ORDER BY rowoffset) FROM s WHERE k = 2", "-1 3 2"),
        (
            "SELECT MAX(v) OVER (ORDER BY rowtime ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) FROM s LIMIT 3",
            "7 7 10",
        ),
        (
            "SELECT MAX(v) OVER (ORDER BY rowtime ROWS BETWEEN 2 PRECEDING AND 1 PRECEDING) FROM s LIMIT 3",
            "null 0 7",
        ),
        ("SELECT COUNT(*) FROM s a, s b WHERE a.rowoffset = b.rowoffset AND a.rowtime = b.rowtime", "9"),
        ("SELECT v FROM (SELECT v FROM s LIMIT 3) WHERE v > 0", "7 3"),
        ("SELECT EXPLODE(ARRAY[k, twice(v)]) FROM s WHERE rowoffset BETWEEN 1 AND 2", "1 14 2 6"),
        ("SELECT 1 + '2'::int4", "3"),
        ("SELECT table_name FROM information_schema.tables", "S U"),
        ("SELECT k FROM s ORDER BY 2", "ORDER BY position 2 is not in the SELECT list."),
    ] {
        assert_eq!(fixture.show(sql), expected, "{sql}");
    }
}

#[test]
fn results_do_not_depend_on_memory_threads_or_the_optimizer() {
    testkit::long_test!(Sql);
    let fixture = Fixture::new(900);
    let joins = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"].map(|join| {
        format!("SELECT s.k, v, name FROM s {join} u ON s.k = u.k AND v > 2 AND name <> 'n3' WHERE NOT (t = 't1') AND NOT (name = 'n6')")
    });
    let others = [
        "SELECT COUNT(*), SUM(v) FROM (SELECT v FROM s LIMIT 70) a CROSS JOIN (SELECT k FROM u LIMIT 70) b",
        "SELECT a.k, b.v FROM (SELECT k FROM s WHERE rowoffset < 8) a FULL JOIN s b ON a.k = b.k % 2 AND b.v > a.k",
        "SELECT s.k, v, name FROM s LEFT JOIN u ON s.k = u.k AND v = 2 OR v > 5 AND s.k = u.k",
        "SELECT SUM(v) OVER (PARTITION BY t ORDER BY rowoffset / 4) FROM s",
        "SELECT SUM(v) OVER (ORDER BY rowoffset ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW) FROM s",
        "SELECT k, COUNT(*), AVG(v), COUNT(DISTINCT v), COUNT(DISTINCT t), LATEST_BY_OFFSET(v), COLLECT_LIST(t) FROM s WHERE k IS NOT NULL OR rowoffset < 50 GROUP BY k",
        "SELECT t, COUNT(DISTINCT k) FROM s GROUP BY t HAVING t > 't0'",
        "SELECT v, windowstart, windowend, COUNT(DISTINCT k % 5) FROM s WINDOW SESSION (11 SECONDS) GROUP BY v",
        "SELECT * FROM (SELECT DISTINCT k, t FROM s) WHERE k > 10",
        "SELECT * FROM (SELECT k, v, rowoffset FROM s ORDER BY v DESC, k, 3 LIMIT 700) WHERE k > 10",
        "SELECT k, SUM(v) OVER (PARTITION BY t, rowoffset / 6 ORDER BY rowoffset), DENSE_RANK() OVER (ORDER BY v) FROM s",
    ];
    for sql in joins.iter().map(String::as_str).chain(others) {
        let run = |is_optimized, memory, threads| {
            let (mut rows, spilled) =
                fixture.rows(&fixture.plan(sql, is_optimized).unwrap(), memory, threads).unwrap();
            rows.sort();
            (rows, spilled > 0)
        };
        let (expected, has_spilled) = run(false, usize::MAX, 1);
        assert!(!expected.is_empty() && !has_spilled, "{sql}");
        assert_eq!(run(true, 6000, 3), (expected.clone(), true), "{sql}");
        assert_eq!(run(true, usize::MAX, 3).0, expected, "{sql}");
    }
}

/// These rows exceed the least memory of DataFusion's operators, which then merge several files.
#[test]
fn spilled_rows_keep_their_order_and_values() {
    testkit::long_test!(Sql);
    let fixture = Fixture::new(900);
    let wide = "WITH w AS (SELECT k, v, rowoffset AS o, LPAD(t, CASE WHEN rowoffset = 700 THEN 50000 ELSE 4000 END, 'x') AS p,
                CAST(v AS DECIMAL(90, 2)) AS d, FROM_UNIXTIME(9000000000000000000 + v) AS ts FROM s)";
    for select in [
        "SELECT o, LEN(p), d, UNIX_TIMESTAMP(ts) FROM (SELECT * FROM w ORDER BY d DESC)",
        "SELECT k, LATEST_BY_OFFSET(o), COLLECT_LIST(d), COUNT(DISTINCT p) FROM w GROUP BY k",
        "SELECT a.o, b.o, LEN(a.p + b.p) FROM w a FULL JOIN w b ON a.k = b.k AND a.v < b.v ORDER BY 1, 2",
        "SELECT a.o, b.o, LEN(a.p + b.p) FROM (SELECT * FROM w LIMIT 12) a FULL JOIN w b ON a.v = b.k ORDER BY 1, 2",
        "SELECT a.o, b.o, LEN(a.p + b.p) FROM (SELECT * FROM w LIMIT 8) a FULL JOIN w b ON a.v > b.k ORDER BY 1, 2",
    ] {
        let plan = fixture.plan(&format!("{wide} {select}"), true).unwrap();
        let (rows, spilled) = fixture.rows(&plan, 100_000, 2).unwrap();
        assert!(spilled > 1 << 20 && rows.len() > 250, "{select}");
        assert!((rows, 0) == fixture.rows(&plan, usize::MAX, 1).unwrap(), "{select}");
    }
}

#[test]
fn ties_and_joined_rows_keep_the_order_of_the_topic() {
    let fixture = Fixture::new(3000);
    for (sql, expected) in [
        ("SELECT rowoffset FROM s ORDER BY t DESC LIMIT 3", "1 3 5"),
        ("SELECT rowoffset FROM s ORDER BY rowoffset / 2 DESC LIMIT 3", "2998 2999 2996"),
        ("SELECT DISTINCT v FROM s LIMIT 5", "0 7 3 10 null"),
        (
            "SELECT s.k, name FROM s LEFT JOIN u ON s.k = u.k LIMIT 5 OFFSET 2",
            "2,null 3,n1 4,null 5,null null,null",
        ),
    ] {
        assert_eq!(fixture.show(sql), expected, "{sql}");
    }
}

#[test]
fn what_cannot_spill_names_the_limit() {
    let fixture = Fixture::new(900);
    for sql in ["SELECT SUM(v) OVER () FROM s", "SELECT COLLECT_LIST(v) FROM s"] {
        let error = fixture.rows(&fixture.plan(sql, true).unwrap(), 6000, 1).unwrap_err();
        assert!(
            error.message.ends_with("6000 bytes of memory: raise ksql.query.pull.memory.bytes."),
            "{error}"
        );
    }
}

#[test]
fn conditions_bounds_and_columns_reach_the_scans() {
    let sql = "SELECT name FROM (SELECT k, v, t, rowtime, rowpartition AS p FROM s) a JOIN u ON a.k = u.k
               WHERE a.rowtime >= '1970-01-01T00:00:05' AND p IN (1, 2) AND u.rowoffset < 3 AND v > u.rowtime";
    let expected = "\
Project: NAME
  Inner join: CAST(A.K AS DECIMAL(19, 0)) = U.K AND (A.V > U.ROWTIME)
    Project: K, V
      Filter: (ROWTIME >= 5000) AND (ROWPARTITION IN (1, 2))
        Scan: stream S (K, V, ROWTIME, ROWPARTITION), partitions 1 to 2, timestamps from 5000
    Filter: (ROWOFFSET < 3)
      Scan: stream U (K, NAME, ROWTIME, ROWOFFSET), offsets up to 2
";
    assert_eq!(Fixture::new(9).plan(sql, true).unwrap().outline().to_string(), expected);
}

#[test]
fn a_short_text_cannot_have_a_huge_plan() {
    let levels: String = (1..30)
        .map(|level| {
            format!(", q{level} AS (SELECT a.k AS k FROM q{0} a JOIN q{0} b ON a.k = b.k)", level - 1)
        })
        .collect();
    let sql = format!("WITH q0 AS (SELECT k FROM s){levels} SELECT * FROM q29");
    assert_eq!(Fixture::new(9).show(&sql), "The query reads more than 1000 sources and subqueries.");
}

#[test]
fn a_session_sees_its_rows_in_the_order_of_their_offsets() {
    let mut fixture = Fixture::new(9);
    let record = |(v, time)| Record::new("s").value(format!(r#"{{"k":1,"v":{v}}}"#)).timestamp(time);
    fixture.1.insert("s".to_owned(), [(1, 0), (2, 2000), (3, 1000), (4, 90_000)].map(record).into());
    let sql = "SELECT k, LATEST_BY_OFFSET(v), COLLECT_LIST(v) FROM s WINDOW SESSION (10 SECONDS) GROUP BY k";
    assert_eq!(fixture.show(sql), "1,3,[1, 2, 3] 1,4,[4]");
}
