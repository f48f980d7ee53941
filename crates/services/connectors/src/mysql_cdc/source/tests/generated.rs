//! Random sequences of DDL and DML on servers whose binlogs have no column names. Every row must equal that of a SELECT.
//!
//! `DDL_SEQUENCES` is their number for each server. The connector lags and restarts at random, so that the catalog rarely helps it.

use testkit::Random;

use super::*;
use crate::mysql_cdc::catalog::{literal, quote};
use crate::mysql_cdc::connection::{TextRow, text};

const TABLES: [&str; 4] = ["t", "first", "größe€", "a`b, c"];
const NAMES: &[&str] = &[
    "id",
    "a",
    "B",
    "first",
    "after",
    "last",
    "key",
    "comment",
    "charset",
    "engine",
    "preis€",
    "1st",
    "$x_",
    "a b",
    "it's",
    "x`y",
    "x\\",
    "/*",
    "-- z",
    "名前",
    "primary",
    "unsigned",
    "modify",
    "text",
    "period",
    "vector",
    "algorithm",
    "serial",
    "a.b",
    "q\"",
];
const RESERVED: [&str; 3] = ["key", "primary", "unsigned"];
const TYPES: &[&str] = &[
    "INT",
    "INTEGER ( 11 ) UNSIGNED",
    "TINYINT UNSIGNED",
    "BOOL",
    "SMALLINT SIGNED",
    "MIDDLEINT UNSIGNED",
    "BIGINT DEFAULT -1",
    "INT1",
    "DEC ( 9 , 2 ) DEFAULT 1.5",
    "DOUBLE PRECISION DEFAULT 1e-3",
    "FLOAT ( 30 )",
    "REAL",
    "YEAR",
    "DATE",
    "VARCHAR ( 20 )",
    "CHARACTER VARYING ( 20 ) CHARSET latin1",
    "CHAR ( 9 ) BINARY",
    "NATIONAL VARCHAR ( 9 )",
    "CHAR ( 9 ) COLLATE cp1250_bin",
    "CHAR ( 9 ) ASCII",
    "VARCHAR ( 9 ) CHARACTER SET utf16",
    "TEXT",
    "LONG",
    "TINYTEXT CHARSET utf8",
    "BLOB",
    "VARBINARY ( 9 ) DEFAULT X'41'",
    "VARCHAR ( 9 ) DEFAULT _utf8mb4'key'",
    "JSON",
    "ENUM ( 'new' , 'paid' )",
    "ENUM ( 'a''b' , 'x\\\\y,--' , 'z' )",
    "ENUM ( 'why?' , 'top👍' ) CHARSET utf8mb4",
    "SET ( 'é' , '/*b' , '#' )",
    "INT AS ( 1 + 1 ) STORED",
    "INT DEFAULT ( 2 * 3 )",
];
const ATTRIBUTES: &[&str] =
    &["NOT NULL", "NULL", "COMMENT 'unsigned,first)'", "UNIQUE", "NOT NULL UNIQUE KEY", "KEY", "INVISIBLE"];
const SPACES: &[&str] = &[
    "\n",
    "\t",
    "\r\n",
    " --\n",
    " -- it's, first\n",
    " --\tdrop a\n",
    " # `\n",
    "/**/",
    " /*/ ' after id */ ",
    " /*!999999 , DROP id */ ",
];
const OPTIONS: &[&str] = &[
    "ENGINE = InnoDB",
    "DEFAULT CHARSET = latin1",
    "COLLATE utf8mb4_bin",
    "COMMENT = 'charset'",
    "ROW_FORMAT DYNAMIC CHARACTER SET cp1250",
];

/// In a template, `$t` is the table, `$u` any table, `$c` one of the table's columns, `$n` any name, `$y` a type with attributes,
/// `$p` a position, `$o` a table option, and `$a` a clause of ALTER TABLE.
const CLAUSES: &[&str] = &[
    "ADD $n $y $p",
    "ADD COLUMN $n $y $p",
    "ADD ( $n $y , $n $y )",
    "ADD IF NOT EXISTS $n $y",
    "DROP $c",
    "DROP COLUMN $c",
    "DROP IF EXISTS $n",
    "MODIFY $c $y $p",
    "MODIFY COLUMN $c $y $p",
    "CHANGE $c $n $y $p",
    "CHANGE COLUMN $c $c $y $p",
    "RENAME COLUMN $c TO $n",
    "ALTER $c SET DEFAULT NULL",
    "DROP PRIMARY KEY",
    "ADD CONSTRAINT $n PRIMARY KEY ( $c , $c )",
    "ADD PRIMARY KEY USING BTREE ( $c DESC )",
    "ADD INDEX ( $c )",
    "ADD UNIQUE $n ( $c )",
    "DROP KEY $c",
    "$o",
    "CONVERT TO CHARACTER SET utf8mb4",
    "CONVERT TO CHARSET latin1 COLLATE latin1_bin",
    "RENAME TO $u",
    "ALGORITHM = COPY",
];
const CREATE: &str = "CREATE TABLE IF NOT EXISTS $t ( $n $y , $n $y , $n $y ) $o";
const STATEMENTS: &[&str] = &[
    "ALTER TABLE $t $a",
    "ALTER TABLE $t $a",
    "alter table $t $a , $a",
    "ALTER TABLE $t $a , $a",
    "ALTER TABLE $t $a , $a , $a",
    "ALTER TABLE $t /*!50100 $a */",
    "ALTER TABLE $t $a /*M!100100 , $a */",
    "ALTER TABLE $t $a PARTITION BY KEY ( $c ) PARTITIONS 2",
    "CREATE TABLE $u LIKE $t",
    "CREATE TABLE $u AS SELECT * FROM $t",
    "CREATE OR REPLACE TABLE $t ( $n $y , $n $y )",
    "CREATE TABLE $u ( id INT , $n $y , PRIMARY KEY ( ID ) , CHECK ( 1 > 0 ) )",
    "RENAME TABLE $t TO $u",
    "CREATE UNIQUE INDEX $n ON $t ( $c )",
    "DROP TABLE IF EXISTS $t",
    "ALTER DATABASE CHARACTER SET latin1",
    CREATE,
];

struct Writer<'a> {
    random: &'a mut Random,
    table: &'a str,
    columns: Vec<String>,
    has_ansi_quotes: bool,
    /// Comments do not nest.
    has_comments: bool,
}

impl Writer<'_> {
    fn name(&mut self, name: &str) -> String {
        let is_plain = !RESERVED.contains(&name)
            && name.chars().all(|character| {
                !character.is_ascii() || character.is_alphanumeric() || "$_".contains(character)
            });
        match self.random.below(4) {
            0..3 if is_plain => name.to_owned(),
            _ if self.has_ansi_quotes => format!("\"{}\"", name.replace('"', "\"\"")),
            _ => quote(name),
        }
    }

    fn one_of(&mut self, templates: &[&str]) -> String {
        let template = *self.random.pick(templates);
        self.expand(template)
    }

    fn name_from(&mut self, names: &[impl AsRef<str>]) -> String {
        let name = self.random.pick(names).as_ref();
        self.name(name)
    }

    fn expand(&mut self, template: &str) -> String {
        let mut sql = String::new();
        for word in template.split(' ') {
            sql +=
                if self.has_comments && self.random.below(6) == 0 { *self.random.pick(SPACES) } else { " " };
            sql += &match word {
                "$t" => self.name(self.table),
                "$u" => self.name_from(&TABLES),
                "$c" => self.name_from(&self.columns.clone()),
                "$n" => self.name_from(NAMES),
                "$y" if self.random.below(3) == 0 => self.one_of(TYPES) + &self.one_of(ATTRIBUTES),
                "$y" => self.one_of(TYPES),
                "$p" => self.one_of(&["", "FIRST", "AFTER $c"]),
                "$o" => self.one_of(OPTIONS),
                "$a" => self.one_of(CLAUSES),
                _ => word.to_owned(),
            };
        }
        sql
    }
}

/// A record's operation, table and row, and its key if the table has a primary key or no unique key.
type Expected = (String, Option<String>);

struct Sequence<'a> {
    database: Database,
    random: &'a mut Random,
    log: Vec<String>,
    expected: std::collections::VecDeque<Expected>,
    compared: usize,
    is_wrong: bool,
}

impl Sequence<'_> {
    async fn catalog(&mut self, columns: &str, view: &str, table: &str, rest: &str) -> Vec<TextRow> {
        let sql = format!(
            "SELECT {columns} FROM information_schema.{view} WHERE TABLE_SCHEMA = '{}' AND TABLE_NAME = {} {rest}",
            self.database.name,
            literal(table)
        );
        self.database.connection.query(&sql).await.unwrap()
    }

    async fn columns(&mut self, table: &str) -> Vec<TextRow> {
        self.catalog(
            "COLUMN_NAME, DATA_TYPE, GENERATION_EXPRESSION",
            "COLUMNS",
            table,
            "ORDER BY ORDINAL_POSITION",
        )
        .await
    }

    /// Tries statements until the server accepts one.
    async fn change_schema(&mut self, table: &str) {
        let columns: Vec<_> = self.columns(table).await.iter().map(|row| text(row, 0).to_owned()).collect();
        let mode = *self.random.pick(&[
            "DEFAULT",
            "DEFAULT",
            "''",
            "'ANSI_QUOTES'",
            "'NO_BACKSLASH_ESCAPES,REAL_AS_FLOAT'",
        ]);
        self.database.run(&format!("SET sql_mode = {mode}")).await;
        for _ in 0..50 {
            let template = if columns.is_empty() { CREATE } else { self.random.pick(STATEMENTS) };
            let (has_ansi_quotes, has_comments) = (mode.contains("ANSI"), !template.contains("/*"));
            let sql = Writer {
                random: self.random,
                table,
                columns: columns.clone(),
                has_ansi_quotes,
                has_comments,
            }
            .expand(template);
            if self.database.connection.query(&sql).await.is_ok() {
                self.log.push(format!("{mode}: {sql:?}"));
                break;
            }
        }
        self.database.run("SET sql_mode = ''").await;
    }

    /// Inserts, updates and deletes one row.
    async fn change_rows(&mut self, table: &str) {
        let columns = self.columns(table).await;
        let parts = self
            .catalog(
                "INDEX_NAME, COLUMN_NAME",
                "STATISTICS",
                table,
                "AND NON_UNIQUE = 0 ORDER BY SEQ_IN_INDEX",
            )
            .await;
        let primary: Vec<_> =
            parts.iter().filter(|part| text(part, 0) == "PRIMARY").map(|part| text(part, 1)).collect();
        let key = (parts.is_empty() || !primary.is_empty()).then(|| primary.join(","));
        let selected = columns.iter().map(|column| match (quote(text(column, 0)), text(column, 1)) {
            (name, "date") => format!("DATEDIFF({name}, '1970-01-01')"),
            (name, _) => name,
        });
        let select = format!("SELECT {} FROM {}", selected.collect::<Vec<_>>().join(", "), quote(table));
        let mut last = None;
        for (operation, verb, step) in [("c", "INSERT INTO", 1), ("u", "UPDATE", 2)] {
            let is_set = |column: &&TextRow| {
                text(column, 2).is_empty()
                    && (step == 1 || parts.iter().all(|part| text(part, 1) != text(column, 0)))
            };
            let assignments = columns.iter().filter(is_set).zip(0..).map(|(column, index)| {
                let value = match text(column, 1) {
                    "enum" | "set" | "year" => step.to_string(),
                    "date" => format!("'202{step}-01-01' + INTERVAL {index} DAY"),
                    "float" | "double" | "decimal" => format!("{step}{index}.25"),
                    // The server clamps it, which sets the highest bit of an unsigned type.
                    kind if kind.ends_with("int") => {
                        if step == 1 {
                            "4000000000".to_owned()
                        } else {
                            format!("-{index}")
                        }
                    }
                    _ => format!("'\"Šé{step}{index}\"'"),
                };
                format!("{} = {value}", quote(text(column, 0)))
            });
            let sql = format!("{verb} {} SET {}", quote(table), assignments.collect::<Vec<_>>().join(", "));
            if self.database.connection.query(&sql).await.is_err() {
                break;
            }
            let cells = self.database.connection.query(&select).await.unwrap().remove(0);
            let fields: Vec<_> =
                columns.iter().zip(cells).map(|(column, cell)| (text(column, 0), cell)).collect();
            let row = format!("{table} {fields:?}");
            if last.replace(row.clone()).as_ref() != Some(&row) {
                self.expected.push_back((format!("{operation} {row}"), key.clone()));
            }
        }
        if let Some(row) = last {
            self.database.run(&format!("DELETE FROM {}", quote(table))).await;
            self.expected.push_back((format!("d {row}"), key));
        }
    }

    /// Starts a task, and compares its records until it has caught up.
    async fn capture(&mut self) -> Result<()> {
        let settings = [("snapshot.mode", "no_data"), ("tombstones.on.delete", "false")];
        let (mut task, started) = (self.database.start(&settings).await?, Instant::now());
        while !self.expected.is_empty() || matches!(task.phase, Phase::Snapshot(_)) {
            assert!(
                started.elapsed() < testkit::timeout(),
                "missing {:?} after\n{}",
                self.expected,
                self.log.join("\n")
            );
            for SourceRecord { record, .. } in self.database.poll(&mut task).await? {
                let field = |name| record.value.value.field(name).unwrap();
                let ((Value::Struct(row), _) | (_, Value::Struct(row))) = (field("after"), field("before"))
                else {
                    panic!("{record:?}")
                };
                let fields: Vec<_> = row
                    .iter()
                    .map(|(name, value)| (name, (!value.is_null()).then(|| value.to_string())))
                    .collect();
                let names =
                    record.key.schema.iter().flat_map(|key| key.fields().iter().map(|(name, _)| &**name));
                let expected = self.expected.pop_front().unwrap_or_default();
                let key = expected.1.as_ref().map(|_| names.collect::<Vec<_>>().join(","));
                let actual =
                    (format!("{} {} {fields:?}", field("op"), field("source").field("table").unwrap()), key);
                if actual != expected {
                    self.is_wrong = true;
                    return Err(Error::fatal(format!(
                        "WRONG ROW\n  actual {actual:?}\nexpected {expected:?}"
                    )));
                }
                self.compared += 1;
            }
        }
        Ok(())
    }

    async fn run(&mut self) -> Result<()> {
        self.change_schema("t").await;
        self.capture().await?;
        for _ in 0..6 {
            let tables = self.database.connection.query("SHOW TABLES").await.unwrap();
            let table = tables.get(self.random.below(tables.len().max(1))).map_or("t", |row| text(row, 0));
            self.change_schema(table).await;
            for row in self.database.connection.query("SHOW TABLES").await.unwrap() {
                if text(&row, 0) == table || !tables.contains(&row) {
                    self.change_rows(text(&row, 0)).await;
                }
            }
            if self.random.below(8) == 0 {
                self.capture().await?;
            }
        }
        self.database.run(&format!("DROP DATABASE {}; FLUSH BINARY LOGS", self.database.name)).await;
        self.capture().await
    }
}

#[tokio::test]
async fn every_row_equals_that_of_a_select() {
    testkit::long_test!(Connect);
    let count = std::env::var("DDL_SEQUENCES").map_or(15, |count| count.parse().unwrap());
    // For MySQL and for MariaDB: the compared rows, and the sequences that stopped the task.
    let (mut random, mut totals) = (Random::seeded(), [(0, 0); 2]);
    let mut wrong = 0;
    for _ in 0..count {
        for database in Database::without_names().await {
            let is_mariadb = database.connection.is_mariadb;
            let log = vec![format!("MariaDB: {is_mariadb}")];
            let mut sequence = Sequence {
                database,
                random: &mut random,
                log,
                expected: Default::default(),
                compared: 0,
                is_wrong: false,
            };
            let (compared, stopped) = &mut totals[usize::from(is_mariadb)];
            if let Err(error) = sequence.run().await {
                eprintln!("stopped: {error}\n{}", sequence.log.join("\n"));
                *stopped += 1;
            }
            *compared += sequence.compared;
            wrong += usize::from(sequence.is_wrong);
        }
    }
    eprintln!("{count} sequences; rows and stops for MySQL and MariaDB: {totals:?}");
    assert_eq!(wrong, 0, "sequences with a wrong row");
    assert!(totals.iter().all(|(_, stopped)| stopped * 50 <= count));
}
