//! The cleaner's record filter: decides what is retained of one batch. Does no I/O.
//!
//! A record is retained if it is beyond the offset map's range, or if it is the latest of its key and not an
//! expired tombstone. A fully retained batch is copied unchanged. A batch with no retained records is
//! deleted, unless it is an active producer's last batch or the last of the cleaned range: then its header is
//! kept, to preserve the sequence numbers and the last offset. The first pass over a tombstone, or over a
//! marker whose transaction has no data left, sets the batch's delete horizon (KIP-534) to
//! `delete.retention.ms` from now.

use std::collections::HashMap;

use base::ids::{Offset, ProducerEpoch, ProducerId};
use wire::batch::Batch;
use wire::compress::{CompressionType, Compressors, Decompressors};
use wire::rebuild::{emptied, rebuilt};
use wire::record::{RecordView, RecordViews};

use super::offset_map::{NewestOffsets, OffsetMap};
use super::transactions::CleanedTransactions;
use crate::append::marker_of;
use crate::index::AbortedTransaction;

mod legacy;

pub(crate) use self::legacy::messages_of;

/// Returns the limit on the uncompressed size of a batch, which is held in memory as a whole. The limit admits what a
/// request could carry without compression. A larger batch makes its partition uncleanable.
pub(crate) fn records_bytes_max(compressed: &[u8]) -> usize {
    compressed.len().saturating_mul(4).max(128 << 20)
}

/// An active producer's last batch, which must be retained so that the producer's state can be rebuilt from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastRecord {
    /// The last offset of the producer's last data batch.
    Data(Offset),
    /// The producer's epoch, if the producer has no data batch in that epoch and only a marker records the epoch.
    Marker(ProducerEpoch),
}

/// The result of filtering a batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FilterResult {
    /// The batch is deleted.
    Deleted,
    /// The batch is retained unchanged.
    Unchanged,
    /// A rewritten batch was appended to the output buffer.
    Rewritten,
}

/// The filter's state during one pass over a log.
pub(crate) struct Filter<'a> {
    /// The latest offset of each key below `map_end`.
    pub(crate) map: &'a OffsetMap,
    /// The map's offsets as a bitmap, which saves most dirty records a hash lookup.
    pub(crate) newest: &'a NewestOffsets,
    /// The exclusive end of the offset map's range.
    pub(crate) map_end: Offset,
    /// The first uncleanable offset. The batch that ends there keeps at least its header.
    pub(crate) limit: Offset,
    pub(crate) last_records: &'a HashMap<ProducerId, LastRecord>,
    pub(crate) transactions: CleanedTransactions,
    pub(crate) now_ms: i64,
    /// Whether tombstones and markers are retained even after their delete horizon.
    pub(crate) retains_expired: bool,
    pub(crate) delete_retention_ms: i64,
    /// Whether the current segment retains tombstones of magic 0 and 1, which have no delete horizon.
    pub(crate) retain_legacy_tombstones: bool,
    /// The entries for the transaction index of the current output segment.
    pub(crate) retained_aborts: Vec<AbortedTransaction>,
    pub(crate) decompressors: Decompressors,
    pub(crate) compressors: Compressors,
}

/// The batch-level decision (Kafka's `BatchRetention`).
struct BatchRetention {
    /// Whether all records of the batch are deleted.
    discard: bool,
    /// Whether the header is retained even if the batch becomes empty.
    keep_header: bool,
    /// Whether the batch is a marker whose transaction has no data left.
    is_discardable_marker: bool,
}

impl Filter<'_> {
    /// Filters the batch in `bytes`, whose message format version is `magic`. If the batch is rewritten, the new batch
    /// is appended to `out`.
    ///
    /// # Errors
    /// The batch is corrupt.
    pub(crate) fn filter_batch(
        &mut self,
        bytes: &[u8],
        magic: i8,
        out: &mut Vec<u8>,
    ) -> Result<FilterResult, String> {
        if magic < 2 {
            return self.filter_legacy(bytes, out);
        }

        let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;

        // The decision for the whole batch comes first. `keep_header` keeps an empty batch if it is an active
        // producer's last batch, or the last of the cleaned range.
        let retention = self.batch_retention(&batch, bytes)?;
        if retention.discard {
            return Ok(if retention.keep_header {
                keep_only_header(&batch, out)
            } else {
                FilterResult::Deleted
            });
        }

        let decompressed;
        let uncompressed = match batch.attributes().compression() {
            Ok(CompressionType::None) => batch.payload(),
            Ok(_) if batch.record_count() == 0 => &[],
            Ok(compression) => {
                decompressed = self
                    .decompressors
                    .decompress(compression, batch.payload(), records_bytes_max(bytes))
                    .map_err(|error| error.to_string())?;
                &decompressed
            }
            Err(id) => return Err(format!("unknown compression type id: {id}")),
        };

        // An unexpired tombstone is treated like a record with a value.
        let horizon = batch.delete_horizon();
        let retain_tombstones = !self.is_expired(&batch);
        let mut kept: Vec<RecordView<'_>> = Vec::new();
        let mut has_tombstones = false;
        for record in RecordViews::new(&batch, uncompressed).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let retains_record = batch.attributes().is_control()
                || self.retains_record(record.offset, record.key, record.has_value || retain_tombstones);
            if retains_record {
                has_tombstones |= !record.has_value;
                kept.push(record);
            }
        }
        if kept.is_empty() {
            return Ok(if retention.keep_header {
                keep_only_header(&batch, out)
            } else {
                FilterResult::Deleted
            });
        }

        // The first pass that retains a tombstone or a discardable marker gives the batch its delete horizon.
        let new_horizon = (horizon.is_none() && (has_tombstones || retention.is_discardable_marker))
            .then(|| self.now_ms.saturating_add(self.delete_retention_ms));
        if new_horizon.is_none() && kept.len() == batch.record_count() as usize {
            return Ok(FilterResult::Unchanged);
        }
        rebuilt(&batch, &kept, new_horizon.or(horizon), &mut self.compressors, out);
        Ok(FilterResult::Rewritten)
    }

    /// Returns whether the batch's tombstones or marker have passed their delete horizon.
    fn is_expired(&self, batch: &Batch<'_>) -> bool {
        !self.retains_expired && batch.delete_horizon().is_some_and(|horizon| horizon <= self.now_ms)
    }

    /// Returns whether a record is retained. The caller sets `has_value` for an unexpired tombstone too.
    fn retains_record(&self, offset: Offset, key: Option<&[u8]>, has_value: bool) -> bool {
        if offset >= self.map_end {
            return true;
        }
        // Compacted topics reject null keys, but the topic may have had another cleanup policy before.
        let Some(key) = key else { return false };
        let is_newest = || self.map.get(key).is_none_or(|newest| offset >= newest);
        has_value && self.newest.contains(offset).unwrap_or_else(is_newest)
    }

    /// Decides what happens to the batch as a whole, and updates the tracked transactions.
    fn batch_retention(&mut self, batch: &Batch<'_>, bytes: &[u8]) -> Result<BatchRetention, String> {
        let is_control = batch.attributes().is_control();
        let (discard, is_discardable_marker) = if is_control {
            let committed = marker_of(bytes)?.map(|marker| marker.committed);
            let marker = self.transactions.on_control(batch, committed);
            self.retained_aborts.extend(marker.retained);
            (marker.discardable && self.is_expired(batch), marker.discardable)
        } else {
            (self.transactions.on_data(batch), false)
        };

        let is_last_of_producer = batch.has_producer_id()
            && match self.last_records.get(&batch.producer_id()) {
                Some(LastRecord::Data(offset)) => batch.last_offset() == *offset,
                Some(LastRecord::Marker(epoch)) => is_control && batch.producer_epoch() == *epoch,
                None => false,
            };
        let keep_header = is_last_of_producer || batch.next_offset() == self.limit;
        Ok(BatchRetention { discard, keep_header, is_discardable_marker })
    }
}

/// Appends the batch's header without records to `out`, unless the batch is already in that form.
fn keep_only_header(batch: &Batch<'_>, out: &mut Vec<u8>) -> FilterResult {
    let bytes = emptied(batch);
    if batch.record_count() == 0 && bytes[..] == batch.header().as_bytes()[..] {
        return FilterResult::Unchanged;
    }
    out.extend_from_slice(&bytes);
    FilterResult::Rewritten
}
