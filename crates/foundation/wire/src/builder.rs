//! Builds a record batch of magic 2 from individual records.
//!
//! The result has a correct length, CRC, record count and max timestamp, and increasing offset deltas.
//! The test `what_is_built_is_read` checks these properties.

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use bytes::Bytes;

use crate::batch::{
    ATTRIBUTES, Attributes, BATCH_HEADER_SIZE, CRC, LENGTH, LOG_OVERHEAD, NO_TIMESTAMP, TimestampType,
};
use crate::compress::{Compression, Compressors};
use crate::crc::crc32c;
use crate::record::{RecordHeader, body_size, put_record};
use crate::varint::varint_size;

/// A batch under construction. It defaults to base offset 0, no leader epoch and no producer id.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    compression: Compression,
    attributes: Attributes,
    base_offset: Offset,
    partition_leader_epoch: LeaderEpoch,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: Sequence,
    base_timestamp: i64,
    max_timestamp: i64,
    last_offset_delta: i32,
    record_count: i32,
    /// Space for the header, then the uncompressed records, so that an uncompressed batch needs no copy.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// Returns an empty builder.
    pub fn new(compression: Compression) -> Self {
        Self::with_capacity(compression, 0)
    }

    /// Returns an empty builder with `capacity` bytes for the uncompressed batch, including the header.
    pub fn with_capacity(compression: Compression, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity.max(BATCH_HEADER_SIZE));
        bytes.resize(BATCH_HEADER_SIZE, 0);
        Self {
            compression,
            attributes: Attributes::default().with_compression(compression.compression_type()),
            base_offset: Offset::ZERO,
            partition_leader_epoch: LeaderEpoch::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            last_offset_delta: -1,
            record_count: 0,
            bytes,
        }
    }

    /// Sets the base offset. A producer leaves it at 0.
    pub fn base_offset(mut self, base_offset: Offset) -> Self {
        self.base_offset = base_offset;
        self
    }

    /// Sets the epoch of the leader that appends the batch.
    pub fn partition_leader_epoch(mut self, partition_leader_epoch: LeaderEpoch) -> Self {
        self.partition_leader_epoch = partition_leader_epoch;
        self
    }

    /// Sets the producer id, epoch and base sequence. Transaction markers have no sequence.
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) -> Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Sets the transactional flag.
    pub fn transactional(mut self, transactional: bool) -> Self {
        self.attributes = self.attributes.with_transactional(transactional);
        self
    }

    /// Sets the control flag.
    pub fn control(mut self, control: bool) -> Self {
        self.attributes = self.attributes.with_control(control);
        self
    }

    /// Sets the timestamp type to `LogAppendTime` with the time `now` in ms. Record timestamps are then
    /// ignored.
    pub fn log_append_time(mut self, now: i64) -> Self {
        self.attributes = self.attributes.with_timestamp_type(TimestampType::LogAppendTime);
        self.base_timestamp = now;
        self.max_timestamp = now;
        self
    }

    /// Adds a record at the next offset. `timestamp` is in ms, or [`NO_TIMESTAMP`].
    pub fn append(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) {
        self.append_at(self.last_offset_delta + 1, timestamp, key, value, headers);
    }

    /// Adds a record at base offset plus `offset_delta`, as compaction does: offsets may have gaps.
    ///
    /// # Panics
    /// If the delta is not above the previous record's.
    pub fn append_at(
        &mut self,
        offset_delta: i32,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) {
        assert!(offset_delta > self.last_offset_delta, "offsets of a batch ascend");
        let delta = self.timestamp_delta(timestamp);
        put_record(&mut self.bytes, delta, offset_delta, key, value, headers);
        self.last_offset_delta = offset_delta;
        self.record_count += 1;
    }

    /// Returns the timestamp delta of the next record, and updates the base and max timestamps for that record.
    fn timestamp_delta(&mut self, timestamp: i64) -> i64 {
        if self.attributes.timestamp_type() == TimestampType::LogAppendTime {
            return 0;
        }
        if self.record_count == 0 {
            self.base_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        timestamp.wrapping_sub(self.base_timestamp)
    }

    /// Returns the number of records so far.
    pub fn record_count(&self) -> i32 {
        self.record_count
    }

    /// Whether there is no record yet.
    pub fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// Returns the batch's uncompressed size so far, including the header.
    pub fn uncompressed_size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the uncompressed size that the batch would have after appending this record.
    pub fn size_with(
        &self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) -> usize {
        let base = if self.record_count == 0 { timestamp } else { self.base_timestamp };
        let delta = timestamp.wrapping_sub(base);
        let body = body_size(delta, self.last_offset_delta + 1, key, value, headers);
        self.bytes.len() + varint_size(body as i32) + body
    }

    /// Returns the finished batch, using temporary codec contexts. [`Self::finish_with`] reuses them.
    pub fn finish(self) -> Bytes {
        self.finish_with(&mut Compressors::new())
    }

    /// Returns the finished batch, compressed with the given contexts.
    ///
    /// # Panics
    /// If there are no records; brokers reject such a batch.
    pub fn finish_with(mut self, compressors: &mut Compressors) -> Bytes {
        assert!(self.record_count > 0, "a batch has records");

        let mut bytes = if self.compression == Compression::None {
            std::mem::take(&mut self.bytes)
        } else {
            let mut compressed = Vec::with_capacity(BATCH_HEADER_SIZE + self.bytes.len() / 2);
            compressed.resize(BATCH_HEADER_SIZE, 0);
            compressors.compress(self.compression, &self.bytes[BATCH_HEADER_SIZE..], &mut compressed);
            compressed
        };

        self.put_header(&mut bytes);
        Bytes::from(bytes)
    }

    /// Fills the space reserved at the start of `bytes` with the header. The payload must be complete, for the CRC.
    fn put_header(&self, bytes: &mut [u8]) {
        let length = i32::try_from(bytes.len() - LOG_OVERHEAD).expect("a batch is shorter than 2 GiB");

        let mut header = Vec::with_capacity(BATCH_HEADER_SIZE);
        header.extend_from_slice(&self.base_offset.0.to_be_bytes());
        debug_assert_eq!(header.len(), LENGTH);
        header.extend_from_slice(&length.to_be_bytes());
        header.extend_from_slice(&self.partition_leader_epoch.0.to_be_bytes());
        header.push(2); // The magic byte.
        header.extend_from_slice(&[0; 4]); // The CRC, which is filled in below.
        debug_assert_eq!(header.len(), ATTRIBUTES);
        header.extend_from_slice(&self.attributes.0.to_be_bytes());
        header.extend_from_slice(&self.last_offset_delta.to_be_bytes());
        header.extend_from_slice(&self.base_timestamp.to_be_bytes());
        header.extend_from_slice(&self.max_timestamp.to_be_bytes());
        header.extend_from_slice(&self.producer_id.0.to_be_bytes());
        header.extend_from_slice(&self.producer_epoch.0.to_be_bytes());
        header.extend_from_slice(&self.base_sequence.0.to_be_bytes());
        header.extend_from_slice(&self.record_count.to_be_bytes());
        bytes[..BATCH_HEADER_SIZE].copy_from_slice(&header);

        let crc = crc32c(&bytes[ATTRIBUTES..]);
        bytes[CRC..][..4].copy_from_slice(&crc.to_be_bytes());
    }
}
