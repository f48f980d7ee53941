//! Flushing: fsyncs a log on another thread than its owner's.
//!
//! The owner creates a [`SyncJob`], another thread runs the job, and [`Log::synced`] applies the result. At most one
//! sync job is in flight, which `Log::job` asserts. Later appends wait for the next job, so a busy log gets group
//! commit and an idle log has no delay.
//!
//! Invariant: a sync job advances `durable_end` only over records that were written before the job was created, and
//! only after their segment files and those files' directory entries are fsynced. Checked by
//! `crashes_leave_a_prefix_and_all_that_was_durable` and `a_new_segments_directory_entry_is_synced`.
//!
//! If the [`crate::journal`] has a copy of all unflushed records, the job commits the journal instead. The recovery
//! point then waits for the segment's own fsync.
//!
//! [`Log::close`] runs a closing job on the calling thread, without waiting for a job in flight, and repeats
//! that job's fsyncs. `close` fails if any job has failed by then, because a second fsync can hide the error.
//!
//! `durable_end` also changes in these ways:
//! - Loading sets it to the log end offset after a clean shutdown. After a crash, it is the recovery point,
//!   clamped to the log start and log end offsets. It is the log start offset if the recovery point is not
//!   used: for the metadata log, a promoted future replica, or a log with a corrupt leader epoch checkpoint.
//! - A truncation caps it at the new log end offset. A full truncation sets it to the empty log's end offset.
//! - A move to another log directory fsyncs the whole copy, which raises it to the log end offset.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::Offset;
use base::time::{MonoTime, Now};

use crate::disk::{File, OpenMode};
use crate::epoch_checkpoint::EpochWrite;
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::journal::{Coverage, Member, Ticket};
use crate::location::LogLocation;
use crate::log::Log;
use crate::segment::Segment;

/// The fsyncs that make everything below `up_to` durable. The job may run on any thread.
#[must_use = "the log creates no other job until this one has run"]
pub struct SyncJob {
    location: Arc<LogLocation>,
    /// The last entry to commit, if the job uses the journal instead of the log's files.
    ticket: Option<Ticket>,
    epochs: Option<EpochWrite>,
    files: Vec<SyncFile>,
    dirs: Vec<PathBuf>,
    up_to: Offset,
    /// The job covers the closed segments with a base offset below this.
    closed_below: Offset,
    is_awaited: bool,
}

/// A file that a job syncs.
pub(crate) struct SyncFile {
    /// The open file, or `None` if descriptors are short. Thousands of jobs may be queued, so the file is then
    /// reopened when the job runs.
    file: Option<Arc<dyn File>>,
    kind: FileKind,
    base: Offset,
}

impl SyncFile {
    pub(crate) fn new(location: &LogLocation, file: Arc<dyn File>, kind: FileKind, base: Offset) -> Self {
        Self { file: (!location.is_short_of_descriptors()).then_some(file), kind, base }
    }

    fn sync(&self, location: &LogLocation) -> io::Result<()> {
        if let Some(file) = &self.file {
            return file.sync_data();
        }
        match location.disk().open(&location.path(self.kind, self.base), OpenMode::Write) {
            // Retention or truncation has deleted the file, which is no error unless the whole directory is missing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                location.disk().metadata(&location.dir()).map(drop)
            }
            opened => opened?.sync_data(),
        }
    }
}

/// The result of a [`SyncJob`], to be passed to [`Log::synced`].
#[must_use = "pass it to `Log::synced`"]
pub struct Synced {
    location: Arc<LogLocation>,
    up_to: Offset,
    closed_below: Offset,
    synced_dirs: bool,
    uses_journal: bool,
    result: Result<(), Box<Error>>,
}

/// A log's unflushed state.
#[derive(Default)]
pub(crate) struct Durability {
    /// Whether a sync job was created and its result is not yet applied.
    in_flight: bool,
    pub(crate) coverage: Coverage,
    /// The lowest offset to which the log was truncated since the job in flight was created.
    truncated_to: Option<Offset>,
    /// Closed segments that were not synced, oldest first.
    pub(crate) closed: Vec<Arc<Segment>>,
    /// Producer snapshots that were not synced, by offset.
    pub(crate) snapshots: Vec<Offset>,
    /// Whether the partition directory has entries that are not fsynced.
    pub(crate) dir_changed: bool,
    /// Whether the partition directory's own entry in the log directory is not fsynced.
    pub(crate) is_new: bool,
    /// Whether the log is closed and fully fsynced, including its indexes.
    pub(crate) is_closed: bool,
    /// When the oldest record that is not durable was written.
    pub(crate) unflushed_since: Option<MonoTime>,
}

impl SyncJob {
    /// Returns the exclusive offset up to which the job makes the log durable.
    pub fn up_to(&self) -> Offset {
        self.up_to
    }

    /// Returns whether a caller or a flush config requires the job. Other jobs may run at low priority.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns whether the job only commits the journal. Among queued journal jobs, the first that runs does the work
    /// of all.
    pub fn uses_journal(&self) -> bool {
        self.ticket.is_some()
    }

    /// Runs the fsyncs. The result must be passed to [`Log::synced`].
    pub fn run(self) -> Synced {
        let result = self.sync().map_err(Box::new);
        self.location.has_failed_sync.fetch_or(result.is_err(), Ordering::AcqRel);
        if result.is_err()
            && let Some(member) = self.location.journal()
        {
            member.on_failed_sync();
        }

        let uses_journal = self.uses_journal();
        let synced_dirs = !self.dirs.is_empty();
        let location = self.location.clone();
        Synced {
            location,
            up_to: self.up_to,
            closed_below: self.closed_below,
            synced_dirs,
            uses_journal,
            result,
        }
    }

    /// Fsyncs files before directories, so that this job does not make an entry durable before its file's
    /// content.
    fn sync(&self) -> Result<(), Error> {
        let location = &self.location;
        if let Some(ticket) = self.ticket {
            return location.journal().expect("only a member has tickets").commit(ticket);
        }

        self.epochs.iter().try_for_each(|epochs| epochs.run(location))?;
        for file in &self.files {
            let failed =
                |source| Error::Io { action: "sync", path: location.path(file.kind, file.base), source };
            file.sync(location).map_err(failed)?;
        }
        self.dirs.iter().try_for_each(|dir| location.disk().sync_dir(dir).context("sync", dir))
    }
}

impl Synced {
    /// Returns the exclusive offset up to which the log is durable if the job succeeded.
    pub fn up_to(&self) -> Offset {
        self.up_to
    }

    /// Returns whether the job succeeded.
    pub fn is_ok(&self) -> bool {
        self.result.is_ok()
    }
}

impl Durability {
    pub(crate) fn on_truncate(&mut self, end: Offset) {
        self.truncated_to = Some(self.truncated_to.map_or(end, |before| before.min(end)));
        self.closed.retain(|segment| segment.base() < end);
        self.snapshots.retain(|snapshot| *snapshot <= end);
    }
}

impl Log {
    /// Returns a job that flushes up to the log end offset; `None` if nothing is unflushed, a job is in
    /// flight, or the log is offline.
    pub fn sync_job(&mut self) -> Option<SyncJob> {
        let has_nothing_to_sync =
            self.ends.durable_end >= self.ends.log_end && self.durability.closed.is_empty();
        if self.durability.in_flight || self.offline || has_nothing_to_sync {
            return None;
        }
        self.job(true)
    }

    /// Like [`Log::sync_job`], but flushes only the closed segments, as after a roll, and new leader epochs.
    pub fn background_sync_job(&mut self) -> Option<SyncJob> {
        let has_nothing_to_sync = self.durability.closed.is_empty() && !self.epoch_checkpoint.is_due();
        if self.durability.in_flight || self.offline || has_nothing_to_sync {
            return None;
        }
        let is_awaited = self.config.flush_messages != i64::MAX || self.config.flush_ms != i64::MAX;
        Some(SyncJob { is_awaited, ..self.job(false)? })
    }

    /// Applies a job's result: advances the durable end offset and the recovery point.
    ///
    /// # Errors
    /// The fsync failed: the log is permanently offline.
    pub fn synced(&mut self, synced: Synced, now: Now) -> Result<(), Error> {
        if !Arc::ptr_eq(&synced.location, &self.location) {
            // The log has since moved to another log directory, and the move fsynced everything.
            return Ok(());
        }
        self.durability.in_flight = false;
        if let Err(error) = synced.result {
            return Err(self.fail(*error));
        }

        // What was appended while the job was in flight is copied to the journal now.
        self.catch_up_journal();

        // If the log was truncated meanwhile, the job proves nothing about the offsets from the truncation on.
        let truncated_to = self.durability.truncated_to.take();
        let up_to = synced.up_to.min(truncated_to.unwrap_or(synced.up_to));

        // The closed segments stay unflushed after a truncation, because a segment that the job covered may since
        // have been appended to and rolled again.
        if truncated_to.is_none() {
            self.durability.closed.retain(|segment| segment.base() >= synced.closed_below);
            self.durability.snapshots.retain(|snapshot| *snapshot > synced.closed_below);
        }
        if synced.synced_dirs {
            self.durability.is_new = false;
        }

        // A journal commit leaves the segment itself unsynced, so the recovery point advances only as far as a trim of
        // the journal has fsynced the segment.
        if synced.uses_journal {
            let trimmed_end = self.location.journal().map_or(Offset::ZERO, Member::synced_end);
            self.recovery_point = self.recovery_point.max(trimmed_end.min(up_to));
        } else {
            self.recovery_point = self.recovery_point.max(up_to);
        }

        if up_to > self.ends.durable_end {
            self.ends.durable_end = up_to;
            let has_unflushed = up_to < self.ends.log_end;
            self.durability.unflushed_since = has_unflushed.then_some(now.mono);
        }
        self.publish();
        Ok(())
    }

    /// Returns whether `flush.messages` or `flush.ms` requires a flush now.
    pub fn flush_due(&self, now: Now) -> bool {
        let unflushed = self.ends.log_end.0 - self.ends.durable_end.0;
        unflushed > 0
            && (unflushed >= self.config.flush_messages
                || self.next_flush_at().is_some_and(|at| at <= now.mono))
    }

    /// Returns the deadline that `flush.ms` sets; `None` if it is unlimited or nothing is unflushed.
    pub fn next_flush_at(&self) -> Option<MonoTime> {
        if self.config.flush_ms == i64::MAX {
            return None;
        }
        self.durability.unflushed_since.map(|since| since.plus_ms(self.config.flush_ms))
    }

    /// Creates the next sync job and marks it as in flight. `with_active` includes the active segment. If the job
    /// cannot be created, the log goes offline.
    fn job(&mut self, with_active: bool) -> Option<SyncJob> {
        assert!(!self.durability.in_flight, "at most one sync job may be in flight");
        let job = match self.journal_ticket() {
            Some(ticket) if with_active => Ok(self.journal_job(ticket)),
            _ => self.file_sync_job(with_active),
        };
        match job {
            Ok(job) => {
                self.durability.in_flight = true;
                Some(job)
            }
            Err(error) => {
                // The log cannot be made durable without its files. The next write reports that the log is offline.
                tracing::error!(log = %self.topic_partition, %error, "cannot fsync the log; taking it offline");
                self.offline = true;
                None
            }
        }
    }

    /// Returns the journal entry whose commit makes the whole log durable, if there is such an entry.
    fn journal_ticket(&self) -> Option<Ticket> {
        let unflushed = &self.durability;
        let Coverage::Complete(ticket) = unflushed.coverage else { return None };
        let has_other_changes = !unflushed.closed.is_empty()
            || unflushed.dir_changed
            || unflushed.is_new
            || self.epoch_checkpoint.is_due();
        if has_other_changes { None } else { Some(ticket) }
    }

    fn journal_job(&mut self, ticket: Ticket) -> SyncJob {
        let job = self.job_of(Vec::new(), Vec::new(), self.ends.log_end);
        SyncJob { ticket: Some(ticket), closed_below: Offset::NONE, ..job }
    }

    /// Builds a job that fsyncs the log's own files: the closed segments, their snapshots and, with `with_active`, the
    /// active segment.
    fn file_sync_job(&mut self, with_active: bool) -> Result<SyncJob, Error> {
        if !with_active && self.durability.closed.is_empty() {
            // Only leader epochs are due, which `job_of` adds. The job fsyncs no segment or directory, and
            // `Offset::NONE` keeps `synced` from counting any closed segment as flushed.
            let job = self.job_of(Vec::new(), Vec::new(), Offset::ZERO);
            return Ok(SyncJob { dirs: Vec::new(), closed_below: Offset::NONE, ..job });
        }

        let active = &self.active.segment;
        let mut files = Vec::with_capacity(3 * self.durability.closed.len() + 1);
        for segment in &self.durability.closed {
            files.push(SyncFile::new(&self.location, segment.opened()?, FileKind::Log, segment.base()));
            files.extend(segment.index_files()?);
        }
        for snapshot in self.durability.snapshots.iter().filter(|snapshot| **snapshot <= active.base()) {
            files.push(self.snapshot_file(*snapshot)?);
        }
        if with_active {
            files.push(SyncFile::new(&self.location, active.opened()?, FileKind::Log, active.base()));
        }

        // Later appends can be copied to the journal only once this fsync has covered the segment up to its present
        // size.
        if with_active && self.location.journal().is_some() {
            self.durability.coverage = Coverage::AfterSync(active.size());
        }

        let up_to = if with_active { self.ends.log_end } else { active.base() };
        let mut dirs = Vec::new();
        if std::mem::take(&mut self.durability.dir_changed) {
            dirs.push(self.location.dir().to_path_buf());
        }
        Ok(self.job_of(files, dirs, up_to))
    }

    /// Builds a job for these files and directories, adding the log directory if the partition directory is
    /// new.
    fn job_of(&mut self, files: Vec<SyncFile>, mut dirs: Vec<PathBuf>, up_to: Offset) -> SyncJob {
        let dir = self.location.dir();
        if self.durability.is_new
            && let Some(parent) = dir.parent()
        {
            dirs.push(parent.to_owned());
        }
        self.durability.truncated_to = None;
        SyncJob {
            location: self.location.clone(),
            ticket: None,
            epochs: self.take_due_epochs(),
            files,
            dirs,
            up_to,
            closed_below: self.active.segment.base(),
            is_awaited: true,
        }
    }

    fn snapshot_file(&self, snapshot: Offset) -> Result<SyncFile, Error> {
        let path = self.location.path(FileKind::ProducerSnapshot, snapshot);
        let file = self.location.disk().open(&path, OpenMode::Write).context("open", &path)?;
        Ok(SyncFile::new(&self.location, file, FileKind::ProducerSnapshot, snapshot))
    }

    /// Returns the job for closing the log, which includes the active segment's indexes and snapshots. For a log that
    /// was never written, the job covers only the partition directory's entry, because loading re-creates the files.
    pub(crate) fn closing_sync_job(&mut self) -> Result<Option<SyncJob>, Error> {
        // A job in flight may not have synced the directory yet.
        self.durability.dir_changed |= self.durability.in_flight;

        // `is_new` means that the partition directory's own entry in the log directory is not fsynced yet.
        let unflushed = &self.durability;
        let is_durable = self.ends.durable_end >= self.ends.log_end
            && unflushed.closed.is_empty()
            && unflushed.snapshots.is_empty()
            && !unflushed.dir_changed
            && !unflushed.is_new;
        if is_durable {
            return Ok(None);
        }

        let snapshots: Vec<Offset> = self.durability.snapshots.clone();
        if self.ends.log_end == Offset::ZERO && snapshots.is_empty() {
            let job = self.job_of(Vec::new(), Vec::new(), Offset::ZERO);
            self.durability.in_flight = true;
            return Ok(Some(job));
        }

        let mut job = self.file_sync_job(true)?;
        job.files.extend(self.active.segment.index_files()?);
        for snapshot in snapshots.into_iter().filter(|snapshot| *snapshot > job.closed_below) {
            job.files.push(self.snapshot_file(snapshot)?);
        }

        // The job covers every segment and snapshot.
        job.closed_below = Offset(i64::MAX);
        self.durability.in_flight = true;
        Ok(Some(job))
    }
}
