//! The threads of the replica fetchers.
//!
//! A fetch response is normally appended, and the next fetch sent, on the network thread that decoded it (see
//! `inline_worker`). A fetcher's own thread runs its timers and writes checkpoints.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::{JoinHandle, ThreadId};

use base::time::{MonoTime, Now};
use net::clock::SystemClock;
use node::{Fetcher, FetcherEvent, FetcherQueue, FetcherThreads};

use super::inline_worker::{Runner, Worker};

/// The running fetchers.
pub struct FetcherPool {
    clock: SystemClock,
    running: Vec<(Arc<Runner<FetcherWorker>>, JoinHandle<()>)>,
}

struct FetcherWorker {
    fetcher: Fetcher,
    /// The fetcher's dedicated thread, the only one on which it may block.
    own_thread: Arc<OnceLock<ThreadId>>,
}

impl FetcherPool {
    /// A pool without threads.
    pub fn new(clock: SystemClock) -> Self {
        Self { clock, running: Vec::new() }
    }
}

impl FetcherThreads for FetcherPool {
    fn start(&mut self, make: &dyn Fn(&Arc<FetcherQueue>) -> Fetcher) -> io::Result<Arc<FetcherQueue>> {
        let own_thread = Arc::new(OnceLock::new());
        let runner = Runner::new(self.clock, FetcherQueue::new, |queue| FetcherWorker {
            fetcher: make(queue),
            own_thread: own_thread.clone(),
        });
        let (queue, running) = (runner.inbox().clone(), runner.clone());
        let thread =
            std::thread::Builder::new().name(format!("fetcher-{}", self.running.len())).spawn(move || {
                own_thread.get_or_init(|| std::thread::current().id());
                running.run_to_end();
            })?;
        self.running.push((runner, thread));
        Ok(queue)
    }
}

impl Drop for FetcherPool {
    fn drop(&mut self) {
        for (runner, thread) in self.running.drain(..) {
            runner.close();
            // A fetcher that panicked has already aborted the process.
            let _ = thread.join();
        }
    }
}

impl Worker for FetcherWorker {
    type Item = FetcherEvent;
    type Inbox = FetcherQueue;

    fn queue(inbox: &FetcherQueue) -> &FetcherQueue {
        inbox
    }

    fn run(&mut self, _: &Arc<FetcherQueue>, events: &mut Vec<FetcherEvent>, now: Now) {
        let may_block = self.own_thread.get() == Some(&std::thread::current().id());
        self.fetcher.run(events, may_block, now);
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        self.fetcher.next_timeout()
    }
}
