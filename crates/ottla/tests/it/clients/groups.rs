//! Consumer groups, with every group protocol that the cluster supports.

use std::collections::BTreeSet;
use std::time::Duration;

use base::ids::Offset;
use client::{
    Assignor, AutoOffsetReset, Consumer, ConsumerOptions, GroupProtocol, OffsetAndMetadata, Producer, Record,
    TopicPartition,
};
use protocol::api::ApiKey;
use testkit::Deadline;

use super::{topic, unique};
use crate::shared::SharedCluster;

/// Returns the group kinds that the cluster supports: each classic assignor, and `None` for the consumer
/// protocol (KIP-848).
async fn kinds(servers: &str) -> Vec<Option<Assignor>> {
    let (admin, _) = topic(servers, "kinds", 1).await;
    let newer = admin.has(ApiKey::CONSUMER_GROUP_HEARTBEAT).await.unwrap();
    Assignor::ALL.into_iter().map(Some).chain(newer.then_some(None)).collect()
}

fn options(servers: &str, group: &str, kind: Option<Assignor>) -> ConsumerOptions {
    let mut options = Consumer::builder(servers).group_id(group).auto_offset_reset(AutoOffsetReset::Earliest);
    match kind {
        Some(assignor) => {
            // A member learns of a rebalance at its next heartbeat.
            options.set("heartbeat.interval.ms", "200").unwrap();
            options.group_protocol(GroupProtocol::Classic).assignors([assignor])
        }
        None => options.group_protocol(GroupProtocol::Consumer),
    }
}

async fn produce(servers: &str, topic: &str, numbers: std::ops::Range<i32>) {
    let producer = Producer::builder(servers).build().await.unwrap();
    for n in numbers {
        let record = Record::new(topic).partition(n % 4).value(format!("{n}"));
        producer.send_then(record, |delivered| drop(delivered.unwrap())).await.unwrap();
    }
    producer.close().await.unwrap();
}

/// Polls once, and asserts that no record is a duplicate.
async fn read(consumer: &mut Consumer, seen: &mut BTreeSet<i32>) {
    for record in consumer.poll(Duration::from_millis(50)).await.unwrap() {
        let number = std::str::from_utf8(&record.value.unwrap()).unwrap().parse().unwrap();
        assert!(seen.insert(number), "{number} is duplicated");
    }
}

#[tokio::test]
async fn members_come_and_go_and_every_record_is_read_once() {
    let cluster = SharedCluster::join();
    let servers = cluster.servers.as_str();
    for kind in kinds(servers).await {
        let (_, name) = topic(servers, "shared", 4).await;
        let group = unique("group");
        let mut seen = BTreeSet::new();
        let deadline = Deadline::start();
        let mut first = options(servers, &group, kind).build().await.unwrap();
        first.subscribe([name.as_str()]).unwrap();
        produce(servers, &name, 0..1000).await;
        while seen.len() < 1000 {
            assert!(!deadline.has_passed(), "{kind:?}: only {} records arrived", seen.len());
            read(&mut first, &mut seen).await;
        }
        let mut second = options(servers, &group, kind).build().await.unwrap();
        second.subscribe([name.as_str()]).unwrap();
        while (first.assignment().len(), second.assignment().len()) != (2, 2) {
            assert!(!deadline.has_passed(), "{kind:?}: {:?}", (first.assignment(), second.assignment()));
            read(&mut first, &mut seen).await;
            read(&mut second, &mut seen).await;
        }
        produce(servers, &name, 1000..2000).await;
        while seen.len() < 1500 {
            read(&mut first, &mut seen).await;
        }
        first.close().await.unwrap();
        while seen.len() < 2000 {
            assert!(!deadline.has_passed(), "{kind:?}: only {} records arrived", seen.len());
            read(&mut second, &mut seen).await;
        }
        let partitions: Vec<_> = (0..4).map(|index| TopicPartition::new(name.as_str(), index)).collect();
        second.close().await.unwrap();
        let committed = options(servers, &group, kind).build().await.unwrap().committed(&partitions).await;
        let committed = committed.unwrap().into_values().map(|one| one.unwrap().offset.0);
        assert_eq!(committed.collect::<Vec<_>>(), [500; 4], "{kind:?}");
    }
}

#[tokio::test]
async fn a_static_member_comes_back_to_its_partitions() {
    let cluster = SharedCluster::join();
    let servers = cluster.servers.as_str();
    for kind in kinds(servers).await {
        let (_, name) = topic(servers, "static", 4).await;
        let group = unique("static");
        let mut before = None;
        for _ in 0..3 {
            let mut options = options(servers, &group, kind).group_instance_id("one");
            // A pattern subscription finds a new topic at the next metadata refresh.
            options.client.metadata_max_age = Duration::from_secs(1);
            let mut member = options.build().await.unwrap();
            member.subscribe_pattern(&format!("{name}|no-such-topic")).unwrap();
            while member.assignment().len() < 4 {
                member.poll(Duration::from_millis(50)).await.unwrap();
            }
            let generation = member.group_metadata().unwrap().generation_id;
            assert!(before.replace(generation).is_none_or(|before| before == generation), "{kind:?}");
            let note = OffsetAndMetadata::new(Offset(0)).metadata("noted");
            let partition = TopicPartition::new(name.as_str(), 0);
            member.commit_offsets([(partition.clone(), note.clone())].into()).await.unwrap();
            let committed = member.committed(std::slice::from_ref(&partition)).await.unwrap();
            assert_eq!(committed[&partition].as_ref().map(|one| one.metadata.as_str()), Some("noted"));
            member.close().await.unwrap();
        }
    }
}
