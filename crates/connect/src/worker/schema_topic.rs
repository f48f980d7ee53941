//! The compacted topic with the schemas that headers refer to. A record's value is a schema as `JsonConverter` writes it, and its key is
//! the hash of that value. The topic also has the [descriptions of captured tables](formats::captured::TableDescription).
//!
//! Each cluster writes a topic of its own name, so that mirrored and restored ones fit beside it. Readers use all of them.
//!
//! Invariant: a schema is found by the hash of its content, so no topic can substitute another one.

use std::collections::HashMap;
use std::time::Duration;

use base::ids::Offset;
use base::internal_topics::{CONNECT_SCHEMAS_PREFIX, connect_schemas_topic};
use bytes::Bytes;
use client::{Admin, AutoOffsetReset, Cluster, Consumer, IsolationLevel, Producer, Record, TopicPartition};
use formats::captured::SCHEMA_TOPIC_CONFIGS;
use tokio::time::Instant;

use super::config::WorkerConfig;
use super::{client_configs, topic_creation};
use crate::config::Properties;
use crate::converter::json;
use crate::converter::schema_header::SchemaHash;
use crate::data::SchemaRef;
use crate::error::{Error, Result};

const CLIENT_ID: &str = "connect-schemas";
/// How long a reader waits for a missing schema, because a mirror may copy a record before its schema.
const MIRROR_DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const READ_TIMEOUT: Duration = Duration::from_secs(60);

async fn cluster_id(cluster: &Cluster) -> Result<String> {
    cluster.refresh().await?;
    Ok(cluster.metadata().cluster_id.clone().unwrap_or_default())
}

/// The settings with which a task reaches the schemas of its records.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) worker: WorkerConfig,
    pub(super) connector: Properties,
    /// The cluster of the task's own client.
    pub(super) cluster: Cluster,
}

impl Access {
    /// Returns the settings with which to use the schema topic. In the worker's own cluster, that topic is used with
    /// the worker's login, as the worker's other topics are.
    async fn resolve(&self) -> Result<Self> {
        let worker = self.worker.for_itself()?;
        let admin = client_configs::admin(&worker, &Properties::new())?.admin().await?;
        if cluster_id(admin.cluster()).await? != cluster_id(&self.cluster).await? {
            return Ok(self.clone());
        }
        Ok(Self { worker, connector: Properties::new(), cluster: self.cluster.clone() })
    }
}

pub(super) struct SchemaWriter {
    producer: Producer,
    topic: String,
}

impl SchemaWriter {
    /// Creates the topic unless it exists.
    pub(super) async fn open(access: &Access) -> Result<Self> {
        let Access { worker, connector, cluster } = access.resolve().await?;
        let mut options = client_configs::producer(&worker, &connector, CLIENT_ID)?;
        options.linger = Duration::ZERO;
        options.set("acks", "all")?;
        let producer = options.build().await?;
        let topic = connect_schemas_topic(crc_fast::crc32_iscsi(cluster_id(&cluster).await?.as_bytes()));
        let configs = SCHEMA_TOPIC_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        topic_creation::make(&Admin::of(producer.cluster().clone()), &topic, 1, -1, &configs).await?;
        Ok(Self { producer, topic })
    }

    /// Writes a record, and returns once it is committed.
    pub(super) async fn write(&self, key: String, json: Vec<u8>) -> Result<()> {
        let record = Record::new(self.topic.as_str()).key(key).value(json);
        let written = async { self.producer.send(record).await?.await }.await;
        written
            .map(drop)
            .map_err(|error| Error::from(error).within(format!("cannot write to {}", self.topic)))
    }
}

/// Looks schemas up by their hashes. The schema topics are read only when a hash is unknown.
pub(super) struct SchemaReader {
    access: Access,
    parsed: HashMap<SchemaHash, SchemaRef>,
    stored: HashMap<SchemaHash, Bytes>,
    positions: HashMap<TopicPartition, Offset>,
}

impl SchemaReader {
    pub(super) fn new(access: Access) -> Self {
        Self { access, parsed: HashMap::new(), stored: HashMap::new(), positions: HashMap::new() }
    }

    /// Returns the schema with this hash. A missing schema is a fatal error: the record is not at fault, and a restart
    /// may find the schema.
    pub(super) async fn get(&mut self, hash: SchemaHash) -> Result<SchemaRef> {
        if let Some(schema) = self.parsed.get(&hash) {
            return Ok(schema.clone());
        }
        if !self.stored.contains_key(&hash) {
            Box::pin(self.fetch(hash)).await.map_err(|error| {
                Error::fatal(format!(
                    "its schema {hash} is missing: {error}. Copy the topic {CONNECT_SCHEMAS_PREFIX}_* from the record's cluster. To read \
                     without types, set key.converter and value.converter to JsonConverter with schemas.enable=false"
                ))
            })?;
        }
        let schema = json::read_schema(&String::from_utf8_lossy(&self.stored[&hash]))?;
        self.parsed.insert(hash, schema.clone());
        Ok(schema)
    }

    async fn fetch(&mut self, hash: SchemaHash) -> Result<()> {
        let Access { worker, connector, .. } = self.access.resolve().await?;
        let mut options = client_configs::consumer(&worker, &connector, "", CLIENT_ID)?;
        options.group.group_id = None;
        options.auto_offset_reset = AutoOffsetReset::Earliest;
        options.isolation_level = IsolationLevel::ReadUncommitted;
        let mut consumer = options.build().await?;

        let deadline = Instant::now() + MIRROR_DELAY_MAX;
        loop {
            let mut cause = Error::fatal("no topic that the worker may read has it");
            let topics = Admin::of(consumer.cluster().clone()).list_topics(true).await?;
            for topic in topics.iter().filter(|topic| topic.contains(CONNECT_SCHEMAS_PREFIX)) {
                if let Err(error) = self.read_to_end(&mut consumer, topic).await {
                    cause = error.within(format!("cannot read {topic}"));
                }
                if self.stored.contains_key(&hash) {
                    return Ok(());
                }
            }

            if Instant::now() >= deadline {
                return Err(cause);
            }
            // The next attempt reads from the start, because a topic may have been recreated.
            self.positions.clear();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_to_end(&mut self, consumer: &mut Consumer, topic: &str) -> Result<()> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let partitions = consumer.partitions_of(topic).await?;
        for (partition, end) in consumer.end_offsets(&partitions).await? {
            consumer.assign([partition.clone()])?;
            consumer.seek(&partition, self.positions.get(&partition).copied().unwrap_or(Offset(0)))?;
            while consumer.position(&partition).await? < end {
                if Instant::now() >= deadline {
                    return Err(Error::retriable("the read has timed out"));
                }
                for value in consumer.poll(POLL_INTERVAL).await?.into_iter().filter_map(|record| record.value)
                {
                    // The value is copied, because a slice would keep the whole fetch response in memory.
                    self.stored
                        .entry(SchemaHash::of(&value))
                        .or_insert_with(|| Bytes::copy_from_slice(&value));
                }
            }
            self.positions.insert(partition, end);
        }
        Ok(())
    }
}
