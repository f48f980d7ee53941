//! The operators without a cluster: against PostgreSQL after every commit, and against the recorded plans and state.

#[path = "../../tests/it/views/oracle.rs"]
mod oracle;

mod lateness;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use oracle::{Event, KEYS, OPERATORS, PARTITIONS, TOPICS};
use serde_json::{Value as Json, json};
use standard_sql::views::{Changes, Lateness, Step};
use standard_sql::{Environment, Limits, Name, Relation, Statement};
use testkit::Random;

use super::state::{self, Store};
use super::watermark::Activity;
use super::{Body, Dataflow, Feed, Input, Materialized, StoredSource, View, ViewId, errors};
use crate::ksql::engine::Engine;
use crate::{Field, Result};

#[derive(Default, Debug, PartialEq)]
struct Memory {
    state: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Records without a key are numbered.
    output: BTreeMap<String, String>,
    written_bytes: usize,
    records: usize,
    tombstones: usize,
}

impl Store for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.state.get(key).cloned().map(Bytes::from))
    }

    fn put(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<()> {
        self.written_bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        match value {
            Some(value) => self.state.insert(key, value),
            None => self.state.remove(&key),
        };
        Ok(())
    }

    fn range(&self, from: &[u8], to: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Ok(self
            .state
            .range(from.to_vec()..to.to_vec())
            .take(count)
            .map(|(key, value)| (key.clone().into(), value.clone().into()))
            .collect())
    }

    fn publish(&mut self, key: Option<String>, value: Option<String>) -> Result<()> {
        self.records += 1;
        self.tombstones += usize::from(value.is_none());
        let key = key.unwrap_or_else(|| self.output.len().to_string());
        let old = match value.clone() {
            Some(value) => self.output.insert(key, value),
            None => self.output.remove(&key),
        };
        assert_ne!(old, value, "every record changes the result");
        Ok(())
    }
}

struct Declared(usize, Vec<Field>);

impl standard_sql::Table for Declared {
    fn columns(&self) -> &[Field] {
        &self.1
    }

    fn has_time_texts(&self, _: &[&str]) -> bool {
        false
    }

    fn input(&self) -> (usize, Changes) {
        (
            self.0,
            if TOPICS[self.0] == "e" { Changes::Appends } else { Changes::Updates { key: Some(vec![0]) } },
        )
    }

    fn scan(
        &self,
        _: &[usize],
        _: &standard_sql::Bounds<'_>,
        _: usize,
    ) -> standard_sql::Result<standard_sql::Scan> {
        unreachable!("a view reads its topics itself")
    }
}

fn plan(sql: &str) -> standard_sql::Result<View> {
    let lateness = Lateness { micros: 0, emits_on_close: true };
    plan_with(sql, sql.contains("/* with lateness */").then_some(lateness))
}

fn plan_with(sql: &str, lateness: Option<Lateness>) -> standard_sql::Result<View> {
    let mut engine = Engine::default();
    for (statement, text) in engine.prepare(&oracle::declarations()).unwrap() {
        engine.execute(&statement, &text, 0).unwrap();
    }
    let sources = engine.catalog.sources.values();
    let tables = sources.clone().enumerate().map(|(index, source)| {
        (
            Name::public(&source.topic),
            Relation::Table(Arc::new(Declared(index, crate::standard::names::columns(source, &[]).0))),
        )
    });
    let limits = Limits {
        memory: 1 << 26,
        value_bytes: 1 << 26,
        spill_bytes: 0,
        spill_directory: std::env::temp_dir(),
        threads: 1,
        stack_bytes: 0,
        on_thread_start: || (),
    };
    let time_zone = if sql.contains("/* in Europe/Berlin */") { "Europe/Berlin" } else { "UTC" };
    let environment = Environment {
        time_zone: standard_sql::TimeZone::parse(time_zone).unwrap(),
        notes: Default::default(),
        tables: tables.collect(),
        functions: BTreeMap::new(),
        listings: Vec::new(),
        schemas: Vec::new(),
        user: String::new(),
        settings: BTreeMap::new(),
        limits,
    };
    let (columns, plan) = std::thread::scope(|scope| {
        let plan =
            || standard_sql::views::plan(Statement::parse(sql, Vec::new())?, &environment, &[], lateness);
        std::thread::Builder::new()
            .stack_size(crate::STACK_BYTES)
            .spawn_scoped(scope, plan)
            .unwrap()
            .join()
            .expect(sql)
    })?;
    let view = View {
        time_zone: None,
        id: ViewId(1),
        name: Name::public("v"),
        sql: sql.to_owned(),
        columns,
        owner: None,
        comment: None,
        column_comments: BTreeMap::new(),
        inputs: sources.map(|source| Input::Source(Box::new(StoredSource::of(source, None)))).collect(),
        body: Body::Materialized(Materialized {
            deleted_offsets: BTreeMap::new(),
            plan,
            topic: "v".to_owned(),
            topic_ids: None,
            copied: Vec::new(),
            skips_errors: false,
            resumes: 0,
            replacements: 0,
            writes_types: true,
        }),
    };
    Ok(serde_json::from_str(&json!(view).to_string()).unwrap())
}

struct Driver {
    view: View,
    dataflow: Dataflow,
    store: Memory,
}

fn open(view: &View, clock: i64) -> Dataflow {
    let feeds = view.input_sources().map(|source| Feed {
        source: Arc::new(source.load(Default::default())),
        view_columns: None,
        captured: None,
    });
    Dataflow::new(view, &view.materialized().unwrap().plan, &Vec::from_iter(feeds), clock).unwrap()
}

impl Driver {
    fn new(view: View) -> Self {
        // No window closes before the clock has reached it.
        let clock = view.materialized().unwrap().plan.lateness_micros.map_or(0, |_| 86_400_000);
        let mut driver = Self { dataflow: open(&view, clock), view, store: Memory::default() };
        driver.dataflow.initialize(&mut driver.store).unwrap();
        driver.commit(&[]);
        driver
    }

    fn commit(&mut self, events: &[Event]) {
        let record = |event: &Event| client::ConsumerRecord {
            topic: event.topic.as_str().into(),
            partition: client::PartitionIndex(event.partition),
            offset: client::Offset(0),
            leader_epoch: client::LeaderEpoch::NONE,
            timestamp: event.timestamp,
            timestamp_type: client::TimestampType::CreateTime,
            key: Some(event.key.to_string().into()),
            value: (!event.value.is_null()).then(|| event.value.to_string().into()),
            headers: Default::default(),
        };
        for topic in TOPICS {
            let records = Vec::from_iter(events.iter().filter(|event| event.topic == topic).map(record));
            self.dataflow.apply(&mut self.store, &records, PARTITIONS).expect(&self.view.sql);
        }
        self.dataflow.flush(&mut self.store).unwrap();
    }

    fn commit_and_advance(&mut self, events: &[Event], activities: [Activity; PARTITIONS]) {
        self.commit(events);
        self.dataflow.advance_watermark(&mut self.store, |_| activities.to_vec()).unwrap();
        self.commit(&[]);
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let row = |text: &String| {
            let object: serde_json::Map<String, Json> = serde_json::from_str(text).unwrap();
            let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            object.values().map(|value| oracle::cell(&text(value))).collect()
        };
        let mut rows: Vec<_> = self.store.output.values().map(row).collect();
        rows.sort();
        rows
    }

    /// Without the copy numbers of rows that have no key, which last as long as their rows.
    fn state_entries(&self) -> usize {
        let copies = state::key(state::VIEW, b'o', []);
        self.store.state.keys().filter(|key| !key.starts_with(&copies)).count()
    }

    /// Unless it reads the stream, a view is as new once the tables are empty.
    fn check_retraction(&mut self) {
        let operators = &self.view.materialized().unwrap().plan.operators;
        if operators.iter().any(|operator| matches!(operator.step, Step::Scan { input: 0, .. })) {
            return;
        }
        for topic in ["p", "q"] {
            self.commit(&Vec::from_iter((0..KEYS).map(|key| event(topic, key, Json::Null))));
        }
        self.dataflow.forget_tombstones(&mut self.store, i64::MAX).unwrap();
        let new = Self::new(self.view.clone()).store;
        assert_eq!((&self.store.state, &self.store.output), (&new.state, &new.output), "{}", self.view.sql);
    }
}

fn event(topic: &str, key: usize, value: Json) -> Event {
    Event { topic: topic.to_owned(), partition: 0, timestamp: 1 << 40, key, value }
}

fn recent(topic: &str, operator: &str) -> String {
    format!("(SELECT id a, b, s, d FROM {topic} WHERE t {operator} now() - INTERVAL '2 minutes')")
}

#[tokio::test]
async fn generated_views_equal_postgresql_after_every_commit() {
    testkit::long_test!(Sql);
    let mut random = Random::seeded();
    let leaves = [recent("e", ">"), recent("p", ">=")];
    let mut failures = Vec::new();
    let mut compared_rows = 0;
    let rounds = oracle::view_count(96).div_ceil(OPERATORS.len());
    for _ in 0..rounds {
        let Some(postgres) = oracle::postgres().await else { return };
        let mut drivers = Vec::new();
        for (_, template) in OPERATORS {
            let query = oracle::query(&mut random, template, 2, &leaves);
            // In some views, the rows with this `b` fail.
            let failing = *random.pick(&[2, -99, -99]);
            let sql = format!("SELECT *, 12 / (b - ({failing})) z FROM ({query}) v");
            match plan(&sql) {
                Ok(view) => drivers.push((
                    Driver::new(view),
                    oracle::for_postgres(&format!(
                        "SELECT *, 12 / nullif(b - ({failing}), 0) FROM ({query}) v"
                    )),
                    failing,
                )),
                Err(error) => failures.push(format!("{query}\n  {error}")),
            }
        }
        let mut history = Vec::new();
        for minute in 0..10 {
            let start = history.len();
            let count = if minute == 0 { 0 } else { random.below(16) };
            oracle::extend(&mut history, &mut random, count, PARTITIONS);
            oracle::load(&postgres, &history).await;
            for (mut driver, sql, failing) in std::mem::take(&mut drivers) {
                if random.below(5) == 0 {
                    driver.dataflow = open(&driver.view, driver.dataflow.clock());
                }
                driver.dataflow.advance_clock(&mut driver.store, minute * 60_000).expect(&sql);
                driver.commit(&history[start..]);
                let mut expected = oracle::sorted_rows(
                    &postgres,
                    &sql.replace("current_date", "now()::date")
                        .replace("now()", &format!("to_timestamp({minute} * 60)")),
                )
                .await;
                let errors = expected.extract_if(.., |row| row[1] == failing.to_string()).count() as i64;
                let (found_errors, message) = errors::summary(&driver.store).unwrap();
                compared_rows += expected.len();
                if driver.rows() == expected && found_errors == errors {
                    drivers.push((driver, sql, failing));
                } else {
                    failures.push(format!("{sql}\n  expected {errors} errors, {expected:?}\n  found {found_errors} {message:?}, {:?}", driver.rows()));
                }
            }
        }
        drivers.iter_mut().for_each(|(driver, ..)| driver.check_retraction());
    }
    println!("{} views, {compared_rows} rows", rounds * OPERATORS.len());
    failures.sort_by_key(String::len);
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    assert!(compared_rows > 100 * rounds);
}

#[test]
fn what_cannot_be_maintained_is_refused_by_name() {
    for (sql, construct) in [
        ("SELECT random() FROM e", "the function random"),
        ("SELECT a FROM e WHERE s = current_user", "the function current_user"),
        ("SELECT now() FROM e", "the current time"),
        ("SELECT a FROM e WHERE extract(hour FROM now() - t) = a", "the current time"),
        ("SELECT string_agg(s, s) FROM e", "a separator that varies"),
        ("SELECT array_agg(a) OVER () FROM e", "array_agg with OVER"),
        ("SELECT lag(a, a) OVER (ORDER BY t) FROM e", "not constant"),
        ("SELECT array_agg(a) FROM (SELECT a FROM e ORDER BY b) x", "the order of a subquery"),
        ("SELECT corr(a, b) FROM e", "the aggregate corr"),
        ("WITH RECURSIVE r (n) AS (SELECT a FROM e UNION SELECT n + 1 FROM r) SELECT * FROM r", "RECURSIVE"),
        ("SELECT a, count(*) FROM e GROUP BY ROLLUP (a)", "ROLLUP"),
        ("SELECT a FROM e ORDER BY a LIMIT 1 OFFSET 1", "OFFSET"),
        ("SELECT a FROM e LIMIT 1", "LIMIT without ORDER BY"),
        ("SELECT relname FROM pg_class", "the catalog"),
    ] {
        let error = plan(sql).expect_err(sql);
        assert!(error.code == "0A000" && error.message.contains(construct), "{sql}: {error}");
    }
}

#[test]
fn a_rank_a_cast_integer_and_either_bound_of_a_window_stay_keys() {
    for (sql, key) in [
        (
            "SELECT window_end, count(*) FROM TUMBLE(e, t, INTERVAL '1 minute') GROUP BY window_start, window_end",
            Some(vec![0]),
        ),
        (
            "SELECT count(*), a, window_start FROM HOP(e, t, INTERVAL '1 minute', INTERVAL '2 minutes') GROUP BY 2, 3, window_end",
            Some(vec![1, 2]),
        ),
        (
            "SELECT window_end, count(*) FROM TUMBLE(e, t, INTERVAL '1 minute') GROUP BY window_start, window_end, t",
            None,
        ),
        (
            "SELECT a, n, b FROM (SELECT *, row_number() OVER (PARTITION BY a ORDER BY b) n FROM e) x WHERE n <= 3",
            Some(vec![0, 1]),
        ),
        ("SELECT s, id::bigint FROM p", Some(vec![1])),
        ("SELECT d::int, count(*) FROM p GROUP BY p.d", None),
    ] {
        assert_eq!(plan(sql).unwrap().materialized().unwrap().plan.key, key, "{sql}");
    }
}

#[test]
fn a_record_costs_the_same_however_large_its_group_is() {
    for sql in ["SELECT count(DISTINCT b), min(b), max(b) FROM p", "SELECT b FROM p ORDER BY b DESC LIMIT 3"]
    {
        let written = |count: usize| {
            let mut driver = Driver::new(plan(sql).unwrap());
            (0..count).for_each(|key| driver.commit(&[event("p", key, json!({"b": key}))]));
            driver.store.written_bytes
        };
        assert!(written(1000) <= 11 * written(100), "{sql}");
    }
}

#[test]
fn only_the_winners_of_a_stream_are_kept() {
    for (sql, entries) in
        [("SELECT max(b) FROM e", 1), ("SELECT DISTINCT ON (a) a, b FROM e ORDER BY a, b DESC", 2)]
    {
        let mut driver = Driver::new(plan(sql).unwrap());
        driver.commit(&Vec::from_iter((0..3000).map(|b| event("e", 0, json!({"a": b % 2, "b": b})))));
        assert_eq!(driver.store.state.len(), entries, "{sql}");
    }
}

#[test]
fn an_update_reaches_more_matches_than_a_batch_has() {
    let mut driver =
        Driver::new(plan("SELECT p.id, q.s FROM p LEFT JOIN q ON p.a = q.id AND p.id <> q.b").unwrap());
    driver.commit(&Vec::from_iter((0..2500).map(|key| event("p", key, json!({"a": 1})))));
    for (value, name, count) in [
        (json!({"s": "x", "b": 7}), "x", 2499),
        (json!({"s": "y", "b": -1}), "y", 2500),
        (Json::Null, "null", 2500),
    ] {
        driver.commit(&[event("q", 1, value)]);
        let rows = driver.rows();
        assert_eq!((rows.len(), rows.iter().filter(|row| row[1] == name).count()), (2500, count));
    }
}

#[test]
fn an_update_of_more_rows_than_fit_into_memory_writes_no_tombstone() {
    let mut driver = Driver::new(plan("SELECT p.id, p.s, q.s name FROM p JOIN q ON p.a = q.id").unwrap());
    let order = json!({"a": 1, "s": "x".repeat(1000)});
    driver.commit(&Vec::from_iter((0..5000).map(|key| event("p", key, order.clone()))));
    for name in ["old", "new"] {
        driver.commit(&[event("q", 1, json!({"s": name}))]);
    }
    assert_eq!((driver.store.records, driver.store.tombstones), (10_000, 0));
    driver.commit(&[event("q", 1, Json::Null)]);
    assert_eq!((driver.store.records, driver.store.tombstones), (15_000, 5000));
}

#[test]
fn a_table_is_stored_once_however_often_it_is_named() {
    let written = |uses: usize| {
        let sums = Vec::from_iter((0..uses).map(|a| format!("SELECT sum(b) FROM p WHERE a = {a}")));
        let mut driver = Driver::new(plan(&sums.join(" UNION ALL ")).unwrap());
        driver.commit(&Vec::from_iter((0..1000).map(|key| event("p", key, json!({"a": key % 4, "b": key})))));
        driver.store.written_bytes
    };
    assert!(10 * written(4) <= 11 * written(1));
}

#[test]
fn a_join_does_not_store_the_rows_of_a_table_again() {
    let written = |sql: &str| {
        let mut driver = Driver::new(plan(sql).unwrap());
        driver.commit(&[event("q", 1, json!({"s": "name"}))]);
        for letter in ["x", "y"] {
            let order = json!({"a": 1, "s": letter.repeat(1000)});
            driver.commit(&Vec::from_iter((0..1500).map(|key| event("p", key, order.clone()))));
        }
        assert_eq!(driver.rows(), [["1500", "1500000"]], "{sql}");
        driver.store.written_bytes
    };
    let alone = written("SELECT count(*), sum(length(s)) FROM p");
    for sql in [
        "SELECT count(q.s), sum(length(p.s)) FROM p JOIN q ON p.a = q.id",
        "SELECT count(x.s), sum(length(y.s)) FROM p x JOIN p y ON x.id = y.id WHERE x.a = 1",
    ] {
        assert!(10 * written(sql) <= 13 * alone, "{sql}");
    }
}

/// A view as a release has stored it, after a history.
#[derive(serde::Serialize, serde::Deserialize)]
struct Recording {
    view: View,
    history: Vec<Event>,
    state: Vec<[String; 2]>,
    output: BTreeMap<String, String>,
}

const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/views");

/// `SQL_VIEWS_RECORD=NAME` adds a file. Those of releases never change.
fn record(name: &str) {
    let mut lines = String::new();
    let queries = std::fs::read_to_string(format!("{RECORDINGS}/recorded.sql")).unwrap();
    for sql in crate::syntax::standard::split(&queries).into_iter().map(|piece| &queries[piece]) {
        let mut history = Vec::new();
        oracle::extend(&mut history, &mut Random::new(3), 24, PARTITIONS);
        let mut driver = Driver::new(plan(sql).expect(sql));
        driver.commit_and_advance(&history, [Activity::Idle; PARTITIONS]);
        assert_eq!(errors::summary(&driver.store).unwrap(), (0, None), "{sql}");
        let state = driver
            .store
            .state
            .iter()
            .map(|(key, value)| [key, value].map(|bytes| BASE64_STANDARD.encode(bytes)))
            .collect();
        lines += &format!(
            "{}\n",
            json!(Recording { view: driver.view, history, state, output: driver.store.output })
        );
    }
    std::fs::write(format!("{RECORDINGS}/{name}.jsonl"), lines).unwrap();
}

#[test]
fn recorded_plans_give_their_results_and_retract_their_state() {
    if let Ok(name) = std::env::var("SQL_VIEWS_RECORD") {
        record(&name);
    }
    let files = std::fs::read_dir(RECORDINGS).unwrap().map(|entry| entry.unwrap().path());
    let text: String = files
        .filter(|path| path.extension().unwrap() == "jsonl")
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect();
    assert!(!text.is_empty());
    for line in text.lines() {
        let Recording { view, history, state, output } = serde_json::from_str(line).unwrap();
        let mut driver = Driver::new(view);
        driver.commit_and_advance(&history, [Activity::Idle; PARTITIONS]);
        assert!(!output.is_empty(), "{}", driver.view.sql);
        assert_eq!(driver.store.output, output, "{}", driver.view.sql);
        driver.store.state = state
            .into_iter()
            .map(|entry| entry.map(|text| BASE64_STANDARD.decode(text).unwrap()).into())
            .collect();
        driver.check_retraction();
    }
}
