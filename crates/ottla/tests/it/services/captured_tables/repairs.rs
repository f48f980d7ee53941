//! A repair makes every copy equal to the table, and never deletes a live row.

use serde_json::json;
use testkit::eventually;
use testkit::servers::PASSWORD;

use super::{Flavor, Shop};
use crate::connect::databases::capture_of;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)";
const TOPIC: &str = "shop.public.t";

impl Shop {
    /// Creates a connector with Debezium's defaults, and waits for its snapshot.
    pub(super) async fn capture_with_defaults(&self, name: &str, settings: serde_json::Value) {
        let mut config = json!({"connector.class": "PostgresConnector", "database.dbname": "shop", "topic.prefix": "shop", "slot.name": name});
        for more in [capture_of(&self.server), settings] {
            config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        }
        self.platform.connector(name, config).await;
        eventually(
            "the snapshot is stored",
            || self.platform.try_tool(&format!("connector offsets {name}")).1,
            |text| text.contains("lsn"),
        );
    }

    fn deleted_keys(&self) -> Vec<String> {
        self.records(TOPIC).lines().filter_map(|line| line.strip_suffix("=null")).map(str::to_owned).collect()
    }
}

#[tokio::test]
async fn a_divergence_is_a_finding_until_the_command_has_repaired_every_copy() {
    testkit::long_test!(Connect);
    let Some(mut shop) = Shop::start(Flavor::Postgres, &["num.partitions=3"]).await else { return };
    shop.source(TABLE);
    shop.source("CREATE SCHEMA copies");
    shop.capture_with_defaults(
        "shop",
        json!({"schema.include.list": "public", "publication.autocreate.mode": "filtered"}),
    )
    .await;
    let sink = json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": TOPIC, "table.name.format": "copies.t",
        "connection.url": format!("jdbc:postgresql://127.0.0.1:{}/shop", shop.server.port), "connection.username": "tester",
        "connection.password": PASSWORD, "insert.mode": "upsert", "delete.enabled": true, "primary.key.mode": "record_key",
        "schema.evolution": "basic",
    });
    shop.platform.connector("copy", sink).await;
    // Keys move to other partitions.
    shop.platform.tool(&format!("kafka-topics --alter --topic {TOPIC} --partitions 5"), "").unwrap();
    shop.source("TRUNCATE t; INSERT INTO t VALUES (2, 20), (4, 40)");
    shop.await_finding("table_diverged public.t was truncated, so its copies differ from it. Run `ottla connector snapshot shop public.t`");
    // A change while the node is down counts too.
    shop.platform.kill();
    shop.source("ALTER TABLE t ADD active bool NOT NULL DEFAULT true");
    shop.platform.restart(&[]).await;
    shop.await_finding("table_diverged");
    shop.platform.tool("connector snapshot shop t missing", "").unwrap();
    shop.await_finding("the snapshot of missing: it was not taken");
    shop.await_no_finding("table_diverged");
    shop.await_no_finding("was truncated");
    let rows = |table: &str| {
        shop.client("shop", &format!("SELECT id, v, active FROM {table} ORDER BY id"))
            .output()
            .unwrap()
            .stdout
    };
    eventually("the copy is equal", || (rows("copies.t"), shop.findings()), |(copy, _)| *copy == rows("t"));
    let mut deleted = shop.deleted_keys();
    deleted.sort();
    assert_eq!(deleted, [r#"{"id":1}"#, r#"{"id":3}"#]);

    shop.source("ALTER TABLE t DROP active");
    shop.await_finding("its column active was dropped or renamed");
    shop.source("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)");
    shop.await_finding("the key of public.t has changed from (id integer) to (v integer)");
}

#[tokio::test]
async fn row_security_cancels_the_sweep() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(&format!(
        "{TABLE}; CREATE ROLE app LOGIN REPLICATION PASSWORD 'secret'; GRANT SELECT ON t TO app; CREATE PUBLICATION dbz_publication FOR TABLE t"
    ));
    shop.capture_with_defaults("shop", json!({"database.user": "app", "database.password": "secret"})).await;
    shop.source("ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON t USING (id = 1)");
    shop.platform.tool("connector snapshot shop t", "").unwrap();
    shop.await_finding("row-level security");
    shop.source("INSERT INTO t VALUES (4, 4)");
    eventually("capture continues", || shop.records(TOPIC), |records| records.contains(r#"{"id":4}"#));
    assert_eq!(shop.deleted_keys(), [""; 0]);
}

#[tokio::test]
async fn a_transformed_key_is_deleted_only_if_its_row_is_gone() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(TABLE);
    let transform =
        json!({"transforms": "key", "transforms.key.type": "ExtractField$Key", "transforms.key.field": "id"});
    shop.capture_with_defaults("first", transform).await;
    shop.source("TRUNCATE t; INSERT INTO t VALUES (1, 1), (3, 3)");
    shop.await_finding("table_diverged");
    shop.platform.tool("connector snapshot first t", "").unwrap();
    shop.await_no_finding("table_diverged");
    eventually("the sweep", || shop.deleted_keys(), |keys| keys == &["2"]);
    shop.capture_with_defaults("second", json!({})).await;
    shop.platform.tool("connector snapshot second t", "").unwrap();
    shop.await_finding("because the connector first writes its topic too");
    // The keys that the transform has made belong to live rows.
    shop.platform.tool("connector delete first --yes", "").unwrap();
    shop.platform.tool("connector snapshot second t", "").unwrap();
    shop.await_finding("another kind of key");
    assert_eq!(shop.deleted_keys(), ["2"]);
}

#[tokio::test]
async fn a_filter_a_router_or_a_table_with_the_same_topic_cancels_the_sweep() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(&format!(
        r#"{TABLE}; CREATE TABLE "a b" (id int PRIMARY KEY); CREATE TABLE a_b (id int PRIMARY KEY); INSERT INTO a_b VALUES (1)"#
    ));
    for (name, mut settings) in [
        ("filter", json!({"transforms.x.type": "TombstoneHandler"})),
        (
            "router",
            json!({"transforms.x.type": "RegexRouter", "transforms.x.regex": "(.*)", "transforms.x.replacement": "to.$1"}),
        ),
        (
            "marks",
            json!({"transforms.x.type": "ExtractNewRecordState", "transforms.x.delete.tombstone.handling.mode": "rewrite"}),
        ),
    ] {
        (settings["transforms"], settings["topic.prefix"]) = ("x".into(), name.into());
        shop.capture_with_defaults(name, settings).await;
        shop.platform.tool(&format!("connector snapshot {name} t"), "").unwrap();
        shop.await_finding("it has deleted no row, because its transform x may filter or route");
        shop.platform.tool(&format!("connector delete {name} --yes"), "").unwrap();
        shop.await_no_finding("its transform x");
    }
    shop.capture_with_defaults("shop", json!({})).await;
    shop.platform.tool("connector snapshot shop public.a_b", "").unwrap();
    shop.await_finding("the table public.a b has the same topic");
}

#[tokio::test]
async fn a_request_changes_no_state_and_waits_for_a_stopped_connector() {
    testkit::long_test!(Connect);
    let Some(mut shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(TABLE);
    shop.capture_with_defaults("shop", json!({})).await;
    let await_records = |shop: &Shop, count| {
        eventually("the snapshot", || shop.records(TOPIC).lines().count(), |found| *found == count)
    };
    // So a command that is killed cannot leave the connector stopped.
    let configs = |shop: &Shop| {
        let topics = shop.platform.tool("kafka-topics --list", "").unwrap();
        shop.records(
            topics.lines().find(|topic| topic.contains("connect") && topic.contains("config")).unwrap(),
        )
    };
    let before = configs(&shop);
    assert!(before.contains("connector-shop"), "{before}");
    shop.platform.tool("connector snapshot shop t", "").unwrap();
    await_records(&shop, 6);
    assert_eq!(configs(&shop), before);
    shop.platform.tool("connector stop shop", "").unwrap();
    shop.platform.restart(&[]).await;
    shop.platform.tool("connector snapshot shop t", "").unwrap();
    shop.platform.restart(&[]).await;
    shop.platform.tool("connector resume shop", "").unwrap();
    await_records(&shop, 9);
}

#[tokio::test]
async fn a_change_that_leaves_no_copy_wrong_is_no_finding() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(&format!(
        "{TABLE}; CREATE TABLE empty (id int PRIMARY KEY, v int); CREATE TABLE z (id int PRIMARY KEY); INSERT INTO z VALUES (1)"
    ));
    shop.capture_with_defaults("shop", json!({})).await;
    shop.capture_with_defaults("archive", json!({"topic.prefix": "archive", "skipped.operations": "d"}))
        .await;
    shop.source(
        "TRUNCATE empty; ALTER TABLE empty ADD n int NOT NULL DEFAULT 1, DROP CONSTRAINT empty_pkey, ADD PRIMARY KEY (v);
         ALTER TABLE t ADD n int; ALTER TABLE t ALTER n SET DEFAULT 0; UPDATE t SET n = 1; ALTER TABLE t ALTER n SET NOT NULL;
         ALTER TABLE z ADD n int DEFAULT 1",
    );
    // One finding names all tables that differ.
    shop.await_finding("public.z has changed: its column n was added with a default, so its copies differ from it. Run `ottla connector snapshot shop public.z`");
    let findings = shop.findings();
    assert_eq!(findings.iter().filter(|one| one.starts_with("table_diverged")).count(), 1, "{findings:?}");
}

#[tokio::test]
async fn a_deleted_topic_is_filled_again_and_a_renamed_table_is_a_finding_while_its_topic_exists() {
    testkit::long_test!(Connect);
    for flavor in [Flavor::Postgres, Flavor::MariaDb] {
        let Some(shop) = Shop::start(flavor, &[]).await else { continue };
        let topic = format!("{}.t", shop.schema().replace('_', "."));
        shop.source(TABLE);
        shop.capture("");
        shop.await_same("SELECT * FROM @t ORDER BY id").await;
        // Streaming has begun.
        shop.source("INSERT INTO t VALUES (4, 4)");
        shop.await_same("SELECT * FROM @t ORDER BY id").await;
        shop.platform.tool(&format!("topic delete {topic} --yes"), "").unwrap();
        shop.source("INSERT INTO t VALUES (5, 5)");
        shop.await_same("SELECT * FROM @t ORDER BY id").await;
        let configs = shop.platform.tool(&format!("kafka-configs --describe --topic {topic}"), "").unwrap();
        assert!(configs.contains("cleanup.policy=compact "), "{configs}");
        let drop_key = if flavor == Flavor::Postgres { "CONSTRAINT t_pkey" } else { "PRIMARY KEY" };
        shop.source(&format!(
            "ALTER TABLE t DROP {drop_key}, ADD PRIMARY KEY (v); UPDATE t SET id = 7 WHERE v = 5"
        ));
        shop.await_finding("Delete the table's copies and its topic, which the connector then fills again");
        shop.platform.tool(&format!("topic delete {topic} --yes"), "").unwrap();
        shop.await_same("SELECT * FROM @t ORDER BY id").await;
        shop.await_no_finding("table_diverged");
        shop.source("ALTER TABLE t RENAME TO u");
        shop.await_same("SELECT * FROM @u ORDER BY id").await;
        shop.await_finding(&format!(
            "so its copies keep its last rows. If that is intended, run `ottla topic delete {topic}`"
        ));
        shop.platform.tool(&format!("topic delete {topic} --yes"), "").unwrap();
        shop.await_no_finding("table_diverged");
    }
}

#[tokio::test]
async fn a_topic_that_is_found_missing_between_a_poll_and_its_send_is_filled_again() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(TABLE);
    shop.capture("");
    shop.source("INSERT INTO t VALUES (4, 4)");
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
    shop.platform.tool("connector pause shop", "").unwrap();
    // The worker looks up the topics every 3 s, so it does after the next poll.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    shop.platform.tool("topic delete shop.public.t --yes", "").unwrap();
    shop.source("INSERT INTO t VALUES (5, 5)");
    shop.platform.tool("connector resume shop", "").unwrap();
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
}

#[tokio::test]
async fn a_table_without_a_key_is_not_sent_twice() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::MariaDb, &[]).await else { return };
    shop.source("CREATE TABLE log (line text); INSERT INTO log VALUES ('a')");
    shop.capture("");
    eventually("the snapshot", || shop.records("shop.shop.log"), |records| !records.is_empty());
    shop.source("ALTER TABLE log ADD n int DEFAULT 1");
    shop.await_finding("It has no primary key, so a snapshot only adds rows");
    assert_eq!(shop.records("shop.shop.log").lines().count(), 1);
    shop.source("TRUNCATE log");
    shop.await_finding("was truncated");
    shop.platform.tool("connector snapshot shop log", "").unwrap();
    shop.await_no_finding("table_diverged");
}

#[tokio::test]
async fn a_rejected_row_cancels_the_sweep() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source("CREATE TABLE t (id int PRIMARY KEY, n numeric NOT NULL, note text); INSERT INTO t VALUES (1, 1, ''), (2, 2, '')");
    shop.capture_with_defaults("shop", json!({"errors.tolerance": "all"})).await;
    for (change, reason) in [
        ("n = 'NaN'", "some of its rows were rejected"),
        ("n = 1, note = repeat('x', 3000000)", "has 1 new records for 2 rows"),
    ] {
        shop.source(&format!("UPDATE t SET {change} WHERE id = 1"));
        shop.platform.tool("connector snapshot shop t", "").unwrap();
        shop.await_finding(reason);
    }
    assert_eq!(shop.deleted_keys(), [""; 0]);
}

#[tokio::test]
async fn a_repair_waits_for_a_transaction_that_a_synchronous_standby_keeps_invisible() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(&format!("{TABLE}; CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); ALTER ROLE tester SET synchronous_commit = local"));
    shop.capture("");
    shop.await_same("SELECT count(*) FROM @t").await;
    let set_standby = |name: &str| {
        shop.source(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
        shop.source("SELECT pg_reload_conf()");
    };
    set_standby("absent");
    // The checkpointer publishes the setting, and serves this request only afterwards.
    eventually(
        "the setting applies",
        || shop.source("CHECKPOINT; SHOW synchronous_standby_names"),
        |rows| rows == &["absent"],
    );
    let mut insert =
        shop.client("shop", "SET synchronous_commit = on; INSERT INTO t VALUES (4, 4)").spawn().unwrap();
    eventually("the insert is streamed", || shop.records(TOPIC), |records| records.contains(r#"{"id":4}"#));
    assert_eq!(shop.source("SELECT count(*) FROM t"), ["3"]);
    shop.platform.tool("connector snapshot shop t u", "").unwrap();
    // The other table is repaired meanwhile, twice so that `t` has certainly had its turn.
    eventually("u is sent again", || shop.records("shop.public.u").lines().count(), |count| *count >= 2);
    shop.source("TRUNCATE u");
    eventually("u is swept", || shop.records("shop.public.u"), |records| records.contains("=null"));
    assert_eq!(shop.records(TOPIC).lines().count(), 4);
    set_standby("");
    assert!(insert.wait().unwrap().success());
    eventually("t is sent again", || shop.records(TOPIC).lines().count(), |count| *count >= 8);
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
    assert_eq!(shop.deleted_keys(), [""; 0]);
}

#[tokio::test]
async fn rows_that_were_deleted_while_the_slot_was_gone_vanish_after_a_reset() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(TABLE);
    shop.capture("");
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
    shop.platform.tool("connector stop shop", "").unwrap();
    eventually("the reset", || shop.platform.tool("connector reset shop --yes", ""), Result::is_ok).unwrap();
    let drop_slot = || shop.client("shop", "SELECT pg_drop_replication_slot('ottla_shop')").output().unwrap();
    eventually("the slot is dropped", drop_slot, |output| output.status.success());
    shop.source("DELETE FROM t WHERE id = 2");
    shop.platform.tool("connector resume shop", "").unwrap();
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
}

#[tokio::test]
async fn the_last_changes_of_a_dropped_table_have_their_key() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    let create = |name: &str| {
        format!("CREATE TABLE {name} (a int, b int, PRIMARY KEY (b, a)); INSERT INTO {name} VALUES (1, 2)")
    };
    shop.source(&format!("{}; {}; ALTER TABLE u REPLICA IDENTITY FULL", create("t"), create("u")));
    shop.capture("");
    shop.capture_with_defaults("plain", json!({"topic.prefix": "plain"})).await;
    shop.await_same("SELECT * FROM @u").await;
    shop.source(&format!(
        "INSERT INTO t VALUES (3, 4); INSERT INTO u VALUES (3, 4); DROP TABLE t, u; {}; {}",
        create("t"),
        create("u")
    ));
    for table in ["t", "u"] {
        eventually(
            "the row is swept",
            || shop.records(&format!("shop.public.{table}")),
            |records| records.contains(r#"{"b":4,"a":3}=null"#),
        );
        shop.await_same(&format!("SELECT * FROM @{table}")).await;
        let records = || shop.records(&format!("plain.public.{table}"));
        let records = eventually("the changes", records, |records| records.lines().count() == 3);
        assert!(records.contains(r#"{"b":4,"a":3}="#), "{records}");
    }
}

#[tokio::test]
async fn a_table_that_is_truncated_as_soon_as_it_exists_is_a_finding_until_its_repair() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(TABLE);
    shop.capture_with_defaults("shop", json!({})).await;
    shop.source("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); TRUNCATE u");
    shop.source("ALTER TABLE t ADD n int DEFAULT 1; INSERT INTO t VALUES (4, 4)");
    shop.await_finding("`ottla connector snapshot shop public.t public.u`");
    shop.platform.tool("connector snapshot shop t u", "").unwrap();
    eventually("the warnings end too", || shop.findings(), Vec::is_empty);
}

#[tokio::test]
async fn a_topic_that_is_deleted_during_the_first_snapshot_is_filled_again() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    // The rows of z trickle until the sequence is advanced, so each poll is short, and the task has no reason to restart.
    shop.source(&format!(
        "{TABLE}; CREATE TABLE z (id int PRIMARY KEY, note text); INSERT INTO z SELECT n, repeat('x', 1000) FROM generate_series(1, 20000) n;
         CREATE SEQUENCE gate; CREATE FUNCTION pause() RETURNS bool VOLATILE LANGUAGE plpgsql
         AS 'BEGIN PERFORM pg_sleep(0.01) FROM gate WHERE NOT is_called; RETURN true; END';
         CREATE VIEW slow AS SELECT * FROM z WHERE pause()"
    ));
    let overrides = "snapshot.select.statement.overrides";
    shop.capture(&format!(
        "-c max.batch.size=10 -c {overrides}=public.z -c {overrides}.public.z=SELECT\t*\tFROM\tslow"
    ));
    let count = |topic: &str| shop.records(topic).lines().count();
    eventually("the first table", || count(TOPIC), |count| *count == 3);
    shop.platform.tool(&format!("topic delete {TOPIC} --yes"), "").unwrap();
    // So many rows take longer than the worker's check of its topics, which then forgets the deleted one's id.
    let sent = count("shop.public.z");
    let sent = eventually("more rows", || count("shop.public.z"), |count| *count > sent + 500);
    assert!(sent < 20_000, "the snapshot is still running");
    shop.source("SELECT nextval('gate')");
    shop.await_same("SELECT count(*) FROM @z").await;
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
}

#[tokio::test]
async fn the_status_names_generated_columns_and_the_commands_for_a_lost_slot() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source("CREATE TABLE t (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * id) STORED); INSERT INTO t VALUES (1)");
    shop.capture("");
    shop.await_finding("generated columns are left out");
    shop.source("INSERT INTO t VALUES (2); CREATE TABLE later (LIKE t INCLUDING ALL)");
    shop.await_same("SELECT id FROM @t ORDER BY 1").await;
    shop.await_finding(r#""later": generated columns"#);

    shop.platform.tool("connector stop shop", "").unwrap();
    let drop_slot = || shop.client("shop", "SELECT pg_drop_replication_slot('ottla_shop')").output().unwrap();
    testkit::eventually("the slot is dropped", drop_slot, |output| output.status.success());
    shop.platform.tool("connector resume shop", "").unwrap();
    let status = || shop.platform.try_tool("status").1;
    testkit::eventually("the remedy is shown", status, |status| {
        status.contains("`ottla connector reset shop`")
    });
}
