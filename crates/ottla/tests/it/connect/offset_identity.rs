//! An offset is used only in the log that it belongs to.

use client::admin::{NewTopic, TopicName};
use client::{Admin, ClientOptions, Producer, Record, TopicPartition};
use serde_json::{Value, json};
use testkit::{Cluster, eventually_async};

use super::Worker;
use crate::first_light::read_topic;

struct Rig {
    worker: Worker,
    admin: Admin,
    node: Cluster,
    folder: tempfile::TempDir,
}

impl Rig {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = Cluster::standalone(&[]).started();
        let offsets = folder.path().join("offsets").display().to_string();
        let settings = [
            ("offset.storage.file.filename", &*offsets),
            ("key.converter", "ByteArrayConverter"),
            ("value.converter", "ByteArrayConverter"),
            ("offset.flush.interval.ms", "100"),
        ];
        let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &settings, &[]);
        Self {
            worker,
            admin: Admin::connect(ClientOptions::new(node.servers())).await.unwrap(),
            node,
            folder,
        }
    }

    /// The fourth record is stamped half an hour ahead.
    async fn produce(&self, count: i64) {
        let producer = Producer::builder(self.node.servers()).build().await.unwrap();
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        for number in 0..count {
            let record = Record::new("t")
                .value(number.to_string())
                .timestamp(now + if number == 3 { 1_800_000 } else { 600_000 + number });
            producer.send(record).await.unwrap().await.unwrap();
        }
    }

    async fn recreate(&self, count: i64) {
        self.admin.delete_topics(&[TopicName::Name("t".into())]).await.unwrap().remove(0).unwrap();
        self.produce(count).await;
    }

    fn put(&self, name: &str, mut config: Value) {
        config["task.restart.delay.ms"] = 100.into();
        let (status, body) =
            self.worker.ask("PUT", &format!("/connectors/{name}/config"), &config.to_string());
        assert_eq!(status, 201, "{body}");
    }

    fn mirror(&self, kind: &str, alias: &str) {
        let config = json!({
            "connector.class": format!("Mirror{kind}Connector"), "source.cluster.alias": alias, "topics": "t|private",
            "source.cluster.bootstrap.servers": self.node.servers(), "target.cluster.bootstrap.servers": self.node.servers(),
            "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": "1", "topics.blacklist": "priv.*",
        });
        self.put(&format!("{kind}-{alias}"), config);
    }

    fn await_text(&self, name: &str, resource: &str, text: &str) {
        self.worker
            .ask_until("GET", &format!("/connectors/{name}/{resource}"), "", |body| body.contains(text));
    }

    fn stop(&self, name: &str) {
        self.worker.ask("PUT", &format!("/connectors/{name}/stop"), "");
        self.await_text(name, "status", r#""tasks":[]"#);
    }

    fn reset(&self, name: &str) {
        self.stop(name);
        self.worker.ask_until("DELETE", &format!("/connectors/{name}/offsets"), "", |body| {
            body.contains("successfully")
        });
        self.worker.ask("PUT", &format!("/connectors/{name}/resume"), "");
    }
}

#[tokio::test]
async fn group_offsets_are_translated_whatever_the_timestamps() {
    testkit::long_test!(Connect);
    let (rig, source) = (Rig::start().await, TopicPartition::new("t", 0));
    let topics =
        [NewTopic::new("a.t").config("message.timestamp.type", "LogAppendTime"), NewTopic::new("private")];
    rig.admin.create_topics(&topics, false).await.unwrap();
    rig.produce(100).await;
    rig.admin.delete_records(&[(source.clone(), 2.into())].into()).await.unwrap();
    rig.admin.alter_consumer_group_offsets("g", &[(source, 10.into())].into()).await.unwrap();
    for alias in ["a", "b"] {
        rig.mirror("Source", alias);
        rig.await_text(&format!("Source-{alias}"), "offsets", r#"{"offset":99}"#);
        rig.mirror("Checkpoint", alias);
    }
    let committed =
        async || rig.admin.list_consumer_group_offsets(&["g"]).await.remove("g").unwrap().unwrap();
    eventually_async("both copies are at 8", committed, |all| {
        all.iter().filter(|(_, one)| one.offset.0 == 8).count() == 2
    })
    .await;
    assert!(!rig.admin.list_topics(false).await.unwrap().contains(&"a.private".into()));
}

#[tokio::test]
async fn a_mirror_stops_at_a_recreated_topic_and_at_deleted_records() {
    let rig = Rig::start().await;
    rig.produce(5).await;
    rig.mirror("Source", "a");
    rig.await_text("Source-a", "offsets", r#"{"offset":4}"#);
    rig.recreate(10).await;
    rig.await_text("Source-a", "status", "the id of the source topic t has changed");
    rig.reset("Source-a");
    assert_eq!(read_topic(rig.node.servers(), "a.t", 15).await.concat(), "012340123456789");
    rig.stop("Source-a");
    rig.produce(5).await;
    rig.admin.delete_records(&[(TopicPartition::new("t", 0), 11.into())].into()).await.unwrap();
    rig.worker.ask("PUT", "/connectors/Source-a/resume", "");
    rig.await_text("Source-a", "status", "has deleted records that were not copied");
}

#[tokio::test]
async fn a_recreated_topic_overwrites_no_object_even_after_an_offset_reset() {
    testkit::long_test!(Connect);
    let rig = Rig::start().await;
    rig.produce(2).await;
    rig.put("out", json!({"connector.class": "S3SinkConnector", "topics": "t", "flush.size": 1, "store.url": format!("file://{}", rig.folder.path().display())}));
    rig.await_text("out", "offsets", r#""kafka_offset":2"#);
    rig.recreate(3).await;
    rig.await_text("out", "status", "would collide");
    rig.reset("out");
    rig.await_text("out", "status", "would be overwritten");
    std::fs::remove_dir_all(rig.folder.path().join("topics")).unwrap();
    rig.reset("out");
    rig.await_text("out", "offsets", r#""kafka_offset":3"#);
}

#[tokio::test]
async fn a_sink_stops_at_deleted_records_but_not_at_a_deleted_marker() {
    testkit::long_test!(Connect);
    let (rig, partition) = (Rig::start().await, TopicPartition::new("t", 0));
    let mut producer = Producer::builder(rig.node.servers()).transactional("p").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("t").value("x")).await.unwrap().await.unwrap();
    transaction.commit().await.unwrap();
    rig.put(
        "out",
        json!({"connector.class": "FileStreamSink", "topics": "t", "file": rig.folder.path().join("out")}),
    );
    rig.await_text("out", "offsets", r#""kafka_offset":2"#);
    for (start, resource, expected) in
        [(2, "offsets", r#""kafka_offset":4"#), (5, "status", "deleted before the sink read them")]
    {
        rig.stop("out");
        rig.produce(2).await;
        rig.admin.delete_records(&[(partition.clone(), start.into())].into()).await.unwrap();
        rig.worker.ask("PUT", "/connectors/out/resume", "");
        rig.await_text("out", resource, expected);
    }
}

#[tokio::test]
async fn a_mirror_stops_when_its_copy_is_deleted() {
    let rig = Rig::start().await;
    rig.produce(5).await;
    rig.mirror("Source", "a");
    rig.await_text("Source-a", "offsets", r#"{"offset":4}"#);
    rig.stop("Source-a");
    rig.admin.delete_topics(&[TopicName::Name("a.t".into())]).await.unwrap().remove(0).unwrap();
    rig.worker.ask("PUT", "/connectors/Source-a/resume", "");
    rig.await_text("Source-a", "status", "the copy a.t was recreated");
    rig.reset("Source-a");
    assert_eq!(read_topic(rig.node.servers(), "a.t", 5).await.concat(), "01234");
}

#[tokio::test]
async fn a_sink_offset_of_an_earlier_release_passes_an_expired_marker() {
    let (rig, partition) = (Rig::start().await, TopicPartition::new("t", 0));
    let mut producer = Producer::builder(rig.node.servers()).transactional("p").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("t").value("x")).await.unwrap().await.unwrap();
    transaction.commit().await.unwrap();
    rig.produce(2).await;
    rig.admin
        .alter_consumer_group_offsets("connect-out", &[(partition.clone(), 1.into())].into())
        .await
        .unwrap();
    rig.admin.delete_records(&[(partition, 2.into())].into()).await.unwrap();
    rig.put(
        "out",
        json!({"connector.class": "FileStreamSink", "topics": "t", "file": rig.folder.path().join("out")}),
    );
    rig.await_text("out", "offsets", r#""kafka_offset":4"#);
}

#[tokio::test]
async fn a_mirror_stays_stopped_at_a_truncated_copy() {
    testkit::long_test!(Connect);
    let rig = Rig::start().await;
    rig.produce(5).await;
    rig.mirror("Source", "a");
    rig.await_text("Source-a", "offsets", r#"{"offset":4}"#);
    rig.stop("Source-a");
    // A broker cannot be asked to truncate, so an offset sync claims that the copy had seven records.
    let id =
        async |topic| connect::TopicIdentity::fetch(rig.admin.cluster(), topic).await.unwrap().to_string();
    let runs = json!([id("t").await, id("a.t").await, [[0, 2, 5]]]).to_string();
    let mut sync = Record::new("mm2-offset-syncs.a.internal").key("\0\u{1}t\0\0\0\0").value(vec![0_u8; 16]);
    sync.headers.push(client::RecordHeader { key: "ottla.runs".into(), value: Some(runs.into()) });
    let producer = Producer::builder(rig.node.servers()).build().await.unwrap();
    producer.send(sync).await.unwrap().await.unwrap();
    rig.produce(5).await;
    for _ in 0..2 {
        rig.worker.ask("PUT", "/connectors/Source-a/resume", "");
        rig.await_text("Source-a", "status", "the copy a.t-0 was truncated");
        rig.stop("Source-a");
    }
    rig.reset("Source-a");
    assert_eq!(read_topic(rig.node.servers(), "a.t", 20).await.concat(), "01234".repeat(4));
}

#[tokio::test]
async fn a_sink_stops_at_a_log_that_was_truncated_and_has_grown_again() {
    testkit::long_test!(Connect);
    let mut rig = Rig::start().await;
    let data = rig.node.dir(1);
    let log = data.join("t-0/00000000000000000000.log");
    rig.produce(2).await;
    let kept = std::fs::read(&log).unwrap();
    rig.produce(2).await;
    rig.put(
        "out",
        json!({"connector.class": "FileStreamSink", "topics": "t", "file": rig.folder.path().join("out")}),
    );
    rig.await_text("out", "offsets", r#""kafka_offset":4"#);
    rig.stop("out");
    rig.node.kill(1);
    std::fs::write(&log, kept).unwrap();
    rig.node.start(&[1]);
    rig.produce(3).await;
    rig.worker.ask("PUT", "/connectors/out/resume", "");
    rig.await_text("out", "status", "Truncated partition t-0");
}
