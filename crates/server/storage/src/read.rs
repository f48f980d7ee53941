//! Reading a log from any thread.
//!
//! A read returns a range of a segment file without copying the bytes. Near the log end offset, the range comes from
//! the in-memory view. Older reads search the offset index and read a few headers. One in [`CRC_SAMPLE_INTERVAL`] of
//! those older reads verifies its first batch's CRC, so that the broker itself reports on-disk corruption. Only
//! [`LogReader::read_cached`] returns batches without touching the file.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use base::ids::{LeaderEpoch, Offset};
use base::sync::{Mutex, MutexGuard};
use bytes::Bytes;
use wire::piece::Piece;

use crate::batch_cache::{BatchCache, RUN_BYTES_MAX};
use crate::error::Error;
use crate::file_names::TopicPartition;
use crate::leader_epochs::LeaderEpochCache;
use crate::location::LogLocation;
use crate::log::Checkpoint;
use crate::segment::Segment;
use crate::view::{Ends, View};

mod aborted_transactions;
pub(crate) mod timestamp_lookup;

pub use self::timestamp_lookup::TimestampOffset;
pub use crate::index::AbortedTransaction;

/// One in this many reads that begin before the recent batches verifies a CRC.
const CRC_SAMPLE_INTERVAL: u32 = 64;

/// The thread-safe read side of a log. A read holds the view's lock only to copy from the view, never during I/O.
pub struct LogReader {
    location: Mutex<Arc<LogLocation>>,
    view: Mutex<View>,
    epochs: Mutex<LeaderEpochCache>,
    /// The number of reads that began before the recent batches.
    uncached_reads: AtomicU32,
    cache: OnceLock<Arc<BatchCache>>,
    /// Whether writes go to the cache too.
    is_caching: AtomicBool,
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct ReadAt {
    /// The batches, starting with the batch that contains the fetch offset. The last batch may be partial. `None` if
    /// there are no batches.
    pub records: Option<Piece>,
    /// Whether nothing was returned because the first batch alone is larger than `max_bytes`.
    pub first_batch_incomplete: bool,
    /// Whether further readable segments follow the segment of these records, so that waiting would not enlarge this
    /// read.
    pub next_segment_follows: bool,
    /// The log's offsets at the time of the read.
    pub ends: Ends,
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the local log start offset or above the log end offset.
    #[error("offset {offset} is outside of [{}, {}]", ends.log_start, ends.log_end)]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log's offsets at the time of the read.
        ends: Ends,
    },
    /// An I/O operation failed, or a batch is corrupt.
    #[error(transparent)]
    Storage(#[from] Error),
}

/// The part of the view that a read needs, copied under the lock.
struct ReadPlan {
    ends: Ends,
    segments: Arc<[Arc<Segment>]>,
    /// The index of the segment that contains the fetch offset.
    index: usize,
    active_size: u64,
    /// The start and end positions of the first batch, if that batch is among the recent batches.
    first: Option<(u64, u64)>,
    /// The position in the active segment at which the read must end, if known.
    limit: Option<u64>,
    /// Whether to verify the first batch's CRC.
    sampled: bool,
}

impl LogReader {
    pub(crate) fn new(location: Arc<LogLocation>, view: View, epochs: LeaderEpochCache) -> Arc<Self> {
        Arc::new(Self {
            location: Mutex::new(location),
            view: Mutex::new(view),
            epochs: Mutex::new(epochs),
            uncached_reads: AtomicU32::new(0),
            cache: OnceLock::new(),
            is_caching: AtomicBool::new(false),
        })
    }

    /// Returns the partition directory.
    pub fn dir(&self) -> Arc<Path> {
        self.location().dir()
    }

    /// Renames the partition directory while the log is in use, as on topic deletion. Open files stay open,
    /// and others are opened at the new path.
    ///
    /// # Errors
    /// An I/O operation failed; [`LogReader::dir`] returns the directory's current path.
    pub fn rename_dir(&self, to: &Path) -> Result<(), Error> {
        self.location().rename(to)
    }

    /// Returns a consistent snapshot of the log's offsets.
    pub fn ends(&self) -> Ends {
        self.view().ends
    }

    /// Returns the log's entries for the checkpoint files, under the name `topic_partition`.
    pub fn checkpoint(&self, topic_partition: TopicPartition) -> Checkpoint {
        let view = self.view();
        let log_start = view.ends.log_start;
        Checkpoint {
            topic_partition,
            recovery_point: view.recovery_point,
            log_start: (view.tiering.is_some() || log_start > view.segments[0].base()).then_some(log_start),
            high_watermark: view.ends.high_watermark,
            first_dirty: view.first_dirty,
        }
    }

    /// Reads up to `max_bytes`, from the batch that contains `from` to the last batch that ends below `up_to`. With
    /// `min_one_batch`, the first batch is returned even if it is larger. Only the last batch may be partial.
    ///
    /// # Errors
    /// The offset is outside of the log, or an I/O operation failed.
    pub fn read(
        &self,
        from: Offset,
        up_to: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<ReadAt, ReadError> {
        let mut retried = false;
        loop {
            let plan = self.plan_read(from, up_to)?;
            match plan.read(from, up_to.min(plan.ends.log_end), max_bytes, min_one_batch) {
                Ok(found) => return Ok(found),
                // The segment was deleted after the view was copied; retry with a fresh view.
                Err(error) if !retried && error.is_gone() => retried = true,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Like [`LogReader::read`], but from memory. Returns `None` unless there are batches to return, all of them
    /// are in the cache, and they fit `max_bytes`.
    pub fn read_cached(&self, from: Offset, up_to: Offset, max_bytes: usize) -> Option<Bytes> {
        let cache = self.cache.get()?;
        let view = self.view();
        if from < view.ends.local_log_start {
            return None;
        }

        let (range, keys) = view.recent.range(from, up_to, view.active_size)?;
        if range.end - range.start > max_bytes.min(RUN_BYTES_MAX) as u64 {
            return None;
        }
        cache.read(range, keys)
    }

    /// Sets the log's cache. A second call changes nothing.
    pub fn use_cache(&self, cache: &Arc<BatchCache>) {
        self.cache.get_or_init(|| cache.clone());
    }

    /// Sets whether later writes are copied to the cache, which pays only if the log has readers.
    pub fn set_caching(&self, is_caching: bool) {
        self.is_caching.store(is_caching, Ordering::Relaxed);
    }

    pub(crate) fn cache_for_writes(&self) -> Option<&Arc<BatchCache>> {
        self.cache.get().filter(|_| self.is_caching.load(Ordering::Relaxed))
    }

    /// Answers OffsetForLeaderEpoch (KIP-101, KIP-279): returns the largest epoch at or below `epoch` and its
    /// end offset. Returns `None` if `epoch` is undefined or above the latest.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let log_end = self.ends().log_end;
        self.epochs().end_offset_for(epoch, log_end)
    }

    /// Returns the start offset of the first leader epoch at or above `epoch`, if there is one.
    pub fn start_of_epoch(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.epochs().start_of(epoch)
    }

    /// Returns the latest leader epoch.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs().latest()
    }

    /// Returns the leader epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs().epoch_of(offset)
    }

    /// Returns the total size of the local segments.
    pub fn size_bytes(&self) -> u64 {
        let view = self.view();
        (0..view.segments.len()).map(|index| view.size_of(index)).sum()
    }

    /// Returns the total size of the local segments except the active segment.
    pub fn closed_bytes(&self) -> u64 {
        self.view().segments.iter().rev().skip(1).map(|segment| segment.size()).sum()
    }

    /// Returns the number of local segments.
    pub fn segment_count(&self) -> usize {
        self.view().segments.len()
    }

    /// Estimates the bytes between two offsets without I/O. The result is exact near the log end offset.
    pub fn bytes_between(&self, from: Offset, up_to: Offset) -> u64 {
        self.view().bytes_between(from, up_to)
    }

    /// Points the reader at another directory, after a move between log directories.
    pub(crate) fn set_location(&self, location: Arc<LogLocation>) {
        *self.location.lock() = location;
    }

    pub(crate) fn location(&self) -> Arc<LogLocation> {
        self.location.lock().clone()
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    pub(crate) fn epochs(&self) -> MutexGuard<'_, LeaderEpochCache> {
        self.epochs.lock()
    }

    /// Checks the fetch offset, and copies from the view what the read needs.
    fn plan_read(&self, from: Offset, up_to: Offset) -> Result<ReadPlan, ReadError> {
        let view = self.view();
        let ends = view.ends;
        if from < ends.local_log_start || from > ends.log_end {
            return Err(ReadError::OffsetOutOfRange { offset: from, ends });
        }

        // Most partitions of a consumer's fetch have nothing new, and need no positions.
        let is_empty = from >= up_to;
        let first = if is_empty { None } else { view.recent.find(from, view.active_size) };
        let limit = if is_empty || up_to >= ends.log_end {
            Some(view.active_size)
        } else {
            view.recent.find(up_to, view.active_size).map(|(position, _)| position)
        };

        Ok(ReadPlan {
            ends,
            segments: view.segments.clone(),
            index: view.segment_of(from),
            active_size: view.active_size,
            first,
            limit,
            sampled: !is_empty
                && first.is_none()
                && self.uncached_reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(CRC_SAMPLE_INTERVAL),
        })
    }
}

impl ReadPlan {
    /// Returns a file range with the batches from the one that contains `from`, below `up_to` and within one segment.
    /// With `min_one_batch`, the first batch is returned even if it exceeds `max_bytes`.
    fn read(
        &self,
        from: Offset,
        up_to: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<ReadAt, Error> {
        let nothing = ReadAt {
            records: None,
            first_batch_incomplete: false,
            next_segment_follows: false,
            ends: self.ends,
        };
        if from >= up_to {
            return Ok(nothing);
        }

        // Compaction may have removed the rest of a segment, and the read then continues in the next segment.
        for index in self.index..self.segments.len() {
            let segment = &self.segments[index];
            let is_active = index + 1 == self.segments.len();
            let size = if is_active { self.active_size } else { segment.size() };

            // `first` holds the start and end positions of the first batch. `self.first` has them already if that
            // batch is among the recent batches in memory.
            let first = match self.first {
                Some(first) if is_active => first,
                _ => match segment.find(from, size)? {
                    Some(batch) => (batch.position, batch.end()),
                    None => continue,
                },
            };

            // A sampled read verifies the first batch's CRC.
            if self.sampled {
                segment.step(segment.scan(first.0, first.1)?.next_verified())?;
            }

            let end = self.end_in(index, size, up_to)?;
            return Ok(match range(first, end, max_bytes, min_one_batch) {
                ReadRange::Empty => nothing,
                ReadRange::TooSmall => ReadAt { first_batch_incomplete: true, ..nothing },
                ReadRange::Bytes(length) => {
                    let records = segment.range(first.0, length)?;
                    let next = self.segments.get(index + 1);
                    let next_segment_follows = next.is_some_and(|next| next.base() < up_to);
                    ReadAt { records: Some(records), next_segment_follows, ..nothing }
                }
            });
        }
        Ok(nothing)
    }

    /// Returns the position of the segment's first batch that contains or follows `up_to`, or else the segment's size.
    fn end_in(&self, index: usize, size: u64, up_to: Offset) -> Result<u64, Error> {
        match self.segments.get(index + 1) {
            Some(next) if next.base() <= up_to => return Ok(size),
            None if self.limit.is_some() => return Ok(self.limit.unwrap_or(size)),
            _ => {}
        }
        Ok(self.segments[index].find(up_to, size)?.map_or(size, |batch| batch.position))
    }
}

/// How much of a segment a read returns.
enum ReadRange {
    /// Nothing may be read yet.
    Empty,
    /// The first batch does not fit.
    TooSmall,
    Bytes(usize),
}

/// Decides how many bytes to read. `first` is the start and end position of the first batch, and `end` is the position
/// that the read must not pass.
fn range(first: (u64, u64), end: u64, max_bytes: usize, min_one_batch: bool) -> ReadRange {
    let (position, first_end) = first;
    let Some(available) = end.checked_sub(position).filter(|available| *available > 0) else {
        return ReadRange::Empty;
    };
    let available = usize::try_from(available).unwrap_or(usize::MAX);
    let first_size = usize::try_from(first_end - position).unwrap_or(usize::MAX);
    if max_bytes < first_size {
        return if min_one_batch { ReadRange::Bytes(first_size.min(available)) } else { ReadRange::TooSmall };
    }
    ReadRange::Bytes(available.min(max_bytes))
}

impl View {
    fn bytes_between(&self, from: Offset, up_to: Offset) -> u64 {
        if up_to <= from {
            return 0;
        }
        let (first, last) = (self.segment_of(from), self.segment_of(up_to));
        let between: u64 = (first..last).map(|index| self.size_of(index)).sum();
        (between + self.position_in(last, up_to)).saturating_sub(self.position_in(first, from))
    }

    /// Estimates the position of `offset` in a segment.
    fn position_in(&self, index: usize, offset: Offset) -> u64 {
        let size = self.size_of(index);
        if offset >= self.ends.log_end {
            return size;
        }
        let next = self.segments.get(index + 1);
        if next.is_none()
            && let Some((position, _)) = self.recent.find(offset, self.active_size)
        {
            return position;
        }

        // Interpolate, assuming records of equal size.
        let base = self.segments[index].base();
        let end = next.map_or(self.ends.log_end, |next| next.base());
        let records = (end.0 - base.0).max(1) as u128;
        let part = (offset.0.saturating_sub(base.0)).max(0) as u128;
        (u128::from(size) * part / records) as u64
    }
}
