//! The state replayed from the command topic: an engine, and the statements that failed on replay.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::schema_access::SchemaAccess;
use crate::error::{Error, Result};
use crate::ksql::engine::{Effect, Engine, Owner};
use crate::ksql::runtime::dropped_tables::TableTopics;
use crate::ksql::runtime::statement_inputs::{Facts, Subjects};
use crate::ksql::stored_plan::StoredPlan;
use crate::record_formats::schema_registry::SchemasRef;
use crate::settings::Properties;
use crate::settings::limits::IDLE_TIMEOUT;
use crate::settings::property_validation::EAGER_OUTER_JOIN;
use crate::storage::table_shards::membership::Announcement;

/// The format of the entries that this server writes. An entry is replayed by the rules of its own format.
///
/// | From format | Rules and contents |
/// |---|---|
/// | 2 | Join sides whose key formats differ are repartitioned, and more checks apply. |
/// | 3 | The columns of a source are checked against its registered schemas. |
/// | 4 | The plan of a query is stored. A bare Avro `bytes` value is written without its length. |
/// | 5 | The owner is stored. |
/// | 6 | Plans have version 2. |
/// | 7 | Plans have version 3, and the ids of their input topics are stored. |
/// | 8 | Plans have version 4. An entry can add topic ids to queries that lack them. |
/// | 9 | Plans have version 5. |
/// | 10 | An entry tells whose records a table's topic has. No query id that is in use is generated. |
/// | 11 | Plans have version 6. An entry can change views. |
pub(crate) const FORMAT: u32 = 11;

/// A statement in the command topic, with all inputs needed to replay it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The [`FORMAT`] that the entry was written in. Entries of format 1 lack this field, which then reads as 0.
    #[serde(default)]
    pub(crate) format: u32,
    pub(crate) sql: String,
    #[serde(default)]
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) subjects: Subjects,
    /// Partition counts by topic.
    #[serde(default)]
    pub(crate) partitions: BTreeMap<String, i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) plan: Option<StoredPlan>,
    /// The owner of what the statement creates or assigns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Owner>,
    /// See [`crate::ksql::engine::Persistent::topic_ids`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) topic_ids: BTreeMap<String, String>,
    /// The topic ids of queries that were stored without them, by query id. Such an entry has no statement.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) added_topic_ids: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the topic of the source that the statement creates keeps records from before it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_earlier_records: bool,
    /// The end offsets of a dropped table's partitions, by topic. Such an entry has no statement.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dropped_table_ends: BTreeMap<String, Vec<i64>>,
    /// The columns and formats that were inferred for a CREATE TABLE without columns. A server before 1.2 skips such a
    /// statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inferred_table: Option<crate::ksql::schema_inference::InferredTable>,
    /// One transaction of standard SQL. Such an entry has no statement, so servers of earlier formats ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) views: Vec<crate::views::Change>,
}

/// A statement that failed on replay.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SetAside {
    pub(crate) offset: i64,
    pub(crate) sql: String,
    pub(crate) why: String,
}

/// The result of a statement.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) message: String,
    pub(crate) query: Option<String>,
}

/// What a server knows from replaying the command topic.
pub(crate) struct State {
    pub(crate) engine: Engine,
    pub(crate) set_aside: Vec<SetAside>,
    pub(crate) table_topics: TableTopics,
    /// The latest announcement of each server.
    pub(crate) servers: BTreeMap<u64, Arc<Announcement>>,
    schemas: SchemasRef,
    pub(crate) schema_access: Option<SchemaAccess>,
    /// The outcomes of recent statements, for the requests that wait for them.
    outcomes: VecDeque<(String, Result<Outcome>)>,
    changed: watch::Sender<u64>,
}

/// How many recent outcomes are kept.
const OUTCOMES_MAX: usize = 1000;

impl State {
    pub(crate) fn new(schemas: SchemasRef, properties: Properties) -> Self {
        let mut engine = Engine { properties, ..Engine::default() };
        engine.catalog.schemas = schemas.clone();
        Self {
            engine,
            set_aside: Vec::new(),
            table_topics: TableTopics::default(),
            servers: BTreeMap::new(),
            schemas,
            schema_access: None,
            outcomes: VecDeque::new(),
            changed: watch::channel(0).0,
        }
    }

    /// The registry for the sources that this user declares.
    pub(crate) fn restricted(&self, schemas: SchemasRef, owner: Option<&Owner>) -> SchemasRef {
        match &self.schema_access {
            Some(access) => access.restrict(schemas, owner),
            None => schemas,
        }
    }

    /// Returns a receiver that is notified of every change.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub(crate) fn announce(&mut self, announcement: Announcement) {
        self.servers.retain(|_, known| known.url != announcement.url);
        self.servers.insert(announcement.id, Arc::new(announcement));
    }

    /// Executes an entry on a copy of the engine, and returns that copy with the effects. Records the plan and the
    /// facts in the entry; the facts are the answers of the schema registry, which a replay must get again. A stored
    /// plan must still be compatible.
    pub(crate) fn attempt(&self, entry: &mut Entry) -> Result<(Engine, Vec<Effect>)> {
        let mut engine = self.engine.clone();

        // A replayed query gets the number that it had when it was first planned.
        let queries_before = entry.plan.as_ref().map_or(engine.next_query, |plan| plan.queries_before);
        engine.next_query = queries_before;
        let facts = Facts::new(&self.schemas, entry.subjects.clone());
        engine.catalog.schemas = self.restricted(SchemasRef(facts.clone()), entry.owner.as_ref());
        engine.catalog.partitions.extend(entry.partitions.clone());

        // These two properties change a plan, so the server's values count only if they were stored with the
        // statement.
        engine
            .properties
            .0
            .retain(|name, _| !name.ends_with(EAGER_OUTER_JOIN) && !name.ends_with(IDLE_TIMEOUT.0));
        engine.properties.overlay(entry.properties.clone());
        engine.catalog.replayed_format = Some(entry.format);
        engine.catalog.inferred_table = entry.inferred_table.clone();
        engine.owner = entry.owner.clone();

        // The time (0) is used only by INSERT … VALUES, which is not stored in the command topic.
        let mut effects = Vec::new();
        for (statement, text) in engine.prepare(&entry.sql)? {
            effects.push(engine.execute(&statement, &text, 0)?);
        }

        // The entry's properties and owner apply only to its own statements.
        engine.properties = self.engine.properties.clone();
        engine.owner = None;
        for effect in &effects {
            match effect {
                Effect::AlteredSystem { name, value } => {
                    engine.properties.overlay([(name.clone(), value.clone())])
                }
                Effect::Started(id) => {
                    // A new entry stores its plan here. For a replayed entry, the plan that this server has just made
                    // must be able to continue with the state of the stored one.
                    let plan = StoredPlan::new(&engine.queries[id].planned, queries_before);
                    entry.plan.get_or_insert_with(|| plan.clone()).check_continued_by(&plan)?;
                    engine
                        .queries
                        .entry(id.clone())
                        .and_modify(|query| query.topic_ids = entry.topic_ids.clone());
                }
                _ => {}
            }
        }

        // A query that was stored without the ids of its topics gets them from a later entry.
        for (id, topic_ids) in &entry.added_topic_ids {
            if let Some(query) = engine.queries.get_mut(id).filter(|query| query.topic_ids.is_empty()) {
                query.topic_ids = topic_ids.clone();
            }
        }

        engine.catalog.schemas = self.schemas.clone();
        engine.catalog.replayed_format = None;
        engine.catalog.inferred_table = None;
        engine.views = engine.views.changed(&entry.views)?;
        entry.subjects = facts.subjects();
        Ok((engine, effects))
    }

    /// Like [`Self::attempt`], for a statement that is not stored yet.
    pub(crate) fn attempt_new(&self, entry: &mut Entry) -> Result<(Engine, Vec<Effect>)> {
        let (engine, effects) = self.attempt(entry)?;
        let known = self.engine.views.conflicts(&self.engine.catalog);
        if let Some(conflict) = engine.views.conflicts(&engine.catalog).difference(&known).next() {
            return Err(Error::statement(conflict));
        }

        for effect in &effects {
            if let Effect::Started(id) = effect
                && !self.engine.queries.contains_key(id)
            {
                let is_id_given = engine.next_query == self.engine.next_query;
                super::internal_topics::check_new(&engine.queries[id], is_id_given, &engine)?;
            }
        }
        Ok((engine, effects))
    }

    /// Applies an entry of the command topic, or records it as skipped if it fails. `id` is the key of the entry's
    /// record, under which its outcome is kept for the writer.
    pub(crate) fn apply(&mut self, offset: i64, id: &str, mut entry: Entry) {
        // A source that the entry creates gets this offset as its id.
        self.engine.catalog.offset = offset;
        let outcome = match self.attempt(&mut entry) {
            Ok((engine, effects)) => {
                // `table_topics` tracks the topics whose rows are all those of one table.
                for query in
                    engine.queries.values().filter(|query| !self.engine.queries.contains_key(&query.id))
                {
                    self.table_topics.on_new_query(query, &entry, &engine);
                }
                self.table_topics.on_entry(&entry);
                self.engine = engine;
                Ok(effects.last().map_or_else(|| Outcome { message: String::new(), query: None }, outcome_of))
            }
            Err(error) => {
                tracing::warn!(
                    offset,
                    sql = entry.sql,
                    error = error.message,
                    "skipping a statement of the command topic"
                );
                self.set_aside(offset, &entry.sql, &error);
                Err(error)
            }
        };

        if self.outcomes.len() == OUTCOMES_MAX {
            self.outcomes.pop_front();
        }
        self.outcomes.push_back((id.to_owned(), outcome));
        self.changed.send_modify(|count| *count += 1);
    }

    pub(crate) fn set_aside(&mut self, offset: i64, sql: &str, error: &Error) {
        self.set_aside.push(SetAside { offset, sql: sql.to_owned(), why: error.message.clone() });
    }

    pub(crate) fn outcome(&self, id: &str) -> Option<&Result<Outcome>> {
        self.outcomes.iter().rfind(|(known, _)| known == id).map(|(_, outcome)| outcome)
    }
}

/// Converts an effect to the outcome reported to the client.
pub(crate) fn outcome_of(effect: &Effect) -> Outcome {
    let (message, query) = match effect {
        Effect::Done(text) => (text.clone(), None),
        Effect::Created(source) => (format!("{} created", capitalize(source.kind.word())), None),
        Effect::Started(id) => (format!("Created query with ID {id}"), Some(id.clone())),
        Effect::Dropped { source, delete_topic: _ } => {
            (format!("Source `{}` (topic: {}) was dropped.", source.name, source.topic), None)
        }
        Effect::Terminated(ids) => ("Query terminated.".to_owned(), Some(ids.join(", "))),
        Effect::Paused(ids, true) => ("Query paused.".to_owned(), Some(ids.join(", "))),
        Effect::Paused(ids, false) => ("Query resumed.".to_owned(), Some(ids.join(", "))),
        Effect::AlteredSystem { name, value } => {
            (format!("System variable {name} was set to {value}."), None)
        }
        Effect::Insert(_) | Effect::Ask(_) => (String::new(), None),
    };
    Outcome { message, query }
}

fn capitalize(word: &str) -> String {
    word[..1].to_uppercase() + &word[1..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(sql: &str) -> Entry {
        Entry { sql: sql.to_owned(), ..Entry::default() }
    }

    const STREAM: &str =
        "CREATE STREAM s (k INT KEY, x INT) WITH (kafka_topic='t', value_format='JSON', partitions=1);";

    /// Returns the entries as a server writes them.
    fn written(format: u32, statements: &[&str]) -> Vec<Entry> {
        let mut state = State::new(SchemasRef::default(), Properties::default());
        let write = |sql: &&str| {
            let mut entry = Entry { format, ..entry(sql) };
            state.attempt(&mut entry).unwrap();
            state.apply(0, "", entry.clone());
            serde_json::from_str(&serde_json::to_string(&entry).unwrap()).unwrap()
        };
        statements.iter().map(write).collect()
    }

    /// These names are in users' clusters. If this fails, the change needs a new plan version.
    #[test]
    fn plans_of_version_1_keep_their_state_names() {
        let statements = [
            STREAM,
            "CREATE TABLE a AS SELECT x, COUNT(*) AS n FROM s WHERE k > 0 GROUP BY x;",
            "CREATE TABLE w AS SELECT k, SUM(x) AS n FROM s WINDOW TUMBLING (SIZE 1 HOUR) GROUP BY k EMIT FINAL;",
            "CREATE STREAM j AS SELECT s.x AS x, n FROM s JOIN a ON s.x = a.x;",
            "CREATE STREAM v AS SELECT s.k, j.n FROM s LEFT JOIN j WITHIN 1 HOUR GRACE PERIOD 1 HOUR ON s.k = j.x;",
        ];
        let plans: Vec<String> = written(5, &statements)
            .into_iter()
            .filter_map(|entry| Some(entry.plan?.state.join(", ")))
            .collect();
        assert_eq!(
            plans,
            [
                "store Aggregate-Materialize, topic A, topic Aggregate-Materialize-repartition, topic t",
                "store Aggregate-Materialize, topic W, topic t",
                "store A-2, topic A, topic J, topic KSTREAM-PROCESSOR-0000000005-repartition, topic t",
                "store KSTREAM-JOINTHIS-0000000006-store, store KSTREAM-OUTEROTHER-0000000007-store, store KSTREAM-OUTERSHARED-0000000006-store, topic J, topic V, topic t"
            ]
        );
    }

    /// So are these.
    #[test]
    fn plans_of_version_2_keep_their_state_names() {
        let statements = [
            STREAM,
            "CREATE TABLE a AS SELECT k, COUNT(*) AS n FROM s GROUP BY k;",
            "CREATE STREAM j AS SELECT s.k AS k, n FROM s JOIN a ON s.k = a.k;",
            "CREATE TABLE r AS SELECT * FROM (SELECT k, ROW_NUMBER() OVER (ORDER BY n) AS p FROM a) WHERE p < 3;",
        ];
        let plans =
            written(6, &statements).into_iter().filter_map(|entry| Some(entry.plan?.state.join(", ")));
        assert_eq!(
            plans.collect::<Vec<_>>(),
            [
                "store Aggregate-Materialize, topic A, topic Aggregate-Materialize-repartition, topic t",
                "store A-2, topic A, topic J, topic Partition-1-repartition, topic Partition-2-repartition, topic t",
                "store A-1, store Rank-1-First, store Rank-1-Positions, store Rank-1-Rest, store SUBQUERY-2, topic A, \
                 topic Partition-1-repartition, topic R, topic Rank-1-Number-repartition, topic Rank-1-repartition"
            ]
        );
    }

    #[test]
    fn plans_of_version_3_keep_their_state_names() {
        let statements = [
            STREAM,
            "CREATE TABLE a AS SELECT k, COUNT(*) AS n FROM s GROUP BY k;",
            "CREATE STREAM j AS SELECT s.k AS k, n FROM s JOIN a ON s.k = a.k;",
            "CREATE TABLE f AS SELECT k, COUNT(*) AS n FROM s WINDOW TUMBLING (SIZE 1 HOUR) GROUP BY k EMIT FINAL;",
            "CREATE TABLE r AS SELECT * FROM (SELECT k, ROW_NUMBER() OVER (ORDER BY k) AS p FROM s) WHERE p < 3;",
        ];
        let plans =
            written(7, &statements).into_iter().filter_map(|entry| Some(entry.plan?.state.join(", ")));
        assert_eq!(
            plans.collect::<Vec<_>>(),
            [
                "store Aggregate-Materialize, topic A, topic Aggregate-Materialize-repartition, topic t",
                "store A-2, store Partition-1-Order, topic A, topic J, topic Partition-1-repartition, \
                 topic Partition-2-repartition, topic t",
                "store Aggregate-Materialize, topic F, topic Partition-1-repartition, topic t",
                "store Rank-1-First, topic R, topic Rank-1-Number-repartition, topic Rank-1-repartition, topic t"
            ]
        );
    }

    #[test]
    fn merged_sessions_keep_the_order_of_the_topic_in_plans_4_and_5() {
        const QUERY: &str = "CREATE TABLE a AS SELECT k, LATEST_BY_OFFSET(x, 3) AS z FROM s WINDOW SESSION (10 SECONDS) GROUP BY k;";
        for (format, has_store) in [(8, false), (FORMAT, true)] {
            let mut state = State::new(SchemasRef::default(), Properties::default());
            written(format, &[STREAM, QUERY]).into_iter().for_each(|entry| state.apply(0, "", entry));
            let topology = &state.engine.queries["CTAS_A_1"].planned.topology;
            assert_eq!(topology.describe().contains("Aggregate-Materialize-Sequence"), has_store);
            let mut driver = streams::TestDriver::new(topology).unwrap();
            for (x, time) in [("1", 20_000), ("2", 0), ("3", 21_000), ("4", 1000), ("null", 10_000)] {
                let record = client::Record::new("t").key(vec![0; 4]).value(format!(r#"{{"x":{x}}}"#));
                driver.pipe_record(record.timestamp(time)).unwrap();
            }
            let last = driver.read_records("A").pop().unwrap();
            assert_eq!(last.value.unwrap(), r#"{"Z":[2,3,4]}"#);
        }
    }

    /// Returns the results of counting these values and timestamps, and the bytes of its changelogs.
    fn count_distinct(format: u32, window: &str, input: &[(usize, usize)]) -> (Vec<String>, usize) {
        let query = format!(
            "CREATE TABLE a AS SELECT k, SUM(x), COUNT_DISTINCT(x), COUNT_DISTINCT(NULLIF(x % 3, 0)) FROM s {window} GROUP BY k;"
        );
        let records = input
            .iter()
            .enumerate()
            .map(|(index, (x, time))| record(index % 2, Some(*x)).timestamp(*time as i64));
        results_and_logged_bytes(format, &[STREAM, &query], records)
    }

    fn record(key: usize, x: Option<usize>) -> client::Record {
        let mut record = client::Record::new("t").key((key as i32).to_be_bytes().to_vec());
        record.value = x.map(|x| format!(r#"{{"x":{x}}}"#).into());
        record
    }

    #[test]
    fn extremes_of_a_table_give_the_results_of_plan_5_with_a_linear_changelog() {
        let table = STREAM.replace("STREAM", "TABLE").replace("KEY", "PRIMARY KEY");
        let query = "CREATE TABLE a AS SELECT x % 3 g, SUM(x), MIN(NULLIF(x, 3)), MAX(CAST(x AS STRING)) FROM s WHERE x <> 7 GROUP BY x % 3;";
        let run = |format, input: &[(usize, Option<usize>)]| {
            let records = input.iter().zip(0..).map(|((key, x), time)| record(*key, *x).timestamp(time));
            results_and_logged_bytes(format, &[&table, query], records)
        };
        let mut random = testkit::Random::seeded();
        let updates = Vec::from_iter((0..600).map(|_| (random.below(9), random.below(16).checked_sub(3))));
        assert_eq!(run(FORMAT, &updates).0, run(10, &updates).0);
        let bytes = |format, count| run(format, &Vec::from_iter((0..count).map(|x| (x, Some(x))))).1;
        assert!(bytes(FORMAT, 1000) <= 12 * bytes(FORMAT, 100));
        assert!(bytes(10, 1000) > 50 * bytes(10, 100));
    }

    #[test]
    fn ranking_by_the_key_of_a_join_needs_no_repartition() {
        let query = "CREATE TABLE a AS SELECT k, x FROM (SELECT l.k k, l.x - r.x x, ROW_NUMBER() OVER (PARTITION BY l.k ORDER BY l.x - r.x) n
        FROM s l JOIN s r WITHIN 1 HOUR ON l.k = r.k) WHERE n = 1;";
        let [old, new] = [10, FORMAT].map(|format| {
            let mut state = State::new(SchemasRef::default(), Properties::default());
            written(format, &[STREAM, query]).into_iter().for_each(|entry| state.apply(0, "", entry));
            let topics = state.engine.queries["CTAS_A_1"].planned.topology.internal_topics("test").len();
            let records = (0..40).map(|x| record(x % 3, Some(x * 7 % 23)).timestamp(x as i64));
            (topics, results_and_logged_bytes(format, &[STREAM, query], records).0)
        });
        assert!(!new.1.is_empty());
        assert_eq!(new, (old.0 - 1, old.1));
    }

    fn topology(format: u32, statements: &[&str]) -> streams::Topology {
        let mut state = State::new(SchemasRef::default(), Properties::default());
        written(format, statements).into_iter().for_each(|entry| state.apply(0, "", entry));
        state.engine.queries["CTAS_A_1"].planned.topology.clone()
    }

    #[test]
    fn the_values_of_sessions_merge_and_expire() {
        let query = "CREATE TABLE a AS SELECT k, COUNT_DISTINCT(x) n FROM s WINDOW SESSION (1 SECOND, GRACE PERIOD 1 MINUTE) GROUP BY k;";
        let mut driver = streams::TestDriver::new(&topology(FORMAT, &[STREAM, query])).unwrap();
        for (values, time, count) in
            [(0..250, 0, 250), (200..500, 2000, 300), (0..1, 1000, 500), (0..5, 600_000, 5)]
        {
            values.for_each(|x| driver.pipe_record(record(0, Some(x)).timestamp(time)).unwrap());
            assert_eq!(driver.read_records("A").pop().unwrap().value.unwrap(), format!(r#"{{"N":{count}}}"#));
        }
        let logged = driver.read_records("test-Aggregate-1-Distinct-changelog");
        let entries = std::collections::BTreeMap::from_iter(
            logged.into_iter().map(|record| (record.key, record.value)),
        );
        // The last session's values and end, and the last id.
        assert_eq!(entries.values().flatten().count(), 7);
    }

    fn ranking(over: &str, top: usize) -> String {
        format!(
            "CREATE TABLE a WITH (KEY_FORMAT='JSON') AS SELECT * FROM (SELECT k % 2 g, x, ROW_NUMBER() OVER ({over}) n FROM s) WHERE n <= {top};"
        )
    }

    #[test]
    fn ranking_gives_the_results_of_plan_5_and_logs_no_lists() {
        let mut random = testkit::Random::seeded();
        for source in [STREAM, &STREAM.replace("STREAM", "TABLE").replace("KEY", "PRIMARY KEY")] {
            let run = |format, query: &str, input: &[(usize, Option<usize>)]| {
                let records = input.iter().zip(0..).map(|((key, x), time)| record(*key, *x).timestamp(time));
                results_and_logged_bytes(format, &[source, query], records)
            };
            let mut input =
                Vec::from_iter((0..200).map(|_| (random.below(14), random.below(60).checked_sub(12))));
            input.retain(|(_, x)| x.is_some() || source != STREAM);
            for over in [
                "PARTITION BY k % 2 ORDER BY x / 4",
                "PARTITION BY k % 2 ORDER BY x / 4 DESC",
                "ORDER BY CAST(x AS STRING)",
            ] {
                for query in [1, 4].map(|top| ranking(over, top)) {
                    assert_eq!(run(FORMAT, &query, &input).0, run(10, &query, &input).0, "{source} {query}");
                }
            }
            let query = ranking("ORDER BY x", 1000);
            let bytes =
                |format, count| run(format, &query, &Vec::from_iter((0..count).map(|x| (x, Some(x))))).1;
            assert!(bytes(FORMAT, 300) <= 12 * bytes(FORMAT, 30));
            assert!(bytes(10, 300) > 50 * bytes(10, 30));
        }
    }

    #[test]
    fn ranking_stores_only_the_columns_that_it_may_return() {
        let source =
            "CREATE STREAM s (k INT KEY, x INT, wide STRING) WITH (KAFKA_TOPIC='t', VALUE_FORMAT='JSON');";
        for (columns, top, is_stored) in
            [("k, x", 2, false), ("*", 1, false), ("*", 2, true), ("k, x, LEN(wide) l", 2, true)]
        {
            let query = format!(
                "CREATE TABLE a AS SELECT k, n, x FROM (SELECT {columns}, ROW_NUMBER() OVER (PARTITION BY k ORDER BY x) n FROM s) WHERE n <= {top};"
            );
            let wide = record(0, None).value(format!(r#"{{"x":1,"wide":"{:1000}"}}"#, "")).timestamp(0);
            let (results, bytes) = results_and_logged_bytes(FORMAT, &[source, &query], [wide].into_iter());
            assert_eq!((results.len(), bytes > 1000), (1, is_stored), "{query}");
        }
    }

    #[test]
    fn a_key_that_gets_more_columns_is_repartitioned_only_for_a_join() {
        let pairs = "FROM s l JOIN s r WITHIN 1 HOUR ON l.k = r.k";
        let ranked = "(SELECT x, ROW_NUMBER() OVER (ORDER BY x) n FROM s)";
        for (select, saved) in [
            (
                format!(
                    "x, SUM(n) FROM (SELECT l.k k, r.x x, COUNT(*) n {pairs} GROUP BY l.k, r.x) GROUP BY x"
                ),
                1,
            ),
            (format!("l.x, r.x, COUNT(*) {pairs} GROUP BY l.x, r.x"), 0),
            (format!("* FROM {ranked} WHERE n < 3"), 1),
            (format!("* FROM {ranked} l JOIN {ranked} r ON l.n = r.n WHERE l.n < 3 AND r.n < 3"), 0),
        ] {
            let query = format!("CREATE TABLE a WITH (KEY_FORMAT='JSON') AS SELECT {select};");
            let [old, new] = [10, FORMAT].map(|format| {
                let topics = topology(format, &[STREAM, &query]).internal_topics("test");
                topics.iter().filter(|topic| topic.ends_with("repartition")).count()
            });
            assert_eq!(old - new, saved, "{query}");
        }
    }

    fn results_and_logged_bytes(
        format: u32,
        statements: &[&str],
        records: impl Iterator<Item = client::Record>,
    ) -> (Vec<String>, usize) {
        let topology = &topology(format, statements);
        let mut driver = streams::TestDriver::new(topology).unwrap();
        for record in records {
            driver.pipe_record(record).unwrap();
        }
        let results = driver.read_records("A").iter().map(|record| format!("{record:?}")).collect();
        let changelogs =
            topology.internal_topics("test").into_iter().filter(|topic| topic.ends_with("changelog"));
        let logged = changelogs.flat_map(|topic| driver.read_records(&topic));
        (
            results,
            logged
                .map(|record| {
                    crate::server::throttle::record_size(record.key.as_ref(), record.value.as_ref())
                })
                .sum(),
        )
    }

    #[test]
    fn count_distinct_gives_the_results_of_plan_5_with_a_linear_changelog() {
        testkit::long_test!(Sql);
        let mut random = testkit::Random::seeded();
        for window in [
            "",
            "WINDOW TUMBLING (SIZE 5 SECONDS, GRACE PERIOD 2 SECONDS)",
            "WINDOW HOPPING (SIZE 6 SECONDS, ADVANCE BY 4 SECONDS, GRACE PERIOD 3 SECONDS)",
            "WINDOW SESSION (700 MILLISECONDS, GRACE PERIOD 6 SECONDS)",
            "WINDOW SESSION (1 SECOND, RETENTION 20 SECONDS, GRACE PERIOD 2 SECONDS)",
        ] {
            let disordered =
                Vec::from_iter((0..600).map(|index| (random.below(12), index * 200 + random.below(12_000))));
            assert_eq!(
                count_distinct(FORMAT, window, &disordered).0,
                count_distinct(10, window, &disordered).0
            );
            let bytes =
                |format, count| count_distinct(format, window, &Vec::from_iter((0..count).map(|x| (x, 0)))).1;
            assert!(bytes(FORMAT, 1000) <= 10 * bytes(FORMAT, 100), "{window}");
            assert!(bytes(10, 1000) > 50 * bytes(10, 100), "{window}");
        }
    }

    #[test]
    fn a_plan_of_version_1_keeps_its_results_also_when_it_is_replaced() {
        const QUERY: &str = "TABLE a AS SELECT k, STDDEV_SAMP(x) AS d FROM s WHERE NOT x = 3 GROUP BY k;";
        for (format, expected) in [
            (5, [r#"{"D":0.0}"#, r#"{"D":0.0}"#, r#"{"D":2.0}"#].as_slice()),
            (FORMAT, &[r#"{"D":null}"#, r#"{"D":1.4142135623730951}"#]),
        ] {
            let mut state = State::new(SchemasRef::default(), Properties::default());
            written(format, &[STREAM, &format!("CREATE {QUERY}")])
                .into_iter()
                .for_each(|entry| state.apply(0, "", entry));
            state.apply(0, "", Entry { format: FORMAT, ..entry(&format!("CREATE OR REPLACE {QUERY}")) });
            assert_eq!(state.set_aside, []);
            let mut driver =
                streams::TestDriver::new(&state.engine.queries["CTAS_A_1"].planned.topology).unwrap();
            for value in ["{}", r#"{"x":0}"#, r#"{"x":2}"#] {
                driver
                    .pipe_record(client::Record::new("t").key(vec![0; 4]).value(value).timestamp(0))
                    .unwrap();
            }
            let found: Vec<_> =
                driver.read_records("A").into_iter().filter_map(|record| record.value).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_query_whose_state_would_move_is_not_started_and_later_ones_keep_their_ids() {
        let mut entries = written(
            FORMAT,
            &[
                STREAM,
                "CREATE TABLE a AS SELECT x, COUNT(*) FROM s GROUP BY x;",
                "CREATE STREAM b AS SELECT * FROM s;",
            ],
        );
        entries[1].plan.as_mut().unwrap().state[0] += "-of-an-older-planner";
        let mut state = State::new(SchemasRef::default(), Properties::default());
        entries.into_iter().for_each(|entry| state.apply(0, "", entry));
        assert_eq!(state.engine.queries.keys().collect::<Vec<_>>(), ["CSAS_B_2"]);
        assert!(state.set_aside[0].why.ends_with("It is not started, so that its state stays intact."));
    }

    #[test]
    fn a_stored_outer_join_keeps_its_plan_when_the_server_gets_the_eager_setting() {
        let join = "CREATE STREAM j AS SELECT a.k, b.x FROM s a LEFT JOIN s b WITHIN 1 HOUR ON a.k = b.x;";
        let properties = Properties([(EAGER_OUTER_JOIN.to_owned(), "true".to_owned())].into());
        let mut state = State::new(SchemasRef::default(), properties);
        written(9, &[STREAM, join]).into_iter().for_each(|entry| state.apply(0, "", entry));
        assert_eq!(state.set_aside, []);
        assert!(state.engine.queries["CSAS_J_1"].planned.topology.describe().contains("OUTERSHARED"));
    }

    #[test]
    fn what_cannot_be_carried_out_is_set_aside() {
        let mut state = State::new(SchemasRef::default(), Properties::default());
        state.apply(0, "a", entry("CREATE STREAM s (x INT) WITH (kafka_topic='t', value_format='JSON');"));
        state.apply(1, "b", entry("CREATE STREAM broken AS SELECT nothing FROM s;"));
        state.apply(2, "c", entry("CREATE STREAM o AS SELECT x + 1 AS y FROM s;"));
        assert_eq!(state.outcome("a").unwrap().as_ref().unwrap().message, "Stream created");
        assert_eq!(state.outcome("c").unwrap().as_ref().unwrap().query.as_deref(), Some("CSAS_O_1"));
        let aside: Vec<(i64, &str)> =
            state.set_aside.iter().map(|skipped| (skipped.offset, &*skipped.sql)).collect();
        assert_eq!(aside, [(1, "CREATE STREAM broken AS SELECT nothing FROM s;")]);
        assert_eq!(*state.changes().borrow(), 3);
    }

    #[test]
    fn a_topic_of_an_older_statement_keeps_the_length_of_bare_avro_bytes() {
        let schemas = SchemasRef(Arc::new(crate::ksql::conformance_tests::memory::Memory::default()));
        let mut state = State::new(schemas, Properties::default());
        for (format, sql) in [
            (
                3,
                "CREATE STREAM old (k BYTES KEY, x INT) WITH (kafka_topic='a', format='AVRO', partitions=2);",
            ),
            (
                4,
                "CREATE OR REPLACE STREAM old (k BYTES KEY, x INT, y INT) WITH (kafka_topic='a', format='AVRO');",
            ),
            (4, "CREATE STREAM again (k BYTES KEY, x INT) WITH (kafka_topic='a', format='AVRO');"),
            (4, "CREATE STREAM copied AS SELECT * FROM old;"),
            (
                4,
                "CREATE TABLE fresh (k BYTES PRIMARY KEY, z INT) WITH (kafka_topic='b', format='AVRO', partitions=2);",
            ),
            (4, "CREATE STREAM joined AS SELECT old.k, z FROM old JOIN fresh ON old.k = fresh.k;"),
        ] {
            state.apply(0, "", Entry { format, ..entry(sql) });
        }
        assert_eq!(state.set_aside, []);
        let key = [crate::data::value::Value::Bytes("ab".into())];
        for (name, expected) in [("OLD", "\x04ab"), ("AGAIN", "\x04ab"), ("COPIED", "ab"), ("FRESH", "ab")] {
            let codec = state.engine.catalog.sources[name].codec(true).unwrap();
            let bytes = codec.write(&key).unwrap().unwrap();
            assert_eq!(
                (&bytes[5..], &codec.read(&bytes).unwrap()[..]),
                (expected.as_bytes(), &key[..]),
                "{name}"
            );
        }
        let join = state.engine.queries["CSAS_JOINED_2"].planned.topology.describe();
        assert!(join.contains("-repartition"), "{join}");
    }

    #[test]
    fn a_stored_statement_keeps_its_columns() {
        let schemas =
            SchemasRef(std::sync::Arc::new(crate::ksql::conformance_tests::memory::Memory::default()));
        for subject in ["t-key", "t-value"] {
            schemas
                .0
                .register(
                    subject,
                    registry::Kind::Protobuf,
                    r#"syntax = "proto3"; message M { int32 id = 1; }"#,
                )
                .unwrap();
        }
        for (format, expected) in [(0, ["ID", "ID"]), (2, ["ID", "ID"]), (FORMAT, ["ROWKEY", "ID"])] {
            let mut state = State::new(schemas.clone(), Properties::default());
            state.apply(
                0,
                "a",
                Entry { format, ..entry("CREATE TABLE t WITH (kafka_topic='t', format='PROTOBUF');") },
            );
            let columns = &state.engine.catalog.sources["T"].schema.0;
            assert_eq!(columns.iter().map(|column| &*column.name).collect::<Vec<_>>(), expected);
        }
    }
}
