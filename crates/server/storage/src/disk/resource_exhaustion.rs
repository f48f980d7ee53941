//! A disk wrapper that keeps resource exhaustion from becoming a disk failure.
//!
//! | error | recovery before the operation is retried |
//! |---|---|
//! | `EMFILE`, `ENFILE` | close cached files, then wait for other descriptors to be closed |
//! | `ENOSPC`, `EDQUOT` | give up a part of the log directory's [`crate::ballast`] |
//!
//! A failed sync is never retried: the kernel may have dropped the pages.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::sync::Mutex;
use base::time::WallTime;
use wire::piece::RangeFile;

use super::activity::DirActivity;
use super::{DirEntry, Disk, File, FileCache, Lock, Mapping, Metadata, OpenMode, Space};
use crate::ballast;
use crate::error::{is_out_of_descriptors, is_out_of_space};
use crate::file_names::suffix;

/// The limit on retries when descriptors run out. Every retry but the first waits in [`Disk::back_off`].
const DESCRIPTOR_ATTEMPTS: u32 = 6_000;
/// The number of a write's buffers whose slices can be copied on the stack.
const STACK_BUFFERS: usize = 16;

/// A disk that bounds its open files, and retries an operation that runs out of descriptors or space.
#[derive(Clone)]
pub struct BudgetedDisk(Arc<Shared>);

struct Shared {
    inner: Arc<dyn Disk>,
    files: FileCache,
    log_dirs: Vec<PathBuf>,
    /// Held while a ballast file is shrunk, so that threads release one step at a time.
    releasing: Mutex<()>,
}

impl BudgetedDisk {
    /// Keeps about `open_files` files of `inner` open. Each of `log_dirs` may have a ballast file.
    pub fn new(inner: Arc<dyn Disk>, open_files: usize, log_dirs: Vec<PathBuf>) -> Self {
        Self(Arc::new(Shared {
            inner,
            files: FileCache::new(open_files),
            log_dirs,
            releasing: Mutex::default(),
        }))
    }

    /// Returns the index of the log directory whose ballast `path` may use. Compaction can wait for space, so its
    /// files use no ballast.
    fn ballast_of(&self, path: &Path) -> Option<usize> {
        let can_wait =
            path.ends_with(ballast::FILE_NAME) || path.to_string_lossy().ends_with(suffix::CLEANED);
        self.0.log_dirs.iter().position(|dir| !can_wait && path.starts_with(dir))
    }

    /// Calls `run` until it no longer fails for lack of descriptors or space, or nothing more can be freed. `ballast`
    /// is the index of the log directory whose ballast may be released.
    fn retry<T>(
        &self,
        ballast: Option<usize>,
        mut run: impl FnMut(&dyn Disk) -> io::Result<T>,
    ) -> io::Result<T> {
        let Shared { inner, files, log_dirs, releasing } = &*self.0;
        let mut attempts = 0;
        loop {
            match (run(&**inner), ballast) {
                (Err(error), _) if is_out_of_descriptors(&error) && attempts < DESCRIPTOR_ATTEMPTS => {
                    files.shrink();
                    if attempts > 0 {
                        inner.back_off();
                    }
                    attempts += 1;
                }
                (Err(error), Some(dir)) if is_out_of_space(&error) => {
                    let _releasing = releasing.lock();
                    if !self.release_ballast(&log_dirs[dir]) {
                        return Err(error);
                    }
                }
                (result, _) => return result,
            }
        }
    }

    fn release_ballast(&self, dir: &Path) -> bool {
        ballast::release(self, dir).unwrap_or(false)
    }
}

impl Disk for BudgetedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let ballast = self.ballast_of(path);
        let inner = self.retry(ballast, |disk| disk.open(path, mode))?;
        self.0.files.open.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(BudgetedFile { inner, disk: self.clone(), ballast }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(self.ballast_of(to), |disk| disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.inner.remove_file(path)
    }

    fn free_file(&self, path: &Path, after_step: &dyn Fn(Duration)) -> io::Result<()> {
        self.0.inner.free_file(path, after_step)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.inner.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.retry(None, |disk| disk.list(dir))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.0.inner.metadata(path)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.retry(self.ballast_of(dir), |disk| disk.create_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.retry(None, |disk| disk.sync_dir(dir))
    }

    fn incarnation(&self, dir: &Path) -> io::Result<Option<String>> {
        self.retry(None, |disk| disk.incarnation(dir))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.retry(self.ballast_of(path), |disk| disk.lock(path))
    }

    fn identity(&self, path: &Path) -> io::Result<Option<String>> {
        self.retry(None, |disk| disk.identity(path))
    }

    fn is_restored(&self, path: &Path) -> io::Result<bool> {
        self.0.inner.is_restored(path)
    }

    fn space(&self, dir: &Path) -> Option<Space> {
        self.0.inner.space(dir)
    }

    fn activity(&self, dir: &Path) -> Option<Arc<DirActivity>> {
        self.0.inner.activity(dir)
    }

    fn file_cache(&self) -> Option<&FileCache> {
        Some(&self.0.files)
    }
}

struct BudgetedFile {
    inner: Arc<dyn File>,
    disk: BudgetedDisk,
    ballast: Option<usize>,
}

impl Drop for BudgetedFile {
    fn drop(&mut self) {
        self.disk.0.files.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RangeFile for BudgetedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, position)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn is_recently_written(&self, position: u64) -> bool {
        self.inner.is_recently_written(position)
    }
}

impl File for BudgetedFile {
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        // A partial write advances the slices, so each attempt gets its own copy of them.
        self.disk.retry(self.ballast, |_| match [IoSlice::new(&[]); STACK_BUFFERS].get_mut(..buffers.len()) {
            Some(slices) => {
                slices.copy_from_slice(buffers);
                self.inner.write_at(slices, position)
            }
            None => self.inner.write_at(&mut buffers.to_vec(), position),
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn begin_write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.inner.begin_write_back(range)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.inner.set_len(length)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.inner.allocate(length)
    }

    fn preallocate(&self, range: Range<u64>) -> io::Result<()> {
        self.inner.preallocate(range)
    }

    fn map(&self, length: usize) -> Option<Box<dyn Mapping>> {
        self.inner.map(length)
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        self.inner.set_modified(modified)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
