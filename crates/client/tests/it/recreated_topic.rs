//! Clients of a topic that is deleted and created again.

use std::collections::HashMap;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use client::{
    AutoOffsetReset, Consumer, Error, GroupProtocol, OffsetAndMetadata, Producer, Record, ShareConsumer,
    TopicPartition,
};
use testkit::eventually_async;

use crate::changing_cluster::ChangingCluster;
use crate::logs;
use crate::node::{Node, read, values};

const POLL: Duration = Duration::from_millis(100);

/// Returns a consumer that has read the old topic's 100 records in four partitions.
async fn consumer_at_end(node: &Node, topic: &str, reset: AutoOffsetReset) -> Consumer {
    node.create_with(topic, 4, &values("old", 100)).await;
    let mut consumer = Consumer::builder(node.address()).auto_offset_reset(reset).build().await.unwrap();
    consumer.assign((0..4).map(|index| TopicPartition::new(topic, index))).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    assert_eq!(read(&mut consumer, 100).await, values("old", 100));
    consumer
}

async fn committed_total(consumer: &Consumer, topic: &str, partitions: i32) -> i64 {
    let partitions: Vec<_> = (0..partitions).map(|index| TopicPartition::new(topic, index)).collect();
    consumer.committed(&partitions).await.unwrap().into_values().flatten().map(|next| next.offset.0).sum()
}

#[tokio::test]
async fn an_assigned_consumer_reads_the_whole_new_topic() {
    let Some(node) = Node::start() else { return };
    let hour = AutoOffsetReset::ByDuration(Duration::from_secs(3600));
    for (topic, reset, count) in [
        ("earliest", AutoOffsetReset::Earliest, 200),
        ("latest", AutoOffsetReset::Latest, 200),
        ("shorter", AutoOffsetReset::Latest, 40),
        ("by-duration", hour, 200),
    ] {
        logs::capture();
        let mut consumer = consumer_at_end(&node, topic, reset).await;
        node.recreate(topic, 4, &values("new", count));
        assert_eq!(read(&mut consumer, count).await, values("new", count), "{topic}");
        assert_eq!(logs::lines_with("was re-created").len(), 1, "{topic}");
    }
}

#[tokio::test]
async fn without_a_reset_policy_poll_fails_until_a_seek() {
    let Some(node) = Node::start() else { return };
    let mut consumer = consumer_at_end(&node, "t", AutoOffsetReset::None).await;
    node.recreate("t", 4, &values("new", 200));
    for _ in 0..2 {
        let error = consumer.poll(testkit::timeout()).await.map(|records| records.len()).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::OFFSET_OUT_OF_RANGE));
        assert!(error.to_string().starts_with("Topic t was deleted and created again"), "{error}");
    }
    assert_eq!(consumer.consumed(), HashMap::new());
    consumer.seek_to_beginning(&[]).unwrap();
    assert_eq!(read(&mut consumer, 200).await, values("new", 200));
}

#[tokio::test]
async fn a_group_member_reads_the_whole_new_topic_and_commits_no_old_position() {
    let Some(node) = Node::start() else { return };
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        for partitions in [4, 2, 6] {
            let topic = &format!("{protocol:?}-{partitions}");
            node.create_with(topic, 4, &values("old", 100)).await;
            let mut options = Consumer::builder(node.address()).group_id(topic).group_protocol(protocol);
            options.fetch_max_wait = POLL;
            options.group.heartbeat_interval = (protocol == GroupProtocol::Classic).then_some(POLL);
            let mut consumer = options.build().await.unwrap();
            consumer.subscribe([topic.as_str()]).unwrap();
            let positions = async || consumer.poll(POLL).await.map(|_| consumer.consumed().len());
            eventually_async("the member is at the end", positions, |count| *count == Ok(4)).await.unwrap();
            let old_positions = consumer.consumed();

            node.recreate(topic, partitions, &values("new", 200));
            let error = consumer.commit_offsets(old_positions.clone()).await.unwrap_err();
            assert!(
                error.to_string().ends_with("its topic was deleted and created again."),
                "{topic}: {error}"
            );
            consumer.commit_offsets(old_positions).await.unwrap_err();
            assert_eq!(committed_total(&consumer, topic, partitions).await, 0, "{topic}");
            assert_eq!(read(&mut consumer, 200).await, values("new", 200), "{topic}");
            let commit = async || {
                assert_eq!(consumer.poll(POLL).await.unwrap(), []);
                let _ = consumer.commit().await;
                committed_total(&consumer, topic, partitions).await
            };
            eventually_async("the new positions are committed", commit, |total| *total == 200).await;
            consumer.close().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_transactional_processor_commits_no_old_position() {
    let Some(node) = Node::start() else { return };
    node.create_with("in", 1, &values("old", 100)).await;
    node.create_with("out", 1, &[]).await;
    let options = Consumer::builder(node.address()).group_id("g").auto_commit(false).max_poll_records(1);
    let mut consumer = options.auto_offset_reset(AutoOffsetReset::Earliest).build().await.unwrap();
    consumer.assign([TopicPartition::new("in", 0)]).unwrap();
    let mut producer = Producer::builder(node.address()).transactional("p").await.unwrap();
    let transform = |_: &_| {
        node.recreate("in", 1, &values("new", 200));
        vec![Record::new("out").value("x")]
    };
    assert_eq!(producer.process(&mut consumer, testkit::timeout(), transform).await, Ok(1));
    assert_eq!(committed_total(&consumer, "in", 1).await, 0);
    assert_eq!(read(&mut consumer, 1).await, values("new", 1));
}

#[tokio::test]
async fn a_producer_and_a_share_consumer_continue_in_a_smaller_topic() {
    let Some(node) = Node::start() else { return };
    node.create_with("t", 8, &[]).await;
    let producer = Producer::builder(node.address()).build().await.unwrap();
    let mut consumer = ShareConsumer::builder(node.address(), "g").build().await.unwrap();
    consumer.subscribe(["t"]).unwrap();
    for value in ["old", "new"] {
        let round_trip = async || {
            let delivery = producer.send(Record::new("t").value(value)).await.unwrap();
            assert!(value == "old" || delivery.partition().partition.0 == 0, "{}", delivery.partition());
            delivery.await.unwrap();
            consumer.poll(POLL).await.unwrap().iter().any(|record| record.value == Some(value.into()))
        };
        eventually_async("a record is delivered", round_trip, |is_delivered| *is_delivered).await;
        node.recreate("t", 1, &[]);
        producer.cluster().refresh().await.unwrap();
    }
}

/// Returns a consumer of `t-0` that has read 100 records.
async fn scripted_consumer(cluster: &ChangingCluster) -> Consumer {
    cluster.recreate(100, &values("old", 100));
    let options = Consumer::builder(&cluster.address()).group_id("g").auto_commit(false);
    let mut consumer = options.build().await.unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    assert_eq!(read(&mut consumer, 100).await, values("old", 100));
    consumer
}

#[tokio::test]
async fn fetch_versions_without_topic_ids_skip_nothing() {
    let cluster = ChangingCluster::start().await;
    cluster.state().has_old_versions = true;
    let mut consumer = scripted_consumer(&cluster).await;
    cluster.recreate(200, &values("new", 200));
    assert_eq!(read(&mut consumer, 1).await, values("new", 200));
}

#[tokio::test]
async fn a_paused_consumer_commits_no_old_position_in_any_version() {
    for has_old_versions in [false, true] {
        let cluster = ChangingCluster::start().await;
        cluster.state().has_old_versions = has_old_versions;
        let mut consumer = scripted_consumer(&cluster).await;
        consumer.pause(&consumer.assignment()).unwrap();
        cluster.recreate(200, &values("new", 200));
        assert!(matches!(consumer.commit().await, Err(Error::Invalid(_))));
        assert_eq!(cluster.state().committed, [0; 0]);
        consumer.resume(&consumer.assignment()).unwrap();
        read(&mut consumer, 200).await;
        let offsets = [(TopicPartition::new("t", 0), OffsetAndMetadata::new(Offset(150)))];
        consumer.commit_offsets(offsets.into()).await.unwrap();
        assert_eq!(cluster.state().committed, [150]);
    }
}

#[tokio::test]
async fn a_deleted_topics_id_from_a_lagging_broker_loses_no_position() {
    let cluster = ChangingCluster::start().await;
    let mut consumer = scripted_consumer(&cluster).await;
    for (id, values, position) in [(50, Vec::new(), 0), (100, values("old", 101), 100)] {
        cluster.recreate(id, &values);
        consumer.cluster().refresh().await.unwrap();
        assert_eq!(consumer.position(&TopicPartition::new("t", 0)).await, Ok(Offset(position)));
    }
    assert_eq!(read(&mut consumer, 1).await, ["old 100"]);
}

#[tokio::test]
async fn a_seek_in_a_newly_assigned_topic_outlasts_outdated_metadata() {
    let cluster = ChangingCluster::start().await;
    let mut consumer = scripted_consumer(&cluster).await;
    consumer.assign([]).unwrap();
    cluster.recreate(200, &values("new", 200));
    let partition = TopicPartition::new("t", 0);
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, Offset(199)).unwrap();
    assert_eq!(read(&mut consumer, 1).await, ["new 199"]);
}

#[tokio::test]
async fn latest_skips_no_record_of_an_added_partition() {
    let Some(node) = Node::start() else { return };
    node.create_with("t", 1, &values("old", 10)).await;
    let mut options = Consumer::builder(node.address()).group_id("g");
    assert!(options.set("metadata.max.age.ms", "2000").unwrap());
    let mut consumer = options.build().await.unwrap();
    consumer.subscribe(["t"]).unwrap();
    while consumer.assignment().is_empty() {
        assert!(consumer.poll(POLL).await.unwrap().is_empty());
    }
    assert_eq!(consumer.position(&TopicPartition::new("t", 0)).await.unwrap(), Offset(10));
    node.admin().await.create_partitions("t", 2, &[]).await.unwrap();
    let producer = Producer::builder(node.address()).build().await.unwrap();
    producer.send(Record::new("t").partition(1).value("new")).await.unwrap().await.unwrap();
    assert_eq!(read(&mut consumer, 1).await, ["new"]);
}
