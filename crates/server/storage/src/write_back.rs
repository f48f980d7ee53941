//! Incremental write-back of the active segment, ahead of any fsync.
//!
//! By default the kernel accumulates many dirty pages and then stalls the next write or fsync. The log's
//! owner requests a [`WriteBack`] after each write, and another thread runs it. This guarantees no
//! durability, but leaves little work for the next fsync.

use std::ops::Range;
use std::sync::Arc;

use crate::disk::File;
use crate::log::Log;

/// The write-back granularity. The partial last chunk is excluded, because a write to a page under write-back
/// blocks.
const CHUNK_BYTES: u64 = 1 << 20;

/// A range of a segment to write back. The write-back may run on any thread, or be dropped.
pub struct WriteBack {
    file: Arc<dyn File>,
    range: Range<u64>,
}

impl WriteBack {
    /// Starts the write-back. This may block while the disk's queue is full.
    pub fn run(&self) {
        // The kernel keeps a write error pending, and the next fsync reports it.
        let _ = self.file.begin_write_back(self.range.clone());
    }

    /// Returns the size of the range in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Log {
    /// Returns the active segment's chunks that were completed since the last call; `None` if there are none.
    pub fn write_back(&mut self) -> Option<WriteBack> {
        let begin = self.active.written_back;
        let size = self.active.segment.size();
        let end = size - size % CHUNK_BYTES;
        if end <= begin || self.offline {
            return None;
        }
        self.active.written_back = end;
        // If the file cannot be opened, the next write reports the error.
        let file = self.active.segment.file().ok()?;
        Some(WriteBack { file, range: begin..end })
    }
}
