//! The operating system's disk.
//!
//! This is the only module of the crate that does file I/O. An append is one `pwrite` or `pwritev`; files are synced with
//! `fdatasync` and directories with `fsync`.

#![expect(
    clippy::disallowed_methods,
    reason = "this module implements `Disk` with the calls that others must avoid"
)]

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use base::sync::Mutex;
use base::time::{MonoTime, WallTime};
use rustix::fs::{FileType, FlockOperation, Mode, OFlags};
use wire::piece::RangeFile;

mod blocking;
mod file_system;
mod freeing;
mod incarnation;
mod mapping;
mod recent_writes;
mod write_back;

pub use self::blocking::{BlockingRunner, limit_cold_reads, set_blocking_runner};
use self::blocking::{blocking, cold_read, is_enabled};
use self::mapping::OsMapping;
use self::recent_writes::RecentWrites;
use super::{DirEntry, Disk, File, Lock, Mapping, Metadata, OpenMode, Space};

/// The most buffers that one `pwritev` takes (`IOV_MAX` of Linux).
const BUFFERS_PER_WRITE: usize = 1024;
/// Up to this size, copying a write's two buffers into one costs less than a vectored write costs in the kernel.
const JOINED_BYTES_MAX: usize = 2048;

thread_local! {
    /// The buffer into which the header and the payload of a small write are joined.
    static JOINED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

static SKIPS_SYNCS: AtomicBool = AtomicBool::new(false);

/// Makes every fsync of this process do nothing. The files then survive the end of the process, but not a power loss.
pub fn skip_syncs() {
    SKIPS_SYNCS.store(true, Ordering::Relaxed);
}

fn sync(file: &fs::File, call: fn(&fs::File) -> io::Result<()>) -> io::Result<()> {
    if SKIPS_SYNCS.load(Ordering::Relaxed) { Ok(()) } else { call(file) }
}

/// Reads the clock that times disk operations. Every write reads this clock, and `Instant` would cost several times as
/// many instructions.
#[inline]
#[expect(unsafe_code, reason = "rustix finds the vDSO by itself, which crashes under Valgrind")]
pub fn monotonic_time() -> MonoTime {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`, and cannot fail for this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    MonoTime(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl OsDisk {
    /// Returns the disk as a shared trait object.
    pub fn shared() -> Arc<dyn Disk> {
        Arc::new(Self)
    }
}

struct OsFile {
    /// The open file, which is `None` only during `drop`.
    file: Option<fs::File>,
    recent: RecentWrites,
    /// Whether the file was opened for writing. Only such files, which are segments and indexes, stay open long enough
    /// to be removed meanwhile, so only they may need to be closed in the background.
    is_writable: bool,
}

impl Drop for OsFile {
    fn drop(&mut self) {
        if let Some(file) = self.file.take()
            && self.is_writable
            && is_enabled()
        {
            blocking::close(file);
        }
    }
}

impl OsFile {
    fn file(&self) -> &fs::File {
        self.file.as_ref().expect("it is open until it is dropped")
    }

    /// Reads only from the page cache, and returns `None` if the read might wait for the disk. Without Linux's
    /// `RWF_NOWAIT`, only recently written data counts as cached.
    fn read_cached(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        #[cfg(target_os = "linux")]
        if !base::platform::is_portable() {
            let (buffers, flags) = (&mut [io::IoSliceMut::new(buffer)], rustix::io::ReadWriteFlags::NOWAIT);
            // Some kernels return 0 instead of `EAGAIN`.
            return rustix::io::preadv2(self.file(), buffers, position, flags)
                .ok()
                .filter(|count| *count > 0);
        }
        if self.is_recently_written(position) { self.read_blocking(buffer, position).ok() } else { None }
    }

    fn read_blocking(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        loop {
            match self.file().read_at(buffer, position) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }
}

impl RangeFile for OsFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if !is_enabled() {
            return self.read_blocking(buffer, position);
        }
        match self.read_cached(buffer, position) {
            Some(count) => Ok(count),
            None => cold_read(|| self.read_blocking(buffer, position)),
        }
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file().as_fd())
    }

    fn is_recently_written(&self, position: u64) -> bool {
        self.recent.contains(position, monotonic_time())
    }
}

impl File for OsFile {
    fn write_at(&self, mut buffers: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        // The write is noted for `read_cached`, which without Linux's `RWF_NOWAIT` takes only recently written data to
        // be in the page cache.
        self.recent.record(position, monotonic_time());

        // A small header and payload are copied into one buffer, and written with a plain `pwrite`.
        if let [header, payload] = buffers
            && header.len() + payload.len() <= JOINED_BYTES_MAX
        {
            return JOINED.with_borrow_mut(|joined| {
                joined.clear();
                joined.extend_from_slice(header);
                joined.extend_from_slice(payload);
                write_all_at(self.file(), joined, position)
            });
        }

        while !buffers.is_empty() {
            let chunk = &buffers[..buffers.len().min(BUFFERS_PER_WRITE)];
            match rustix::io::pwritev(self.file(), chunk, position) {
                // A non-empty write that makes no progress would loop forever.
                Ok(0) if chunk.iter().any(|buffer| !buffer.is_empty()) => {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut buffers, written);

                    // Nothing was written because the buffers were all empty.
                    if written == 0 {
                        return Ok(());
                    }
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        blocking(|| sync(self.file(), fs::File::sync_data))
    }

    fn begin_write_back(&self, range: Range<u64>) -> io::Result<()> {
        write_back::begin(self.file(), range)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        blocking(|| self.file().set_len(length))
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        // On macOS, `fallocate` reserves `length` more bytes each time, and can truncate the file.
        if base::platform::is_portable() && self.len()? >= length {
            return Ok(());
        }
        Ok(blocking(|| rustix::fs::fallocate(self.file(), rustix::fs::FallocateFlags::empty(), 0, length))?)
    }

    #[cfg(target_os = "linux")]
    fn preallocate(&self, range: Range<u64>) -> io::Result<()> {
        if !file_system::FileSystem::of(self.file()).gains_from_preallocation() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
        Ok(blocking(|| rustix::fs::fallocate(self.file(), flags, range.start, range.end - range.start))?)
    }

    fn map(&self, length: usize) -> Option<Box<dyn Mapping>> {
        Some(Box::new(OsMapping::new(self.file(), length)?))
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        let since = Duration::from_millis(u64::try_from(modified.0).unwrap_or(0));
        self.file().set_modified(UNIX_EPOCH + since)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }
}

impl Disk for OsDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let flags = match mode {
            OpenMode::Read => OFlags::RDONLY,
            OpenMode::Write => OFlags::RDWR,
            OpenMode::Create => OFlags::RDWR | OFlags::CREATE,
            OpenMode::Truncate => OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC,
        };
        let file = Some(blocking::open(path, flags)?);
        Ok(Arc::new(OsFile { file, recent: RecentWrites::default(), is_writable: mode != OpenMode::Read }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        blocking(|| fs::rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        blocking::remove_file(path)
    }

    fn free_file(&self, path: &Path, after_step: &dyn Fn(Duration)) -> io::Result<()> {
        blocking(|| freeing::free(path, after_step))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        blocking(|| fs::remove_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        blocking(|| list(dir))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let found = blocking(|| fs::metadata(path))?;
        let modified = match found.modified()?.duration_since(UNIX_EPOCH) {
            Ok(after) => i64::try_from(after.as_millis()).unwrap_or(i64::MAX),
            Err(before) => -i64::try_from(before.duration().as_millis()).unwrap_or(i64::MAX),
        };
        Ok(Metadata {
            length: found.len(),
            allocated_bytes: found.blocks() * 512,
            modified: WallTime(modified),
            is_dir: found.is_dir(),
        })
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        blocking(|| fs::create_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        blocking(|| sync(&fs::File::open(dir)?, fs::File::sync_all))
    }

    fn incarnation(&self, dir: &Path) -> io::Result<Option<String>> {
        incarnation::of(dir)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<String>> {
        let file = fs::metadata(path)?;
        let boot = incarnation::read(incarnation::BOOT_ID)?;
        // No copy has the same ctime, even if it is written over the original.
        Ok(boot.map(|boot| {
            format!("{} {} {} {}.{}", boot.trim(), file.dev(), file.ino(), file.ctime(), file.ctime_nsec())
        }))
    }

    fn is_restored(&self, path: &Path) -> io::Result<bool> {
        let file = fs::metadata(path)?;
        Ok((file.ctime(), file.ctime_nsec()) != (file.mtime(), file.mtime_nsec()))
    }

    fn space(&self, dir: &Path) -> Option<Space> {
        // Some FUSE and memory file systems report no size.
        let volume = blocking(|| rustix::fs::statvfs(dir)).ok().filter(|volume| volume.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        Some(Space { total_bytes: bytes(volume.f_blocks), usable_bytes: bytes(volume.f_bavail) })
    }

    fn back_off(&self) {
        blocking(|| std::thread::sleep(Duration::from_millis(10)));
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let mut held = LOCKED_FILES.lock();
        // POSIX record locks are per process: a second lock would be granted, and closing its descriptor would release
        // the first lock. So the check comes before the file is opened.
        if fs::metadata(path).is_ok_and(|found| held.contains(&(found.dev(), found.ino()))) {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let file = fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let found = file.metadata()?;
        let identity = (found.dev(), found.ino());
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                held.insert(identity);
                Ok(Box::new(OsLock { _file: file, identity }))
            }
            Err(rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN) => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Writes all of `bytes` at `position`. Unlike the standard library's function, this does not go through libc, whose
/// calls have the overhead of being cancellation points.
fn write_all_at(file: &fs::File, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::retry_on_intr(|| rustix::io::pwrite(file, bytes, position))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => {
                bytes = &bytes[written..];
                position += written as u64;
            }
        }
    }
    Ok(())
}

/// The flags for opening a directory to list it.
const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

fn list(dir: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    // Startup lists thousands of small directories, and rustix's `Dir` needs half as many system calls as
    // `fs::read_dir`.
    for entry in rustix::fs::Dir::new(rustix::fs::open(dir, DIRECTORY, Mode::empty())?)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().to_str() else { continue };
        if name == "." || name == ".." {
            continue;
        }
        let (is_link, is_dir) = match entry.file_type() {
            FileType::Symlink | FileType::Unknown => stat_link(&dir.join(name))?,
            kind => (false, kind == FileType::Directory),
        };
        entries.push(DirEntry { name: name.to_owned(), is_dir, is_link });
    }
    entries.sort_unstable();
    Ok(entries)
}

/// Returns whether the path is a symbolic link, and whether it resolves to a directory. Operators link
/// partitions to other volumes; a dangling link counts as a file.
fn stat_link(path: &Path) -> io::Result<(bool, bool)> {
    let is_link = fs::symlink_metadata(path)?.is_symlink();
    match fs::metadata(path) {
        Ok(target) => Ok((is_link, target.is_dir())),
        Err(error) if is_link && error.kind() == io::ErrorKind::NotFound => Ok((true, false)),
        Err(error) => Err(error),
    }
}

/// The files (device, inode) that this process holds locked.
static LOCKED_FILES: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

struct OsLock {
    _file: fs::File,
    identity: (u64, u64),
}

impl Lock for OsLock {}

impl Drop for OsLock {
    fn drop(&mut self) {
        LOCKED_FILES.lock().remove(&self.identity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::read_file;

    #[test]
    fn many_buffers_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = OsDisk.open(&path, OpenMode::Create).unwrap();
        let parts: Vec<Vec<u8>> =
            (0..3000u32).map(|n| n.to_be_bytes()[..(n % 5) as usize % 5].to_vec()).collect();
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_at(&mut slices, 3).unwrap();
        let mut expect = vec![0; 3];
        expect.extend(parts.concat());
        for size in [1, JOINED_BYTES_MAX - 2, JOINED_BYTES_MAX - 1] {
            let payload = vec![7; size];
            file.write_at(&mut [IoSlice::new(b"ab"), IoSlice::new(&payload)], expect.len() as u64).unwrap();
            expect.extend([b"ab", &payload[..]].concat());
        }
        assert_eq!(read_file(&OsDisk, &path).unwrap().unwrap(), expect);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn nothing_is_preallocated_on_other_file_systems_than_ext4_and_xfs() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let file = OsDisk.open(&dir.path().join("file"), OpenMode::Create).unwrap();
        assert_eq!(file.preallocate(0..4096).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }

    #[test]
    fn a_lock_is_exclusive_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let first = OsDisk.lock(&path).unwrap();
        assert_eq!(OsDisk.lock(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(first);
        OsDisk.lock(&path).unwrap();
    }
}
