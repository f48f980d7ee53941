//! The files of a segment that the cleaner writes and swaps in.
//!
//! ```text
//! 00…0.log.cleaned   written, then fsynced    invisible to readers; recovery deletes it
//! 00…0.log.swap      swap committed           recovery completes it
//! 00…0.log           swapped in
//! ```
//! The files stay open from their creation, so their handles remain valid across both renames.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use base::ids::Offset;

use super::{AbortCount, Segment};
use crate::disk::{OpenMode, remove_if_there};
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, suffix, with_suffix};
use crate::index::{AbortedTransaction, OffsetIndex, TimeIndex};
use crate::location::{LazyFile, LogLocation};

/// A segment's files. The `.log` is renamed or deleted first, so that recovery sees the rest as orphans.
pub(crate) const SEGMENT_FILES: [FileKind; 4] =
    [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex];

impl Segment {
    /// Creates an empty segment with the `.cleaned` suffix.
    pub(crate) fn create_cleaned(location: Arc<LogLocation>, base: Offset) -> Result<Self, Error> {
        let open = |kind| {
            let path = with_suffix(&location.path(kind, base), suffix::CLEANED);
            location.disk().open(&path, OpenMode::Truncate).context("create", &path)
        };
        let log = open(FileKind::Log)?;
        let offsets = open(FileKind::OffsetIndex)?;
        let times = open(FileKind::TimeIndex)?;
        Ok(Self {
            location,
            base,
            log: LazyFile::of(log),
            size: AtomicU64::new(0),
            offsets: OffsetIndex::new_in(offsets),
            times: TimeIndex::new_in(times),
            aborts: AbortCount::new(false),
        })
    }

    /// Writes and fsyncs a cleaned segment's transaction index.
    pub(crate) fn write_cleaned_aborts(&self, aborted: &[AbortedTransaction]) -> Result<(), Error> {
        if aborted.is_empty() {
            return Ok(());
        }
        let bytes = AbortedTransaction::encode_all(aborted);
        let path = with_suffix(&self.location.path(FileKind::TransactionIndex, self.base), suffix::CLEANED);
        let file = self.location.disk().open(&path, OpenMode::Truncate).context("create", &path)?;
        file.write_at(&mut [IoSlice::new(&bytes)], 0).context("write", &path)?;
        file.sync_data().context("sync", &path)?;
        self.aborts.set(aborted.len());
        Ok(())
    }

    /// Fsyncs a cleaned segment's offset and time indexes.
    pub(crate) fn sync_cleaned_indexes(&self) -> Result<(), Error> {
        let offsets = self.on_offsets("open", |index| index.handle(&self.location, self.base))?;
        let times = self.on_times("open", |index| index.handle(&self.location, self.base))?;
        for (kind, file) in [(FileKind::OffsetIndex, offsets), (FileKind::TimeIndex, times)] {
            file.sync_data()
                .context("sync", &with_suffix(&self.location.path(kind, self.base), suffix::CLEANED))?;
        }
        Ok(())
    }

    /// Changes the suffix of the segment's files; "" means no suffix.
    pub(crate) fn rename_files(&self, from: &str, to: &str) -> Result<(), Error> {
        for (kind, (from, to)) in
            SEGMENT_FILES.into_iter().zip(self.names(from).into_iter().zip(self.names(to)))
        {
            match self.location.disk().rename(&from, &to) {
                // Most segments have no transaction index.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && kind == FileKind::TransactionIndex => {}
                result => result.context("rename", &from)?,
            }
        }
        Ok(())
    }

    /// Unlinks the segment's files that have this suffix, ignoring missing files.
    pub(crate) fn remove_files(&self, suffix: &str) -> Result<(), Error> {
        self.names(suffix)
            .into_iter()
            .try_for_each(|path| remove_if_there(self.location.disk(), &path).context("remove", &path))
    }

    /// Opens and pins the files, so that readers with a stale view can finish after another segment takes
    /// their paths.
    pub(crate) fn hold_open(&self) -> Result<(), Error> {
        self.log.pin();
        self.offsets.pin();
        self.times.pin();
        self.opened()?;
        self.index_files()?;
        self.indexes_bytes().map(|_| ())
    }

    fn names(&self, suffix: &str) -> [PathBuf; 4] {
        SEGMENT_FILES.map(|kind| with_suffix(&self.location.path(kind, self.base), suffix))
    }
}
