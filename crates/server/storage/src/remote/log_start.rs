//! The `tiered-log-start` file, which persists a tiered log's log start offset in its partition directory.
//!
//! An untiered log never reopens with a log start offset below its first segment, but a tiered log does. The
//! periodic `log-start-offset-checkpoint` may predate the deletion of records that were never uploaded. With
//! only that checkpoint, the log would reopen with offsets that neither tier has.
//!
//! Invariant: a tiered log fsyncs its log start offset to this file before retention deletes a local segment.
//! A missing file stands for offset 0. When retention or [`Log::advance_log_start`] raises that offset, the
//! new value is fsynced before readers see it. The test
//! `a_crash_does_not_reopen_a_log_below_records_that_were_deleted_without_an_upload` covers local deletion.
//!
//! Recovery uses the file only if its offset is below the first local segment. A DeleteRecords within the local
//! segments is kept by `log_start_file`.
//!
//! [`Log::start_after_remote`] and a move to another log directory also write the file. Other truncations do
//! not, and neither does enabling or disabling tiering, so the file can be stale or missing after those.

use base::ids::Offset;

use crate::disk::{read_file, replace_file};
use crate::error::{Error, IoContext};
use crate::log::Log;

pub(crate) const FILE_NAME: &str = "tiered-log-start";

impl Log {
    /// Reads the file. If it is corrupt, the checkpointed log start offset applies.
    pub(crate) fn load_log_start(&mut self) -> Result<(), Error> {
        let path = self.location.dir().join(FILE_NAME);
        let bytes = read_file(self.location.disk(), &path).context("read", &path)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        // The offset is written twice, so that a flipped bit cannot delete records.
        let stored = text.trim_end().split_once(' ').filter(|(first, second)| first == second);
        self.stored_log_start = Offset(stored.and_then(|(offset, _)| offset.parse().ok()).unwrap_or(0));
        Ok(())
    }

    pub(crate) fn store_log_start(&mut self, start: Offset) -> Result<(), Error> {
        if start != self.stored_log_start {
            let path = self.location.dir().join(FILE_NAME);
            replace_file(self.location.disk(), &path, format!("{start} {start}\n").as_bytes())
                .context("write", &path)?;
            self.stored_log_start = start;
        }
        Ok(())
    }
}
