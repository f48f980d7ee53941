//! Produced and consumed records, and topic partitions.

use std::fmt;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use bytes::Bytes;
pub use wire::batch::TimestampType;
pub use wire::record::{RecordHeader, RecordHeaders};

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Returns the topic partition with this zero-based index.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition: PartitionIndex(partition) }
    }
}

/// Formats as `topic-0`, like Kafka.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A record to produce, like Java's `ProducerRecord`.
#[derive(Clone, Debug)]
pub struct Record {
    /// The destination topic.
    pub topic: Arc<str>,
    /// The destination partition. If `None`, the partitioner chooses.
    pub partition: Option<PartitionIndex>,
    /// The timestamp in ms since the Unix epoch. If `None`, the time of `send` is used.
    pub timestamp: Option<i64>,
    /// The key. Records with equal keys go to the same partition, unless `partition` is set.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers.
    pub headers: Vec<RecordHeader>,
}

impl Record {
    /// Returns a record for `topic` with no key and no value.
    pub fn new(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Appends a header.
    pub fn header(mut self, key: &str, value: impl Into<Bytes>) -> Self {
        self.headers.push(RecordHeader::new(key, value));
        self
    }

    /// Sets the partition, bypassing the partitioner.
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(PartitionIndex(partition));
        self
    }

    /// Sets the timestamp, in ms since the Unix epoch.
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = Some(timestamp);
        self
    }
}

/// The partition, offset and timestamp of an acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition that the record was appended to.
    pub partition: TopicPartition,
    /// The record's offset; -1 with `acks=0`, or for a duplicate whose offset the broker no longer knows.
    pub offset: Offset,
    /// The record's timestamp: the producer's, or the broker's if the topic uses `LogAppendTime`.
    pub timestamp: i64,
}

/// A consumed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The record's offset.
    pub offset: Offset,
    /// The epoch of the leader that appended the record; [`LeaderEpoch::NONE`] if its batch has none.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp in ms since the Unix epoch; -1 if the record has none.
    pub timestamp: i64,
    /// Whether `timestamp` is the create time or the log append time.
    pub timestamp_type: TimestampType,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record headers.
    pub headers: RecordHeaders,
}
