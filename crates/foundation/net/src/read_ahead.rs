//! Loads file ranges into the page cache on blocking threads before they are sent, so that a cold read stalls
//! only its own connection and not the network thread.
//!
//! ```text
//!  next chunk ── in the page cache ───────────────────────────────────► sendfile
//!         └ not cached: a blocking thread reads it ─► wake ─► retry ──┘
//!
//!  file   … | sent | chunk | prefetched, up to WINDOW_MAX |        for sequential readers
//!                                                         ^ until
//! ```
//! Invariant: the send queue starts a write from a file range only inside a chunk that `is_ready` has
//! approved. `is_ready` approves a chunk after loading it, or after finding sampled pages of it, at least the
//! first and the last, in the page cache (test `a_cold_range_is_cached_once_it_is_ready`, which sends
//! nothing). Cached data costs one check per chunk and no prefetch window (test
//! `cached_data_is_ready_without_a_window`). Data that the file reports as just written needs no check.
//!
//! This makes disk waits on the network thread rare, not impossible. A write is not cut off at the end of its
//! chunk, so after a partial write the next can extend into an unchecked chunk. A write also waits if a page
//! that was not sampled is cold, a page is evicted after the check, or the file system cannot tell what is
//! cached. `SendQueue::push` bypasses `is_ready`: it copies small cached ranges, and any range of a file
//! without a descriptor, into memory on the network thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use wire::piece::{FileRange, RangeFile};

use crate::platform::{has_page, will_need};

/// The initial prefetch size. It doubles while the reader stays sequential.
const WINDOW_MIN: u64 = 256 * 1024;
/// The largest prefetch size.
const WINDOW_MAX: u64 = 8 * 1024 * 1024;
/// The granularity of prefetch requests and page cache checks.
const BLOCK: u64 = 128 * 1024;

/// The read-ahead state of one connection.
#[derive(Default)]
pub struct ReadAhead {
    window: Option<PrefetchWindow>,
    /// The load that the next chunk is waiting for. The flag is set when it completes.
    load: Option<Arc<AtomicBool>>,
    /// The file position up to which the first queued range is known to be cached.
    ready: Option<u64>,
}

/// The prefetch window of a sequential reader of cold data.
struct PrefetchWindow {
    file: Arc<dyn RangeFile>,
    /// Start position of the last chunk.
    from: u64,
    /// Prefetch has been requested up to this position.
    until: u64,
    /// The size of the last prefetch, in bytes.
    step: u64,
}

impl ReadAhead {
    /// Returns whether the first `length` bytes of `range` are in the page cache. If not, starts loading them
    /// and calls `waker` when that is done.
    pub fn is_ready(&mut self, range: &FileRange, length: usize, waker: &Waker) -> bool {
        if self.ready.is_some_and(|until| range.position < until) {
            return true;
        }
        if let Some(done) = &self.load
            && !done.load(Ordering::Acquire)
        {
            return false;
        }

        let chunk = FileRange { length: length.min(range.length), ..range.clone() };
        let end = chunk.position + chunk.length as u64;
        // A chunk that was just loaded is not checked again, or a small page cache could stall the reader
        // forever.
        if self.load.take().is_none() {
            self.advance_window(&chunk, end);
            if !is_in_memory(&chunk) || (self.window.is_some() && !is_fully_cached(&chunk)) {
                self.load(chunk, end, waker);
                return false;
            }
        }

        self.ready = Some(end);
        true
    }

    /// Returns whether the connection is reading cold data from disk.
    pub fn is_reading(&self) -> bool {
        self.window.is_some()
    }

    /// Reports that the first queued piece has been sent completely.
    pub fn sent(&mut self) {
        self.ready = None;
    }

    /// Extends the prefetch window ahead of a sequential reader, or drops it after a seek.
    fn advance_window(&mut self, chunk: &FileRange, end: u64) {
        let Some(window) = &mut self.window else { return };
        let is_sequential = (window.from..=window.until).contains(&chunk.position);
        if !is_sequential || !Arc::ptr_eq(&window.file, &chunk.file) {
            self.window = None;
            return;
        }

        window.from = chunk.position;
        // The next prefetch starts once the reader is within half a step of the window's end.
        if end + window.step / 2 < window.until {
            return;
        }

        let step = (window.step * 2).min(WINDOW_MAX);
        let (file, from) = (window.file.clone(), window.until.max(end));
        if is_in_memory(&FileRange { file: file.clone(), position: from, length: step as usize }) {
            // The next step is cached without a prefetch: the reader is reaching recently written data and needs no
            // more read-ahead.
            if end >= window.until {
                self.window = None;
            }
            return;
        }

        window.step = step;
        window.until = from + step;
        tokio::task::spawn_blocking(move || prefetch(&*file, from, step));
    }

    /// Loads a chunk on a blocking thread, and opens a prefetch window if there is none.
    fn load(&mut self, chunk: FileRange, end: u64, waker: &Waker) {
        if self.window.is_none() {
            let (file, from) = (chunk.file.clone(), chunk.position);
            self.window = Some(PrefetchWindow { file, from, until: end, step: WINDOW_MIN });
        }

        let done = Arc::new(AtomicBool::new(false));
        self.load = Some(done.clone());
        let waker = waker.clone();
        tokio::task::spawn_blocking(move || {
            load_into_cache(&chunk);
            done.store(true, Ordering::Release);
            waker.wake();
        });
    }
}

/// Returns whether the range is in the page cache. Only its first and last pages are checked, since data that
/// is written and read sequentially is also evicted in order. Returns true if the file system cannot tell.
pub fn is_in_memory(range: &FileRange) -> bool {
    let Some(descriptor) = range.file.descriptor() else { return true };
    let last = range.position + (range.length as u64).saturating_sub(1);
    range.file.is_recently_written(range.position)
        || (has_page(descriptor, last) && has_page(descriptor, range.position))
}

/// Returns whether every block of a prefetched range is cached. Blocks can complete in any order.
fn is_fully_cached(range: &FileRange) -> bool {
    let Some(descriptor) = range.file.descriptor() else { return true };
    let end = range.position + range.length as u64;
    (range.position..end)
        .step_by(BLOCK as usize)
        .all(|block| has_page(descriptor, (block + BLOCK).min(end) - 1))
}

/// Asks the kernel to prefetch a range, without waiting for the I/O. Submitting 8 MB at once occupies the CPU
/// for 2 ms, so this submits one block at a time and yields in between.
fn prefetch(file: &dyn RangeFile, position: u64, length: u64) {
    let Some(descriptor) = file.descriptor() else { return };
    let end = position + length;
    for from in (position..end).step_by(BLOCK as usize) {
        will_need(descriptor, from, (end - from).min(BLOCK));
        std::thread::yield_now();
    }
}

/// Reads the range into the page cache. I/O errors are ignored here; the send encounters and reports them.
fn load_into_cache(range: &FileRange) {
    let end = range.position + range.length as u64;
    prefetch(&*range.file, range.position, range.length as u64);
    let mut block_end = range.position;
    while block_end < end {
        block_end = (block_end + BLOCK).min(end);
        // A block's pages are read together, so waiting for its last byte covers all of them.
        let _ = range.file.read_at(&mut [0], block_end - 1);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsFd;
    use std::os::unix::fs::FileExt;
    use std::task::Poll;

    use super::*;

    const CHUNK: usize = 1024 * 1024;

    struct OnDisk(File);

    impl RangeFile for OnDisk {
        fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
            self.0.read_at(buffer, position)
        }

        fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
            Some(self.0.as_fd())
        }
    }

    /// Returns a file with no cached pages, or `None` if the file system keeps files in memory.
    fn cold_file(chunks: usize) -> Option<Arc<dyn RangeFile>> {
        let file = tempfile::tempfile().expect("a file");
        file.write_all_at(&vec![7; chunks * CHUNK], 0).expect("room for it");
        file.sync_all().expect("synced");
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).expect("advice is taken");
        let file: Arc<dyn RangeFile> = Arc::new(OnDisk(file));
        let is_cold = !is_in_memory(&range(&file, 0, chunks * CHUNK));
        is_cold.then_some(file)
    }

    fn range(file: &Arc<dyn RangeFile>, position: usize, length: usize) -> FileRange {
        FileRange { file: file.clone(), position: position as u64, length }
    }

    /// Waits until a chunk is ready, and returns whether it had to wait.
    async fn wait(ahead: &mut ReadAhead, range: &FileRange) -> bool {
        let mut polls = 0;
        std::future::poll_fn(|cx| {
            polls += 1;
            if ahead.is_ready(range, CHUNK, cx.waker()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        ahead.sent();
        polls > 1
    }

    /// Runs the test on a new cold file. A non-blocking read of a cold page starts its I/O, so a thread that
    /// is preempted inside that call finds the page cached. A test that loses this race is repeated; a real
    /// fault fails every attempt.
    fn run(chunks: usize, test: impl AsyncFn(Arc<dyn RangeFile>)) {
        let attempt = || {
            let Some(file) = (0..5).find_map(|_| cold_file(chunks)) else {
                return testkit::unsupported("this file system keeps files in memory");
            };
            tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(test(file));
        };
        if (0..9).all(|_| std::panic::catch_unwind(std::panic::AssertUnwindSafe(attempt)).is_err()) {
            attempt();
        }
    }

    #[test]
    fn a_cold_range_is_cached_once_it_is_ready() {
        run(4, async |file| {
            let mut ahead = ReadAhead::default();
            for chunk in [3, 0] {
                let range = range(&file, chunk * CHUNK, CHUNK);
                assert!(!is_in_memory(&range), "chunk {chunk}");
                assert!(wait(&mut ahead, &range).await, "chunk {chunk}");
                assert!(is_in_memory(&range), "chunk {chunk}");
                assert!(!wait(&mut ahead, &range).await, "chunk {chunk} again");
            }
        });
    }

    #[test]
    fn cached_data_is_ready_without_a_window() {
        run(1, async |file| {
            let mut ahead = ReadAhead::default();
            file.read_at(&mut vec![0; CHUNK], 0).expect("read");
            assert!(!wait(&mut ahead, &range(&file, 0, CHUNK)).await);
            assert!(ahead.window.is_none(), "no state for hot data");
        });
    }

    #[test]
    fn read_ahead_stops_when_the_reader_reaches_cached_data() {
        run(8, async |file| {
            let mut ahead = ReadAhead::default();
            file.read_at(&mut vec![0; 4 * CHUNK], 4 * CHUNK as u64).expect("read");
            assert!(wait(&mut ahead, &range(&file, 0, CHUNK)).await);
            for chunk in 1..8 {
                wait(&mut ahead, &range(&file, chunk * CHUNK, CHUNK)).await;
            }
            assert!(!ahead.is_reading());
        });
    }

    #[test]
    fn the_window_grows_for_sequential_reads_and_resets_after_a_seek() {
        run(16, async |file| {
            let mut ahead = ReadAhead::default();
            let mut steps = Vec::new();
            for chunk in 0..8 {
                wait(&mut ahead, &range(&file, chunk * CHUNK, CHUNK)).await;
                let window = ahead.window.as_ref().expect("the data is cold");
                assert!(window.until >= ((chunk + 1) * CHUNK) as u64);
                steps.push(window.step / WINDOW_MIN);
            }
            assert!(steps.is_sorted() && steps[..3] == [1, 2, 4], "{steps:?}");
            assert_eq!(steps.last(), Some(&(WINDOW_MAX / WINDOW_MIN)), "{steps:?}");
            rustix::fs::fadvise(file.descriptor().expect("a file"), 0, None, rustix::fs::Advice::DontNeed)
                .expect("advice");
            wait(&mut ahead, &range(&file, 0, CHUNK)).await;
            assert_eq!(ahead.window.expect("cold again").step, WINDOW_MIN);
        });
    }
}
