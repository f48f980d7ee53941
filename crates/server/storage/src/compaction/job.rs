//! One compaction: builds the offset map, then rewrites each group of segments without its obsolete records.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::ids::{Offset, ProducerId};
use base::time::WallTime;
use wire::batch::Batch;
use wire::compress::{CompressionType, Compressors, Decompressors};
use wire::record::RecordViews;

use super::filter::{Filter, FilterResult, LastRecord, messages_of, records_bytes_max};
use super::offset_map::{Digest, NewestOffsets, OffsetMap};
use super::output::{CleanedSegmentWriter, UnsyncedSegment};
use super::plan::{SegmentSizes, groups};
use super::transactions::CleanedTransactions;
use super::{CancelToken, Cleanable};
use crate::append::marker_of;
use crate::config::LogConfig;
use crate::error::{Error, IoContext};
use crate::index::AbortedTransaction;
use crate::location::LogLocation;
use crate::scan::Scan;
use crate::segment::Segment;

/// The bytes of I/O between two checks for throttling and cancellation.
const THROTTLE_CHECK_BYTES: usize = 64 * 1024;
/// The minimum size of an I/O buffer.
const BUFFER_MIN: usize = 4 * 1024;

/// Throttles and cancels a compaction.
pub trait Throttler {
    /// Reports the bytes read and written since the last call, and may block. Returns false to abort.
    fn throttle(&mut self, bytes: usize) -> bool;
}

/// The memory limits of one compaction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanMemory {
    /// The offset map's size: `log.cleaner.dedupe.buffer.size` ÷ `log.cleaner.threads`. The bitmap of latest
    /// offsets takes up to a 64th more.
    pub map_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`.
    pub load_factor: f64,
    /// The size of the read and write buffers, which get half each: `log.cleaner.io.buffer.size` ÷
    /// `log.cleaner.threads`. A buffer grows to fit a larger batch.
    pub io_bytes: usize,
}

/// Why a compaction ended early. The job's `.cleaned` files are removed; segments already swapped in remain valid.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// The log was truncated, closed or partly deleted, or the node is shutting down.
    #[error("the compaction was aborted")]
    Aborted,
    /// The offset map cannot hold the keys of the first dirty batch.
    #[error("log.cleaner.dedupe.buffer.size is too small for the keys of one batch")]
    NoRoom,
    /// An I/O operation failed, or a batch is corrupt.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// A compaction's statistics so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CleanStats {
    /// Bytes of the segments that were filtered.
    pub bytes_read: u64,
    /// Bytes written to the cleaned segments.
    pub bytes_written: u64,
    /// Bytes read to build the offset map.
    pub map_bytes_read: u64,
    /// How full the map was, from 0 to 1.
    pub map_utilization: f64,
}

/// A compaction that has not started, as returned by [`crate::log::Log::clean_job`].
pub struct CleanJob {
    pub(super) location: Arc<LogLocation>,
    pub(super) config: Arc<LogConfig>,
    /// All segments of the log. From the index `end` on, only the segments' transaction indexes are read.
    pub(super) segments: Arc<[Arc<Segment>]>,
    /// The index of the first segment that is not cleaned.
    pub(super) end: usize,
    pub(super) plan: Cleanable,
    pub(super) last_records: HashMap<ProducerId, LastRecord>,
    pub(super) cancel_token: CancelToken,
    pub(super) now: WallTime,
    pub(super) retains_expired: bool,
}

/// A compaction whose offset map is built, and which produces the cleaned segments one at a time.
pub struct CleanRound {
    job: CleanJob,
    memory: CleanMemory,
    map: OffsetMap,
    newest: NewestOffsets,
    map_end: Offset,
    /// The groups that remain to be cleaned, as ranges of the job's segments.
    groups: std::vec::IntoIter<Range<usize>>,
    /// Transaction state, carried from one group to the next.
    transactions: CleanedTransactions,
    codecs: (Decompressors, Compressors),
    /// Tombstones of magic 0 and 1 are deleted from segments last modified at or before this time.
    legacy_horizon_ms: i64,
    stats: CleanStats,
    /// The number of segments that were written, and that the log has not yet swapped in.
    unswapped: Arc<AtomicUsize>,
}

/// A completed compaction, to be passed to [`crate::log::Log::cleaned`].
pub struct CleanDone {
    /// The new first dirty offset.
    pub(super) up_to: Offset,
    pub(super) cancel_token: CancelToken,
}

impl CleanJob {
    /// Makes the job keep tombstones and transaction markers, even if their delete horizon has passed.
    pub fn retain_expired(&mut self) {
        self.retains_expired = true;
    }

    /// Builds the offset map from the dirty section of the log.
    ///
    /// # Errors
    /// See [`CleanError`].
    pub fn map(self, memory: CleanMemory, throttler: &mut dyn Throttler) -> Result<CleanRound, CleanError> {
        let dirty_offsets = self.plan.first_uncleanable.0 - self.plan.first_dirty.0;
        let mut mapping = OffsetMapBuilder {
            map: OffsetMap::new(memory.map_bytes, memory.load_factor, dirty_offsets.max(0) as u64),
            end: self.plan.first_dirty,
            transactions: CleanedTransactions::new(self.aborted(self.plan.first_dirty)?),
            decompressors: Decompressors::new(),
            digests: Vec::new(),
            bytes_read: 0,
        };
        mapping.fill(&self, memory.io_bytes, &mut Throttle::new(throttler, &self.cancel_token))?;
        let OffsetMapBuilder { map, end: map_end, decompressors, bytes_read, .. } = mapping;
        if map_end <= self.plan.first_dirty {
            return Err(CleanError::NoRoom);
        }

        // The map may have filled up early. Only the segments that begin below the end of its range are cleaned.
        let covered = self.segments[..self.end].partition_point(|segment| segment.base() < map_end);
        let sizes: Vec<SegmentSizes> = self.segments[..covered]
            .iter()
            .map(|segment| SegmentSizes::of(segment))
            .collect::<Result<_, _>>()?;
        let groups = groups(
            &sizes,
            self.config.segment_bytes.into(),
            self.config.segment_index_bytes as usize,
            self.plan.first_uncleanable,
        );

        // Tombstones of the formats v0 and v1 have no delete horizon. They are retained only in segments that were
        // modified after this time.
        let clean =
            self.segments[..covered].partition_point(|segment| segment.base() < self.plan.first_dirty);
        let legacy_horizon_ms = match self.segments[..clean].last() {
            Some(newest) => newest.modified()?.0.saturating_sub(self.config.delete_retention_ms),
            None => 0,
        };

        let stats = CleanStats {
            map_bytes_read: bytes_read,
            map_utilization: map.utilization(),
            ..Default::default()
        };

        // `newest` is a bitmap of the map's offsets. Its last argument is a number of bits, which limits the bitmap to
        // 1/64 of the map's memory. The aborted transactions are listed again from offset 0, because the map covered
        // only the dirty section, but cleaning starts at the log's first segment.
        Ok(CleanRound {
            transactions: CleanedTransactions::new(self.aborted(Offset::ZERO)?),
            newest: map.newest(self.plan.first_dirty, map_end, memory.map_bytes / 64 * 8),
            memory,
            map,
            map_end,
            groups: groups.into_iter(),
            codecs: (decompressors, Compressors::new()),
            legacy_horizon_ms,
            stats,
            unswapped: Arc::default(),
            job: self,
        })
    }

    /// Returns the aborted transactions that overlap the range from `from` to the first uncleanable offset.
    fn aborted(&self, from: Offset) -> Result<Vec<AbortedTransaction>, CleanError> {
        let mut found = Vec::new();
        let first = self.segments.partition_point(|segment| segment.base() <= from).saturating_sub(1);
        for segment in &self.segments[first..] {
            for transaction in segment.aborted().map_err(abort_if_deleted)? {
                if transaction.last_offset >= from && transaction.first_offset < self.plan.first_uncleanable {
                    found.push(transaction);
                }
                if transaction.last_stable >= self.plan.first_uncleanable {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}

impl CleanRound {
    /// Cleans the next group of segments, or returns `None` after the last group. The caller must swap the results in
    /// the order in which they are returned.
    ///
    /// # Errors
    /// See [`CleanError`].
    pub fn next_segment(
        &mut self,
        throttler: &mut dyn Throttler,
    ) -> Result<Option<UnsyncedSegment>, CleanError> {
        if self.job.cancel_token.is_cancelled() {
            return Err(CleanError::Aborted);
        }

        let Some(group) = self.groups.next() else { return Ok(None) };

        // The segment counts as unswapped until the log has swapped it in. `finish` asserts that none is left, because
        // the directory must be fsynced after the last swap.
        self.unswapped.fetch_add(1, Ordering::Relaxed);
        let sources = self.job.segments[group].to_vec();
        let mut throttle = Throttle::new(throttler, &self.job.cancel_token);
        let buffer = (self.memory.io_bytes / 2).max(BUFFER_MIN);
        let interval = self.job.config.index_interval_bytes;
        let cancel_token = self.job.cancel_token.clone();
        let mut output = CleanedSegmentWriter::create(
            &self.job.location,
            sources.clone(),
            cancel_token,
            self.unswapped.clone(),
            interval,
            buffer,
        )?;

        // The filter takes over the transaction state and the codecs, and returns them for the next group.
        let mut filter = Filter {
            map: &self.map,
            newest: &self.newest,
            map_end: self.map_end,
            limit: self.job.plan.first_uncleanable,
            last_records: &self.job.last_records,
            transactions: std::mem::take(&mut self.transactions),
            now_ms: self.job.now.0,
            retains_expired: self.job.retains_expired,
            delete_retention_ms: self.job.config.delete_retention_ms,
            retain_legacy_tombstones: true,
            retained_aborts: Vec::new(),
            decompressors: std::mem::take(&mut self.codecs.0),
            compressors: std::mem::take(&mut self.codecs.1),
        };

        for source in &sources {
            filter.retain_legacy_tombstones =
                self.job.retains_expired || source.modified()?.0 > self.legacy_horizon_ms;
            let written = copy_retained_batches(source, &mut filter, &mut output, buffer, &mut throttle)?;
            self.stats.bytes_read += source.size();
            self.stats.bytes_written += written;
        }

        let retained = std::mem::take(&mut filter.retained_aborts);
        self.transactions = filter.transactions;
        self.codecs = (filter.decompressors, filter.compressors);
        Ok(Some(output.finish(&retained)?))
    }

    /// Fsyncs the directory, after every segment was swapped in. Pass the result to
    /// [`crate::log::Log::cleaned`].
    ///
    /// # Errors
    /// An I/O operation failed.
    ///
    /// # Panics
    /// If a group has not been cleaned and swapped in yet.
    pub fn finish(self) -> Result<CleanDone, CleanError> {
        assert!(self.groups.len() == 0, "every group must be cleaned first");
        assert_eq!(self.unswapped.load(Ordering::Acquire), 0, "the directory is fsynced after the last swap");
        let dir = self.job.location.dir();
        self.job.location.disk().sync_dir(&dir).context("sync", &dir)?;
        Ok(CleanDone { up_to: self.map_end, cancel_token: self.job.cancel_token })
    }

    /// Returns the statistics so far.
    pub fn stats(&self) -> CleanStats {
        self.stats
    }
}

/// Copies a segment's retained batches to `output`. Returns the number of bytes written.
fn copy_retained_batches(
    source: &Segment,
    filter: &mut Filter<'_>,
    output: &mut CleanedSegmentWriter,
    buffer: usize,
    throttle: &mut Throttle<'_>,
) -> Result<u64, CleanError> {
    let mut written = 0;
    let mut scan = source.scan(0, source.size()).map_err(abort_if_deleted)?.with_read_size(buffer);
    while let Some((scanned, bytes)) = source.step(scan.next_verified())? {
        let corrupt = |reason| source.corrupt(scanned.position, reason);
        let out = output.buffer();
        let start = out.len();
        let (max_timestamp, last_offset) =
            match filter.filter_batch(bytes, scanned.magic, out).map_err(corrupt)? {
                // A deleted batch writes nothing, so these values are not used.
                FilterResult::Deleted => (scanned.max_timestamp, scanned.last_offset),
                FilterResult::Unchanged => {
                    out.extend_from_slice(bytes);
                    (scanned.max_timestamp, scanned.last_offset)
                }
                FilterResult::Rewritten => {
                    let batch = Batch::parse(&out[start..]).expect("it was built just now");
                    (batch.max_timestamp(), batch.last_offset())
                }
            };

        let size = out.len() - start;
        if size > 0 {
            output.commit_batch(size, max_timestamp, last_offset)?;
        }
        written += size as u64;
        throttle.step(scanned.size + size)?;
    }
    Ok(written)
}

/// Builds the offset map.
struct OffsetMapBuilder {
    map: OffsetMap,
    /// The exclusive end of the mapped range.
    end: Offset,
    transactions: CleanedTransactions,
    decompressors: Decompressors,
    /// The key digests of the current batch.
    digests: Vec<(Digest, Offset)>,
    bytes_read: u64,
}

impl OffsetMapBuilder {
    /// Maps the keys from the first dirty offset on, until the job's segments end or the map is full.
    fn fill(
        &mut self,
        job: &CleanJob,
        io_bytes: usize,
        throttle: &mut Throttle<'_>,
    ) -> Result<(), CleanError> {
        let start = job.plan.first_dirty;
        let first = job.segments.partition_point(|segment| segment.base() <= start).saturating_sub(1);
        for (index, segment) in job.segments[..job.end].iter().enumerate().skip(first) {
            let size = segment.size();
            let from = if index == first {
                segment.find(start, size).map_err(abort_if_deleted)?.map_or(size, |batch| batch.position)
            } else {
                0
            };
            let scan = segment.scan(from, size).map_err(abort_if_deleted)?;
            if !self.fill_from(segment, scan.with_read_size(io_bytes.max(BUFFER_MIN)), start, throttle)? {
                return Ok(());
            }

            // An earlier compaction may have removed the segment's last offsets.
            self.end = self.end.max(job.segments[index + 1].base());
        }
        Ok(())
    }

    /// Adds a segment's keys to the map. Returns false if the map is full.
    fn fill_from(
        &mut self,
        segment: &Segment,
        mut scan: Scan,
        start: Offset,
        throttle: &mut Throttle<'_>,
    ) -> Result<bool, CleanError> {
        while let Some((scanned, bytes)) = segment.step(scan.next_verified())? {
            let corrupt = |reason| segment.corrupt(scanned.position, reason);
            if !self.put_batch(bytes, scanned.magic, start).map_err(corrupt)? {
                return Ok(false);
            }
            self.end = self.end.max(scanned.next_offset());
            self.bytes_read += scanned.size as u64;
            throttle.step(scanned.size)?;
        }
        Ok(true)
    }

    /// Adds the keys of one batch, from the offset `start` on, to the map. Records of aborted transactions are left
    /// out. Returns false if the map is full.
    fn put_batch(&mut self, bytes: &[u8], magic: i8, start: Offset) -> Result<bool, String> {
        if magic < 2 {
            let (_, messages) = messages_of(bytes, &mut self.decompressors)?;
            let keyed = messages.iter().filter_map(|message| Some((message.key.as_deref()?, message.offset)));
            let dirty = keyed.filter(|(_, offset)| *offset >= start);
            let digests: Vec<_> = dirty.map(|(key, offset)| (Digest::of(key), offset)).collect();
            return Ok(self.map.put_all(&digests));
        }

        let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;
        if batch.attributes().is_control() {
            let committed = marker_of(bytes)?.map(|marker| marker.committed);
            self.transactions.on_control(&batch, committed);
            return Ok(true);
        }

        // `on_data` returns whether the batch belongs to an aborted transaction.
        if self.transactions.on_data(&batch) || batch.record_count() == 0 {
            return Ok(true);
        }

        let decompressed;
        let uncompressed = match batch.attributes().compression() {
            Ok(CompressionType::None) => batch.payload(),
            Ok(compression) => {
                let done =
                    self.decompressors.decompress(compression, batch.payload(), records_bytes_max(bytes));
                decompressed = done.map_err(|error| error.to_string())?;
                &decompressed
            }
            Err(id) => return Err(format!("unknown compression type id: {id}")),
        };

        self.digests.clear();
        for record in RecordViews::new(&batch, uncompressed).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            if let Some(key) = record.key.filter(|_| record.offset >= start) {
                self.digests.push((Digest::of(key), record.offset));
            }
        }
        Ok(self.map.put_all(&self.digests))
    }
}

/// Checks for throttling and cancellation every [`THROTTLE_CHECK_BYTES`] bytes.
struct Throttle<'a> {
    throttler: &'a mut dyn Throttler,
    cancel_token: &'a CancelToken,
    bytes: usize,
}

impl<'a> Throttle<'a> {
    fn new(throttler: &'a mut dyn Throttler, cancel_token: &'a CancelToken) -> Self {
        Self { throttler, cancel_token, bytes: 0 }
    }

    fn step(&mut self, bytes: usize) -> Result<(), CleanError> {
        self.bytes += bytes;
        if self.bytes < THROTTLE_CHECK_BYTES {
            return Ok(());
        }
        let may_continue = self.throttler.throttle(std::mem::take(&mut self.bytes));
        if may_continue && !self.cancel_token.is_cancelled() { Ok(()) } else { Err(CleanError::Aborted) }
    }
}

/// Treats a missing file as an abort: retention has deleted the segment.
fn abort_if_deleted(error: Error) -> CleanError {
    if error.is_gone() { CleanError::Aborted } else { CleanError::Failed(error) }
}
