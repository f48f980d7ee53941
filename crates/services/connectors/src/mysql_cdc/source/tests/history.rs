//! Servers whose binlogs have no column names.

use super::*;
use crate::mysql_cdc::catalog;
use crate::mysql_cdc::ddl::SchemaChange;
use crate::mysql_cdc::lexer::Dialect;
use crate::mysql_cdc::schema_history::History;

fn apply(history: &mut History, sql: &str, database: &str) {
    SchemaChange::parse(sql, database, Dialect::default(), None).apply(history.edit());
}

/// Each statement is followed by a comparison with the server's catalog.
const STATEMENTS: &[&str] = &[
    "CREATE TABLE t (id INT UNSIGNED NOT NULL, `key` VARCHAR(9) COMMENT 'it\\'s, (unsigned', e ENUM('a ', 'b''c', 'x\\\\y') CHARSET latin1, \
     n DECIMAL(5, 2) DEFAULT (1 + 1), p POINT, b BLOB, CONSTRAINT pk PRIMARY KEY (`key`(3), id), KEY i (n), CHECK (n > 0)) DEFAULT CHARSET=cp1251",
    "CREATE TABLE IF NOT EXISTS t (other INT)",
    "/* app */ ALTER TABLE t ADD COLUMN a TEXT FIRST, ADD (c SMALLINT ZEROFILL, d NCHAR(2)), ADD INDEX j (n, id), ALGORITHM=COPY",
    "ALTER TABLE t CHANGE a c CHAR(3) COLLATE latin1_bin, CHANGE c a BIGINT AFTER id, DROP COLUMN b",
    "ALTER TABLE t RENAME COLUMN ID TO Größe, MODIFY d VARBINARY(4) FIRST, ADD s SET('x', 'y') AFTER n",
    "ALTER TABLE t DROP PRIMARY KEY",
    "ALTER TABLE t ADD k BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, ALTER n SET DEFAULT 3, RENAME INDEX i TO h",
    "CREATE UNIQUE INDEX u ON t (a)",
    "ALTER TABLE t ADD z TEXT, ENGINE=InnoDB DEFAULT CHARACTER SET = latin2",
    "ALTER TABLE t ADD y VARCHAR(5) CHARSET latin1, CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
    "CREATE TABLE _t_new LIKE t",
    "ALTER TABLE _t_new DROP z, DROP INDEX h",
    "RENAME TABLE t TO _t_old, _t_new TO t",
    "ALTER TABLE t RENAME TO v, ADD w LONG VARBINARY",
    "DROP TABLE IF EXISTS _t_old, v",
    "create table v(id int primary key,a varchar(20)) charset latin1",
    "alter table v add c varchar(5) charset latin1, convert to character set utf8mb4",
    "CREATE TABLE IF NOT EXISTS t (id BIGINT UNSIGNED KEY, name TEXT, parent BIGINT UNSIGNED, FOREIGN KEY (parent) REFERENCES t (id))",
];

#[tokio::test]
async fn ddl_statements_give_the_definitions_of_the_catalog() {
    testkit::long_test!(Connect);
    for mut database in Database::both().await {
        let mut history = History::default();
        apply(&mut history, &format!("CREATE DATABASE {} CHARACTER SET utf8mb4", database.name), "");
        for sql in STATEMENTS {
            database.run(sql).await;
            apply(&mut history, sql, &database.name);
            history = History::decode(history.encode().unwrap()).unwrap();
            for table in ["t", "v", "_t_new", "_t_old"] {
                let actual =
                    catalog::definition(&mut database.connection, &database.name, table).await.unwrap();
                assert_eq!(
                    history.table(&database.name, table).as_deref(),
                    actual.as_ref(),
                    "{table} after {sql}"
                );
            }
        }
    }
}

#[test]
fn a_statement_that_is_not_understood_makes_the_table_unknown() {
    for sql in [
        "ALTER TABLE t SOMETHING NEW",
        "ALTER TABLE t DROP absent",
        "ALTER TABLE t ADD (",
        "ALTER TABLE T ADD b INT",
        "ALTER TABLE t ADD b INT SOMETHING NEW",
        "ALTER TABLE t ADD b NEWTYPE",
        "ALTER TABLE t ENGINE=InnoDB NEW",
        "ALTER TABLE t ADD \u{fffd} INT",
        "ALTER TABLE t ADD b ENUM(0x61)",
        "RENAME TABLE unlisted TO t",
    ] {
        let mut history = History::default();
        apply(&mut history, "CREATE TABLE t (a INT PRIMARY KEY) CHARSET ascii", "d");
        assert!(history.table("d", "t").is_some());
        apply(&mut history, sql, "d");
        apply(&mut history, "CREATE TABLE IF NOT EXISTS t (c INT) CHARSET ascii", "d");
        assert_eq!(history.table("d", "t"), None, "{sql}");
    }
}

#[test]
fn truncated_statements_do_not_panic() {
    for sql in STATEMENTS {
        for (end, _) in sql.char_indices() {
            let mut history = History::default();
            apply(&mut history, STATEMENTS[0], "d");
            apply(&mut history, &sql[..end], "d");
            assert!(history.encode().is_some());
        }
    }
}

#[tokio::test]
async fn an_offset_without_definitions_uses_the_catalog_only_for_unchanged_tables() {
    testkit::long_test!(Connect);
    for mut database in Database::without_names().await {
        database.run("CREATE TABLE same (id INT PRIMARY KEY); CREATE TABLE t (a INT PRIMARY KEY, b INT); INSERT INTO same VALUES (1)").await;
        database.expect(&mut database.start(&[]).await.unwrap(), &["same {id=1} r null {id=1}"]).await;
        // Debezium's offsets have none.
        let (partition, mut offset) = database.position();
        assert!(offset.remove("tables").is_some());
        database.offsets.set(partition, Some(offset));
        database
            .run(&format!(
                "CREATE DATABASE {0}x; USE {0}x; CREATE TABLE same (a INT); USE {0}",
                database.name
            ))
            .await;
        database.run("INSERT INTO same VALUES (2); INSERT INTO t VALUES (1, 2); FLUSH BINARY LOGS; ALTER TABLE t RENAME COLUMN b TO c").await;
        let mut task = database.start(&[]).await.unwrap();
        database.expect(&mut task, &["same {id=2} c null {id=2}"]).await;
        let failure = database.failure(&mut task).await;
        assert!(
            failure.contains(".t had here are unknown") && failure.starts_with("the binlog at"),
            "{failure}"
        );
    }
}

#[tokio::test]
async fn migrations_are_followed_without_the_catalog() {
    testkit::long_test!(Connect);
    for mut database in Database::without_names().await {
        database.run("CREATE TABLE t (id INT NOT NULL UNIQUE); CREATE TABLE _t_gho (id INT NOT NULL UNIQUE, a INT)").await;
        let settings = [("table.include.list", r".*\.t")];
        let mut task = database.start(&settings).await.unwrap();
        database.run("INSERT INTO t VALUES (1)").await;
        database.expect(&mut task, &["t {id=1} c null {id=1}"]).await;
        drop(task);
        // The server reads the two bytes of é as two letters.
        database
            .run("RENAME TABLE t TO _t_del, _t_gho TO t; SET NAMES latin1, sql_mode = 'NO_BACKSLASH_ESCAPES'; \
                  ALTER TABLE t ADD e ENUM('é\\n'), ORDER BY a, id; INSERT INTO t VALUES (2, 3, 1); ALTER TABLE t DROP e")
            .await;
        database
            .expect(&mut database.start(&settings).await.unwrap(), &["t {id=2} c null {id=2,a=3,e=Ã©\\n}"])
            .await;
    }
}
