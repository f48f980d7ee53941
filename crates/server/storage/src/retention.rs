//! Retention: deleting segments by time, by size and below the log start offset.
//!
//! A segment is removed from the readers' view, then renamed with `.deleted`, and unlinked after
//! `file.delete.delay.ms`, so that in-flight reads can finish. The segment is unlinked earlier if the log is closed or
//! reopened, or its log directory is full.
//!
//! Invariant: retention deletes a segment only if all its records are below the high watermark. Retention does not
//! wait for the last stable offset. `delete_segments` asserts the bound, and for a tiered log `delete_local_segments`
//! does so in debug builds.
//!
//! Segments are deleted oldest first. If the active segment has expired too, the log is rolled first, so that the log
//! always has a segment.

use std::path::PathBuf;
use std::sync::Arc;

use base::ids::Offset;
use base::time::{MonoTime, Now};

use crate::disk::remove_if_there;
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, METADATA_TOPIC, suffix};
use crate::log::Log;
use crate::segment::{SEGMENT_FILES, Segment};

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// A `.deleted` file that is scheduled for removal.
pub(crate) struct PendingDeletion {
    due: MonoTime,
    /// The file's name. This is not a path, because the directory of a future replica is renamed while its files wait.
    file_name: String,
}

impl Log {
    /// Applies retention. Returns the number of segments deleted.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn delete_old_segments(&mut self, now: Now) -> Result<usize, Error> {
        self.check_online()?;
        self.write_staged(now)?;

        let count = self.count_expired_segments(now)?;
        if self.reader.tiering().is_some() {
            return self.delete_local_segments(count, now).map(|()| count).map_err(|error| self.fail(error));
        }
        if count == 0 {
            return Ok(0);
        }
        self.delete_segments(count, now).map_err(|error| self.fail(error))?;
        Ok(count)
    }

    /// Returns the number of segments that [`Log::delete_old_segments`] would delete, without changing any file.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn count_expired_segments(&self, now: Now) -> Result<usize, Error> {
        let count = self.count_below_log_start();
        // The retention of a tiered log depends on the remote segments: see `apply_tiered_retention`.
        if self.reader.tiering().is_some() || !self.config.cleanup_policy.delete {
            return Ok(count);
        }

        // Each rule selects a prefix of the segments. The size rule ignores the segments below the log start offset.
        Ok(count.max(self.count_beyond_size(count)).max(self.count_beyond_age(now)?))
    }

    /// Returns the retention config that makes [`Log::delete_old_segments`] delete the most segments, as `name=value`
    /// for a message.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn exceeded_retention_limit(&self, now: Now) -> Result<String, Error> {
        let expired = self.count_beyond_age(now)?;
        if expired < self.count_beyond_size(self.count_below_log_start()) {
            return Ok(format!("retention.bytes={}", self.config.retention_bytes));
        }

        let is_from_1970 = expired > 0 && self.largest_timestamp(&self.segments()[expired - 1])? < YEAR_MS;
        let hint =
            if is_from_1970 { ", and their timestamps are in 1970, as if they were seconds" } else { "" };
        Ok(format!("retention.ms={}{hint}", self.config.retention_ms))
    }

    /// Deletes the segments that a log gives up only when the disk is full; see [`Log::count_segments_to_give_up`].
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn give_up_segments(&mut self, now: Now) -> Result<(), Error> {
        self.check_online()?;
        self.write_staged(now)?;
        let count = self.count_segments_to_give_up();
        if count == 0 {
            return Ok(());
        }

        let from = self.ends.log_start;
        self.delete_segments(count, now).map_err(|error| self.fail(error))?;
        if from < self.ends.log_start {
            tracing::warn!(partition = %self.topic_partition, %from, to = %self.ends.log_start, "deleted records because the disk is full and the log had more than twice its retention.bytes");
        }
        Ok(())
    }

    /// Returns how many of the oldest segments are deleted on a full disk, which may include the active segment. If
    /// the log start offset has reached the log end offset, these are all segments. Otherwise segments are deleted as
    /// long as the log is above twice its `retention.bytes`. A log whose limit holds a whole segment never gets that
    /// large.
    pub fn count_segments_to_give_up(&self) -> usize {
        if self.reader.tiering().is_some() {
            return 0;
        }

        let segments = self.segments();
        let limit =
            u64::try_from(self.config.retention_bytes).ok().filter(|_| self.config.cleanup_policy.delete);
        let is_all_deleted = self.ends.log_start >= self.ends.log_end;

        let mut remaining: u64 = segments.iter().map(|segment| segment.size()).sum();
        let mut count = 0;
        for (index, segment) in segments.iter().enumerate() {
            let is_oversized = limit.is_some_and(|limit| remaining > limit.saturating_mul(2));
            if !(is_all_deleted || is_oversized) || !self.is_deletable(&segments, index) {
                break;
            }
            remaining -= segment.size();
            count += 1;
        }
        count
    }

    /// Durably advances the log start offset, for DeleteRecords or to follow the leader. A lower offset is
    /// ignored.
    ///
    /// # Errors
    /// The offset is above the high watermark, or an I/O operation failed.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), Error> {
        if offset > self.ends.high_watermark {
            return Err(Error::OutOfRange {
                path: self.location.dir().to_path_buf(),
                offset: offset.0,
                start: self.ends.log_start.0,
                end: self.ends.high_watermark.0,
            });
        }

        // The metadata log needs no such record, because its snapshots determine its start.
        if offset > self.ends.log_start && *self.topic_partition.topic != *METADATA_TOPIC {
            self.record_deletion(offset)?;
        }
        self.move_log_start(offset)
    }

    /// Unlinks the `.deleted` files whose delay has passed.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn remove_deleted_files(&mut self, now: Now) -> Result<(), Error> {
        for path in self.take_deleted_files(now.mono) {
            remove_if_there(self.location.disk(), &path).context("remove", &path)?;
        }
        Ok(())
    }

    /// Returns the `.deleted` files whose delay has passed by `until`, for the caller to unlink.
    pub fn take_deleted_files(&mut self, until: MonoTime) -> Vec<PathBuf> {
        let due = self.deleted.extract_if(.., |file| file.due <= until);
        due.map(|file| self.location.dir().join(file.file_name)).collect()
    }

    /// Returns when the next `.deleted` file is due for removal.
    pub fn next_removal_at(&self) -> Option<MonoTime> {
        self.deleted.iter().map(|file| file.due).min()
    }

    /// Unlinks all `.deleted` files, ignoring their delay.
    pub(crate) fn remove_deleted_files_now(&mut self) -> Result<(), Error> {
        let always = Now { mono: MonoTime(u64::MAX), ..Now::default() };
        self.remove_deleted_files(always)
    }

    /// Returns the number of oldest segments that lie entirely below the log start offset.
    fn count_below_log_start(&self) -> usize {
        let segments = self.segments();
        let next_bases = segments.iter().skip(1).map(|next| next.base());
        next_bases
            .take_while(|base| *base <= self.ends.log_start && *base <= self.ends.high_watermark)
            .count()
    }

    /// Returns the number of oldest segments that `retention.bytes` deletes. The first `expired` segments are deleted
    /// anyway, so they are included in the result but not in the log's size.
    fn count_beyond_size(&self, expired: usize) -> usize {
        if self.config.retention_bytes < 0 {
            return 0;
        }

        let segments = self.segments();
        let total: u64 = segments[expired..].iter().map(|segment| segment.size()).sum();
        let mut excess = total.saturating_sub(self.config.retention_bytes as u64);
        let mut count = expired;
        for (index, segment) in segments.iter().enumerate().skip(expired) {
            if segment.size() > excess || !self.is_deletable(&segments, index) {
                break;
            }
            excess -= segment.size();
            count = index + 1;
        }
        count
    }

    /// Returns the number of oldest segments that `retention.ms` deletes.
    fn count_beyond_age(&self, now: Now) -> Result<usize, Error> {
        if self.config.retention_ms < 0 {
            return Ok(0);
        }
        let segments = self.segments();
        let mut count = 0;
        for (index, segment) in segments.iter().enumerate() {
            if !self.is_deletable(&segments, index) {
                break;
            }
            let age = now.wall.0.saturating_sub(self.largest_timestamp(segment)?);
            if age <= self.config.retention_ms {
                break;
            }
            count = index + 1;
        }
        Ok(count)
    }

    /// Returns whether the segment is entirely below the high watermark, and is not an empty active segment.
    fn is_deletable(&self, segments: &[Arc<Segment>], index: usize) -> bool {
        match segments.get(index + 1) {
            Some(next) => next.base() <= self.ends.high_watermark,
            None => self.ends.log_end <= self.ends.high_watermark && segments[index].size() > 0,
        }
    }

    /// Returns a segment's largest timestamp, or its modification time if its records have none.
    fn largest_timestamp(&self, segment: &Arc<Segment>) -> Result<i64, Error> {
        if !Arc::ptr_eq(segment, &self.active.segment) {
            return segment.largest_timestamp();
        }
        match self.active.max_timestamp.0 {
            known @ 0.. => Ok(known),
            _ => Ok(segment.modified()?.0),
        }
    }

    /// Deletes the oldest `count` segments. Readers stop seeing the segments before their files are renamed.
    fn delete_segments(&mut self, count: usize, now: Now) -> Result<(), Error> {
        if count == self.segments().len() {
            self.roll_at(self.next_offset, now)?;
        }

        let segments = self.segments();
        let (expired, kept) = segments.split_at(count);
        assert!(kept[0].base() <= self.ends.high_watermark, "retention must not delete uncommitted records");
        self.publish_segments(kept.to_vec());
        self.move_log_start(kept[0].base())?;
        for segment in expired {
            self.schedule_deletion(segment, now)?;
        }
        self.remove_snapshots_before(kept[0].base())
    }

    /// Raises the log start offset in memory and publishes it. Only for a tiered log is the offset also stored.
    pub(crate) fn move_log_start(&mut self, offset: Offset) -> Result<(), Error> {
        if offset <= self.ends.log_start {
            return Ok(());
        }
        if self.reader.tiering().is_some() {
            self.store_log_start(offset)?;
        }

        self.ends.log_start = offset;
        self.ends.local_log_start = self.ends.local_log_start.max(offset);
        self.producers.truncate_from_start(offset);
        self.epoch_checkpoint.mark_trimmed(self.reader.epochs().truncate_from_start(offset));
        self.publish();
        Ok(())
    }

    /// Renames a segment's files with `.deleted` and schedules their removal.
    pub(crate) fn schedule_deletion(&mut self, segment: &Segment, now: Now) -> Result<(), Error> {
        self.durability.closed.retain(|closed| closed.base() != segment.base());
        // The rename must become durable: after a truncation, a restored segment would follow the new
        // records.
        self.durability.dir_changed = true;
        SEGMENT_FILES.into_iter().try_for_each(|kind| self.schedule_file_deletion(kind, segment, now))
    }

    pub(crate) fn schedule_file_deletion(
        &mut self,
        kind: FileKind,
        segment: &Segment,
        now: Now,
    ) -> Result<(), Error> {
        // The epochs are written first, because recovery could not find them in a deleted segment.
        self.write_due_epochs()?;

        let due = now.mono.plus_ms(self.config.file_delete_delay_ms);
        let path = self.location.path(kind, segment.base());
        let file_name = kind.name(segment.base()) + suffix::DELETED;
        match self.location.disk().rename(&path, &path.with_file_name(&file_name)) {
            Ok(()) => self.deleted.push(PendingDeletion { due, file_name }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).context("rename", &path),
        }
        Ok(())
    }

    /// Unlinks the files of an empty segment immediately; no reader can need them.
    pub(crate) fn remove_segment_files(&self, segment: &Segment) -> Result<(), Error> {
        segment.remove_files("")
    }
}
