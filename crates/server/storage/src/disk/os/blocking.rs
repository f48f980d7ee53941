//! Keeps file system calls that may wait for the disk from stalling a network thread.
//!
//! A shard usually runs on the network thread that submitted work to it. Before a call that may wait, that thread
//! hands its other connections to another thread. Appends are the exception: they go to the page cache, and the
//! handover would cost more than the append. Closing a removed file frees its blocks, which takes longest, so a
//! dedicated thread closes those files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{LazyLock, OnceLock};

use base::sync::{Condvar, Mutex};
use rustix::fs::{Mode, OFlags};

/// A removal opens no further descriptor while this many files wait to be closed.
const CLOSING_MAX: usize = 32;

/// Runs a blocking call, after handing the calling thread's other work to another thread.
pub type BlockingRunner = fn(&mut dyn FnMut());

/// The function that runs blocking calls. This is a global, because the threads belong to the process rather than to a
/// disk.
static BLOCKING_RUNNER: OnceLock<BlockingRunner> = OnceLock::new();

/// How many more reads may wait for the disk now, and the signal that such a read has ended.
static COLD_READS: (Mutex<usize>, Condvar) = (Mutex::new(usize::MAX), Condvar::new());

/// The queue of the thread that closes removed files. If that thread cannot be spawned, every send fails, and the
/// sender closes the file itself.
static CLOSER: LazyLock<Sender<File>> = LazyLock::new(|| {
    let (sender, files) = channel::<File>();
    let close_all = move || {
        for file in files {
            drop(file);
            CLOSING.fetch_sub(1, Ordering::Relaxed);
        }
    };
    let _ = std::thread::Builder::new().name("file-closer".to_owned()).spawn(close_all);
    sender
});

/// The number of files that wait to be closed.
static CLOSING: AtomicUsize = AtomicUsize::new(0);

/// Routes every call of this process that may wait for the disk through `aside`: reads that miss the page
/// cache, fsyncs, and operations on directories. Only the first call has effect.
pub fn set_blocking_runner(runner: BlockingRunner) {
    let _ = BLOCKING_RUNNER.set(runner);
}

/// Limits how many reads that miss the page cache run at once. Call this before the first such read.
pub fn limit_cold_reads(limit: usize) {
    *COLD_READS.0.lock() = limit.max(1);
}

/// Runs a read that misses the page cache. The thread hands over its other work before it waits for a permit.
pub(super) fn cold_read<T>(read: impl FnOnce() -> T) -> T {
    blocking(|| with_permit(&COLD_READS, read))
}

/// Runs `call` while holding one permit of a counting semaphore.
fn with_permit<T>((permits, released): &(Mutex<usize>, Condvar), call: impl FnOnce() -> T) -> T {
    let mut free = permits.lock();
    while *free == 0 {
        free = released.wait(free);
    }
    *free -= 1;
    drop(free);

    let result = call();
    *permits.lock() += 1;
    released.notify_one();
    result
}

/// Returns whether blocking calls are routed through a runner.
pub(super) fn is_enabled() -> bool {
    BLOCKING_RUNNER.get().is_some()
}

/// Runs a call that may wait for the disk.
pub(super) fn blocking<T>(call: impl FnOnce() -> T) -> T {
    let Some(runner) = BLOCKING_RUNNER.get() else { return call() };
    let mut call = Some(call);
    let mut result = None;
    runner(&mut || result = call.take().map(|call| call()));
    result.expect("`aside` runs the call once")
}

/// Opens a file. Fetches open existing files often, so those are first looked up in the kernel's cache.
pub(super) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    open_with(open_cached, path, flags | OFlags::CLOEXEC)
}

fn open_with(cached: fn(&Path, OFlags) -> Option<File>, path: &Path, flags: OFlags) -> io::Result<File> {
    if !flags.contains(OFlags::CREATE)
        && let Some(file) = cached(path, flags)
    {
        return Ok(file);
    }
    let open = || rustix::fs::open(path, flags, Mode::from_bits_truncate(0o666));
    Ok(blocking(|| rustix::io::retry_on_intr(open))?.into())
}

/// Opens a file if the kernel can resolve its path without I/O. Returns `None` for any failure: the lookup needs I/O,
/// Linux is older than 5.12, or seccomp forbids the call.
#[cfg(target_os = "linux")]
fn open_cached(path: &Path, flags: OFlags) -> Option<File> {
    use rustix::fs::{CWD, ResolveFlags, openat2};

    if !is_enabled() || base::platform::is_portable() {
        return None;
    }
    openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED).ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn open_cached(_: &Path, _: OFlags) -> Option<File> {
    None
}

/// Removes a file. The file is held open during the unlink, so that its blocks are freed only by [`close`].
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    blocking(|| {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let may_hold = is_enabled() && CLOSING.load(Ordering::Relaxed) < CLOSING_MAX;
        let held = if may_hold { rustix::fs::open(path, flags, Mode::empty()).ok() } else { None };

        fs::remove_file(path)?;
        if let Some(descriptor) = held {
            close(File::from(descriptor));
        }
        Ok(())
    })
}

/// Closes a file, in the background if that may free its blocks.
pub(super) fn close(file: File) {
    if file.metadata().is_ok_and(|found| found.nlink() == 0 && found.blocks() > 0) {
        CLOSING.fetch_add(1, Ordering::Relaxed);
        let _ = CLOSER.send(file);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::Duration;

    use super::*;

    #[test]
    fn calls_beyond_the_limit_wait_for_a_permit() {
        let (permits, running) = ((Mutex::new(2), Condvar::new()), AtomicUsize::new(0));
        let call = || {
            assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
            std::thread::sleep(Duration::from_millis(10));
            running.fetch_sub(1, Ordering::SeqCst);
        };
        std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| with_permit(&permits, call)))));
        assert_eq!(*permits.0.lock(), 2);
    }

    #[test]
    fn files_open_on_a_kernel_without_cached_lookups() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut text) = (dir.path().join("file"), String::new());
        let missing = open_with(|_, _| None, &path, OFlags::RDONLY).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
        fs::write(&path, "content").unwrap();
        open_with(|_, _| None, &path, OFlags::RDONLY).unwrap().read_to_string(&mut text).unwrap();
        assert_eq!(text, "content");
    }
}
