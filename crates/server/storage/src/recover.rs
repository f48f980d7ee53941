//! Log loading and recovery (Kafka's `LogLoader`).
//!
//! ```text
//! 1  temporary files  delete .deleted and .cleaned files; complete interrupted .swap renames
//! 2  segments         list the .log files; delete orphaned indexes
//! 3  clean shutdown   sanity-check the indexes; find the log end offset from the last batch headers
//!    power loss       from the recovery point's segment on, verify every batch and rebuild the indexes;
//!                     truncate at the first invalid batch and remove all later segments
//!    process crash    only the last segment's tail can be torn: scan its headers from the last index entry
//!                     and verify the last batch; only a segment found inconsistent is recovered in full
//! 4  derived state    truncate leader epochs and snapshots to the log end offset; add the epochs that the
//!                     checkpoint lacks; load the latest producer snapshot and replay the batches after it
//! ```
//! The caller says which case applies ([`Recovery`]), and must treat a process crash as a power loss unless it knows
//! that the log's page cache has survived. If the loaded log ends below its log start offset, all its segments are
//! deleted.
//!
//! Invariants:
//! - After a power loss, the segment that contains the recovery point and all later ones are recovered in
//!   full (`recovery_starts_at_the_recovery_point`). Earlier segments were fsynced before the recovery point
//!   was checkpointed, provided that the caller rewrote the checkpoint after each truncation.
//! - Full recovery leaves a segment with only complete batches that have valid CRCs and increasing offsets
//!   (`a_torn_tail_is_truncated_at_every_byte`, `a_damaged_segment_ends_the_log`).
//!
//! After an unclean shutdown, an offset gap between a fully recovered segment and the next segment also ends the log,
//! because the recovered segment may have lost its last batches (`a_hole_between_segments_ends_the_log`). Compaction
//! leaves such gaps too, so the rule skips a log that has a cleaner checkpoint entry or is opened with
//! `cleanup.policy=compact`. At startup the broker does not know the topic configs yet, so only the checkpoint entry
//! counts. A follower or a future replica may have no such entry. So that replica rolls at its log end offset, and a
//! gap in what it copies falls inside a segment unless the gap exceeds 2^31 offsets
//! (`a_copy_of_a_compacted_log_survives_recovery`).
//!
//! Other segments are not scanned in full, so corruption in them can go unnoticed. Loading falls back to full
//! recovery for a segment whose indexes fail the sanity check, for an active segment whose tail cannot be
//! parsed, and for all segments if the leader epoch checkpoint is corrupt.

use std::io;
use std::sync::Arc;

use base::ids::{Offset, TopicId};
use base::time::Now;

use crate::config::LogConfig;
use crate::disk::remove_if_there;
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, TopicPartition};
use crate::flush::Durability;
use crate::leader_epochs::{self, LeaderEpochCache};
use crate::location::LogLocation;
use crate::log::{ActiveSegment, Log, LogParts, LogSpec, Recovery};
use crate::log_start_file::OffsetFile;
use crate::partition_metadata;
use crate::producers::ProducerStateManager;
use crate::quarantine;
use crate::segment::Segment;
use crate::view::Ends;

mod epochs;
mod producers;
mod segment;
mod temporary_files;
mod unwritten_tail;

pub(crate) use self::producers::{apply as apply_batch, load_producers};
pub(crate) use self::segment::resume;
use self::segment::{RecoveredSegment, recover_segment, recover_tail};
use self::temporary_files::FoundSegment;

impl Log {
    /// Creates a new, empty log.
    ///
    /// # Errors
    /// An I/O operation failed, or the directory already exists.
    pub fn create(spec: LogSpec, now: Now) -> Result<Self, Error> {
        match spec.disk.metadata(&spec.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).context("stat", &spec.dir),
            Ok(_) => {
                return Err(Error::Refused { path: spec.dir, reason: "the log already exists".into() });
            }
        }

        spec.disk.create_dir_all(&spec.dir).context("create", &spec.dir)?;
        let mut log = Self::load(spec, Vec::new(), Recovery::NEW, now)?;
        log.durability.is_new = true;
        Ok(log)
    }

    /// Opens a log, and recovers it if the shutdown was unclean.
    ///
    /// # Errors
    /// An I/O operation failed, or `partition.metadata` has another topic id.
    pub fn open(spec: LogSpec, recovery: Recovery, now: Now) -> Result<Self, Error> {
        let names = temporary_files::list(&*spec.disk, &spec.dir)?;
        Self::load(spec, names, recovery, now)
    }

    /// Persists the topic id in `partition.metadata`, unless the log already has a topic id.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn assign_topic_id(&mut self, id: TopicId) -> Result<(), Error> {
        if self.topic_id.is_none() {
            let path = self.location.dir().join(partition_metadata::FILE_NAME);
            partition_metadata::write(self.location.disk(), &path, id).map_err(|error| self.fail(error))?;
            self.topic_id = Some(id);
        }
        Ok(())
    }

    /// Loads a log whose directory contains the files `names`.
    fn load(mut spec: LogSpec, names: Vec<String>, mut recovery: Recovery, now: Now) -> Result<Self, Error> {
        let location = LogLocation::new(spec.disk.clone(), spec.dir.clone());
        let has_topic_id = names.iter().any(|name| name == partition_metadata::FILE_NAME);
        spec.topic_id = check_topic_id(&spec, has_topic_id)?;

        // `OffsetFile::TIERED` holds the log start offset of a tiered log, and `OffsetFile::DELETED` the offset below
        // which records were deleted.
        let has_epochs = names.iter().any(|name| name == leader_epochs::FILE_NAME);
        let has_log_start = names.iter().any(|name| name == OffsetFile::TIERED.name);
        let deleted_below = if names.iter().any(|name| name == OffsetFile::DELETED.name) {
            OffsetFile::DELETED.read(&*spec.disk, &spec.dir)?
        } else {
            Offset::ZERO
        };

        // After a clean shutdown the checkpoint is exact, even if a release that does not write `log-start-offset`
        // has run since.
        if !recovery.clean {
            recovery.log_start = recovery.log_start.max(deleted_below);
        }

        let found = temporary_files::clear(&location, names)?;
        let mut loading = LogLoader {
            location,
            name: spec.topic_partition.clone(),
            config: spec.config.clone(),
            recovery,
            now,
            segments: Vec::new(),
            snapshots: found.snapshots,
            epochs: LeaderEpochCache::default(),
            epochs_changed: false,
            trailing_epochs_from: None,
            producers: None,
            durability: Durability::default(),
        };

        if has_epochs {
            loading.read_epochs()?;
        }
        loading.load_segments(&found.segments)?;
        let mut log = loading.finish(spec)?;

        // The recorded deletion must not lie above the log start offset, because the log may get new records from
        // there.
        log.deleted_below = deleted_below;
        log.limit_deletion(log.ends.log_start)?;
        if has_log_start {
            log.stored_log_start = OffsetFile::TIERED.read(log.location.disk(), &log.location.dir())?;
        }

        // A tiered log may begin below its first local segment. That start and its epochs are kept for `open_tiered`.
        log.save_remote_prefix(recovery.log_start.max(log.stored_log_start));
        Ok(log)
    }
}

/// The state of a log during loading.
struct LogLoader {
    location: Arc<LogLocation>,
    name: TopicPartition,
    config: Arc<LogConfig>,
    recovery: Recovery,
    now: Now,
    segments: Vec<Arc<Segment>>,
    snapshots: Vec<Offset>,
    epochs: LeaderEpochCache,
    epochs_changed: bool,
    /// The start offset of the first epoch that was added after those of the checkpoint.
    trailing_epochs_from: Option<Offset>,
    /// The producer state at the end of the previous segment, if that segment was recovered.
    producers: Option<ProducerStateManager>,
    durability: Durability,
}

impl LogLoader {
    /// Reads the leader epoch checkpoint. A corrupt checkpoint forces full recovery, which rebuilds the epochs.
    fn read_epochs(&mut self) -> Result<(), Error> {
        let path = self.location.dir().join(leader_epochs::FILE_NAME);
        match LeaderEpochCache::read(self.location.disk(), &path) {
            Ok(epochs) => self.epochs = epochs,
            Err(Error::Corrupt { path, reason, .. }) => {
                tracing::warn!(path = %path.display(), reason, "rebuilding the leader epoch checkpoint");
                self.recovery.clean = false;
                self.recovery.kept = false;
                self.recovery.recovery_point = Offset::ZERO;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Loads the segments in order, recovering those that need it. The log ends at the first segment that has lost
    /// or corrupt batches.
    fn load_segments(&mut self, found: &[FoundSegment]) -> Result<(), Error> {
        let first_unflushed = if self.recovery.clean {
            found.len()
        } else {
            // Recovery starts at the segment that contains the recovery point.
            found.partition_point(|segment| segment.base <= self.recovery.recovery_point).saturating_sub(1)
        };

        for (index, FoundSegment { base, size, allocated_bytes, kinds }) in found.iter().enumerate() {
            let (base, size) = (*base, *size);
            if size > i32::MAX as u64 {
                let path = self.location.path(FileKind::Log, base);
                return Err(Error::corrupt(&path, size, "larger than any segment can be (2147483647 bytes)"));
            }

            let segment = Arc::new(Segment::existing(self.location.clone(), base, size, kinds));

            // A process that crashed may have left blocks preallocated beyond the end of an unflushed segment.
            if index >= first_unflushed {
                segment.release_blocks_after_crash(*allocated_bytes)?;
            }

            // A segment below the recovery point is trusted if its indexes are sane. `false` means that a missing
            // index file is not.
            let limit = found.get(index + 1).map(|next| next.base);
            if index < first_unflushed && segment.indexes_are_sane(false)? {
                self.segments.push(segment);
                // Skipping this segment makes the recovered producer state stale, so that state is replayed at the
                // end.
                self.producers = None;
                continue;
            }

            // `kept` means that the page cache has survived, so that at most the process has crashed. The segment
            // without a `limit` is the active one.
            let is_trusted =
                self.recovery.kept && self.recover_after_process_crash(&segment, limit.is_none())?;
            if is_trusted {
                self.segments.push(segment);
                continue;
            }

            if index < first_unflushed {
                tracing::warn!(log = %self.location.dir().display(), %base, "rebuilding invalid indexes");
            }
            let recovered = self.recover(&segment, limit)?;

            // The log ends in this segment if the segment has an invalid batch, or if offsets are missing before the
            // next segment. What is cut off is quarantined first, unless it is only a tail that a power loss has torn.
            let is_last = recovered.valid_bytes < size || self.has_lost_tail(&recovered, limit);
            if is_last {
                let later: Vec<Offset> = found[index + 1..].iter().map(|segment| segment.base).collect();
                self.quarantine_committed(&segment, &recovered, &later)?;
                // Durably remove the later segments first, so that a crash in between cannot leave a gap.
                self.drop_segments(later.into_iter())?;
                truncate_invalid_tail(&segment, &recovered)?;
                self.segments.push(segment);
                return Ok(());
            }
            self.segments.push(segment);
        }
        Ok(())
    }

    /// Recovers a segment after a process crash: trusts its batches, and repairs only the last segment's tail. Returns
    /// false if the segment is inconsistent and needs full recovery.
    fn recover_after_process_crash(&mut self, segment: &Arc<Segment>, is_last: bool) -> Result<bool, Error> {
        let is_sane = segment.indexes_are_sane(is_last)?;
        if !is_sane || (is_last && !recover_tail(&self.config, segment, self.now)?) {
            return Ok(false);
        }
        self.producers = None;
        let unsynced = &mut self.durability;
        unsynced.closed.push(segment.clone());
        unsynced.dir_changed = true;
        Ok(true)
    }

    /// Returns whether offsets are missing before the next segment: a crash kept the next segment's file, but lost
    /// this segment's tail at a batch boundary. A compacted log has such gaps normally, so they prove nothing there.
    fn has_lost_tail(&self, recovered: &RecoveredSegment, limit: Option<Offset>) -> bool {
        !self.recovery.clean
            && !self.config.cleanup_policy.compact
            && self.recovery.first_dirty.is_none()
            && limit.is_some_and(|limit| recovered.end < limit)
    }

    /// Recovers one segment in full, continuing the producer state and the leader epochs of the segments before it.
    /// `limit` is the next segment's base offset.
    fn recover(&mut self, segment: &Arc<Segment>, limit: Option<Offset>) -> Result<RecoveredSegment, Error> {
        let mut producers = match self.producers.take() {
            Some(producers) => producers,
            None => load_producers(
                &self.location,
                &self.config,
                &self.segments,
                &self.snapshots,
                self.recovery.log_start..segment.base(),
                &mut Vec::new(),
                self.now,
            )?,
        };

        self.add_trailing_epochs(segment.base())?;
        let recovered =
            recover_segment(&self.config, segment, limit, &mut producers, &mut self.epochs, self.now)?;
        self.epochs_changed |= recovered.epochs_changed;

        // A batch with a corrupt base offset was already applied, so the recovery is repeated and ends before that
        // batch.
        if let Some(offset) = recovered.corrupt_offset {
            self.epochs_changed |= self.epochs.truncate_from_end(offset);
            return self.recover(segment, Some(offset));
        }

        // The segment and its rebuilt indexes are not known to be on the disk, so they are left for the next sync job.
        self.producers = Some(producers);
        self.durability.closed.push(segment.clone());
        self.durability.dir_changed = true;
        Ok(recovered)
    }

    /// Quarantines the data from a corrupt batch on, together with the `later` segments. Nothing is kept if a power
    /// loss has torn a tail that is uncommitted or holds no complete batch.
    fn quarantine_committed(
        &self,
        segment: &Segment,
        recovered: &RecoveredSegment,
        later: &[Offset],
    ) -> Result<(), Error> {
        let is_torn_tail = !self.recovery.kept && recovered.end >= self.recovery.high_watermark;
        if is_torn_tail || (recovered.valid_bytes == segment.size() && later.is_empty()) {
            return Ok(());
        }

        let is_unsynced =
            !self.recovery.kept && !self.recovery.clean && recovered.end >= self.recovery.recovery_point;
        if is_unsynced
            && later.is_empty()
            && unwritten_tail::is_unwritten(&*segment.opened()?, recovered.valid_bytes, segment.size())
                .map_err(|source| segment.read_failed(source))?
        {
            return Ok(());
        }

        let tail = (segment, (recovered.valid_bytes, recovered.end));
        let dir = quarantine::move_to_quarantine(&self.location, &self.name, Some(tail), later, self.now)?;
        tracing::error!(partition = %self.name, offset = %recovered.end, quarantine = %dir.display(), "truncating at a corrupt batch");
        Ok(())
    }

    /// Removes segments newest first, so that a crash in between leaves no gap.
    fn drop_segments(&mut self, bases: impl DoubleEndedIterator<Item = Offset>) -> Result<(), Error> {
        let mut dropped = false;
        for base in bases.rev() {
            tracing::error!(
                log = %self.location.dir().display(), %base,
                "removing a segment that follows a corrupt one"
            );
            for kind in FileKind::ALL {
                self.remove(kind, base)?;
            }
            dropped = true;
        }
        if dropped { self.sync_dir() } else { Ok(()) }
    }

    /// Derives the log's offsets, leader epochs and producer state from the loaded segments, and builds the log.
    fn finish(mut self, spec: LogSpec) -> Result<Log, Error> {
        let mut log_end = self.recovery.log_start;
        let mut active = None;
        if let Some(last) = self.segments.last().cloned() {
            let (resumed, end) = self.resume(&last)?;
            active = Some(resumed);
            log_end = end;
        }

        let first_base = self.segments.first().map_or(self.recovery.log_start, |first| first.base());
        let mut log_start = self.recovery.log_start.max(first_base);
        if log_start > log_end {
            tracing::warn!(
                log = %self.location.dir().display(), %log_start, %log_end,
                "log end offset is below the log start offset; truncating fully"
            );
            self.discard_everything()?;
            active = None;
            log_start = self.recovery.log_start;
            log_end = log_start;
        }

        let active = match active {
            Some(active) => active,
            None => {
                let segment = Arc::new(Segment::create(self.location.clone(), log_end)?);
                self.durability.dir_changed = true;
                self.segments.push(segment.clone());
                ActiveSegment::new(segment, self.now.wall)
            }
        };
        // The active segment is fsynced separately.
        self.durability.closed.retain(|segment| segment.base() != active.segment.base());

        // Leading epochs are those before the checkpoint's first entry, and trailing epochs those after its last. The
        // leading epochs are rebuilt before the cache is truncated, because the cache's only entry may start at the
        // log end offset.
        self.rebuild_leading_epochs(log_start)?;
        self.epochs_changed |= self.epochs.truncate_from_end(log_end);
        self.add_trailing_epochs(log_end)?;
        self.epochs_changed |= self.epochs.truncate_from_start(self.recovery.log_start);

        self.drop_snapshots(log_end)?;
        let mut producers = self.producers(log_start, log_end)?;
        // The checkpointed offset is passed, because for a tiered log `log_start` may be only the local start.
        producers.remove_deleted_transactions(self.recovery.log_start);

        // After a process crash, a sync job writes the trailing epochs, as it would have without the crash.
        let unflushed_from = active.segment.base().max(self.recovery.recovery_point);
        let is_deferred =
            self.recovery.kept && !self.epochs_changed && self.trailing_epochs_from >= Some(unflushed_from);
        self.epochs_changed |= self.trailing_epochs_from.is_some();

        let mut log = self.assemble(spec, active, producers, log_start, log_end);
        if is_deferred {
            log.schedule_epoch_write()?;
        } else {
            log.write_epochs()?;
        }
        Ok(log)
    }

    /// Deletes all segments and producer snapshots, and forgets the state that was derived from them.
    fn discard_everything(&mut self) -> Result<(), Error> {
        let bases: Vec<_> = self.segments.drain(..).map(|segment| segment.base()).collect();
        self.drop_segments(bases.into_iter())?;
        self.drop_snapshots(Offset::NONE)?;

        self.epochs_changed = true;
        self.epochs.clear();
        self.durability = Durability::default();
        self.producers = None;
        Ok(())
    }

    /// Restores the append state of the active segment, and returns it with the log end offset. If the segment was
    /// corrupted after a clean shutdown, the segment is recovered first.
    fn resume(&mut self, last: &Arc<Segment>) -> Result<(ActiveSegment, Offset), Error> {
        match resume(last, self.now) {
            Err(error @ Error::Corrupt { .. }) if self.producers.is_none() => {
                tracing::error!(%error, "corrupt active segment after a clean shutdown");
                let segment = self.segments.pop().expect("it is the last");
                let recovered = self.recover(&segment, None)?;
                self.quarantine_committed(&segment, &recovered, &[])?;
                truncate_invalid_tail(&segment, &recovered)?;
                self.segments.push(segment);
                resume(last, self.now)
            }
            other => other,
        }
    }

    /// Returns the producer state at `log_end`: the state that recovery has built, or else a snapshot plus a replay.
    fn producers(&mut self, log_start: Offset, log_end: Offset) -> Result<ProducerStateManager, Error> {
        if !self.recovery.clean {
            self.drop_unwritten_snapshot()?;
        }
        if let Some(mut producers) = self.producers.take() {
            producers.advance(log_end);
            return Ok(producers);
        }
        if self.recovery.clean && self.snapshots.is_empty() {
            // A clean shutdown writes a snapshot, so without one there were no producers.
            return Ok(ProducerStateManager::starting_at(log_end));
        }

        let last = self.segments.last().expect("a log has a segment").clone();
        let mut aborted = Vec::new();
        let range = log_start..log_end;
        let producers = load_producers(
            &self.location,
            &self.config,
            &self.segments,
            &self.snapshots,
            range,
            &mut aborted,
            self.now,
        )?;

        // The crash may have come between writing an abort marker and writing its transaction index entry.
        if !self.recovery.clean {
            last.complete_aborted(&aborted)?;
        }
        Ok(producers)
    }

    /// Deletes the latest snapshot if the file is empty, because the process died between creating and writing it.
    fn drop_unwritten_snapshot(&mut self) -> Result<(), Error> {
        let Some(newest) = self.snapshots.last().copied() else { return Ok(()) };
        let path = self.location.path(FileKind::ProducerSnapshot, newest);
        if self.location.disk().metadata(&path).context("stat", &path)?.length > 0 {
            return Ok(());
        }
        self.remove(FileKind::ProducerSnapshot, newest)?;
        self.snapshots.pop();
        self.sync_dir()
    }

    /// Deletes the snapshots above the log end offset, which reflect truncated batches.
    fn drop_snapshots(&mut self, log_end: Offset) -> Result<(), Error> {
        if self.snapshots.last().is_none_or(|newest| *newest <= log_end) {
            return Ok(());
        }
        for snapshot in self.snapshots.clone().into_iter().filter(|snapshot| *snapshot > log_end) {
            self.remove(FileKind::ProducerSnapshot, snapshot)?;
        }
        self.snapshots.retain(|snapshot| *snapshot <= log_end);
        self.sync_dir()
    }

    /// Fsyncs the directory. Without this, another crash could restore removed files after newly appended records.
    fn sync_dir(&self) -> Result<(), Error> {
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).context("sync", &dir)
    }

    fn remove(&self, kind: FileKind, base: Offset) -> Result<(), Error> {
        let path = self.location.path(kind, base);
        remove_if_there(self.location.disk(), &path).context("remove", &path)
    }

    /// Builds the log from the loaded segments and state, and derives its durable end offset and high watermark.
    fn assemble(
        mut self,
        spec: LogSpec,
        active: ActiveSegment,
        producers: ProducerStateManager,
        log_start: Offset,
        log_end: Offset,
    ) -> Log {
        // The segments' file handles are released: a broker opens all its logs at startup, but uses few of them at a
        // time.
        self.segments.iter().for_each(|segment| segment.release());

        let durable_end =
            if self.recovery.clean { log_end } else { self.recovery.recovery_point.min(log_end) };
        self.durability.unflushed_since = (durable_end < log_end).then_some(self.now.mono);
        let high_watermark = self.recovery.high_watermark.clamp(log_start, log_end);
        LogParts {
            spec,
            location: self.location,
            segments: self.segments,
            active,
            ends: Ends {
                log_start,
                local_log_start: log_start,
                log_end,
                durable_end: durable_end.max(log_start),
                high_watermark,
                last_stable: high_watermark,
            },
            recovery_point: durable_end,
            producers,
            epochs: self.epochs,
            epochs_changed: self.epochs_changed,
            snapshots: self.snapshots,
            durability: self.durability,
            first_dirty: self.recovery.first_dirty,
        }
        .assemble()
    }
}

/// Truncates the segment to its valid bytes.
fn truncate_invalid_tail(segment: &Segment, recovered: &RecoveredSegment) -> Result<(), Error> {
    if recovered.valid_bytes < segment.size() {
        segment.truncate(recovered.valid_bytes, recovered.end)?;
    }
    Ok(())
}

/// Checks the topic id against `partition.metadata`, writing the file if it is missing. Returns the log's
/// topic id.
fn check_topic_id(spec: &LogSpec, exists: bool) -> Result<Option<TopicId>, Error> {
    let path = spec.dir.join(partition_metadata::FILE_NAME);
    let found = if exists { partition_metadata::read(&*spec.disk, &path)? } else { None };
    match (found, spec.topic_id) {
        (Some(found), Some(expected)) if found != expected => Err(Error::Refused {
            path,
            reason: format!("belongs to topic id {found}, the cluster's topic of this name is {expected}"),
        }),
        (None, Some(id)) if id != TopicId::ZERO => {
            partition_metadata::write(&*spec.disk, &path, id)?;
            Ok(Some(id))
        }
        (found, _) => Ok(found),
    }
}
