//! `ottla connector capture` and `snapshot` on real databases, read through SQL.

mod formats;
mod repairs;
mod schemas;

use std::process::Command;
use std::sync::mpsc;

use serde_json::{Value, json};
use testkit::servers::{self, PASSWORD, Server};
use testkit::{eventually, eventually_async};
use tokio_postgres::{AsyncMessage, NoTls, SimpleQueryMessage};

use super::{Platform, request};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flavor {
    Postgres,
    MariaDb,
    MySql,
}

/// A server with the database `shop`, and a node.
struct Shop {
    flavor: Flavor,
    server: Server,
    platform: Platform,
    sql_port: u16,
}

/// The rows of a query, and its notices.
#[derive(Debug)]
struct Answer {
    rows: Result<Vec<String>, String>,
    notices: Vec<String>,
}

impl Shop {
    async fn start(flavor: Flavor, settings: &[&str]) -> Option<Self> {
        let server = testkit::require(match flavor {
            Flavor::Postgres => servers::start_postgres(),
            Flavor::MariaDb => servers::start_mariadb(),
            Flavor::MySql => servers::start_mysql(),
        })?;
        let sql_port = testkit::free_port();
        let listener = format!("ottla.sql.postgres.listener=127.0.0.1:{sql_port}");
        let platform = Platform::start(&[settings, &[&listener]].concat()).await;
        let shop = Self { flavor, server, platform, sql_port };
        let first = if flavor == Flavor::Postgres { "postgres" } else { "mysql" };
        let created = || shop.client(first, "CREATE DATABASE shop").output().unwrap();
        eventually("the database is created", created, |output| output.status.success());
        Some(shop)
    }

    fn client(&self, database: &str, sql: &str) -> Command {
        let port = self.server.port.to_string();
        let mut command = Command::new(if self.flavor == Flavor::Postgres { "psql" } else { "mariadb" });
        if self.flavor == Flavor::Postgres {
            command.args([
                "-XqAt",
                "-F\t",
                "-Pnull=NULL",
                "-h127.0.0.1",
                "-Utester",
                "-p",
                &port,
                "-d",
                database,
                "-c",
                sql,
            ]);
        } else {
            command.args([
                "--no-defaults",
                "-NB",
                "-h127.0.0.1",
                "-utester",
                "-P",
                &port,
                database,
                "-e",
                sql,
            ]);
        }
        command.env("PGPASSWORD", PASSWORD).env("MYSQL_PWD", PASSWORD).env("PGTZ", "UTC");
        command
    }

    /// Runs statements in the database, and returns their rows.
    #[track_caller]
    fn source(&self, sql: &str) -> Vec<String> {
        let output = self.client("shop", sql).output().unwrap();
        assert!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().lines().map(|line| line.replace('\t', "|")).collect()
    }

    fn url(&self, user: &str) -> String {
        let scheme = format!("{:?}", self.flavor).to_lowercase();
        format!(
            "{scheme}://{user}:{}@127.0.0.1:{}/shop",
            http_server::encode_segment(PASSWORD),
            self.server.port
        )
    }

    #[track_caller]
    fn capture(&self, flags: &str) {
        self.platform.tool(format!("connector capture {} {flags}", self.url("tester")).trim(), "").unwrap();
    }

    /// The schema that SQL has for the tables.
    fn schema(&self) -> &'static str {
        if self.flavor == Flavor::Postgres { "shop_public" } else { "shop_shop" }
    }

    async fn ask(&self, sql: &str) -> Answer {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(self.sql_port).user("tester");
        let connected = eventually_async(
            "SQL accepts a connection",
            async || config.connect(NoTls).await.ok().map(Opaque),
            Option::is_some,
        );
        let (client, mut connection) = connected.await.unwrap().0;
        let (sender, notices) = mpsc::channel();
        tokio::spawn(async move {
            while let Some(Ok(message)) =
                std::future::poll_fn(|context| connection.poll_message(context)).await
            {
                if let AsyncMessage::Notice(notice) = message {
                    let _ = sender.send(notice.message().to_owned());
                }
            }
        });
        let row = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some(Vec::from_iter((0..row.len()).map(|index| row.get(index).unwrap_or("NULL"))).join("|"))
            }
            _ => None,
        };
        let messages = client
            .simple_query(sql)
            .await
            .map_err(|error| format!("{:?}", error.as_db_error().map(|error| error.message())));
        Answer {
            rows: messages.map(|all| all.iter().filter_map(row).collect()),
            notices: notices.try_iter().collect(),
        }
    }

    async fn run(&self, sql: &str) -> Vec<String> {
        let answer = self.ask(sql).await;
        answer.rows.unwrap_or_else(|error| panic!("{sql}: {error}"));
        answer.notices
    }

    async fn await_rows(&self, sql: &str, expected: &[String]) {
        let observe = async || (self.ask(sql).await.rows, self.findings());
        eventually_async(&format!("{sql} gives {expected:?}"), observe, |(rows, _)| {
            rows.as_deref() == Ok(expected)
        })
        .await
        .0
        .unwrap();
    }

    /// Waits until a query gives the same rows in SQL as in the database. `@` stands before the name of a table.
    async fn await_same(&self, query: &str) {
        self.await_rows(
            &query.replace('@', &format!("{}.", self.schema())),
            &self.source(&query.replace('@', "")),
        )
        .await;
    }

    /// Returns each finding as `CODE CAUSE`.
    fn findings(&self) -> Vec<String> {
        let status: Value =
            serde_json::from_str(&self.platform.try_tool("status -o json").1).unwrap_or_default();
        let own =
            status["findings"].as_array().into_iter().flatten().filter(|one| one["code"] != "low_disk_space");
        own.map(|one| format!("{} {}", one["code"].as_str().unwrap(), one["cause"].as_str().unwrap()))
            .collect()
    }

    #[track_caller]
    fn await_finding(&self, part: &str) {
        eventually(part, || self.findings(), |all| all.iter().any(|one| one.contains(part)));
    }

    #[track_caller]
    fn await_no_finding(&self, part: &str) {
        eventually(
            &format!("no {part}"),
            || self.findings(),
            |all| all.iter().all(|one| !one.contains(part)),
        );
    }

    fn records(&self, topic: &str) -> String {
        self.platform.tool(&format!("consume {topic} --key-separator ="), "").unwrap_or_default()
    }
}

/// A value that a failed wait need not show.
struct Opaque<T>(T);

impl<T> std::fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

/// Text that PostgreSQL cannot compress, and so leaves out of an UPDATE.
const LARGE: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)";

#[tokio::test]
async fn a_captured_table_has_its_key_its_types_and_its_large_values() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source(&format!(
        "CREATE TABLE orders (id int PRIMARY KEY, status text, total numeric(10, 2), placed timestamptz, day date, at time, n numeric,
             small int2, ratio real, is_paid bool, tags text[], raw bytea, code uuid, local timestamp, note text, doc jsonb);
         CREATE TABLE empty (a bigint, b text, PRIMARY KEY (a, b)); CREATE TABLE log (line text); INSERT INTO log VALUES ('a');
         CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE events_1 PARTITION OF events DEFAULT;
         INSERT INTO events VALUES (1);
         INSERT INTO orders VALUES (1, 'open', 10.50, '2025-01-01 20:00:00.123456Z', '2025-01-02', '10:00:00.000001', 1.25, 7, 0.5, true,
             '{{a,b}}', 'ab', md5('')::uuid, '2025-01-01 10:00:00.5', {LARGE}, jsonb_build_object('k', 'v', 'large', {LARGE}));
         INSERT INTO orders (id, status) VALUES (2, 'open')"
    ));
    shop.capture("");
    let by_status =
        "SELECT status, count(*), max(doc::jsonb ->> 'k'), sum(length(note)) FROM @orders GROUP BY 1";
    shop.run(&format!(
        "CREATE MATERIALIZED VIEW totals(a, b, c, d) AS {}",
        by_status.replace('@', "shop_public.")
    ))
    .await;
    shop.await_same("SELECT id, total, placed, day, at, n = 1.25, small, ratio, is_paid, tags, raw, code, local FROM @orders ORDER BY id").await;
    shop.await_same("SELECT (placed AT TIME ZONE 'Asia/Tokyo')::date FROM @orders WHERE id = 1").await;
    shop.await_same("SELECT count(*) FROM @empty").await;
    shop.await_same("SELECT * FROM @events").await;
    shop.source("UPDATE orders SET status = 'paid' WHERE id = 1; INSERT INTO empty VALUES (1, 'x')");
    shop.await_rows(
        "SELECT * FROM totals ORDER BY 1",
        &shop.source(&format!("{} ORDER BY 1", by_status.replace('@', ""))),
    )
    .await;
    shop.await_same("SELECT * FROM @empty WHERE a = 1 AND b = 'x'").await;
    assert!(!shop.records("shop.public.orders").contains("unavailable"));

    let plan = shop.ask("EXPLAIN SELECT status FROM shop_public.orders WHERE id = 2").await;
    assert!(plan.rows.as_ref().unwrap().concat().contains("keys=1"), "{plan:?}");
    let listed = shop
        .ask("SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop_public' ORDER BY 1")
        .await;
    assert_eq!(listed.rows.unwrap(), ["empty", "events", "orders"]);
    let notices = shop.run(r#"SELECT count(*) FROM "shop.public.orders""#).await;
    assert!(notices.concat().contains("in the table shop_public.orders"), "{notices:?}");
    let configs = shop.platform.tool("kafka-configs --describe --topic shop.public.orders", "").unwrap();
    assert!(
        configs.contains("cleanup.policy=compact ") && configs.contains("min.compaction.lag.ms=604800000"),
        "{configs}"
    );

    // The application can still update a table without a key, and it is captured once it has one.
    shop.await_finding(r#""public"."log": it is not captured"#);
    shop.source("UPDATE log SET line = 'b'; ALTER TABLE log ADD PRIMARY KEY (line)");
    shop.await_same("SELECT * FROM @log").await;
    shop.await_no_finding("it is not captured");
    shop.run("CREATE SCHEMA shop_public").await;
    assert!(shop.ask("SELECT * FROM shop_public.log").await.rows.unwrap_err().contains("does not exist"));
}

#[tokio::test]
async fn capture_prints_the_statements_that_the_database_lacks() {
    testkit::long_test!(Connect);
    for flavor in [Flavor::Postgres, Flavor::MariaDb, Flavor::MySql] {
        let Some(shop) = Shop::start(flavor, &[]).await else { continue };
        let password = PASSWORD.replace('\'', "''");
        shop.source("CREATE TABLE t (id int PRIMARY KEY, price decimal(10, 2), day date); INSERT INTO t VALUES (1, 5, '2025-01-01')");
        shop.source(&match flavor {
            Flavor::Postgres => format!("CREATE ROLE app LOGIN PASSWORD '{password}'; ALTER TABLE t ENABLE ROW LEVEL SECURITY"),
            _ => format!("CREATE USER app IDENTIFIED BY '{password}'; CREATE USER app@localhost IDENTIFIED BY '{password}'"),
        });
        let command = format!("connector capture {}", shop.url("app"));
        let refusal = shop.platform.tool(&command, "").unwrap_err();
        let (_, statements) = refusal.split_once("run:").unwrap_or_else(|| panic!("{refusal}"));
        assert_eq!(
            request("GET", &format!("{}/connectors", shop.platform.connect), &[], json!(null)).await.1,
            "[]"
        );
        let expected = match flavor {
            Flavor::Postgres => "BYPASSRLS",
            Flavor::MariaDb => "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON",
            Flavor::MySql => "GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON",
        };
        assert!(statements.contains(expected), "{statements}");
        shop.source(statements);
        shop.platform.tool(&command, "").unwrap();
        shop.source("INSERT INTO t VALUES (2, 0.1, NULL)");
        shop.await_same("SELECT * FROM @t ORDER BY id").await;
        assert_eq!(shop.findings(), [""; 0]);
    }
}

#[tokio::test]
async fn a_view_stops_at_a_changed_column_only_if_it_uses_that() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source("CREATE TABLE t (id int PRIMARY KEY, p numeric(10, 2), mail text); INSERT INTO t VALUES (1, 1.25, 'a')");
    shop.capture("");
    shop.run("CREATE VIEW plain AS SELECT mail FROM shop_public.t").await;
    for column in ["id", "p", "mail"] {
        shop.run(&format!("CREATE MATERIALIZED VIEW of_{column} AS SELECT {column} FROM shop_public.t"))
            .await;
    }
    shop.await_rows("SELECT * FROM of_mail", &["a".to_owned()]).await;
    shop.source("ALTER TABLE t ALTER p TYPE numeric(12, 4); ALTER TABLE t RENAME mail TO email; INSERT INTO t VALUES (2, 1.2345, 'b')");
    shop.await_finding("The column p of shop_public.t has another type");
    shop.await_finding("The column mail of shop_public.t was dropped or renamed");
    let status = shop.platform.try_tool("status").1;
    assert!(status.contains("DROP MATERIALIZED VIEW of_p;") && !status.contains("RESUME"), "{status}");
    shop.await_rows("SELECT * FROM of_id ORDER BY 1", &["1".to_owned(), "2".to_owned()]).await;
    shop.await_same("SELECT * FROM @t ORDER BY id").await;
    assert!(
        shop.ask("SELECT * FROM plain").await.rows.unwrap_err().contains("mail of shop_public.t was dropped")
    );
    assert_eq!(shop.records("view.public.of_mail").lines().count(), 1, "no wrong row is published");
}

#[tokio::test]
async fn a_table_and_its_view_say_that_their_connector_was_deleted_until_it_is_back() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.source("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    shop.capture("");
    shop.run("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM shop_public.t").await;
    shop.await_rows("SELECT * FROM total", &["1".to_owned()]).await;
    shop.platform.tool("connector delete shop --yes", "").unwrap();
    let cause = "shop_public.t no longer follows its database, because the connector shop was deleted";
    shop.await_finding(&format!("topic_abandoned {cause}"));
    let queries = ["SELECT * FROM shop_public.t", "SELECT * FROM total"];
    for query in queries {
        let notices = shop.run(query).await;
        assert!(notices.concat().contains(cause), "{query}: {notices:?}");
    }
    shop.source("INSERT INTO t VALUES (2)");
    shop.capture("");
    shop.await_rows("SELECT * FROM total", &["2".to_owned()]).await;
    shop.await_no_finding("topic_abandoned");
    for query in queries {
        assert_eq!(shop.run(query).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_table_and_its_view_say_that_they_lack_rows_until_the_snapshot_is_complete() {
    testkit::long_test!(Connect);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    // The snapshot sends batches of `a`, and then waits in `t` for the sequence, which no transaction hides.
    shop.source(
        "CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a SELECT generate_series(1, 5000);
        CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
        CREATE SEQUENCE gate;
        CREATE FUNCTION is_open() RETURNS bool LANGUAGE plpgsql AS
            $$ BEGIN WHILE NOT (SELECT is_called FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END $$;
        CREATE VIEW gated AS SELECT * FROM t WHERE is_open()",
    );
    let overrides = "snapshot.select.statement.overrides";
    shop.capture(&format!("-c {overrides}=public.t -c {overrides}.public.t=TABLE/**/gated"));
    shop.run("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM shop_public.t").await;
    let queries = ["SELECT count(*) FROM shop_public.t", "SELECT * FROM total"];
    for query in queries {
        let notices = shop.run(query).await;
        assert!(notices.concat().contains("has not finished the snapshot"), "{query}: {notices:?}");
    }
    shop.source("SELECT nextval('gate')");
    for query in queries {
        shop.await_rows(query, &["1".to_owned()]).await;
        eventually_async("the notice ends", async || shop.run(query).await, Vec::is_empty).await;
    }
}

#[tokio::test]
async fn a_table_over_a_topic_that_has_lost_records_says_so() {
    testkit::long_test!(Sql);
    let Some(shop) = Shop::start(Flavor::Postgres, &[]).await else { return };
    shop.platform.tool("produce t --key-separator =", "a={}\nb={}\n").unwrap();
    shop.platform.execute("CREATE TABLE users (id STRING PRIMARY KEY, n INT) WITH (KAFKA_TOPIC='t', KEY_FORMAT='KAFKA', VALUE_FORMAT='JSON');").await;
    assert_eq!(shop.run("SELECT * FROM users").await, [""; 0]);
    shop.platform.write(
        "delete.json",
        r#"{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 1}]}"#,
    );
    shop.platform.tool("kafka-delete-records --offset-json-file delete.json", "").unwrap();
    for statement in ["SELECT * FROM users", "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM users"] {
        let notices = shop.run(statement).await;
        assert!(notices.concat().contains("USERS may lack rows"), "{statement}: {notices:?}");
    }
    for statement in [
        "CREATE TABLE again (id STRING PRIMARY KEY, n INT) WITH (KAFKA_TOPIC='t', VALUE_FORMAT='JSON');",
        "CREATE TABLE copied AS SELECT * FROM users;",
    ] {
        let (_, answer) =
            request("POST", &format!("{}/ksql", shop.platform.sql), &[], json!({"ksql": statement})).await;
        assert!(answer.contains("may lack rows"), "{statement}: {answer}");
    }
}
