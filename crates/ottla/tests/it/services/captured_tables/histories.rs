//! Generated histories of writes, changes of the table and kills, under retention and compaction. The database is the oracle.
//!
//! `CAPTURE_HISTORIES` sets their number for each database, and `OTTLA_SEED` chooses others.

use testkit::Random;

use super::{Flavor, LARGE, Shop};

/// The tables of one round share a node and its kills.
const TABLES_PER_ROUND: usize = 10;
const STEPS: usize = 12;

/// The table of one history. It always has the columns `id`, `v` and `note`.
struct Table {
    name: String,
    /// The other columns.
    columns: Vec<String>,
    statements: Vec<String>,
}

impl Table {
    fn create(&self) -> String {
        format!("CREATE TABLE {} (id int PRIMARY KEY, v int, note text)", self.name)
    }

    fn next_statement(&mut self, flavor: Flavor, random: &mut Random) -> String {
        let is_postgres = flavor == Flavor::Postgres;
        let name = self.name.clone();
        let id = random.below(8);
        let value = random.below(100);
        let new_column = format!("c{}", self.statements.len());
        let old_column = Some(random.below(self.columns.len().max(1))).filter(|_| !self.columns.is_empty());
        let insert = |note: &str| {
            format!(
                "DELETE FROM {name} WHERE id = {id}; INSERT INTO {name} (id, v, note) VALUES ({id}, {value}, {note})"
            )
        };
        match (random.below(16), old_column) {
            (0, _) => format!("TRUNCATE {name}"),
            (1, _) => {
                self.columns.clear();
                format!("DROP TABLE {name}; {}; {}", self.create(), insert("'again'"))
            }
            (choice @ (2 | 3), _) => {
                self.columns.push(new_column.clone());
                let default = if choice == 2 { format!("DEFAULT {value}") } else { String::new() };
                format!("ALTER TABLE {name} ADD {new_column} int {default}")
            }
            (4, Some(index)) => {
                let old = std::mem::replace(&mut self.columns[index], new_column.clone());
                format!("ALTER TABLE {name} RENAME COLUMN {old} TO {new_column}")
            }
            (5, Some(index)) => format!("ALTER TABLE {name} DROP COLUMN {}", self.columns.remove(index)),
            (6, Some(index)) => {
                let column = &self.columns[index];
                let kind = random.pick(&["bigint", "decimal(12, 2)", "decimal(14, 4)"]);
                if is_postgres {
                    format!("ALTER TABLE {name} ALTER {column} TYPE {kind}")
                } else {
                    format!("ALTER TABLE {name} MODIFY {column} {kind}")
                }
            }
            (7, Some(index)) => {
                format!("UPDATE {name} SET {} = {value} WHERE id <= {id}", self.columns[index])
            }
            (8, _) => format!("DELETE FROM {name} WHERE id = {id}"),
            (9, _) => {
                format!("UPDATE {name} SET id = id + {} WHERE id = {id}", 10 * (self.statements.len() + 1))
            }
            (10 | 11, _) => format!("UPDATE {name} SET v = v + 1 WHERE id >= {id}"),
            (12, _) => insert(if is_postgres { LARGE } else { "repeat('x', 10000)" }),
            _ => insert("'small'"),
        }
    }

    fn totals(&self, schema: &str) -> String {
        format!(
            "SELECT count(*) AS n, sum(v) AS v, sum(id) AS ids, sum(length(note)) AS size FROM {schema}{}",
            self.name
        )
    }
}

async fn check_round(flavor: Flavor, count: usize, random: &mut Random) {
    let settings = [
        "num.partitions=2",
        "log.retention.ms=2000",
        "log.roll.ms=1000",
        "log.retention.check.interval.ms=500",
        "log.cleaner.backoff.ms=500",
        "log.cleaner.min.cleanable.ratio=0.01",
    ];
    let Some(mut shop) = Shop::start(flavor, &settings).await else { return };
    let schema = format!("{}.", shop.schema());
    let new = |index| Table { name: format!("t{index}"), columns: Vec::new(), statements: Vec::new() };
    let mut tables = Vec::from_iter((0..count).map(new));
    for table in &tables {
        shop.source(&format!(
            "{}; INSERT INTO {} VALUES (1, 1, 'a'), (2, 2, 'b'), (5, 5, NULL)",
            table.create(),
            table.name
        ));
    }
    shop.capture("");
    for table in &tables {
        shop.run(&format!("CREATE MATERIALIZED VIEW old_{} AS {}", table.name, table.totals(&schema))).await;
    }
    for _ in 0..STEPS {
        let is_killed = random.below(6) == 0;
        if is_killed {
            shop.platform.kill();
        }
        for table in &mut tables {
            let statement = table.next_statement(flavor, random);
            shop.source(&statement);
            println!("{statement};");
            table.statements.push(statement);
        }
        if is_killed {
            shop.platform.restart(&[]).await;
        }
        // Sometimes the next statements meet a repair, and sometimes one has ended.
        tokio::time::sleep(std::time::Duration::from_millis(*random.pick(&[0, 300, 2500]))).await;
    }
    for table in &tables {
        let name = &table.name;
        let columns = ["id", "v", "length(note)", "right(note, 20)"]
            .into_iter()
            .chain(table.columns.iter().map(String::as_str));
        shop.await_same(&format!("SELECT {} FROM @{name} ORDER BY id", Vec::from_iter(columns).join(", ")))
            .await;
        shop.run(&format!("CREATE MATERIALIZED VIEW new_{name} AS {}", table.totals(&schema))).await;
        for view in ["old", "new"] {
            shop.await_rows(&format!("SELECT * FROM {view}_{name}"), &shop.source(&table.totals(""))).await;
        }
    }
    shop.await_no_finding("table_diverged");
}

async fn check(flavor: Flavor) {
    let mut random = Random::seeded();
    let count = std::env::var("CAPTURE_HISTORIES").map_or(TABLES_PER_ROUND, |count| count.parse().unwrap());
    for first in (0..count).step_by(TABLES_PER_ROUND) {
        check_round(flavor, TABLES_PER_ROUND.min(count - first), &mut random).await;
    }
}

#[tokio::test]
async fn tables_and_views_end_equal_to_postgres() {
    testkit::long_test!(Connect);
    check(Flavor::Postgres).await;
}

#[tokio::test]
async fn tables_and_views_end_equal_to_mariadb() {
    testkit::long_test!(Connect);
    check(Flavor::MariaDb).await;
}

#[tokio::test]
async fn tables_and_views_end_equal_to_mysql() {
    testkit::long_test!(Connect);
    check(Flavor::MySql).await;
}
