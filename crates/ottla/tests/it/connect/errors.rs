//! Records that a connector cannot process: the task fails and names the record, or the record is skipped and
//! goes to the dead letter queue.

use client::admin::NewTopic;
use client::{Admin, ClientOptions, Producer, Record};
use serde_json::{Value, json};
use testkit::Cluster;

use super::databases::put;
use super::lines::wait_for_lines;
use super::{QUICK_HEARTBEATS, Worker};
use crate::first_light::read_topic;

async fn write(address: &str, values: &[&'static str]) {
    let producer = Producer::builder(address).build().await.unwrap();
    for value in values {
        producer.send(Record::new("mixed").value(*value)).await.unwrap().await.unwrap();
    }
}

#[tokio::test]
async fn a_bad_record_is_named_or_kept() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let node = Cluster::standalone(QUICK_HEARTBEATS).started();
    write(node.servers(), &["{\"a\":1}", "this is no JSON", "{\"a\":2}"]).await;
    let offsets = path("offsets");
    let more = [
        ("offset.storage.file.filename", offsets.as_str()),
        ("value.converter.schemas.enable", "false"),
        ("key.converter.schemas.enable", "false"),
    ];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    let put = |name: &str, more: Value| {
        let mut config = json!({"connector.class": "FileStreamSink", "topics": "mixed", "file": path(name)});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let (status, answer) = worker.ask("PUT", &format!("/connectors/{name}/config"), &config.to_string());
        assert_eq!(status, 201, "{answer}");
    };

    put("strict", json!({"task.restart.delay.ms": "100"}));
    let failed = |body: &str| body.contains("FAILED");
    let (_, body) = worker.ask_until("GET", "/connectors/strict/status", "", failed);
    let status: Value = serde_json::from_str(&body).unwrap();
    let trace = status["tasks"][0]["trace"].as_str().unwrap();
    assert!(trace.starts_with("org.apache.kafka.connect.errors.DataException: mixed-0@1: "), "{trace}");

    put(
        "lenient",
        json!({
            "errors.tolerance": "all",
            "errors.deadletterqueue.topic.name": "dead",
            "errors.deadletterqueue.topic.replication.factor": "1",
            "errors.deadletterqueue.context.headers.enable": "true",
        }),
    );
    assert_eq!(wait_for_lines(&folder.path().join("lenient"), 2), ["{a=1}", "{a=2}"]);
    assert_eq!(read_topic(node.servers(), "dead", 1).await, ["this is no JSON"]);
    // The other task stays failed: nothing is skipped silently.
    worker.ask_until("GET", "/connectors/strict/status", "", failed);
    let metrics = worker.ask("GET", "/metrics", "").1;
    let skipped = "connect_task_records_skipped_total{connector=\"lenient\",task=\"0\"} 1";
    assert!(metrics.contains(skipped), "{metrics}");
}

#[test]
fn a_task_that_lacks_room_ends_alone_and_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let node = Cluster::standalone(&[]).started();
    let lines: String = (0..500).map(|number| format!("{number:0200}\n")).collect();
    std::fs::write(path("in"), lines).unwrap();
    let offsets = path("offsets");
    let more = [("offset.storage.file.filename", offsets.as_str()), ("consumer.max.poll.records", "10")];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    let check = |name: &str, config: Value, expect: &str| {
        put(&worker, name, &config);
        let status = format!("/connectors/{name}/status");
        let (_, body) = worker.ask_until("GET", &status, "", |body| body.contains("trace"));
        assert!(body.contains(expect), "{body}");
        assert_eq!(worker.ask("GET", &format!("/connectors/{name}/offsets"), "").1, r#"{"offsets":[]}"#);
    };
    let mut source = json!({"connector.class": "FileStreamSource", "topic": "lines", "file": path("in")});
    put(&worker, "in", &source);
    put(
        &worker,
        "out",
        &json!({"connector.class": "FileStreamSink", "topics": "lines", "file": path("out")}),
    );
    source["task.memory.max.bytes"] = "50000".into();
    check("polls", source, "task.memory.max.bytes=50000");
    let objects = json!({
        "connector.class": "S3SinkConnector", "topics": "lines", "store.url": format!("file://{}", path("")),
        "flush.size": "1000", "task.memory.max.bytes": "50000"
    });
    check("keeps", objects, "task.memory.max.bytes=50000");
    if cfg!(target_os = "linux") {
        for class in ["FileStreamSink", "FileSink"] {
            check(
                class,
                json!({"connector.class": class, "topics": "lines", "file": "/dev/full"}),
                "No space left",
            );
        }
    }
    assert_eq!(wait_for_lines(&folder.path().join("out"), 500).len(), 500);
}

#[tokio::test]
async fn a_source_shows_that_its_topic_or_partition_is_missing() {
    testkit::long_test!(Connect);
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&["auto.create.topics.enable=false"]).started();
    let admin = Admin::connect(ClientOptions::new(node.servers())).await.unwrap();
    let create = async |name, partitions| {
        admin
            .create_topics(&[NewTopic::new(name).partitions(partitions)], false)
            .await
            .unwrap()
            .remove(0)
            .unwrap()
    };
    create("wide", 2).await;
    let producer = Producer::builder(node.servers()).build().await.unwrap();
    producer.send(Record::new("wide").partition(1).value("x")).await.unwrap().await.unwrap();
    let offsets = folder.path().join("offsets").display().to_string();
    let more = [("offset.storage.file.filename", offsets.as_str())];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    let config = json!({
        "connector.class": "MirrorSourceConnector", "source.cluster.alias": "a", "topics": "wide", "replication.factor": "-1",
        "source.cluster.bootstrap.servers": node.servers(), "target.cluster.bootstrap.servers": node.servers(),
        "transforms": "r", "transforms.r.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.r.regex": ".+", "transforms.r.replacement": "narrow", "errors.tolerance": "all",
        "task.restart.delay.ms": "600000", "task.restart.delay.max.ms": "600000",
    });
    put(&worker, "c", &config);
    let until = |state: &str, trace: &str| {
        let wanted = |body: &str| body.contains(state) && body.contains(trace);
        worker.ask_until("GET", "/connectors/c/tasks/0/status", "", wanted)
    };
    until("RUNNING", "waiting for the topic narrow");
    create("narrow", 1).await;
    until("FAILED", "partition 1 of the topic narrow, whose partition count is 1");
}
