//! Against real MySQL and MariaDB servers.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use connect::{StoredOffsets, Value};
use testkit::servers::{self, PASSWORD, Server};

use super::*;
use crate::common::cdc::testing::{SIGNAL_TABLES, SIGNALS, show, warned};

mod generated;
mod history;
mod offsets;
mod settings;
mod statements;

struct Database {
    connection: Connection,
    name: String,
    properties: Properties,
    offsets: StoredOffsets,
}

impl Database {
    async fn on(server: &Server) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(100);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed).to_string();
        let name = format!("capture{number}");
        let properties = crate::common::testing::properties(&[
            ("database.hostname", "127.0.0.1"),
            ("database.port", &server.port.to_string()),
            ("database.user", "tester"),
            ("database.password", PASSWORD),
            ("database.server.id", &number),
            ("database.include.list", &name),
            ("topic.prefix", "shop"),
            ("include.schema.changes", "false"),
            ("poll.interval.ms", "50"),
        ]);
        let mut database =
            Self { connection: open(&properties).await, name, properties, offsets: StoredOffsets::default() };
        database.run(&format!("CREATE DATABASE {0} CHARACTER SET utf8mb4; USE {0}", database.name)).await;
        database
    }

    /// One on MySQL and one on MariaDB.
    async fn both() -> Vec<Self> {
        let starts = [servers::mysql, servers::mariadb].map(tokio::task::spawn_blocking);
        let mut all = Vec::new();
        for start in starts {
            if let Some(server) = start.await.unwrap() {
                all.push(Self::on(server).await);
            }
        }
        all
    }

    /// The same on servers with the default `binlog_row_metadata`, whose binlogs have no column names.
    async fn without_names() -> Vec<Self> {
        static SERVERS: [OnceLock<std::result::Result<Server, String>>; 2] = [const { OnceLock::new() }; 2];
        let starts =
            [(&SERVERS[0], servers::start_mysql as fn() -> _), (&SERVERS[1], servers::start_mariadb)]
                .map(|(server, start)| tokio::task::spawn_blocking(move || server.get_or_init(start)));
        let mut all = Vec::new();
        for start in starts {
            if let Some(server) = testkit::require(start.await.unwrap().as_ref()) {
                let mut database = Self::on(server).await;
                database.run("SET GLOBAL binlog_row_metadata = DEFAULT").await;
                all.push(database);
            }
        }
        all
    }

    async fn all() -> Vec<Self> {
        let (full, default) = tokio::join!(Self::both(), Self::without_names());
        full.into_iter().chain(default).collect()
    }

    async fn run(&mut self, statements: &str) {
        for sql in statements.split("; ") {
            self.connection.query(sql).await.unwrap();
        }
    }

    async fn start(&self, more: &[(&str, &str)]) -> Result<Running> {
        let properties =
            self.properties.clone().into_iter().chain(crate::common::testing::properties(more)).collect();
        let config = Config::parse(&[MYSQL.keys], &properties)?;
        let (mut task, started) = (CaptureTask { label: "mysql", running: None }, Instant::now());
        // A statement of another test can delay the snapshot's lock.
        while let Err(error) = task.start(SourceTaskContext::new(self.offsets.clone()), &config).await {
            if !error.is_retriable() || started.elapsed() > testkit::timeout() {
                return Err(error);
            }
        }
        Ok(task.running.unwrap())
    }

    /// The source partition of the binlog position, and its offset.
    fn position(&self) -> (connect::OffsetMap, connect::OffsetMap) {
        self.offsets.all().into_iter().find(|(partition, _)| partition.len() == 1).unwrap()
    }

    /// Polls once, and stores the offsets as a worker would.
    async fn poll(&self, task: &mut Running) -> Result<Vec<SourceRecord>> {
        let records = task.next().await.inspect_err(|_| task.phase = Phase::Disconnected)?;
        crate::common::testing::store(&self.offsets, &records, &task.context);
        Ok(records)
    }

    async fn records(&self, task: &mut Running, count: usize) -> Vec<SourceRecord> {
        let (mut records, started) = (Vec::new(), Instant::now());
        while records.len() < count || matches!(task.phase, Phase::Snapshot(_)) {
            assert!(started.elapsed() < testkit::timeout(), "{} of {count} records", records.len());
            records.extend(self.poll(task).await.unwrap());
        }
        records
    }

    async fn expect(&self, task: &mut Running, expected: &[&str]) {
        let records = self.records(task, expected.len()).await;
        let shown: Vec<_> =
            records.iter().map(|record| show(record).replace(&format!("shop.{}.", self.name), "")).collect();
        assert_eq!(shown, expected, "MariaDB: {}", self.connection.is_mariadb);
    }

    async fn failure(&self, task: &mut Running) -> String {
        let started = Instant::now();
        loop {
            assert!(started.elapsed() < testkit::timeout(), "the task does not fail");
            if let Err(error) = self.poll(task).await {
                return error.to_string();
            }
        }
    }
}

async fn open(properties: &Properties) -> Connection {
    Connection::open(&Settings::of(&Config::parse(&[MYSQL.keys], properties).unwrap(), "mysql").unwrap())
        .await
        .unwrap()
}

#[tokio::test]
async fn changes_follow_the_snapshot_and_keep_their_columns_through_ddl() {
    testkit::long_test!(Connect);
    for mut database in Database::all().await {
        database.run("CREATE TABLE t (id INT PRIMARY KEY, name TEXT, card TEXT); INSERT INTO t VALUES (1, 'one', '4'), (2, 'two', '5'); CREATE TABLE other (id INT)").await;
        let settings = [
            ("table.exclude.list", ".*other"),
            ("column.mask.with.2.chars", ".*card"),
            ("skipped.operations", "none"),
        ];
        let mut task = database.start(&settings).await.unwrap();
        database.run("INSERT INTO other VALUES (1); BEGIN; UPDATE t SET name = NULL WHERE id = 1; UPDATE t SET id = 3 WHERE id = 2; COMMIT").await;
        let expected = [
            "t {id=1} r null {id=1,name=one,card=**}",
            "t {id=2} r null {id=2,name=two,card=**}",
            "t {id=1} u {id=1,name=one,card=**} {id=1,card=**}",
            "t {id=2} d {id=2,name=two,card=**} null",
            "t {id=2} - - -",
            "t {id=3} c null {id=3,name=two,card=**}",
        ];
        database.expect(&mut task, &expected).await;
        drop(task);
        // The catalog never shows the definitions in between.
        database.run("ALTER TABLE t DROP card, ADD size INT FIRST; INSERT INTO t VALUES (44, 4, 'four'); FLUSH BINARY LOGS; \
                      ALTER TABLE t CHANGE size weight INT UNSIGNED AFTER name; DELETE FROM t WHERE id = 4; TRUNCATE t; RENAME TABLE t TO u; INSERT INTO u VALUES (5, 'five', 4000000000)").await;
        let expected = [
            "t {id=4} c null {size=44,id=4,name=four}",
            "t {id=4} d {id=4,name=four,weight=44} null",
            "t {id=4} - - -",
            "t null t null null",
            "u {id=5} c null {id=5,name=five,weight=4000000000}",
        ];
        database.expect(&mut database.start(&settings).await.unwrap(), &expected).await;
    }
}

#[tokio::test]
async fn a_requested_snapshot_is_repeated_after_a_crash_and_precedes_later_changes() {
    testkit::long_test!(Connect);
    for mut database in Database::all().await {
        database.run(SIGNAL_TABLES).await;
        let signals = format!("{}.signals", database.name);
        let settings = [
            ("table.include.list", r".*\.t"),
            ("signal.data.collection", &*signals),
            ("snapshot.mode", "no_data"),
            ("max.batch.size", "1"),
        ];
        let mut task = database.start(&settings).await.unwrap();
        database.run(&format!("{SIGNALS}; DELETE FROM t WHERE id = 1")).await;
        for expected in [&["r2"][..], &["r2", "r3", "r4", "r5", "d1"]] {
            let records = database.records(&mut task, 3 + expected.len()).await;
            let short = |SourceRecord { record, .. }: &SourceRecord| {
                format!(
                    "{}{}",
                    record.value.value.field("op").unwrap(),
                    record.key.value.field("id").unwrap()
                )
            };
            assert_eq!(records[3..3 + expected.len()].iter().map(short).collect::<Vec<_>>(), expected);
            assert_eq!(
                records[3].record.value.value.field("source").unwrap().field("snapshot"),
                Some(&"incremental".into())
            );
            drop(task);
            task = database.start(&settings).await.unwrap();
        }
    }
}

#[tokio::test]
async fn heartbeats_run_their_query() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE beats (id INT PRIMARY KEY)").await;
        let query = format!("INSERT INTO {}.beats VALUES (1)", database.name);
        let mut task = database
            .start(&[("heartbeat.interval.ms", "600000"), ("heartbeat.action.query", &query)])
            .await
            .unwrap();
        database
            .expect(
                &mut task,
                &["__debezium-heartbeat.shop {serverName=shop} - - -", "beats {id=1} c null {id=1}"],
            )
            .await;
    }
}

#[tokio::test]
async fn rows_that_were_logged_and_rolled_back_are_dropped() {
    testkit::long_test!(Connect);
    // MySQL with GTIDs does not allow these transactions.
    let Some(server) = tokio::task::spawn_blocking(servers::mariadb).await.unwrap() else { return };
    let mut database = Database::on(server).await;
    database
        .run("CREATE TABLE t (id INT PRIMARY KEY); CREATE TABLE m (id INT PRIMARY KEY) ENGINE=MyISAM")
        .await;
    let mut task = database.start(&[("max.batch.size", "3"), ("snapshot.mode", "no_data")]).await.unwrap();
    database
            .run("BEGIN; INSERT INTO t VALUES (1); CREATE TEMPORARY TABLE x (i INT); INSERT INTO m VALUES (2); ROLLBACK; \
                  BEGIN; INSERT INTO t VALUES (3); SAVEPOINT s; INSERT INTO t VALUES (4); INSERT INTO m VALUES (5); ROLLBACK TO s; \
                  INSERT INTO t VALUES (6); COMMIT")
            .await;
    database
        .expect(
            &mut task,
            &[
                "m {id=2} c null {id=2}",
                "m {id=5} c null {id=5}",
                "t {id=3} c null {id=3}",
                "t {id=6} c null {id=6}",
            ],
        )
        .await;
    database.run("BEGIN; INSERT INTO t VALUES (7); SAVEPOINT s; INSERT INTO t VALUES (8), (9), (10), (11); INSERT INTO m VALUES (12); ROLLBACK TO s; COMMIT").await;
    assert!(database.failure(&mut task).await.contains("changes that were already sent"));
}

/// A type, a literal, and the value that it becomes. Bytes are hexadecimal.
const TYPES: &[(&str, &str, &str)] = &[
    ("YEAR", "2155", "2155"),
    ("BIT(1)", "1", "true"),
    ("BIT(10)", "b'1000000001'", "0102"),
    ("TINYINT", "-128", "-128"),
    ("TINYINT UNSIGNED", "255", "255"),
    ("SMALLINT UNSIGNED NOT NULL DEFAULT 7", "65535", "65535"),
    ("MEDIUMINT", "-8388608", "-8388608"),
    ("INT(8) ZEROFILL", "4294967295", "4294967295"),
    ("BIGINT", "-9223372036854775808", "-9223372036854775808"),
    ("BIGINT UNSIGNED", "18446744073709551615", "18446744073709551615"),
    ("FLOAT", "1234567.875", "1234567.9"),
    ("DOUBLE", "0.30000000000000004", "0.30000000000000004"),
    (
        "DECIMAL(30, 12) NOT NULL DEFAULT 1.5",
        "-100000000200000003.000000004005",
        "-100000000200000003.000000004005",
    ),
    ("DECIMAL(4, 4)", "0.05", "0.0500"),
    ("DECIMAL(9)", "-1", "-1"),
    ("POINT", "POINT(1.5, -2)", "1.5"),
    ("CHAR(100) NOT NULL DEFAULT 'it''s'", "'Zoë 🙂 '", "Zoë 🙂"),
    ("VARCHAR(300) CHARACTER SET latin1", "'€ ß'", "€ ß"),
    ("TEXT CHARACTER SET cp1251", "'Жук'", "Жук"),
    ("VARCHAR(9) CHARACTER SET utf16", "'🙂'", "🙂"),
    ("BINARY(3)", "X'ff'", "ff0000"),
    ("LONGBLOB", "X'00fe'", "00fe"),
    ("ENUM('a', 'it''s', 'ü') CHARACTER SET latin1 NOT NULL DEFAULT 'a'", "'ü'", "ü"),
    ("SET('a', 'b', 'c')", "'c,a'", "a,c"),
    ("DATE", "'1969-12-31'", "-1"),
    ("DATE", "'0000-00-00'", "null"),
    ("DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP", "'0000-00-00'", "0"),
    ("TIME", "'838:59:59'", "3020399000000"),
    ("TIME(2)", "'-00:00:01.25'", "-1250000"),
    ("TIME(6)", "'-100:00:00.000001'", "-360000000001"),
    ("DATETIME(3)", "'1000-01-01 00:00:00.123'", "-30610223999877"),
    ("DATETIME(6)", "'9999-12-31 23:59:59.999999'", "253402300799999999"),
    ("TIMESTAMP(4) NULL", "'2024-02-29 12:00:00.5'", "2024-02-29T12:00:00.5Z"),
    (
        "JSON",
        r#"'{"a": [1, -70000, 2.5, null, true, "é\\n"], "big": 18446744073709551615}'"#,
        r#"{"a":[1,-70000,2.5,null,true,"é\n"],"big":18446744073709551615}"#,
    ),
    ("TEXT CHARACTER SET sjis", "X'816061b1'", "\u{301c}aｱ"),
    ("TEXT CHARACTER SET ujis", "X'a1dd8fb0a13f'", "\u{2212}丂?"),
    ("TEXT CHARACTER SET big5", "X'c740a440'", "エ一"),
    ("TEXT CHARACTER SET cp850", "X'82'", "é"),
];
const MYSQL_TYPES: &[(&str, &str, &str)] = &[
    (
        "JSON",
        "JSON_ARRAY(1.50, DATE'2024-02-29', TIME'-01:02:03', TIMESTAMP'2024-02-29 01:02:03.4')",
        r#"[1.50,"2024-02-29","-01:02:03.000000","2024-02-29 01:02:03.400000"]"#,
    ),
    ("VECTOR(2)", "STRING_TO_VECTOR('[1.5, -2]')", "1.5"),
    ("VARCHAR(9) CHARACTER SET latin2", "'ř'", "ř"),
];
const MARIADB_TYPES: &[(&str, &str, &str)] = &[
    ("UUID", "'123e4567-e89b-12d3-a456-426614174000'", "123e4567-e89b-12d3-a456-426614174000"),
    ("INET6", "'2001:db8::'", "2001:db8::"),
    ("INET4", "'10.0.0.0'", "10.0.0.0"),
    ("TEXT CHARACTER SET latin2 UNIQUE", "'ř'", "ř"),
];

#[tokio::test]
async fn the_snapshot_and_the_binlog_agree_on_every_type() {
    testkit::long_test!(Connect);
    fn shown(value: &Value) -> String {
        match value {
            Value::Bytes(bytes) => hex::encode(bytes),
            Value::Struct(point) => shown(&point.values()[0]),
            Value::Array(vector) => shown(&vector[0]),
            Value::String(json) if json.starts_with(['{', '[']) => json.replace(": ", ":").replace(", ", ","),
            other => other.to_string(),
        }
    }
    for mut database in Database::all().await {
        let types =
            [TYPES, if database.connection.is_mariadb { MARIADB_TYPES } else { MYSQL_TYPES }].concat();
        let columns: String =
            types.iter().enumerate().map(|(index, (kind, ..))| format!(", c{index} {kind}")).collect();
        let insert = format!(
            "INSERT INTO t VALUES (1, 2{})",
            types.iter().map(|(_, literal, _)| format!(", {literal}")).collect::<String>()
        );
        database.run(&format!("CREATE TABLE t (b INT, a INT{columns}, PRIMARY KEY (a, b)); {insert}")).await;
        let mut task = database
            .start(&[
                ("bigint.unsigned.handling.mode", "precise"),
                ("database.zeroDateTimeBehavior", "convertToNull"),
            ])
            .await
            .unwrap();
        if !database.connection.is_mariadb {
            database.run("SET binlog_transaction_compression = ON").await;
        }
        database.run(&format!("DELETE FROM t; {insert}")).await;
        let records = database.records(&mut task, 4).await;
        for record in [&records[0].record, &records[3].record] {
            let Some(Value::Struct(row)) = record.value.value.field("after") else { panic!("{record:?}") };
            for ((kind, _, expected), value) in types.iter().zip(&row.values()[2..]) {
                assert_eq!(
                    shown(value),
                    *expected,
                    "{kind} in {}",
                    record.value.value.field("source").unwrap()
                );
            }
            for (value, (_, schema)) in row.values().iter().zip(row.schema().fields().iter()) {
                value.check(schema).unwrap();
            }
            assert_eq!(record.key.value.to_string(), "Struct{a=2,b=1}");
            assert_eq!(row.schema().fields().get("c16").unwrap().default, Some("it's".into()));
        }
        assert_eq!(records[0].record.value.schema, records[3].record.value.schema);
    }
}

#[tokio::test]
async fn changes_that_cannot_be_captured_fail_with_their_position() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database
            .run("CREATE TABLE t (id INT PRIMARY KEY, n BIGINT UNSIGNED); INSERT INTO t VALUES (1, 1)")
            .await;
        for (statements, cause) in [
            (
                "SET binlog_row_image = MINIMAL; UPDATE t SET n = 2; SET binlog_row_image = FULL",
                "binlog_row_image=FULL",
            ),
            (
                "SET binlog_format = STATEMENT; UPDATE t SET n = 3; SET binlog_format = ROW",
                "binlog_format=ROW",
            ),
            (
                "UPDATE t SET n = 18446744073709551615",
                "t.n: 18446744073709551615 needs bigint.unsigned.handling.mode=precise",
            ),
        ] {
            database.offsets = StoredOffsets::default();
            let mut task = database.start(&[("snapshot.mode", "no_data")]).await.unwrap();
            database.run(statements).await;
            let failure = database.failure(&mut task).await;
            assert!(failure.starts_with("the binlog at binlog.0") && failure.contains(cause), "{failure}");
        }
        let error = database
            .start(&[("database.password", "wrong"), ("database.ssl.mode", "disabled")])
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("Access denied"), "{error}");
    }
}

#[tokio::test]
async fn a_large_row_and_ddl_arrive_for_a_user_with_the_documented_privileges() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        let user = database.name.clone();
        // The shared user cannot grant privileges.
        let mut root = database.properties.clone();
        root.extend(crate::common::testing::properties(&[
            ("database.user", "root"),
            ("database.password", ""),
        ]));
        let mut root = open(&root).await;
        root.query(&format!("CREATE USER {user}@'127.0.0.1' IDENTIFIED BY 'pässword'")).await.unwrap();
        root.query(&format!(
            "GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {user}@'127.0.0.1'"
        ))
        .await
        .unwrap();
        let login = [
            ("database.user", &*user),
            ("database.password", "pässword"),
            ("database.ssl.mode", "disabled"),
            ("include.schema.changes", "true"),
        ];
        let mut task = database.start(&login).await.unwrap();
        database.run("CREATE TABLE t (a LONGTEXT, b LONGTEXT); INSERT INTO t VALUES (REPEAT('a', 9000000), REPEAT('b', 9000000))").await;
        let records = database.records(&mut task, 2).await;
        let [ddl, row] = [0, 1].map(|index| &records[index].record);
        assert_eq!(
            (&*ddl.topic, ddl.value.value.field("ddl")),
            ("shop", Some(&"CREATE TABLE t (a LONGTEXT, b LONGTEXT)".into()))
        );
        assert!(row.value.value.field("after").unwrap().field("b") == Some(&"b".repeat(9_000_000).into()));
    }
}

#[tokio::test]
async fn no_row_is_lost_wherever_the_connection_drops() {
    testkit::long_test!(Connect);
    let Some(server) = tokio::task::spawn_blocking(servers::mariadb).await.unwrap() else { return };
    let (mut database, proxy) = (Database::on(server).await, testkit::FaultProxy::start(server.port));
    database.run("CREATE TABLE t (id INT PRIMARY KEY)").await;
    for step in 1.. {
        database.run("DELETE FROM t; INSERT INTO t VALUES (1), (2), (3)").await;
        database.offsets = StoredOffsets::default();
        let mut task = database
            .start(&[("database.port", &proxy.port().to_string()), ("max.batch.size", "1")])
            .await
            .unwrap();
        database
            .run(
                "BEGIN; INSERT INTO t VALUES (4); INSERT INTO t VALUES (5); COMMIT; INSERT INTO t VALUES (6)",
            )
            .await;
        proxy.fail_at(step);
        let (mut keys, started) = (BTreeSet::new(), Instant::now());
        while keys.len() < 6 {
            assert!(started.elapsed() < testkit::timeout(), "fault {step}: {keys:?}");
            match database.poll(&mut task).await {
                Ok(records) => keys
                    .extend(records.iter().map(|source_record| source_record.record.key.value.to_string())),
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
        // Other tests write to this binlog too, so there may be no last step.
        if !proxy.disarm() || step == 60 {
            break;
        }
    }
}

#[tokio::test]
async fn a_server_crash_is_survived_and_a_purged_binlog_is_reported() {
    testkit::long_test!(Connect);
    let started = tokio::task::spawn_blocking(servers::start_mariadb).await.unwrap();
    let Some(mut server) = testkit::require(started) else { return };
    let mut database = Database::on(&server).await;
    database.run("SET GLOBAL innodb_flush_log_at_trx_commit = 1; CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let mut task = database.start(&[]).await.unwrap();
    database.run("INSERT INTO t VALUES (2)").await;
    database.expect(&mut task, &["t {id=1} r null {id=1}", "t {id=2} c null {id=2}"]).await;
    server.crash();
    assert!(database.failure(&mut task).await.contains("the binlog at"));
    database.connection = open(&database.properties).await;
    database
        .run(&format!(
            "SET GLOBAL innodb_flush_log_at_trx_commit = 1; USE {}; INSERT INTO t VALUES (3)",
            database.name
        ))
        .await;
    database.expect(&mut task, &["t {id=3} c null {id=3}"]).await;
    drop(task);
    database.run("DELETE FROM t WHERE id < 3").await;
    // This ends the server's thread for the dropped task, which would block the reset.
    server.crash();
    database.connection = open(&database.properties).await;
    database.run("RESET MASTER TO 9").await;
    let error = database.start(&[]).await.err().unwrap().to_string();
    assert!(error.starts_with("the binlog at binlog.0") && error.contains("was purged"), "{error}");
    let mut task = database.start(&[("snapshot.mode", "when_needed")]).await.unwrap();
    database.expect(&mut task, &["t {id=3} r null {id=3}"]).await;
    let gap = task.settings.selection.warnings.list().pop().unwrap();
    assert!(gap.lossy && gap.message.starts_with("missed changes: the binlog at"), "{gap:?}");
    drop(task);
    database.run("SET GLOBAL server_id = 2").await;
    assert!(database.start(&[]).await.err().unwrap().to_string().contains("belongs to the server 1"));
    database.run("SET GLOBAL binlog_row_image = MINIMAL").await;
    assert!(database.start(&[]).await.err().unwrap().to_string().contains("binlog_row_image='FULL'"));
}

#[tokio::test]
async fn a_listed_table_that_vanishes_is_a_problem_until_it_returns() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)").await;
        let mut task =
            database.start(&[("table.include.list", &format!("{}.t", database.name))]).await.unwrap();
        database.records(&mut task, 1).await;
        for (statement, is_gone) in
            [("DO 0", false), ("RENAME TABLE t TO u", true), ("RENAME TABLE u TO t", false)]
        {
            database.run(statement).await;
            let started = Instant::now();
            loop {
                assert!(started.elapsed() < testkit::timeout(), "{statement}");
                task.tables_checked_at = Instant::now() - TABLE_CHECK_INTERVAL;
                database.poll(&mut task).await.unwrap();
                let is_checked =
                    matches!(&task.phase, Phase::Stream(stream) if !stream.may_have_other_tables);
                let cause = task.settings.selection.warnings.input_problem(InputProblem::Unreadable);
                if is_checked
                    && cause.is_some_and(|cause| cause.contains("was dropped or renamed")) == is_gone
                {
                    break;
                }
            }
        }
    }
}
