//! Decides when a log writes its leader epoch checkpoint, which costs two fsyncs.
//!
//! The first append of a leader epoch does not wait for those fsyncs, or a broker that is elected for thousands of
//! partitions would stall for seconds. The next [`crate::flush::SyncJob`] writes the file. After a crash before that
//! job, recovery reads the new epochs from the batches. Retention does not wait either, because loading drops the
//! epochs below the log start offset. Any other change is written at once.
//!
//! Invariants:
//! - The file has a batch's epoch before the recovery point passes the batch, before its segment is rolled
//!   or deleted, and when the log is closed. Checked by `epochs_survive_any_crash_before_their_checkpoint`,
//!   `epochs_are_written_before_a_roll` and `epochs_are_written_before_their_segment_is_deleted`.
//! - A job never replaces newer content, and writes nothing once its log is dropped, because another log may
//!   have the directory by then. Checked by `a_late_job_does_not_write_stale_epochs`.

use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};

use crate::error::Error;
use crate::leader_epochs::{self, LeaderEpochCache};
use crate::location::{LOG_DROPPED, LogLocation};
use crate::log::Log;

/// How the checkpoint file differs from the leader epoch cache.
pub(crate) struct EpochCheckpoint {
    location: Arc<LogLocation>,
    /// The number of the last [`EpochWrite`].
    version: u64,
    /// Whether the cache has changed since the last [`EpochWrite`] was created.
    is_changed: bool,
    /// Whether an epoch was replaced by a lower epoch, which recovery would not find in the batches.
    has_decreased: bool,
    /// Whether batches were written since the cache changed, so that the next sync job must write the file.
    is_due: bool,
    /// Whether epochs were dropped from the start of the cache.
    is_trimmed: bool,
}

/// A pending write of the checkpoint file, which may run on any thread.
pub(crate) struct EpochWrite {
    version: u64,
    epochs: LeaderEpochCache,
}

impl EpochCheckpoint {
    pub(crate) fn new(location: Arc<LogLocation>, is_changed: bool) -> Self {
        Self { location, version: 0, is_changed, has_decreased: false, is_due: false, is_trimmed: false }
    }

    pub(crate) fn mark_changed(&mut self, is_changed: bool) {
        self.is_changed |= is_changed;
    }

    pub(crate) fn mark_trimmed(&mut self, is_trimmed: bool) {
        self.is_trimmed |= is_trimmed;
    }

    /// Returns whether the next sync job writes the file.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due || self.is_trimmed
    }

    pub(crate) fn has_decreased(&self) -> bool {
        self.has_decreased
    }
}

impl Drop for EpochCheckpoint {
    fn drop(&mut self) {
        *self.location.written_epochs() = LOG_DROPPED;
    }
}

impl EpochWrite {
    /// Writes the file, unless a newer version was already written or the log was dropped.
    pub(crate) fn run(&self, location: &LogLocation) -> Result<(), Error> {
        let mut written = location.written_epochs();
        if *written < self.version {
            self.epochs.write(location.disk(), &location.dir().join(leader_epochs::FILE_NAME))?;
            *written = self.version;
        }
        Ok(())
    }
}

impl Log {
    /// Adds an epoch to the cache, unless the epoch is already the latest or is undefined.
    pub(crate) fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        if epoch.0 >= 0 && self.latest_epoch != Some(epoch) && self.reader.epochs().assign(epoch, start) {
            let previous = self.latest_epoch.replace(epoch);
            self.epoch_checkpoint.has_decreased |= previous > Some(epoch);
            self.epoch_checkpoint.is_changed = true;
        }
    }

    /// Leaves the new epochs to the next sync job, or writes them now if an epoch has decreased. Call this before
    /// batches are written.
    pub(crate) fn schedule_epoch_write(&mut self) -> Result<(), Error> {
        let checkpoint = &mut self.epoch_checkpoint;
        checkpoint.is_due = checkpoint.is_changed;
        if checkpoint.has_decreased { self.write_epochs() } else { Ok(()) }
    }

    /// Returns the write for a sync job, if one is due.
    pub(crate) fn take_due_epochs(&mut self) -> Option<EpochWrite> {
        self.epoch_checkpoint.is_due().then(|| self.next_epoch_write())
    }

    /// Persists the leader epoch cache if it has changed.
    pub(crate) fn write_epochs(&mut self) -> Result<(), Error> {
        self.epoch_checkpoint.is_due |= self.epoch_checkpoint.is_changed;
        self.write_due_epochs()
    }

    /// Persists the leader epoch cache if epochs were dropped from its start.
    pub(crate) fn write_trimmed_epochs(&mut self) -> Result<(), Error> {
        if self.epoch_checkpoint.is_trimmed { self.next_epoch_write().run(&self.location) } else { Ok(()) }
    }

    /// Persists the epochs of all written batches, without waiting for a sync job.
    pub(crate) fn write_due_epochs(&mut self) -> Result<(), Error> {
        let checkpoint = &self.epoch_checkpoint;
        let is_pending = checkpoint.is_due || *self.location.written_epochs() < checkpoint.version;
        if is_pending { self.next_epoch_write().run(&self.location) } else { Ok(()) }
    }

    fn next_epoch_write(&mut self) -> EpochWrite {
        let checkpoint = &mut self.epoch_checkpoint;
        checkpoint.is_changed = false;
        checkpoint.has_decreased = false;
        checkpoint.is_due = false;
        checkpoint.is_trimmed = false;
        checkpoint.version += 1;
        EpochWrite { version: checkpoint.version, epochs: self.reader.epochs().clone() }
    }
}
