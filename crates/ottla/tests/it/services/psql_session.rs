//! A whole tutorial in psql, and the same statements in `ottla sql` and the console.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use serde_json::json;

use super::{Platform, request, until};

const SECRET: &str = "hunter2";

fn spawn_psql(port: u16, script: &str) -> std::io::Result<Child> {
    // Otherwise psql keeps the lines of COPY in its buffer, because they go to a pipe.
    let mut psql = Command::new("stdbuf");
    psql.args(["-oL", "psql", "-XAtq", &format!("postgresql://anyone@127.0.0.1:{port}/ottla")]);
    let mut child = psql.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().unwrap().write_all(script.as_bytes())?;
    Ok(child)
}

/// Returns the rows, and the notices and errors.
fn psql(port: u16, script: &str) -> [String; 2] {
    let output = spawn_psql(port, script).unwrap().wait_with_output().unwrap();
    [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_session_in_psql_goes_from_a_table_to_a_sink() {
    if !["psql", "stdbuf"].iter().all(|program| Command::new(program).arg("--version").output().is_ok()) {
        return eprintln!("SKIPPED: psql or stdbuf is not installed");
    }
    let port = testkit::free_port();
    let platform = Platform::start(&[&format!("ottla.sql.postgres.listener=127.0.0.1:{port}")]).await;
    let view = "CREATE OR REPLACE MATERIALIZED VIEW totals AS SELECT store, count(*) n FROM sales";
    let sink = format!(
        "CREATE SINK CONNECTOR IF NOT EXISTS Copy WITH ('connector.class' = 'JdbcSinkConnector', topics = 'view.public.totals',
            'connection.url' = 'jdbc:sqlite:{}', 'connection.password' = '{SECRET}', 'table.name.format' = 'totals', 'auto.create' = 'true',
            'insert.mode' = 'upsert', 'pk.mode' = 'record_key', 'delete.enabled' = 'true')",
        platform.path("copy.db").display()
    );
    let [rows, messages] = psql(
        port,
        &format!(
            "CREATE TABLE sales (store varchar, amount numeric(6, 2), at timestamptz DEFAULT now());
        {view} GROUP BY store;
        INSERT INTO sales VALUES ('a', 1.5), ('a', 2), ('b', 20);
        SELECT * FROM totals ORDER BY 1;
        \\dt
        {sink}; {sink};
        {sink} oops;
        BEGIN READ ONLY; DROP CONNECTOR copy; ROLLBACK;
        BEGIN; DROP CONNECTOR copy; ROLLBACK;
        SHOW SINK CONNECTORS; DESCRIBE CONNECTOR copy;"
        ),
    );
    assert!(
        rows.starts_with("a|2\nb|1\npublic|sales|table|") && rows.contains("\ncopy|sink|"),
        "{rows}{messages}"
    );
    for expected in
        ["Connector copy already exists", "in a read-only transaction", "inside a transaction block"]
    {
        assert!(messages.contains(expected), "{messages}");
    }
    assert_eq!(messages.matches("ERROR").count(), 3, "{messages}");

    let copied = async || {
        let script = "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute('SELECT store, n FROM totals ORDER BY 1'), end='')";
        let output =
            Command::new("python3").args(["-c", script]).arg(platform.path("copy.db")).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    until("('a', 2) ('b', 1)", copied).await;
    let mut subscriber = spawn_psql(port, "COPY (SUBSCRIBE totals) TO STDOUT;").unwrap();
    let lines = BufReader::new(subscriber.stdout.take().unwrap()).lines();
    let mut changes = lines.map(|line| line.unwrap().split_once('\t').unwrap().1.to_owned());
    assert_eq!(Vec::from_iter(changes.by_ref().take(2)), ["1\ta\t2", "1\tb\t1"]);
    psql(port, &format!("{view} WHERE amount > 10 GROUP BY store;"));
    until("('b', 1)", copied).await;
    assert_eq!(psql(port, "DROP CONNECTOR copy; SHOW CONNECTORS;"), ["", ""]);
    assert_eq!(changes.next().unwrap(), "-1\ta\t2");
    psql(port, "DROP MATERIALIZED VIEW totals;");
    assert_eq!(changes.next(), None);
    subscriber.wait().unwrap();
    for text in [rows, messages, platform.log(1)] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_prompt_and_the_console_write_tables_and_subscribe() {
    let console = format!("http://127.0.0.1:{}", testkit::free_port());
    let platform = Platform::start(&[&format!("ottla.console.listeners={console}")]).await;
    // ksqlDB's dialect can parse all but the second INSERT.
    let script = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE MATERIALIZED VIEW v AS SELECT sum(n) total FROM t;
        INSERT INTO t VALUES (1, 1); INSERT INTO t VALUES (1, 5), (2, 6); SELECT count(*) + 100 FROM t; SELECT * FROM v;
        CREATE TABLE gone (n int); DROP TABLE IF EXISTS gone;";
    let output = Command::new(super::OTTLA)
        .args(["sql", &platform.sql, "--output", "JSON", "--execute", script])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let output = String::from_utf8(output.stdout).unwrap();
    let rows = Vec::from_iter(output.lines().filter(|line| line.starts_with('[') && line.ends_with(']')));
    assert!(rows.contains(&"[102]") && rows.contains(&"[11]"), "{output}");
    assert!(!platform.tool("kafka-topics --list", "").unwrap().contains("gone"));

    let url = format!("{console}/api/sql.run");
    let headers = [("x-ottla-console", "1")];
    let subscribe = http_server::client()
        .post(&url)
        .header(headers[0].0, headers[0].1)
        .header("content-type", "application/json");
    let subscribe = subscribe.body(json!({"statement": "SUBSCRIBE v", "properties": {}}).to_string());
    let mut response = subscribe.timeout(testkit::timeout()).send().await.unwrap();
    let mut read_until = async |end: &str| {
        let mut text = String::new();
        while !text.contains(end) {
            text += str::from_utf8(&response.chunk().await.unwrap().expect(&text)).unwrap();
        }
    };
    read_until(",1,11]").await;
    let delete = json!({"statement": "DELETE FROM t WHERE id = 2", "properties": {}});
    let (_, deleted) = request("POST", &url, &headers, delete).await;
    assert!(deleted.contains("DELETE 1"), "{deleted}");
    read_until(",1,5]").await;
}
