//! Retention of a tiered log, which needs the list of remote segments but no access to the store.
//!
//! Total retention advances the log start offset, on the leader; the objects below that offset are deleted afterwards.
//! Local retention deletes uploaded segments from the disk, on every replica.

use base::ids::Offset;
use base::time::Now;

use super::lineage::RemoteLog;
use super::tiered_log::{LocalSegment, Tiering};
use crate::error::Error;
use crate::file_names::FileKind;
use crate::log::Log;
use crate::read::LogReader;

const NO_LIMIT: Offset = Offset(i64::MAX);

/// The actions that retention requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RetentionPlan {
    log_start: Offset,
    /// Local segments that end at or below this are deleted.
    local_start: Offset,
    /// Whether the active segment is due for upload, which requires that it is closed first.
    must_roll: bool,
}

/// A run of records that retention keeps or deletes together.
struct RetentionRun {
    end: Offset,
    size: u64,
    max_timestamp: i64,
}

impl From<&LocalSegment> for RetentionRun {
    fn from(segment: &LocalSegment) -> Self {
        Self { end: segment.end, size: segment.size, max_timestamp: segment.max_timestamp }
    }
}

/// Returns the end offset of the oldest runs that breach the time or size limit, considering only runs that end at or
/// below `limit`. Returns zero if no run has expired.
fn expired_end(
    runs: &[RetentionRun],
    (max_age_ms, max_bytes): (i64, i64),
    limit: Offset,
    now: Now,
) -> Offset {
    let mut bytes_after: u64 = runs.iter().map(|run| run.size).sum();
    let mut end = Offset::ZERO;
    for run in runs {
        bytes_after -= run.size;
        let is_old = max_age_ms >= 0 && now.wall.0.saturating_sub(run.max_timestamp) > max_age_ms;
        let is_beyond_size = u64::try_from(max_bytes).is_ok_and(|max_bytes| bytes_after >= max_bytes);
        if run.end > limit || !(is_old || is_beyond_size) {
            break;
        }
        end = run.end;
    }
    end
}

impl LogReader {
    /// Returns the offset below which local retention would delete the uploaded segments.
    ///
    /// # Errors
    /// An I/O operation failed, or the log was truncated meanwhile.
    pub fn local_retention_end(&self, remote: &RemoteLog, now: Now) -> Result<Offset, Error> {
        Ok(self.plan_retention(remote, false, NO_LIMIT, now)?.map_or(Offset::ZERO, |plan| plan.local_start))
    }

    /// Whether [`Log::apply_tiered_retention_below`] has anything to do.
    ///
    /// # Errors
    /// An I/O operation failed, or the log was truncated meanwhile.
    pub fn is_tiered_retention_due_below(
        &self,
        remote: &RemoteLog,
        leads: bool,
        confirmed_end: Offset,
        now: Now,
    ) -> Result<bool, Error> {
        let Some(plan) = self.plan_retention(remote, leads, confirmed_end, now)? else { return Ok(false) };

        let view = self.view();
        let first_end = view
            .segments
            .get(1)
            .map(|next| next.base())
            .or((view.active_size > 0).then_some(view.ends.log_end));
        Ok(plan.must_roll
            || plan.log_start > view.ends.log_start
            || first_end.is_some_and(|end| end <= plan.local_start))
    }

    /// Decides what retention has to do. Total retention applies only if this replica `leads`. Local retention keeps
    /// the records from `confirmed_end` on. Returns `None` if the log is not tiered or is being restored.
    fn plan_retention(
        &self,
        remote: &RemoteLog,
        leads: bool,
        confirmed_end: Offset,
        now: Now,
    ) -> Result<Option<RetentionPlan>, Error> {
        let Some(tiering) = self.tiering().filter(|tiering| !tiering.is_restoring) else { return Ok(None) };
        let history = self.history();
        let local = self.local_segments()?;
        let (ends, config) = {
            let view = self.view();
            (view.ends, view.config.clone())
        };

        // `uploaded_end` is the first local offset that the store does not have, capped at the high watermark.
        let uploaded_end = remote.covered_end(&history, ends.local_log_start).min(ends.high_watermark);

        // Total retention counts each record once: by its remote segment if it is uploaded, and otherwise by its local
        // segment.
        let mut log_start = ends.log_start;
        if leads && config.cleanup_policy.delete {
            let uploaded = remote.spans(&history, log_start).take_while(|span| span.start < uploaded_end);
            let mut runs: Vec<RetentionRun> = uploaded
                .map(|span| RetentionRun {
                    end: span.end,
                    size: span.size(),
                    max_timestamp: span.segment.max_timestamp,
                })
                .collect();
            runs.extend(local.iter().filter(|segment| segment.end > uploaded_end).map(|segment| {
                let size =
                    self.bytes_between(segment.start.max(uploaded_end), segment.end.min(ends.high_watermark));
                RetentionRun { size, ..segment.into() }
            }));
            log_start = log_start.max(expired_end(
                &runs,
                (config.retention_ms, config.retention_bytes),
                ends.high_watermark,
                now,
            ));
        }

        // For local retention, a timestamp in the future must not keep a segment on the disk.
        let run = |segment: &LocalSegment| RetentionRun {
            max_timestamp: segment.max_timestamp.min(segment.modified.0),
            ..segment.into()
        };
        let runs: Vec<RetentionRun> = local.iter().map(run).collect();
        let limits = (tiering.local_retention_ms, tiering.local_retention_bytes);
        let local_start = expired_end(&runs, limits, uploaded_end.min(confirmed_end), now).max(log_start);

        // The leader rolls the active segment once it has exceeded local retention or `segment.ms`, because only a
        // closed segment can be uploaded.
        let active = local.last().filter(|last| last.is_active && leads && !tiering.is_copy_disabled);
        let must_roll = match active {
            Some(active) => {
                expired_end(&runs, limits, ends.log_end, now) == active.end
                    || self.active_age_ms(active, now)? > config.segment_ms
            }
            None => false,
        };
        Ok(Some(RetentionPlan { log_start, local_start, must_roll }))
    }

    /// Returns the age of the active segment by the timestamp of its first batch.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn active_age_ms(&self, active: &LocalSegment, now: Now) -> Result<i64, Error> {
        let segment = self.view().segments.last().expect("a log has a segment").clone();
        let first = segment.first_batch()?.map(|batch| batch.max_timestamp).filter(|first| *first >= 0);
        Ok(now.wall.0.saturating_sub(first.map_or(active.modified.0, |first| first.min(active.modified.0))))
    }

    /// Returns the closed segments below the last stable offset that are not uploaded, oldest first. Each segment
    /// comes with whether its upload is due.
    ///
    /// # Errors
    /// An I/O operation failed, or the log was truncated meanwhile.
    pub fn pending_uploads(
        &self,
        remote: &RemoteLog,
        tiering: &Tiering,
        now: Now,
    ) -> Result<Vec<(LocalSegment, bool)>, Error> {
        let local = self.local_segments()?;
        let ends = self.ends();
        let history = self.history();
        let is_uploaded = |segment: &LocalSegment| {
            remote.covered_end(&history, segment.start.max(ends.local_log_start)) >= segment.end
        };
        // Knowing this offset saves a search for each segment before the first hole.
        let uploaded_end = remote.covered_end(&history, ends.local_log_start);

        let mut newer_bytes: u64 = local.iter().map(|segment| segment.size).sum();
        let mut pending = Vec::new();
        for segment in local {
            newer_bytes -= segment.size;
            let is_pending = !segment.is_active
                && segment.end > uploaded_end
                && segment.end <= ends.last_stable
                && !is_uploaded(&segment);
            if !is_pending {
                continue;
            }

            // An upload is due once the segment is `remote.copy.lag.ms` old, or `remote.copy.lag.bytes` of newer
            // segments follow it. A negative lag never makes it due.
            let age_ms = now.wall.0.saturating_sub(segment.max_timestamp.min(segment.modified.0)).max(0);
            let is_due = (0..=age_ms).contains(&tiering.copy_lag_ms)
                || u64::try_from(tiering.copy_lag_bytes).is_ok_and(|lag| newer_bytes >= lag);
            pending.push((segment, is_due));
        }
        Ok(pending)
    }
}

impl Log {
    /// Applies total retention if this replica `leads`, and local retention.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn apply_tiered_retention(&mut self, remote: &RemoteLog, leads: bool, now: Now) -> Result<(), Error> {
        self.apply_tiered_retention_below(remote, leads, NO_LIMIT, now)
    }

    /// Like [`Log::apply_tiered_retention`], but local retention keeps the records from `confirmed_end` on.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn apply_tiered_retention_below(
        &mut self,
        remote: &RemoteLog,
        leads: bool,
        confirmed_end: Offset,
        now: Now,
    ) -> Result<(), Error> {
        self.check_online()?;
        self.write_staged(now)?;
        let Some(plan) = self.reader.plan_retention(remote, leads, confirmed_end, now)? else {
            return Ok(());
        };

        self.move_log_start(plan.log_start)?;
        if plan.must_roll || plan.local_start >= self.ends.log_end {
            self.roll(now)?;
        }

        let count = self.segments().iter().skip(1).take_while(|next| next.base() <= plan.local_start).count();
        self.delete_local_segments(count, now).map_err(|error| self.fail(error))
    }

    /// Deletes the oldest `count` local segments of a tiered log, without moving the log start offset.
    pub(crate) fn delete_local_segments(&mut self, count: usize, now: Now) -> Result<(), Error> {
        let segments = self.segments();
        let (deleted @ [_, ..], kept @ [first, ..]) = segments.split_at(count) else { return Ok(()) };
        debug_assert!(
            first.base() <= self.ends.high_watermark,
            "retention must not delete uncommitted records"
        );

        // What the deleted segments would have told recovery must be durable first.
        self.store_log_start(self.ends.log_start)?;
        self.persist_snapshot(first.base(), now)?;
        self.ends.local_log_start = self.ends.local_log_start.max(first.base());
        self.publish_segments(kept.to_vec());

        for segment in deleted {
            // Each `.log` file is durably renamed before its indexes and before the next segment. A power loss can
            // then bring back neither a segment before a gap, nor a segment without its transaction index.
            self.schedule_file_deletion(FileKind::Log, segment, now)?;
            self.sync_dir()?;
            self.schedule_deletion(segment, now)?;
        }
        self.remove_snapshots_before(first.base())
    }
}
