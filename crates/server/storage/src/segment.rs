//! A log segment: a `.log` file with its offset, time and transaction indexes.
//!
//! The log's owner appends to the active segment, and readers share all segments. Reads of the active segment
//! stop at the size that the owner last published, never at the file's length.
//!
//! Invariant: an append raises `size` only after its batches are completely written to the file, though not
//! necessarily fsynced (`staged_batches_are_written_and_become_visible_together` checks what readers see).
//! After an I/O error in a write or a truncation, the file may be longer than `size`.
//!
//! The bytes below `size` are not always valid batches. A closed segment that recovery does not scan takes
//! `size` from its file's length, so readers must expect a corrupt or partial batch.
//!
//! Nor are those bytes immutable. A truncation lowers `size`, and later appends reuse the positions.
//! `Log::patch` overwrites corrupt batches in place, also in a closed segment.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::ids::Offset;
use base::time::WallTime;
use wire::piece::{FileRange, Piece};

use crate::disk::{File, OpenMode};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::flush::SyncFile;
use crate::index::{OffsetEntry, OffsetIndex, TimeEntry, TimeIndex};
use crate::location::{LazyFile, LogLocation};
use crate::scan::{BatchInfo, Scan, Step};

mod cleaned;
mod transaction_index;

pub(crate) use self::cleaned::SEGMENT_FILES;
use self::transaction_index::AbortCount;

/// A segment of a log.
pub(crate) struct Segment {
    location: Arc<LogLocation>,
    base: Offset,
    log: LazyFile,
    size: AtomicU64,
    offsets: OffsetIndex,
    times: TimeIndex,
    aborts: AbortCount,
}

impl Segment {
    /// Creates an empty segment, truncating any existing `.log` file of that name.
    pub(crate) fn create(location: Arc<LogLocation>, base: Offset) -> Result<Self, Error> {
        let path = location.path(FileKind::Log, base);
        let log = LazyFile::default();
        log.get(&location, FileKind::Log, base, OpenMode::Truncate).context("create", &path)?;
        Ok(Self {
            location,
            base,
            log,
            size: AtomicU64::new(0),
            offsets: OffsetIndex::empty(),
            times: TimeIndex::empty(),
            aborts: AbortCount::new(false),
        })
    }

    /// Returns an existing segment of `size` bytes, without opening any file. `kinds` lists the segment's index files.
    pub(crate) fn existing(location: Arc<LogLocation>, base: Offset, size: u64, kinds: &[FileKind]) -> Self {
        let has = |kind| kinds.contains(&kind);
        let (offsets, times) = match size {
            0 => (
                OffsetIndex::of_empty_segment(has(FileKind::OffsetIndex)),
                TimeIndex::of_empty_segment(has(FileKind::TimeIndex)),
            ),
            _ => (OffsetIndex::in_file(), TimeIndex::in_file()),
        };
        Self {
            location,
            base,
            log: LazyFile::default(),
            size: AtomicU64::new(size),
            offsets,
            times,
            aborts: AbortCount::new(has(FileKind::TransactionIndex)),
        }
    }

    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    pub(crate) fn file(&self) -> io::Result<Arc<dyn File>> {
        self.log.get(&self.location, FileKind::Log, self.base, OpenMode::Write)
    }

    /// Returns the `.log` file, adding its path to any error.
    pub(crate) fn opened(&self) -> Result<Arc<dyn File>, Error> {
        self.file().map_err(|source| self.failed("open", FileKind::Log, source))
    }

    /// Returns the first batch before position `end` whose last offset is at least `offset`.
    pub(crate) fn find(&self, offset: Offset, end: u64) -> Result<Option<BatchInfo>, Error> {
        let mut scan = self.scan_near(offset, end)?;
        while let Some(batch) = self.step(scan.next_header())? {
            if batch.last_offset >= offset {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// A scan from the last indexed batch that ends at or before `offset`.
    pub(crate) fn scan_near(&self, offset: Offset, end: u64) -> Result<Scan, Error> {
        let floor = self.on_offsets("search", |index| index.floor(&self.location, self.base, offset))?;
        self.scan_from(floor, end)
    }

    /// Returns a range of the `.log` file. When descriptors are short, the bytes are copied instead, because one
    /// response may span thousands of segments and would keep all their files open.
    pub(crate) fn range(&self, position: u64, length: usize) -> Result<Piece, Error> {
        let range = FileRange { file: self.opened()?, position, length };
        if !self.location.is_short_of_descriptors() {
            return Ok(Piece::File(range));
        }
        range.read().map(Piece::Memory).map_err(|source| match source.kind() {
            io::ErrorKind::UnexpectedEof => self.corrupt(position, "the file is too short".into()),
            _ => self.read_failed(source),
        })
    }

    /// Returns the last entry of the offset index.
    pub(crate) fn last_indexed(&self) -> Result<Option<OffsetEntry>, Error> {
        self.on_offsets("read", |index| index.last(&self.location, self.base))
    }

    /// Returns a scan from the last indexed batch to position `end`.
    pub(crate) fn scan_tail(&self, end: u64) -> Result<Scan, Error> {
        let newest = self.on_offsets("read", |index| index.last(&self.location, self.base))?;
        self.scan_from(newest, end)
    }

    /// Returns a scan from an index entry's batch. If the entry does not point at that batch, the index is
    /// corrupt, and the scan starts at position 0.
    fn scan_from(&self, entry: Option<OffsetEntry>, end: u64) -> Result<Scan, Error> {
        let Some(entry) = entry else { return self.scan(0, end) };
        let position = u64::from(entry.position);
        if position >= end && position < self.size() {
            // The segment has grown since the caller chose `end`.
            return self.scan(0, end);
        }

        let mut scan = self.scan(position.min(end), end)?;
        let matches_entry = match scan.next_header().map_err(|source| self.read_failed(source))? {
            Step::Batch(batch) => batch.base_offset >= self.base && batch.last_offset <= entry.offset,
            Step::Bad(_) | Step::End => false,
        };
        if matches_entry {
            scan.rewind(position);
            return Ok(scan);
        }

        tracing::warn!(segment = %self.path().display(), position, "ignoring a corrupt offset index");
        self.scan(0, end)
    }

    /// Returns the header of the first batch.
    pub(crate) fn first_batch(&self) -> Result<Option<BatchInfo>, Error> {
        self.step(Scan::new(self.opened()?, 0, self.size()).next_header())
    }

    /// Returns a scan over the batches in `[position, end)`.
    pub(crate) fn scan(&self, position: u64, end: u64) -> Result<Scan, Error> {
        Ok(Scan::new(self.opened()?, position, end))
    }

    /// Turns a bad batch into an error that names the file.
    pub(crate) fn step<T>(&self, step: io::Result<Step<T>>) -> Result<Option<T>, Error> {
        match step.map_err(|source| self.read_failed(source))? {
            Step::Batch(batch) => Ok(Some(batch)),
            Step::End => Ok(None),
            Step::Bad(bad) => Err(self.corrupt(bad.position, bad.reason)),
        }
    }

    pub(crate) fn read_failed(&self, source: io::Error) -> Error {
        self.failed("read", FileKind::Log, source)
    }

    pub(crate) fn corrupt(&self, position: u64, reason: String) -> Error {
        Error::corrupt(&self.path(), position, reason)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.location.path(FileKind::Log, self.base)
    }

    /// Adds an offset index entry. Call [`Self::index_time`] first: the time index is written before the
    /// offset index, because tail recovery rebuilds both only from the last offset index entry on.
    pub(crate) fn index_offset(&self, offset: Offset, position: u64) -> Result<(), Error> {
        let entry =
            OffsetEntry { offset, position: u32::try_from(position).expect("segments end below 2 GiB") };
        if self.offsets.tail_room() == 0 {
            self.on_times("write", |index| index.write(&self.location, self.base))?;
        }
        self.on_offsets("write", |index| index.append(&self.location, self.base, entry))
    }

    /// Returns whether each index can take `entries` more entries without a file being created or truncated.
    pub(crate) fn indexes_in_place(&self, entries: usize) -> bool {
        let are_buffered = entries <= self.offsets.tail_room().min(self.times.tail_room());
        are_buffered || (self.offsets.writes_in_place() && self.times.writes_in_place())
    }

    /// Adds a time index entry if `timestamp` is greater than that of the last entry.
    pub(crate) fn index_time(&self, timestamp: i64, offset: Offset) -> Result<(), Error> {
        self.on_times("write", |index| {
            match index.last(&self.location, self.base)? {
                Some(last) if last.timestamp >= timestamp => Ok(()),
                // As in Kafka, the timestamp -1 is never indexed.
                None if timestamp < 0 => Ok(()),
                _ => index.append(&self.location, self.base, TimeEntry { timestamp, offset }),
            }
        })
    }

    /// Returns the last entry of the time index, which for a closed segment has its largest timestamp.
    pub(crate) fn last_time(&self) -> Result<Option<TimeEntry>, Error> {
        self.on_times("read", |index| index.last(&self.location, self.base))
    }

    /// Returns a closed segment's largest timestamp, or its modification time if its records have none.
    pub(crate) fn largest_timestamp(&self) -> Result<i64, Error> {
        match self.last_time()? {
            Some(entry) if entry.timestamp >= 0 => Ok(entry.timestamp),
            _ => Ok(self.modified()?.0),
        }
    }

    /// Returns the modification time of the `.log` file.
    pub(crate) fn modified(&self) -> Result<WallTime, Error> {
        let path = self.path();
        Ok(self.location.disk().metadata(&path).context("stat", &path)?.modified)
    }

    /// Returns the last time index entry at or below `timestamp`.
    pub(crate) fn time_floor(&self, timestamp: i64) -> Result<Option<TimeEntry>, Error> {
        self.on_times("search", |index| index.floor(&self.location, self.base, timestamp))
    }

    /// Returns the size of the larger index in bytes.
    pub(crate) fn index_bytes(&self) -> Result<usize, Error> {
        let (offsets, times) = self.indexes_bytes()?;
        Ok(offsets.max(times))
    }

    /// Returns the sizes of the offset index and the time index in bytes.
    pub(crate) fn indexes_bytes(&self) -> Result<(usize, usize), Error> {
        let offsets = self.on_offsets("read", |index| index.size_bytes(&self.location, self.base))?;
        let times = self.on_times("read", |index| index.size_bytes(&self.location, self.base))?;
        Ok((offsets, times))
    }

    /// Writes the buffered index entries. Returns whether a file was created, so that the directory needs an
    /// fsync.
    pub(crate) fn flush_indexes(&self) -> Result<bool, Error> {
        let offsets = self.on_offsets("write", |index| index.flush(&self.location, self.base))?;
        let times = self.on_times("write", |index| index.flush(&self.location, self.base))?;
        Ok(offsets | times)
    }

    /// Returns the index files, for a sync job.
    pub(crate) fn index_files(&self) -> Result<Vec<SyncFile>, Error> {
        let offsets = self.on_offsets("open", |index| index.handle(&self.location, self.base))?;
        let times = self.on_times("open", |index| index.handle(&self.location, self.base))?;
        let mut files = vec![
            SyncFile::new(&self.location, offsets, FileKind::OffsetIndex, self.base),
            SyncFile::new(&self.location, times, FileKind::TimeIndex, self.base),
        ];
        files.extend(
            self.aborted_file()?
                .map(|file| SyncFile::new(&self.location, file, FileKind::TransactionIndex, self.base)),
        );
        Ok(files)
    }

    /// Sanity-checks both indexes with [`crate::index::Index::is_sane`]. An empty segment's indexes are not
    /// read.
    pub(crate) fn indexes_are_sane(&self, may_be_missing: bool) -> Result<bool, Error> {
        if self.size() == 0 {
            return Ok(true);
        }
        Ok(self.on_offsets("read", |index| index.is_sane(&self.location, self.base, may_be_missing))?
            && self.on_times("read", |index| index.is_sane(&self.location, self.base, may_be_missing))?)
    }

    /// Truncates the index files of an empty segment.
    pub(crate) fn truncate_unread_indexes(&self) -> Result<(), Error> {
        self.on_offsets("reset", |index| index.truncate_unread(&self.location, self.base))?;
        self.on_times("reset", |index| index.truncate_unread(&self.location, self.base))
    }

    /// Returns the entries of the offset index and the time index.
    pub(crate) fn index_entries(&self) -> Result<(Vec<OffsetEntry>, Vec<TimeEntry>), Error> {
        let offsets = self.on_offsets("read", |index| index.entries(&self.location, self.base))?;
        Ok((offsets, self.on_times("read", |index| index.entries(&self.location, self.base))?))
    }

    /// Replaces the time index and then the offset index, in the order that tail recovery needs.
    pub(crate) fn replace_indexes(&self, offsets: &[OffsetEntry], times: &[TimeEntry]) -> Result<(), Error> {
        self.on_times("write", |index| index.replace(&self.location, self.base, times))?;
        self.on_offsets("write", |index| index.replace(&self.location, self.base, offsets))
    }

    /// Empties all indexes.
    pub(crate) fn reset_indexes(&self) -> Result<(), Error> {
        self.reset_aborted()?;
        self.on_offsets("reset", |index| index.reset(&self.location, self.base))?;
        self.on_times("reset", |index| index.reset(&self.location, self.base))
    }

    /// Truncates the `.log` file to `position` and the indexes to offsets below `end`. The file is fsynced,
    /// because a crash could otherwise restore the old tail after newly appended records.
    pub(crate) fn truncate(&self, position: u64, end: Offset) -> Result<(), Error> {
        self.on_offsets("truncate", |index| {
            index.truncate(&self.location, self.base, |entry| entry.offset < end)
        })?;
        self.on_times("truncate", |times| {
            times.truncate(&self.location, self.base, |entry| entry.offset < end)
        })?;
        self.truncate_aborted(end)?;

        let file = self.opened()?;
        file.set_len(position).map_err(|source| self.failed("truncate", FileKind::Log, source))?;
        file.sync_data().map_err(|source| self.failed("sync", FileKind::Log, source))?;
        self.set_size(position);
        Ok(())
    }

    /// Closes all files; they are opened again when they are used.
    pub(crate) fn release(&self) {
        self.log.release();
        self.offsets.release();
        self.times.release();
    }

    pub(crate) fn release_idle(&self) {
        self.log.release_idle();
        self.offsets.release_idle();
        self.times.release_idle();
    }

    /// Runs an operation on the offset index, and adds `action` and the file's path to any error.
    fn on_offsets<T>(
        &self,
        action: &'static str,
        run: impl FnOnce(&OffsetIndex) -> io::Result<T>,
    ) -> Result<T, Error> {
        run(&self.offsets).map_err(|source| self.failed(action, FileKind::OffsetIndex, source))
    }

    /// Runs an operation on the time index, and adds `action` and the file's path to any error.
    fn on_times<T>(
        &self,
        action: &'static str,
        run: impl FnOnce(&TimeIndex) -> io::Result<T>,
    ) -> Result<T, Error> {
        run(&self.times).map_err(|source| self.failed(action, FileKind::TimeIndex, source))
    }

    fn failed(&self, action: &'static str, kind: FileKind, source: io::Error) -> Error {
        Error::Io { action, path: self.location.path(kind, self.base), source }
    }
}
