//! Disk blocks beyond the end of the active segment, so that appends do not wait for their allocation.
//!
//! The file's length does not change, so other programs see an ordinary segment. A failure is harmless: the appends then
//! allocate their blocks themselves.
//!
//! Invariant: only the active segment of an open log has such blocks. A roll and a shutdown release them, and recovery does
//! after a crash (`preallocated_blocks_are_released`).

use std::io::ErrorKind;

use crate::error::Error;
use crate::log::Log;
use crate::segment::Segment;

/// A segment rolls up to one batch before its limit. That part is not preallocated, so that the roll has nothing to release.
const SEGMENT_END_BYTES: u64 = 1 << 20;
/// A file system may use this much beyond a file's length for its own purposes.
const OVERHEAD_BYTES_MAX: u64 = 1 << 20;
/// A file system adds few blocks beyond the end of a smaller file.
const LARGE_SEGMENT_BYTES: u64 = 4 << 20;

impl Log {
    /// Returns the number of bytes that were appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Returns the number of preallocated bytes that appends have not used yet.
    pub fn preallocated_bytes(&self) -> u64 {
        self.active.preallocated_end.saturating_sub(self.active.segment.size())
    }

    /// Returns the most that [`Log::preallocate`] can add to the active segment.
    pub fn preallocatable_bytes(&self) -> u64 {
        let limit = u64::from(self.config.segment_bytes).saturating_sub(SEGMENT_END_BYTES);
        limit.saturating_sub(self.allocated_end())
    }

    /// Preallocates up to `bytes` more of the active segment. Returns false if that has failed.
    pub fn preallocate(&mut self, bytes: u64) -> bool {
        let start = self.allocated_end();
        let end = start + bytes.min(self.preallocatable_bytes());
        if self.offline || end == start {
            return false;
        }
        let result = self.active.segment.file().and_then(|file| file.preallocate(start..end));
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported) {
            return false;
        }
        self.active.preallocated_end = end;
        if let Err(error) = &result {
            tracing::debug!(log = %self.topic_partition, %error, "cannot preallocate the segment");
            // The call may have allocated a part.
            self.release_preallocation();
        }
        result.is_ok()
    }

    /// Returns whether the active segment may have blocks beyond its end. XFS adds some by itself when a file grows, and
    /// never takes them back from one that was preallocated.
    pub fn may_have_unused_blocks(&self) -> bool {
        let has_grown = self.appended_bytes != self.active.appended_bytes_at_release;
        self.preallocated_bytes() > 0 || (has_grown && self.active.segment.size() >= LARGE_SEGMENT_BYTES)
    }

    /// Frees the blocks beyond the end of the active segment.
    pub fn release_preallocation(&mut self) {
        let segment = &self.active.segment;
        if self.may_have_unused_blocks()
            && !self.offline
            && let Err(error) = segment.file().and_then(|file| file.set_len(segment.size()))
        {
            tracing::debug!(log = %self.topic_partition, %error, "cannot release preallocated blocks");
        }
        self.active.preallocated_end = 0;
        self.active.appended_bytes_at_release = self.appended_bytes;
    }

    fn allocated_end(&self) -> u64 {
        self.active.preallocated_end.max(self.active.segment.size())
    }
}

impl Segment {
    /// Frees the blocks that a crashed process had preallocated. The file takes `allocated_bytes` on the disk.
    pub(crate) fn release_blocks_after_crash(&self, allocated_bytes: u64) -> Result<(), Error> {
        if allocated_bytes <= self.size() + OVERHEAD_BYTES_MAX {
            return Ok(());
        }
        // Retention goes by this time if the records have none.
        let modified = self.modified()?;
        let file = self.opened()?;
        if let Err(error) = file.set_len(self.size()).and_then(|()| file.set_modified(modified)) {
            tracing::debug!(segment = %self.path().display(), %error, "cannot release preallocated blocks");
        }
        Ok(())
    }
}
