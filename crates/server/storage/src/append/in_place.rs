//! Tells whether an append is "in place", which means that it only writes to files that already exist.
//!
//! Any other append rolls the segment, creates an index or a snapshot, or syncs the leader epochs. Those calls can
//! wait for the disk, so an owner that also serves other logs makes them on another thread.
//!
//! Invariant: after batches are staged in place, [`Log::write_staged`] creates, syncs, renames and removes no file
//! (`an_append_in_place_changes_no_file`).

use base::ids::LeaderEpoch;
use base::time::Now;
use wire::batch::{Batch, Batches};

use super::marker_of;
use crate::log::Log;

/// The batches that the next write adds to the active segment.
pub(super) struct Growth {
    bytes: usize,
    batches: usize,
    latest_epoch: Option<LeaderEpoch>,
}

impl Log {
    /// Returns whether passing `batches` to [`Log::begin_with`] and [`Log::stage_replicated`], and then writing them,
    /// would be an append in place.
    pub fn replicates_in_place(&self, now: Now, batches: &[u8]) -> bool {
        let mut growth = self.staged_growth();
        let mut position = 0;
        for batch in Batches::new(batches).map_while(Result::ok) {
            let is_abort = batch.attributes().is_control()
                && matches!(marker_of(&batches[position..]), Ok(Some(marker)) if !marker.committed);
            position += batch.size();
            if batch.base_offset() < self.next_offset
                || !self.grows_in_place(&mut growth, &batch, is_abort, now)
            {
                return false;
            }
        }
        true
    }

    /// Returns the growth from the batches that are already staged.
    pub(super) fn staged_growth(&self) -> Growth {
        Growth {
            bytes: self.staged.bytes,
            batches: self.staged.batches.len(),
            latest_epoch: self.latest_epoch,
        }
    }

    /// Adds `batch` to `growth`, the batches of the next write, and returns whether writing all of them is still an
    /// append in place. `is_abort` says whether the batch is an abort marker.
    pub(super) fn grows_in_place(
        &self,
        growth: &mut Growth,
        batch: &Batch<'_>,
        is_abort: bool,
        now: Now,
    ) -> bool {
        if self.must_roll(now, growth.bytes, batch) {
            return false;
        }

        growth.bytes += batch.size();
        growth.batches += 1;

        // A leader epoch that goes back must be fsynced to the checkpoint before the write.
        let epoch = Some(batch.partition_leader_epoch());
        let lowers_epoch = growth.latest_epoch > epoch;
        growth.latest_epoch = epoch;
        if lowers_epoch || self.epoch_checkpoint.has_decreased() {
            return false;
        }

        // A segment's first abort marker creates its transaction index.
        if is_abort && !self.active.segment.has_transaction_index() {
            return false;
        }

        // The indexes must have room for as many entries as the write could add, so that no index file has to be
        // created or truncated. A batch adds at most one entry, and only after more than `index.interval.bytes` since
        // the previous entry.
        let unindexed_bytes = self.active.bytes_since_index_entry + growth.bytes as u64;
        let intervals = unindexed_bytes / (u64::from(self.config.index_interval_bytes) + 1);
        let entries_max = growth.batches.min(intervals as usize);
        if entries_max > 0 && !self.active.segment.indexes_in_place(entries_max) {
            return false;
        }

        !self.is_periodic_snapshot_due(growth.bytes as u64, growth.batches as u64)
    }
}
