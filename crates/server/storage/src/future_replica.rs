//! Future replicas: moving a live log to another log directory of its broker (`AlterReplicaLogDirs`).
//!
//! ```text
//! /a/orders-3                   keeps serving appends and reads
//! /b/orders-3.<32 hex>-future   create_future ─► copy_from … copy_from, until nearly caught up
//! replace_by, on the owner:     copy the rest ─► fsync ─► rename /b/…-future to /b/orders-3
//!                               ─► rename /a/orders-3 to /a/…-delete
//! ```
//! Invariants:
//! - A move changes neither the records' offsets, the high watermark nor the producer state, and existing
//!   readers stay valid (`a_move_preserves_offsets_producers_and_readers`).
//! - A crash during a move leaves every fsynced record on disk: the future replica is fsynced and renamed
//!   before the source is renamed for deletion
//!   (`every_crash_state_has_the_replica_with_all_that_was_durable`). A crash between the renames leaves the
//!   partition in both log directories, and the broker's `claim_startup_log` keeps the log with the higher
//!   log end offset.
//!
//! A failed rename or directory fsync can also leave both logs while the broker keeps running. The unused log then
//! goes stale. If the live log is later truncated below the stale log's end offset, startup may keep the stale log.

use std::path::Path;

use base::ids::{LeaderEpoch, Offset};
use base::time::Now;
use bytes::Bytes;
use wire::batch::Batches;

use crate::error::Error;
use crate::log::{Log, LogSpec};
use crate::read::{LogReader, ReadError};

/// Disables the leader epoch check: the source log has already accepted these batches.
const ANY_EPOCH: LeaderEpoch = LeaderEpoch(i32::MAX);
/// The bytes per step in the final catch-up, which runs on the log's owner.
const CATCH_UP_BYTES: usize = 1 << 20;

/// Why a log could not be moved. The log stays in its current directory.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The source log cannot be read.
    #[error("the source replica: {0}")]
    Source(Error),
    /// The destination directory failed.
    #[error("the target log directory: {0}")]
    Target(Error),
}

impl Log {
    /// Creates the future replica of `source`. `spec.dir` ends in `-future`.
    ///
    /// # Errors
    /// An I/O operation failed, or the directory already exists.
    pub fn create_future(spec: LogSpec, source: &LogReader, now: Now) -> Result<Self, Error> {
        let mut future = Self::create(spec, now)?;
        // Records that the source compacts after this point may be copied uncompacted, so they stay dirty
        // here.
        future.first_dirty = source.first_dirty();
        Ok(future)
    }

    /// Copies the next batches from `source`: at most `max_bytes`, but at least one batch unless `max_bytes`
    /// is 0. Returns the number of bytes read.
    ///
    /// # Errors
    /// One of the two disks failed, or what was read cannot be appended.
    pub fn copy_from(&mut self, source: &LogReader, max_bytes: usize, now: Now) -> Result<usize, MoveError> {
        self.truncate_to_source(source, now)?;

        // If the next records exist only in remote storage, the copy continues where the source's local log starts.
        let ends = source.ends();
        if self.ends.log_end < ends.local_log_start
            && let Some(start) = source.local_start(now).map_err(MoveError::Source)?
        {
            self.start_after_remote(&start, true, now).map_err(MoveError::Target)?;
        }

        let bytes = self.read_next(source, max_bytes)?;
        if let Some(bytes) = &bytes {
            // An empty replica restarts at the first copied batch, which need not begin at the replica's log end
            // offset.
            let base = first_offset(bytes).unwrap_or(self.ends.log_end);
            if self.size_bytes() == 0 && base != self.ends.log_end {
                self.truncate_fully_and_start_at(base, now).map_err(MoveError::Target)?;
            }
            self.append_copy(bytes.clone(), source, now)?;
        }

        self.set_high_watermark(ends.high_watermark);
        let log_start = ends.log_start.min(self.ends.high_watermark);
        self.advance_log_start(log_start).map_err(MoveError::Target)?;
        Ok(bytes.map_or(0, |bytes| bytes.len()))
    }

    /// Replaces this log with `future`: copies the remaining batches, fsyncs them, and renames both directories. This
    /// log's old directory gets the name `old_dir_target`. Existing [`LogReader`]s stay valid.
    ///
    /// # Errors
    /// The outer error means that the log was not replaced. The inner error means that the log was replaced, but that
    /// renaming the old directory failed.
    pub fn replace_by(
        &mut self,
        mut future: Self,
        old_dir_target: &Path,
        now: Now,
    ) -> Result<Result<(), Error>, MoveError> {
        self.check_online().map_err(MoveError::Source)?;
        self.write_staged(now).map_err(MoveError::Source)?;

        // `copy_from` returns 0 if it has copied nothing.
        let source = self.reader.clone();
        while future.ends.log_end < self.ends.log_end {
            if future.copy_from(&source, CATCH_UP_BYTES, now)? == 0 && future.ends.log_end < self.ends.log_end
            {
                let reason = format!("no batch at offset {}, below the log end offset", future.ends.log_end);
                return Err(MoveError::Source(Error::corrupt(&self.location.dir(), 0, reason)));
            }
        }

        // A last step without batches brings over the high watermark and the log start offset.
        future.copy_from(&source, 0, now)?;

        // A corrupt base offset, which the CRC does not cover, can make the copy end elsewhere.
        let (copied_end, log_end) = (future.ends.log_end, self.ends.log_end);
        if copied_end != log_end {
            let reason = format!("its copy ends at offset {copied_end} instead of {log_end}");
            return Err(MoveError::Source(Error::corrupt(&self.location.dir(), 0, reason)));
        }

        // `copy_state_from` copies what the batches do not carry, such as the leader epochs, and fsyncs the copy. That
        // must precede the rename, after which a restart may keep the copy.
        future.copy_state_from(self, now).map_err(MoveError::Target)?;
        let dir = future.location.dir().with_file_name(self.topic_partition.dir_name());
        future.location.rename(&dir).map_err(MoveError::Target)?;

        // The new directory is now the current replica, also after a crash.
        let old = self.replace_with(future);
        Ok(old.location.rename(old_dir_target))
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.segments().iter().map(|segment| segment.size()).sum()
    }

    /// Truncates this replica to where it diverges from the source, which may itself have been truncated since the
    /// last copy.
    fn truncate_to_source(&mut self, source: &LogReader, now: Now) -> Result<(), MoveError> {
        loop {
            let end = self.common_end_bound(source).min(source.ends().log_end);
            let before = self.ends.log_end;
            if end < before {
                self.truncate_to(end, now).map_err(MoveError::Target)?;
            }
            if self.ends.log_end >= before {
                return Ok(());
            }
        }
    }

    /// Returns an offset from which this replica's latest leader epoch is not in the source (KIP-279). Earlier
    /// epochs may diverge too.
    fn common_end_bound(&self, source: &LogReader) -> Offset {
        let Some(latest) = self.reader.latest_epoch() else { return self.ends.log_end };
        if let Some((_, end)) = source.end_offset_for_epoch(latest).filter(|(epoch, _)| *epoch == latest) {
            return end;
        }

        // The source's epoch cache may be incomplete, so check the batch itself. A batch that the source does have
        // would otherwise be truncated and copied again forever.
        let start = self.reader.start_of_epoch(latest).unwrap_or(self.ends.log_end);
        let read = source.read(start, source.ends().log_end, 1, true).ok();
        let bytes = read.and_then(|read| read.records?.to_bytes().ok()).unwrap_or_default();
        match Batches::new(&bytes).next() {
            Some(Ok(batch)) if batch.partition_leader_epoch() == latest => self.ends.log_end,
            _ => start,
        }
    }

    /// Reads the source's next batches; `None` if there are no more.
    fn read_next(&self, source: &LogReader, max_bytes: usize) -> Result<Option<Bytes>, MoveError> {
        let from = self.ends.log_end.max(source.ends().log_start);
        let ends = source.ends();
        if from >= ends.log_end || max_bytes == 0 {
            return Ok(None);
        }

        let read = match source.read(from, ends.log_end, max_bytes, true) {
            Ok(read) => read,
            // Retention has just deleted this offset, so the next step starts at the new log start offset.
            Err(ReadError::OffsetOutOfRange { ends, .. }) if from < ends.local_log_start => return Ok(None),
            Err(ReadError::Storage(error)) => return Err(MoveError::Source(error)),
            Err(other) => return Err(MoveError::Source(Error::corrupt(&source.dir(), 0, other.to_string()))),
        };

        let Some(records) = read.records else { return Ok(None) };
        let failed = |error| Error::Io { action: "read", path: source.dir().to_path_buf(), source: error };
        records.to_bytes().map(Some).map_err(|error| MoveError::Source(failed(error)))
    }

    /// Appends batches that were read from `source`. A refusal is blamed on the source, unless this log went offline.
    fn append_copy(&mut self, bytes: Bytes, source: &LogReader, now: Now) -> Result<(), MoveError> {
        if let Err(refusal) = self.stage_replicated(now, ANY_EPOCH, bytes) {
            return Err(match self.check_online() {
                Err(error) => MoveError::Target(error),
                Ok(()) => MoveError::Source(Error::corrupt(&source.dir(), 0, refusal.reason)),
            });
        }
        self.write_staged(now).map_err(MoveError::Target)
    }

    /// Copies the state that the batches do not carry, and makes this log durable.
    fn copy_state_from(&mut self, source: &Self, now: Now) -> Result<(), Error> {
        debug_assert_eq!(self.ends.log_end, source.ends.log_end);
        self.config = source.config.clone();
        self.latest_epoch = source.latest_epoch;
        self.store_log_start(source.stored_log_start)?;
        self.ends.log_start = source.ends.log_start;
        self.requested_log_start = source.requested_log_start;
        self.ends.local_log_start = source.ends.log_start.max(self.segments()[0].base());
        self.ends.high_watermark = source.ends.high_watermark;

        *self.reader.epochs() = source.reader.epochs().clone();
        self.epoch_checkpoint.mark_changed(true);
        self.write_epochs()?;

        if let Some(job) = self.closing_sync_job()? {
            self.synced(job.run(), now)?;
        }
        Ok(())
    }

    /// Replaces this log with `future`, keeping the reader and the producer state. Returns the old log.
    fn replace_with(&mut self, future: Self) -> Self {
        let segments = future.segments().to_vec();
        let reader = self.reader.clone();
        let mut old = std::mem::replace(self, future);
        std::mem::swap(&mut self.producers, &mut old.producers);
        reader.set_location(self.location.clone());
        self.reader = reader;
        self.publish_segments(segments);
        old
    }
}

/// Returns the base offset of the first batch in `bytes`.
pub(crate) fn first_offset(bytes: &[u8]) -> Option<Offset> {
    Batches::new(bytes).next()?.ok().map(|batch| batch.base_offset())
}
