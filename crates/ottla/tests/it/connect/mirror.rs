//! MirrorMaker between two clusters: topics with their partitions and configs, and translated group offsets.

use std::collections::HashMap;
use std::time::Duration;

use client::admin::{NewTopic, ResourceType};
use client::{
    Admin, AutoOffsetReset, ClientOptions, Consumer, OffsetAndMetadata, Producer, Record, TopicPartition,
};
use serde_json::json;
use testkit::{Cluster, Deadline, eventually_async, ottla_path};

use super::Worker;
use crate::first_light::read_topic;

#[tokio::test]
async fn topics_and_groups_go_on_in_another_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let there = Cluster::standalone(&[]).started();
    let here = Cluster::standalone(&[]).started();
    let admin = Admin::connect(ClientOptions::new(there.servers())).await.unwrap();
    let topic = NewTopic::new("orders").partitions(3).config("retention.ms", "123456789");
    admin.create_topics(&[topic], false).await.unwrap().remove(0).unwrap();
    let producer = Producer::builder(there.servers()).build().await.unwrap();
    for number in 0..30 {
        // The first unconsumed record of partition 0 is aborted, and has a later timestamp than all others.
        if number == 12 {
            let mut aborter = Producer::builder(there.servers()).transactional("aborter").await.unwrap();
            let mut transaction = aborter.begin().await.unwrap();
            transaction
                .send(Record::new("orders").partition(0).value("x").timestamp(9000))
                .await
                .unwrap()
                .await
                .unwrap();
            transaction.abort().await.unwrap();
        }
        let record = Record::new("orders")
            .partition(number % 3)
            .value(format!("order {number}"))
            .timestamp(1000 + i64::from(number));
        producer.send(record).await.unwrap().await.unwrap();
    }
    // A group has read four records of the first partition.
    let partition = TopicPartition::new("orders", 0);
    let reader =
        Consumer::builder(there.servers()).group_id("billing").auto_commit(false).build().await.unwrap();
    reader.commit_offsets(HashMap::from([(partition, OffsetAndMetadata::new(4.into()))])).await.unwrap();

    // On partition 1, the group is already further ahead in the target cluster.
    reader
        .commit_offsets(HashMap::from([(TopicPartition::new("orders", 1), OffsetAndMetadata::new(2.into()))]))
        .await
        .unwrap();
    let offsets = folder.path().join("offsets").display().to_string();
    let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";
    let more = [
        ("offset.storage.file.filename", offsets.as_str()),
        ("key.converter", bytes),
        ("value.converter", bytes),
    ];
    let worker = Worker::start(folder.path(), "connect-standalone", here.servers(), &more, &[]);
    let config = |class: &str| {
        json!({
            "connector.class": format!("org.apache.kafka.connect.mirror.{class}"), "tasks.max": "2",
            "source.cluster.alias": "a", "target.cluster.alias": "b", "topics": "orders", "replication.factor": "-1",
            "refresh.topics.interval.seconds": "-1", "source.consumer.isolation.level": "read_committed",
            "source.cluster.bootstrap.servers": there.servers(), "target.cluster.bootstrap.servers": here.servers(),
            "sync.group.offsets.enabled": "true", "sync.group.offsets.interval.seconds": "1"
        })
    };
    for class in ["MirrorSourceConnector", "MirrorCheckpointConnector"] {
        if class == "MirrorCheckpointConnector" {
            read_topic(here.servers(), "a.orders", 30).await;
            // Until the offsets are mapped, checkpoints name the start of the copy.
            read_topic(here.servers(), "mm2-offset-syncs.a.internal", 3).await;
            let local = Consumer::builder(here.servers())
                .group_id("billing")
                .auto_commit(false)
                .build()
                .await
                .unwrap();
            local
                .commit_offsets(HashMap::from([(
                    TopicPartition::new("a.orders", 1),
                    OffsetAndMetadata::new(9.into()),
                )]))
                .await
                .unwrap();
        }
        let (status, body) =
            worker.ask("PUT", &format!("/connectors/{class}/config"), &config(class).to_string());
        assert_eq!(status, 201, "{body}");
    }
    let admin = Admin::connect(ClientOptions::new(here.servers())).await.unwrap();
    let observe = async || (admin.list_topics(false).await.unwrap(), worker.statuses());
    eventually_async("a.orders exists", observe, |(topics, _)| topics.contains(&"a.orders".into())).await;
    let mut copied = read_topic(here.servers(), "a.orders", 30).await;
    copied.sort();
    let mut expect: Vec<_> = (0..30).map(|number| format!("order {number}")).collect();
    expect.sort();
    assert_eq!(copied, expect);
    let described = admin.describe_topics(&["a.orders".into()]).await.unwrap().remove(0).unwrap();
    assert_eq!(described.partitions.len(), 3);
    let configs = admin.describe_config(ResourceType::Topic, "a.orders", false).await.unwrap();
    let retention = configs.iter().find(|entry| entry.name == "retention.ms").unwrap();
    assert_eq!(retention.value.as_deref(), Some("123456789"));

    let copy = TopicPartition::new("a.orders", 0);
    let reader = Consumer::builder(here.servers())
        .group_id("billing")
        .auto_commit(false)
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .build()
        .await
        .unwrap();
    let committed = async || reader.committed(std::slice::from_ref(&copy)).await.unwrap();
    eventually_async("the group's offset is translated", committed, |committed| {
        committed[&copy].as_ref().is_some_and(|committed| committed.offset.0 == 4)
    })
    .await;
    let ahead = reader.committed(&[TopicPartition::new("a.orders", 1)]).await.unwrap();
    assert_eq!(ahead.into_values().flatten().next().unwrap().offset.0, 9);
    // A checkpoint value: the version, the upstream and downstream offsets, and empty metadata.
    let checkpoint = |offset: u8| [&[0; 9][..], &[offset], &[0; 7], &[offset], &[0; 2]].concat();
    let mut checkpoints = read_topic(here.servers(), "a.checkpoints.internal", 2).await;
    checkpoints.sort();
    assert_eq!(
        checkpoints.into_iter().map(String::into_bytes).collect::<Vec<_>>(),
        [checkpoint(2), checkpoint(4)]
    );
}

#[tokio::test]
async fn disabled_mirror_connectors_have_no_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&[]).started();
    let admin = Admin::connect(ClientOptions::new(node.servers())).await.unwrap();
    admin.create_topics(&[NewTopic::new("orders")], false).await.unwrap().remove(0).unwrap();
    let offsets = folder.path().join("offsets").display().to_string();
    let more = [("offset.storage.file.filename", offsets.as_str())];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    for (class, name, on, off) in [
        ("Source", "enabled", "true", "false"),
        ("Heartbeat", "enabled", "true", "false"),
        ("Checkpoint", "enabled", "true", "false"),
        ("Checkpoint", "sync.group.offsets.interval.seconds", "0", "-1"),
    ] {
        for (value, tasks) in [(on, 1), (off, 0)] {
            let config = json!({
                "connector.class": format!("Mirror{class}Connector"), "source.cluster.alias": "a", "topics": "orders",
                "source.cluster.bootstrap.servers": node.servers(), "target.cluster.bootstrap.servers": node.servers(),
                "sync.group.offsets.enabled": "true", "emit.checkpoints.enabled": "false", name: value
            });
            let (status, body) =
                worker.ask("PUT", &format!("/connectors/{class}/config"), &config.to_string());
            assert!(status < 300, "{body}");
            let count = |body: &str| body.matches("\"task\":").count();
            worker.ask_until("GET", &format!("/connectors/{class}/tasks"), "", |body| count(body) == tasks);
        }
    }
}

#[tokio::test]
async fn a_mirror_can_start_at_the_end() {
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&[]).started();
    let producer = Producer::builder(node.servers()).build().await.unwrap();
    producer.send(Record::new("orders").value("old")).await.unwrap().await.unwrap();
    let offsets = folder.path().join("offsets").display().to_string();
    let more = [("offset.storage.file.filename", offsets.as_str())];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    let config = json!({
        "connector.class": "MirrorSourceConnector", "source.cluster.alias": "a", "topics": "orders", "value.converter": "ByteArrayConverter",
        "source.cluster.bootstrap.servers": node.servers(), "target.cluster.bootstrap.servers": node.servers(),
        "source.consumer.auto.offset.reset": "latest"
    });
    assert_eq!(worker.ask("PUT", "/connectors/copy/config", &config.to_string()).0, 201);
    let admin = Admin::connect(ClientOptions::new(node.servers())).await.unwrap();
    let copies = async {
        let topics = async || admin.list_topics(false).await.unwrap();
        eventually_async("a.orders exists", topics, |it| it.contains(&"a.orders".into())).await;
        read_topic(node.servers(), "a.orders", 1).await
    };
    let write = async {
        let deadline = Deadline::start();
        while !deadline.has_passed() {
            producer.send(Record::new("orders").value("new")).await.unwrap().await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        copies = copies => assert!(copies.iter().all(|copy| copy == "new"), "{copies:?}"),
        () = write => panic!("nothing is copied"),
    }
}

#[test]
fn an_unknown_replication_policy_is_rejected() {
    let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    let config = json!({
        "name": "copy", "connector.class": "MirrorSourceConnector", "replication.policy.class": "com.example.KeepNames",
        "source.cluster.alias": "a", "source.cluster.bootstrap.servers": "127.0.0.1:1", "target.cluster.bootstrap.servers": "127.0.0.1:2"
    });
    std::fs::write(&file, config.to_string()).unwrap();
    let mut validate = std::process::Command::new(ottla_path());
    let output = validate.args(["connect", "validate"]).arg(file.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success() && printed.contains("com.example.KeepNames"), "{printed}");
}
