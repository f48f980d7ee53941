//! Log truncation, as when a follower diverges from its leader.

use base::ids::Offset;
use base::time::Now;

use crate::error::{Error, IoContext};
use crate::future_replica::first_offset;
use crate::leader_epochs;
use crate::log::{ActiveSegment, Log};
use crate::producers::ProducerStateManager;
use crate::recover::{load_producers, resume};
use crate::scan::Step;
use crate::segment::Segment;
use std::sync::Arc;

impl Log {
    /// Truncates the log to `offset`, or to the base offset of the batch that contains `offset`. Staged batches are
    /// written first. At or above the log end offset, only leader epochs without records are removed.
    ///
    /// The caller must write the checkpoints before the next append, because a stale recovery point would mark the new
    /// records below it as fsynced.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn truncate_to(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        self.check_online()?;
        self.write_staged(now)?;

        if offset >= self.ends.log_end {
            // Remove an epoch that this replica began as leader but never appended to.
            let end = self.ends.log_end;
            return self
                .change_epochs(|epochs| epochs.truncate_from_end(end))
                .map_err(|error| self.fail(error));
        }
        if offset < self.segments()[0].base() {
            return self.truncate_all(offset, now);
        }
        self.try_truncate_to(offset, now).map_err(|error| self.fail(error))
    }

    /// Deletes all records and restarts the log at `offset`.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        self.check_online()?;
        self.write_staged(now)?;
        self.try_start_at(offset, now).map_err(|error| self.fail(error))
    }

    /// Moves an empty log back to the base offset of the first of `batches`. After DeleteRecords, the
    /// leader's log start offset may be in the middle of that batch. Returns whether the log moved; then the
    /// caller writes the checkpoints, as after [`Log::truncate_to`].
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn begin_with(&mut self, batches: &[u8], now: Now) -> Result<bool, Error> {
        let first = first_offset(batches).filter(|first| *first < self.next_offset);
        match first {
            Some(first) if self.size_bytes() == 0 && self.ends.log_start == self.ends.log_end => {
                self.truncate_fully_and_start_at(first, now).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Deletes the records below `offset` again, after [`Log::begin_with`] and the append of its batches. Unlike
    /// [`Log::advance_log_start`], this hides the records from readers first, without waiting for the fsync.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn restore_log_start(&mut self, offset: Offset) -> Result<(), Error> {
        assert!(offset <= self.ends.high_watermark, "only committed records are deleted");
        if offset <= self.ends.log_start {
            return Ok(());
        }
        self.move_log_start(offset)?;
        self.record_deletion(offset)
    }

    /// Removes the records from `offset` on, which must not lie below the first segment. The log ends earlier if
    /// `offset` is inside a batch.
    fn try_truncate_to(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        // Journal entries stay valid only while their segment merely grows, so they are withdrawn first.
        self.withdraw_from_journal()?;

        let mut segments = self.segments().to_vec();
        let kept = segments.partition_point(|segment| segment.base() <= offset);
        let removed = segments.split_off(kept);
        let last = segments.last().expect("the first segment begins at or before the offset").clone();
        let (position, end) = last.truncation_point(offset)?;

        // The recorded deletion must not lie above `end`, because the log gets new records from there.
        self.limit_deletion(end)?;

        // Hide the records from readers before removing them.
        self.truncate_offsets(end);
        self.durability.on_truncate(end);
        last.set_size(position);
        self.active = ActiveSegment::new(last.clone(), now.wall);
        self.publish_segments(segments);

        // The later segments are deleted newest first, so that a crash leaves no gap.
        for segment in removed.iter().rev() {
            self.schedule_deletion(segment, now)?;
        }
        if !removed.is_empty() {
            // The truncation below is durable at once, so the deletions must be durable before it. Otherwise a crash
            // could restore the later segments behind the truncated segment.
            self.sync_dir()?;
        }

        // `resume` reads the append state from the shortened segment. The directory is fsynced again, so that a crash
        // cannot restore a producer snapshot beyond the new log end offset.
        last.truncate(position, end)?;
        self.active = resume(&last, now)?.0;
        self.remove_snapshots(|snapshot| snapshot > end)?;
        self.sync_dir()?;

        // The producer state and the leader epochs are rebuilt for the shorter log. A snapshot may bring back an open
        // transaction whose records are all below the log start offset, which would hold back the last stable offset.
        // Setting the high watermark again passes it to the new producer state.
        self.producers = load_producers(
            &self.location,
            &self.config,
            &self.segments(),
            &self.snapshots,
            self.ends.log_start..end,
            &mut Vec::new(),
            now,
        )?;
        self.producers.remove_deleted_transactions(self.ends.log_start);
        self.change_epochs(|epochs| epochs.truncate_from_end(end))?;
        self.set_high_watermark(self.ends.high_watermark);
        Ok(())
    }

    fn try_start_at(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        self.clear(now)?;
        self.change_epochs(|epochs| {
            epochs.clear();
            true
        })?;
        self.producers = ProducerStateManager::starting_at(offset);
        self.begin_at(offset, offset, offset, now)
    }

    /// Truncates all local records. A tiered log goes back to its log start offset, because restarting at any later
    /// offset would make the log forget its remote records.
    pub(crate) fn truncate_all(&mut self, offset: Offset, now: Now) -> Result<(), Error> {
        let is_tiered = self.reader.tiering().is_some();
        self.truncate_fully_and_start_at(
            if is_tiered { offset.min(self.ends.log_start) } else { offset },
            now,
        )
    }

    /// Removes all segments and snapshots. The caller must then call [`Log::begin_at`].
    pub(crate) fn clear(&mut self, now: Now) -> Result<(), Error> {
        self.withdraw_from_journal()?;
        for segment in self.segments().iter().rev() {
            self.schedule_deletion(segment, now)?;
        }
        self.durability.on_truncate(Offset(i64::MIN));
        self.remove_snapshots(|_| true)
    }

    /// Restarts a cleared log with one empty segment at `offset`. `log_start` is below `offset` only for a tiered log.
    pub(crate) fn begin_at(
        &mut self,
        log_start: Offset,
        offset: Offset,
        high_watermark: Offset,
        now: Now,
    ) -> Result<(), Error> {
        self.limit_deletion(log_start)?;
        let segment = Arc::new(Segment::create(self.location.clone(), offset)?);
        self.durability.dir_changed = true;
        self.active = ActiveSegment::new(segment.clone(), now.wall);

        self.truncate_offsets(offset);
        self.ends.log_start = log_start;
        self.ends.local_log_start = offset;
        self.ends.durable_end = offset;
        self.ends.high_watermark = high_watermark;
        self.recovery_point = offset;

        self.publish_segments(vec![segment]);
        self.sync_dir()
    }

    /// Fsyncs the partition directory, so that a crash cannot restore removed files after the new log end
    /// offset.
    pub(crate) fn sync_dir(&self) -> Result<(), Error> {
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).context("sync", &dir)
    }

    /// Caps all in-memory offsets at `end`, and cancels the compaction in progress.
    fn truncate_offsets(&mut self, end: Offset) {
        self.cleaning.cancel();
        self.first_dirty = self.first_dirty.map(|first| first.min(end));
        self.next_offset = end;
        self.recovery_point = self.recovery_point.min(end);
        self.ends.log_end = end;
        self.ends.durable_end = self.ends.durable_end.min(end);
        self.ends.high_watermark = self.ends.high_watermark.min(end);
        self.ends.log_start = self.ends.log_start.min(end);
        self.ends.local_log_start = self.ends.local_log_start.min(end);
    }

    /// Applies `update`, which returns whether it changed the leader epoch cache, and persists the cache at once.
    pub(crate) fn change_epochs(
        &mut self,
        update: impl FnOnce(&mut leader_epochs::LeaderEpochCache) -> bool,
    ) -> Result<(), Error> {
        let changed = update(&mut self.reader.epochs());
        self.epoch_checkpoint.mark_changed(changed);
        self.latest_epoch = self.reader.epochs().latest();
        self.write_epochs()
    }
}

impl Segment {
    /// Returns the position and offset at which the segment ends when it is truncated to `offset`. This works even if
    /// the batch at `offset` is corrupt.
    pub(crate) fn truncation_point(&self, offset: Offset) -> Result<(u64, Offset), Error> {
        let mut scan = self.scan_near(offset.plus(-1), self.size())?;
        let mut position = 0;
        let mut next = self.base();
        while next < offset {
            match scan.next_header().map_err(|source| self.read_failed(source))? {
                Step::Batch(batch) if batch.last_offset >= offset => {
                    return Ok((batch.position, offset.min(batch.base_offset)));
                }
                Step::Batch(batch) => {
                    position = batch.end();
                    next = batch.next_offset();
                }
                Step::Bad(bad) => return Ok((bad.position, next)),
                Step::End => break,
            }
        }
        Ok((position, offset))
    }
}
