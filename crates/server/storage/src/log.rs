//! One partition's log: owned by one thread, published to readers by [`LogReader`].
//!
//! ```text
//! log start        recovery point ≤ durable end    high watermark        log end      staged
//!    |.................|..............................|.....................|............|
//!    segments: [closed][closed] ......... [active]                            in memory
//! ```
//! The durable end (`durable_end`) can also be above the high watermark: fsync and replication are
//! independent.
//!
//! [`Log::stage`] validates batches and assigns offsets; [`Log::write_staged`] writes and publishes them.
//!
//! Invariants:
//! - Readers see a batch only after it is written to its segment file, though not necessarily fsynced
//!   (`staged_batches_are_written_and_become_visible_together`).
//! - Local records from the log start offset up to `durable_end` are fsynced, in their segment or in the journal
//!   (`crashes_leave_a_prefix_and_all_that_was_durable`). After a truncation, the caller must write the
//!   checkpoints before it appends, because recovery derives `durable_end` from the checkpointed recovery
//!   point.
//! - Once [`Log::write_staged`] fails or [`Log::synced`] receives a failed fsync, the log is offline and
//!   accepts no appends until it is reopened. The kernel may have dropped the dirty pages, and a retry would
//!   hide that (`a_failed_write_or_sync_is_final`). `synced` ignores an fsync from before a move to another
//!   log directory. Other failures take the log offline too, such as that of a roll or a truncation, but not
//!   all: [`Log::advance_log_start`], for example, only returns its error. The broker may then still take the
//!   partition or its log directory offline.

use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::{LeaderEpoch, Offset, TopicId};
use base::time::{Now, WallTime};

use crate::append::StagedBatches;
use crate::compaction::CleanerHandle;
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::epoch_checkpoint::EpochCheckpoint;
use crate::error::Error;
use crate::file_names::TopicPartition;
use crate::flush::Durability;
use crate::leader_epochs::LeaderEpochCache;
use crate::location::LogLocation;
use crate::log_start_job::LogStartWrite;
use crate::producers::ProducerStateManager;
use crate::read::LogReader;
use crate::retention::PendingDeletion;
use crate::segment::Segment;
use crate::view::{Ends, View};

/// The inputs to a log's recovery, from its log directory's checkpoints and markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the shutdown was clean. If so, indexes and snapshots are trusted, and segments are not scanned.
    pub clean: bool,
    /// Whether the page cache has survived since the log was last opened, so that at most the process crashed. Every
    /// write is then present in order, and only each file's last write can be partial.
    pub kept: bool,
    /// The recovery point: everything below this offset was fsynced.
    pub recovery_point: Offset,
    /// The checkpointed log start offset.
    pub log_start: Offset,
    /// The checkpointed high watermark, which loading clamps to the recovered log.
    pub high_watermark: Offset,
    /// The cleaner's first dirty offset; `None` if the log was never compacted.
    pub first_dirty: Option<Offset>,
}

/// A log's identity, location and configuration.
#[derive(Clone)]
pub struct LogSpec {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The partition's directory, such as `/data/orders-3`.
    pub dir: PathBuf,
    /// The topic and partition.
    pub topic_partition: TopicPartition,
    /// The topic id; `None` accepts the id in `partition.metadata`.
    pub topic_id: Option<TopicId>,
    /// The log's configuration.
    pub config: Arc<LogConfig>,
}

/// The log of one partition.
pub struct Log {
    pub(crate) location: Arc<LogLocation>,
    pub(crate) topic_partition: TopicPartition,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) reader: Arc<LogReader>,
    pub(crate) producers: ProducerStateManager,
    /// The offsets as published to readers.
    pub(crate) ends: Ends,
    /// The log end offset including staged batches.
    pub(crate) next_offset: Offset,
    pub(crate) recovery_point: Offset,
    /// The latest leader epoch, including staged batches.
    pub(crate) latest_epoch: Option<LeaderEpoch>,
    pub(crate) epoch_checkpoint: EpochCheckpoint,
    pub(crate) active: ActiveSegment,
    pub(crate) staged: StagedBatches,
    pub(crate) durability: Durability,
    /// Offsets of the producer snapshots on disk, oldest first.
    pub(crate) snapshots: Vec<Offset>,
    /// The files of deleted segments, which stay until `file.delete.delay.ms` has passed.
    pub(crate) deleted: Vec<PendingDeletion>,
    pub(crate) offline: bool,
    /// The cleaner's first dirty offset; `None` if the log was never compacted.
    pub(crate) first_dirty: Option<Offset>,
    /// The compaction in progress.
    pub(crate) cleaning: CleanerHandle,
    /// The checkpointed log start offset and its leader epochs, if that offset is below the first segment. Both apply
    /// only if the log turns out to be tiered.
    pub(crate) remote_prefix: Option<(Offset, LeaderEpochCache)>,
    /// The offset in the `tiered-log-start` file; zero if there is none.
    pub(crate) stored_log_start: Offset,
    /// The offset in the `log-start-offset` file; zero if there is none.
    pub(crate) deleted_below: Offset,
    /// The log start offset that [`Log::request_log_start`] has asked for.
    pub(crate) requested_log_start: Offset,
    /// The [`crate::log_start_job::LogStartJob`] in flight.
    pub(crate) log_start_write: Option<Arc<LogStartWrite>>,
    /// The number of bytes appended since the log was opened.
    pub(crate) appended_bytes: u64,
}

/// The writer's private state for the active segment.
pub(crate) struct ActiveSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) bytes_since_index_entry: u64,
    /// The largest timestamp, and the last offset of the first batch that has this timestamp.
    pub(crate) max_timestamp: (i64, Offset),
    /// The timestamp of the first batch, from which the segment's age counts.
    pub(crate) first_timestamp: Option<i64>,
    /// The time from which the age counts if the first batch has no timestamp.
    pub(crate) created: WallTime,
    /// The size in bytes of the offset index or the time index, whichever is larger.
    pub(crate) index_bytes: usize,
    /// The segment's size at the last periodic producer snapshot.
    pub(crate) snapshot_at: u64,
    /// The number of batches written since the last periodic producer snapshot.
    pub(crate) batches_since_snapshot: u64,
    /// The position up to which write-back was requested.
    pub(crate) written_back: u64,
    /// The position up to which the file has preallocated blocks.
    pub(crate) preallocated_end: u64,
    /// The value of [`Log::appended_bytes`] when the blocks beyond the segment's end were last freed.
    pub(crate) appended_bytes_at_release: u64,
}

impl ActiveSegment {
    pub(crate) fn new(segment: Arc<Segment>, created: WallTime) -> Self {
        let segment_size = segment.size();
        Self {
            segment,
            bytes_since_index_entry: 0,
            max_timestamp: (-1, Offset::NONE),
            first_timestamp: None,
            created,
            index_bytes: 0,
            snapshot_at: segment_size,
            batches_since_snapshot: 0,
            written_back: segment_size,
            preallocated_end: 0,
            appended_bytes_at_release: 0,
        }
    }
}

impl Recovery {
    /// The recovery inputs for a new log.
    pub const NEW: Self = Self {
        clean: true,
        kept: false,
        recovery_point: Offset::ZERO,
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        first_dirty: None,
    };
}

impl Log {
    /// Returns the reader, which any thread may use.
    pub fn reader(&self) -> Arc<LogReader> {
        self.reader.clone()
    }

    /// Returns the topic and partition.
    pub fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    /// Returns the topic id, if it is known.
    pub fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }

    /// Returns the partition directory.
    pub fn dir(&self) -> Arc<Path> {
        self.location.dir()
    }

    /// Returns the disk.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.location.shared_disk()
    }

    /// Returns the configuration.
    pub fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// Replaces the configuration.
    pub fn update_config(&mut self, config: Arc<LogConfig>) {
        self.reader.view().config = config.clone();
        self.config = config;
    }

    /// Returns the offsets as published to readers.
    pub fn ends(&self) -> Ends {
        self.ends
    }

    /// Returns the log end offset that the next [`Log::write_staged`] will publish.
    pub fn staged_end(&self) -> Offset {
        self.next_offset
    }

    /// Returns the offset for `recovery-point-offset-checkpoint`. After a crash, the segments before the one that
    /// contains this offset are trusted, including their indexes.
    pub fn recovery_point(&self) -> Offset {
        let closed = self.durability.closed.first().map_or(Offset(i64::MAX), |segment| segment.base());
        let point = self.recovery_point.min(closed);

        // The active segment's records may be fsynced, but its indexes are not. Keep the recovery point inside the
        // active segment, so that this segment is still recovered if a crash follows the next roll.
        if point > self.active.segment.base() && !self.durability.is_closed {
            point.min(Offset(self.ends.log_end.0 - 1))
        } else {
            point
        }
    }

    /// Returns whether an I/O failure has taken the log offline.
    pub fn is_offline(&self) -> bool {
        self.offline
    }

    /// Takes the log offline after its log directory failed: rejects further writes, cancels compaction and closes the
    /// files. The caller must stop all reads, which would reopen the files.
    pub fn take_offline(&mut self) {
        self.offline = true;
        self.cleaning.cancel();
        self.segments().iter().for_each(|segment| segment.release());
    }

    /// Returns the producer state.
    pub fn producers(&self) -> &ProducerStateManager {
        &self.producers
    }

    /// Expires producers that have been idle for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Now) {
        self.producers.expire(now.wall.0, self.config.producer_id_expiration_ms);
    }

    /// Sets the high watermark, clamped to the log start and log end offsets.
    pub fn set_high_watermark(&mut self, offset: Offset) {
        self.ends.high_watermark = offset.clamp(self.ends.log_start, self.ends.log_end);
        self.producers.on_high_watermark(self.ends.high_watermark);
        self.publish();
    }

    /// Closes the files that were unused since the last call, and frees the staging buffer.
    pub fn release_idle(&mut self) {
        self.segments().iter().for_each(|segment| segment.release_idle());
        self.staged.shrink();
    }

    /// Writes and fsyncs everything, including the indexes and a producer snapshot, as the clean shutdown
    /// marker requires. Returns the final offsets for the checkpoints.
    ///
    /// # Errors
    /// An I/O operation failed: the caller must not write the clean shutdown marker.
    pub fn close(mut self, now: Now) -> Result<Checkpoint, Error> {
        self.cleaning.cancel();
        // A failed write may have left a partial batch, which needs recovery.
        self.check_online()?;

        self.write_staged(now)?;
        self.withdraw_from_journal()?;
        self.write_trimmed_epochs()?;
        self.write_due_epochs()?;
        self.release_preallocation();
        self.finish_segment_indexes()?;
        self.take_producer_snapshot()?;

        // One job fsyncs all that the steps above have written.
        if let Some(job) = self.closing_sync_job()? {
            self.synced(job.run(), now)?;
        }
        // The result of a job that was in flight never arrives, and the second fsync above would hide that job's
        // failure.
        if self.location.has_failed_sync.load(Ordering::Acquire) {
            return Err(Error::Offline(self.location.dir().to_path_buf()));
        }

        self.remove_deleted_files_now()?;
        self.durability.is_closed = true;
        self.publish();
        Ok(self.checkpoint())
    }

    /// Returns this log's entries for the checkpoint files.
    pub fn checkpoint(&self) -> Checkpoint {
        self.reader.checkpoint(self.topic_partition.clone())
    }

    /// Publishes the current offsets to readers.
    pub(crate) fn publish(&mut self) {
        assert!(self.ends.high_watermark <= self.ends.log_end, "high watermark above the log end offset");
        self.ends.last_stable = self.producers.last_stable(self.ends.high_watermark);
        let mut view = self.reader.view();
        view.ends = self.ends;
        view.recovery_point = self.recovery_point();
    }

    /// Publishes a new segment list and the current offsets, and forgets the recent batches.
    pub(crate) fn publish_segments(&mut self, segments: Vec<Arc<Segment>>) {
        assert!(self.ends.high_watermark <= self.ends.log_end, "high watermark above the log end offset");
        assert!(
            segments.last().is_some_and(|last| Arc::ptr_eq(last, &self.active.segment)),
            "the segment list must end with the active segment"
        );

        self.ends.last_stable = self.producers.last_stable(self.ends.high_watermark);
        let mut view = self.reader.view();
        view.ends = self.ends;
        view.active_size = self.active.segment.size();
        view.segments = segments.into();
        view.recovery_point = self.recovery_point();
        view.first_dirty = self.first_dirty;
        view.recent.clear();
    }

    pub(crate) fn segments(&self) -> Arc<[Arc<Segment>]> {
        self.reader.view().segments.clone()
    }

    /// Takes the log offline and returns `error`.
    pub(crate) fn fail(&mut self, error: Error) -> Error {
        self.offline = true;
        error
    }

    pub(crate) fn check_online(&self) -> Result<(), Error> {
        if self.offline { Err(Error::Offline(self.location.dir().to_path_buf())) } else { Ok(()) }
    }
}

/// A log's entries in its log directory's checkpoint files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The recovery point: everything below this offset was fsynced.
    pub recovery_point: Offset,
    /// The log start offset, if the log is tiered or starts above its first segment's base offset.
    pub log_start: Option<Offset>,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The cleaner's first dirty offset; `None` if the log was never compacted.
    pub first_dirty: Option<Offset>,
}

/// The recovered state from which a [`Log`] is built.
pub(crate) struct LogParts {
    pub(crate) spec: LogSpec,
    pub(crate) location: Arc<LogLocation>,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active: ActiveSegment,
    pub(crate) ends: Ends,
    pub(crate) recovery_point: Offset,
    pub(crate) producers: ProducerStateManager,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) epochs_changed: bool,
    pub(crate) snapshots: Vec<Offset>,
    pub(crate) durability: Durability,
    pub(crate) first_dirty: Option<Offset>,
}

impl LogParts {
    /// Builds the log and its reader from the recovered state.
    pub(crate) fn assemble(self) -> Log {
        let latest_epoch = self.epochs.latest();
        let view = View {
            ends: self.ends,
            active_size: self.active.segment.size(),
            segments: self.segments.into(),
            recent: Default::default(),
            config: self.spec.config.clone(),
            recovery_point: self.recovery_point,
            first_dirty: self.first_dirty,
            tiering: None,
        };
        let reader = LogReader::new(self.location.clone(), view, self.epochs);

        let mut log = Log {
            epoch_checkpoint: EpochCheckpoint::new(self.location.clone(), self.epochs_changed),
            location: self.location,
            topic_partition: self.spec.topic_partition,
            topic_id: self.spec.topic_id,
            config: self.spec.config,
            reader,
            producers: self.producers,
            ends: self.ends,
            next_offset: self.ends.log_end,
            recovery_point: self.recovery_point,
            latest_epoch,
            active: self.active,
            staged: StagedBatches::default(),
            durability: self.durability,
            snapshots: self.snapshots,
            deleted: Vec::new(),
            offline: false,
            first_dirty: self.first_dirty,
            cleaning: CleanerHandle::default(),
            remote_prefix: None,
            stored_log_start: Offset::ZERO,
            deleted_below: Offset::ZERO,
            requested_log_start: Offset::ZERO,
            log_start_write: None,
            appended_bytes: 0,
        };

        // The high watermark is already in `ends`. Setting it also passes it to the producer state, and publishes the
        // resulting offsets to readers.
        log.set_high_watermark(self.ends.high_watermark);
        log
    }
}
