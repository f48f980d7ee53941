//! The task of `MirrorSourceConnector`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use client::{AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, RecordMetadata, TopicPartition};
use connect::{
    Config, ConnectRecord, DeliveryListener, Error, InputProblem, OffsetMap, Result, Schema, SchemaAndValue,
    SchemaRef, SourceRecord, SourceTask, SourceTaskContext, TopicIdentity, Value, Warnings, async_trait,
    consumer_position,
};

use super::admin;
use super::offset_syncs::{self, OffsetSync, SyncReader, SyncWriter};
use super::replication_policy::Policy;
use super::source_epoch::{LastRecord, divergence};
use crate::common::boxed_future::BoxFuture;
use crate::common::client_options::apply;

/// The fields of the source partition and offset: `{"cluster": "a", "partition": 0, "topic": "t"}` → `{"offset": 7}`,
/// the last record that was copied.
pub(super) const CLUSTER: &str = "cluster";
pub(super) const TOPIC: &str = "topic";
pub(super) const PARTITION: &str = "partition";
pub(super) const OFFSET: &str = "offset";
const TOPIC_ID: &str = "ottla.topic_id";
/// The offset of the last copied record. `OFFSET` may be that of a trailing transaction marker, which can be of a
/// later epoch.
const RECORD_OFFSET: &str = "ottla.record_offset";
const RECORD_EPOCH: &str = "ottla.record_epoch";

const COPY_ID: &str = "ottla.copy_id";
/// A flag that keeps the task failing through its restarts, until a user sets or deletes the offset.
const COPY_TRUNCATED: &str = "ottla.copy_truncated";
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one source partition.
struct Mirrored {
    /// The name of the target topic.
    copy: Arc<str>,
    source_partition: Arc<OffsetMap>,
    identity: TopicIdentity,
    /// The identity of the target topic. It is read only if offset syncs are enabled, which need access to the target
    /// cluster anyway.
    copy_identity: Option<TopicIdentity>,
    /// The position that the worker was last given.
    next: Option<i64>,
    last_record: Option<LastRecord>,
    is_copy_truncated: bool,
}

impl Mirrored {
    /// Counts a loss if the reset policy has moved the consumer to `position`, past records that the source has deleted.
    async fn report_gap(
        &self,
        consumer: &Consumer,
        name: &TopicPartition,
        position: i64,
        warnings: &Warnings,
    ) {
        // A gap of one offset may be a transaction marker.
        let Some(after_next) =
            self.next.map(|next| next.saturating_add(1)).filter(|offset| position > *offset)
        else {
            return;
        };

        // Compaction and aborts leave gaps too, but not before the log's start.
        let starts = consumer.beginning_offsets(std::slice::from_ref(name)).await.unwrap_or_default();
        if starts.get(name).is_some_and(|start| start.0 > after_next) {
            warnings.lost(&name.to_string(), "the source has deleted records that were not copied");
        }
    }

    /// Fails if `other` is another log than the one that this task copies.
    fn check(&self, topic: &str, other: Option<TopicIdentity>) -> Result<()> {
        let Some(other) = other.filter(|other| !other.is_same_log(&self.identity)) else { return Ok(()) };
        Err(Error::fatal(format!(
            "the id of the source topic {topic} has changed ({other} and {}): it was recreated, or this is another cluster. \
             To copy it from its start, stop the connector and delete the offsets of its partitions",
            self.identity
        )))
    }

    /// Moves to the position `next`, and returns the source offset to store for it.
    fn advance(&mut self, next: i64) -> OffsetMap {
        self.next = Some(next);
        let mut offset = OffsetMap::from_iter([
            (OFFSET.to_owned(), (next - 1).into()),
            (TOPIC_ID.to_owned(), self.identity.to_string().into()),
        ]);

        if let Some((at, epoch)) = self.last_record {
            offset.extend([(RECORD_OFFSET.to_owned(), at.into()), (RECORD_EPOCH.to_owned(), epoch.into())]);
        }
        offset.extend(self.is_copy_truncated.then(|| (COPY_TRUNCATED.to_owned(), true.into())));
        offset.extend(self.copy_identity.as_ref().map(|id| (COPY_ID.to_owned(), id.to_string().into())));
        offset
    }

    fn copy(&self, record: &ConsumerRecord) -> SourceRecord {
        static BYTES: LazyLock<SchemaRef> = LazyLock::new(|| Schema::bytes().optional().into());
        let data = |bytes: Option<bytes::Bytes>| {
            SchemaAndValue::new(BYTES.clone(), bytes.map_or(Value::Null, Value::Bytes))
        };
        let mut copied = ConnectRecord {
            partition: Some(record.partition.0),
            key: data(record.key.clone()),
            timestamp: (record.timestamp >= 0).then_some(record.timestamp),
            ..ConnectRecord::new(self.copy.clone(), data(record.value.clone()))
        };

        for header in record.headers.iter() {
            copied.headers.add(String::from_utf8_lossy(&header.key), data(header.value));
        }
        let offset = OffsetMap::from_iter([(OFFSET.to_owned(), record.offset.0.into())]);
        SourceRecord {
            record: copied,
            source_partition: self.source_partition.clone(),
            source_offset: Some(offset),
        }
    }
}

/// The offset mapping of one partition, as deliveries extend it.
struct Tracked {
    source: TopicPartition,
    sync: OffsetSync,
    is_changed: bool,
    /// The offset that the last delivered record got in the copy.
    last_delivered: i64,
    /// Whether a delivery has ever got an offset that is not above the previous one, which means that the copy lost
    /// records.
    has_regressed: bool,
}

/// The offsets of the copies, by their partition.
#[derive(Default)]
struct Deliveries(Mutex<HashMap<TopicPartition, Tracked>>);

impl DeliveryListener for Deliveries {
    fn delivered(&self, partition: &OffsetMap, offset: &OffsetMap, metadata: &RecordMetadata) {
        let mut all = self.0.lock();
        // A transform may have sent the record elsewhere, and acks=0 gives no offset.
        if let Some(tracked) = all.get_mut(&metadata.partition)
            && partition[TOPIC] == *tracked.source.topic
            && partition[PARTITION] == tracked.source.partition.0
            && let Some(upstream) = offset[OFFSET].as_i64().filter(|_| metadata.offset.0 >= 0)
        {
            tracked.has_regressed |=
                std::mem::replace(&mut tracked.last_delivered, metadata.offset.0) >= metadata.offset.0;
            tracked.sync.mapping.add(upstream, metadata.offset.0);
            tracked.is_changed = true;
        }
    }
}

#[derive(Default)]
pub(super) struct MirrorTask {
    context: SourceTaskContext,
    consumer: Option<Consumer>,
    poll_timeout: Duration,
    partitions: BTreeMap<TopicPartition, Mirrored>,
    syncs: Option<(SyncWriter, Arc<Deliveries>)>,
    synced_at: Option<Instant>,
    contact: Contact,
    /// Whether the user has set `auto.offset.reset`.
    has_reset_policy: bool,
    warnings: Warnings,
}

fn assigned(config: &Config) -> Result<Vec<TopicPartition>> {
    let parse = |text: &str| {
        let partition = text
            .rsplit_once(':')
            .and_then(|(topic, index)| Some(TopicPartition::new(topic, index.parse::<i32>().ok()?)));
        partition.ok_or_else(|| Error::fatal(format!("{text} is not topic:partition")))
    };
    config.string("task.assigned.partitions").split(',').filter(|text| !text.is_empty()).map(parse).collect()
}

impl MirrorTask {
    async fn start_syncs(&mut self, config: &Config) -> Result<()> {
        let opened = async {
            offset_syncs::create_topic(config).await?;
            let mut reader = SyncReader::open(config).await?;
            reader.catch_up().await?;
            Ok((reader, SyncWriter::open(config).await?))
        };
        match opened.await {
            Ok((reader, writer)) => {
                self.syncs = Some((writer, self.load_syncs(config, reader).await?.into()))
            }
            Err(error) => offset_syncs::tolerate(error, &self.warnings)?,
        }
        Ok(())
    }

    /// Returns each partition's mapping from source offsets to those of its copy, beginning with the stored one that
    /// `reader` has. Fails if a copy was recreated.
    async fn load_syncs(&mut self, config: &Config, mut reader: SyncReader) -> Result<Deliveries> {
        let target = admin(config, "target.cluster.").await?;
        let mut all = HashMap::new();
        for (source, mirrored) in &mut self.partitions {
            // The first identity is that of the source topic, and the second that of its copy.
            let identities =
                [mirrored.identity.clone(), TopicIdentity::fetch(target.cluster(), &mirrored.copy).await?];
            if mirrored
                .copy_identity
                .replace(identities[1].clone())
                .is_some_and(|earlier| !earlier.is_same_log(&identities[1]))
            {
                return Err(Error::fatal(format!(
                    "the copy {} was recreated, and lacks the earlier records. To copy them again, stop the connector, \
                     delete the copy, and delete the offsets of its partitions",
                    mirrored.copy
                )));
            }

            let stored = reader.syncs.remove(source).filter(|sync| sync.applies_to(&identities));
            // An offset that a user has set accepts the copy as it is.
            let last_run = stored
                .as_ref()
                .filter(|sync| sync.identities.is_some() && mirrored.next.is_some())
                .and_then(|sync| sync.mapping.0.last());

            // A run is a range of consecutive offsets, which begins at `downstream` in the copy. -1 means that no
            // delivery is known.
            let last_delivered = last_run.map_or(-1, |run| run.downstream + run.length - 1);

            let sync = OffsetSync { identities: Some(identities), ..stored.unwrap_or_default() };
            let copy = TopicPartition { topic: mirrored.copy.clone(), partition: source.partition };
            all.insert(
                copy,
                Tracked {
                    source: source.clone(),
                    sync,
                    is_changed: false,
                    last_delivered,
                    has_regressed: false,
                },
            );
        }
        Ok(Deliveries(Mutex::new(all)))
    }

    /// Marks the copies that have lost records in their source offsets. Returns whether there is such a copy.
    fn mark_truncated_copies(&mut self) -> bool {
        let Some((_, deliveries)) = &self.syncs else { return false };
        let mut has_any = false;
        for tracked in deliveries.0.lock().values() {
            if tracked.has_regressed
                && let Some(mirrored) = self.partitions.get_mut(&tracked.source)
                && let Some(next) = mirrored.next
            {
                mirrored.is_copy_truncated = true;
                has_any = true;
                self.context.advance(mirrored.source_partition.clone(), mirrored.advance(next));
            }
        }
        has_any
    }

    fn check_copies(&self) -> Result<()> {
        let Some((source, mirrored)) =
            self.partitions.iter().find(|(_, mirrored)| mirrored.is_copy_truncated)
        else {
            return Ok(());
        };
        Err(Error::fatal(format!(
            "the copy {}-{} was truncated or recreated. Stop the connector, and set the offset of {source} to before the first record that the copy lacks",
            mirrored.copy, source.partition
        )))
    }

    /// Boxed to compile faster: see [`BoxFuture`].
    fn write_syncs(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Some((writer, deliveries)) = &self.syncs else { return Ok(()) };

            let take = |tracked: &mut Tracked| {
                (std::mem::take(&mut tracked.is_changed) && !tracked.has_regressed)
                    .then(|| (tracked.source.clone(), tracked.sync.clone()))
            };
            let changed: Vec<_> = deliveries.0.lock().values_mut().filter_map(take).collect();
            writer.write(&changed).await.or_else(|error| offset_syncs::tolerate(error, &self.warnings))
        })
    }

    /// Stores the positions after trailing transaction markers, so that their expiry does not look like a loss of records.
    async fn advance_positions(&mut self) -> Result<()> {
        let Some(consumer) = &self.consumer else { return Ok(()) };
        for (name, mirrored) in &mut self.partitions {
            let position = consumer_position::current(consumer, name).await;
            mirrored.check(&name.topic, TopicIdentity::of(consumer.cluster(), &name.topic))?;
            if let Some(position) = position
                && Some(position) > mirrored.next
            {
                if self.has_reset_policy {
                    mirrored.report_gap(consumer, name, position, &self.warnings).await;
                }
                self.context.advance(mirrored.source_partition.clone(), mirrored.advance(position));
            }
        }
        Ok(())
    }

    /// Assigns the partitions to a consumer without a group, and moves each to its stored offset after checking that
    /// the source is still the same log.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn assign_and_seek<'a>(
        &'a mut self,
        context: SourceTaskContext,
        config: &'a Config,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (policy, names) = (Policy::of(config)?, assigned(config)?);
            let mut options =
                client::Secured::from(ConsumerOptions::new("").auto_offset_reset(AutoOffsetReset::None));
            options.set("allow.auto.create.topics", "false")?;
            apply(config, &["source.cluster.", "source.consumer."], |name, value| options.set(name, value))?;
            options.group.group_id = None;

            // Without a reset policy the task is strict: it fails instead of continuing after the source has lost
            // records.
            let is_strict = options.auto_offset_reset == AutoOffsetReset::None;

            let mut consumer = options.build().await?;
            consumer.assign(names.clone())?;
            let starts = consumer.beginning_offsets(&names).await?;

            for name in names {
                let fields = [
                    (CLUSTER, config.string("source.cluster.alias").into()),
                    (PARTITION, name.partition.0.into()),
                    (TOPIC, (*name.topic).into()),
                ];
                let source_partition =
                    Arc::new(OffsetMap::from_iter(fields.map(|(name, value)| (name.to_owned(), value))));
                let stored = context.offset(&source_partition).unwrap_or_default();
                let next = stored.get(OFFSET).and_then(|last| last.as_i64()?.checked_add(1));
                let stored_identity =
                    stored.get(TOPIC_ID).and_then(|id| id.as_str().map(TopicIdentity::from));
                let identity = TopicIdentity::fetch(consumer.cluster(), &name.topic).await?;

                // An offset without a topic id does not cover the marker that ends the last copied transaction.
                let start = starts.get(&name).filter(|_| stored_identity.is_none());
                match next {
                    Some(next) if let Some(start) = start => {
                        consumer.seek(&name, consumer_position::resume_at(&name, next, start.0).into())?
                    }
                    Some(next) => consumer.seek(&name, next.into())?,
                    None if is_strict => consumer.seek_to_beginning(std::slice::from_ref(&name))?,
                    None => {}
                }

                // From here on, `next` is `None` for an offset without a topic id, such as one that a user has set. The
                // task did not store that offset, so it proves nothing about earlier copies.
                let next = next.filter(|_| stored_identity.is_some());
                let copy_identity = stored.get(COPY_ID).and_then(|id| id.as_str().map(TopicIdentity::from));
                let number = |field: &str| stored.get(field)?.as_i64();
                let epoch = number(RECORD_EPOCH).and_then(|epoch| epoch.try_into().ok());
                // A user may have lowered the offset, and kept the other fields.
                let last_record = number(RECORD_OFFSET).filter(|at| Some(*at) < next).zip(epoch);
                let mirrored = Mirrored {
                    last_record,
                    copy_identity,
                    is_copy_truncated: stored.contains_key(COPY_TRUNCATED),
                    copy: policy.copy(&name.topic).into(),
                    source_partition,
                    identity,
                    next,
                };

                // The check fails if the source topic's id is not the stored one.
                mirrored.check(&name.topic, stored_identity)?;

                // The source may have replaced the last copied record while no task ran.
                if let Some(last) = last_record
                    && let Some(end) = divergence(consumer.cluster(), &name, last).await?
                {
                    let problem = format!(
                        "the source {name} was truncated or restored, and has other records from offset {end} on"
                    );
                    if is_strict {
                        return Err(Error::fatal(format!(
                            "{problem}. To copy them, stop the connector and set its offset to {}",
                            end - 1
                        )));
                    }
                    config.warnings().warn(&format!("the copy of {name}"), problem);
                    consumer.seek(&name, end.into())?;
                }
                self.partitions.insert(name, mirrored);
            }

            self.warnings = config.warnings().clone();
            self.has_reset_policy = !is_strict;

            // The offset syncs tell the checkpoint connector which offset each record has in the copy. A preview copies
            // nothing, so it writes none.
            if config.boolean("emit.offset-syncs.enabled") && !context.is_preview() {
                self.start_syncs(config).await?;
            }

            self.context = context;
            self.consumer = Some(consumer);
            self.poll_timeout = config.millis("consumer.poll.timeout.ms");
            Ok(())
        })
    }

    /// Copies the next records. Once every `SYNC_INTERVAL`, it writes the offset syncs and stores the positions
    /// instead.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn copy_next(&mut self) -> BoxFuture<'_, Result<Vec<SourceRecord>>> {
        Box::pin(async move {
            self.check_copies()?;
            // A copy that has lost records is marked in its source offset. The worker drops the offsets of a poll that
            // fails. So this poll only stores the mark, and the next poll fails in `check_copies`.
            if self.mark_truncated_copies() {
                return Ok(Vec::new());
            }

            if self.synced_at.is_none_or(|time| time.elapsed() >= SYNC_INTERVAL) {
                self.write_syncs().await?;
                self.advance_positions().await?;
                self.synced_at = Some(Instant::now());
                return Ok(Vec::new());
            }

            let consumer = self.consumer.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
            let polled = consumer.poll(self.poll_timeout).await.map_err(|error| match error.code() {
                Some(client::ErrorCode::OFFSET_OUT_OF_RANGE) => Error::fatal(format!(
                    "{error}. The source has deleted records that were not copied, or was truncated. To continue without them, set \
                     source.consumer.auto.offset.reset=earliest"
                )),
                _ => error.into(),
            })?;

            // An empty poll may also mean that the source cannot be reached, which `contact` finds out and reports.
            if polled.is_empty() {
                self.contact.check(consumer.cluster(), &self.warnings).await;
            } else {
                self.contact = Contact::default();
                self.warnings.set_input_problem(InputProblem::Unreadable, None);
            }

            let mut records = Vec::with_capacity(polled.len());
            for chunk in polled
                .chunk_by(|record, next| record.partition == next.partition && record.topic == next.topic)
            {
                let Some((last, others)) = chunk.split_last() else { continue };
                let name = TopicPartition { topic: last.topic.clone(), partition: last.partition };
                let Some(mirrored) = self.partitions.get_mut(&name) else { continue };

                // The check fails if the source topic was recreated. `report_gap` reports records that the reset policy
                // has skipped.
                mirrored.check(&name.topic, TopicIdentity::of(consumer.cluster(), &name.topic))?;
                if self.has_reset_policy {
                    mirrored.report_gap(consumer, &name, chunk[0].offset.0, &self.warnings).await;
                }

                records.extend(others.iter().map(|record| mirrored.copy(record)));

                // A negative leader epoch is unknown.
                mirrored.last_record =
                    Some((last.offset.0, last.leader_epoch.0)).filter(|(_, epoch)| *epoch >= 0);
                // The worker stores only a poll's last offset of each partition.
                records.push(SourceRecord {
                    source_offset: Some(mirrored.advance(last.offset.0 + 1)),
                    ..mirrored.copy(last)
                });
            }
            Ok(records)
        })
    }
}

/// Tells an idle source cluster from one that is down, because a consumer retries silently.
#[derive(Default)]
struct Contact {
    checked_at: Option<Instant>,
}

impl Contact {
    const INTERVAL: Duration = Duration::from_secs(15);
    const TIMEOUT: Duration = Duration::from_secs(2);

    async fn check(&mut self, cluster: &client::Cluster, warnings: &Warnings) {
        if self.checked_at.get_or_insert_with(Instant::now).elapsed() < Self::INTERVAL {
            return;
        }
        self.checked_at = None;
        let has_responded = matches!(tokio::time::timeout(Self::TIMEOUT, cluster.refresh()).await, Ok(Ok(_)));
        warnings.set_input_problem(
            InputProblem::Unreadable,
            (!has_responded).then(|| "the source cluster does not respond".to_owned()),
        );
    }
}

#[async_trait]
impl SourceTask for MirrorTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        self.assign_and_seek(context, config).await
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.copy_next().await
    }

    fn delivery_listener(&self) -> Option<Arc<dyn DeliveryListener>> {
        Some(self.syncs.as_ref()?.1.clone())
    }

    async fn stop(&mut self) {
        if !matches!(tokio::time::timeout(SYNC_INTERVAL, self.write_syncs()).await, Ok(Ok(()))) {
            tracing::warn!("the last offset syncs were not written");
        }
    }
}
