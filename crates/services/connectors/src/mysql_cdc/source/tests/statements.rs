//! Single statements whose rows must keep their columns, or must not stop the connector.

use super::*;

const T: &str = "CREATE TABLE t (id INT PRIMARY KEY, a VARCHAR(20), card VARCHAR(20))";
const SETTINGS: [(&str, &str); 2] = [("snapshot.mode", "no_data"), ("column.mask.with.3.chars", ".*card")];

/// Runs `before`, starts and stops the connector, runs `after`, and resumes.
async fn check(mut database: Database, before: &str, after: &str, expected: &[&str]) {
    database.run(before).await;
    database.expect(&mut database.start(&SETTINGS).await.unwrap(), &[]).await;
    database.run(after).await;
    database.expect(&mut database.start(&SETTINGS).await.unwrap(), expected).await;
}

/// The table is dropped before the connector resumes, so that the catalog cannot help.
async fn check_history(before: &str, after: &str, expected: &str) {
    for database in Database::without_names().await {
        check(database, before, &format!("{after}; DROP TABLE t"), &[expected]).await;
    }
}

#[tokio::test]
async fn a_masked_column_that_is_moved_after_empty_comment_lines_stays_masked() {
    testkit::long_test!(Connect);
    let after = "--\n-- Move\n--\nalter table t modify card varchar(20) after id; INSERT INTO t SET id = 2, a = 'a2', card = '4111'";
    check_history(T, after, "t {id=2} c null {id=2,card=***,a=a2}").await;
}

#[tokio::test]
async fn a_column_may_be_named_first() {
    testkit::long_test!(Connect);
    let after = "alter table t add middle varchar(20) after first; INSERT INTO t VALUES (2, 'G', 'B', 'H')";
    check_history(
        "CREATE TABLE t (id INT KEY, first TEXT, last TEXT)",
        after,
        "t {id=2} c null {id=2,first=G,middle=B,last=H}",
    )
    .await;
}

#[tokio::test]
async fn labels_change_after_an_empty_comment() {
    testkit::long_test!(Connect);
    let after =
        "--\nalter table t modify s enum('new','cancelled','paid'); INSERT INTO t VALUES ('cancelled')";
    check_history("CREATE TABLE t (s ENUM('new', 'paid'))", after, "t null c null {s=cancelled}").await;
}

#[tokio::test]
async fn partitioning_by_key_is_not_a_primary_key() {
    testkit::long_test!(Connect);
    let after = "alter table t add c int partition by key(id) partitions 2; INSERT INTO t VALUES (2, 7)";
    check_history("CREATE TABLE t (id INT KEY)", after, "t {id=2} c null {id=2,c=7}").await;
}

#[tokio::test]
async fn an_unquoted_name_may_have_any_character_outside_ascii() {
    testkit::long_test!(Connect);
    check_history(
        "CREATE TABLE t (a INT)",
        "alter table t add preis€ int; INSERT INTO t VALUES (2, 7)",
        "t null c null {a=2,preis€=7}",
    )
    .await;
}

#[tokio::test]
async fn labels_that_the_catalog_garbles_are_exact() {
    testkit::long_test!(Connect);
    let table = "CREATE TABLE t (e ENUM('ok?', 'top 👍') NOT NULL, s SET('a', 'b?', '🙂'))";
    check_history(table, "INSERT INTO t VALUES (2, 6)", "t null c null {e=top 👍,s=b?,🙂}").await;
}

#[tokio::test]
async fn a_restored_dump_is_followed() {
    testkit::long_test!(Connect);
    let after = "drop table t; --\n-- Table structure\n--\ncreate table t(b int key); INSERT INTO t VALUES (1); /*!40000 alter table t enable keys */";
    check_history(T, after, "t {b=1} c null {b=1}").await;
}

#[tokio::test]
async fn ddl_that_was_not_logged_stops_the_task() {
    testkit::long_test!(Connect);
    for mut database in Database::without_names().await {
        database.run(T).await;
        let mut task = database.start(&SETTINGS).await.unwrap();
        database.run("INSERT INTO t VALUES (1, 'a', '4111')").await;
        database.expect(&mut task, &["t {id=1} c null {id=1,a=a,card=***}"]).await;
        database.run("SET sql_log_bin = 0; ALTER TABLE t MODIFY card VARCHAR(20) AFTER id; SET sql_log_bin = 1; INSERT INTO t VALUES (2, '4111', 'a')").await;
        assert!(database.failure(&mut task).await.contains("remove the field 'tables'"));
        let (partition, mut offset) = database.position();
        offset.remove("tables");
        database.offsets.set(partition, Some(offset));
        database
            .expect(&mut database.start(&SETTINGS).await.unwrap(), &["t {id=2} c null {id=2,card=***,a=a}"])
            .await;
    }
}

#[tokio::test]
async fn a_sequence_is_not_a_table() {
    testkit::long_test!(Connect);
    for database in Database::all().await.into_iter().filter(|database| database.connection.is_mariadb) {
        let after =
            "CREATE SEQUENCE r START WITH 5; INSERT INTO t VALUES (NEXTVAL(s) + NEXTVAL(r)); DROP SEQUENCE r";
        check(database, "CREATE SEQUENCE s; CREATE TABLE t (id INT KEY)", after, &["t {id=6} c null {id=6}"])
            .await;
    }
}

#[tokio::test]
async fn a_partial_json_update_matters_only_in_a_captured_table() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await.into_iter().filter(|database| !database.connection.is_mariadb)
    {
        database.run("CREATE TABLE t (j JSON); CREATE TABLE other (j JSON)").await;
        let mut task = database.start(&[("table.exclude.list", ".*other")]).await.unwrap();
        let change = |table: &str| {
            format!(
                "INSERT INTO {table} VALUES (JSON_ARRAY(1, REPEAT('x', 99))); UPDATE {table} SET j = JSON_SET(j, '$[0]', 2)"
            )
        };
        database
            .run(&format!(
                "SET binlog_row_value_options = PARTIAL_JSON; {}; {}",
                change("other"),
                change("t")
            ))
            .await;
        assert_eq!(database.records(&mut task, 1).await.len(), 1);
        assert!(
            database
                .failure(&mut task)
                .await
                .ends_with(&format!("(binlog_row_value_options) of {}.t", database.name))
        );
    }
}

#[tokio::test]
async fn an_index_does_not_hide_a_newly_included_table() {
    testkit::long_test!(Connect);
    for mut database in Database::without_names().await {
        database.run(&format!("{T}; CREATE TABLE u (x INT)")).await;
        database.expect(&mut database.start(&[("table.include.list", r".*\.t")]).await.unwrap(), &[]).await;
        database.run("INSERT INTO u VALUES (1); create index i on u(x)").await;
        database.expect(&mut database.start(&[]).await.unwrap(), &["u null c null {x=1}"]).await;
    }
}

#[tokio::test]
async fn transactions_have_boundaries_and_counts() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        database.run("CREATE TABLE t (id INT KEY); CREATE TABLE u (id INT)").await;
        let mut task = database.start(&[("provide.transaction.metadata", "true")]).await.unwrap();
        database
            .run("BEGIN; INSERT INTO t VALUES (1); INSERT INTO u VALUES (1); DELETE FROM t; COMMIT")
            .await;
        let records = database.records(&mut task, 6).await;
        let field = |index: usize, name| records[index].record.value.value.field(name).unwrap().to_string();
        assert_eq!([field(0, "status"), field(5, "status"), field(5, "event_count")], ["BEGIN", "END", "3"]);
        assert_eq!(
            field(3, "transaction"),
            format!("Struct{{id={},total_order=3,data_collection_order=2}}", field(0, "id"))
        );
        assert!(&*records[5].record.topic == "shop.transaction" && records[5].source_offset.is_some());
    }
}

#[tokio::test]
async fn a_table_may_be_altered_under_another_name() {
    testkit::long_test!(Connect);
    for database in Database::without_names().await {
        let after = "INSERT INTO t VALUES (1); RENAME TABLE t TO w; ALTER TABLE w ADD e ENUM('x') CHARSET binary; RENAME TABLE w TO t; INSERT INTO t VALUES (2, 1)";
        check(database, "CREATE TABLE t (a INT)", after, &["t null c null {a=1}", "t null c null {a=2,e=x}"])
            .await;
    }
}

#[tokio::test]
async fn a_two_phase_alter_applies_once() {
    testkit::long_test!(Connect);
    for database in
        Database::without_names().await.into_iter().filter(|database| database.connection.is_mariadb)
    {
        let after = "SET binlog_alter_two_phase = 1; ALTER TABLE t CHANGE a b INT, CHANGE b a INT; INSERT INTO t VALUES (1, 2); DROP TABLE t";
        check(database, "CREATE TABLE t (a INT, b INT)", after, &["t null c null {b=1,a=2}"]).await;
    }
}

#[tokio::test]
async fn a_label_that_a_conversion_has_damaged_reads_as_in_a_select() {
    testkit::long_test!(Connect);
    let (table, convert) = (
        "CREATE TABLE t (s SET('café', 'b')) CHARSET latin1",
        "ALTER TABLE t CONVERT TO CHARSET utf8mb4; INSERT INTO t VALUES (1)",
    );
    check_history(table, convert, "t null c null {s=caf\u{fffd}}").await;
    for database in Database::without_names().await {
        check(
            database,
            table,
            &format!("{convert}; CREATE TABLE u AS SELECT * FROM t"),
            &["t null c null {s=caf\u{fffd}}", "u null c null {s=caf\u{fffd}}"],
        )
        .await;
    }
}

#[tokio::test]
async fn a_copied_table_keeps_labels_with_backslashes_and_question_marks() {
    testkit::long_test!(Connect);
    let after =
        "SET sql_mode = 'NO_BACKSLASH_ESCAPES'; CREATE TABLE t AS SELECT * FROM u; INSERT INTO t VALUES (1)";
    check_history(r"CREATE TABLE u (e ENUM('a\\b?')) CHARSET latin1", after, r"t null c null {e=a\b?}").await;
}

#[tokio::test]
async fn if_not_exists_applies_to_a_key_apart_from_its_column() {
    testkit::long_test!(Connect);
    for (key, change, expected) in [
        ("UNIQUE x (a)", "ADD IF NOT EXISTS x INT NOT NULL UNIQUE", "null"),
        ("KEY x (a)", "ADD IF NOT EXISTS x INT NOT NULL UNIQUE", "null"),
        ("x INT NOT NULL, KEY k (a)", "ADD UNIQUE IF NOT EXISTS k (x)", "null"),
        ("x INT", "ADD IF NOT EXISTS x INT KEY", "{x=2}"),
        ("PRIMARY KEY (a)", "DROP PRIMARY KEY, ADD IF NOT EXISTS x INT KEY", "null"),
    ] {
        for database in
            Database::without_names().await.into_iter().filter(|database| database.connection.is_mariadb)
        {
            let after = format!("ALTER TABLE t {change}; INSERT INTO t VALUES (1, 2); DROP TABLE t");
            check(
                database,
                &format!("CREATE TABLE t (a INT, {key})"),
                &after,
                &[&format!("t {expected} c null {{a=1,x=2}}")],
            )
            .await;
        }
    }
}
