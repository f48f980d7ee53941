//! Services run in child processes, which may fail while the broker goes on.

use std::io::Write;
use std::process::{Command, Stdio};

use client::{Producer, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{OTTLA, Platform, request, until};

/// A node, and the URL of its metrics port.
async fn start(settings: &[&str]) -> (Platform, String) {
    let address = format!("127.0.0.1:{}", testkit::free_port());
    let setting = format!("ottla.http.address={address}");
    (Platform::start(&[&[setting.as_str()], settings].concat()).await, format!("http://{address}"))
}

async fn get(url: String) -> String {
    request("GET", &url, &[], Value::Null).await.1
}

async fn restarts(node: &str, service: &str, reason: &str) -> u64 {
    let series = format!("ottla_service_restarts_total{{service=\"{service}\",reason=\"{reason}\"}} ");
    let page = get(format!("{node}/metrics")).await;
    page.lines().find_map(|line| line.strip_prefix(&series)).expect(&series).parse().unwrap()
}

fn read_proc(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

fn own_pid(platform: &Platform) -> u32 {
    platform.child.as_ref().unwrap().id()
}

fn children(platform: &Platform) -> Vec<u32> {
    let parent = format!("\nPPid:\t{}\n", own_pid(platform));
    let all = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    all.filter(|pid| read_proc(*pid, "status").contains(&parent)).collect()
}

/// Its whole command line is compared, so that has no setting.
fn child(platform: &Platform, service: &str) -> u32 {
    let line = format!("ottla\0--service\0{service}\0");
    children(platform).into_iter().find(|pid| read_proc(*pid, "cmdline") == line).expect(service)
}

fn is_running(pid: u32) -> bool {
    read_proc(pid, "stat").rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

fn signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

#[tokio::test]
async fn a_killed_or_stuck_service_restarts_while_the_broker_goes_on() {
    let (mut platform, node) = start(&["ottla.services.stall.timeout.ms=5000"]).await;
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    assert_eq!(children(&platform), [0; 0], "an unused service has no process");
    platform
        .execute("CREATE STREAM s (v INT) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='JSON', PARTITIONS=4); CREATE TABLE t AS SELECT v, COUNT(*) AS n FROM s GROUP BY v;")
        .await;
    assert_eq!(read_proc(child(&platform, "sql"), "oom_score_adj"), "1000\n");
    let faults =
        [(Signal::KILL, "crash", "it was killed"), (Signal::STOP, "stall", "it did not respond for 5 s")];
    for (index, (fault, reason, message)) in faults.into_iter().enumerate() {
        signal(child(&platform, "sql"), fault);
        producer.send(Record::new("s").value(r#"{"v":1}"#)).await.unwrap().await.unwrap();
        until(true, async || restarts(&node, "sql", reason).await > 0).await;
        let status = get(format!("{node}/readyz")).await;
        assert!(
            status.starts_with("ready\nwarning: the service sql failed") && status.contains(message),
            "{status}"
        );
        until(format!("[{}]", index + 1), async || platform.row("SELECT n FROM t WHERE v = 1;").await).await;
    }

    // A stopped process cannot notice the end of its parent by itself.
    let sql = child(&platform, "sql");
    signal(sql, Signal::STOP);
    platform.restart(&[]).await;
    assert!(!platform.read("log").contains("earlier node"));
    until(false, async || is_running(sql)).await;
    until("[2]", async || platform.row("SELECT n FROM t WHERE v = 1;").await).await;
}

#[tokio::test]
async fn a_service_that_outgrows_the_memory_limit_ends_alone() {
    let (platform, node) = start(&["ottla.services.memory.bytes=33554432"]).await;
    assert_eq!(get(format!("{}/connectors", platform.connect)).await, "[]");
    let (connect, producer) =
        (child(&platform, "connect"), Producer::builder(&platform.kafka).build().await.unwrap());
    // The registry keeps all schemas in memory.
    let (mut sent, mut response) = (0, String::new());
    while !response.contains("registry is restarting: it exceeded") {
        assert!(sent < 200, "the registry holds 100 MB");
        let schema =
            json!({"type": "record", "name": format!("r{sent}"), "doc": "x".repeat(500_000), "fields": []});
        let url = format!("{}/subjects/s{sent}/versions", platform.registry);
        response = request("POST", &url, &[], json!({"schema": schema.to_string()})).await.1;
        producer.send(Record::new("t").value("v")).await.unwrap().await.unwrap();
        sent += 1;
    }
    assert!(get(format!("{node}/readyz")).await.contains("exceeded the memory limit of 32 MiB"));
    assert!(restarts(&node, "registry", "memory").await > 0);
    assert_eq!(child(&platform, "connect"), connect);
    assert_eq!(platform.tool("consume t", "").unwrap().lines().count(), sent);
}

#[tokio::test]
async fn a_service_has_the_standard_streams_of_its_node_and_stops_with_it() {
    let mut platform = Platform::new(&[]);
    let log = std::fs::File::create(platform.path("log")).unwrap();
    let mut command = Command::new(OTTLA);
    command.arg("connect").args(&platform.arguments).current_dir(&platform.folder).stdin(Stdio::piped());
    let mut process = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    let mut input = process.stdin.take().unwrap();
    platform.child = Some(process);
    until(true, async || platform.read("log").contains("SQL   ")).await;
    platform.connector("in", json!({"connector.class": "FileStreamSource", "topic": "lines"})).await;
    platform.connector("out", json!({"connector.class": "FileStreamSink", "topics": "lines"})).await;

    // Ctrl-C reaches the services too, and the SQL prompt goes on after it.
    let connect = child(&platform, "connect");
    signal(connect, Signal::INT);
    input.write_all(b"typed by hand\n").unwrap();
    until(true, async || platform.read("log").contains("typed by hand")).await;
    assert_eq!(child(&platform, "connect"), connect);

    signal(own_pid(&platform), Signal::TERM);
    assert!(platform.child.take().unwrap().wait().unwrap().success());
    let log = platform.read("log");
    assert!(!is_running(connect) && !log.contains("the service"), "{log}");
}

#[test]
fn an_invalid_limit_stops_the_start() {
    for (setting, expected) in [("memory.bytes=1G", "must be a number"), ("memory=1", "is not a setting")] {
        let (directory, setting) = (tempfile::tempdir().unwrap(), format!("ottla.services.{setting}"));
        let error =
            crate::node::refusal(crate::node::command(directory.path(), testkit::free_port(), &[&setting]));
        assert!(error.contains(expected), "{error}");
    }
}
