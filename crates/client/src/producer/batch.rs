//! A producer batch: the records for one partition that are sent, retried and acknowledged together.
//!
//! Invariant: a batch is serialized once, and a retry sends the same record bytes (test
//! `a_retry_has_the_same_bytes_and_a_new_stamp_a_valid_checksum`). With idempotence, a retry also keeps the
//! producer ID, epoch and base sequence, by which the broker detects a duplicate. Only an epoch bump, a new
//! producer ID or a skipped batch before it rewrites those fields and the CRC, and the broker then takes the
//! batch for a new one. A split after MESSAGE_TOO_LARGE or INVALID_RECORD creates two new batches.

use std::fmt;
use std::sync::Arc;

use base::ids::{ProducerEpoch, ProducerId, Sequence, TopicId};
use bytes::{Bytes, BytesMut};
use tokio::time::Instant;
use wire::batch::{BATCH_HEADER_SIZE, Batch as WireBatch};
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Compressors, Decompressors};
use wire::record::{RecordHeader, Records};

use super::lost_records::LostRecords;
use super::send_future::{BatchAck, BatchResult, Delivery, record_metadata};
use crate::callback::run_callback;
use crate::error::{Error, Result};
use crate::record::{Record, RecordMetadata, TopicPartition};

/// Receives the results of many records with one call per batch, so that no callback is allocated per record.
#[doc(hidden)]
pub trait BatchObserver: Send + Sync {
    /// Called at least once for each batch that holds a record of this observer. The argument is the batch's error, or
    /// the metadata of the last of the observer's records that the call covers.
    fn on_delivery(&self, result: Result<RecordMetadata>);
}

/// Called when a record is acknowledged or fails.
pub(crate) enum Callback {
    /// A callback for one record.
    Once(Box<dyn FnOnce(Result<RecordMetadata>) + Send>),
    /// Like `Once`, for a record that its transaction can commit without if the broker rejects it as invalid.
    Skippable(Box<dyn FnOnce(Result<RecordMetadata>) + Send>),
    /// An observer. Consecutive records of the same observer share one entry in their batch.
    Shared(Arc<dyn BatchObserver>),
}

/// A producer id with its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdAndEpoch {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

/// Orders a producer's batches. `serial` counts batches in creation order. `part` is the index of the first
/// record within the original batch, so the halves of a split batch sort where the original did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchId {
    pub(crate) serial: u64,
    pub(crate) part: i32,
}

/// A batch of records for one partition, from its first record until its result.
pub(crate) struct ProducerBatch {
    pub(crate) partition: TopicPartition,
    /// The topic's ID when the batch was last sent.
    pub(crate) topic_id: TopicId,
    pub(crate) id: BatchId,
    pub(crate) created: Instant,
    /// Bytes of buffer memory to release when the batch completes.
    pub(crate) reserved: usize,
    /// Number of times that the batch has been sent.
    pub(crate) attempts: u32,
    /// Whether an earlier attempt ended without a certain refusal. The broker may then have appended the batch, or may
    /// still do so.
    pub(crate) is_in_doubt: bool,
    /// The error of the last failed attempt, for the message if the batch expires.
    pub(crate) last_error: Option<Error>,
    /// Producer ID, epoch and base sequence, once assigned.
    pub(crate) producer_state: Option<(ProducerIdAndEpoch, Sequence)>,
    pub(crate) outcome: Arc<BatchResult>,
    content: Content,
    record_count: i32,
    is_transactional: bool,
    /// Each callback with the index and the timestamp of its record.
    callbacks: Vec<(Callback, i32, i64)>,
}

enum Content {
    /// Not serialized yet.
    Open(BatchBuilder),
    /// Serialized and compressed for sending.
    Finished(Bytes),
}

impl ProducerBatch {
    pub(crate) fn new(
        partition: TopicPartition,
        serial: u64,
        compression: Compression,
        capacity: usize,
        created: Instant,
        lost_records: Option<Arc<LostRecords>>,
    ) -> Self {
        Self {
            partition,
            topic_id: TopicId::ZERO,
            id: BatchId { serial, part: 0 },
            created,
            reserved: 0,
            attempts: 0,
            is_in_doubt: false,
            last_error: None,
            producer_state: None,
            outcome: Arc::new(BatchResult::new(lost_records)),
            content: Content::Open(BatchBuilder::with_capacity(compression, capacity)),
            record_count: 0,
            is_transactional: false,
            callbacks: Vec::new(),
        }
    }

    /// Sets whether the batch is transactional.
    pub(crate) fn in_transaction(mut self, is_transactional: bool) -> Self {
        self.is_transactional = is_transactional;
        self
    }

    /// Returns whether the record fits within `limit` bytes. The first record always fits.
    pub(crate) fn has_room(&self, record: &Record, timestamp: i64, limit: usize) -> bool {
        let Content::Open(builder) = &self.content else { return false };
        // The half of a split batch has a fixed sequence range, so it accepts no more records.
        if self.attempts > 0 {
            return false;
        }
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.is_empty() || builder.size_with(timestamp, key, value, &record.headers) <= limit
    }

    /// Appends a record. The caller must have checked `has_room`.
    pub(crate) fn push(&mut self, record: &Record, timestamp: i64, callback: Option<Callback>) -> Delivery {
        let Content::Open(builder) = &mut self.content else { unreachable!("a batch with room is open") };
        builder.append(timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
        let index = self.record_count;
        self.record_count += 1;

        // An observer that also has the previous entry only moves that entry on to this record.
        let has_callback = callback.is_some();
        match (self.callbacks.last_mut(), callback) {
            (Some((Callback::Shared(last), at, time)), Some(Callback::Shared(new)))
                if Arc::ptr_eq(last, &new) =>
            {
                *at = index;
                *time = timestamp;
            }
            (_, callback) => self.callbacks.extend(callback.map(|callback| (callback, index, timestamp))),
        }

        Delivery::new(self.outcome.clone(), self.partition.clone(), index, timestamp, has_callback)
    }

    /// Returns the serialized size in bytes, or the uncompressed size if the batch is still open.
    pub(crate) fn size(&self) -> usize {
        match &self.content {
            Content::Open(builder) => builder.uncompressed_size(),
            Content::Finished(bytes) => bytes.len(),
        }
    }

    pub(crate) fn record_count(&self) -> i32 {
        self.record_count
    }

    /// Returns whether each record of the batch may fail on its own. In a transaction, that requires a `Skippable`
    /// callback for every record.
    pub(crate) fn can_skip_records(&self) -> bool {
        let skippable =
            self.callbacks.iter().filter(|(callback, ..)| matches!(callback, Callback::Skippable(_)));
        !self.is_transactional || skippable.count() == self.record_count as usize
    }

    /// Assigns or reassigns the producer ID, epoch and base sequence.
    pub(crate) fn set_producer_state(&mut self, producer: ProducerIdAndEpoch, sequence: Sequence) {
        self.producer_state = Some((producer, sequence));
        if let Content::Finished(bytes) = &self.content {
            self.content = Content::Finished(with_producer_state(bytes, producer, sequence));
        }
    }

    /// Returns the serialized batch, closing it on the first call.
    pub(crate) fn bytes(&mut self, compressors: &mut Compressors) -> Bytes {
        if let Content::Open(builder) = &mut self.content {
            let mut builder = std::mem::replace(builder, BatchBuilder::new(Compression::None));
            if let Some((producer, sequence)) = self.producer_state {
                builder = builder.producer(producer.id, producer.epoch, sequence);
            }
            builder = builder.transactional(self.is_transactional);
            self.content = Content::Finished(builder.finish_with(compressors));
        }
        match &self.content {
            Content::Finished(bytes) => bytes.clone(),
            Content::Open(_) => unreachable!("the batch was just serialized"),
        }
    }

    /// Splits a batch that the broker rejected into two. Its deliveries and callbacks move to the halves.
    ///
    /// # Panics
    /// If the batch has only one record or was never sent.
    pub(crate) fn split(mut self, compression: Compression, decompressors: &mut Decompressors) -> [Self; 2] {
        let Content::Finished(bytes) = &self.content else {
            panic!("only a batch that was sent can be split")
        };
        let middle = self.record_count / 2;
        assert!(middle > 0, "a single-record batch cannot be split");

        // `first` is the index of a half's first record. The two zeros are the serial number, which is replaced with
        // the ID below, and the initial capacity. Each half continues the batch's history: its attempts, whether one
        // of them may have been appended (`is_in_doubt`), and its sequence numbers.
        let mut halves = [0, middle].map(|first| {
            let half = Self::new(
                self.partition.clone(),
                0,
                compression,
                0,
                self.created,
                self.outcome.lost_records(),
            );
            let mut half = half.in_transaction(self.is_transactional);
            half.id = BatchId { part: self.id.part + first, ..self.id };
            half.attempts = self.attempts;
            half.is_in_doubt = self.is_in_doubt;
            half.producer_state =
                self.producer_state.map(|(producer, sequence)| (producer, sequence.advanced(first)));
            half
        });

        let records =
            Records::new(bytes, decompressors, usize::MAX).expect("the producer serialized this batch");
        for (index, record) in (0..).zip(records) {
            let record = record.expect("the producer serialized this batch");
            let half = &mut halves[usize::from(index >= middle)];
            let Content::Open(builder) = &mut half.content else { unreachable!("a new half is open") };
            let headers: Vec<RecordHeader> = record.headers.iter().collect();
            builder.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
            half.record_count += 1;
        }

        // The second half takes the whole memory reservation, which is released when that half completes.
        self.move_callbacks(&mut halves, middle);
        halves[1].reserved = self.reserved;
        self.outcome.split(middle, [halves[0].outcome.clone(), halves[1].outcome.clone()]);
        halves
    }

    /// Moves each callback to the half that holds its record. The second half begins at the index `middle`.
    fn move_callbacks(&mut self, halves: &mut [Self; 2], middle: i32) {
        let mut previous = -1;
        for (callback, index, timestamp) in std::mem::take(&mut self.callbacks) {
            // An observer stands for the records since the previous callback, which may be in both halves.
            if let Callback::Shared(observer) = &callback
                && previous + 1 < middle
                && middle <= index
            {
                halves[0].callbacks.push((Callback::Shared(observer.clone()), middle - 1, timestamp));
            }
            previous = index;

            let (half, first) = if index < middle { (0, 0) } else { (1, middle) };
            halves[half].callbacks.push((callback, index - first, timestamp));
        }
    }

    /// Reports the result to the batch's callbacks and deliveries.
    pub(crate) fn complete(&mut self, result: Result<BatchAck>) {
        for (callback, index, timestamp) in std::mem::take(&mut self.callbacks) {
            let metadata = record_metadata(result.clone(), &self.partition, index, timestamp);
            let has_returned = run_callback("send_then", || match callback {
                Callback::Once(callback) | Callback::Skippable(callback) => callback(metadata),
                Callback::Shared(observer) => observer.on_delivery(metadata),
            });
            // A callback that panicked has not handled the failure.
            if !has_returned && let Err(error) = &result {
                self.outcome.report_lost(1, &self.partition, error);
            }
        }
        self.outcome.complete(&self.partition, result);
    }
}

/// Fails an incomplete batch with `Error::Closed`, so that no caller hangs after the sender task has ended.
impl Drop for ProducerBatch {
    fn drop(&mut self) {
        if !self.outcome.is_complete() {
            self.complete(Err(Error::Closed));
        }
    }
}

/// Returns a copy of a serialized batch with another producer ID, epoch and base sequence.
fn with_producer_state(bytes: &Bytes, producer: ProducerIdAndEpoch, sequence: Sequence) -> Bytes {
    let batch = WireBatch::parse(bytes).expect("the producer serialized this batch");
    let mut header = batch.header();
    header.set_producer(producer.id, producer.epoch, sequence);
    let mut whole = BytesMut::with_capacity(bytes.len());
    whole.extend_from_slice(header.as_bytes());
    whole.extend_from_slice(&bytes[BATCH_HEADER_SIZE..]);
    whole.freeze()
}

impl fmt::Debug for ProducerBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch")
            .field("partition", &self.partition)
            .field("number", &self.id)
            .field("records", &self.record_count)
            .field("attempts", &self.attempts)
            .field("stamped", &self.producer_state)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::Offset;

    #[test]
    fn a_retry_has_the_same_bytes_and_a_new_stamp_a_valid_checksum() {
        let mut batch = ProducerBatch::new(
            TopicPartition::new("t", 0),
            0,
            Compression::Gzip(-1),
            0,
            Instant::now(),
            None,
        );
        for n in 0..10 {
            batch.push(&Record::new("t").value(format!("value {n}")), 1000 + n, None);
        }
        let first = ProducerIdAndEpoch { id: ProducerId(7), epoch: ProducerEpoch(0) };
        batch.set_producer_state(first, Sequence(40));
        let mut compressors = Compressors::new();
        let sent = batch.bytes(&mut compressors);
        assert_eq!(batch.bytes(&mut compressors), sent);
        batch.set_producer_state(ProducerIdAndEpoch { epoch: ProducerEpoch(1), ..first }, Sequence(0));
        let again = batch.bytes(&mut compressors);
        let view = WireBatch::parse(&again).unwrap();
        assert!(view.is_crc_valid());
        assert_eq!((view.producer_epoch(), view.base_sequence()), (ProducerEpoch(1), Sequence(0)));
        assert_eq!(again[BATCH_HEADER_SIZE..], sent[BATCH_HEADER_SIZE..]);
    }

    #[test]
    fn an_observer_hears_of_each_half_of_a_split_batch() {
        struct Results(base::sync::Mutex<Vec<Option<Offset>>>);
        impl BatchObserver for Results {
            fn on_delivery(&self, result: Result<RecordMetadata>) {
                self.0.lock().push(result.ok().map(|last| last.offset));
            }
        }
        let results = Arc::new(Results(base::sync::Mutex::default()));
        let mut batch =
            ProducerBatch::new(TopicPartition::new("t", 0), 0, Compression::None, 0, Instant::now(), None);
        for _ in 0..6 {
            batch.push(&Record::new("t"), 0, Some(Callback::Shared(results.clone())));
        }
        let _ = batch.bytes(&mut Compressors::new());
        let [mut first, mut second] = batch.split(Compression::None, &mut Decompressors::new());
        first.complete(Err(Error::Closed));
        second.complete(Ok(BatchAck { base_offset: Offset(10), log_append_time: None }));
        assert_eq!(*results.0.lock(), [None, Some(Offset(12))]);
    }

    #[tokio::test]
    async fn a_split_batch_keeps_its_sequences_and_deliveries() {
        let mut batch =
            ProducerBatch::new(TopicPartition::new("t", 0), 8, Compression::Lz4(9), 0, Instant::now(), None);
        let (reported, value_of) =
            (Arc::new(base::sync::Mutex::new(Vec::new())), |n: i64| format!("value {n}"));
        let mut deliveries = Vec::new();
        for n in 0..5 {
            let reported = reported.clone();
            let callback =
                Callback::Once(Box::new(move |result| reported.lock().push(result.unwrap().offset)));
            let record = Record::new("t").value(value_of(n)).header("h", "x");
            deliveries.push(batch.push(&record, 1000 + n, Some(callback)));
        }
        batch.set_producer_state(
            ProducerIdAndEpoch { id: ProducerId(7), epoch: ProducerEpoch(0) },
            Sequence(40),
        );
        let _ = batch.bytes(&mut Compressors::new());
        let decompressors = &mut Decompressors::new();
        let [first, second] = batch.split(Compression::Lz4(9), decompressors);
        assert_eq!((first.record_count(), second.record_count()), (2, 3));
        assert_eq!((first.id.part, second.id.part), (0, 2));
        assert_eq!(second.producer_state.map(|(_, sequence)| sequence), Some(Sequence(42)));
        let mut second = second;
        let bytes = second.bytes(&mut Compressors::new());
        let values: Vec<_> = Records::new(&bytes, decompressors, 1000)
            .unwrap()
            .map(|record| record.unwrap().value.unwrap())
            .collect();
        assert_eq!(values, [value_of(2), value_of(3), value_of(4)]);
        let ack = |offset| Ok(BatchAck { base_offset: Offset(offset), log_append_time: None });
        // A half can be split again.
        let [third, fourth] = second.split(Compression::None, decompressors);
        for (mut half, offset) in [(first, 100), (third, 200), (fourth, 201)] {
            half.complete(ack(offset));
        }
        let mut offsets = Vec::new();
        for delivery in deliveries {
            offsets.push(delivery.await.unwrap().offset);
        }
        let expect = [100, 101, 200, 201, 202].map(Offset);
        assert_eq!((&offsets[..], &reported.lock()[..]), (&expect[..], &expect[..]));
    }
}
