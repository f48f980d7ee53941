//! Settings that choose rows and their representation.

use super::*;

#[tokio::test]
async fn zero_dates_and_truncations_are_counted_unless_a_setting_refuses_them() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database
            .run(
                "CREATE TABLE t (d DATE, e DATE NOT NULL); INSERT INTO t VALUES ('2024-05-00', '0000-00-00')",
            )
            .await;
        let older = [("ottla.release", "1.0"), ("errors.tolerance", "all")];
        for settings in [&older[..], &[("strict", "true")], &[("database.zeroDateTimeBehavior", "EXCEPTION")]]
        {
            let failure = database.failure(&mut database.start(settings).await.unwrap()).await;
            assert!(failure.contains("database.zeroDateTimeBehavior"), "{failure}");
        }
        let mut task = database.start(&[]).await.unwrap();
        database.expect(&mut task, &["t null r null {e=0}"]).await;
        database.run("TRUNCATE t; INSERT INTO t VALUES ('0000-00-00', '1970-01-02')").await;
        database.expect(&mut task, &["t null c null {e=1}"]).await;
        let expected = ["t.d 2", "t.e 1", "t 1"].map(|text| format!("{}.{text}", database.name));
        assert_eq!(warned(&task.settings.selection.warnings), expected);
    }
}

#[tokio::test]
async fn added_tables_and_filled_columns_are_reported() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE t (a INT); CREATE TABLE u AS SELECT 1 n").await;
        let mut task = database.start(&[("table.include.list", r".*\.t")]).await.unwrap();
        database.run("INSERT INTO t VALUES (1)").await;
        database.expect(&mut task, &["t null c null {a=1}"]).await;
        drop(task);
        database.run("ALTER TABLE t RENAME COLUMN a TO b, ADD n INT DEFAULT 7, ADD m INT DEFAULT NULL; INSERT INTO u VALUES (2)").await;
        let mut task = database.start(&[]).await.unwrap();
        database.expect(&mut task, &["u null c null {n=2}"]).await;
        let expected = ["u 1", "t.b 1", "t.n 1"].map(|text| format!("{}.{text}", database.name));
        assert_eq!(warned(&task.settings.selection.warnings), expected);
    }
}

#[tokio::test]
async fn settings_narrow_the_snapshot_and_the_updates() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE t (b BLOB, n INT); INSERT INTO t VALUES ('a', 1), ('b', 2); CREATE TABLE u AS SELECT 1 n").await;
        let table = format!("{}.t", database.name);
        let (name, query) = (
            format!("snapshot.select.statement.overrides.{table}"),
            format!("SELECT * FROM {table} WHERE n = 2;"),
        );
        let settings = [
            ("snapshot.select.statement.overrides", &*table),
            (&name, &query),
            ("snapshot.include.collection.list", &table),
            ("binary.handling.mode", "hex"),
            ("column.exclude.list", r".*\.t\.n"),
            ("skip.messages.without.change", "true"),
        ];
        let mut task = database.start(&settings).await.unwrap();
        database.run("UPDATE t SET n = 3; UPDATE u SET n = 2").await;
        database.expect(&mut task, &["t null r null {b=62}", "u null u {n=1} {n=2}"]).await;
    }
}

#[tokio::test]
async fn an_extended_lock_lasts_until_the_snapshot_ends() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE t (n INT); SET lock_wait_timeout = 1").await;
        let mut task = database.start(&[("snapshot.locking.mode", "extended")]).await.unwrap();
        database.connection.query("INSERT INTO t VALUES (1)").await.unwrap_err();
        database.expect(&mut task, &[]).await;
        database.run("SET lock_wait_timeout = 100; INSERT INTO t VALUES (2)").await;
        database.expect(&mut task, &["t null c null {n=2}"]).await;
    }
}

#[tokio::test]
async fn a_change_has_its_statement_unless_that_exposes_a_column() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        let settings = [("include.query", "true"), ("column.exclude.list", ".*card")];
        assert!(database.start(&settings).await.is_err());
        database.run("CREATE TABLE t (n INT)").await;
        let mut task = database.start(&settings[..1]).await.unwrap();
        if !database.connection.is_mariadb {
            database.run("SET binlog_rows_query_log_events = ON").await;
        }
        database.run("INSERT INTO t VALUES (1)").await;
        let event = database.records(&mut task, 1).await.remove(0).record.value.value;
        assert_eq!(event.field("source").unwrap().field("query"), Some(&"INSERT INTO t VALUES (1)".into()));
    }
}

#[tokio::test]
async fn changes_are_chosen_by_their_gtid_source() {
    testkit::long_test!(Connect);
    for setting in
        [("gtid.source.includes", "0"), ("gtid.source.includes", "0-77-1"), ("gtid.source.excludes", "9-.*")]
    {
        for mut database in
            Database::both().await.into_iter().filter(|database| database.connection.is_mariadb)
        {
            database.run("CREATE TABLE t (n INT); SET server_id = 77").await;
            let mut task = database.start(&[setting]).await.unwrap();
            database.run("SET gtid_domain_id = 9; INSERT INTO t VALUES (1); SET gtid_domain_id = 0; INSERT INTO t VALUES (2)").await;
            database.expect(&mut task, &["t null c null {n=2}"]).await;
        }
    }
}
