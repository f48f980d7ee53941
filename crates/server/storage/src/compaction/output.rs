//! Writes the `.cleaned` segment that replaces a group of segments.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use base::ids::Offset;
use base::time::WallTime;

use super::{CancelToken, CleanError};
use crate::disk::File;
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, suffix, with_suffix};
use crate::index::AbortedTransaction;
use crate::location::LogLocation;
use crate::log::ActiveSegment;
use crate::segment::Segment;

/// A cleaned segment that is being written. Dropping the writer removes the segment's files.
pub(super) struct CleanedSegmentWriter {
    location: Arc<LogLocation>,
    file: Arc<dyn File>,
    active: ActiveSegment,
    result: CleanedSegment,
    index_interval_bytes: u32,
    buffer: Vec<u8>,
    /// The size at which `buffer` is written to the file.
    buffer_bytes: usize,
    /// The segment's size, including buffered bytes.
    size: u64,
}

/// A cleaned segment that is fully written but not yet fsynced.
pub struct UnsyncedSegment {
    location: Arc<LogLocation>,
    file: Arc<dyn File>,
    result: CleanedSegment,
}

/// A fsynced segment with the `.cleaned` suffix, which [`crate::log::Log::swap`] substitutes for its source segments.
/// Dropping this value before the swap deletes the segment's files.
pub struct CleanedSegment {
    pub(super) segment: Arc<Segment>,
    pub(super) sources: Vec<Arc<Segment>>,
    pub(super) cancel_token: CancelToken,
    /// The round's count of segments that are not yet swapped in.
    pub(super) unswapped: Arc<AtomicUsize>,
    /// Whether the swap has begun to rename the segment's files, so that `drop` must not delete them.
    pub(super) is_swapped: bool,
}

impl CleanedSegment {
    /// Returns the segment's base offset.
    pub fn base(&self) -> Offset {
        self.segment.base()
    }

    /// Returns the segment's size in bytes.
    pub fn bytes(&self) -> u64 {
        self.segment.size()
    }
}

impl Drop for CleanedSegment {
    fn drop(&mut self) {
        if !self.is_swapped
            && let Err(error) = self.segment.remove_files(suffix::CLEANED)
        {
            tracing::warn!(%error, "cannot remove a .cleaned file; the next startup removes it");
        }
    }
}

impl CleanedSegmentWriter {
    pub(super) fn create(
        location: &Arc<LogLocation>,
        sources: Vec<Arc<Segment>>,
        cancel_token: CancelToken,
        unswapped: Arc<AtomicUsize>,
        index_interval_bytes: u32,
        buffer_bytes: usize,
    ) -> Result<Self, Error> {
        let segment = Arc::new(Segment::create_cleaned(location.clone(), sources[0].base())?);
        Ok(Self {
            location: location.clone(),
            file: segment.opened()?,
            active: ActiveSegment::new(segment.clone(), WallTime::default()),
            result: CleanedSegment { segment, sources, cancel_token, unswapped, is_swapped: false },
            index_interval_bytes,
            buffer: Vec::new(),
            buffer_bytes,
            size: 0,
        })
    }

    /// Returns the write buffer. Call [`Self::commit_batch`] after each batch appended to it.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Indexes the batch of `size` bytes at the end of the buffer, and flushes the buffer if it is full.
    pub(super) fn commit_batch(
        &mut self,
        size: usize,
        max_timestamp: i64,
        last_offset: Offset,
    ) -> Result<(), Error> {
        let bytes = size as u64;
        self.active.track_batch(max_timestamp, last_offset, self.size, bytes, self.index_interval_bytes)?;
        self.size += bytes;
        if self.buffer.len() >= self.buffer_bytes { self.flush() } else { Ok(()) }
    }

    /// Writes the remaining batches and the indexes.
    pub(super) fn finish(mut self, aborted: &[AbortedTransaction]) -> Result<UnsyncedSegment, Error> {
        self.flush()?;
        let segment = &self.active.segment;
        segment.set_size(self.size);
        let (timestamp, offset) = self.active.max_timestamp;
        segment.index_time(timestamp, offset)?;
        segment.flush_indexes()?;
        segment.write_cleaned_aborts(aborted)?;

        // Keep the last source's modification time: retention and legacy tombstone expiry depend on it.
        let modified = self.result.sources.last().expect("a group has a segment").modified()?;
        self.file.set_modified(modified).context("set the modification time of", &self.path())?;
        Ok(UnsyncedSegment { location: self.location, file: self.file, result: self.result })
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let position = self.size - self.buffer.len() as u64;
        self.file.write_at(&mut [IoSlice::new(&self.buffer)], position).context("write", &self.path())?;
        self.buffer.clear();
        Ok(())
    }

    fn path(&self) -> PathBuf {
        path(&self.location, self.result.base())
    }
}

impl UnsyncedSegment {
    /// Fsyncs the segment, its indexes and the directory. The job may clean the next group meanwhile.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn sync(self) -> Result<CleanedSegment, CleanError> {
        self.file.sync_data().context("sync", &path(&self.location, self.result.base()))?;
        self.result.segment.sync_cleaned_indexes()?;
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).context("sync", &dir)?;
        Ok(self.result)
    }
}

fn path(location: &LogLocation, base: Offset) -> PathBuf {
    with_suffix(&location.path(FileKind::Log, base), suffix::CLEANED)
}
