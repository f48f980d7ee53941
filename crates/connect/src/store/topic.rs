//! A log in a compacted topic that all workers of a cluster read.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{Admin, OffsetSpec, Producer, Record, TopicPartition};
use service_runtime::topic_log::{Positions, Reader};

use super::{Entry, Log, Replay};
use crate::config::Properties;
use crate::error::{Error, Result};
use crate::worker::{WorkerConfig, consumer_options, make_topic, producer_options};

/// The settings with which the topic is created if it does not exist.
#[derive(Clone, Debug)]
pub(crate) struct TopicSettings {
    /// The topic's name.
    pub(crate) topic: String,
    /// The topic's partition count.
    pub(crate) partitions: i32,
    /// The topic's replication factor.
    pub(crate) replication_factor: i16,
}

/// Writes to the topic, and replays it from the beginning.
pub(crate) struct TopicLog {
    topic: Arc<str>,
    producer: Producer,
    admin: Admin,
    reader: Reader,
}

impl TopicSettings {
    /// Creates the topic unless it exists.
    pub(crate) async fn create(&self, admin: &Admin) -> Result<()> {
        let compact = [("cleanup.policy".to_owned(), "compact".to_owned())];
        make_topic(admin, &self.topic, self.partitions, self.replication_factor, &compact).await
    }
}

impl TopicLog {
    /// Opens the topic and replays it to its end. The log runs on the current runtime.
    ///
    /// # Errors
    /// The topic cannot be created or read.
    pub(crate) async fn open(
        worker: &WorkerConfig,
        settings: &TopicSettings,
        replay: Replay,
    ) -> Result<Self> {
        let log = Self::start(worker, settings, replay).await?;
        log.catch_up().await?;
        Ok(log)
    }

    /// Opens the topic and replays it in the background.
    pub(crate) async fn start(
        worker: &WorkerConfig,
        settings: &TopicSettings,
        replay: Replay,
    ) -> Result<Self> {
        let (none, worker) = (Properties::new(), &worker.for_itself()?);
        let mut producer = producer_options(worker, &none, "connect-store")?;
        producer.linger = Duration::ZERO;
        let producer = producer.build().await?;
        let admin = Admin::of(producer.cluster().clone());
        settings.create(&admin).await?;

        let options = consumer_options(worker, &none, "", "connect-store")?;
        let reader =
            Reader::start(options, &settings.topic, Box::new(move |_, key, value| replay(key, value)))
                .await?;
        let topic = settings.topic.as_str().into();
        Ok(Self { topic, producer, admin, reader })
    }

    async fn wait_for(&self, ends: Positions) -> Result<()> {
        self.reader
            .wait_for(&ends)
            .await
            .map_err(|_| Error::fatal(format!("the reader of the topic {} has stopped", self.topic)))
    }
}

#[async_trait]
impl Log for TopicLog {
    async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        let mut deliveries = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            let record = Record { key: Some(key), value, ..Record::new(self.topic.clone()) };
            deliveries.push(self.producer.send(record).await?);
        }

        let mut ends = Positions::new();
        for delivery in deliveries {
            let metadata = delivery.await?;
            ends.insert(metadata.partition, metadata.offset.0 + 1);
        }
        self.wait_for(ends).await
    }

    async fn catch_up(&self) -> Result<()> {
        let cluster = self.producer.cluster();
        let deadline = tokio::time::Instant::now() + cluster.options().api_timeout;
        let found = cluster.topic(&self.topic, false, deadline).await?;
        let latest = found.partitions.iter().map(|row| {
            (TopicPartition { topic: self.topic.clone(), partition: row.index }, OffsetSpec::Latest)
        });
        let latest: Vec<_> = latest.collect();

        let listed = self.admin.list_offsets(&latest).await;
        let mut ends = Positions::new();
        for (partition, listed) in listed? {
            ends.insert(partition, listed?.offset.0);
        }
        self.wait_for(ends).await
    }

    fn topic(&self) -> Option<&Arc<str>> {
        Some(&self.topic)
    }
}
