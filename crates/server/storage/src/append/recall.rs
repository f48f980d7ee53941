//! Duplicate detection for batches that are older than the producer snapshot's entry.
//!
//! After a restart a producer retries its unacknowledged batches, but a snapshot stores only its last batch.
//! When a sequence number goes backwards, the log is scanned for the earlier batches, once per producer.

use wire::batch::Batch;

use crate::error::Error;
use crate::log::Log;
use crate::producers::{BatchEntry, ProducerBatch};

impl Log {
    /// Reloads the producer's batches that precede its cached ones, and returns the one that `sent`
    /// duplicates.
    pub(super) fn recall(&mut self, sent: &ProducerBatch) -> Result<Option<BatchEntry>, Error> {
        let Some(among) = self.producers.may_stand_in(sent) else { return Ok(None) };
        let mut found = Vec::new();
        let segments = self.segments();
        let first = segments.partition_point(|segment| segment.base() <= among.start).saturating_sub(1);
        for segment in segments[first..].iter().take_while(|segment| segment.base() < among.end) {
            let size = segment.size();
            let position = segment.find(among.start, size)?.map_or(size, |batch| batch.position);
            let mut scan = segment.scan(position, size)?;
            while let Some((at, bytes)) = segment.step(scan.next_producer())? {
                if at.base_offset >= among.end {
                    break;
                }
                let batch = Batch::parse_header(bytes).ok().filter(|batch| !batch.attributes().is_control());
                let written = batch.and_then(|batch| ProducerBatch::of(&batch));
                let is_its = |one: &ProducerBatch| {
                    (one.producer_id, one.producer_epoch) == (sent.producer_id, sent.producer_epoch)
                };
                found.extend(written.filter(is_its).map(|one| one.entry()));
            }
        }
        self.producers.recall(sent.producer_id, &found);
        Ok(self.producers.duplicate(sent))
    }
}
