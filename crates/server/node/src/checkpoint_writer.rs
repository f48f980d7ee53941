//! Writes the periodic checkpoints in the background, so that a disk that hangs stops neither heartbeats nor votes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker::broker::Broker;
use broker::log_dirs::LogDirs;

use crate::host::Background;

pub(crate) struct CheckpointWriter {
    background: Background,
    is_writing: Arc<AtomicBool>,
}

impl CheckpointWriter {
    pub(crate) fn new(background: Background) -> Self {
        Self { background, is_writing: Arc::default() }
    }

    /// Starts a write, unless the last one has not finished.
    pub(crate) fn start(&self, dirs: &Arc<LogDirs>, broker: &Arc<Broker>) {
        if self.is_writing.swap(true, Ordering::AcqRel) {
            return;
        }
        let dirs = dirs.clone();
        let broker = broker.clone();
        let is_writing = self.is_writing.clone();
        (self.background)(Box::new(move || {
            dirs.write_checkpoints(&broker);
            is_writing.store(false, Ordering::Release);
        }));
    }
}
