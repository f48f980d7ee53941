//! Compares the REST API with the responses that an Apache Kafka worker gave to the same requests
//! (`connect/testdata/record-rest.py`).

use std::time::Duration;

use serde_json::{Map, Value, json};
use testkit::{Cluster, Deadline};

use super::{SHARED, Worker};

const RECORDED: &str = include_str!("../../../../connect/testdata/rest.out");

/// Normalizes what may differ: ids, versions, human-readable texts and the order of unordered lists.
fn normal(json: Value) -> Value {
    match json {
        Value::Object(map) => {
            let mut kept = Map::new();
            for (key, value) in map {
                let value = match (key.as_str(), value) {
                    (
                        "documentation" | "worker_id" | "version" | "commit" | "kafka_cluster_id" | "trace",
                        _,
                    ) => continue,
                    ("configs", Value::Array(configs)) => configs
                        .into_iter()
                        .map(|config| {
                            (config["value"]["name"].as_str().unwrap_or_default().to_owned(), normal(config))
                        })
                        .collect::<Map<_, _>>()
                        .into(),
                    // Apache Kafka's list lacks the transforms and converters of other projects.
                    ("recommended_values", Value::Array(mut values)) => {
                        values.retain(|value| {
                            !value.as_str().is_some_and(|name| {
                                [
                                    "io.debezium.",
                                    "io.confluent.",
                                    "com.github.jcustenborder.",
                                    "org.apache.iceberg.",
                                    "io.tabular.",
                                ]
                                .iter()
                                .any(|owner| name.starts_with(owner))
                            })
                        });
                        normal(values.into())
                    }
                    ("message", Value::String(text)) => {
                        // The list of available connectors differs between the implementations.
                        text.split("available connectors are:").next().unwrap_or_default().into()
                    }
                    (_, value) => normal(value),
                };
                kept.insert(key, value);
            }
            let name = kept.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
            if name.ends_with("plugin.version") {
                return json!({ "name": name });
            }
            kept.into()
        }
        Value::Array(values) => {
            let mut values: Vec<_> = values.into_iter().map(normal).collect();
            values.sort_by_key(Value::to_string);
            values.into()
        }
        other => other,
    }
}

fn parse(answer: &str) -> Value {
    let (status, body) = answer.trim().split_once(' ').unwrap_or((answer.trim(), ""));
    let body = body.trim();
    let json = if body.is_empty() {
        Value::Null
    } else {
        serde_json::from_str(body).unwrap_or_else(|_| body.into())
    };
    json!({"status": status, "body": normal(json)})
}

#[test]
fn requests_get_the_answers_of_apache_kafka() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display().to_string();
    std::fs::write(folder.path().join("in.txt"), "one\ntwo\n").unwrap();
    let node = Cluster::standalone(&[]).started();
    let worker = Worker::start(folder.path(), "connect-distributed", node.servers(), SHARED, &[]);
    worker.ask_until("GET", "/health", "", |body| body.contains("healthy"));
    let lines: Vec<&str> = RECORDED.lines().filter(|line| !line.starts_with('#')).collect();
    let (mut asked, mut wrong) = (0, Vec::new());
    for (index, line) in lines.iter().enumerate() {
        let Some(expect) = lines.get(index + 1).and_then(|next| next.strip_prefix("  ")) else { continue };
        if line.starts_with(' ') {
            continue;
        }
        let more = lines[index + 2..].iter().take(2).copied();
        let more: Vec<&str> =
            more.take_while(|line| line.starts_with("until ") || line.starts_with("differs ")).collect();
        let differs = more.iter().any(|line| line.starts_with("differs "));
        let question = line.replace("DIR", &dir);
        let mut words = question.splitn(3, ' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let body = words.next().unwrap_or_default();
        let expect = parse(expect);
        let answer =
            |(status, body): (u16, String)| parse(&format!("{status} {}", body.replace(&dir, "DIR")));
        // The recording shows the settled state, so retry read-only requests. A restart with
        // `onlyFailed=true` is read-only too, because nothing has failed.
        let asks = method == "GET" || path.contains("onlyFailed=true");
        let deadline = Deadline::start();
        let mut found = answer(worker.ask(method, path, body));
        while found != expect && asks && !differs && !deadline.has_passed() {
            std::thread::sleep(Duration::from_millis(20));
            found = answer(worker.ask(method, path, body));
        }
        asked += 1;
        if (found != expect) != differs {
            wrong.push(format!("{line}\n  Kafka {expect}\n  here  {found}"));
        }
    }
    assert!(asked > 100, "{asked}");
    assert!(wrong.is_empty(), "{} of {asked} answers differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn what_follows_a_change_at_once_finds_it_done() {
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&[]).started();
    let worker = Worker::start(folder.path(), "connect-distributed", node.servers(), SHARED, &[]);
    let config =
        json!({"connector.class": "FileStreamSource", "topic": "t", "file": folder.path().join("in")});
    super::databases::put(&worker, "c", &config);
    for _ in 0..10 {
        worker.wait_for_tasks("c", 1);
        assert_eq!(worker.ask("POST", "/connectors/c/tasks/0/restart", "").0, 204);
        for _ in 0..20 {
            let status = worker.ask("GET", "/connectors/c/tasks/0/status", "").1;
            assert!(status.contains("RUNNING") || status.contains("RESTARTING"), "{status}");
        }
    }
    for _ in 0..20 {
        worker.ask("PUT", "/connectors/c/resume", "");
        worker.ask("PUT", "/connectors/c/stop", "");
        worker.ask_until("GET", "/connectors/c/status", "", |body| body.contains("STOPPED"));
        assert_eq!(worker.ask("GET", "/connectors/c/tasks", "").1, "[]");
    }
}
