//! A log's location on disk, and its lazily opened files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use base::ids::Offset;
use base::sync::{Mutex, MutexGuard};

use crate::disk::file_cache::Slot;
use crate::disk::{Disk, File, FileCache, OpenMode, sync_parent};
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, TopicPartition};
use crate::journal::Member;

/// The value of [`LogLocation::written_epochs`] once the log is dropped.
pub(crate) const LOG_DROPPED: u64 = u64::MAX;

/// The disk and the partition directory, shared by a log, its segments and its readers. The directory is
/// renamed when the partition is deleted or moved.
pub(crate) struct LogLocation {
    disk: Arc<dyn Disk>,
    dir: Mutex<Arc<Path>>,
    /// Whether a sync job has failed, even if the log has not yet received that job's result.
    pub(crate) has_failed_sync: AtomicBool,
    /// The version of the last write of the leader epoch checkpoint, or [`LOG_DROPPED`].
    written_epochs: Mutex<u64>,
    journal: OnceLock<Box<Member>>,
}

impl LogLocation {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            disk,
            dir: Mutex::new(dir.into()),
            has_failed_sync: AtomicBool::default(),
            written_epochs: Mutex::default(),
            journal: OnceLock::new(),
        })
    }

    pub(crate) fn journal(&self) -> Option<&Member> {
        self.journal.get().map(Box::as_ref)
    }

    /// Links the log to a journal, unless the log already has a journal or its directory no longer has the partition's
    /// name.
    pub(crate) fn join_journal(&self, partition: &TopicPartition, member: impl FnOnce() -> Member) {
        let dir = self.dir.lock();
        if dir.ends_with(partition.dir_name()) {
            self.journal.get_or_init(|| Box::new(member()));
        }
    }

    /// Locks the leader epoch checkpoint, and returns the version of its last write.
    pub(crate) fn written_epochs(&self) -> MutexGuard<'_, u64> {
        loop {
            match self.written_epochs.try_lock() {
                Some(written) => return written,
                // The lock's holder is waiting for fsyncs. `back_off` lets a network thread hand over its connections
                // before it waits.
                None => self.disk.back_off(),
            }
        }
    }

    /// Keeps the directory from being renamed, and its log from being dropped, while a job writes a file. Returns
    /// `None` if the log is already dropped, because another log may have the directory by now.
    pub(crate) fn hold_directory(&self) -> Option<MutexGuard<'_, u64>> {
        Some(self.written_epochs()).filter(|written| **written != LOG_DROPPED)
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(crate) fn shared_disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    pub(crate) fn dir(&self) -> Arc<Path> {
        self.dir.lock().clone()
    }

    /// Renames the directory durably. Concurrent path lookups block until the rename is complete.
    pub(crate) fn rename(&self, to: &Path) -> Result<(), Error> {
        // Wait for jobs that write files. A job that has looked up the old path would otherwise write into the next
        // directory of that name.
        let _epochs = self.written_epochs();
        let mut dir = self.dir.lock();
        if let Some(member) = self.journal() {
            member.retire()?;
        }

        self.disk.rename(&dir, to).context("rename", &dir)?;
        *dir = to.into();
        sync_parent(&*self.disk, to)
    }

    /// Whether the budget of open files is used up.
    pub(crate) fn is_short_of_descriptors(&self) -> bool {
        self.disk.file_cache().is_some_and(FileCache::is_exhausted)
    }

    pub(crate) fn path(&self, kind: FileKind, base: Offset) -> PathBuf {
        kind.path(&self.dir(), base)
    }
}

/// A file that is opened on first use, and closed when it is idle or evicted from the [`FileCache`].
#[derive(Default)]
pub(crate) struct LazyFile(Arc<Mutex<Slot>>);

impl LazyFile {
    /// Wraps an open file that has a temporary name. The cache does not evict such a file, which could not be
    /// reopened.
    pub(crate) fn of(file: Arc<dyn File>) -> Self {
        Self(Arc::new(Mutex::new(Slot { file: Some(file), used: true, ..Slot::default() })))
    }

    /// Protects the file from eviction once the file is open.
    pub(crate) fn pin(&self) {
        self.0.lock().is_pinned = true;
    }

    /// Returns the file, opening it if necessary. Readers and the writer share the handle, so `mode` must
    /// allow writes.
    pub(crate) fn get(
        &self,
        location: &LogLocation,
        kind: FileKind,
        base: Offset,
        mode: OpenMode,
    ) -> io::Result<Arc<dyn File>> {
        let mut slot = self.0.lock();
        slot.used = true;
        if let Some(file) = &slot.file {
            return Ok(file.clone());
        }

        let file = location.disk().open(&location.path(kind, base), mode)?;
        slot.file = Some(file.clone());
        if let Some(cache) = location.disk().file_cache()
            && !std::mem::replace(&mut slot.is_cached, true)
        {
            cache.insert(&self.0);
        }
        Ok(file)
    }

    /// Drops the cached handle. The file closes when its last user drops it.
    pub(crate) fn release(&self) {
        self.0.lock().file = None;
    }

    /// Drops the cached handle if it was not used since the last call.
    pub(crate) fn release_idle(&self) {
        let mut slot = self.0.lock();
        if !std::mem::take(&mut slot.used) {
            slot.file = None;
        }
    }
}
