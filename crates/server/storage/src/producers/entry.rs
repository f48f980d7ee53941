//! One producer's state: its epoch, last batches and open transaction.

use std::ops::Range;

use base::ids::{Offset, ProducerEpoch, Sequence};

use super::ProducerBatch;

/// The number of batches cached per producer, which is the limit on its in-flight requests.
const BATCHES_MAX: usize = 5;
/// How many offsets before the oldest cached batch are scanned for a duplicate.
const DUPLICATE_SCAN_OFFSETS: i32 = 1_000_000;

/// The cached metadata of a producer's batch (Kafka's `BatchMetadata`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchEntry {
    /// The sequence number of the batch's last record.
    pub last_sequence: Sequence,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The batch's last offset minus its first offset.
    pub offset_delta: i32,
    /// The batch's max timestamp.
    pub timestamp: i64,
}

/// One producer's state (Kafka's `ProducerStateEntry`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    epoch: ProducerEpoch,
    /// The cached batches, oldest first. Only the first `count` are valid.
    batches: [BatchEntry; BATCHES_MAX],
    count: u8,
    coordinator_epoch: i32,
    last_timestamp: i64,
    transaction_start: Option<Offset>,
    /// Whether the entry came from a snapshot, which stores only the last batch, so that the log may have earlier
    /// batches.
    is_partial: bool,
}

impl BatchEntry {
    const NONE: Self =
        Self { last_sequence: Sequence::NONE, last_offset: Offset::NONE, offset_delta: 0, timestamp: -1 };

    /// Returns the sequence of the batch's first record, allowing for wraparound.
    pub fn base_sequence(&self) -> Sequence {
        let (last, delta) = (self.last_sequence.0, self.offset_delta);
        // Sequence numbers wrap from `i32::MAX` to 0.
        Sequence(if last >= delta {
            last - delta
        } else {
            i32::MAX.wrapping_sub(delta.wrapping_sub(last)).wrapping_add(1)
        })
    }

    /// Returns the offset of the batch's first record.
    pub fn base_offset(&self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

impl Default for ProducerEntry {
    fn default() -> Self {
        Self {
            epoch: ProducerEpoch::NONE,
            batches: [BatchEntry::NONE; BATCHES_MAX],
            count: 0,
            coordinator_epoch: -1,
            last_timestamp: -1,
            transaction_start: None,
            is_partial: false,
        }
    }
}

impl ProducerEntry {
    /// Returns the producer epoch; [`ProducerEpoch::NONE`] if it is unknown.
    pub fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// Returns the cached batches, oldest first.
    pub fn batches(&self) -> impl Iterator<Item = BatchEntry> {
        self.batches[..self.count.into()].iter().copied()
    }

    /// Returns the last batch.
    pub fn last_batch(&self) -> Option<BatchEntry> {
        self.count.checked_sub(1).map(|at| self.batches[usize::from(at)])
    }

    /// Returns the coordinator epoch of the last marker, or -1.
    pub fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// Returns the timestamp of the last batch or marker.
    pub fn last_timestamp(&self) -> i64 {
        self.last_timestamp
    }

    /// Returns the first offset of the open transaction.
    pub fn transaction_start(&self) -> Option<Offset> {
        self.transaction_start
    }

    /// Sets the producer epoch. A new epoch forgets the cached batches.
    pub(super) fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.count = 0;
            self.is_partial = false;
        }
    }

    /// Marks the entry as loaded from a snapshot.
    pub(super) fn set_partial(&mut self) {
        self.is_partial = self.count > 0;
    }

    /// Returns the offsets to scan if `batch` may duplicate a batch that precedes the cached batches.
    pub(super) fn duplicate_scan_range(&self, batch: &ProducerBatch) -> Option<Range<Offset>> {
        if !self.is_partial || self.epoch != batch.producer_epoch {
            return None;
        }
        let oldest = self.batches().next()?;

        // Sequence numbers wrap from `i32::MAX` to 0.
        let distance = oldest.base_sequence().0.wrapping_sub(batch.last_sequence.0) & i32::MAX;
        if !(1..=DUPLICATE_SCAN_OFFSETS).contains(&distance) {
            return None;
        }

        let end = oldest.base_offset();
        Some(end.plus(-i64::from(DUPLICATE_SCAN_OFFSETS))..end)
    }

    /// Adds batches that precede the cached batches, keeping the last five. `found` is ordered oldest first.
    pub(super) fn prepend_batches(&mut self, found: &[BatchEntry]) {
        let known = *self;
        self.count = 0;
        for batch in found.iter().copied().chain(known.batches()) {
            self.push(batch);
        }

        // `push` has overwritten the timestamp, which may be that of a later marker.
        self.last_timestamp = known.last_timestamp;
        self.is_partial = false;
    }

    /// Caches a new last batch, and drops the oldest batch if five are cached.
    pub(super) fn push(&mut self, batch: BatchEntry) {
        if usize::from(self.count) == BATCHES_MAX {
            self.batches.rotate_left(1);
            self.count -= 1;
            self.is_partial = false;
        }
        self.batches[usize::from(self.count)] = batch;
        self.count += 1;
        self.last_timestamp = batch.timestamp;
    }

    pub(super) fn set_coordinator_epoch(&mut self, epoch: i32) {
        self.coordinator_epoch = epoch;
    }

    pub(super) fn set_last_timestamp(&mut self, timestamp: i64) {
        self.last_timestamp = timestamp;
    }

    pub(super) fn set_transaction_start(&mut self, start: Option<Offset>) {
        self.transaction_start = start;
    }

    pub(super) fn is_expired(&self, now_ms: i64, expiration_ms: i64) -> bool {
        self.transaction_start.is_none() && now_ms.saturating_sub(self.last_timestamp) >= expiration_ms
    }
}
