//! Tests snapshots, streaming and task crashes against a real PostgreSQL server.

mod failures;
mod rows;
mod warnings;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use connect::{
    Config, Properties, Result, SourceTask, SourceTaskContext, StoredOffsets, Tasks, Value, Warnings,
};
use testkit::servers::{self, PASSWORD};
use tokio_postgres::Client;

use crate::common::cdc::testing::{SIGNAL_TABLES, SIGNALS, show};
use crate::common::jdbc_url::Login;
use crate::common::postgres::open as open_postgres;

struct Database {
    client: Client,
    port: u16,
    name: String,
}

impl Database {
    async fn new() -> Option<Self> {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let server = tokio::task::spawn_blocking(servers::postgres).await.unwrap()?;
        let name = format!("capture{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let open = async |name: &str| {
            let address = format!("jdbc:postgresql://127.0.0.1:{}/{name}", server.port).parse().unwrap();
            open_postgres(&address, &Login::new(Some("tester"), Some(PASSWORD))).await.unwrap()
        };
        open("postgres").await.batch_execute(&format!("CREATE DATABASE {name}")).await.unwrap();
        Some(Self { client: open(&name).await, port: server.port, name })
    }

    async fn run(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    async fn task(&self, offsets: &StoredOffsets, more: &[(&str, &str)]) -> Result<Box<dyn SourceTask>> {
        Ok(self.watched_task(offsets, more).await?.0)
    }

    async fn watched_task(
        &self,
        offsets: &StoredOffsets,
        more: &[(&str, &str)],
    ) -> Result<(Box<dyn SourceTask>, Warnings)> {
        let port = self.port.to_string();
        let own = [
            ("database.hostname", "127.0.0.1"),
            ("database.port", &port),
            ("database.user", "tester"),
            ("database.password", PASSWORD),
            ("database.dbname", &self.name),
            ("topic.prefix", "shop"),
            ("slot.name", &self.name),
            ("poll.interval.ms", "100"),
            ("status.update.interval.ms", "100"),
        ];
        let settings = own.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let settings: Properties = settings.collect();
        let Tasks::Source(make) = super::source::PLUGIN.tasks else { panic!("it is a source") };
        let mut task = make();
        let config = Config::parse(&[super::source::PLUGIN.keys], &settings)?;
        task.start(SourceTaskContext::new(offsets.clone()), &config).await?;
        Ok((task, config.warnings().clone()))
    }
}

/// The next records as `topic op key before after`, with their offsets stored as a worker would.
async fn changes(task: &mut dyn SourceTask, offsets: &StoredOffsets, count: usize) -> Vec<String> {
    let (mut shown, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
    while shown.len() < count && Instant::now() < deadline {
        let records = task.poll().await.unwrap();
        let stored = records
            .iter()
            .filter_map(|record| Some((record.source_partition.clone(), record.source_offset.clone()?)));
        let stored: Vec<_> = stored.collect();
        for (partition, offset) in &stored {
            offsets.set((**partition).clone(), Some(offset.clone()));
        }
        if !stored.is_empty() {
            task.commit(&stored).await.unwrap();
        }
        shown.extend(records.iter().map(show));
    }
    shown
}

#[tokio::test]
async fn rows_come_first_and_then_each_change_once() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE TABLE orders (id int PRIMARY KEY, name text NOT NULL); INSERT INTO orders VALUES (1, 'one'), (2, 'two'); CREATE TABLE other (id int)").await;
    let offsets = StoredOffsets::default();
    let only = [
        ("table.include.list", "public.orders"),
        ("skipped.operations", "t"),
        ("publication.autocreate.mode", "filtered"),
    ];
    let mut task = database.task(&offsets, &only).await.unwrap();
    // This row is never part of the snapshot, whenever that is read.
    database.run("INSERT INTO orders VALUES (3, 'three')").await;
    let topic = "shop.public.orders";
    let first = [
        format!("{topic} {{id=1}} r null {{id=1,name=one}}"),
        format!("{topic} {{id=2}} r null {{id=2,name=two}}"),
        format!("{topic} {{id=3}} c null {{id=3,name=three}}"),
    ];
    assert_eq!(changes(&mut *task, &offsets, 3).await, first);

    database.run("BEGIN; UPDATE orders SET name = 'ONE' WHERE id = 1; DELETE FROM orders WHERE id = 2; UPDATE orders SET id = 4 WHERE id = 3; COMMIT; INSERT INTO other VALUES (1); TRUNCATE orders").await;
    let second = [
        format!("{topic} {{id=1}} u null {{id=1,name=ONE}}"),
        format!("{topic} {{id=2}} d {{id=2,name=}} null"),
        format!("{topic} {{id=2}} - - -"),
        format!("{topic} {{id=3}} d {{id=3,name=}} null"),
        format!("{topic} {{id=3}} - - -"),
        format!("{topic} {{id=4}} c null {{id=4,name=three}}"),
    ];
    assert_eq!(changes(&mut *task, &offsets, 6).await, second);
    // Drop the task without stopping it, as in a worker crash. The next one resumes at the stored offset.
    drop(task);
    database.run("ALTER TABLE orders ADD size int; INSERT INTO orders VALUES (5, 'five', 55)").await;
    let mut task = started_again(&database, &offsets, &only).await;
    assert_eq!(
        changes(&mut *task, &offsets, 1).await,
        [format!("{topic} {{id=5}} c null {{id=5,name=five,size=55}}")]
    );
    task.stop().await;
}

/// Starts a task, retrying while the slot is still active for the previous one.
async fn started_again(
    database: &Database,
    offsets: &StoredOffsets,
    more: &[(&str, &str)],
) -> Box<dyn SourceTask> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match database.task(offsets, more).await {
            Ok(task) => return task,
            Err(error) if error.is_retriable() && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn what_is_wrong_is_said() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE TABLE orders (id int PRIMARY KEY)").await;
    let offsets = StoredOffsets::default();
    let check = async |offsets: &StoredOffsets, more: &[(&str, &str)], expect: &str| {
        let said = database.task(offsets, more).await.err().unwrap().to_string();
        assert!(said.contains(expect), "{expect:?} is not in {said:?}");
    };
    check(
        &offsets,
        &[("publication.autocreate.mode", "disabled")],
        "there is no publication dbz_publication",
    )
    .await;
    check(&offsets, &[("slot.name", "Upper")], "a slot name must have 1 to 63 lowercase letters").await;
    check(&offsets, &[("table.include.list", "(")], "table.include.list").await;
    check(
        &offsets,
        &[("table.include.list", "none"), ("publication.autocreate.mode", "filtered")],
        "no table matches schema.include.list",
    )
    .await;
    check(&offsets, &[("database.password", "wrong")], "password authentication failed").await;
    let mut partition = connect::OffsetMap::new();
    partition.insert("server".to_owned(), "shop".into());
    offsets.set(partition, Some(super::stream::offset(7, None, 0)));
    check(&offsets, &[], "is gone, and with it the changes since").await;
}

#[test]
fn modes_are_read_in_any_letter_case_as_in_debezium() {
    let read = |case: fn(&str) -> String| {
        let mut settings = crate::common::testing::properties(&[
            ("database.hostname", "127.0.0.1"),
            ("database.user", "tester"),
            ("database.dbname", "shop"),
            ("topic.prefix", "shop"),
        ]);
        let modes = [
            ("database.sslmode", "verify-ca"),
            ("publication.autocreate.mode", "filtered"),
            ("snapshot.mode", "always"),
            ("decimal.handling.mode", "double"),
            ("time.precision.mode", "connect"),
            ("interval.handling.mode", "string"),
            ("skipped.operations", "d"),
        ];
        settings.extend(modes.map(|(name, value)| (name.to_owned(), case(value))));
        let settings =
            super::config::Settings::of(&Config::parse(&[super::source::PLUGIN.keys], &settings).unwrap())
                .unwrap();
        assert!(settings.selection.skips("d"));
        format!("{settings:?} {:?}", settings.address.parameters)
    };
    assert_eq!(read(str::to_uppercase), read(str::to_owned));
}

#[tokio::test]
async fn a_requested_snapshot_is_repeated_after_a_crash_and_precedes_later_changes() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run(SIGNAL_TABLES).await;
    let offsets = StoredOffsets::default();
    let settings = [
        ("table.include.list", "public.t"),
        ("publication.autocreate.mode", "filtered"),
        ("signal.data.collection", "public.signals"),
        ("snapshot.mode", "no_data"),
        ("max.batch.size", "1"),
    ];
    let mut task = database.task(&offsets, &settings).await.unwrap();
    database.run(SIGNALS).await;
    database.run("UPDATE t SET id = id WHERE id = 1").await;
    let row = |id: i32| format!("shop.public.t {{id={id}}} r null {{id={id}}}");
    assert_eq!(changes(&mut *task, &offsets, 4).await[3..], [row(2)]);
    drop(task);
    let mut task = started_again(&database, &offsets, &settings).await;
    let update = "shop.public.t {id=1} u null {id=1}".to_owned();
    assert_eq!(changes(&mut *task, &offsets, 8).await[3..], [row(2), row(3), row(4), row(5), update]);
}

#[tokio::test]
async fn heartbeats_run_their_query() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE TABLE beats (id int PRIMARY KEY)").await;
    let offsets = StoredOffsets::default();
    let settings =
        [("heartbeat.interval.ms", "600000"), ("heartbeat.action.query", "INSERT INTO beats VALUES (1);")];
    assert_eq!(
        changes(&mut *database.task(&offsets, &settings).await.unwrap(), &offsets, 2).await,
        ["__debezium-heartbeat.shop {serverName=shop} - - -", "shop.public.beats {id=1} c null {id=1}"]
    );
}

#[tokio::test]
async fn key_columns_are_patterns_and_default_to_the_primary_key() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    for table in ["a", "b"] {
        database
            .run(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, shop int); INSERT INTO {table} VALUES (1, 2)"
            ))
            .await;
    }
    let mut task = database
        .task(&StoredOffsets::default(), &[("message.key.columns", "public.a:SH.P;public.b:absent")])
        .await
        .unwrap();
    let records = crate::common::testing::polled(&mut *task, 2).await.unwrap();
    assert_eq!(
        Vec::from_iter(records.iter().map(|source_record| source_record.record.key.value.to_string())),
        ["Struct{shop=2}", "Struct{id=1}"]
    );
}

#[tokio::test]
async fn a_chosen_key_column_may_be_null() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE TABLE t (id int PRIMARY KEY, shop text); INSERT INTO t VALUES (1, NULL)").await;
    let mut task = database
        .task(&StoredOffsets::default(), &[("message.key.columns", "public.t:id,shop")])
        .await
        .unwrap();
    let key = crate::common::testing::polled(&mut *task, 1).await.unwrap().remove(0).record.key;
    let json = connect::converter::make("JsonConverter", &Properties::new())
        .unwrap()
        .write("", &key)
        .unwrap()
        .unwrap();
    assert!(json.ends_with(br#"{"id":1,"shop":null}}"#));
}

#[tokio::test]
async fn transactions_have_boundaries_and_offsets_name_their_log() {
    testkit::long_test!(Connect);
    let (Some(database), offsets) = (Database::new().await, StoredOffsets::default()) else { return };
    database.run("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut task = database
        .task(&offsets, &[("provide.transaction.metadata", "true"), ("snapshot.mode", "no_data")])
        .await
        .unwrap();
    database.run("INSERT INTO t VALUES (1), (2)").await;
    let shown = changes(&mut *task, &offsets, 4).await;
    assert_eq!(
        shown.iter().map(|record| record.starts_with("shop.transaction")).collect::<Vec<_>>(),
        [true, false, false, true]
    );
    task.stop().await;
    let (partition, stored) = offsets.all().remove(0);
    for (field, value, cause) in [
        ("ottla.system_id", "1".into(), "belongs to the database system"),
        ("ottla.timeline", 2.into(), "end of timeline 2"),
        ("lsn_commit", (1_u64 << 50).into(), "end of timeline 1"),
    ] {
        let mut offset = stored.clone();
        offset[field] = value;
        offsets.set(partition.clone(), Some(offset));
        assert!(database.task(&offsets, &[]).await.err().unwrap().to_string().contains(cause));
    }
}
