//! The idempotent and transactional producer state of a log (KIP-98; Kafka's `ProducerStateManager`).
//!
//! ```text
//! producer 4711, epoch 3    last five batches: [20..29] [30..34] [35..35] [36..49] [50..59]   next: 60
//! ```
//! A client's batch with the epoch and sequence range of one of the last five batches is a duplicate: it gets its
//! original offsets and is not appended. Any other client batch of a known producer must have the next sequence
//! number, or 0 with a higher producer epoch. Followers do not check sequence numbers.
//!
//! Invariant: a batch is applied to the state when it is staged, that is, when it gets its offsets and before it is
//! written. The next batch is therefore checked against the staged batch even if both go into the same write. `end`
//! (Kafka's `mapEndOffset`) is the offset after the last batch applied. `duplicates_get_their_original_offsets` tests
//! that a staged batch counts for the sequence check.
//!
//! Idle producers without an open transaction expire from the state. After a restart or a truncation, the state can
//! also be incomplete:
//! - A snapshot has only each producer's last batch. A retry of one of the four before it is detected by
//!   scanning the local log, up to 1,000,000 offsets back. Beyond that, it fails with
//!   OUT_OF_ORDER_SEQUENCE_NUMBER.
//! - A snapshot omits completed transactions whose marker is not yet below the high watermark
//!   (`unreplicated`). After a reload, those no longer hold back the last stable offset.
//! - Without a snapshot, the log is replayed, which misses batches that retention or compaction deleted.
//!   After a clean shutdown, a log without any snapshot is assumed to have no producers.
//! - A full truncation discards the state. [`Log::start_after_remote`](crate::log::Log::start_after_remote)
//!   replaces it with the snapshot that it is given.
//!
//! `buffered_index_entries_are_rebuilt` and `periodic_snapshots_bound_the_replay` compare the recovered state with the
//! live state. Those tests do not cover transactions.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use wire::batch::Batch;

use crate::index::AbortedTransaction;

pub use self::entry::{BatchEntry, ProducerEntry};

mod deduplication;
mod entry;
mod epoch_and_sequence_checks;
mod last_stable_offset;
pub mod snapshot;

/// The state of all producers of one log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProducerStateManager {
    entries: BTreeMap<ProducerId, ProducerEntry>,
    /// The first offset of each open transaction, with its producer.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// The first offset and marker offset of each completed transaction whose marker is not yet below the high
    /// watermark. These transactions still hold back the last stable offset.
    unreplicated: BTreeMap<Offset, Offset>,
    /// The offset after the last batch applied (Kafka's `mapEndOffset`).
    end: Offset,
}

/// The header fields of a batch that affect the producer state, with its assigned offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the batch's first record.
    pub base_sequence: Sequence,
    /// The sequence number of the batch's last record.
    pub last_sequence: Sequence,
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The batch's max timestamp.
    pub timestamp: i64,
    /// Whether the batch belongs to a transaction.
    pub transactional: bool,
}

/// A marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch in the marker.
    pub producer_epoch: ProducerEpoch,
    /// The coordinator epoch in the marker.
    pub coordinator_epoch: i32,
    /// The marker's own offset.
    pub offset: Offset,
    /// When the marker was written, in ms.
    pub timestamp: i64,
    /// Whether the marker commits the transaction, rather than aborting it.
    pub committed: bool,
}

/// A transaction that a marker ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTransaction {
    /// The transaction's range, in the form of a transaction index entry.
    pub transaction: AbortedTransaction,
    /// Whether the transaction was committed.
    pub committed: bool,
}

impl CompletedTransaction {
    /// Returns the transaction index entry if the transaction was aborted.
    pub fn aborted(&self) -> Option<AbortedTransaction> {
        (!self.committed).then_some(self.transaction)
    }
}

/// Why a producer's batch or marker is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerRefusal {
    /// The error code for the response.
    pub code: ErrorCode,
    /// A detailed reason, for the broker's own log.
    pub reason: String,
}

impl ProducerBatch {
    /// Extracts the fields from a batch header. Returns `None` if the batch has no producer id.
    pub fn of(batch: &Batch<'_>) -> Option<Self> {
        batch.has_producer_id().then(|| Self {
            producer_id: batch.producer_id(),
            producer_epoch: batch.producer_epoch(),
            base_sequence: batch.base_sequence(),
            last_sequence: batch.last_sequence(),
            base_offset: batch.base_offset(),
            last_offset: batch.last_offset(),
            timestamp: batch.max_timestamp(),
            transactional: batch.attributes().is_transactional(),
        })
    }

    /// Returns the metadata that is cached for duplicate detection.
    pub(crate) fn entry(&self) -> BatchEntry {
        let delta = self.last_offset.0.saturating_sub(self.base_offset.0).clamp(0, i32::MAX.into());
        BatchEntry {
            last_sequence: self.last_sequence,
            last_offset: self.last_offset,
            offset_delta: delta as i32,
            timestamp: self.timestamp,
        }
    }
}

impl ProducerStateManager {
    /// Returns the state of an empty log that starts at `end`.
    pub fn starting_at(end: Offset) -> Self {
        Self { end, ..Self::default() }
    }

    /// Returns the offset after the last batch applied.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Advances the state's end offset over batches without a producer id.
    pub fn advance(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    /// Returns all producers, ordered by id.
    pub fn entries(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// Returns the number of producers.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no producers.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether any transaction has no marker yet.
    pub fn has_open_transaction(&self) -> bool {
        !self.ongoing.is_empty()
    }

    /// Returns one producer's state.
    pub fn entry(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.entries.get(&id)
    }

    /// Applies a data batch that is staged or already in the log.
    pub fn apply(&mut self, batch: &ProducerBatch) {
        let entry = self.entries.entry(batch.producer_id).or_default();
        entry.set_epoch(batch.producer_epoch);
        entry.push(batch.entry());
        if batch.transactional && entry.transaction_start().is_none() {
            entry.set_transaction_start(Some(batch.base_offset));
            self.ongoing.insert(batch.base_offset, batch.producer_id);
        }
        self.advance(batch.last_offset.next());
    }

    /// Expires producers that have been idle for `expiration_ms` and have no open transaction.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.entries.retain(|_, entry| !entry.is_expired(now_ms, expiration_ms));
    }
}

#[cfg(test)]
mod tests;
