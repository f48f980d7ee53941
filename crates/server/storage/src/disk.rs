//! The file system abstraction: two small synchronous traits, [`Disk`] and [`File`].
//!
//! [`os`] is the real file system. [`memory`] is deterministic, injects faults and simulates crashes. Four wrappers
//! add behaviour: [`resource_exhaustion`] survives descriptor and space exhaustion, [`watched`] reveals a disk that
//! hangs, [`crash_recorder`] records operations to enumerate crash states, and [`backup`] backs up whatever is
//! modified.
//!
//! The crash model: a file's data and length survive up to its last [`File::sync_data`], and a directory's
//! entries up to its last [`Disk::sync_dir`]. Of later changes, any part may survive.

pub mod activity;
pub mod backup;
pub mod crash_recorder;
pub(crate) mod file_cache;
pub mod memory;
pub mod os;
pub mod resource_exhaustion;
pub mod watched;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::time::WallTime;
use wire::piece::RangeFile;

use self::activity::DirActivity;
pub use self::file_cache::FileCache;
use crate::error::{Error, IoContext};

/// An open file. Reads and writes are positional, so threads can share one handle.
pub trait File: RangeFile {
    /// Writes all of `buffers` contiguously at `position`, with one system call unless the write is short.
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Makes the file's data and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;

    /// Starts asynchronous write-back of `range`. This is only a hint and guarantees no durability.
    fn begin_write_back(&self, range: Range<u64>) -> io::Result<()> {
        let _ = range;
        Ok(())
    }

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;

    /// Extends the file to at least `length` bytes and reserves their disk space.
    fn allocate(&self, length: u64) -> io::Result<()> {
        let start = self.len()?;
        self.write_at(&mut [IoSlice::new(&vec![0; length.saturating_sub(start) as usize])], start)
    }

    /// Allocates the blocks of `range` without changing the length. [`File::set_len`] frees the blocks beyond its new
    /// length.
    fn preallocate(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Maps the first `length` bytes into memory, if the file system is suitable. The file may be shorter.
    fn map(&self, _length: usize) -> Option<Box<dyn Mapping>> {
        None
    }

    /// Sets the modification time.
    fn set_modified(&self, modified: WallTime) -> io::Result<()>;

    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Returns whether the length is zero.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A file that is mapped into memory.
pub trait Mapping: Send + Sync {
    /// Overwrites the word at `position`, which must be a multiple of eight and lie within the file. Like a write, the
    /// change survives a crash of the process.
    fn store(&self, position: usize, word: [u8; 8]);

    /// Overwrites consecutive words, in their order.
    fn store_all(&self, position: usize, words: &[[u8; 8]]) {
        for (index, word) in words.iter().enumerate() {
            self.store(position + index * word.len(), *word);
        }
    }
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Read-only; the file must exist.
    Read,
    /// Read-write; the file must exist.
    Write,
    /// Read-write; the file is created if missing.
    Create,
    /// Read-write; the file is created if missing, and truncated otherwise.
    Truncate,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The file name. Names that are not UTF-8 are not listed; Kafka creates none.
    pub name: String,
    /// Whether the entry is a directory, or a link to a directory.
    pub is_dir: bool,
    /// Whether the entry is a symbolic link, which may point to another volume.
    pub is_link: bool,
}

/// The metadata of a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Length in bytes; meaningless for directories.
    pub length: u64,
    /// The bytes that the file's blocks take on the disk.
    pub allocated_bytes: u64,
    /// The modification time.
    pub modified: WallTime,
    /// Whether the path is a directory.
    pub is_dir: bool,
}

/// The size of a volume and its free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The size of the volume.
    pub total_bytes: u64,
    /// The bytes that this process may still write.
    pub usable_bytes: u64,
}

/// An exclusive file lock, released on drop.
pub trait Lock: Send + Sync {}

/// A file system.
pub trait Disk: Send + Sync {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;

    /// Renames a file or directory, atomically replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. The file's blocks may be freed later.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a file and, unless the file is still open, waits until its blocks are freed. `after_step` is called
    /// with the duration of each step of that work, and may pause.
    fn free_file(&self, path: &Path, _after_step: &dyn Fn(Duration)) -> io::Result<()> {
        self.remove_file(path)
    }

    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns a directory's entries, sorted by name.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// Returns the metadata of a path.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Creates a directory and its missing ancestors. An existing directory is no error.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Makes the entries of `dir` durable (`fsync` on the directory).
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Returns an identifier of the current boot and of the mount of `dir`; `None` if that is unavailable. While the
    /// identifier is unchanged the page cache has survived, so files below `dir` hold all that was written, fsynced or
    /// not, barring a disk failure. Targets of symbolic links in `dir` are not covered.
    fn incarnation(&self, dir: &Path) -> io::Result<Option<String>> {
        let _ = dir;
        Ok(None)
    }

    /// Takes the lock that Kafka takes on its `.lock` file: a POSIX record lock over the whole file. Fails with
    /// `WouldBlock` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;

    /// Identifies a file until the machine restarts, across mounts and containers. A copy has another
    /// identity.
    fn identity(&self, _path: &Path) -> io::Result<Option<String>> {
        Ok(None)
    }

    /// Whether the last change of a file was something other than a write, as when a restore sets its times.
    fn is_restored(&self, _path: &Path) -> io::Result<bool> {
        Ok(false)
    }

    /// The space on the volume of `dir`, if it is known.
    fn space(&self, _dir: &Path) -> Option<Space> {
        None
    }

    /// The activity of the log directory `dir`, if it is watched.
    fn activity(&self, _dir: &Path) -> Option<Arc<DirActivity>> {
        None
    }

    /// The cache that bounds open files, if they are bounded.
    fn file_cache(&self) -> Option<&FileCache> {
        None
    }

    /// Waits briefly for other threads to close descriptors or to finish a write.
    fn back_off(&self) {}
}

/// Returns a file's content; `None` if it does not exist.
pub fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(|_| io::ErrorKind::FileTooLarge)?];
    let filled = read_full(&*file, &mut bytes, 0)?;
    bytes.truncate(filled);
    Ok(Some(bytes))
}

/// Reads until `buffer` is full or the file ends. Returns the number of bytes read.
pub fn read_full(file: &dyn File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], position + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}

/// Atomically and durably replaces a small file: writes a temporary file, fsyncs it, renames it and fsyncs
/// the directory. A crash leaves the old or the new content (`a_replaced_file_is_old_or_new_in_every_state`).
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);

    let file = disk.open(temporary, OpenMode::Truncate)?;
    file.write_at(&mut [IoSlice::new(content)], 0)?;
    file.sync_data()?;
    drop(file);

    disk.rename(temporary, path)?;
    match path.parent() {
        Some(dir) => disk.sync_dir(dir),
        None => Ok(()),
    }
}

/// Renames a directory durably.
///
/// # Errors
/// An I/O operation failed.
pub fn rename_dir(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    disk.rename(from, to).context("rename", from)?;
    sync_parent(disk, to)
}

/// Fsyncs the parent directory, which makes the creation or removal of `path` durable.
pub(crate) fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match path.parent() {
        Some(parent) => disk.sync_dir(parent).context("sync", parent),
        None => Ok(()),
    }
}

/// Removes a directory with the files in it.
///
/// # Errors
/// An I/O operation failed.
pub fn remove_dir_with_files(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    for entry in disk.list(dir).context("list", dir)? {
        let path = dir.join(&entry.name);
        disk.remove_file(&path).context("remove", &path)?;
    }
    remove_empty_dir(disk, dir)
}

/// Removes an empty directory, or the symbolic link to one.
///
/// # Errors
/// An I/O operation failed.
pub fn remove_empty_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    match disk.remove_dir(dir) {
        // A symbolic link to a directory on another volume.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => disk.remove_file(dir),
        removed => removed,
    }
    .context("remove", dir)
}

/// Removes a file; no error if there is none.
pub fn remove_if_there(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
