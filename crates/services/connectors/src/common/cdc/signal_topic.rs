//! Reads [signals](super::signal) from a Kafka topic.
//!
//! Invariant: a signal's offset is stored only after the rows of its snapshot are delivered.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, Offset, Secured, TopicPartition};
use connect::config::{ConfigKey, Type};
use connect::{Config, OffsetMap, Result, SourceTaskContext, TopicIdentity};
use serde_json::Value as Json;

use super::config::key;
use super::offsets::{SERVER, SIGNAL_TOPIC};
use super::signal::Request;
use crate::common::client_options;

pub(crate) const KEYS: &[ConfigKey] = &[
    key("signal.enabled.channels", Type::List, "With kafka, signals are also read from a topic.")
        .default("source"),
    key("signal.kafka.topic", Type::String, "That topic; by default PREFIX-signal.").null(),
    key("signal.kafka.bootstrap.servers", Type::String, "The cluster that has it.").default(""),
    key("signal.consumer.*", Type::Password, "Settings of its consumer, such as a login.").null(),
];

const TOPIC_ID: &str = "ottla.topic.id";
/// How often the topic and its partitions are looked up.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct SignalTopic {
    name: String,
    /// The key of this connector's signals.
    prefix: String,
    consumer: Secured<ConsumerOptions>,
}

impl SignalTopic {
    pub(crate) fn of(config: &Config, prefix: &str) -> Result<Option<Self>> {
        let channels = config.list("signal.enabled.channels");
        let servers = config.string("signal.kafka.bootstrap.servers");
        for other in channels.iter().filter(|channel| !["source", "kafka"].contains(&channel.as_str())) {
            tracing::warn!("the signal channel {other} is not supported, and is not read");
        }

        let name = config.optional("signal.kafka.topic");
        let is_enabled = channels.iter().any(|channel| channel == "kafka");
        if !is_enabled || servers.is_empty() {
            if is_enabled || name.is_some() || !servers.is_empty() {
                tracing::warn!(
                    "no signal topic is read: that needs signal.kafka.bootstrap.servers, and kafka in signal.enabled.channels"
                );
            }
            return Ok(None);
        }

        let mut consumer =
            Secured::from(Consumer::builder(servers).auto_offset_reset(AutoOffsetReset::Earliest));
        client_options::apply(config, &["signal.consumer."], |name, value| consumer.set(name, value))?;
        consumer.set("max.poll.records", "1")?;
        Ok(Some(Self {
            name: name.map_or_else(|| format!("{prefix}-signal"), str::to_owned),
            prefix: prefix.to_owned(),
            consumer,
        }))
    }
}

pub(crate) struct SignalReader {
    topic: SignalTopic,
    consumer: Consumer,
    context: SourceTaskContext,
    source_partition: Arc<OffsetMap>,
    /// The topic's id, and the next offset of each partition.
    position: OffsetMap,
    /// Whether `position` has been passed to the worker since it last changed.
    is_reported: bool,
    next_lookup: Instant,
}

impl SignalReader {
    pub(crate) async fn open(
        topic: Option<&SignalTopic>,
        context: &SourceTaskContext,
    ) -> Result<Option<Self>> {
        let Some(topic) = topic.cloned() else { return Ok(None) };
        let fields = [(SERVER, &*topic.prefix), (SIGNAL_TOPIC, &topic.name)];
        let source_partition =
            OffsetMap::from_iter(fields.map(|(name, value)| (name.to_owned(), value.into())));

        Ok(Some(Self {
            consumer: Box::pin(topic.consumer.clone().build()).await?,
            position: context.offset(&source_partition).unwrap_or_default(),
            source_partition: source_partition.into(),
            context: context.clone(),
            is_reported: true,
            next_lookup: Instant::now(),
            topic,
        }))
    }

    /// Returns the next request, without waiting. The caller must have completed the previous request, because this
    /// call stores the position after it.
    pub(crate) async fn next(&mut self) -> Result<Option<Arc<Request>>> {
        if !std::mem::replace(&mut self.is_reported, true) {
            self.context.advance(self.source_partition.clone(), self.position.clone());
        }
        let name = self.topic.name.clone();
        Box::pin(self.read()).await.map_err(|error| error.within(format!("the signal topic {name}")))
    }

    async fn read(&mut self) -> Result<Option<Arc<Request>>> {
        if Instant::now() >= self.next_lookup {
            self.assign().await?;
            self.next_lookup = Instant::now() + LOOKUP_INTERVAL;
        }

        while !self.consumer.assignment().is_empty()
            && Instant::now() < self.next_lookup
            && let Some(record) = self.consumer.poll(Duration::ZERO).await?.pop()
        {
            self.position.insert(record.partition.to_string(), (record.offset.0 + 1).into());
            self.is_reported = false;
            if let Some(request) = self.parse(&record) {
                return Ok(Some(request.into()));
            }
        }
        Ok(None)
    }

    /// Follows the topic as it is created, extended or recreated.
    async fn assign(&mut self) -> Result<()> {
        let Some((identity, partitions)) = self.look_up().await? else {
            return Ok(self.consumer.assign([])?);
        };

        // The stored offsets mean nothing in a topic that was created again.
        if self
            .position
            .get(TOPIC_ID)
            .and_then(Json::as_str)
            .is_some_and(|id| !identity.is_same_log(&id.into()))
        {
            self.position.clear();
            self.consumer.assign([])?;
        }
        self.position.insert(TOPIC_ID.to_owned(), identity.to_string().into());

        if partitions.len() != self.consumer.assignment().len() {
            self.consumer.assign(partitions.clone())?;
            for partition in &partitions {
                if let Some(offset) =
                    self.position.get(&partition.partition.to_string()).and_then(Json::as_i64)
                {
                    self.consumer.seek(partition, Offset(offset))?;
                }
            }
        }
        Ok(())
    }

    async fn look_up(&self) -> Result<Option<(TopicIdentity, Vec<TopicPartition>)>> {
        let (cluster, name) = (self.consumer.cluster(), &self.topic.name);
        cluster.refresh().await?;
        match cluster.topic(name, false, Instant::now().into()).await {
            // A lookup without any waiting time times out if the topic does not exist.
            Err(client::Error::TimedOut(_)) => Ok(None),
            topic => {
                let partitions = topic?
                    .partitions
                    .iter()
                    .map(|partition| TopicPartition::new(&**name, partition.index.0))
                    .collect();
                Ok(TopicIdentity::of(cluster, name).map(|identity| (identity, partitions)))
            }
        }
    }

    fn parse(&self, record: &ConsumerRecord) -> Option<Request> {
        let id = format!("{}-{}@{}", record.topic, record.partition, record.offset);
        if record.key.as_deref() != Some(self.topic.prefix.as_bytes()) {
            tracing::info!(signal = id, "the signal is skipped: its key is not {}", self.topic.prefix);
            return None;
        }

        let signal: Json = serde_json::from_slice(record.value.as_deref()?)
            .inspect_err(|error| {
                tracing::error!(signal = id, "the signal is skipped: it is not JSON: {error}")
            })
            .ok()?;
        Request::new(&id, signal["type"].as_str().unwrap_or_default(), &signal["data"].to_string())
    }
}
