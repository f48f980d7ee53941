//! Duplicate detection for idempotent producers: a retry of one of the last five batches gets its original offsets and
//! is not appended.
//!
//! After a restart a producer retries its unacknowledged batches, but a snapshot stores only its last batch.
//! When a sequence number goes backwards, the log is scanned for the earlier batches, once per producer.

use std::ops::Range;

use base::ids::{Offset, ProducerId};
use wire::batch::Batch;

use super::{BatchEntry, ProducerBatch, ProducerStateManager};
use crate::error::Error;
use crate::log::Log;

impl ProducerStateManager {
    /// Returns the cached batch with the same producer epoch and sequence range, if there is one.
    pub fn duplicate(&self, batch: &ProducerBatch) -> Option<BatchEntry> {
        let entry = self.entries.get(&batch.producer_id)?;
        if entry.epoch() != batch.producer_epoch {
            return None;
        }
        entry.batches().find(|cached| {
            cached.base_sequence() == batch.base_sequence && cached.last_sequence == batch.last_sequence
        })
    }

    /// Returns the offsets to scan if `batch` may duplicate a batch that the producer snapshot omitted.
    pub(crate) fn duplicate_scan_range(&self, batch: &ProducerBatch) -> Option<Range<Offset>> {
        self.entries.get(&batch.producer_id)?.duplicate_scan_range(batch)
    }

    /// Adds batches that precede a producer's cached batches. `found` is ordered oldest first.
    pub(crate) fn prepend_batches(&mut self, id: ProducerId, found: &[BatchEntry]) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.prepend_batches(found);
        }
    }
}

impl Log {
    /// Reloads the producer's batches that precede its cached batches, and returns the batch that `retried`
    /// duplicates.
    pub(crate) fn find_duplicate_in_log(
        &mut self,
        retried: &ProducerBatch,
    ) -> Result<Option<BatchEntry>, Error> {
        let Some(range) = self.producers.duplicate_scan_range(retried) else { return Ok(None) };

        let mut found = Vec::new();
        let segments = self.segments();
        let first = segments.partition_point(|segment| segment.base() <= range.start).saturating_sub(1);
        for segment in segments[first..].iter().take_while(|segment| segment.base() < range.end) {
            let size = segment.size();
            let position = segment.find(range.start, size)?.map_or(size, |batch| batch.position);
            let mut scan = segment.scan(position, size)?;
            while let Some((scanned, bytes)) = segment.step(scan.next_for_replay())? {
                if scanned.base_offset >= range.end {
                    break;
                }

                let batch = Batch::parse_header(bytes).ok().filter(|batch| !batch.attributes().is_control());
                let written = batch.and_then(|batch| ProducerBatch::of(&batch));
                let is_same_producer = |candidate: &ProducerBatch| {
                    (candidate.producer_id, candidate.producer_epoch)
                        == (retried.producer_id, retried.producer_epoch)
                };
                found.extend(written.filter(is_same_producer).map(|candidate| candidate.entry()));
            }
        }

        // The batches that were found become the producer's cached batches, of which the last five are kept. The usual
        // duplicate check then applies.
        self.producers.prepend_batches(retried.producer_id, &found);
        Ok(self.producers.duplicate(retried))
    }
}
