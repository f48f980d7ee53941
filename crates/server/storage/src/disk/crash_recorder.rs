//! A disk wrapper that records every change, so that tests can enumerate the states that a crash may leave.
//!
//! [`Recording::states`] replays each prefix of the changes on an in-memory disk, and crashes that disk in several
//! ways: losing all unsynced data, keeping all of it, tearing it with several seeds, and interrupting the next write.

use std::collections::HashSet;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::sync::Mutex;
use base::time::WallTime;
use wire::piece::RangeFile;

use super::memory::{Crash, MemoryDisk};
use super::{DirEntry, Disk, File, Lock, Metadata, OpenMode};

/// One recorded change. A file is identified by its handle number, because an open file may be renamed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A file was opened; later changes name it by `handle`.
    Open {
        /// The handle number, from 0.
        handle: usize,
        /// The file's path.
        path: PathBuf,
        /// The open mode.
        mode: OpenMode,
    },
    /// Bytes were written.
    Write {
        /// The file's handle.
        handle: usize,
        /// The position in the file.
        position: u64,
        /// The data.
        bytes: Vec<u8>,
    },
    /// A file was truncated or extended.
    SetLen {
        /// The file's handle.
        handle: usize,
        /// The new length in bytes.
        length: u64,
    },
    /// A file was synced.
    Sync {
        /// The file's handle.
        handle: usize,
    },
    /// A file or directory was renamed.
    Rename {
        /// The old path.
        from: PathBuf,
        /// The new path.
        to: PathBuf,
    },
    /// A file was removed.
    RemoveFile(PathBuf),
    /// A directory was removed.
    RemoveDir(PathBuf),
    /// A directory was created.
    CreateDir(PathBuf),
    /// A directory was synced.
    SyncDir(PathBuf),
    /// A marker set by the test, such as "offset 17 is acknowledged from here on".
    Mark(u64),
}

/// The changes recorded so far, shared with the [`RecorderDisk`].
#[derive(Clone, Default)]
pub struct Recording(Arc<Mutex<Vec<Change>>>);

/// A disk that records its changes and forwards them to another disk.
pub struct RecorderDisk {
    inner: Arc<dyn Disk>,
    recording: Recording,
}

/// One state that a crash may have left.
pub struct CrashState {
    /// The disk after the crash.
    pub disk: MemoryDisk,
    /// How many changes were made before the crash.
    pub changes: usize,
    /// Which unsynced changes survived.
    pub crash: Crash,
    /// The last mark before the crash; 0 if there was none.
    pub mark: u64,
}

impl RecorderDisk {
    /// Wraps `inner`, and returns the wrapper and its recording.
    pub fn new(inner: Arc<dyn Disk>) -> (Self, Recording) {
        let recording = Recording::default();
        (Self { inner, recording: recording.clone() }, recording)
    }
}

impl Recording {
    /// Returns the changes so far.
    pub fn changes(&self) -> Vec<Change> {
        self.0.lock().clone()
    }

    /// Records a marker after the changes so far.
    pub fn mark(&self, mark: u64) {
        self.push(Change::Mark(mark));
    }

    /// Calls `visit` with every crash state. Each prefix of the changes yields these states: unsynced data lost, all
    /// data kept, `torn` seeded mixtures, and all data kept with a partial next write. Duplicate states with the same
    /// marker are skipped. Returns the number of states visited.
    pub fn states(&self, torn: u64, mut visit: impl FnMut(CrashState)) -> usize {
        let disk = MemoryDisk::new();
        let mut handles = Vec::new();

        // `mark` is the last marker that the test has set, such as "offset 17 is acknowledged from here on".
        let mut mark = 0;
        let mut visited = HashSet::new();
        let changes = self.changes();

        for number in 0..=changes.len() {
            let seeds = (0..torn).map(|seed| Crash::Torn(number as u64 * torn + seed));
            for crash in [Crash::LoseUnsynced, Crash::KeepAll].into_iter().chain(seeds) {
                let copy = disk.copy();
                copy.crash(crash);
                if visited.insert((copy.fingerprint(), mark)) {
                    visit(CrashState { disk: copy, changes: number, crash, mark });
                }
            }

            // If the next change is a write, the crash may also interrupt it after one byte, half way, or one byte
            // short.
            if let Some(Change::Write { handle, position, bytes }) = changes.get(number) {
                let mut parts = vec![1, bytes.len() / 2, bytes.len().saturating_sub(1)];
                parts.retain(|part| (1..bytes.len()).contains(part));
                parts.dedup();
                for part in parts {
                    // The full write, replayed below, overwrites this partial one.
                    let file: &Arc<dyn File> = &handles[*handle];
                    file.write_at(&mut [IoSlice::new(&bytes[..part])], *position).expect("worked before");
                    let copy = disk.copy();
                    copy.crash(Crash::KeepAll);
                    if visited.insert((copy.fingerprint(), mark)) {
                        visit(CrashState { disk: copy, changes: number, crash: Crash::KeepAll, mark });
                    }
                }
            }

            match changes.get(number) {
                Some(Change::Mark(next)) => mark = *next,
                Some(change) => replay(&disk, &mut handles, change),
                None => {}
            }
        }
        visited.len()
    }

    fn push(&self, change: Change) -> usize {
        let mut changes = self.0.lock();
        changes.push(change);
        changes.len()
    }

    /// Records that a file was opened, and returns its handle number.
    fn opened(&self, path: &Path, mode: OpenMode) -> usize {
        let mut changes = self.0.lock();
        let handle = changes.iter().filter(|change| matches!(change, Change::Open { .. })).count();
        changes.push(Change::Open { handle, path: path.to_owned(), mode });
        handle
    }
}

fn replay(disk: &MemoryDisk, handles: &mut Vec<Arc<dyn File>>, change: &Change) {
    let done = match change {
        Change::Open { path, mode, .. } => disk.open(path, *mode).map(|file| handles.push(file)),
        Change::Write { handle, position, bytes } => {
            handles[*handle].write_at(&mut [IoSlice::new(bytes)], *position)
        }
        Change::SetLen { handle, length } => handles[*handle].set_len(*length),
        Change::Sync { handle } => handles[*handle].sync_data(),
        Change::Rename { from, to } => disk.rename(from, to),
        Change::RemoveFile(path) => disk.remove_file(path),
        Change::RemoveDir(path) => disk.remove_dir(path),
        Change::CreateDir(path) => disk.create_dir_all(path),
        Change::SyncDir(path) => disk.sync_dir(path),
        Change::Mark(_) => Ok(()),
    };
    done.expect("a recorded change can be replayed");
}

impl Disk for RecorderDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = self.inner.open(path, mode)?;
        let handle = self.recording.opened(path, mode);
        Ok(Arc::new(RecorderFile { inner: file, recording: self.recording.clone(), handle }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)?;
        self.recording.push(Change::Rename { from: from.to_owned(), to: to.to_owned() });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)?;
        self.recording.push(Change::RemoveFile(path.to_owned()));
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)?;
        self.recording.push(Change::RemoveDir(path.to_owned()));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.inner.metadata(path)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir_all(dir)?;
        self.recording.push(Change::CreateDir(dir.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)?;
        self.recording.push(Change::SyncDir(dir.to_owned()));
        Ok(())
    }

    fn incarnation(&self, dir: &Path) -> io::Result<Option<String>> {
        self.inner.incarnation(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path)
    }
}

struct RecorderFile {
    inner: Arc<dyn File>,
    recording: Recording,
    handle: usize,
}

impl RangeFile for RecorderFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, position)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }
}

impl File for RecorderFile {
    fn write_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes = buffers.iter().flat_map(|buffer| buffer.iter().copied()).collect();
        self.inner.write_at(buffers, position)?;
        self.recording.push(Change::Write { handle: self.handle, position, bytes });
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()?;
        self.recording.push(Change::Sync { handle: self.handle });
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.inner.set_len(length)?;
        self.recording.push(Change::SetLen { handle: self.handle, length });
        Ok(())
    }

    fn set_modified(&self, modified: WallTime) -> io::Result<()> {
        // Not recorded: correctness does not depend on the modification time surviving a crash.
        self.inner.set_modified(modified)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{read_file, replace_file};

    #[test]
    fn a_replaced_file_is_old_or_new_in_every_state() {
        let (disk, recording) = RecorderDisk::new(MemoryDisk::new().shared());
        let path = Path::new("/data/checkpoint");
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        for version in 1..=3u8 {
            replace_file(&disk, path, &[version; 700]).unwrap();
            recording.mark(version.into());
        }
        let count = recording.states(10, |state| {
            let content = read_file(&state.disk, path).unwrap();
            let version = match &content {
                None => 0,
                Some(content) => {
                    assert_eq!(content, &vec![content[0]; 700], "{} {:?}", state.changes, state.crash);
                    content[0].into()
                }
            };
            assert!((state.mark..=state.mark + 1).contains(&version));
        });
        assert!(count > 20, "{count}");
    }
}
