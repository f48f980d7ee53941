//! What a backup and a restore need of a cluster and of the clock. The simulator has an implementation of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use base::ids::NodeId;
use client::admin::{ConfigChange, ConfigEntry, NewTopic, OffsetSpec, ResourceType, TopicDescription};
use client::{ConsumerRecord, Offset, Producer, Record, TopicPartition};
use cluster_access::reader::{Reader, Span};
use cluster_access::{Error, ErrorKind, Result, Session, time};
use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;

use crate::ReplicaStatus;

/// The size limit of a decompressed batch, and of a record as JSON. The backup runs in the broker's process, and holds
/// a few copies of each record in memory.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The response to a request, after retries.
pub type Reply<'a, T> = BoxFuture<'a, Result<T>>;

/// The topics of a cluster, as a backup and a restore use them.
pub trait ClusterApi: Sync {
    /// Returns the time in milliseconds since 1970.
    fn now_ms(&self) -> i64;

    /// Waits for some milliseconds.
    fn sleep_ms(&self, ms: i64) -> BoxFuture<'_, ()>;

    /// Returns the cluster id and the live brokers.
    fn brokers(&self) -> Reply<'_, (String, BTreeSet<NodeId>)>;

    /// Describes all topics, the internal ones too, in the order of their names.
    fn topics(&self) -> Reply<'_, Vec<TopicDescription>>;

    /// Returns all configs of each topic.
    fn topic_configs<'a>(&'a self, names: &'a [&'a str]) -> Reply<'a, Vec<Vec<ConfigEntry>>>;

    /// Creates a topic. If it exists, the error's kind is `Conflict`.
    fn create_topic(&self, topic: NewTopic) -> Reply<'_, ()>;

    /// Changes a topic's configs.
    fn alter_topic<'a>(&'a self, name: &'a str, changes: &'a [(String, ConfigChange)]) -> Reply<'a, ()>;

    /// Lists the earliest, the latest or the latest tiered offsets; the last is -1 without an uploaded record. Leaves
    /// out the partitions that are unavailable.
    fn offsets<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        spec: OffsetSpec,
    ) -> Reply<'a, BTreeMap<TopicPartition, i64>>;

    /// Deletes the records below an offset, and returns the new log start offset.
    fn delete_records(&self, partition: TopicPartition, offset: i64) -> Reply<'_, i64>;

    /// Returns the rows of [`status`](super::status) for these tiered topics.
    fn tier_states<'a>(&'a self, topics: &'a [TopicDescription]) -> Reply<'a, Vec<ReplicaStatus>>;

    /// Returns the topics that have a replica larger than `max_bytes`.
    fn topics_larger_than(&self, max_bytes: i64) -> Reply<'_, BTreeSet<Arc<str>>>;

    /// Reads about `max_bytes` of the committed records at `offsets`, up to the last stable offset. Also returns the
    /// offset at which to continue; it is the start of `offsets` only if a transaction is open there.
    fn read(
        &self,
        partition: TopicPartition,
        offsets: Range<i64>,
        max_bytes: usize,
    ) -> Reply<'_, (Vec<ConsumerRecord>, i64)>;

    /// Appends records to the partitions that they name, in order and each once.
    fn write(&self, records: Vec<Record>) -> Reply<'_, ()>;

    /// Returns the session for groups, ACLs, quotas and broker configs; `None` to leave those out.
    fn session(&self) -> Option<&Session>;
}

/// A real cluster.
pub(super) struct Connected<'a> {
    session: &'a Session,
    producer: OnceCell<Producer>,
}

impl<'a> Connected<'a> {
    pub(super) fn new(session: &'a Session) -> Self {
        Self { session, producer: OnceCell::new() }
    }

    /// Waits until some topics of these partitions no longer exist, and returns those topics.
    async fn await_deletion(
        &self,
        partitions: &[(TopicPartition, OffsetSpec)],
    ) -> Result<BTreeSet<Arc<str>>> {
        /// Long enough for a new topic to reach all brokers.
        const INTERVAL_MS: i64 = 3000;
        loop {
            self.sleep_ms(INTERVAL_MS).await;
            let mut missing: BTreeSet<_> =
                partitions.iter().map(|(partition, _)| partition.topic.clone()).collect();
            for topic in self.topics().await? {
                missing.remove(&*topic.name);
            }
            if !missing.is_empty() {
                return Ok(missing);
            }
        }
    }
}

impl ClusterApi for Connected<'_> {
    fn now_ms(&self) -> i64 {
        time::now_ms()
    }

    fn sleep_ms(&self, ms: i64) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(Duration::from_millis(ms.unsigned_abs())))
    }

    fn brokers(&self) -> Reply<'_, (String, BTreeSet<NodeId>)> {
        Box::pin(async {
            let described = self.session.admin().await?.describe_cluster().await?;
            Ok((described.cluster_id, described.brokers.iter().map(|broker| broker.id).collect()))
        })
    }

    fn topics(&self) -> Reply<'_, Vec<TopicDescription>> {
        Box::pin(async { super::describe(self.session.admin().await?, &[]).await })
    }

    fn topic_configs<'a>(&'a self, names: &'a [&'a str]) -> Reply<'a, Vec<Vec<ConfigEntry>>> {
        Box::pin(async move { super::configs(self.session.admin().await?, ResourceType::Topic, names).await })
    }

    fn create_topic(&self, topic: NewTopic) -> Reply<'_, ()> {
        Box::pin(async move {
            let results = self.session.admin().await?.create_topics(&[topic], false).await?;
            Ok(results.into_iter().try_for_each(|created| created.map(drop))?)
        })
    }

    fn alter_topic<'a>(&'a self, name: &'a str, changes: &'a [(String, ConfigChange)]) -> Reply<'a, ()> {
        Box::pin(async move {
            Ok(self.session.admin().await?.alter_config(ResourceType::Topic, name, changes).await?)
        })
    }

    fn offsets<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        spec: OffsetSpec,
    ) -> Reply<'a, BTreeMap<TopicPartition, i64>> {
        Box::pin(async move {
            let admin = self.session.admin().await?;
            let mut asked: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
            // The client would retry a deleted topic until its timeout, which delays the whole backup.
            let listed = loop {
                let deleted = tokio::select! {
                    listed = admin.list_offsets(&asked) => break listed?.into_iter(),
                    deleted = self.await_deletion(&asked) => deleted?,
                };
                asked.retain(|(partition, _)| !deleted.contains(&partition.topic));
            };
            Ok(listed.filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset.0))).collect())
        })
    }

    fn delete_records(&self, partition: TopicPartition, offset: i64) -> Reply<'_, i64> {
        Box::pin(async move {
            let deleted =
                self.session.admin().await?.delete_records(&[(partition, Offset(offset))].into()).await?;
            Ok(deleted.into_values().try_fold(offset, |_, start| start.map(|start| start.0))?)
        })
    }

    fn tier_states<'a>(&'a self, topics: &'a [TopicDescription]) -> Reply<'a, Vec<ReplicaStatus>> {
        Box::pin(async move { super::status_of(self.session.admin().await?, topics).await })
    }

    fn topics_larger_than(&self, max_bytes: i64) -> Reply<'_, BTreeSet<Arc<str>>> {
        Box::pin(async move {
            let mut topics = BTreeSet::new();
            for broker in self.brokers().await?.1 {
                let dirs = self.session.admin().await?.describe_log_dirs(broker).await?;
                let replicas = dirs.into_iter().flat_map(|dir| dir.partitions);
                topics.extend(
                    replicas
                        .filter(|replica| replica.size > max_bytes)
                        .map(|replica| replica.partition.topic),
                );
            }
            Ok(topics)
        })
    }

    fn read(
        &self,
        partition: TopicPartition,
        offsets: Range<i64>,
        max_bytes: usize,
    ) -> Reply<'_, (Vec<ConsumerRecord>, i64)> {
        Box::pin(async move {
            // The `true` reads only committed records, so the end offset below is the last stable offset.
            let mut reader = Reader::new(self.session, &partition.topic, true).await?;
            let index = partition.partition.0;

            // A batch that decompresses to more than this limit fails the read, so that it cannot exhaust the memory.
            reader.consumer.limit_decompression(BATCH_BYTES_MAX);
            let stable =
                reader.consumer.end_offsets(&[partition]).await?.into_values().next().map_or(0, |end| end.0);
            let end = offsets.end.min(stable).max(offsets.start);

            let mut records = Vec::new();
            let mut bytes = 0;
            reader.start([Span::new(index, offsets.start, end)])?;
            while !reader.open.is_empty() && bytes < max_bytes {
                let mut too_large = None;
                let take = |record: ConsumerRecord| {
                    let size = json_bytes(&record);
                    if size > BATCH_BYTES_MAX {
                        too_large = Some(record.offset);
                        return ControlFlow::Break(());
                    }
                    bytes += size;
                    records.push(record);
                    if bytes < max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                };
                reader.poll(take).await?;
                if let Some(offset) = too_large {
                    return Err(Error::invalid(format!(
                        "the record at offset {offset} takes more than {BATCH_BYTES_MAX} bytes as JSON"
                    )));
                }
            }

            // The next read continues where the span is still open, or else at its end.
            Ok((records, reader.open.get(&index).map_or(end, |span| span.from)))
        })
    }

    fn write(&self, records: Vec<Record>) -> Reply<'_, ()> {
        Box::pin(async move {
            let producer = self.producer.get_or_try_init(|| self.session.producer()).await?;
            let mut deliveries = Vec::new();
            for record in records {
                deliveries.push(producer.send(record).await?);
            }
            for delivery in deliveries {
                delivery.await.map_err(Error::from)?;
            }
            Ok(())
        })
    }

    fn session(&self) -> Option<&Session> {
        Some(self.session)
    }
}

/// Estimates the memory that a record takes in the backup's format.
fn json_bytes(record: &ConsumerRecord) -> usize {
    const FIELD_OVERHEAD: usize = 64;
    let escaped_bytes = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => r"\u0000".len(),
        _ => 1,
    };
    let field_bytes = |field: Option<&[u8]>| {
        let bytes = field.unwrap_or_default();
        let is_text = std::str::from_utf8(bytes).is_ok();
        let encoded: usize =
            if is_text { bytes.iter().map(escaped_bytes).sum() } else { bytes.len().div_ceil(3) * 4 };
        FIELD_OVERHEAD + encoded
    };

    let headers = record
        .headers
        .iter()
        .map(|header| field_bytes(Some(&header.key[..])) + field_bytes(header.value.as_deref()));
    field_bytes(record.key.as_deref()) + field_bytes(record.value.as_deref()) + headers.sum::<usize>()
}

impl dyn ClusterApi + '_ {
    /// Returns all configs of one topic.
    pub(super) async fn configs_of(&self, name: &str) -> Result<Vec<ConfigEntry>> {
        Ok(self.topic_configs(&[name]).await?.pop().unwrap_or_default())
    }

    /// Returns all records of a small topic with one partition.
    pub(super) async fn read_all(&self, name: &str) -> Result<Vec<ConsumerRecord>> {
        let partition = TopicPartition::new(name, 0);
        let end = self.end_of(&partition).await?;
        let (records, next) = self.read(partition, 0..end, usize::MAX).await?;
        if next < end {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("Topic {name} cannot be read to its end."),
            ));
        }
        Ok(records)
    }

    /// Returns the offset after a partition's last record.
    pub(super) async fn end_of(&self, partition: &TopicPartition) -> Result<i64> {
        let listed =
            self.offsets(std::slice::from_ref(partition), OffsetSpec::Latest).await?.remove(partition);
        listed.ok_or_else(|| Error::new(ErrorKind::Unavailable, format!("{partition} is unavailable")))
    }
}
