//! Three servers of one service. If any is killed, the others keep responding and the tables end up correct.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use client::{Producer, Record};
use serde_json::{Value as Json, json};
use testkit::{Deadline, Process, eventually_async, free_port};

use crate::api::ask;
use crate::node::Node;

const KILLS: usize = 10;
const KEYS: usize = 20;
const RECORDS: usize = 400;
const ROW: &str = "SELECT * FROM totals WHERE store = 'store 7';";

pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) process: Process,
    folder: tempfile::TempDir,
}

impl Server {
    pub(crate) fn start(node: &Node, more: &[&str]) -> Self {
        let (folder, address) = (tempfile::tempdir().unwrap(), ([127, 0, 0, 1], free_port()).into());
        Self { process: Self::run(node, &folder, address, more), folder, address }
    }

    pub(crate) fn restart(&mut self, node: &Node, more: &[&str]) {
        self.kill();
        self.process = Self::run(node, &self.folder, self.address, more);
    }

    fn run(node: &Node, folder: &tempfile::TempDir, address: SocketAddr, more: &[&str]) -> Process {
        let mut command = Command::new(&node.program);
        command.args(["sql", "server", &node.address, "--registry", "127.0.0.1:0", "--listen"]);
        command.arg(address.to_string()).args(more).current_dir(folder.path());
        Process::spawn(&mut command)
    }

    /// Sends SIGKILL, without restarting the server.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    fn start_again(&mut self, node: &Node) {
        self.process = Self::run(node, &self.folder, self.address, &[]);
    }

    pub(crate) async fn listens(&self) {
        let connect = async || std::net::TcpStream::connect(self.address);
        eventually_async("the server listens", connect, Result::is_ok).await.unwrap();
    }

    pub(crate) async fn try_execute(&self, statements: &str) -> (u16, String) {
        ask(self.address, "POST", "/ksql", &json!({"ksql": statements}).to_string()).await
    }

    pub(crate) async fn execute(&self, statements: &str) -> Json {
        let (status, response) = self.try_execute(statements).await;
        assert_eq!(status, 200, "{response}");
        serde_json::from_str(&response).unwrap()
    }

    /// The sum of a metric over its labels.
    pub(crate) async fn metric(&self, name: &str) -> u64 {
        let page = ask(self.address, "GET", "/metrics", "").await.1;
        let lines = page.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    pub(crate) async fn expect_metric(&self, name: &str, expected: u64) {
        let what = format!("{name} is {expected}");
        eventually_async(&what, async || self.metric(name).await, |found| *found == expected).await;
    }

    pub(crate) async fn expect(&self, sql: &str, rows: &[Json]) {
        let what = format!("{sql} returns {rows:?}");
        eventually_async(&what, async || self.rows(sql).await, |found| found.as_deref() == Ok(rows))
            .await
            .unwrap();
    }

    /// The rows of a query, or the response if it failed.
    pub(crate) async fn rows(&self, sql: &str) -> Result<Vec<Json>, String> {
        let query = json!({"ksql": sql}).to_string();
        let (status, answer) = ask(self.address, "POST", "/query", &query).await;
        let lines: Vec<Json> = serde_json::from_str(&answer).map_err(|_| answer.clone())?;
        if status != 200 || lines.iter().any(|line| line.get("errorMessage").is_some()) {
            return Err(answer);
        }
        Ok(lines.iter().filter_map(|line| line["row"].get("columns").cloned()).collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn whichever_server_dies_the_others_answer() {
    let Some(node) = Node::start_without_sql().await else { return };
    let mut servers: Vec<_> = (0..3).map(|_| Server::start(&node, &[])).collect();
    for server in &servers {
        server.listens().await;
    }
    let statements = json!({
        "ksql": "CREATE STREAM sales (store STRING KEY, cents INT) WITH (kafka_topic='sales', value_format='JSON', partitions=4); \
                 CREATE TABLE totals AS SELECT store, COUNT(*) AS n, SUM(cents) AS cents FROM sales GROUP BY store;",
        "streamsProperties": {
            "processing.guarantee": "exactly_once_v2", "session.timeout.ms": "2000", "heartbeat.interval.ms": "200"
        }
    });
    let (status, answer) = ask(servers[0].address, "POST", "/ksql", &statements.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    let producer = Producer::builder(&node.address).build().await.unwrap();
    let mut slowest = Duration::ZERO;
    for kill in 0..=KILLS {
        for number in 0..RECORDS {
            let key = format!("store {}", number % KEYS);
            let record = Record::new("sales").key(key).value(r#"{"CENTS": 5}"#);
            drop(producer.send(record).await.unwrap());
        }
        producer.flush().await;
        if kill == 0 {
            // Wait until the table exists.
            expect(&servers, 1).await;
        }
        if kill < KILLS {
            let dies = kill % 3;
            servers[dies].kill();
            let other = &servers[(dies + 1) % 3];
            let deadline = Deadline::start();
            while !other.rows(ROW).await.is_ok_and(|rows| rows.len() == 1) {
                assert!(!deadline.has_passed(), "no answer");
            }
            slowest = slowest.max(deadline.elapsed());
            tokio::time::sleep(Duration::from_millis(300 * (kill as u64 % 4))).await;
            servers[dies].start_again(&node);
            servers[dies].listens().await;
        }
    }
    expect(&servers, KILLS + 1).await;
    println!("{KILLS} kills: every table is right; the slowest answer of another server took {slowest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_share_the_rows_of_a_table_and_take_over_from_a_dead_one() {
    testkit::long_test!(Sql);
    let Some(node) = Node::start_without_sql().await else { return };
    let price = |index: usize| (format!("item {}", index % 500), json!({"cents": index}).to_string());
    node.write("prices", 4, (0..1500).map(price)).await;
    let mut servers: Vec<_> = (0..3).map(|_| Server::start(&node, &[])).collect();
    for server in &servers {
        server.listens().await;
        server.expect_metric("ksql_servers", 3).await;
    }
    let create = "CREATE SOURCE TABLE prices (item STRING PRIMARY KEY, cents INT) WITH (kafka_topic='prices', value_format='JSON');";
    servers[0].execute(create).await;
    let (sum, total) =
        ("SELECT COUNT(*), SUM(cents) FROM prices;", [json!([500, (1000..1500).sum::<i64>()])]);
    for server in &servers {
        server.expect(sum, &total).await;
    }
    // Each of the 16 shards is on two servers.
    let shards = async || {
        let mut counts = Vec::new();
        for server in &servers {
            counts.push(server.metric("ksql_table_shards").await);
        }
        counts.iter().sum::<u64>()
    };
    eventually_async("the servers have 32 shards", shards, |count| *count == 32).await;

    servers[0].kill();
    for item in 0..50 {
        let rows = servers[1].rows(&format!("SELECT cents FROM prices WHERE item = 'item {item}';")).await;
        assert_eq!(rows, Ok(vec![json!([1000 + item])]));
    }
    servers[2].expect_metric("ksql_table_shards", 16).await;
    servers[1].kill();
    assert_eq!(servers[2].rows(sum).await, Ok(total.to_vec()));
}

/// Waits until all servers have counted this many rounds, each record once.
async fn expect(servers: &[Server], rounds: usize) {
    let count = rounds * RECORDS / KEYS;
    let right =
        |rows: &[Json]| rows.len() == KEYS && rows.iter().all(|row| row[1] == count && row[2] == 5 * count);
    for server in servers {
        let totals = async || server.rows("SELECT * FROM totals;").await;
        eventually_async(&format!("every count is {count}"), totals, |found| {
            found.as_ref().is_ok_and(|rows| right(rows))
        })
        .await
        .unwrap();
    }
}
