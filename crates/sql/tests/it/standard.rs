//! Standard SQL, with tokio-postgres. `tests/sql/run` compares it with DuckDB, and has other clients.

mod sessions;
mod warnings;

use futures_util::TryStreamExt;
use security::acl::Operation;
use serde_json::json;
use testkit::Cluster;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::history::write_orders;
use crate::node::Node;
use crate::secured_node::{SecuredNode, stream};
use crate::servers::Server;

const ROWS: &str = "
    CREATE STREAM t (id INT, n INT, d DECIMAL(5,2), f DOUBLE, g STRING, ts TIMESTAMP)
      WITH (KAFKA_TOPIC='t', VALUE_FORMAT='JSON', PARTITIONS=4);
    INSERT INTO t VALUES (1, 2000000000, 600, 1, 'a', '2026-05-04T09:15:00.5');
    INSERT INTO t VALUES (2, 2000000000, 600, 3, 'a', '2026-05-04T09:21:00');
    INSERT INTO t VALUES (3, NULL, NULL, NULL, NULL, NULL);
    INSERT INTO t VALUES (4, 1, 1, 8, 'B', '2026-06-30T23:59:59');";

/// In PostgreSQL, `meta` and `items` are `jsonb`.
const NESTED: &str = "
    CREATE STREAM o (id INT, tags ARRAY<STRING>, meta STRUCT<userAgent STRING, geo STRUCT<lat DOUBLE>>, items ARRAY<STRUCT<sku STRING, n INT>>)
        WITH (KAFKA_TOPIC='o', VALUE_FORMAT='JSON', PARTITIONS=2);
    INSERT INTO o VALUES (1, ARRAY['a', 'b'], STRUCT(userAgent := 'curl', geo := STRUCT(lat := 5e0)), ARRAY[STRUCT(sku := 'x', n := 1), STRUCT(sku := 'y', n := 2)]);
    INSERT INTO o VALUES (2, ARRAY_REMOVE(ARRAY['a'], 'a'), STRUCT(userAgent := 'lynx'), ARRAY[STRUCT(sku := 'x', n := 4)]);
    INSERT INTO o (id) VALUES (3);
    CREATE TABLE c (id INT PRIMARY KEY, name STRING) WITH (KAFKA_TOPIC='c', VALUE_FORMAT='JSON', PARTITIONS=2);
    INSERT INTO c VALUES (1, 'ann');
    INSERT INTO c VALUES (4, 'ann');";

pub(crate) struct Connection(pub(crate) Client);

impl Connection {
    pub(crate) async fn open(port: u16, login: &str) -> Result<Self, tokio_postgres::Error> {
        let (client, connection) =
            tokio_postgres::connect(&format!("host=127.0.0.1 port={port} {login}"), NoTls).await?;
        tokio::spawn(connection);
        Ok(Self(client))
    }

    /// The names and the rows of the last result, or the code and the message of an error.
    pub(crate) async fn run(&self, sql: &str) -> Result<(String, String), (String, String)> {
        let messages = tokio::time::timeout(testkit::timeout(), self.0.simple_query(sql))
            .await
            .expect(sql)
            .map_err(|error| {
            let error = error.as_db_error().unwrap_or_else(|| panic!("{sql}: {error}"));
            (error.code().code().to_owned(), error.message().to_owned())
        })?;
        let (mut names, mut rows) = (Vec::new(), Vec::new());
        for message in &messages {
            match message {
                SimpleQueryMessage::RowDescription(all) => {
                    (names, rows) = (all.iter().map(|one| one.name()).collect(), Vec::new())
                }
                SimpleQueryMessage::Row(row) => rows
                    .push(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or("null"))).join("|")),
                _ => {}
            }
        }
        Ok((names.join("|"), rows.join("; ")))
    }

    pub(crate) async fn rows(&self, sql: &str) -> String {
        self.run(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")).1
    }

    pub(crate) async fn expect(&self, sql: &str, rows: &str) {
        assert_eq!(self.rows(sql).await, rows, "{sql}");
    }

    /// Takes pairs of lines: a query, and its names and rows.
    async fn expect_all(&self, cases: &str) {
        let lines = cases.lines();
        let (lines, mut wrong) =
            (Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#'))), String::new());
        for [sql, expected] in lines.as_chunks().0 {
            let outcome = self.run(sql).await;
            let found = outcome
                .as_ref()
                .map_or_else(|(code, _)| format!("ERROR {code}"), |(names, rows)| format!("{names}: {rows}"));
            if found.trim() != expected.trim() {
                wrong += &format!("{sql}\n{expected}\n  {outcome:?}\n");
            }
        }
        assert!(wrong.is_empty(), "{wrong}");
    }

    pub(crate) async fn expect_plan(&self, sql: &str, part: &str) {
        let plan = self.rows(&format!("EXPLAIN {sql}")).await;
        assert!(plan.contains(part), "{sql}: {plan}");
    }

    pub(crate) async fn expect_error(&self, sql: &str, code: &str, text: &str) {
        let found = self.run(sql).await;
        assert!(
            found.as_ref().is_err_and(|error| error.0 == code && error.1.contains(text)),
            "{sql}: {found:?}"
        );
    }
}

pub(crate) async fn start() -> Option<(Node, Server, Connection)> {
    start_with("").await
}

async fn start_with(broker_properties: &str) -> Option<(Node, Server, Connection)> {
    start_on(testkit::free_port(), broker_properties).await
}

async fn start_on(port: u16, broker_properties: &str) -> Option<(Node, Server, Connection)> {
    let node = Node::start_with(broker_properties).await?;
    node.beside.close().await;
    let server = Server::start(&node, &["--set", &format!("postgres.listener=127.0.0.1:{port}")]);
    // The server binds this port after that of HTTP.
    let connect = async || std::net::TcpStream::connect(("127.0.0.1", port));
    testkit::eventually_async("the PostgreSQL port listens", connect, Result::is_ok).await.unwrap();
    Some((node, server, Connection::open(port, "user=anyone").await.unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_return_what_postgresql_returns() {
    testkit::long_test!(Sql);
    let Some((_node, server, client)) = start().await else { return };
    server.execute(ROWS).await;
    server.execute(NESTED).await;
    client.expect_all(include_str!("../../testdata/standard.txt")).await;
    let in_ksql = server.rows("SELECT SUM(n * 4000000000) FROM t;").await;
    assert!(in_ksql.as_ref().is_err_and(|error| error.contains("overflow")), "{in_ksql:?}");

    server.execute("CREATE FUNCTION twice(n INT) RETURNS INT RETURN 2 * n;").await;
    client
        .expect(
            r#"SELECT twice(id), twice(3), extractjsonfield('{"a":5}', '$.' || g) FROM t WHERE id = 1"#,
            "2|6|5",
        )
        .await;
    client.expect_error("SELECT twice(n) FROM t", "22000", "overflows").await;
    client.expect_error("SELECT parse_date(g, 'yyyy') FROM t", "22000", "").await;
    client.expect_error("SELECT date_trunc('day', 5)", "42000", "No function matches").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_would_write_read_files_or_be_wrong_are_refused() {
    testkit::long_test!(Sql);
    let Some((_node, _server, client)) = start().await else { return };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rows.csv").display().to_string();
    std::fs::write(&file, "a\n1\n").unwrap();
    let doubling = |select: &str, from: &str| {
        let steps = (0..40).map(|n| {
            format!(", q{} AS (SELECT {select} FROM {})", n + 1, from.replace('q', &format!("q{n}")))
        });
        format!("WITH q0 AS (SELECT 'x' s){} SELECT length(s) FROM q40", steps.collect::<String>())
    };
    for (sql, code) in [
        (format!("SELECT * FROM '{file}'"), "42P01"),
        (format!("SELECT * FROM \"file://{file}\""), "42P01"),
        (format!("SELECT * FROM read_csv('{file}')"), "42000"),
        (format!("CREATE EXTERNAL TABLE e STORED AS CSV LOCATION '{file}'"), "25006"),
        (format!("COPY (SELECT 2) TO '{file}'"), "0A000"),
        (format!("EXPLAIN COPY (SELECT 2) TO '{file}'"), "0A000"),
        ("WITH d AS (DELETE FROM t RETURNING *) SELECT 1".into(), "25006"),
        ("SELECT count(DISTINCT t.*) FROM pg_type t".into(), "0A000"),
        ("SELECT generate_series(1, 2000000000)".into(), "53000"),
        ("SELECT random() BETWEEN 0.1 AND 0.2".into(), "0A000"),
        ("SELECT x::jsonb FROM (VALUES ('10'), ('9')) v (x) ORDER BY 1".into(), "0A000"),
        ("SELECT x::numeric FROM (VALUES ('0.123456789012345678')) v (x)".into(), "22003"),
        ("WITH RECURSIVE r (x) AS (SELECT 1.0 UNION ALL SELECT x * 1.5 FROM r WHERE x < 4) SELECT x FROM r".into(), "42804"),
        ("VALUES (2.5), (1e-20::float8)".into(), "42804"),
        ("SELECT to_json(INTERVAL '1 day')".into(), "0A000"),
        ("SELECT 1 INTO t".into(), "0A000"),
        ("SELECT (SELECT o.oid FROM (SELECT named_struct('oid', 5) o) z) FROM pg_type o".into(), "42702"),
("SELECT x FROM (VALUES (INTERVAL '1 day'), (INTERVAL '24 hours')) v (x) GROUP BY x".into(), "0A000"),
("SELECT ARRAY[1, NULL] < ARRAY[1, 2]".into(), "0A000"),

("SELECT (INTERVAL '90 minutes')::text".into(), "0A000"),
        ("SELECT 1 EXCEPT ALL SELECT 1".into(), "0A000"),
        ("SELECT * FROM pg_type TABLESAMPLE SYSTEM (1)".into(), "0A000"),
        ("SELECT to_char(now(), 'RM')".into(), "0A000"),
        ("WITH r AS (SELECT random()) SELECT * FROM r a, r b".into(), "0A000"),
        ("SELECT repeat('x', 2000000000)".into(), "53000"),
        (doubling("s || s AS s", "q"), "54001"),
        ("SELECT s || s || s FROM repeat('x', 30000000) s".into(), "53000"),
        (doubling("a.s", "q a, q b"), "54001"),
        (format!("SELECT 1{}", "+1".repeat(900)), "54001"),
        (format!("SELECT {}oid{} FROM pg_type", "coalesce(".repeat(30), ", 1)".repeat(30)), "54001"),
    ] {
        client.expect_error(&sql, code, "").await;
    }
    client.expect(&format!("SELECT {}1{}", "abs(".repeat(40), ")".repeat(40)), "1").await;
    assert_eq!(std::fs::read_to_string(file).unwrap(), "a\n1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_format_and_type_is_read() {
    testkit::long_test!(Sql);
    let Some((_node, server, client)) = start().await else { return };
    for format in ["JSON", "AVRO", "PROTOBUF", "PROTOBUF_NOSR", "JSON_SR"] {
        server
            .execute(&format!(
                "CREATE STREAM in_{format} (k INT KEY, `Mixed` BOOLEAN, d DECIMAL(40,1), b BYTES, dt DATE, tm TIME, a ARRAY<BIGINT>,
                   m MAP<STRING, INT>, s STRUCT<x STRING>) WITH (KAFKA_TOPIC='{format}', VALUE_FORMAT='{format}', PARTITIONS=2);
                 INSERT INTO in_{format} VALUES (7, true, 1.5, TO_BYTES('a', 'utf8'), '2026-05-04', '09:15:00', ARRAY[1, 2],
                   MAP('p' := 3), STRUCT(x := 'é'));"
            ))
            .await;
        let (names, rows) =
            client.run(&format!("SELECT *, (s).x, m['p'], rowoffset FROM in_{format}")).await.unwrap();
        assert_eq!(names, "k|Mixed|d|b|dt|tm|a|m|s|x|m|rowoffset");
        assert_eq!(rows, r#"7|t|1.5|\x61|2026-05-04|09:15:00|{1,2}|{"p":3}|{"x":"é"}|é|3|0"#, "{format}");
    }
    server
        .execute(&format!(
            "{ROWS} CREATE STREAM timed (g STRING, ts TIMESTAMP) WITH (KAFKA_TOPIC='t', VALUE_FORMAT='JSON', TIMESTAMP='ts');
             CREATE TABLE hourly AS SELECT g, COUNT(*) n FROM timed WINDOW TUMBLING (SIZE 1 HOUR) WHERE g = 'a' GROUP BY g;"
        ))
        .await;
    server.expect("SELECT n FROM hourly;", &[json!([2])]).await;
    client.expect("SELECT * FROM hourly WHERE g = 'a'", "a|2026-05-04 09:00:00|2026-05-04 10:00:00|2").await;
}

/// A column of headers makes a stream use the row decoder.
#[tokio::test(flavor = "multi_thread")]
async fn both_json_decoders_accept_the_same_records() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    let record = r#"{"i":2147483647,"l":-12,"d":99.5,"f":0.25,"s":"ab","dt":"2024-02-29","ts":5,"I":1}"#;
    let changes = (0..record.len()).flat_map(|at| {
        ["", "0", "9", "-", ".", "\\", "\"", "55"]
            .map(|new| [0, 1].map(|cut| format!("{}{new}{}", &record[..at], &record[at + cut..])))
    });
    node.write("changed", 1, changes.flatten().map(|value| ("k".to_owned(), value))).await;
    let columns = "i INT, l BIGINT, d DECIMAL(4,2), f DOUBLE, s STRING, dt DATE, ts TIMESTAMP";
    for (name, more) in [("direct", ""), ("by_row", ", h BYTES HEADER('h')")] {
        server
            .execute(&format!(
                "CREATE STREAM {name} ({columns}{more}) WITH (KAFKA_TOPIC='changed', VALUE_FORMAT='JSON');"
            ))
            .await;
    }
    client.expect_error("SELECT count(*) FROM direct", "22000", "changed-0 offset 1:").await;
    client.rows("SET ksql.query.standard.skip.undecodable = true").await;
    let expected = client.rows("SELECT rowoffset, i, l, d, f, s, dt, ts FROM by_row").await;
    assert!(expected.matches(';').count() > 300);
    client.expect("SELECT rowoffset, * FROM direct", &expected).await;
    client.rows("RESET ALL; BEGIN; SET LOCAL ksql.query.standard.skip.undecodable = true; SELECT 1 FROM direct; COMMIT").await;
    client.expect_error("SELECT count(*) FROM direct", "22000", "changed-0 offset 1:").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_read_only_committed_records_within_their_bounds() {
    // The first retention check would delete these records of 1970.
    let Some((node, server, client)) = start_with("log.retention.ms=-1").await else { return };
    server.execute(&stream("s", "s")).await;
    server.execute("CREATE SOURCE TABLE t (k STRING PRIMARY KEY, v STRING) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON');").await;
    for n in 1..=6 {
        server.execute(&format!("INSERT INTO s (rowtime, k, v) VALUES ({n}000, 'a', '{n}');")).await;
    }
    let options = client::Secured::from(client::ClientOptions::new(&node.address));
    let mut producer = options.producer().transactional("aborting").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction
        .send(client::Record::new("s").key("a").value(r#"{"v":"aborted"}"#))
        .await
        .unwrap()
        .await
        .unwrap();
    client.expect("SELECT count(*) FROM s", "6").await;
    transaction.abort().await.unwrap();
    server.expect("SELECT v FROM t;", &[json!(["6"])]).await;
    for (sql, plan, rows) in [
        ("SELECT max(v) FROM s", "columns=[v]", "6"),
        ("SELECT v FROM s WHERE rowoffset > 1 AND rowoffset < 4", "offsets=2,", "3; 4"),
        ("SELECT v FROM s WHERE rowpartition > 1", "offsets=0,", ""),
        (
            "SELECT v FROM s WHERE rowtime > to_timestamp(4) AND rowtime < '1970-01-01 00:00:05.0001'",
            "4001..=5000",
            "5",
        ),
        (
            "SELECT rowtime FROM s WHERE rowtime >= '1969-12-31 19:00:06-05'",
            "6000..",
            "1970-01-01 00:00:06+00",
        ),
        ("SELECT v FROM t WHERE k IN ('a', 'b', 'a')", "keys=2,", "6"),
    ] {
        client.expect_plan(sql, plan).await;
        client.expect(sql, rows).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_fails_if_its_records_are_deleted() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address)).await.unwrap();
    let value = json!({"v": "x".repeat(5000)}).to_string();
    let records = || (0..3000).map(|n| (n.to_string(), value.clone()));
    node.write("s", 1, records()).await;
    server.execute("CREATE STREAM s (v STRING) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON');").await;
    let open = "SET ksql.query.pull.memory.bytes = 1000000; BEGIN; DECLARE c CURSOR FOR SELECT rowoffset FROM s; FETCH c";
    client.expect(open, "0").await;
    admin.delete_topics(&[client::admin::TopicName::Name("s".into())]).await.unwrap();
    node.write("s", 1, records()).await;
    client.expect_error("MOVE ALL IN c", "58000", "deleted").await;
    client.expect(open, "0").await;
    admin
        .delete_records(&[(client::TopicPartition::new("s", 0), client::Offset(2990))].into())
        .await
        .unwrap();
    client.expect_error("MOVE ALL IN c", "58000", "deleted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_include_tiered_history() {
    use client::admin::{NewTopic, OffsetSpec};
    let store = tempfile::tempdir().unwrap();
    let properties = format!(
        "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=200\nrsm.config.storage.root={}\n\
         rlmm.config.remote.log.metadata.topic.num.partitions=1\nlog.retention.check.interval.ms=200\n",
        store.path().display()
    );
    let Some((node, server, client)) = start_with(&properties).await else { return };
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address)).await.unwrap();
    let topic = NewTopic::new("old")
        .partitions(2)
        .config("remote.storage.enable", "true")
        .config("retention.ms", "-1")
        .config("internal.segment.bytes", "10000")
        .config("local.retention.bytes", "10000");
    admin.create_topics(&[topic], false).await.unwrap().remove(0).unwrap();
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    for n in 1..=80 {
        let record = client::Record::new("old").partition(n % 2).timestamp(i64::from(n) * 1000);
        producer
            .send(record.value(json!({"n": n, "text": "x".repeat(1000)}).to_string()))
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let wanted =
        [0, 1].map(|partition| (client::TopicPartition::new("old", partition), OffsetSpec::EarliestLocal));
    let local_start = async || {
        let found = admin.list_offsets(&wanted).await.unwrap();
        found.into_values().map(|one| one.unwrap().offset.0).min()
    };
    testkit::eventually_async("old records are only in the store", local_start, |start| *start > Some(10))
        .await;
    client.expect("SELECT count(*), sum(n) FROM old", "80|3240").await;
    client
        .expect("SELECT n FROM old WHERE rowtime > to_timestamp(4) AND rowoffset < 3 ORDER BY n", "5; 6")
        .await;
    assert_eq!(server.rows("SELECT COUNT(*), SUM(n) FROM old;").await.unwrap(), [json!([80, 3240])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_queries_spill_and_end_with_their_client() {
    testkit::long_test!(Sql);
    const COUNT: u64 = 40_000;
    let Some((node, server, client)) = start().await else { return };
    write_orders(&node, COUNT as usize).await;
    node.write(
        "wide",
        2,
        (0..200).map(|n| (n.to_string(), json!({"n": n, "text": "x".repeat(20_000)}).to_string())),
    )
    .await;
    // The rows of one join key exceed the memory of a pass. They are few and long, because the plan that the query then
    // starts again with has batches of three rows at this memory limit.
    let skewed =
        "SELECT count(a.rowkey || b.rowkey) FROM long_keys a JOIN long_keys b ON a.id / 1000000 = b.id";
    node.write("long_keys", 4, (0..8000).map(|id| (format!("{id:k>150}"), json!({"id": id}).to_string())))
        .await;
    let branches =
        "SELECT 1 FROM orders a, orders b WHERE a.id = b.id AND a.amount = 1 OR a.id = b.id AND b.amount = 2";
    client.expect_plan(branches, "HashJoinExec").await;
    // The estimate of these rows is far too high. With several threads, the join relies on the partitions of the passes below it.
    let grouped = "SELECT count(*), sum(n) FROM (SELECT a.id, count(*) n FROM orders a, (VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9), (10)) v
                   GROUP BY 1) g FULL JOIN orders USING (id)";
    client.rows("SET ksql.query.pull.memory.bytes = 34000000").await;
    client.expect(grouped, &format!("{COUNT}|{}", 10 * COUNT)).await;
    client.rows("SET ksql.query.pull.memory.bytes = 1000000").await;
    let (join, total) =
        ("SELECT count(*) FROM orders a JOIN orders b USING (rowkey)", COUNT * (COUNT - 1) / 2);
    let streamed = "SELECT a.id FROM orders a JOIN orders b USING (rowkey) WHERE a.id + b.id = 14";
    client.expect_plan(join, "PassesExec").await;
    client.expect_plan(skewed, "PassesExec").await;
    client.expect_plan(streamed, "SortMergeJoin").await;
    for (sql, expected) in [
        (join, COUNT),
        (streamed, 7),
        (
            "SELECT sum(n) FROM (SELECT count(rowkey) OVER (PARTITION BY id / 100) n FROM orders) s",
            100 * COUNT,
        ),
        (skewed, 8000),
        (&format!("{join} WHERE a.customer <> '' AND b.customer <> '' AND a.id % 1 = 0"), COUNT),
        ("SELECT count(*) FROM (VALUES (0), (1)) small (k) JOIN orders ON k = id % 2", COUNT),
        ("SELECT count(DISTINCT rowkey) FROM orders", COUNT),
        ("SELECT max(total) FROM (SELECT sum(id) OVER (ORDER BY rowkey) total FROM orders) s", total),
    ] {
        client.expect(sql, &expected.to_string()).await;
    }
    assert!(server.metric("ksql_pull_query_spilled_bytes").await > 0);
    assert_eq!(client.0.query("SELECT text FROM wide WHERE n > 0 ORDER BY n", &[]).await.unwrap().len(), 199);
    client.expect_error("SELECT *, count(*) OVER () FROM orders", "53000", "window function").await;
    client.rows("SET ksql.query.pull.spill.bytes = 1000").await;
    client.expect_error("SELECT * FROM orders ORDER BY rowkey", "53000", "ksql.query.pull.spill.bytes").await;

    client.rows("DISCARD ALL; SET statement_timeout = 1500").await;
    for endless in [
        "SELECT max(a.id + b.id + c.id) FROM orders a, orders b, orders c",
        "SELECT count(*) FROM orders a, orders b, orders c WHERE a.id + b.id + c.id < 0",
        "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b WHERE a + b < 0",
        "WITH RECURSIVE r (i) AS (SELECT 1 UNION ALL SELECT i FROM r) SELECT count(*) FROM r",
    ] {
        client.expect_error(endless, "57014", "timeout").await;
        server.expect_metric("ksql_pull_queries_running", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_prompt_selects_the_dialect_and_exports() {
    let Some(node) = Node::start().await else { return };
    let run = async |dialect: &str, output: &str, sql: &str| {
        let mut command = tokio::process::Command::new(&node.program);
        command.args([
            "sql",
            &node.beside.sql.to_string(),
            "--dialect",
            dialect,
            "--output",
            output,
            "--execute",
            sql,
        ]);
        let done = command.output().await.unwrap();
        (done.status.success(), String::from_utf8_lossy(&done.stdout).into_owned())
    };
    let script = format!("{ROWS} SELECT -d AS d, ts, '=1;' e, '' s, NULL n FROM t WHERE g ~ 'B'");
    assert_eq!(
        run("standard", "csv", &script).await,
        (true, "d,ts,e,s,n\n-1.00,2026-06-30T23:59:59,\"'=1;\",\"\",\n".into())
    );
    assert_eq!(run("ksql", "CSV", "SELECT id FROM t WHERE id = 1;").await, (true, "ID\n1\n".into()));
    assert_eq!(run("standard", "csv", "SELECT 1 a; SELECT 2").await, (false, "a\n1\n".into()));
    for (sql, is_whole) in [("SELECT * FROM t", true), ("SELECT n + n FROM t", false)] {
        let (has_succeeded, file) = run("standard", "parquet", sql).await;
        assert_eq!((has_succeeded, file.len() > 4 && file.ends_with("PAR1")), (is_whole, is_whole), "{sql}");
    }
    node.beside.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn inferred_times_compare_as_instants_and_stay_text() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    let times = ["2025-03-02T05:00:00Z", "2025-03-02T00:30:00+02:00", "2025-03-01T23:00:00.5Z"];
    let record = |(id, at)| ("k".to_owned(), json!({"id": id, "at": at, "meta": {"seen": at}}).to_string());
    node.write("e", 2, (1..).zip(times).map(record)).await;
    server.execute("CREATE STREAM declared (`at` STRING) WITH (KAFKA_TOPIC='e', VALUE_FORMAT='JSON');").await;
    for (sql, rows) in [
        ("SELECT count(*) FROM e WHERE at >= '2025-03-02 12:00'", "0"),
        ("SELECT count(*) FROM e WHERE at BETWEEN '2025-03-01' AND '2025-03-02 23:59:59'", "3"),
        ("WITH w AS (SELECT id, meta.seen s FROM e) SELECT id FROM w WHERE s >= '2025-03-02'", "1"),
        ("SELECT id FROM e WHERE at < TIMESTAMP '2025-03-01 23:00'", "2"),
        ("SELECT id FROM e WHERE at IN ('2025-03-01 22:30')", "2"),
        ("SELECT id FROM e ORDER BY at", "2; 3; 1"),
        ("SELECT DISTINCT ON (rowkey) id FROM e ORDER BY rowkey, at", "2"),
        ("SELECT rank() OVER (ORDER BY at) FROM e ORDER BY id", "3; 1; 2"),
        ("SELECT min(at), array_agg(id ORDER BY at) FROM e", "2025-03-02T00:30:00+02:00|{2,3,1}"),
        ("SELECT id FROM e WHERE at > (SELECT min(at) FROM e) ORDER BY 1", "1; 3"),
        ("SELECT DISTINCT min(at) OVER () FROM e", times[1]),
        ("SELECT date_trunc('day', at) FROM e WHERE id = 2", "2025-03-01 00:00:00"),
        ("SELECT extract(hour FROM at), count(*) FROM e GROUP BY 1 ORDER BY 1", "5|1; 22|1; 23|1"),
        ("SELECT substr(at, 1, 10) FROM e WHERE at LIKE '%+02:00' AND at > '2025-03'", "2025-03-02"),
        ("SELECT count(*) FROM e WHERE at::text >= '2025-03-02 12:00'", "2"),
        ("SELECT count(*) FROM declared WHERE at >= '2025-03-02 12:00'", "2"),
    ] {
        client.expect(sql, rows).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_prompt_escapes_control_characters() {
    let Some(node) = Node::start().await else { return };
    node.write("e", 1, [("k".to_owned(), "\x1b[2J".to_owned())]).await;
    let mut command = tokio::process::Command::new(&node.program);
    command.args(["sql", &format!("http://{}", node.beside.sql), "--execute"]);
    let output = command.arg("SELECT * FROM e; SELECT `\x1b[2J` FROM e;").output().await.unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    assert!(shown.matches("\\u{1b}[2J").count() >= 2 && !shown.contains('\x1b'), "{shown:?}");
    node.beside.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn distinct_values_spill_and_queries_borrow_memory() {
    testkit::long_test!(Sql);
    let Some((_node, _server, client)) = start().await else { return };
    let unspillable = "SELECT cardinality(array_agg(lpad(n::text, 2000))) FROM generate_series(1, 40000) n";
    client.expect(unspillable, "40000").await;
    client.rows("SET ksql.query.pull.memory.bytes = 8000000").await;
    client.expect_error(unspillable, "53000", "ksql.query.pull.memory.bytes").await;
    let distinct =
        "SELECT count(*), count(DISTINCT lpad((n / 2)::text, 100)) FROM generate_series(1, 200000) n";
    client.expect(distinct, "200000|100001").await;
}

/// What a new session is told while it runs these statements, and the zone that it last heard of.
pub(crate) async fn notices_and_zone(port: u16, sql: &str) -> (String, String) {
    let config = format!("host=127.0.0.1 port={port} user=anyone");
    let (client, mut connection) = tokio_postgres::connect(&config, NoTls).await.unwrap();
    let mut notices = String::new();
    let listen = async {
        while let Some(message) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let tokio_postgres::AsyncMessage::Notice(notice) = message.unwrap() {
                notices += notice.message();
            }
        }
    };
    tokio::join!(listen, async move { client.batch_execute(sql).await.expect(sql) });
    (notices, connection.parameter("TimeZone").unwrap().to_owned())
}

/// A sample is kept for a minute, so a column that is added after it would be missing.
#[tokio::test(flavor = "multi_thread")]
async fn the_columns_of_one_topic_need_no_sample_of_another() {
    testkit::long_test!(Sql);
    let Some((node, _server, client)) = start().await else { return };
    for topic in ["asked", "other"] {
        node.write(topic, 1, [("k".to_owned(), r#"{"x": 1}"#.to_owned())]).await;
    }
    let columns =
        "SELECT column_name FROM information_schema.columns WHERE length(column_name) = 1 AND table_name =";
    client.expect(&format!("{columns} 'asked'"), "x").await;
    assert_eq!(client.0.query(&format!("{columns} $1"), &[&"asked"]).await.unwrap().len(), 1);
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    producer.send(client::Record::new("other").key("k").value(r#"{"y": 1}"#)).await.unwrap().await.unwrap();
    client.expect(&format!("{columns} 'other' ORDER BY 1"), "x; y").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_price_from_connect_is_no_integer() {
    testkit::long_test!(Sql);
    let Some((node, _server, client)) = start().await else { return };
    let hash = "ungWv48Bz-pBQUDe";
    let price = json!({"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}});
    let fields = json!([{"field": "id", "type": "int32"}, price, {"field": "after", "type": "struct", "fields": [price]}]);
    node.write(
        "_ottla_connect_schemas_0a",
        1,
        [(hash.to_owned(), json!({"type": "struct", "fields": fields}).to_string())],
    )
    .await;
    node.write("captured", 1, []).await;
    let record = client::Record::new("captured").value(r#"{"id": 5, "price": 5, "after": {"price": 5}}"#);
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    producer
        .send(record.header("ottla.schema", format!("v:t:{hash}:00000000")))
        .await
        .unwrap()
        .await
        .unwrap();
    client.expect("SELECT id / 2, price / 2, (after).price / 2 FROM captured", "2|2.5|2.5").await;
}
