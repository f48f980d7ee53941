//! Keeps a replica's entry in the [`storage::inventory`] current. The entry records the log end offset, the size of
//! the closed segments and the high watermark. The next startup uses the entry to detect data loss, but only after a
//! clean shutdown or a process crash. The entry proves nothing after a power loss, because it is fsynced only at a
//! clean shutdown.
//!
//! Invariants:
//! - `HostedReplica::settle` writes the new log end offset to the entry, without an fsync, before it
//!   acknowledges an append.
//! - Retention, compaction and truncation lower the entry before they shrink the log, and write it again
//!   afterwards, so that a crash in between does not look like data loss. The exception is an empty follower
//!   log that restarts at a lower offset (`Log::begin_with`): its entry is lowered only afterwards. When a
//!   replica is deleted, `ReplicaManager::delete_log` empties its entry first.
//!
//! The `ottla` test `a_leader_with_a_shortened_segment_is_not_elected` checks only that a loss is detected.

use base::ids::Offset;
use base::time::{MonoTime, Now};
use storage::Error;
use storage::inventory::Extent;

use super::HostedReplica;
use crate::partition::PartitionShared;
use crate::shard::Effects;

/// A high watermark that moves without an append is recorded at the next multiple of this, for all partitions
/// together.
const HIGH_WATERMARK_DELAY_NS: u64 = 250_000_000;

/// The last entry that was written.
pub(super) struct RecordedExtent {
    extent: Extent,
    /// The number of segments when the closed bytes were summed; 0 forces a new sum.
    segments: usize,
    pub(super) due: Option<MonoTime>,
}

impl RecordedExtent {
    /// Returns an extent that differs from every real one, so that the first update is written.
    pub(super) fn unknown(shared: &PartitionShared) -> Self {
        let high_watermark = shared.inventory.get().map_or(Offset::ZERO, |(_, known)| *known);
        Self { extent: Extent::new(Offset::NONE, u64::MAX, high_watermark), segments: 0, due: None }
    }
}

impl HostedReplica {
    /// Returns the highest known high watermark, including that of a previous process.
    pub(super) fn known_high_watermark(&self) -> Offset {
        let ends = self.log.ends();
        self.recorded.extent.high_watermark.max(ends.high_watermark).min(ends.log_end)
    }

    /// Writes the log's current extent to its inventory entry.
    pub(super) fn record_extent(&mut self, now: Now) -> Result<(), Error> {
        let (before, reader) = (self.recorded.extent, self.shared.reader());
        let segments = reader.segment_count();
        let has_rolled = std::mem::replace(&mut self.recorded.segments, segments) != segments;
        let closed_bytes = if has_rolled { reader.closed_bytes() } else { before.closed_bytes };
        let extent = Extent::new(self.log.ends().log_end, closed_bytes, self.known_high_watermark());

        // If only the high watermark has moved, the write is delayed.
        if extent != before && (extent.log_end, closed_bytes) == (before.log_end, before.closed_bytes) {
            let due = MonoTime(now.mono.0.next_multiple_of(HIGH_WATERMARK_DELAY_NS));
            if now.mono < *self.recorded.due.get_or_insert(due) {
                return Ok(());
            }
        }
        self.write_extent(extent)
    }

    /// Writes a high watermark whose delay has passed, without the cost of a whole [`HostedReplica::settle`].
    pub(in crate::shard) fn record_delayed_high_watermark(&mut self, now: Now, effects: &mut Effects) {
        let is_due = self.recorded.due.is_some_and(|due| due <= now.mono);
        if is_due
            && !self.log.is_offline()
            && !self.shared.is_offline()
            && let Err(error) = self.record_extent(now)
        {
            self.fail(&error, effects);
        }
    }

    /// Runs an operation that may delete segments or truncate to `log_end`, with the entry lowered meanwhile.
    pub(super) fn with_lowered_extent<T>(
        &mut self,
        log_end: Offset,
        now: Now,
        run: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let before = self.recorded.extent;
        self.write_extent(Extent::new(before.log_end.min(log_end), 0, before.high_watermark))?;
        self.recorded.segments = 0;
        let result = run(self)?;
        self.record_extent(now)?;
        Ok(result)
    }

    fn write_extent(&mut self, extent: Extent) -> Result<(), Error> {
        self.recorded.due = None;
        let has_changed = std::mem::replace(&mut self.recorded.extent, extent) != extent;
        self.shared.inventory.get().filter(|_| has_changed).map_or(Ok(()), |(entry, _)| entry.record(extent))
    }
}
