//! Offsets belong to one binlog, or to a set of GTIDs. `tests/connectors/failover.py` promotes real replicas.

use std::io::Write;

use base64::Engine;
use serde_json::json;

use super::*;

impl Database {
    fn edit_offset(&self, edit: impl FnOnce(&mut connect::OffsetMap)) {
        let (partition, mut offset) = self.position();
        edit(&mut offset);
        self.offsets.set(partition, Some(offset));
    }

    /// Inserts rows, each with a GTID of the source that its number's tens select. The second of MySQL has a tag.
    async fn insert_with_gtids(&mut self, ids: &[u32]) {
        for id in ids {
            let (source, number) = (id / 10, id % 10);
            let next = if self.connection.is_mariadb {
                format!("SET gtid_domain_id = {source}, gtid_seq_no = {number}")
            } else {
                format!(
                    "SET gtid_next = '00000000-0000-0000-0000-00000000f00{source}{}:{number}'",
                    if source == 2 { ":tag" } else { "" }
                )
            };
            self.run(&format!("{next}; INSERT INTO t VALUES ({id})")).await;
        }
        self.run(if self.connection.is_mariadb { "DO 0" } else { "SET gtid_next = AUTOMATIC" }).await;
    }

    async fn reset_binlog(&mut self) {
        // The threads of dropped tasks would block the reset.
        let readers = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog%'";
        while let Some(reader) = self.connection.query(readers).await.unwrap().pop() {
            let _ = self.connection.query(&format!("KILL {}", reader[0].as_ref().unwrap())).await;
        }
        self.run(if self.connection.is_mariadb { "RESET MASTER" } else { "RESET BINARY LOGS AND GTIDS" })
            .await;
    }

    async fn expect_ids(&self, ids: &[u32]) {
        for id in ids {
            let (mut task, started) = (
                self.start(&[("max.batch.size", "1"), ("snapshot.mode", "no_data")]).await.unwrap(),
                Instant::now(),
            );
            let mut records = Vec::new();
            while records.is_empty() && started.elapsed() < testkit::timeout() {
                records = self.poll(&mut task).await.unwrap();
            }
            assert_eq!(
                records.iter().map(show).collect::<Vec<_>>(),
                [format!("shop.{}.t null c null {{id={id}}}", self.name)]
            );
        }
    }
}

#[tokio::test]
async fn another_binlog_is_refused_or_entered_by_gtid() {
    testkit::long_test!(Connect);
    for start in [servers::start_mysql, servers::start_mariadb].map(tokio::task::spawn_blocking) {
        let Some(server) = testkit::require(start.await.unwrap()) else { continue };
        let mut database = Database::on(&server).await;
        if database
            .connection
            .query("SELECT 1 WHERE @@gtid_mode = 'OFF'")
            .await
            .is_ok_and(|rows| !rows.is_empty())
        {
            database.run("SET GLOBAL enforce_gtid_consistency = ON; SET GLOBAL gtid_mode = OFF_PERMISSIVE; SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = ON").await;
        }
        database.run("CREATE TABLE t (id INT)").await;
        database.reset_binlog().await;
        database.expect(&mut database.start(&[]).await.unwrap(), &[]).await;
        database.insert_with_gtids(&[11, 21, 22]).await;
        database.expect_ids(&[11, 21, 22]).await;
        let refusal = async |database: &Database| database.start(&[]).await.err().unwrap().to_string();

        database.reset_binlog().await;
        database.insert_with_gtids(&[11, 21, 22, 23]).await;
        assert!(refusal(&database).await.contains("is gone: the binlog has other events there"));

        database.edit_offset(|offset| offset["source_server"] = "the former primary".into());
        database.reset_binlog().await;
        database.insert_with_gtids(&[11, 12, 21, 13]).await;
        assert!(refusal(&database).await.contains("It is behind"));
        database.run("FLUSH BINARY LOGS").await;
        database.insert_with_gtids(&[22, 23]).await;
        database.expect_ids(&[12, 13, 23]).await;

        // Debezium's offset from another server.
        database.insert_with_gtids(&[14]).await;
        database.edit_offset(|offset| {
            *offset = json!({"file": "binlog.000001", "pos": 4, "gtids": offset["gtids"]})
                .as_object()
                .unwrap()
                .clone()
        });
        database.expect_ids(&[14]).await;
    }
}

#[tokio::test]
async fn an_xa_transaction_is_captured_when_it_commits_even_if_it_was_prepared_before_the_snapshot() {
    testkit::long_test!(Connect);
    for mut database in Database::all().await {
        let name = database.name.clone();
        let insert = |id: u32| format!("XA START '{name}'; INSERT INTO t VALUES ({id}); XA END '{name}'");
        let [prepare, commit, rollback] =
            ["PREPARE", "COMMIT", "ROLLBACK"].map(|verb| format!("XA {verb} '{name}'"));
        database.run(&format!("CREATE TABLE t (id INT); {}; {prepare}", insert(1))).await;
        open(&database.properties).await.query("FLUSH BINARY LOGS").await.unwrap();
        let mut task = database.start(&[]).await.unwrap();
        database
            .run(&format!(
                "{commit}; {}; {prepare}; {rollback}; {}; {commit} ONE PHASE; {}; {prepare}; {commit}",
                insert(2),
                insert(3),
                insert(4)
            ))
            .await;
        database
            .expect(&mut task, &["t null c null {id=1}", "t null c null {id=3}", "t null c null {id=4}"])
            .await;
    }
}

#[tokio::test]
async fn large_definitions_are_stored_when_they_change() {
    testkit::long_test!(Connect);
    let Some(mut database) = Database::without_names().await.pop() else { return };
    let mut random = testkit::Random::seeded();
    let columns: String = (0..400).map(|_| format!(", c{} INT", random.bits())).collect();
    database.run(&format!("CREATE TABLE t (id INT{columns})")).await;
    for column in ["a", "b"] {
        let (mut task, mut size) = (database.start(&[("snapshot.mode", "no_data")]).await.unwrap(), 0);
        database.run(&format!("ALTER TABLE t ADD {column} INT")).await;
        for _ in 0..3 {
            database.run("INSERT INTO t SET id = 1").await;
            size = json!(database.records(&mut task, 1).await[0].source_offset).to_string().len();
        }
        assert!(size < 500, "{size}");
    }
    database.run("INSERT INTO t SET b = 2; DROP TABLE t").await;
    database.expect(&mut database.start(&[]).await.unwrap(), &["t null c null {b=2}"]).await;
}

#[tokio::test]
async fn definitions_of_format_1_continue_and_wrong_ones_are_replaced() {
    testkit::long_test!(Connect);
    for mut database in Database::without_names().await {
        database.run("CREATE TABLE t (a INT, b INT); CREATE TABLE moved (b INT, a INT)").await;
        database.expect(&mut database.start(&[]).await.unwrap(), &[]).await;
        let table = |name| {
            json!([
                database.name,
                name,
                [
                    "utf8mb4",
                    false,
                    false,
                    [["a", false, false, null, [], null], ["b", false, false, null, [], null]]
                ]
            ])
        };
        let history = json!([1, format!("database.include.list={}\n", database.name), {"": "latin1"}, [table("moved"), table("t")]]);
        let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(history.to_string().as_bytes()).unwrap();
        let encoded = base64::engine::general_purpose::STANDARD.encode(encoder.finish().unwrap());
        database.edit_offset(|offset| {
            offset.retain(|name, _| ["file", "pos", "source_server", "tables"].contains(&&**name));
            offset["tables"] =
                format!("{}:{}:{encoded}", offset["file"].as_str().unwrap(), offset["pos"]).into();
        });
        database.run("INSERT INTO t VALUES (1, 2); ALTER TABLE t RENAME COLUMN b TO c; INSERT INTO moved VALUES (1, 2)").await;
        database
            .expect(
                &mut database.start(&[]).await.unwrap(),
                &["t null c null {a=1,b=2}", "moved null c null {b=1,a=2}"],
            )
            .await;
    }
}
