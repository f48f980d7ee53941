//! The `log-start-offset` file, which makes a DeleteRecords durable before it is acknowledged.
//!
//! `log-start-offset-checkpoint` is written only periodically, so a crash would bring deleted records back.
//!
//! Invariant: [`Log::advance_log_start`] fsyncs the new log start offset to this file before readers see it.
//! A truncation below the file's offset lowers it before the log accepts new records there, or recovery would
//! delete them. `an_acknowledged_deletion_survives_a_crash` tests both across a restart, but not the fsync.
//!
//! Nothing else raises the file's offset, and the metadata log has no such file. So it can be missing or
//! below the log start offset, for example after retention or a full truncation. It is above it if
//! `advance_log_start` fails after the write. Loading applies it only after an unclean shutdown, ignores a
//! corrupt one, and lowers it to the loaded log start offset.

use std::path::Path;

use base::ids::Offset;

use crate::disk::{Disk, read_file, replace_file};
use crate::error::{Error, IoContext};
use crate::log::Log;

pub(crate) const FILE_NAME: &str = "log-start-offset";

/// Reads the file in the partition directory `dir`. Returns zero if it is missing or corrupt.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Offset, Error> {
    let path = dir.join(FILE_NAME);
    let bytes = read_file(disk, &path).context("read", &path)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    // The offset is written twice, so that a flipped bit cannot delete records.
    let stored = text.trim_end().split_once(' ').filter(|(first, second)| first == second);
    Ok(Offset(stored.and_then(|(offset, _)| offset.parse().ok()).unwrap_or(0)))
}

impl Log {
    /// Durably records that the records below `offset` are deleted.
    pub(crate) fn record_deletion(&mut self, offset: Offset) -> Result<(), Error> {
        let path = self.location.dir().join(FILE_NAME);
        replace_file(self.location.disk(), &path, format!("{offset} {offset}\n").as_bytes())
            .context("write", &path)?;
        self.deleted_below = offset;
        Ok(())
    }

    /// Lowers the recorded deletion to `offset`, from which the log may get new records.
    pub(crate) fn limit_deletion(&mut self, offset: Offset) -> Result<(), Error> {
        if offset < self.deleted_below { self.record_deletion(offset) } else { Ok(()) }
    }
}
