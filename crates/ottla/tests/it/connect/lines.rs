//! File source and file sink: lines pass through a topic into another file, despite kills.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use client::{Admin, ClientOptions, Producer, Record};
use serde_json::json;
use testkit::{Cluster, eventually, eventually_async};

use super::databases::put;
use super::{QUICK_HEARTBEATS, SHARED, Worker};

pub fn wait_for_lines(file: &Path, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let count_distinct = || {
        lines = std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect();
        lines.iter().collect::<BTreeSet<&String>>().len()
    };
    eventually(&format!("the file has {count} distinct lines"), count_distinct, |it| *it >= count);
    lines
}

#[test]
fn a_worker_that_stands_alone_goes_on_where_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    // A restarted sink must not wait for the session of its previous process to expire.
    let long = ["group.consumer.session.timeout.ms=600000", "group.consumer.max.session.timeout.ms=600000"];
    let node = Cluster::standalone(&[&long, QUICK_HEARTBEATS].concat()).started();
    std::fs::write(path("in.txt"), "one\ntwo\n").unwrap();
    // Each supported config format: the REST API's JSON, properties and YAML.
    std::fs::write(
        path("source.json"),
        json!({"name": "in", "config": {"connector.class": "FileStreamSource", "file": path("in.txt"), "topic": "lines"}})
            .to_string(),
    )
    .unwrap();
    let text =
        format!("name=out\r\nconnector.class=FileStreamSink\r\nfile={}\r\ntopics=lines\r\n", path("out.txt"));
    std::fs::write(path("sink.properties"), text).unwrap();
    let hoist = "transforms: hoist\ntransforms.hoist.type: org.apache.kafka.connect.transforms.HoistField$Value\n\
                 transforms.hoist.field: line\n";
    let text = format!(
        "name: copy\nconnector.class: FileStreamSink\nfile: {}\ntopics: [lines]\n{hoist}",
        path("copy.txt")
    );
    std::fs::write(path("copy.yaml"), text).unwrap();
    let offsets = path("connect.offsets");
    let more = [("offset.storage.file.filename", offsets.as_str())];
    let files = [path("source.json"), path("sink.properties"), path("copy.yaml")];
    let files: Vec<&str> = files.iter().map(String::as_str).collect();

    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &files);
    assert_eq!(wait_for_lines(&folder.path().join("out.txt"), 2), ["one", "two"]);
    assert_eq!(wait_for_lines(&folder.path().join("copy.txt"), 2), ["Struct{line=one}", "Struct{line=two}"]);
    worker.ask_until("GET", "/connectors/in/offsets", "", |body| body.contains("\"position\":8"));
    let committed = |body: &str| body.contains("\"kafka_offset\":2");
    worker.ask_until("GET", "/connectors/out/offsets", "", committed);
    worker.kill();

    std::fs::write(path("in.txt"), "one\ntwo\nthree\n").unwrap();
    let _worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &files);
    assert_eq!(wait_for_lines(&folder.path().join("out.txt"), 3), ["one", "two", "three"]);
}

#[tokio::test]
async fn sinks_of_both_protocols_find_a_topic_that_comes_later() {
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(QUICK_HEARTBEATS).started();
    let admin = Admin::connect(ClientOptions::new(node.servers())).await.unwrap();
    // These settings must apply only to the worker: a consumer with `group.protocol=consumer` would reject
    // them.
    let more = [SHARED, &[("session.timeout.ms", "20000"), ("heartbeat.interval.ms", "200")]].concat();
    let worker = Worker::start(folder.path(), "connect-distributed", node.servers(), &more, &[]);
    let sinks = [("classic", "heartbeat.interval.ms", "50"), ("consumer", "group.protocol", "consumer")];
    for (name, key, value) in sinks {
        let config = json!({
            "connector.class": "FileStreamSink", "file": folder.path().join(name), "topics": "late",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter", format!("consumer.override.{key}"): value
        });
        put(&worker, name, &config);
        let group = format!("connect-{name}");
        let describe =
            async || admin.describe_consumer_groups(&[&group]).await.remove(group.as_str()).unwrap();
        eventually_async("the sink joins its group", describe, |described| {
            described.as_ref().is_ok_and(|group| !group.members.is_empty())
        })
        .await
        .unwrap();
    }
    let producer = Producer::builder(node.servers()).build().await.unwrap();
    producer.send(Record::new("late").value("one")).await.unwrap().await.unwrap();
    for (name, ..) in sinks {
        assert_eq!(wait_for_lines(&folder.path().join(name), 1), ["one"]);
    }
}

#[test]
fn no_task_is_without_an_owner_for_long() {
    testkit::long_test!(Connect);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let node = Cluster::standalone(&[]).started();
    let start = || Worker::start(folder.path(), "connect-distributed", node.servers(), SHARED, &[]);
    let mut workers: Vec<Worker> = (0..3).map(|_| start()).collect();
    for number in 0..6 {
        let file = path(&format!("in-{number}.txt"));
        std::fs::write(&file, "0\n").unwrap();
        let config =
            json!({"connector.class": "FileStreamSource", "file": file, "topic": format!("lines-{number}")});
        // Any worker accepts the request and forwards it to the leader.
        let asked = &workers[number % 3];
        let create = || asked.ask("PUT", &format!("/connectors/c{number}/config"), &config.to_string());
        eventually(&format!("connector c{number} is created"), create, |(status, _)| *status == 201);
    }
    for round in 0..3 {
        for number in 0..6 {
            workers[0].wait_for_tasks(&format!("c{number}"), 1);
        }
        // The first worker is most likely the leader. Later rounds kill other positions.
        let dead = workers.remove(round % workers.len());
        let address = dead.address.clone();
        let begin = Instant::now();
        dead.kill();
        for number in 0..6 {
            let moved = |body: &str| !body.contains(&address) && body.matches("RUNNING").count() == 2;
            workers[0].ask_until("GET", &format!("/connectors/c{number}/status"), "", moved);
        }
        let without_owner = begin.elapsed();
        eprintln!("round {round}: everything has an owner after {without_owner:?}");
        assert!(without_owner < Duration::from_secs(5), "{without_owner:?}");
        workers.push(start());
    }
    // A worker that shuts down cleanly also hands its tasks to the others.
    let leaves = workers.remove(0);
    let address = leaves.address.clone();
    assert!(leaves.stop(), "SIGTERM is a clean stop");
    for number in 0..6 {
        let moved = |body: &str| !body.contains(&address) && body.matches("RUNNING").count() == 2;
        workers[0].ask_until("GET", &format!("/connectors/c{number}/status"), "", moved);
    }
}
