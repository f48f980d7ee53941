//! A node with the schema registry, Connect and SQL.

mod capture_avro;
mod captured_tables;
pub(crate) mod command_line;
mod connect_types;
mod connector_releases;
mod declared_types;
mod formats;
mod header_ids;
mod object_stores;
mod overload;
mod pipeline;
mod plugins;
mod processes;
mod psql_session;
mod recovery;
mod releases;
mod standby;
mod state_directory;
mod status;
mod topic_iceberg;
mod validation;
mod view_types;
mod web;

use std::io::Write;
use std::ops::{Deref, DerefMut};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use testkit::{Cluster, eventually_async};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");

/// `ottla` without a configuration file, on ports of its own.
struct Platform {
    cluster: Cluster,
    kafka: String,
    registry: String,
    connect: String,
    sql: String,
}

impl Platform {
    fn new(settings: &[&str]) -> Self {
        let services = ["registry", "connect", "sql"];
        let mut cluster = Cluster::standalone(&[])
            .with_services(&services)
            .with("ottla.services=all")
            .with(&settings.join("\n"));
        let [registry, connect, sql] = services.map(|name| format!("http://{}", cluster.named_address(name)));
        Self { kafka: cluster.address(1), cluster, registry, connect, sql }
    }

    async fn start(settings: &[&str]) -> Self {
        let mut platform = Self::new(settings);
        platform.restart(&[]).await;
        platform
    }

    /// Kills the process, if there is one, and starts it with this command.
    async fn restart(&mut self, words: &[&str]) {
        self.restart_with(&mut self.command(words)).await;
    }

    async fn restart_with(&mut self, command: &mut Command) {
        self.kill();
        command.env("OTTLA_FAILPOINTS", self.folder.path());
        self.spawn_with(1, command);
        until(true, async || self.log(1).contains("SQL   ")).await;
    }

    fn kill(&mut self) {
        self.cluster.kill(1);
    }

    async fn execute(&self, sql: &str) {
        let (status, body) = request("POST", &format!("{}/ksql", self.sql), &[], json!({"ksql": sql})).await;
        assert_eq!(status, 200, "{body}");
    }

    /// The last row of a pull query.
    async fn row(&self, sql: &str) -> String {
        request("POST", &format!("{}/query-stream", self.sql), &[], json!({"sql": sql}))
            .await
            .1
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned()
    }

    async fn connector(&self, name: &str, config: Value) {
        let (status, body) =
            request("PUT", &format!("{}/connectors/{name}/config", self.connect), &[], config).await;
        assert_eq!(status, 201, "{body}");
    }

    /// Runs a tool and returns its standard output, or its errors.
    fn tool(&self, line: &str, input: &str) -> Result<String, String> {
        let mut child = Command::new(OTTLA)
            .args(line.split(' '))
            .args(["--bootstrap-server", &self.kafka])
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }
}

impl Deref for Platform {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Platform {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

async fn request(method: &str, url: &str, headers: &[(&str, &str)], body: Value) -> (u16, String) {
    let request = http_server::client()
        .request(method.parse().unwrap(), url)
        .header("content-type", "application/json")
        .body(body.to_string());
    match headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value))
        .timeout(testkit::timeout())
        .send()
        .await
    {
        Ok(response) => (response.status().as_u16(), response.text().await.unwrap_or_default()),
        Err(error) => (0, error.to_string()),
    }
}

async fn until<E: std::fmt::Debug, F: PartialEq<E> + std::fmt::Debug>(
    expected: E,
    find: impl AsyncFn() -> F,
) {
    let what = format!("the result is {expected:?}");
    eventually_async(&what, find, |found| *found == expected).await;
}

#[tokio::test]
async fn services_start_on_first_use_and_refuse_web_pages() {
    let mut platform = Platform::new(&["ottla.sql.access.control.allow.origin=https://ui.example"]);
    // The registry gets its default address, or a free port if that is taken.
    let setting = platform.arguments.iter().position(|one| one.starts_with("ottla.registry")).unwrap();
    platform.arguments.drain(setting - 1..=setting);
    let _taken = std::net::TcpListener::bind("127.0.0.1:8081");
    platform.restart(&[]).await;
    assert_eq!(platform.tool("kafka-topics --list", "").unwrap().trim(), "");
    let log = platform.read("log");
    let registry = log.lines().find_map(|line| line.strip_prefix("Schema registry")).unwrap().trim();
    let (connect, sql) = (&format!("{}/connectors/", platform.connect), &format!("{}/info", platform.sql));
    for (method, url, header, status) in [
        ("POST", &**connect, ("origin", "https://page.example"), 403),
        ("POST", connect, ("origin", "null"), 403),
        ("GET", connect, ("origin", &*platform.connect), 200),
        ("GET", connect, ("host", "proxy.example"), 200),
        ("GET", registry, ("host", "rebound.example:8081"), 403),
        ("GET", registry, ("host", "localhost:8081"), 200),
        ("POST", registry, ("origin", "https://ui.example"), 403),
        ("GET", sql, ("origin", "https://ui.example"), 200),
        ("DELETE", sql, ("origin", "https://ui.example"), 403),
    ] {
        assert_eq!(request(method, url, &[header], Value::Null).await.0, status, "{method} {url} {header:?}");
    }
}

#[tokio::test]
async fn a_panic_in_a_service_leaves_producers_undisturbed() {
    testkit::long_test!(Tools);
    let platform = Platform::start(&[]).await;
    platform.execute("CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=4); CREATE TABLE t AS SELECT v, COUNT(*) AS n FROM s GROUP BY v;").await;
    platform
        .connector("out", json!({"connector.class": "FileStreamSink", "file": "out", "topics": "s"}))
        .await;
    let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
    for (index, place) in ["handler", "query", "connector", "replay"].into_iter().enumerate() {
        std::fs::write(platform.path(&format!("{place}.panic")), "").unwrap();
        let status = request(
            "POST",
            &format!("{}/ksql", platform.sql),
            &[],
            json!({"ksql": format!("CREATE TYPE t{index} AS INT;")}),
        )
        .await
        .0;
        assert!(place != "handler" || status == 500);
        producer
            .send(client::Record::new("s").value(format!(r#"{{"v":1,"at":"{place}"}}"#)))
            .await
            .unwrap()
            .await
            .unwrap();
        until(true, async || {
            platform.read("log").contains(&format!("failpoint {place}"))
                && platform.read("out").contains(place)
        })
        .await;
        until(format!("[{}]", index + 1), async || platform.row("SELECT n FROM t WHERE v = 1;").await).await;
    }
}

#[tokio::test]
async fn offsets_of_ottla_connect_continue_under_plain_ottla() {
    let mut platform = Platform::new(&[]);
    let source = json!({"connector.class": "FileStreamSource", "file": "in", "topic": "lines"});
    for (command, lines) in [(&["connect"][..], "a\n"), (&[], "a\nb\n")] {
        platform.restart(command).await;
        std::fs::write(platform.path("in"), lines).unwrap();
        platform.connector("in", source.clone()).await;
        let url = format!("{}/connectors/in/offsets", platform.connect);
        until(true, async || {
            request("GET", &url, &[], Value::Null).await.1.contains(&format!("\"position\":{}", lines.len()))
        })
        .await;
    }
    platform.restart(&["connect"]).await;
    std::fs::OpenOptions::new().append(true).open(platform.path("in")).unwrap().write_all(b"c\n").unwrap();
    assert_eq!(
        platform
            .tool(
                "kafka-console-consumer --topic lines --from-beginning --max-messages 3 --timeout-ms 60000",
                ""
            )
            .unwrap(),
        "\"a\"\n\"b\"\n\"c\"\n"
    );
}

#[tokio::test]
async fn ksqldb_clients_of_npm_and_pypi_work_unchanged() {
    testkit::long_test!(Sql);
    let platform = Platform::start(&[]).await;
    let Some(output) = testkit::compat("sql/ksqldb-clients/run", &[&platform.sql]) else { return };
    assert_eq!(output.matches(": ok").count(), 3, "{output}");
}
