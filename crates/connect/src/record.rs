//! A record between the outside and a topic, with where it came from.

use std::sync::Arc;

use client::{ConsumerRecord, TopicPartition};

use crate::data::{Headers, SchemaAndValue};

/// A source partition or a source offset: whatever a source needs to find its place again, as JSON. Kafka Connect stores both as
/// they are; a connector that goes by the name of a known one uses that one's fields.
pub type OffsetMap = serde_json::Map<String, serde_json::Value>;

/// What transforms work on, in either direction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConnectRecord {
    /// The topic that it goes to or comes from.
    pub topic: Arc<str>,
    /// The topic's partition; without one the producer chooses by the key.
    pub partition: Option<i32>,
    /// The key.
    pub key: SchemaAndValue,
    /// The value; null is a tombstone.
    pub value: SchemaAndValue,
    /// Milliseconds since the epoch.
    pub timestamp: Option<i64>,
    /// Annotations.
    pub headers: Headers,
}

impl ConnectRecord {
    /// A record with nothing but a value.
    pub fn new(topic: impl Into<Arc<str>>, value: SchemaAndValue) -> Self {
        Self { topic: topic.into(), value, ..Self::default() }
    }

    /// About how much memory it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|header| &header.value);
        headers.chain([&self.key, &self.value]).map(|part| part.value.memory_bytes()).sum()
    }
}

/// A record that a source read.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceRecord {
    /// What goes into the topic.
    pub record: ConnectRecord,
    /// Which part of the source it comes from, such as `{"filename": "a.txt"}`. Shared by all records of that part.
    pub source_partition: Arc<OffsetMap>,
    /// Where reading goes on when this record and all before it are in Kafka. `None`: nobody can go on just here, as in the middle
    /// of a transaction; the next record with an offset counts.
    pub source_offset: Option<OffsetMap>,
}

/// A record for a sink.
#[derive(Clone, Debug, PartialEq)]
pub struct SinkRecord {
    /// What came out of the topic, converted and transformed.
    pub record: ConnectRecord,
    /// The partition that it was read from, whatever transforms made of its topic: with `offset` it names the record for ever.
    pub origin: TopicPartition,
    /// Its offset there.
    pub offset: i64,
    /// As it was read, for a dead letter.
    pub(crate) original: Option<Arc<ConsumerRecord>>,
}

impl SinkRecord {
    /// A record that was read from here; for tests of sinks.
    pub fn new(record: ConnectRecord, origin: TopicPartition, offset: i64) -> Self {
        Self { record, origin, offset, original: None }
    }
}
