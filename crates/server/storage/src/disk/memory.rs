//! A deterministic in-memory disk with fault injection and crash simulation.
//!
//! Each file and directory has a current state and a last fsynced state. A crash keeps the fsynced state and,
//! depending on [`Crash`], none, all or some of the later changes. A crash also invalidates all open handles.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::sync::{Mutex, MutexGuard};
use base::time::WallTime;
use wire::piece::RangeFile;

use self::faults::Faults;
pub use self::faults::{Fault, Operation};
use self::tree::{InodeId, Tree};
use super::{DirEntry, Disk, File, Lock, Metadata, OpenMode, Space};

mod faults;
mod tree;

/// The unit of atomic writes, in bytes.
pub const SECTOR_SIZE: usize = 512;

/// Which unsynced changes survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// No unsynced change survives, as in a power loss before any write-back.
    LoseUnsynced,
    /// All changes survive, as in a process crash.
    KeepAll,
    /// A seeded random subset: any sectors and intermediate length of each file, and a prefix of each
    /// directory's changes.
    Torn(u64),
}

/// An in-memory disk. Clones share their state; [`MemoryDisk::copy`] does not.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<DiskState>>,
}

#[derive(Clone, Default)]
struct DiskState {
    tree: Tree,
    faults: Faults,
    /// The number of crashes. Handles opened before the last crash are invalid.
    incarnation: u64,
    /// The number of machine crashes, excluding process crashes.
    boots: u64,
    locks: BTreeSet<PathBuf>,
    wall: WallTime,
    /// The size that the volume reports. With `None`, the disk does not report its space.
    volume_bytes: Option<u64>,
    /// The bytes that this disk's files may take while another program holds the rest of the volume.
    capacity: Option<u64>,
    /// With `Some(n)`, every n-th operation fails with `EMFILE` if it needs a descriptor.
    descriptor_shortage: Option<u64>,
    file_changes: u64,
}

impl DiskState {
    fn usable_bytes(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.tree.used_bytes()))
    }
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns this disk as a shared trait object.
    pub fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    /// Returns an independent copy, including unsynced state but excluding locks and planned faults.
    pub fn copy(&self) -> Self {
        let mut state = self.state().clone();
        state.faults = Faults::default();
        state.locks.clear();
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Simulates a crash: drops unsynced changes according to `crash`, and all handles, locks and planned
    /// faults.
    pub fn crash(&self, crash: Crash) {
        let mut state = self.state();
        state.tree.crash(crash);
        state.faults = Faults::default();
        state.incarnation += 1;
        state.boots += u64::from(crash != Crash::KeepAll);
        state.locks.clear();
    }

    /// Injects a fault, replacing any earlier fault.
    pub fn plan(&self, fault: Fault) {
        self.plan_below(fault, Path::new(""));
    }

    /// Injects a fault that affects only paths below `dir`, replacing any earlier fault.
    pub fn plan_below(&self, fault: Fault, dir: &Path) {
        self.state().faults.plan(fault, dir);
    }

    /// From now on, reports a volume of `volume_bytes` with `free_bytes` left. With `None`, the volume never fills up.
    pub fn set_space(&self, volume_bytes: u64, free_bytes: Option<u64>) {
        let mut state = self.state();
        state.volume_bytes = Some(volume_bytes);
        state.capacity = free_bytes.map(|free| state.tree.used_bytes() + free);
    }

    /// Makes one in `every` operations fail with `EMFILE`, if that operation needs a descriptor.
    pub fn run_out_of_descriptors(&self, every: u64) {
        self.state().descriptor_shortage = Some(every);
    }

    /// Returns the number of operations since the disk was created or last crashed.
    pub fn operations(&self) -> u64 {
        self.state().faults.count()
    }

    /// Returns how often a file was created, synced, renamed, truncated or removed. On a real disk, those calls can
    /// block. Changes of the ballast file do not count, because a write on a full disk must shrink that file.
    pub fn file_changes(&self) -> u64 {
        self.state().file_changes
    }

    /// Sets the modification time for subsequent writes.
    pub fn set_wall(&self, now: WallTime) {
        self.state().wall = now;
    }

    /// Durably replaces a file's content, to simulate corruption while the node was down.
    pub fn set_content(&self, path: &Path, content: &[u8]) {
        let mut state = self.state();
        let wall = state.wall;
        state.tree.set_content(path, content, wall);
    }

    /// Returns a hash of the current names and contents, synced or not, and of the number of reboots.
    pub fn fingerprint(&self) -> u64 {
        let state = self.state();
        // Reboots are part of the hash, because recovery takes a different path after a reboot.
        state.tree.fingerprint().wrapping_add(state.boots)
    }

    /// Returns the sorted paths of all files below `dir`.
    pub fn files(&self, dir: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut dirs = vec![dir.to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in self.list(&dir).unwrap_or_default() {
                let path = dir.join(&entry.name);
                if entry.is_dir { dirs.push(path) } else { found.push(path) }
            }
        }
        found.sort();
        found
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// Counts an operation and applies the planned faults to it. Returns the locked state if the operation may
    /// proceed.
    fn begin(&self, operation: Operation, path: &Path) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.state();
        state.faults.begin(operation, path)?;
        if operation.changes_files() && !path.ends_with(crate::ballast::FILE_NAME) {
            state.file_changes += 1;
        }

        let needs_descriptor = matches!(operation, Operation::Open | Operation::List | Operation::SyncDir);
        if needs_descriptor
            && state.descriptor_shortage.is_some_and(|every| state.faults.count().is_multiple_of(every))
        {
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        Ok(state)
    }
}

impl Disk for MemoryDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut state = self.begin(Operation::Open, path)?;
        let wall = state.wall;
        if mode == OpenMode::Truncate || (mode == OpenMode::Create && state.tree.metadata(path).is_err()) {
            state.file_changes += 1;
        }
        let inode = state.tree.open(path, mode, wall)?;
        Ok(Arc::new(MemoryFile {
            disk: self.clone(),
            path: path.to_owned(),
            inode,
            incarnation: state.incarnation,
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.begin(Operation::Rename, from)?.tree.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.begin(Operation::Remove, path)?.tree.remove(path, false)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.begin(Operation::Remove, path)?.tree.remove(path, true)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.begin(Operation::List, dir)?.tree.list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.begin(Operation::Metadata, path)?.tree.metadata(path)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.begin(Operation::CreateDir, dir)?.tree.create_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.begin(Operation::SyncDir, dir)?.tree.sync_dir(dir)
    }

    fn incarnation(&self, _dir: &Path) -> io::Result<Option<String>> {
        Ok(Some(self.state().boots.to_string()))
    }

    fn identity(&self, path: &Path) -> io::Result<Option<String>> {
        self.incarnation(path)
    }

    fn space(&self, _dir: &Path) -> Option<Space> {
        let state = self.state();
        let total_bytes = state.volume_bytes?;
        Some(Space { total_bytes, usable_bytes: state.usable_bytes().unwrap_or(total_bytes) })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        drop(self.open(path, OpenMode::Create)?);
        let mut state = self.state();
        if !state.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(MemoryLock { disk: self.clone(), path: path.to_owned(), incarnation: state.incarnation }))
    }
}

struct MemoryLock {
    disk: MemoryDisk,
    path: PathBuf,
    incarnation: u64,
}

impl Lock for MemoryLock {}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.incarnation == self.incarnation {
            state.locks.remove(&self.path);
        }
    }
}

struct MemoryFile {
    disk: MemoryDisk,
    /// The path at the time of opening.
    path: PathBuf,
    inode: InodeId,
    incarnation: u64,
    writable: bool,
}

impl MemoryFile {
    fn begin(&self, operation: Operation) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.begin(operation, &self.path)?;
        if state.incarnation != self.incarnation {
            return Err(io::Error::other("the handle is from before the crash"));
        }
        if !self.writable && matches!(operation, Operation::Write | Operation::SetLen) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(state)
    }
}

impl RangeFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        Ok(self.begin(Operation::Read)?.tree.read(self.inode, buffer, position))
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl File for MemoryFile {
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes: Vec<u8> = buffers.iter().flat_map(|buffer| buffer.iter().copied()).collect();
        let mut state = match self.begin(Operation::Write) {
            Ok(state) => state,
            Err(error) => {
                // A failed write may still have written a prefix.
                let mut state = self.disk.state();
                let part = state.faults.part_of_failed_write(bytes.len());
                let wall = state.wall;
                if state.incarnation == self.incarnation && self.writable {
                    state.tree.write(self.inode, &bytes[..part], position, wall);
                }
                return Err(error);
            }
        };

        // On a full disk, the write stores the bytes that fit and then fails.
        let wall = state.wall;
        let growth = state.tree.bytes_beyond(self.inode, position, bytes.len());
        let mut room = state.faults.room(growth, &self.path);
        if let Some(usable) = state.usable_bytes() {
            room.missing = growth.saturating_sub(usable as usize).clamp(room.missing, bytes.len());
        }

        let kept = bytes.len() - room.missing;
        state.tree.write(self.inode, &bytes[..kept], position, wall);
        if room.missing > 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.begin(Operation::Sync)?.tree.sync(self.inode);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.begin(Operation::SetLen)?;
        let wall = state.wall;
        state.tree.set_len(self.inode, length, wall)
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        self.begin(Operation::Metadata)?.tree.set_modified(self.inode, modified);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.begin(Operation::Metadata)?.tree.len(self.inode))
    }
}

#[cfg(test)]
mod tests;
