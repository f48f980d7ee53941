//! Tests the prompt's input and output.

use std::process::Stdio;

use client::{Admin, ClientOptions, Producer, Record};
use serde_json::json;
use testkit::{Process, eventually_async, free_port};
use tokio::process::Command;

use crate::api::ask;
use crate::node::Node;
use crate::servers::Server;

const SALES: &str =
    "CREATE STREAM s (k STRING KEY, v INT) WITH (kafka_topic='s', value_format='JSON', partitions=2);";

struct Prompt<'a> {
    node: &'a Node,
    server: Server,
}

impl<'a> Prompt<'a> {
    async fn open(node: &'a Node, more: &[&str]) -> Self {
        let server = Server::start(node, more);
        server.listens().await;
        Self { node, server }
    }

    fn command(&self, sql: &str) -> Command {
        let mut command = Command::new(&self.node.program);
        command.args(["sql", &self.server.address.to_string(), "--execute", sql]).kill_on_drop(true);
        command
    }

    /// Runs statements and returns the output as one line.
    async fn say(&self, sql: &str) -> String {
        let said =
            tokio::time::timeout(testkit::timeout(), self.command(sql).output()).await.expect(sql).unwrap();
        let said = String::from_utf8([said.stdout, said.stderr].concat()).unwrap();
        said.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    async fn check(&self, sql: &str, expect: &str) {
        let said = self.say(sql).await;
        assert!(said.contains(expect), "{sql:.200}\n{said:.2000}");
    }

    async fn until(&self, sql: &str, expect: &str) {
        let what = format!("{sql} prints {expect}");
        eventually_async(&what, async || self.say(sql).await, |output| output.contains(expect)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_piped_script_fails_at_a_line_that_is_not_utf_8() {
    let Some(node) = Node::start().await else { return };
    let prompt = Prompt::open(&node, &[]).await;
    let home = tempfile::tempdir().unwrap();
    let script = home.path().join("script.sql");
    std::fs::write(&script, b"SELECT 'Bern';\nSELECT 'Z\xfcrich';\n").unwrap();

    let mut command = Command::new(&node.program);
    command.args(["sql", &prompt.server.address.to_string()]).env("HOME", home.path());
    let output = command.stdin(std::fs::File::open(script).unwrap()).output().await.unwrap();

    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && errors.contains("Save a script as UTF-8"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_history_is_summed_up() {
    testkit::long_test!(Sql);
    let Some(node) = Node::start().await else { return };
    let prompt = Prompt::open(&node, &[]).await;
    prompt.check(SALES, "created").await;
    prompt.check("SELECT COUNT(*) FROM s;", "- 0 1 row").await;
    let producer = Producer::builder(&node.address).build().await.unwrap();
    for number in 0..3000 {
        let record =
            Record::new("s").key(["a", "b", "c"][number % 3]).value(json!({"v": number}).to_string());
        drop(producer.send(record).await.unwrap());
    }
    drop(producer.send(Record::new("s").key("a").value("cut {")).await.unwrap());
    producer.flush().await;
    for (sql, expect) in [
        (
            "SELECT COUNT(*), SUM(v), MAX(v) FROM s;",
            "3000 | 4498500 | 2999 1 row records or values left out or changed: 1; the last: s-",
        ),
        ("SELECT k, MIN(v) FROM s WHERE v > 0 GROUP BY k;", "a | 3 b | 1 c | 2 3 rows"),
        ("SELECT k, MIN(v) FROM s GROUP BY k HAVING MAX(v) > 2997 LIMIT 1;", "- b | 1 1 row"),
        ("SELECT COUNT(*) FROM (SELECT v FROM s LIMIT 700);", "- 700 1 row"),
        (
            "WITH s AS (SELECT k, MAX(v) AS m FROM s GROUP BY k) SELECT * FROM s WHERE k = 'b';",
            "- b | 2998 1 row",
        ),
        ("SELECT v FROM (SELECT k, v + 1 AS v FROM s) WHERE v = 3000 EMIT CHANGES LIMIT 1;", "- 3000 1 row"),
        (
            "SELECT k, CUONT(*) FROM s GROUP BY k;",
            "line 1:11: Can't find any functions with the name 'CUONT'. Did you mean COUNT?",
        ),
        ("INSERT INTO s VALUES ('a', 99999999999);", "99999999999 is too large for INTEGER"),
        ("SELECT LPAD(k, 2000000000, 'x') FROM s WHERE v = 0;", "null 1 row"),
        ("SELECT v, COUNT(*) FROM s GROUP BY k;", "not part of GROUP BY: V"),
    ] {
        prompt.check(sql, expect).await;
    }
    // The foreign-key join has no row until it has processed every update of this table, so there are few.
    let table = "CREATE TABLE t AS SELECT k, MAX(v) AS m, 'a' AS boss FROM s WHERE v >= 2970 GROUP BY k;";
    prompt.check(table, "Created").await;
    prompt.until("SELECT MIN(m), COUNT(*) FROM t;", "2997 | 3").await;
    prompt
        .check(
            "CREATE TABLE j AS SELECT x.k AS k, x.m - y.m AS d FROM t x JOIN t y ON x.boss = y.k;",
            "Created",
        )
        .await;
    prompt.until("SELECT * FROM j;", "a | 0 b | 1 c | 2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_share_tables_and_nothing_of_their_clients() {
    testkit::long_test!(Sql);
    let Some(node) = Node::start().await else { return };
    let (one, other) = (Prompt::open(&node, &[]).await, Prompt::open(&node, &[]).await);
    for key in ["old", "new"] {
        let table = "CREATE TABLE t AS SELECT k, SUM(v) AS v FROM s GROUP BY k;";
        one.check(&format!("{SALES} {table} INSERT INTO s VALUES ('{key}', 7);"), "Created query").await;
        let row = format!("- {key} | 7 1 row");
        for prompt in [&one, &other] {
            prompt.until("SELECT * FROM t;", &row).await;
            prompt.check("SELECT k, SUM(v) FROM s GROUP BY k EMIT CHANGES LIMIT 1;", &row).await;
        }
        one.check("DROP TABLE t DELETE TOPIC; DROP STREAM s DELETE TOPIC;", "`S` (topic: s) was dropped")
            .await;
    }
    // A query ends with its client, also when no row ever comes.
    let admin = Admin::connect(ClientOptions::new(&node.address)).await.unwrap();
    let until_kept = async |is_kept: bool| {
        let topics = async || admin.list_topics(true).await.unwrap();
        let what = if is_kept { "a transient topic exists" } else { "no transient topic exists" };
        eventually_async(what, topics, |topics| {
            topics.iter().any(|topic| topic.contains("transient")) == is_kept
        })
        .await;
    };
    until_kept(false).await;
    let waits = format!("{SALES} SELECT k, SUM(v) FROM s GROUP BY k EMIT CHANGES;");
    let mut client = one.command(&waits).stdout(Stdio::null()).spawn().unwrap();
    until_kept(true).await;
    client.kill().await.unwrap();
    until_kept(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_is_too_deep_for_the_server() {
    testkit::long_test!(Sql);
    let Some(node) = Node::start().await else { return };
    let prompt = Prompt::open(&node, &[]).await;
    prompt.check(&format!("{SALES} INSERT INTO s VALUES ('a', 1);"), "created").await;
    for (around, before, middle, behind, allowed) in [
        ("SELECT @ FROM s;", "", "v", " + v", 1990),
        ("SELECT @ FROM s;", "NOT ", "v = 1", "", 1990),
        ("SELECT @ FROM s;", "ABS(", "v", ")", 395),
        ("SELECT @ FROM s;", "CASE WHEN v = 1 THEN ", "v", " END", 395),
        ("SELECT CAST(NULL AS @) FROM s;", "MAP<STRING, ", "INT", ">", 395),
        ("SELECT v FROM @;", "(SELECT v FROM ", "s", ")", 395),
    ] {
        let sql =
            |depth| around.replace('@', &[&before.repeat(depth), middle, &behind.repeat(depth)].concat());
        prompt.check(&sql(allowed), "1 row").await;
        let body = json!({"sql": sql(20_000)}).to_string();
        let (status, answer) = ask(prompt.server.address, "POST", "/query-stream", &body).await;
        assert!(status == 400 && answer.contains("nested too deeply"), "{answer:.200}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_makes_a_connector() {
    let Some(node) = Node::start().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    let url = format!("http://127.0.0.1:{}", free_port());
    let prompt = Prompt::open(&node, &["--set", &format!("ksql.connect.url={url}")]).await;
    let text = "org.apache.kafka.connect.storage.StringConverter";
    let worker = format!(
        "bootstrap.servers={}\nlisteners={url}\nkey.converter={text}\nvalue.converter={text}\noffset.storage.file.filename=offsets",
        node.address
    );
    let mut command = std::process::Command::new(&node.program);
    command.args(["connect-standalone", &write("worker.properties", &worker)]).current_dir(folder.path());
    let _worker = Process::spawn(&mut command);
    prompt.until("SHOW CONNECTOR PLUGINS;", "FileStreamSourceConnector | source").await;
    write("in", "{\"v\": 5}\n");
    let create = "DEFINE to = 's'; CREATE SOURCE CONNECTOR IF NOT EXISTS `a b?` \
                  WITH ('connector.class'='FileStreamSource', 'file'='in', 'topic'='${to}', 'tasks.max'=1);";
    let script = format!("RUN SCRIPT '{}';", write("make.sql", create));
    prompt
        .check(&format!("{SALES} {script} {script}"), "Created connector a b? Connector a b? already exists")
        .await;
    prompt.until("SELECT v FROM s;", "- 5 1 row").await;
    prompt
        .until("SHOW SOURCE CONNECTORS;", "a b? | source | FileStreamSource | RUNNING (1/1 tasks RUNNING)")
        .await;
    prompt.check("DESCRIBE CONNECTOR `a b?`;", "0 | RUNNING").await;
    prompt.check("DROP CONNECTOR `a b?`; DROP CONNECTOR IF EXISTS `a b?`;", "does not exist").await;
    prompt.check("CREATE SINK CONNECTOR x WITH ('connector.class'='FileStreamSink');", "topics").await;
    write("make.sql", &script);
    prompt.check(&script, "runs itself").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_on_demand_answers_its_first_client() {
    let Some(node) = Node::start().await else { return };
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, cluster) = (listener.local_addr().unwrap(), node.address.clone());
    tokio::spawn(async move { sql::registry_on_demand(&cluster, listener).await });
    let schema = json!({"schema": "\"long\""}).to_string();
    let registered = r#"{"id":1,"guid":"e1dd9a1e-f98b-451b-5369-0370b393966b"}"#.to_owned();
    assert_eq!(ask(address, "POST", "/subjects/a/versions", &schema).await, (200, registered));
}
