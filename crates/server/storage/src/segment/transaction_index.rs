//! A segment's transaction index. The file exists only if the segment has an aborted transaction.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::ids::Offset;

use super::Segment;
use crate::disk::{File, OpenMode, read_file, remove_if_there, replace_file};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::index::{ABORTED_SIZE, AbortedTransaction};

/// The number of entries that the transaction index file must have. The file has no checksum, and a shortened file
/// would expose aborted records.
pub(super) struct AbortCount(AtomicUsize);

impl AbortCount {
    /// The segment has no transaction index.
    const NO_FILE: usize = usize::MAX;
    /// The file was there at startup, and has not been read yet.
    const UNREAD: usize = usize::MAX - 1;

    pub(super) fn new(has_file: bool) -> Self {
        Self(AtomicUsize::new(if has_file { Self::UNREAD } else { Self::NO_FILE }))
    }

    pub(super) fn set(&self, count: usize) {
        self.0.store(count, Ordering::Release);
    }

    fn has_file(&self) -> bool {
        self.0.load(Ordering::Acquire) != Self::NO_FILE
    }

    fn get(&self) -> Option<usize> {
        Some(self.0.load(Ordering::Acquire)).filter(|count| *count < Self::UNREAD)
    }

    fn set_if_unread(&self, count: usize) {
        let _ = self.0.compare_exchange(Self::UNREAD, count, Ordering::AcqRel, Ordering::Acquire);
    }
}

impl Segment {
    pub(crate) fn has_transaction_index(&self) -> bool {
        self.aborts.has_file()
    }

    /// Returns the aborted transactions whose marker is in this segment, in marker order.
    pub(crate) fn aborted(&self) -> Result<Vec<AbortedTransaction>, Error> {
        if !self.aborts.has_file() {
            return Ok(Vec::new());
        }
        let path = self.location.path(FileKind::TransactionIndex, self.base);
        let expected = self.aborts.get().unwrap_or(0);
        let bytes = read_file(self.location.disk(), &path).context("read", &path)?;

        // The file is missing if the segment was deleted or compacted. Fail, so that a reader with a stale view
        // does not return aborted records as committed. A file that has lost entries counts as missing.
        let bytes = bytes.filter(|bytes| bytes.len() / ABORTED_SIZE >= expected);
        let bytes = bytes.ok_or(io::ErrorKind::NotFound.into()).context("read", &path)?;
        self.aborts.set_if_unread(bytes.len() / ABORTED_SIZE);
        Ok(AbortedTransaction::decode_all(bytes))
    }

    /// Appends to the transaction index.
    pub(crate) fn append_aborted(&self, aborted: &[AbortedTransaction]) -> Result<(), Error> {
        if aborted.is_empty() {
            return Ok(());
        }

        let bytes = AbortedTransaction::encode_all(aborted);
        // The write starts after the last complete entry, so it overwrites a torn entry.
        let write = |file: Arc<dyn File>| -> io::Result<usize> {
            let complete_entries = file.len()? / ABORTED_SIZE as u64;
            file.write_at(&mut [IoSlice::new(&bytes)], complete_entries * ABORTED_SIZE as u64)?;
            Ok(complete_entries as usize)
        };
        let path = self.location.path(FileKind::TransactionIndex, self.base);
        let found =
            self.location.disk().open(&path, OpenMode::Create).and_then(write).context("write", &path)?;
        self.aborts.set(self.aborts.get().unwrap_or(found) + aborted.len());
        Ok(())
    }

    /// Appends the entries of `aborted` whose marker is in this segment and after the index's last entry.
    pub(crate) fn complete_aborted(&self, aborted: &[AbortedTransaction]) -> Result<(), Error> {
        if aborted.is_empty() {
            return Ok(());
        }
        let newest = self.aborted()?.last().map(|known| known.last_offset);
        let is_missing = |transaction: &&AbortedTransaction| {
            transaction.last_offset >= self.base
                && newest.is_none_or(|newest| transaction.last_offset > newest)
        };
        let missing: Vec<AbortedTransaction> = aborted.iter().filter(is_missing).copied().collect();
        self.append_aborted(&missing)
    }

    /// Keeps only transactions whose marker is below `end`.
    pub(crate) fn truncate_aborted(&self, end: Offset) -> Result<(), Error> {
        let mut kept = self.aborted()?;
        kept.retain(|transaction| transaction.last_offset < end);
        self.reset_aborted()?;
        self.append_aborted(&kept)
    }

    /// Atomically and durably replaces the transaction index.
    pub(crate) fn replace_aborted(&self, aborted: &[AbortedTransaction]) -> Result<(), Error> {
        let bytes = AbortedTransaction::encode_all(aborted);
        let path = self.location.path(FileKind::TransactionIndex, self.base);
        replace_file(self.location.disk(), &path, &bytes).context("write", &path)?;
        self.aborts.set(aborted.len());
        Ok(())
    }

    /// Removes the transaction index.
    pub(crate) fn reset_aborted(&self) -> Result<(), Error> {
        if self.aborts.0.swap(AbortCount::NO_FILE, Ordering::AcqRel) != AbortCount::NO_FILE {
            let path = self.location.path(FileKind::TransactionIndex, self.base);
            remove_if_there(self.location.disk(), &path).context("remove", &path)?;
        }
        Ok(())
    }

    /// Returns the transaction index file, if it exists, for a sync job.
    pub(crate) fn aborted_file(&self) -> Result<Option<Arc<dyn File>>, Error> {
        if !self.aborts.has_file() {
            return Ok(None);
        }
        let path = self.location.path(FileKind::TransactionIndex, self.base);
        self.location.disk().open(&path, OpenMode::Write).map(Some).context("open", &path)
    }
}
