//! Dropped connections, lost slots and concurrent DDL.

use std::collections::BTreeSet;

use super::*;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";

async fn slots(database: &Database) -> usize {
    database
        .client
        .query("SELECT FROM pg_replication_slots WHERE slot_name = $1", &[&database.name])
        .await
        .unwrap()
        .len()
}

async fn drop_slot(database: &Database) {
    while slots(database).await > 0 {
        let _ = database.client.execute("SELECT pg_drop_replication_slot($1)", &[&database.name]).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn no_row_is_lost_wherever_the_connection_drops() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run(TABLE).await;
    let proxy = testkit::FaultProxy::start(database.port);
    for step in 1.. {
        database.run("TRUNCATE t; INSERT INTO t VALUES (1), (2), (3)").await;
        let mut task = database
            .task(
                &StoredOffsets::default(),
                &[("database.port", &proxy.port().to_string()), ("max.batch.size", "1")],
            )
            .await
            .unwrap();
        database.run("INSERT INTO t VALUES (4), (5)").await;
        database.run("INSERT INTO t VALUES (6)").await;
        proxy.fail_at(step);
        let (mut keys, deadline) = (BTreeSet::new(), Instant::now() + Duration::from_secs(30));
        while keys.len() < 6 {
            assert!(Instant::now() < deadline, "fault {step}: {keys:?}");
            match task.poll().await {
                Ok(records) => keys
                    .extend(records.iter().map(|source_record| source_record.record.key.value.to_string())),
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
        if !proxy.disarm() {
            break;
        }
        drop(task);
        drop_slot(&database).await;
    }
}

#[tokio::test]
async fn the_slot_is_dropped_on_stop_during_a_poll() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    let mut task = database
        .task(
            &StoredOffsets::default(),
            &[("slot.drop.on.stop", "true"), ("snapshot.mode", "no_data"), ("poll.interval.ms", "60000")],
        )
        .await
        .unwrap();
    tokio::time::timeout(Duration::from_millis(20), task.poll()).await.unwrap_err();
    task.stop().await;
    assert_eq!(slots(&database).await, 0);
}

#[tokio::test]
async fn a_recreated_slot_is_noticed() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run(TABLE).await;
    let offsets = StoredOffsets::default();
    changes(&mut *database.task(&offsets, &[]).await.unwrap(), &offsets, 1).await;
    drop_slot(&database).await;
    database.run("INSERT INTO t VALUES (2)").await;
    database.run("SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')").await;
    assert!(
        database
            .task(&offsets, &[])
            .await
            .err()
            .unwrap()
            .to_string()
            .contains("starts after the stored offset")
    );
    let (mut task, warnings) =
        database.watched_task(&offsets, &[("snapshot.mode", "when_needed")]).await.unwrap();
    assert_eq!(changes(&mut *task, &offsets, 2).await.len(), 2);
    let gap = warnings.list().pop().unwrap();
    assert!(gap.lossy && gap.message.starts_with("missed changes: the slot"), "{gap:?}");
}

#[tokio::test]
async fn tables_cannot_be_rewritten_during_the_snapshot() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run(TABLE).await;
    let offsets = StoredOffsets::default();
    let mut task = database.task(&offsets, &[]).await.unwrap();
    database
        .client
        .batch_execute("SET lock_timeout = 50; ALTER TABLE t ALTER id TYPE bigint")
        .await
        .unwrap_err();
    assert_eq!(changes(&mut *task, &offsets, 1).await.len(), 1);
}

#[tokio::test]
async fn client_certificates_and_verify_ca() {
    testkit::long_test!(Connect);
    let Some(()) = testkit::require_program("openssl") else { return };
    let Some(server) = testkit::require(servers::start_postgres()) else { return };
    let address = format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port).parse().unwrap();
    let client = open_postgres(&address, &Login::new(Some("tester"), Some(PASSWORD))).await.unwrap();
    let data: String = client.query_one("SHOW data_directory", &[]).await.unwrap().get(0);
    let script = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        $new -subj /CN=ca -keyout ca.key -out ca.crt
        $new -subj /CN=tester -keyout server.key -out server.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE
        chown --reference=. server.key
        echo 'hostssl all all all cert' >pg_hba.conf
        printf \"ssl=on\\nssl_ca_file='ca.crt'\\n\" >>postgresql.conf";
    let made = std::process::Command::new("sh").args(["-ec", script]).current_dir(&data).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let database = Database { client, port: server.port, name: "postgres".to_owned() };
    database.run("SELECT pg_reload_conf(), pg_sleep(0.5)").await;
    let [ca, certificate, key] = ["ca.crt", "server.crt", "server.key"].map(|name| format!("{data}/{name}"));
    for (mode, roots, connects) in
        [("verify-ca", &*ca, true), ("verify-full", &ca, false), ("verify-ca", "", false)]
    {
        let settings = [
            ("database.sslmode", mode),
            ("database.sslrootcert", roots),
            ("database.sslcert", &certificate),
            ("database.sslkey", &key),
        ];
        let error = database.task(&StoredOffsets::default(), &settings).await.err();
        assert_eq!(error.is_none(), connects, "{mode}: {error:?}");
    }
}

#[test]
fn mutated_messages_and_dates_do_not_panic() {
    let messages: [&[u8]; 3] = [
        b"R\0\0\0\x01s\0t\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff",
        b"U\0\0\0\x01K\0\x01nN\0\x02t\0\0\0\x011u",
        b"T\0\0\0\x01\0\0\0\0\x01",
    ];
    let (mut random, mut accepted) = (testkit::Random::seeded(), 0);
    for _ in 0..50_000 {
        accepted += usize::from(crate::postgres_cdc::pgoutput::read(&random.mutated(&messages)).is_ok());
        let text =
            random.mutated_text(&["2024-02-29 23:59:59.123456+05:30", "0044-03-15 BC", "Thu, 1 Feb 24 1 PM"]);
        crate::common::sql_datetime::read_timestamp(&text, Default::default());
        if let Ok(format) = connect::transform::DateFormat::parse(&random.mutated_text(&[
            "yyyy-MM-dd HH:mm:ss.SSSXXX",
            "EEE, d MMM yy h a",
            "yyyyDDD'T'G",
        ])) {
            format.read(&text);
            format.read(&format.format(random.bits() as i64 >> random.below(40)));
        }
    }
    assert!((1000..49_000).contains(&accepted), "{accepted}");
}

#[tokio::test]
async fn changes_that_would_be_missed_stop_a_strict_task() {
    testkit::long_test!(Connect);
    for (change, expected) in [
        ("TRUNCATE t".to_owned(), "was truncated"),
        (format!("DROP TABLE t; {TABLE}"), "has rows that were not captured"),
    ] {
        let Some(database) = Database::new().await else { return };
        database.run(TABLE).await;
        let (offsets, settings) = (
            StoredOffsets::default(),
            [
                ("publication.autocreate.mode", "filtered"),
                ("status.update.interval.ms", "50"),
                ("strict", "true"),
            ],
        );
        let mut task = database.task(&offsets, &settings).await.unwrap();
        changes(&mut *task, &offsets, 1).await;
        task.poll().await.unwrap();
        database.run(&change).await;
        let error = crate::common::testing::polled(&mut *task, 1).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        drop(task);
        drop_slot(&database).await;
    }
}

#[tokio::test]
async fn a_second_connector_is_refused_the_slot_even_during_the_snapshot() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run(TABLE).await;
    let offsets = StoredOffsets::default();
    let mut first = database.task(&offsets, &[("name", "first")]).await.unwrap();
    let error = database.task(&StoredOffsets::default(), &[("name", "second")]).await.err().unwrap();
    assert!(error.to_string().contains("set slot.name"), "{error}");
    assert_eq!(error.kind(), connect::ErrorKind::Config);
    database.run("INSERT INTO t VALUES (2)").await;
    assert_eq!(changes(&mut *first, &offsets, 2).await.len(), 2);
}
