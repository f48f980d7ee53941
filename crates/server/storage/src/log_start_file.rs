//! The two files in a partition directory that keep its log start offset between checkpoints.
//!
//! Each file has one line that holds the offset twice, so that a flipped bit cannot delete records.

use std::path::Path;

use base::ids::Offset;

use crate::disk::{Disk, read_file, replace_file};
use crate::error::{Error, IoContext};
use crate::log::Log;

/// A file in a partition directory that holds one offset.
#[derive(Clone, Copy)]
pub(crate) struct OffsetFile {
    pub(crate) name: &'static str,
}

impl OffsetFile {
    /// Makes a DeleteRecords durable before it is acknowledged.
    ///
    /// `log-start-offset-checkpoint` is written only periodically, so a crash would bring deleted records back.
    ///
    /// Invariant: [`Log::advance_log_start`] fsyncs the new log start offset to this file before readers see the
    /// offset. A truncation below the file's offset lowers that offset before the log accepts new records there, or
    /// recovery would delete those records. `an_acknowledged_deletion_survives_a_crash` tests both across a restart,
    /// but not the fsync.
    ///
    /// Apart from that, only a [`crate::log_start_job`] and [`Log::restore_log_start`] raise the offset, and the
    /// metadata log has no such file. The file can be missing or below the log start offset, for example after
    /// retention or a full truncation. The file is above the log start offset if `advance_log_start` fails after the
    /// write. Loading applies the file only after an unclean shutdown, ignores a corrupt file, and lowers the file to
    /// the loaded log start offset.
    pub(crate) const DELETED: Self = Self { name: "log-start-offset" };

    /// Persists a tiered log's log start offset. If this file is corrupt, the checkpointed offset applies.
    ///
    /// An untiered log never reopens with a log start offset below its first segment, but a tiered log does. The
    /// periodic `log-start-offset-checkpoint` may predate the deletion of records that were never uploaded. With
    /// only that checkpoint, the log would reopen with offsets that neither tier has.
    ///
    /// Invariant: a tiered log fsyncs its log start offset to this file before retention deletes a local segment.
    /// A missing file stands for offset 0. When retention or [`Log::advance_log_start`] raises that offset, the
    /// new value is fsynced before readers see it. The test
    /// `a_crash_does_not_reopen_a_log_below_records_that_were_deleted_without_an_upload` covers local deletion.
    ///
    /// Recovery uses the file only if its offset is below the first local segment. A DeleteRecords within the local
    /// segments is kept by [`Self::DELETED`].
    ///
    /// [`Log::start_after_remote`] and a move to another log directory also write the file. Other truncations do
    /// not, and neither does enabling or disabling tiering, so the file can be stale or missing after those.
    pub(crate) const TIERED: Self = Self { name: "tiered-log-start" };

    /// Reads the file in the partition directory `dir`. Returns zero if the file is missing or corrupt.
    pub(crate) fn read(self, disk: &dyn Disk, dir: &Path) -> Result<Offset, Error> {
        let path = dir.join(self.name);
        let bytes = read_file(disk, &path).context("read", &path)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let stored = text.trim_end().split_once(' ').filter(|(first, second)| first == second);
        Ok(Offset(stored.and_then(|(offset, _)| offset.parse().ok()).unwrap_or(0)))
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn write(self, disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), Error> {
        let path = dir.join(self.name);
        replace_file(disk, &path, format!("{offset} {offset}\n").as_bytes()).context("write", &path)
    }
}

impl Log {
    /// Durably records that the records below `offset` are deleted.
    pub(crate) fn record_deletion(&mut self, offset: Offset) -> Result<(), Error> {
        self.end_log_start_job();
        OffsetFile::DELETED.write(self.location.disk(), &self.location.dir(), offset)?;
        self.deleted_below = offset;
        Ok(())
    }

    /// Lowers the recorded deletion to `offset`, from which the log may get new records.
    pub(crate) fn limit_deletion(&mut self, offset: Offset) -> Result<(), Error> {
        self.end_log_start_job();
        self.requested_log_start = Offset::ZERO;

        // The file is above the log start offset if a job has written the file, and that job's result was not applied.
        if offset < self.deleted_below {
            self.record_deletion(offset.min(self.ends.log_start))
        } else {
            Ok(())
        }
    }

    /// Durably records the log start offset of a tiered log.
    pub(crate) fn store_log_start(&mut self, start: Offset) -> Result<(), Error> {
        self.end_log_start_job();
        if start != self.stored_log_start {
            OffsetFile::TIERED.write(self.location.disk(), &self.location.dir(), start)?;
            self.stored_log_start = start;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    #[test]
    fn an_offset_is_stored_twice_and_read_only_if_both_agree() {
        let disk = MemoryDisk::new().shared();
        let dir = Path::new("/t-0");
        disk.create_dir_all(dir).unwrap();
        for (file, name) in
            [(OffsetFile::DELETED, "log-start-offset"), (OffsetFile::TIERED, "tiered-log-start")]
        {
            let path = dir.join(name);
            assert_eq!(file.read(&*disk, dir).unwrap(), Offset::ZERO, "it is missing");
            file.write(&*disk, dir, Offset(42)).unwrap();
            assert_eq!(read_file(&*disk, &path).unwrap().unwrap(), b"42 42\n");
            assert_eq!(file.read(&*disk, dir).unwrap(), Offset(42));
            for corrupt in ["", "42", "42 43\n", "x x\n"] {
                replace_file(&*disk, &path, corrupt.as_bytes()).unwrap();
                assert_eq!(file.read(&*disk, dir).unwrap(), Offset::ZERO, "{corrupt:?}");
            }
        }
    }
}
