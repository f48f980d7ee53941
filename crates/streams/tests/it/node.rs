//! Topics and records on real nodes.

use std::time::Duration;

use client::admin::NewTopic;
use client::{Admin, AutoOffsetReset, ClientOptions, Consumer, IsolationLevel, Producer, Record};
use testkit::{Cluster, eventually_async};

/// A cluster; mostly one node.
pub(crate) struct Node {
    cluster: Cluster,
    size: i32,
    /// How many were killed so far.
    crashes: i32,
}

impl Node {
    /// Starts one node. Returns `None` and prints a notice if the binary is missing.
    pub(crate) fn start() -> Option<Self> {
        Self::cluster(1)
    }

    /// Starts `count` nodes, each both broker and controller.
    pub(crate) fn cluster(count: usize) -> Option<Self> {
        testkit::ottla_binary()?;
        let size = count as i32;
        Some(Self { cluster: Cluster::combined(size).started(), size, crashes: 0 })
    }

    pub(crate) fn address(&self) -> String {
        self.cluster.servers().to_owned()
    }

    /// Sends SIGKILL to the next node in turn, and restarts it with the same data.
    pub(crate) fn crash(&mut self) {
        let id = 1 + self.crashes % self.size;
        self.crashes += 1;
        self.cluster.kill(id);
        self.cluster.start(&[id]);
    }

    pub(crate) async fn create(&self, topics: &[(&str, i32)]) {
        let admin = Admin::connect(ClientOptions::new(&self.address())).await.unwrap();
        let topics: Vec<_> =
            topics.iter().map(|(name, count)| NewTopic::new(*name).partitions(*count)).collect();
        for created in admin.create_topics(&topics, false).await.unwrap() {
            created.unwrap();
        }
    }

    pub(crate) async fn write(&self, topic: &str, records: impl IntoIterator<Item = (String, String)>) {
        self.send(records.into_iter().map(|(key, value)| Record::new(topic).key(key).value(value))).await;
    }

    /// Writes records with these timestamps and keys. Each value equals its key.
    pub(crate) async fn write_at(&self, topic: &str, records: &[(i64, &'static str)]) {
        self.send(
            records.iter().map(|(time, key)| Record::new(topic).key(*key).value(*key).timestamp(*time)),
        )
        .await;
    }

    pub(crate) async fn send(&self, records: impl Iterator<Item = Record>) {
        let producer = Producer::builder(&self.address()).build().await.unwrap();
        let mut sent = Vec::new();
        for record in records {
            sent.push(producer.send(record).await.unwrap());
        }
        producer.flush().await;
        for delivery in sent {
            delivery.await.unwrap();
        }
    }

    /// All committed records of a topic.
    pub(crate) async fn read(&self, topic: &str) -> Vec<client::ConsumerRecord> {
        let mut reader = self.reader(topic).await;
        let mut records = Vec::new();
        for (partition, end) in reader.end_offsets(&reader.assignment()).await.unwrap() {
            while reader.position(&partition).await.unwrap() < end {
                records.extend(reader.poll(Duration::from_millis(20)).await.unwrap());
            }
        }
        records
    }

    /// The committed values of a topic, once `last` is among them.
    pub(crate) async fn values_until(&self, topic: &str, last: &str) -> Vec<String> {
        let text = |record: client::ConsumerRecord| {
            String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()
        };
        let values = async || self.read(topic).await.into_iter().map(text).collect::<Vec<_>>();
        eventually_async(&format!("{topic} has {last}"), values, |values| {
            values.iter().any(|value| value == last)
        })
        .await
    }

    pub(crate) async fn records_of(&self, topic: &str) -> usize {
        let reader = self.reader(topic).await;
        let ends = reader.end_offsets(&reader.assignment()).await.unwrap();
        ends.values().map(|end| end.0 as usize).sum()
    }

    /// Returns a `read_committed` consumer at the start of the topic.
    pub(crate) async fn reader(&self, topic: &str) -> Consumer {
        let options = Consumer::builder(&self.address()).auto_offset_reset(AutoOffsetReset::Earliest);
        let mut consumer = options.isolation_level(IsolationLevel::ReadCommitted).build().await.unwrap();
        let partitions = consumer.partitions_of(topic).await.unwrap();
        consumer.assign(partitions).unwrap();
        consumer
    }
}
