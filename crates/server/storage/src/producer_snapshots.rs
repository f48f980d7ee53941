//! The lifecycle of producer snapshots. A snapshot is written at each roll, at shutdown, and periodically within a
//! large segment to bound the replay at startup. Snapshots are deleted with their segments.

use std::io::IoSlice;

use base::ids::Offset;

use crate::disk::{OpenMode, remove_if_there};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::log::Log;

/// A periodic snapshot is due after both this many bytes and [`SNAPSHOT_INTERVAL_BATCHES`] batches, which bounds the
/// header scan after a process crash. Both are required, because large batches are cheap to scan, and creating a file
/// can stall appends on a busy disk. The last two snapshots are kept; recovery loads the latest valid snapshot.
const SNAPSHOT_INTERVAL_BYTES: u64 = 16 << 20;
const SNAPSHOT_INTERVAL_BATCHES: u64 = 4096;

impl Log {
    /// Writes a producer snapshot at the log end offset, unless that snapshot exists.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn take_producer_snapshot(&mut self) -> Result<(), Error> {
        self.take_producer_snapshot_at(self.next_offset)
    }

    /// Returns whether a snapshot is due once the active segment has grown by another `bytes` and `batches`.
    pub(crate) fn is_periodic_snapshot_due(&self, bytes: u64, batches: u64) -> bool {
        self.active.batches_since_snapshot + batches >= SNAPSHOT_INTERVAL_BATCHES
            && self.active.segment.size() + bytes >= self.active.snapshot_at + SNAPSHOT_INTERVAL_BYTES
    }

    /// Writes a producer snapshot if the active segment has grown enough since the last snapshot.
    pub(crate) fn maybe_take_periodic_snapshot(&mut self) -> Result<(), Error> {
        if !self.is_periodic_snapshot_due(0, 0) {
            return Ok(());
        }

        self.active.snapshot_at = self.active.segment.size();
        self.active.batches_since_snapshot = 0;

        // Of the snapshots inside the active segment, only the new snapshot and the previous one are kept.
        let base = self.active.segment.base();
        let previous = self.snapshots.last().copied();
        self.take_producer_snapshot_at(self.next_offset)?;
        self.remove_snapshots(|snapshot| snapshot > base && Some(snapshot) < previous)
    }

    /// Writes the current producer state as the snapshot at offset `end`, unless that snapshot exists or the log is
    /// new.
    pub(crate) fn take_producer_snapshot_at(&mut self, end: Offset) -> Result<(), Error> {
        if self.snapshots.last() >= Some(&end) || (end == Offset::ZERO && self.producers.is_empty()) {
            return Ok(());
        }

        // No fsync is needed here: a torn snapshot fails its CRC, and recovery replays from the previous snapshot.
        let path = self.location.path(FileKind::ProducerSnapshot, end);
        let file = self.location.disk().open(&path, OpenMode::Truncate).context("create", &path)?;
        file.write_at(&mut [IoSlice::new(&self.producers.to_snapshot())], 0).context("write", &path)?;

        self.producers.advance(end);
        self.snapshots.push(end);
        self.durability.snapshots.push(end);
        self.durability.dir_changed = true;
        Ok(())
    }

    /// Removes snapshots below `start`, but never the newest.
    pub(crate) fn remove_snapshots_before(&mut self, start: Offset) -> Result<(), Error> {
        let newest = self.snapshots.last().copied();
        self.remove_snapshots(|snapshot| snapshot < start && Some(snapshot) != newest)
    }

    /// Removes the snapshots that match the predicate.
    pub(crate) fn remove_snapshots(&mut self, matches: impl Fn(Offset) -> bool) -> Result<(), Error> {
        for snapshot in self.snapshots.iter().filter(|snapshot| matches(**snapshot)) {
            let path = self.location.path(FileKind::ProducerSnapshot, *snapshot);
            remove_if_there(self.location.disk(), &path).context("remove", &path)?;
            // The removal must become durable: a restored snapshot could reflect truncated batches.
            self.durability.dir_changed = true;
        }
        self.snapshots.retain(|snapshot| !matches(*snapshot));
        self.durability.snapshots.retain(|snapshot| !matches(*snapshot));
        Ok(())
    }
}
