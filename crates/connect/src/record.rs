//! The records that connectors produce and consume, with their origin.

use std::sync::Arc;

use client::{ConsumerRecord, RecordHeader, TopicPartition};

use crate::data::{Headers, SchemaAndValue};

/// A source partition or a source offset: connector-defined JSON from which a source resumes. Both are stored
/// verbatim, so a connector that takes the class name of a known connector must use the same fields as that connector.
///
/// A field whose name begins with `ottla.` verifies that the position still means the same. The REST API omits it, so
/// that an edited offset does not inherit it.
pub type OffsetMap = serde_json::Map<String, serde_json::Value>;

/// A source or sink record, as transforms see it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConnectRecord {
    /// The topic that the record goes to or comes from.
    pub topic: Arc<str>,
    /// The partition. If it is `None`, the producer chooses one by the key.
    pub partition: Option<i32>,
    /// The key.
    pub key: SchemaAndValue,
    /// The value; null is a tombstone.
    pub value: SchemaAndValue,
    /// Milliseconds since the epoch.
    pub timestamp: Option<i64>,
    /// The headers.
    pub headers: Headers,
}

impl ConnectRecord {
    /// Creates a record with only a topic and a value.
    pub fn new(topic: impl Into<Arc<str>>, value: SchemaAndValue) -> Self {
        Self { topic: topic.into(), value, ..Self::default() }
    }

    /// Returns the record's approximate memory use.
    pub(crate) fn memory_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|header| &header.value);
        headers.chain([&self.key, &self.value]).map(|part| part.value.memory_bytes()).sum()
    }
}

/// A record that a source read.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceRecord {
    /// The record to produce.
    pub record: ConnectRecord,
    /// The source partition, such as `{"filename": "a.txt"}`. All records of a partition share this value.
    pub source_partition: Arc<OffsetMap>,
    /// The offset to resume from once this record and all earlier ones are acknowledged. `None` if the source
    /// cannot resume here, as in the middle of a transaction; the next record with an offset then covers this
    /// one.
    pub source_offset: Option<OffsetMap>,
}

/// A record for a sink.
#[derive(Clone, Debug, PartialEq)]
pub struct SinkRecord {
    /// The consumed record, after converters and transforms.
    pub record: ConnectRecord,
    /// The original topic and partition, unaffected by transforms. With `offset`, it uniquely identifies the
    /// record.
    pub origin: TopicPartition,
    /// The record's offset in `origin`.
    pub offset: i64,
    /// The raw record, for the dead letter queue.
    pub(crate) original: Option<Arc<ConsumerRecord>>,
    pub(crate) raw_headers: Vec<RecordHeader>,
    pub(crate) has_schema_header: bool,
}

impl SinkRecord {
    /// Creates a record with this origin. For tests of sinks.
    pub fn new(record: ConnectRecord, origin: TopicPartition, offset: i64) -> Self {
        Self { record, origin, offset, original: None, raw_headers: Vec::new(), has_schema_header: false }
    }

    /// Returns the headers as they were before the header converter and the transforms.
    pub fn raw_headers(&self) -> &[RecordHeader] {
        &self.raw_headers
    }

    /// Returns whether the record has the header `ottla.schema`. Such a record stems from a source connector, even if
    /// it was rewritten and lost its schema.
    pub fn has_schema_header(&self) -> bool {
        self.has_schema_header
    }
}
