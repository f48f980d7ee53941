//! Written bytes go to the disk piece by piece while a log is appended to, long before anybody asks for them to be durable.
//!
//! Left to itself the system waits until much has come together, and then holds up whoever writes or syncs next. The owner of
//! a log asks for a [`WriteBack`] after each write; another thread runs it. Nothing is durable for it: that takes a sync, which
//! then finds little left to do.

use std::ops::Range;
use std::sync::Arc;

use crate::disk::File;
use crate::log::Log;

/// So much is written back at a time. What is appended to next is left alone: whoever writes to a page that is on its way waits.
const PIECE: u64 = 1 << 20;

/// Bytes of a segment that may go to the disk. May run on any thread, or not at all.
pub struct WriteBack {
    file: Arc<dyn File>,
    range: Range<u64>,
}

impl WriteBack {
    /// Has the system begin; it may wait while the disk has much to do.
    pub fn run(&self) {
        // A failure is told by the sync that follows: the system remembers it until then.
        let _ = self.file.begin_write_back(self.range.clone());
    }

    /// How many bytes.
    pub fn size_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Log {
    /// What of the active segment may go to the disk since the last call; `None` while it is too little.
    pub fn write_back(&mut self) -> Option<WriteBack> {
        let (begin, size) = (self.active.written_back, self.active.segment.size());
        let end = size - size % PIECE;
        if end <= begin || self.offline {
            return None;
        }
        self.active.written_back = end;
        // Without its file the next write fails, and says so.
        let file = self.active.segment.file().ok()?;
        Some(WriteBack { file, range: begin..end })
    }
}
