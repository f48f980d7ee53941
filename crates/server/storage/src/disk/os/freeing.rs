//! Frees the blocks of a large file in steps. On a volume mounted with `discard`, one unlink of a full segment keeps
//! every read and fsync of the disk waiting for about a second.
//!
//! Invariant: a file shrinks only after it has lost its last name, and only if no other descriptor refers to it. A
//! fetch, an upload or a backup therefore reads the whole file (`a_file_that_others_can_read_stays_whole`).

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};

/// The size of a step. The file is truncated only to multiples of this, so that no truncation zeroes a part of a page
/// that `sendfile` has left in a socket.
const STEP_BYTES: u64 = 16 << 20;

/// See [`crate::disk::Disk::free_file`].
pub(super) fn free(path: &Path, after_step: &dyn Fn(Duration)) -> io::Result<()> {
    let large = open_if_large(path);
    step(after_step, || fs::remove_file(path))?;
    if let Some(file) = large {
        if let Err(error) = shrink(&file, path, after_step) {
            tracing::debug!(path = %path.display(), %error, "cannot free the file in steps");
        }
        step(after_step, || drop(file));
    }
    Ok(())
}

/// Runs one step of the work, and reports its duration to `after_step`.
fn step<T>(after_step: &dyn Fn(Duration), call: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = call();
    after_step(began.elapsed());
    result
}

fn open_if_large(path: &Path) -> Option<File> {
    if fs::symlink_metadata(path).ok()?.len() <= STEP_BYTES {
        return None;
    }
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).ok().map(File::from)
}

/// Truncates the file that was just unlinked from `path`, down to its last step.
fn shrink(file: &File, path: &Path, after_step: &dyn Fn(Duration)) -> io::Result<()> {
    let Some(dir) = path.parent() else { return Ok(()) };
    // The unlink is made durable first, because a power loss must not bring back a shortened segment.
    super::sync(&File::open(dir)?, File::sync_all)?;

    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || !is_only_descriptor(file) {
        return Ok(());
    }
    for steps in (1..metadata.len().div_ceil(STEP_BYTES)).rev() {
        step(after_step, || file.set_len(steps * STEP_BYTES))?;
    }
    Ok(())
}

/// Returns whether no other descriptor of the file is open in any process, because only then does Linux grant a write
/// lease.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "leases have no safe form")]
fn is_only_descriptor(file: &File) -> bool {
    use std::os::fd::AsRawFd;

    const F_SETSIG: i32 = 10;

    // SAFETY: these commands take only integers, and the descriptor is open as long as `file` is borrowed.
    let set = |command: i32, value: i32| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;

    // If the file is opened during the lease, this process gets a signal. SIGURG is ignored by default, whereas
    // the usual SIGIO would end the process.
    !base::platform::is_portable()
        && set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(not(target_os = "linux"))]
fn is_only_descriptor(_: &File) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const LENGTH: u64 = 3 * STEP_BYTES + 1;

    fn create(path: &Path) -> File {
        let file = File::create(path).unwrap();
        file.set_len(LENGTH).unwrap();
        file
    }

    #[test]
    fn a_large_file_is_freed_in_steps() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        create(&path);
        let steps = Cell::new(0);
        let count = |_| {
            assert!(!path.exists());
            steps.set(steps.get() + 1);
        };
        free(&path, &count).unwrap();
        let truncations = if base::platform::is_portable() { 0 } else { 3 };
        assert_eq!(steps.get(), 2 + truncations);
    }

    #[test]
    fn a_file_that_others_can_read_stays_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        create(&path);
        let reader = File::open(&path).unwrap();
        free(&path, &|_| {}).unwrap();
        assert_eq!(reader.metadata().unwrap().len(), LENGTH, "it is open");

        let backup = dir.path().join("backup");
        create(&backup);
        for link in [fs::hard_link, std::os::unix::fs::symlink] {
            link(&backup, &path).unwrap();
            free(&path, &|_| {}).unwrap();
            assert_eq!(fs::metadata(&backup).unwrap().len(), LENGTH, "it has another name");
        }
    }
}
