//! Checks a segment's offset, time and transaction indexes against its batches, and rebuilds them.
//!
//! Any thread may run the check. A concurrent truncation or compaction can look like damage, so the log's owner checks
//! again before it rebuilds. Each index file is replaced atomically.

use std::collections::BTreeMap;
use std::ops::Range;

use base::ids::{Offset, ProducerId};
use base::time::Now;

use super::SegmentBounds;
use crate::append::marker_of;
use crate::error::Error;
use crate::index::{AbortedTransaction, OffsetEntry, TimeEntry};
use crate::log::Log;
use crate::read::LogReader;
use crate::recover::load_producers;
use crate::scan::BatchInfo;

/// The offset and time indexes that a segment's batches yield.
struct SparseIndexes {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    /// The largest timestamp so far.
    newest: TimeEntry,
    /// The position of the last indexed batch.
    indexed_at: u64,
}

impl SparseIndexes {
    fn add(&mut self, batch: &BatchInfo, interval: u32) {
        if batch.max_timestamp > self.newest.timestamp {
            self.newest = TimeEntry { timestamp: batch.max_timestamp, offset: batch.last_offset };
        }
        if batch.position - self.indexed_at > u64::from(interval) {
            self.offsets.push(OffsetEntry { offset: batch.last_offset, position: batch.position as u32 });
            self.indexed_at = batch.position;
            self.index_time();
        }
    }

    fn index_time(&mut self) {
        if self.newest.timestamp > self.times.last().map_or(-1, |last| last.timestamp) {
            self.times.push(self.newest);
        }
    }
}

impl LogReader {
    /// Returns the offsets of the local segment that contains `offset`.
    pub fn segment_range(&self, offset: Offset) -> Range<Offset> {
        let bounds = self.segment_bounds(offset);
        bounds.segment.base()..bounds.limit
    }

    /// Returns whether all indexes of the segment that contains `offset` agree with its batches.
    ///
    /// # Errors
    /// An I/O operation failed, a batch is corrupt, or the segment was deleted meanwhile.
    pub fn has_intact_indexes(&self, offset: Offset, now: Now) -> Result<bool, Error> {
        let bounds = self.segment_bounds(offset);
        Ok(self.corrected_sparse_indexes(&bounds)?.is_none()
            && self.corrected_aborts(&bounds, now)?.is_none())
    }

    /// Checks the transaction index of the segment that contains `offset` against its abort markers.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the index and the markers disagree, so that `read_committed` consumers would get aborted
    /// records or miss committed records. Also fails if an I/O operation failed, or the segment was deleted meanwhile.
    pub fn check_transaction_index(&self, offset: Offset, now: Now) -> Result<(), Error> {
        let bounds = self.segment_bounds(offset);
        match self.corrected_aborts(&bounds, now)? {
            Some(_) => {
                Err(bounds.segment.corrupt(0, "its transaction index does not match its markers".into()))
            }
            None => Ok(()),
        }
    }

    /// Returns rebuilt offset and time indexes if the stored indexes are wrong.
    fn corrected_sparse_indexes(&self, bounds: &SegmentBounds) -> Result<Option<SparseIndexes>, Error> {
        let SegmentBounds { segment, size, limit, is_active } = bounds;
        if *size == 0 {
            return Ok(None);
        }

        let interval = self.view().config.index_interval_bytes;
        let stored = unless_missing(segment.index_entries())?;
        let mut is_intact = stored.is_some();
        let (mut offsets, mut times) = stored.unwrap_or_default();
        // The owner may have appended since the bounds were copied.
        if segment.size() > *size {
            offsets.retain(|entry| entry.offset < *limit);
            times.retain(|entry| entry.offset < *limit);
        }

        let has_offsets = !offsets.is_empty();
        let last_time = times.last().map_or(-1, |last| last.timestamp);
        is_intact &= offsets.is_sorted_by(|previous, next| previous.offset < next.offset)
            && times.is_sorted_by(|previous, next| previous.timestamp < next.timestamp);

        // Walk the batches and both indexes together. The indexes are rebuilt on the way, in case they are needed.
        let mut offsets = offsets.into_iter().peekable();
        let mut times = times.into_iter().peekable();
        let newest = TimeEntry { timestamp: -1, offset: Offset::NONE };
        let mut rebuilt = SparseIndexes { offsets: Vec::new(), times: Vec::new(), newest, indexed_at: 0 };
        let mut scan = segment.scan(0, *size)?;
        while let Some(batch) = segment.step(scan.next_header())? {
            rebuilt.add(&batch, interval);
            // An entry that Kafka wrote may cover several batches of one append. Each offset entry is written together
            // with a time entry, so the time index must reach the largest timestamp up to this batch.
            if let Some(entry) = offsets.next_if(|entry| u64::from(entry.position) == batch.position) {
                is_intact &= (batch.base_offset..*limit).contains(&entry.offset);
                is_intact &= last_time >= rebuilt.newest.timestamp;
            }
            while let Some(entry) = times.next_if(|entry| entry.offset <= batch.last_offset) {
                is_intact &= entry.timestamp == rebuilt.newest.timestamp;
            }
        }

        if !is_active {
            // Retention takes the segment's largest timestamp from the last entry.
            rebuilt.index_time();
            is_intact &= last_time == rebuilt.newest.timestamp;
        }

        // No entry may be left over, and an empty offset index is acceptable only for a segment that needs at most one
        // entry.
        is_intact &= offsets.next().is_none() && times.next().is_none();
        is_intact &= has_offsets || rebuilt.offsets.len() <= 1;
        Ok((!is_intact).then_some(rebuilt))
    }

    /// Returns a rebuilt transaction index if the stored index is wrong.
    fn corrected_aborts(
        &self,
        bounds: &SegmentBounds,
        now: Now,
    ) -> Result<Option<Vec<AbortedTransaction>>, Error> {
        let mut stored = unless_missing(bounds.segment.aborted())?;
        let markers = abort_markers(bounds)?;
        // The owner may have appended since the bounds were copied.
        if bounds.segment.size() > bounds.size
            && let Some(stored) = &mut stored
        {
            stored.retain(|entry| entry.last_offset < bounds.limit);
        }

        // `replayed` holds the aborted transactions that a replay of the log finds, by marker offset. The log still
        // has all records from `complete_from` on.
        let (replayed, complete_from) = if markers.is_empty() {
            (BTreeMap::new(), Offset::ZERO)
        } else {
            self.replayed_aborts(bounds, now)?
        };

        let by_marker: BTreeMap<_, _> =
            stored.iter().flatten().map(|aborted| (aborted.last_offset, *aborted)).collect();
        let entry = |(marker, producer): (Offset, ProducerId)| {
            let replayed = replayed.get(&marker).copied();
            // The stored entry may know of records that retention or compaction has removed since.
            let is_plausible = |stored: &AbortedTransaction| {
                let first = replayed.map_or(marker, |replayed| replayed.first_offset);
                let is_first_removed =
                    (Offset::ZERO..first.min(complete_from)).contains(&stored.first_offset);
                stored.producer_id == producer
                    && (stored.first_offset == first || is_first_removed)
                    && stored.last_stable <= replayed.map_or(marker.next(), |replayed| replayed.last_stable)
            };
            by_marker.get(&marker).copied().filter(is_plausible).or(replayed)
        };

        let correct: Vec<_> = markers.into_iter().filter_map(entry).collect();
        Ok(if stored.as_ref() == Some(&correct) { None } else { Some(correct) })
    }

    /// Replays the producer state through a segment. Returns its aborted transactions by marker offset, and
    /// the offset from which the log still has all records.
    fn replayed_aborts(
        &self,
        bounds: &SegmentBounds,
        now: Now,
    ) -> Result<(BTreeMap<Offset, AbortedTransaction>, Offset), Error> {
        let (segments, config, first_dirty, start) = {
            let view = self.view();
            (view.segments.clone(), view.config.clone(), view.first_dirty, view.ends.local_log_start)
        };

        let base = bounds.segment.base();
        let is_compacted = config.cleanup_policy.compact || first_dirty.is_some();
        // A snapshot may have open transactions whose records and index entries compaction has removed.
        let is_cleaned = first_dirty.is_some_and(|first_dirty| base < first_dirty);
        let snapshots: Vec<Offset> = segments
            .iter()
            .map(|segment| segment.base())
            .filter(|offset| *offset <= base && !is_cleaned)
            .collect();

        let range = segments[0].base()..bounds.limit;
        let mut aborted = Vec::new();
        load_producers(&self.location(), &config, &segments, &snapshots, range, &mut aborted, now)?;
        let by_marker =
            aborted.into_iter().map(|transaction| (transaction.last_offset, transaction)).collect();
        Ok((by_marker, if is_compacted { bounds.limit } else { start }))
    }
}

/// Returns the offset and producer of each abort marker in a segment.
fn abort_markers(bounds: &SegmentBounds) -> Result<Vec<(Offset, ProducerId)>, Error> {
    let segment = &bounds.segment;
    let mut markers = Vec::new();
    let mut scan = segment.scan(0, bounds.size)?;
    while let Some((at, bytes)) = segment.step(scan.next_for_replay())? {
        if wire::batch::Batch::parse_header(bytes).is_ok_and(|batch| batch.attributes().is_control()) {
            let marker = marker_of(bytes).map_err(|reason| segment.corrupt(at.position, reason))?;
            markers.extend(
                marker.filter(|marker| !marker.committed).map(|marker| (marker.offset, marker.producer_id)),
            );
        }
    }
    Ok(markers)
}

/// Maps a missing index file to `None`.
fn unless_missing<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.is_gone() => Ok(None),
        read => read.map(Some),
    }
}

impl Log {
    /// Rebuilds the indexes of the segment that contains `offset`, if they disagree with the segment's batches.
    /// Returns whether any index was rebuilt.
    ///
    /// # Errors
    /// An I/O operation failed, or a batch is corrupt.
    pub fn rebuild_indexes(&mut self, offset: Offset, now: Now) -> Result<bool, Error> {
        self.check_online()?;
        self.write_staged(now)?;
        let bounds = self.reader.segment_bounds(offset);

        // The offset index is rebuilt first, because the replay for the transaction index uses it.
        let sparse = self.reader.corrected_sparse_indexes(&bounds)?;
        if let Some(indexes) = &sparse {
            bounds.segment.replace_indexes(&indexes.offsets, &indexes.times)?;
            if bounds.is_active {
                self.active.max_timestamp = (indexes.newest.timestamp, indexes.newest.offset);
                self.active.bytes_since_index_entry = bounds.size - indexes.indexed_at;
                self.active.index_bytes = bounds.segment.index_bytes()?;
            }
        }

        let aborts = self.reader.corrected_aborts(&bounds, now)?;
        if let Some(aborts) = &aborts {
            bounds.segment.replace_aborted(aborts)?;
        }
        Ok(sparse.is_some() || aborts.is_some())
    }
}
