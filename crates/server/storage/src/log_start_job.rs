//! Advances a log start offset while the log keeps taking appends.
//!
//! ```text
//!  request_log_start ─► log_start_job ─► LogStartJob::run, on another thread ─► log_start_written
//! ```
//! The files of [`crate::log_start_file`] cost two fsyncs each. A follower's log start offset moves whenever retention
//! runs on its leader, and without a job, producers with `acks=all` would wait for those fsyncs.
//!
//! Invariants:
//! - Readers see the new offset only after the job has made it durable, as with [`Log::advance_log_start`].
//! - A job writes nothing after any other change of those files, or after a truncation. Recovery would otherwise
//!   delete the records that were appended since (`a_truncation_cancels_a_requested_log_start`).

use std::sync::Arc;

use base::ids::Offset;
use base::sync::Mutex;

use crate::error::Error;
use crate::location::LogLocation;
use crate::log::Log;
use crate::log_start_file::OffsetFile;

/// The durable write of a new log start offset. The job may run on any thread.
#[must_use = "the log creates no other job until this one has run"]
pub struct LogStartJob {
    location: Arc<LogLocation>,
    write: Arc<LogStartWrite>,
}

/// The result of a [`LogStartJob`].
#[must_use = "pass it to `Log::log_start_written`"]
pub struct LogStartWritten {
    write: Arc<LogStartWrite>,
    result: Result<(), Box<Error>>,
}

/// What a log and its job share.
pub(crate) struct LogStartWrite {
    offset: Offset,
    is_tiered: bool,
    /// The job holds this lock while it writes.
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Queued,
    Written,
    Cancelled,
}

impl LogStartJob {
    /// Writes the files, unless the job was cancelled or its log is gone.
    pub fn run(self) -> LogStartWritten {
        let result = self.write_files().map_err(Box::new);
        LogStartWritten { write: self.write, result }
    }

    fn write_files(&self) -> Result<(), Error> {
        let mut progress = self.write.progress.lock();
        let Some(_directory) = self.location.hold_directory() else { return Ok(()) };
        if *progress == Progress::Cancelled {
            return Ok(());
        }

        let dir = self.location.dir();
        OffsetFile::DELETED.write(self.location.disk(), &dir, self.write.offset)?;
        if self.write.is_tiered {
            OffsetFile::TIERED.write(self.location.disk(), &dir, self.write.offset)?;
        }
        *progress = Progress::Written;
        Ok(())
    }
}

impl Log {
    /// Like [`Log::advance_log_start`], but leaves the files to a [`LogStartJob`]. `offset` must be at most the high
    /// watermark.
    pub fn request_log_start(&mut self, offset: Offset) {
        assert!(offset <= self.ends.high_watermark, "only committed records are deleted");
        self.requested_log_start = self.requested_log_start.max(offset);
    }

    /// Returns whether the requested log start offset is yet to be reached.
    pub fn has_requested_log_start(&self) -> bool {
        self.requested_log_start > self.ends.log_start
    }

    /// Returns the job for the requested log start offset; `None` if that offset is reached, or a job is in flight.
    #[inline]
    pub fn log_start_job(&mut self) -> Option<LogStartJob> {
        let offset = self.requested_log_start.min(self.ends.high_watermark);
        if offset <= self.ends.log_start || self.log_start_write.is_some() || self.offline {
            return None;
        }

        let is_tiered = self.reader.tiering().is_some();
        let write = Arc::new(LogStartWrite { offset, is_tiered, progress: Mutex::new(Progress::Queued) });
        self.log_start_write = Some(write.clone());
        Some(LogStartJob { location: self.location.clone(), write })
    }

    /// Publishes the offset that a job has written. No file is changed.
    ///
    /// # Errors
    /// The job's write failed.
    pub fn log_start_written(&mut self, written: LogStartWritten) -> Result<(), Error> {
        let LogStartWritten { write, result } = written;
        if !self.log_start_write.as_ref().is_some_and(|current| Arc::ptr_eq(current, &write)) {
            return Ok(());
        }

        self.end_log_start_job();
        result.map_err(|error| *error)?;

        // If tiering was switched or the high watermark has fallen meanwhile, the next job tries again.
        if write.is_tiered == self.reader.tiering().is_some() && write.offset <= self.ends.high_watermark {
            self.move_log_start(write.offset)?;
        }
        Ok(())
    }

    /// Cancels the job in flight, or waits for the job if it has begun to write. The log then knows what its files
    /// contain.
    pub(crate) fn end_log_start_job(&mut self) {
        let Some(write) = self.log_start_write.take() else { return };
        let progress = std::mem::replace(&mut *write.progress.lock(), Progress::Cancelled);
        if progress == Progress::Written {
            self.deleted_below = write.offset;
            if write.is_tiered {
                self.stored_log_start = write.offset;
            }
        }
    }
}
