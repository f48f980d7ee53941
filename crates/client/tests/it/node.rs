//! Topics and records on a real node.

use std::time::Duration;

use client::admin::{NewTopic, TopicName};
use client::{Admin, ClientOptions, Consumer, Producer, Record};
use testkit::{Cluster, eventually_async};

pub(crate) struct Node(Cluster);

impl Node {
    /// Returns `None` if the binary is not built.
    pub(crate) fn start() -> Option<Self> {
        let properties = "auto.create.topics.enable=false\n\
                          group.consumer.min.heartbeat.interval.ms=100\n\
                          group.consumer.heartbeat.interval.ms=100\n\
                          group.share.min.heartbeat.interval.ms=100\ngroup.share.heartbeat.interval.ms=100\n\
                          share.coordinator.state.topic.replication.factor=1\n\
                          share.coordinator.state.topic.min.isr=1\n\
                          share.coordinator.state.topic.num.partitions=1";
        testkit::ottla_binary()?;
        Some(Self(Cluster::combined(1).with(properties).started()))
    }

    pub(crate) fn address(&self) -> &str {
        self.0.servers()
    }

    pub(crate) async fn admin(&self) -> Admin {
        Admin::connect(ClientOptions::new(self.address())).await.unwrap()
    }

    pub(crate) async fn create(&self, topic: NewTopic) {
        self.admin().await.create_topics(&[topic], false).await.unwrap().remove(0).unwrap();
    }

    pub(crate) async fn delete(&self, topic: &str) {
        self.admin().await.delete_topics(&[TopicName::Name(topic.into())]).await.unwrap().remove(0).unwrap();
    }

    /// Creates a topic with `values`, spread evenly over its partitions.
    pub(crate) async fn create_with(&self, topic: &str, partitions: i32, values: &[String]) {
        self.create(NewTopic::new(topic).partitions(partitions)).await;
        let producer = Producer::builder(self.address()).build().await.unwrap();
        for (value, index) in values.iter().zip((0..partitions).cycle()) {
            producer.send(Record::new(topic).partition(index).value(value.clone())).await.unwrap();
        }
        producer.close().await.unwrap();
    }

    /// Replaces a topic while all tasks of the calling thread's runtime are suspended.
    pub(crate) fn recreate(&self, topic: &str, partitions: i32, values: &[String]) {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    self.delete(topic).await;
                    self.create_with(topic, partitions, values).await;
                });
            });
        });
    }
}

/// Returns `count` values in sorted order.
pub(crate) fn values(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{prefix} {n:03}")).collect()
}

/// Polls until there are `count` records, and returns their values, sorted.
pub(crate) async fn read(consumer: &mut Consumer, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    let poll = async || {
        let records = consumer.poll(Duration::from_millis(100)).await.unwrap();
        values.extend(
            records.into_iter().map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()),
        );
        values.len()
    };
    eventually_async("all records are read", poll, |read| *read >= count).await;
    values.sort();
    values
}
