//! A disk wrapper that makes backups: before a file is overwritten, truncated, replaced or removed, the
//! affected bytes are copied to a backup directory.
//!
//! ```text
//! /data/t-0/000.log      truncated to 400 bytes  ->  <kept>/t-0/000.log.from-400     the tail
//! /data/t-0/000.index    overwritten             ->  <kept>/t-0/000.index            the whole file
//! ```
//! Invariant: before a file's original bytes are overwritten or removed, a backup of those bytes is written, and the
//! backup and its directory are fsynced. Appends and files created through this wrapper need no backup.
//! [`BackupDisk::move_to_backup`] renames a symbolic link into the backup directory, without an fsync.
//! `no_crash_state_loses_the_original_bytes` tests each kind of change.
//!
//! The guarantee has three limits:
//! - The ancestors of the backup's directory are not fsynced, so a power loss can still lose the backup.
//! - A backup overwrites an earlier one of the same name, so each repair needs a new backup directory.
//! - A whole-file backup that failed is not attempted again, so the wrapper must not be used after an error.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::sync::Mutex;
use base::time::WallTime;
use wire::piece::RangeFile;

use super::{DirEntry, Disk, File, Lock, Metadata, OpenMode, read_full};
use crate::file_names::with_suffix;

/// The size of the copy buffer.
const CHUNK: usize = 1024 * 1024;

/// A disk that backs up data before modifying it.
#[derive(Clone)]
pub struct BackupDisk {
    inner: Arc<dyn Disk>,
    /// A backup keeps its file's path relative to this directory.
    root: PathBuf,
    backup_dir: PathBuf,
    state: Arc<Mutex<BackupState>>,
}

#[derive(Default)]
struct BackupState {
    /// Files that need no further backup: created through this disk, or already copied whole.
    exempt: BTreeSet<PathBuf>,
    /// The copies, in the order of the changes.
    copies: Vec<PathBuf>,
}

impl BackupDisk {
    /// Backs up changes below `root` in `backup_dir`, which is created on demand.
    pub fn new(inner: Arc<dyn Disk>, root: &Path, backup_dir: &Path) -> Self {
        Self { inner, root: root.to_owned(), backup_dir: backup_dir.to_owned(), state: Arc::default() }
    }

    /// Returns the paths of the backups so far, in the order of the changes.
    pub fn copies(&self) -> Vec<PathBuf> {
        self.state.lock().copies.clone()
    }

    /// Recursively moves a directory to the backup directory. A symbolic link is moved, not followed.
    ///
    /// # Errors
    /// An I/O operation failed; some files may exist in both places.
    pub fn move_to_backup(&self, dir: &Path) -> io::Result<()> {
        if let Some(parent) = dir.parent()
            && self.list(parent)?.iter().any(|entry| entry.is_link && parent.join(&entry.name) == dir)
        {
            self.inner.create_dir_all(&self.backup_path(parent))?;
            return self.inner.rename(dir, &self.backup_path(dir));
        }

        for entry in self.list(dir)? {
            let path = dir.join(&entry.name);
            if entry.is_dir { self.move_to_backup(&path)? } else { self.remove_file(&path)? }
        }
        self.inner.create_dir_all(&self.backup_path(dir))?;
        self.inner.remove_dir(dir)
    }

    fn backup_path(&self, path: &Path) -> PathBuf {
        self.backup_dir.join(path.strip_prefix(&self.root).unwrap_or(path))
    }

    /// Backs up a file from position `from` on, unless it needs no further backup.
    fn back_up(&self, path: &Path, from: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.exempt.contains(path) {
            return Ok(());
        }

        let file = match self.inner.open(path, OpenMode::Read) {
            Ok(file) => file,

            // A file that does not exist yet has no original bytes to keep.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                state.exempt.insert(path.to_owned());
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        let length = file.len()?;
        let whole_file_backup = self.backup_path(path);
        let backup = if from == 0 {
            whole_file_backup
        } else {
            with_suffix(&whole_file_backup, &format!(".from-{from}"))
        };
        if from == 0 {
            state.exempt.insert(path.to_owned());
        } else if from >= length {
            return Ok(());
        }

        let dir = backup.parent().ok_or(io::ErrorKind::InvalidInput)?;
        self.inner.create_dir_all(dir)?;
        let copy = self.inner.open(&backup, OpenMode::Truncate)?;
        let mut buffer = vec![0; CHUNK.min(usize::try_from(length - from).unwrap_or(CHUNK))];
        let mut position = from;
        while position < length {
            let filled = read_full(&*file, &mut buffer, position)?;
            if filled == 0 {
                break;
            }
            copy.write_at(&mut [IoSlice::new(&buffer[..filled])], position - from)?;
            position += filled as u64;
        }

        copy.sync_data()?;
        self.inner.sync_dir(dir)?;
        state.copies.push(backup);
        Ok(())
    }
}

impl Disk for BackupDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        match mode {
            OpenMode::Truncate => self.back_up(path, 0)?,
            // Record a newly created file as needing no backup.
            OpenMode::Create => match self.inner.metadata(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.back_up(path, 0)?,
                found => drop(found?),
            },
            OpenMode::Read | OpenMode::Write => {}
        }
        let file = self.inner.open(path, mode)?;
        Ok(Arc::new(BackupFile { disk: self.clone(), path: path.to_owned(), file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.back_up(to, 0)?;
        self.back_up(from, 0)?;
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.back_up(path, 0)?;
        self.inner.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.inner.metadata(path)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path)
    }
}

struct BackupFile {
    disk: BackupDisk,
    path: PathBuf,
    file: Arc<dyn File>,
}

impl RangeFile for BackupFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

impl File for BackupFile {
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        if position < self.file.len()? {
            self.disk.back_up(&self.path, 0)?;
        }
        self.file.write_at(buffers, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        if length < self.file.len()? {
            self.disk.back_up(&self.path, length)?;
        }
        self.file.set_len(length)
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        self.file.set_modified(modified)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::crash_recorder::RecorderDisk;
    use crate::disk::memory::MemoryDisk;
    use crate::disk::{read_file, replace_file};

    const ORIGINAL: &[u8] = b"original bytes";
    const FILE: &str = "/data/file";
    /// The recording's mark once the original is durable.
    const WRITTEN: u64 = 1;

    /// Checks that every crash during `change` leaves the original in the file, or in a prefix of it and `backup`.
    fn check(name: &str, backup: &str, change: impl FnOnce(&BackupDisk, &Path) -> io::Result<()>) {
        let (disk, recording) = RecorderDisk::new(MemoryDisk::new().shared());
        let [root, data, backup_dir, file] = ["/", "/data", "/kept", FILE].map(Path::new);
        disk.create_dir_all(data).unwrap();
        disk.create_dir_all(backup_dir).unwrap();
        disk.sync_dir(root).unwrap();
        replace_file(&disk, file, ORIGINAL).unwrap();
        recording.mark(WRITTEN);
        let disk = BackupDisk::new(Arc::new(disk), data, backup_dir);
        change(&disk, file).unwrap();
        disk.sync_dir(data).unwrap();
        let mut changed = 0;
        recording.states(4, |state| {
            let left = read_file(&state.disk, file).unwrap().unwrap_or_default();
            if state.mark != WRITTEN || left == ORIGINAL {
                return;
            }
            changed += 1;
            let copy = read_file(&state.disk, &backup_dir.join(backup)).unwrap().unwrap_or_default();
            let is_whole = ORIGINAL.strip_suffix(&copy[..]).is_some_and(|rest| left.starts_with(rest));
            assert!(is_whole, "{name}: {:?} after {} changes", state.crash, state.changes);
        });
        assert!(changed > 0, "{name} changes the file");
    }

    #[test]
    fn no_crash_state_loses_the_original_bytes() {
        check("overwrite", "file", |disk, path| {
            let file = disk.open(path, OpenMode::Write)?;
            file.write_at(&mut [IoSlice::new(b"new")], 2)?;
            file.sync_data()
        });
        check("truncate", "file.from-4", |disk, path| {
            let file = disk.open(path, OpenMode::Write)?;
            file.set_len(4)?;
            file.sync_data()
        });
        check("open and truncate", "file", |disk, path| disk.open(path, OpenMode::Truncate)?.sync_data());
        check("replace", "file", |disk, path| replace_file(disk, path, b"new"));
        check("rename", "file", |disk, path| disk.rename(path, &path.with_file_name("other")));
        check("remove", "file", |disk, path| disk.remove_file(path));
    }
}
