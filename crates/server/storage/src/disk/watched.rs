//! A disk wrapper that reports each log directory's operations to its [`DirActivity`].
//!
//! Work that takes long on a healthy disk is not counted as in flight: freeing a file, and syncing a large backlog.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::histogram::Histogram;
use base::time::{MonoTime, WallTime};
use wire::piece::RangeFile;

use super::activity::DirActivity;
use super::{DirEntry, Disk, File, Lock, Mapping, Metadata, OpenMode, Space};

/// An fsync of more unwritten data than this may take seconds on a healthy disk.
const LARGE_BACKLOG_BYTES: u64 = 64 << 20;

/// A disk that counts and times the operations in each log directory, so that a watchdog can detect a hung disk.
pub struct WatchedDisk {
    inner: Arc<dyn Disk>,
    dirs: Vec<(PathBuf, Arc<DirActivity>)>,
    clock: fn() -> MonoTime,
}

struct WatchedFile {
    inner: Arc<dyn File>,
    activity: Arc<DirActivity>,
    clock: fn() -> MonoTime,
    /// The position from which the file has been neither synced nor written back; `u64::MAX` before a write.
    backlog_start: AtomicU64,
    /// The position of the latest write.
    backlog_end: AtomicU64,
}

struct WatchedMapping {
    inner: Box<dyn Mapping>,
    activity: Arc<DirActivity>,
}

impl WatchedDisk {
    /// Watches the operations below each of `dirs`. `clock` times the writes and syncs.
    pub fn new(inner: Arc<dyn Disk>, dirs: &[PathBuf], clock: fn() -> MonoTime) -> Self {
        let mut dirs: Vec<_> = dirs.iter().map(|dir| (dir.clone(), Arc::default())).collect();
        // One log directory may be inside another, so the deepest directories are matched first.
        dirs.sort_by_key(|(dir, _)| std::cmp::Reverse(dir.components().count()));
        Self { inner, dirs, clock }
    }

    fn activity_of(&self, path: &Path) -> Option<&Arc<DirActivity>> {
        self.dirs.iter().find(|(dir, _)| path.starts_with(dir)).map(|(_, activity)| activity)
    }

    fn watch<T>(&self, path: &Path, run: impl FnOnce(&dyn Disk) -> T) -> T {
        let _in_flight = self.activity_of(path).map(|activity| activity.begin());
        run(&*self.inner)
    }
}

#[inline]
fn timed<T>(clock: fn() -> MonoTime, histogram: &Histogram, run: impl FnOnce() -> T) -> T {
    let start = clock();
    let result = run();
    histogram.record(clock().0.saturating_sub(start.0));
    result
}

impl Disk for WatchedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let inner = self.watch(path, |disk| disk.open(path, mode))?;
        let Some(activity) = self.activity_of(path) else { return Ok(inner) };
        Ok(Arc::new(WatchedFile {
            inner,
            activity: activity.clone(),
            clock: self.clock,
            backlog_start: AtomicU64::new(u64::MAX),
            backlog_end: AtomicU64::new(0),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.watch(to, |disk| disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.watch(path, |disk| disk.remove_file(path))
    }

    fn free_file(&self, path: &Path, after_step: &dyn Fn(Duration)) -> io::Result<()> {
        self.inner.free_file(path, after_step)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.watch(path, |disk| disk.remove_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.watch(dir, |disk| disk.list(dir))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.watch(path, |disk| disk.metadata(path))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.watch(dir, |disk| disk.create_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let Some(activity) = self.activity_of(dir) else { return self.inner.sync_dir(dir) };
        let _in_flight = activity.begin();
        timed(self.clock, &activity.syncs, || self.inner.sync_dir(dir))
    }

    fn incarnation(&self, dir: &Path) -> io::Result<Option<String>> {
        self.inner.incarnation(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<String>> {
        self.inner.identity(path)
    }

    fn is_restored(&self, path: &Path) -> io::Result<bool> {
        self.inner.is_restored(path)
    }

    fn space(&self, dir: &Path) -> Option<Space> {
        self.watch(dir, |disk| disk.space(dir))
    }

    fn activity(&self, dir: &Path) -> Option<Arc<DirActivity>> {
        self.activity_of(dir).cloned()
    }

    fn back_off(&self) {
        self.inner.back_off();
    }
}

impl WatchedFile {
    fn watch<T>(&self, run: impl FnOnce(&dyn File) -> T) -> T {
        let _in_flight = self.activity.begin();
        run(&*self.inner)
    }
}

impl RangeFile for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.watch(|file| file.read_at(buffer, position))
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn is_recently_written(&self, position: u64) -> bool {
        self.inner.is_recently_written(position)
    }
}

impl File for WatchedFile {
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        if position < self.backlog_start.load(Ordering::Relaxed) {
            self.backlog_start.store(position, Ordering::Relaxed);
        }
        self.backlog_end.store(position, Ordering::Relaxed);
        self.watch(|file| timed(self.clock, &self.activity.writes, || file.write_at(buffers, position)))
    }

    fn sync_data(&self) -> io::Result<()> {
        let start = self.backlog_start.swap(u64::MAX, Ordering::Relaxed);
        let backlog_bytes = self.backlog_end.load(Ordering::Relaxed).saturating_sub(start);
        let _in_flight = (backlog_bytes <= LARGE_BACKLOG_BYTES).then(|| self.activity.begin());
        timed(self.clock, &self.activity.syncs, || self.inner.sync_data())
    }

    fn begin_write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.backlog_start.fetch_max(range.end, Ordering::Relaxed);
        self.watch(|file| file.begin_write_back(range))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.watch(|file| file.set_len(length))
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.watch(|file| file.allocate(length))
    }

    fn preallocate(&self, range: Range<u64>) -> io::Result<()> {
        self.watch(|file| file.preallocate(range))
    }

    fn map(&self, length: usize) -> Option<Box<dyn Mapping>> {
        Some(Box::new(WatchedMapping { inner: self.inner.map(length)?, activity: self.activity.clone() }))
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        self.watch(|file| file.set_modified(modified))
    }

    fn len(&self) -> io::Result<u64> {
        self.watch(|file| file.len())
    }
}

impl Mapping for WatchedMapping {
    fn store(&self, position: usize, word: [u8; 8]) {
        self.store_all(position, &[word]);
    }

    fn store_all(&self, position: usize, words: &[[u8; 8]]) {
        // A store counts as an operation in flight, because its page fault can wait for the disk.
        let _in_flight = self.activity.begin();
        self.inner.store_all(position, words);
    }
}
