//! The thread of a log directory that unlinks deleted files.
//!
//! After each step the thread pauses for as long as the step took, so that half of the disk's time is left for writes
//! and fsyncs. There is no pause while the disk is nearly full.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use broker::removal::Removal;

/// The longest pause. A step that takes longer has mostly waited for other I/O.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The handle to the thread.
#[derive(Clone)]
pub struct Remover {
    sender: Sender<Removal>,
    is_stopping: Arc<AtomicBool>,
}

impl Remover {
    /// Starts the thread of log directory number `dir`.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(dir: usize) -> io::Result<(Self, JoinHandle<()>)> {
        let (sender, removals) = channel::<Removal>();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let remover = Self { sender, is_stopping: is_stopping.clone() };
        let pause = move |busy: Duration| {
            if !is_stopping.load(Ordering::Relaxed) {
                std::thread::sleep(busy.min(PAUSE_MAX));
            }
        };
        let run = move || {
            for removal in removals {
                removal.run(&pause);
            }
        };
        let thread = std::thread::Builder::new().name(format!("remover-{dir}")).spawn(run)?;
        Ok((remover, thread))
    }

    /// Queues a removal.
    pub fn remove(&self, removal: Removal) {
        self.sender.send(removal).expect("the remover outlives its senders");
    }

    /// Ends the pauses. The thread exits when it has removed the rest, and the last handle is dropped.
    pub fn stop(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}
