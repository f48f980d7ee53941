//! The local side of a tiered log, whose log start offset may be below its first local segment.
//!
//! Invariant: before retention deletes a tiered log's oldest local segments, it fsyncs a producer snapshot at
//! the base offset of the first segment that remains. [`Log::start_after_remote`] does the same for the
//! segment that it creates. Recovery replays only local segments. Without the snapshot, a transaction that
//! began in a remote segment and was aborted in a local one would get the wrong first offset in the
//! transaction index. Checked by `the_start_and_an_open_transaction_survive_a_power_loss_and_a_move`.
//!
//! [`Log::open_tiered`] does not check that the snapshot exists. The snapshot can be missing if its file was removed,
//! or if a stale checkpoint puts the log start offset below the first segment.

use std::io::IoSlice;

use base::config::TopicConfig;
use base::ids::Offset;
use base::time::{Now, WallTime};
use bytes::Bytes;

use super::indexes::SegmentIndexes;
use super::lineage::History;
use crate::disk::OpenMode;
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::leader_epochs::LeaderEpochCache;
use crate::log::Log;
use crate::producers::{ProducerStateManager, snapshot};
use crate::read::LogReader;
use crate::recover::load_producers;

/// The configs of a topic with `remote.storage.enable`. A limit of -1 is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tiering {
    /// `local.retention.ms`, resolved.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`, resolved.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`, resolved.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`, resolved.
    pub copy_lag_bytes: i64,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
    /// Whether the topic is being restored, during which it rejects appends.
    pub is_restoring: bool,
}

/// A local segment with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalSegment {
    /// The segment's base offset.
    pub start: Offset,
    /// The next segment's base offset, or the log end offset.
    pub end: Offset,
    /// The segment's size in bytes.
    pub size: u64,
    /// The largest timestamp of the segment's records. If the records have no timestamps, this is when the file was
    /// last written.
    pub max_timestamp: i64,
    /// When the segment's file was last written.
    pub modified: WallTime,
    /// Whether this is the active segment.
    pub is_active: bool,
}

/// The state with which an empty local log continues after remote segments.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RemoteStart {
    /// The log start offset.
    pub log_start: Offset,
    /// The local log start offset.
    pub offset: Offset,
    epochs: LeaderEpochCache,
    snapshot: Bytes,
}

impl Tiering {
    /// Returns `None` for a topic that is not tiered.
    pub fn of(topic: &TopicConfig) -> Option<Self> {
        // A local retention of -2 means the total retention, and a negative copy lag means the local retention.
        let or_total = |local: i64, total: i64| match local {
            -2 if topic.cleanup_policy.delete => total,
            -2 => -1,
            local => local,
        };
        let local_retention_ms = or_total(topic.local_retention_ms, topic.retention_ms);
        let local_retention_bytes = or_total(topic.local_retention_bytes, topic.retention_bytes);
        let or_local = |lag: i64, local: i64| if lag < 0 { local } else { lag };

        topic.remote_storage_enable.then(|| Self {
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms: or_local(topic.remote_copy_lag_ms, local_retention_ms),
            copy_lag_bytes: or_local(topic.remote_copy_lag_bytes, local_retention_bytes),
            is_copy_disabled: topic.remote_log_copy_disable,
            is_restoring: topic.ottla_remote_restore.is_some(),
        })
    }
}

impl RemoteStart {
    /// The state at the end of a remote segment.
    pub fn after(indexes: &SegmentIndexes, log_start: Offset) -> Self {
        let offset = indexes.segment().end;
        let mut epochs = indexes.epochs.clone();
        epochs.truncate_from_end(offset);
        Self { log_start: log_start.min(offset), offset, epochs, snapshot: indexes.snapshot.clone() }
    }

    /// Returns the lineage of a log that starts with this state.
    pub fn history(&self) -> History {
        History::new(self.epochs.clone(), self.offset)
    }
}

impl LogReader {
    /// Returns the tiering configs; `None` if the log is not tiered.
    pub fn tiering(&self) -> Option<Tiering> {
        self.view().tiering
    }

    /// Sets the tiering configs and returns the previous configs. After setting `None`, the log's owner calls
    /// [`Log::forget_remote`].
    pub fn set_tiering(&self, tiering: Option<Tiering>) -> Option<Tiering> {
        std::mem::replace(&mut self.view().tiering, tiering)
    }

    /// The local segments that have records, oldest first.
    ///
    /// # Errors
    /// An I/O operation failed, or the log was truncated meanwhile.
    pub fn local_segments(&self) -> Result<Vec<LocalSegment>, Error> {
        let (parts, ends) = self.parts();
        let mut segments = Vec::with_capacity(parts.len());
        // Compaction can leave a closed segment empty. Such a segment is uploaded like the others, so that the remote
        // log has no hole. Only an empty active segment is left out.
        for (index, part) in
            parts.iter().enumerate().filter(|(index, part)| part.size > 0 || index + 1 < parts.len())
        {
            let next = parts.get(index + 1).map(|next| next.segment.base());
            let modified = part.segment.modified()?;
            let largest =
                if next.is_some() { part.segment.largest_timestamp()? } else { part.largest_timestamp()? };
            segments.push(LocalSegment {
                start: part.segment.base(),
                end: next.unwrap_or(ends.log_end),
                size: part.size,
                max_timestamp: if largest < 0 && part.size > 0 { modified.0 } else { largest },
                modified,
                is_active: next.is_none(),
            });
        }
        Ok(segments)
    }

    /// Returns the producer snapshot at the base offset of a local segment. A missing or corrupt snapshot is rebuilt.
    pub(super) fn snapshot_at(&self, offset: Offset, now: Now) -> Result<Vec<u8>, Error> {
        let (segments, config) = {
            let view = self.view();
            (view.segments.clone(), view.config.clone())
        };
        let bases: Vec<Offset> = segments.iter().map(|segment| segment.base()).collect();
        let producers = load_producers(
            &self.location(),
            &config,
            &segments,
            &bases,
            bases[0]..offset,
            &mut Vec::new(),
            now,
        )?;

        // Retention may have deleted the snapshots meanwhile, and the state is then incomplete.
        if self.view().segments[0].base() != bases[0] {
            return Err(std::io::Error::from(std::io::ErrorKind::NotFound))
                .context("read", &segments[0].path());
        }
        Ok(producers.to_snapshot())
    }

    /// The state at the first local segment, if earlier records are remote.
    pub(crate) fn local_start(&self, now: Now) -> Result<Option<RemoteStart>, Error> {
        let (log_start, offset) = {
            let view = self.view();
            (view.ends.log_start, view.segments[0].base())
        };
        if log_start >= offset {
            return Ok(None);
        }
        let mut epochs = self.epochs().clone();
        epochs.truncate_from_end(offset);
        Ok(Some(RemoteStart { log_start, offset, epochs, snapshot: self.snapshot_at(offset, now)?.into() }))
    }
}

impl Log {
    /// Sets the tiering configs of a newly opened log. A tiered log's start offset comes from its checkpoint,
    /// and may be below its first segment.
    pub fn open_tiered(&mut self, tiering: Option<Tiering>) {
        self.reader.set_tiering(tiering);
        if let Some((log_start, epochs)) = self.remote_prefix.take().filter(|_| tiering.is_some()) {
            self.reader.epochs().prepend(epochs);
            self.latest_epoch = self.reader.epochs().latest();
            self.ends.log_start = log_start;
            self.publish();
        }
    }

    /// Saves the log start offset and leader epochs below the first segment for [`Log::open_tiered`].
    pub(crate) fn save_remote_prefix(&mut self, checkpointed_start: Offset) {
        let mut epochs = self.reader.epochs();
        let log_start = self.ends.log_start;
        if checkpointed_start < log_start {
            self.remote_prefix = Some((checkpointed_start, epochs.clone()));
            epochs.truncate_from_start(log_start);
        }
    }

    /// Advances the log start offset to the local log start offset, unless the log is tiered.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn forget_remote(&mut self) -> Result<(), Error> {
        match self.reader.tiering() {
            Some(_) => Ok(()),
            None => self.move_log_start(self.ends.local_log_start),
        }
    }

    /// Truncates the log fully and continues it after the remote segments. With `is_committed`, the high watermark
    /// also starts after the remote segments, and otherwise at the log start offset.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn start_after_remote(
        &mut self,
        start: &RemoteStart,
        is_committed: bool,
        now: Now,
    ) -> Result<(), Error> {
        self.check_online()?;
        self.write_staged(now)?;
        self.try_start_after(start, is_committed, now).map_err(|error| self.fail(error))
    }

    fn try_start_after(&mut self, start: &RemoteStart, is_committed: bool, now: Now) -> Result<(), Error> {
        let RemoteStart { log_start, offset, .. } = *start;
        let producers = ProducerStateManager::from_snapshot(
            start.snapshot.clone(),
            offset,
            now.wall.0,
            self.config.producer_id_expiration_ms,
        )
        .map_err(|error| {
            Error::corrupt(&self.location.dir(), 0, format!("the remote producer snapshot: {error}"))
        })?;

        self.clear(now)?;
        self.sync_dir()?;

        // The segment is created last. After a crash before that, the log is empty, and the follower fetches this
        // state again.
        self.change_epochs(|epochs| {
            *epochs = start.epochs.clone();
            epochs.truncate_from_start(log_start);
            true
        })?;
        self.write_snapshot(offset, &start.snapshot)?;
        self.store_log_start(log_start)?;
        self.producers = producers;
        self.begin_at(log_start, offset, if is_committed { offset } else { log_start }, now)
    }

    /// Makes the producer snapshot at a segment's base offset, and the segment's directory entry, durable.
    pub(super) fn persist_snapshot(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        let path = self.location.path(FileKind::ProducerSnapshot, offset);
        if snapshot::read(self.location.disk(), &path, offset, 0, i64::MAX)?.is_none() {
            return self.write_snapshot(offset, &self.reader.snapshot_at(offset, now)?);
        }
        self.location
            .disk()
            .open(&path, OpenMode::Write)
            .and_then(|file| file.sync_data())
            .context("sync", &path)?;
        self.sync_dir()
    }

    fn write_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), Error> {
        let path = self.location.path(FileKind::ProducerSnapshot, offset);
        let file = self.location.disk().open(&path, OpenMode::Truncate).context("create", &path)?;
        file.write_at(&mut [IoSlice::new(bytes)], 0)
            .and_then(|()| file.sync_data())
            .context("write", &path)?;
        if let Err(index) = self.snapshots.binary_search(&offset) {
            self.snapshots.insert(index, offset);
        }
        self.sync_dir()
    }
}
