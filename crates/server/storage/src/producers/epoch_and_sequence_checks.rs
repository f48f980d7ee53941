//! Rejects the batches and markers of fenced producers and coordinators, and sequences that are out of order.

use base::error_code::ErrorCode;
use base::ids::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::{Marker, ProducerBatch, ProducerEntry, ProducerRefusal, ProducerStateManager};
use crate::append::Origin;

impl ProducerStateManager {
    /// Checks that a data batch may be appended.
    ///
    /// # Errors
    /// The producer epoch is fenced, the sequence is out of order, or the batch is not transactional while
    /// its producer has an open transaction.
    pub fn check(&self, batch: &ProducerBatch, origin: Origin) -> Result<(), ProducerRefusal> {
        let Some(entry) = self.entries.get(&batch.producer_id) else { return Ok(()) };
        if origin == Origin::Replication {
            return Ok(());
        }

        entry.check_epoch(batch.producer_id, batch.producer_epoch, batch.base_offset)?;
        if origin == Origin::Client {
            entry.check_sequence(batch)?;
        }

        if entry.transaction_start().is_some() && !batch.transactional {
            return Err(ProducerRefusal {
                code: ErrorCode::INVALID_TXN_STATE,
                reason: format!("producer {} has an open transaction", batch.producer_id),
            });
        }
        Ok(())
    }

    /// Checks that a transaction marker may be appended.
    ///
    /// # Errors
    /// The marker's producer epoch or coordinator epoch is fenced.
    pub fn check_marker(&self, marker: &Marker, origin: Origin) -> Result<(), ProducerRefusal> {
        let Some(entry) = self.entries.get(&marker.producer_id) else { return Ok(()) };
        entry.check_epoch(marker.producer_id, marker.producer_epoch, marker.offset)?;

        // A marker of transaction version 2 bumps the epoch. A marker that has the open transaction's own epoch is
        // thus a delayed marker of an earlier transaction.
        let is_open = entry.transaction_start().is_some();
        if origin == Origin::EpochMarker && is_open && marker.producer_epoch == entry.epoch() {
            return Err(ProducerRefusal {
                code: ErrorCode::INVALID_PRODUCER_EPOCH,
                reason: format!(
                    "the marker of producer {} has the epoch {} of the open transaction, and ended an earlier one",
                    marker.producer_id, marker.producer_epoch
                ),
            });
        }

        if marker.coordinator_epoch < entry.coordinator_epoch() {
            return Err(ProducerRefusal {
                code: ErrorCode::TRANSACTION_COORDINATOR_FENCED,
                reason: format!(
                    "coordinator epoch {} of producer {} is older than {}",
                    marker.coordinator_epoch,
                    marker.producer_id,
                    entry.coordinator_epoch()
                ),
            });
        }
        Ok(())
    }
}

impl ProducerEntry {
    fn check_epoch(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
        offset: Offset,
    ) -> Result<(), ProducerRefusal> {
        if epoch >= self.epoch() {
            return Ok(());
        }
        Err(ProducerRefusal {
            code: ErrorCode::INVALID_PRODUCER_EPOCH,
            reason: format!(
                "epoch {epoch} of producer {id} at offset {offset} is older than {}",
                self.epoch()
            ),
        })
    }

    /// Checks that a batch continues the producer's sequence numbers, which start at 0 in each producer epoch.
    fn check_sequence(&self, batch: &ProducerBatch) -> Result<(), ProducerRefusal> {
        let refused = |what: &str| {
            Err(ProducerRefusal {
                code: ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
                reason: format!(
                    "sequence {} of producer {} with epoch {} at offset {} {what}; last is {:?} of epoch {}",
                    batch.base_sequence,
                    batch.producer_id,
                    batch.producer_epoch,
                    batch.base_offset,
                    self.last_batch().map(|last| last.last_sequence.0),
                    self.epoch(),
                ),
            })
        };

        if self.epoch() == ProducerEpoch::NONE {
            // Without a known epoch there is no sequence to check against.
            return Ok(());
        }
        if batch.producer_epoch != self.epoch() {
            return if batch.base_sequence.0 == 0 {
                Ok(())
            } else {
                refused("is not 0 in a new producer epoch")
            };
        }

        // A negative last sequence means that none is known, so the sequence numbers start at 0.
        let next = match self.last_batch() {
            Some(last) if last.last_sequence.0 >= 0 => last.last_sequence.advanced(1),
            _ => Sequence(0),
        };
        if batch.base_sequence == next { Ok(()) } else { refused("is out of order") }
    }
}
