//! The last stable offset, where `read_committed` consumers stop, and the markers that advance it.

use base::ids::Offset;

use super::{CompletedTransaction, Marker, ProducerStateManager};
use crate::index::AbortedTransaction;

impl ProducerStateManager {
    /// Applies a marker that is staged or already in the log. Returns the transaction that the marker completes, if
    /// the producer had an open transaction.
    pub fn apply_marker(&mut self, marker: &Marker) -> Option<CompletedTransaction> {
        let entry = self.entries.entry(marker.producer_id).or_default();
        entry.set_epoch(marker.producer_epoch);
        entry.set_coordinator_epoch(marker.coordinator_epoch);
        entry.set_last_timestamp(marker.timestamp);
        let first_offset = entry.transaction_start();
        entry.set_transaction_start(None);
        self.advance(marker.offset.next());

        let first_offset = first_offset?;
        self.ongoing.remove(&first_offset);
        self.unreplicated.insert(first_offset, marker.offset);
        Some(CompletedTransaction {
            transaction: AbortedTransaction {
                producer_id: marker.producer_id,
                first_offset,
                last_offset: marker.offset,
                last_stable: self.ongoing.keys().next().copied().unwrap_or(marker.offset.next()),
            },
            committed: marker.committed,
        })
    }

    /// Returns the first offset of the earliest transaction that is open or whose marker is not yet below the
    /// high watermark.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let open = self.ongoing.keys().next();
        let decided = self.unreplicated.keys().next();
        open.into_iter().chain(decided).min().copied()
    }

    /// Removes completed transactions whose marker is below the high watermark.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        while let Some(first) = self.unreplicated.first_entry() {
            if *first.get() >= high_watermark {
                break;
            }
            first.remove();
        }
    }

    /// Returns the last stable offset: the first unstable offset, capped at the high watermark.
    pub fn last_stable(&self, high_watermark: Offset) -> Offset {
        self.first_unstable_offset().map_or(high_watermark, |offset| offset.min(high_watermark))
    }

    /// Removes the open transactions that have no record at or above the log start offset.
    ///
    /// A replay from the log start offset does not see such a transaction, but a snapshot or the recovery of a whole
    /// segment does. If a mirror has truncated the transaction's marker, the transaction would otherwise hold back the
    /// last stable offset after some restarts and not after others.
    pub(crate) fn remove_deleted_transactions(&mut self, log_start: Offset) {
        self.ongoing.retain(|_, id| {
            let Some(entry) = self.entries.get_mut(id) else { return true };
            let is_deleted = entry.last_batch().is_some_and(|last| last.last_offset < log_start);
            if is_deleted {
                entry.set_transaction_start(None);
            }
            !is_deleted
        });
    }

    /// Removes completed transactions whose marker is below the new log start offset.
    pub fn truncate_from_start(&mut self, start: Offset) {
        self.unreplicated.retain(|_, marker| *marker >= start);
    }
}
