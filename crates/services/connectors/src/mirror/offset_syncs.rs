//! The offset-syncs topic. A record has the same key and value as in Kafka: a source partition, and its latest pair of
//! offsets. The record's header `ottla.runs` has the whole mapping, so that compaction loses none of it: `[SOURCE_ID,
//! COPY_ID, [[upstream, downstream, length], …]]`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, Producer, ProducerOptions, Record,
    RecordHeader, TopicPartition,
};
use connect::{Config, Error, Result, TopicIdentity, Warnings};

use super::offset_translation::{OffsetMapping, Run};
use super::{create_compacted, prefixed};
use crate::common::boxed_future::BoxFuture;
use crate::common::client_options::apply;

const RUNS: &str = "ottla.runs";
const READ_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, Default)]
pub(super) struct OffsetSync {
    /// The identities of the source topic and of its copy, or `None` in a record of Kafka's connector.
    pub(super) identities: Option<[TopicIdentity; 2]>,
    pub(super) mapping: OffsetMapping,
}

impl OffsetSync {
    pub(super) fn applies_to(&self, identities: &[TopicIdentity; 2]) -> bool {
        self.identities.iter().flatten().zip(identities).all(|(own, current)| own.is_same_log(current))
    }

    fn encode(&self, topic: &str, partition: &TopicPartition) -> Option<Record> {
        let (last, [source, copy]) = (self.mapping.0.last()?, self.identities.as_ref()?);
        let runs: Vec<_> =
            self.mapping.0.iter().map(|run| [run.upstream, run.downstream, run.length]).collect();
        let header = serde_json::json!([source.to_string(), copy.to_string(), runs]).to_string();
        let key = [prefixed(&partition.topic), partition.partition.0.to_be_bytes().to_vec()].concat();
        let value =
            [last.upstream, last.downstream].map(|first| (first + last.length - 1).to_be_bytes()).concat();

        let mut record = Record::new(topic).partition(0).key(key).value(value);
        record.headers.push(RecordHeader { key: RUNS.into(), value: Some(header.into()) });
        Some(record)
    }

    fn decode(record: &ConsumerRecord) -> Option<(TopicPartition, Self)> {
        let (topic, index) = record.key.as_ref()?.get(2..)?.split_last_chunk()?;
        let (identities, runs) = match record.headers.iter().find(|header| header.key == RUNS) {
            Some(header) => {
                let (source, copy, runs): (String, String, Vec<[i64; 3]>) =
                    serde_json::from_slice(&header.value?).ok()?;
                (Some([source, copy].map(|text| text.as_str().into())), runs)
            }
            None => {
                let (&[upstream, downstream], []) = record.value.as_ref()?.as_chunks() else { return None };
                (None, vec![[i64::from_be_bytes(upstream), i64::from_be_bytes(downstream), 1]])
            }
        };

        // The limit keeps sums of offsets and lengths from overflowing.
        if !runs.iter().flatten().all(|number| (0..i64::MAX / 2).contains(number)) {
            return None;
        }

        let mapping = OffsetMapping(
            runs.into_iter()
                .map(|[upstream, downstream, length]| Run { upstream, downstream, length })
                .collect(),
        );
        Some((
            TopicPartition::new(std::str::from_utf8(topic).ok()?, i32::from_be_bytes(*index)),
            Self { identities, mapping },
        ))
    }
}

/// Returns the prefix of the cluster's settings, and the topic's name.
fn location(config: &Config) -> (&'static str, String) {
    let (cluster, other) = match config.string("offset-syncs.topic.location") {
        "source" => ("source.cluster.", "target.cluster.alias"),
        _ => ("target.cluster.", "source.cluster.alias"),
    };
    (
        cluster,
        ["mm2-offset-syncs", config.string(other), "internal"]
            .join(config.string("replication.policy.separator")),
    )
}

/// Boxed to compile faster: see [`BoxFuture`].
pub(super) fn create_topic(config: &Config) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let (cluster, topic) = location(config);
        create_compacted(config, cluster, &topic, "offset-syncs.topic.replication.factor").await
    })
}

/// Turns a lasting error, such as a missing permission, into a warning. Without syncs, groups repeat records but miss none.
pub(super) fn tolerate(error: Error, warnings: &Warnings) -> Result<()> {
    if error.is_retriable() || warnings.is_strict() {
        return Err(error);
    }
    warnings.warn(
        "offset syncs",
        format_args!(
            "{error}; a group that moves to this cluster repeats the records that they do not cover"
        ),
    );
    Ok(())
}

pub(super) struct SyncReader {
    consumer: Consumer,
    partition: TopicPartition,
    /// The latest offset sync of each source partition.
    pub(super) syncs: HashMap<TopicPartition, OffsetSync>,
}

impl SyncReader {
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn open(config: &Config) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let (cluster, topic) = location(config);
            let mut options = client::Secured::from(ConsumerOptions::new(""));
            apply(config, &[cluster], |name, value| options.set(name, value))?;
            options.set("allow.auto.create.topics", "false")?;
            options.group.group_id = None;

            let mut consumer =
                options.map(|options| options.auto_offset_reset(AutoOffsetReset::Earliest)).build().await?;
            let partition = TopicPartition::new(topic, 0);
            consumer.assign([partition.clone()])?;
            Ok(Self { consumer, partition, syncs: HashMap::new() })
        })
    }

    pub(super) async fn catch_up(&mut self) -> Result<()> {
        let (topic, started) = (&self.partition.topic, Instant::now());
        // The metadata reports a missing permission at once, whereas listing the offsets would time out.
        let ends = async { self.consumer.end_offsets(&self.consumer.partitions_of(topic).await?).await };
        let ends = ends.await.map_err(|error| {
            Error::from(error).within(format!("cannot read {topic}, which a MirrorSourceConnector with the same offset-syncs.topic.location creates"))
        })?;

        while Some(&self.consumer.position(&self.partition).await?) < ends.get(&self.partition) {
            if started.elapsed() > READ_TIMEOUT {
                return Err(Error::retriable(format!("reading {topic} has timed out")));
            }
            self.syncs.extend(
                self.consumer.poll(Duration::from_millis(50)).await?.iter().filter_map(OffsetSync::decode),
            );
        }
        Ok(())
    }
}

pub(super) struct SyncWriter {
    producer: Producer,
    topic: String,
}

impl SyncWriter {
    pub(super) async fn open(config: &Config) -> Result<Self> {
        let (cluster, topic) = location(config);
        let mut options = client::Secured::from(ProducerOptions::new(""));
        apply(config, &[cluster], |name, value| options.set(name, value))?;
        Ok(Self { producer: options.build().await?, topic })
    }

    pub(super) async fn write(&self, syncs: &[(TopicPartition, OffsetSync)]) -> Result<()> {
        let failed = |error| Error::from(error).within(format!("cannot write to {}", self.topic));
        let mut deliveries = Vec::new();
        for (partition, sync) in syncs {
            let Some(record) = sync.encode(&self.topic, partition) else { continue };
            deliveries.push(self.producer.send(record).await.map_err(failed)?);
        }
        for delivery in deliveries {
            delivery.await.map_err(failed)?;
        }
        Ok(())
    }
}
