//! Source and sink nodes, which deserialize and serialize records.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use client::{Record, RecordHeader};
use wire::schema_id::Part;

use crate::dsl::consumed_and_produced::{Partitioner, Produced, TimestampExtractor, Untimed};
use crate::error::BoxError;
use crate::error_handler::{Stage, error_from_message};
use crate::processor_node::{Context, Flow, Node, erase};
use crate::serdes::{Serde, SerdeRef, to_bytes};
use crate::task::{Input, Source};

/// Reads records of a topic.
pub(crate) struct TopicSource<K, V> {
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
    pub(crate) times: TimestampExtractor<K, V>,
}

impl<K, V> TopicSource<K, V> {
    fn decode(&self, input: &Input) -> Result<(Option<K>, Option<V>), BoxError> {
        let key = deserialize(&*self.keys, input, Part::Key);
        let key = key.map_err(|error| error_from_message(format!("the key cannot be read: {error}")))?;
        let value = deserialize(&*self.values, input, Part::Value);
        let value =
            value.map_err(|error| error_from_message(format!("the value cannot be read: {error}")))?;
        Ok((key, value))
    }
}

impl<K: 'static, V: 'static> Source for TopicSource<K, V> {
    fn timestamp(&self, input: &Input, partition_time: i64, now: i64) -> Result<i64, BoxError> {
        // A deserialization error is reported later, when the record is processed.
        let decoded = self.times.reads_data().then(|| self.decode(input).ok()).flatten();
        let (key, value) = decoded.unwrap_or((None, None));
        let (key, value) = (key.as_ref(), value.as_ref());
        self.times.extract(&Untimed { key, value, timestamp: input.timestamp, partition_time, now })
    }

    fn read(&self, context: &mut Context<'_>, input: &Input, timestamp: i64) -> Result<(), BoxError> {
        let (key, value) = match self.decode(input) {
            Ok(decoded) => decoded,
            Err(error) => return context.decide(Stage::Deserialization, error, &input.headers),
        };

        context.state.stream_time = context.state.stream_time.max(timestamp);
        let headers = forwarded_headers(&input.headers, &*self.keys, &*self.values);
        if headers.len() < input.headers.len() {
            context.state.record.original_headers = Some(input.headers.as_slice().into());
        }
        context.forward(&Flow {
            key: erase(key.as_ref()),
            value: erase(value.as_ref()),
            old: None,
            is_latest: true,
            timestamp,
            headers: &headers,
        })
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        self.keys.partitioned_by(key)
    }

    fn reserialize(&self, input: &Input) -> Result<(Option<Bytes>, Option<Bytes>), BoxError> {
        let (key, value) = self.decode(input)?;
        Ok((
            to_bytes(&*self.keys, &input.topic, key.as_ref())?,
            to_bytes(&*self.values, &input.topic, value.as_ref())?,
        ))
    }
}

/// Chooses the topic of a record.
pub(crate) type TopicName<K, V> = Arc<dyn Fn(Option<&K>, Option<&V>) -> Arc<str> + Send + Sync>;

/// Writes records to a topic.
pub(crate) struct TopicSink<K, V> {
    topic: TopicName<K, V>,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
    partitioner: Option<Partitioner<K, V>>,
    partitions_max: Option<i32>,
}

impl<K, V> TopicSink<K, V> {
    pub(crate) fn new(topic: TopicName<K, V>, produced: &Produced<K, V>) -> Self {
        let Produced { keys, values, partitioner, partitions_max, .. } = produced;
        Self {
            topic,
            keys: keys.clone(),
            values: values.clone(),
            partitioner: partitioner.clone(),
            partitions_max: *partitions_max,
        }
    }
}

impl<K: 'static, V: 'static> Node for TopicSink<K, V> {
    /// Serializes the record, chooses its partition unless the producer can, and adds it to the task's outbox.
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let (key, value) = (flow.key::<K>(), flow.value::<V>());
        if flow.timestamp < 0 {
            return Err(error_from_message(format!(
                "the record has the invalid (negative) timestamp {}",
                flow.timestamp
            )));
        }

        let topic = (self.topic)(key, value);
        let count = || (context.state.partition_count)(&topic);
        let key_bytes = to_bytes(&*self.keys, &topic, key)?;
        let mut partition = match &self.partitioner {
            Some(partitioner) => {
                let count = count()?;
                // A partition that does not exist is refused here, because the producer would wait for it to be added.
                match partitioner(key, value, count) {
                    Some(chosen) if !(0..count).contains(&chosen) => {
                        return Err(error_from_message(format!(
                            "the partitioner chose {chosen}, but {topic} has {count} partitions"
                        )));
                    }
                    chosen => chosen,
                }
            }
            None => None,
        };

        // The producer hashes the whole key over all partitions. Any other placement is computed here: the serde may
        // give other bytes to hash, or only a part of the key, as for a windowed key, and `partitions_max` may limit
        // the partitions.
        if let (None, Some(bytes)) = (partition, &key_bytes) {
            let routing = key.map(|key| self.keys.routing_key(key)).transpose()?.flatten();
            let partition_key = routing.as_deref().unwrap_or_else(|| self.keys.partitioned_by(bytes));
            if routing.is_some() || partition_key.len() < bytes.len() || self.partitions_max.is_some() {
                let count = count()?.min(self.partitions_max.unwrap_or(i32::MAX));
                partition = Some(client::producer::partition_of_key(partition_key, count as usize).0);
            }
        }

        let value = to_bytes(&*self.values, &topic, value)?;

        // A header with the schema id of the input record does not describe the new key or value, so a serde may have
        // it dropped.
        let headers = forwarded_headers(flow.headers, &*self.keys, &*self.values);
        let record = outgoing(topic, partition, (key_bytes, value), flow.timestamp, &headers);

        // The record is checked here, where the error handler still knows the input record and the transaction is
        // intact.
        let size = client::producer::checked_size(&record, context.state.max_record_size)?;
        if let Some(limits) = context.state.topic_limits.get(&*record.topic) {
            limits.check(&record, size, context.state.now)?;
        }
        context.state.outbox.push(record);
        Ok(())
    }
}

fn deserialize<T>(serde: &dyn Serde<T>, input: &Input, part: Part) -> Result<Option<T>, BoxError> {
    let bytes = match part {
        Part::Key => &input.key,
        Part::Value => &input.value,
    };
    let Some(bytes) = bytes else { return Ok(serde.null()) };
    serde.deserialize_with_schema_id(&input.topic, bytes, part.header(&input.headers)).map(Some)
}

/// Returns the headers without the schema ids that these serdes drop.
fn forwarded_headers<'a, K, V>(
    headers: &'a [RecordHeader],
    keys: &dyn Serde<K>,
    values: &dyn Serde<V>,
) -> Cow<'a, [RecordHeader]> {
    let is_dropped = |header: &RecordHeader| match Part::of_header(&header.key) {
        Some(Part::Key) => keys.drops_schema_id_header(),
        Some(Part::Value) => values.drops_schema_id_header(),
        None => false,
    };
    if headers.iter().any(is_dropped) {
        headers.iter().filter(|header| !is_dropped(header)).cloned().collect()
    } else {
        Cow::Borrowed(headers)
    }
}

/// Creates a record for a topic. Without a partition, the producer chooses one.
pub(crate) fn outgoing(
    topic: Arc<str>,
    partition: Option<i32>,
    (key, value): (Option<Bytes>, Option<Bytes>),
    timestamp: i64,
    headers: &[RecordHeader],
) -> Record {
    let mut record = Record::new(topic).timestamp(timestamp);
    if let Some(partition) = partition {
        record = record.partition(partition);
    }
    (record.key, record.value, record.headers) = (key, value, headers.to_vec());
    record
}
