//! Disk blocks beyond the end of the active segment, so that appends do not wait for their allocation.
//!
//! The file's length does not change, so other programs see an ordinary segment. A failure is harmless: the appends then
//! allocate their blocks themselves.
//!
//! Invariant: only the active segment of an open log has preallocated blocks. A roll and a shutdown release the
//! blocks, and so does recovery after a crash (`preallocated_blocks_are_released`).

use std::io::ErrorKind;

use crate::error::Error;
use crate::log::Log;
use crate::segment::Segment;

/// The size of the end of a segment that is never preallocated. A segment rolls up to one batch before its limit, and
/// the roll should have nothing to release.
const SEGMENT_END_BYTES: u64 = 1 << 20;
/// A file system may use this much beyond a file's length for its own purposes.
const OVERHEAD_BYTES_MAX: u64 = 1 << 20;
/// The size from which a segment may have many blocks beyond its end that the file system added on its own.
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

    /// Preallocates up to `bytes` more of the active segment. Returns false if nothing was preallocated.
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
            // The failed call may have allocated a part of the range.
            self.release_preallocation();
        }
        result.is_ok()
    }

    /// Returns whether the active segment may have blocks beyond its end. XFS adds such blocks on its own when a file
    /// grows, and never takes them back from a file that was preallocated.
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

        // The modification time is preserved, because retention uses it if the records have no timestamps.
        let modified = self.modified()?;
        let file = self.opened()?;
        if let Err(error) = file.set_len(self.size()).and_then(|()| file.set_modified(modified)) {
            tracing::debug!(segment = %self.path().display(), %error, "cannot release preallocated blocks");
        }
        Ok(())
    }
}
