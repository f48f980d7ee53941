//! The log owner's side of a compaction: creates the job and swaps in its output. This code renames files, but never
//! fsyncs.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::time::Now;

use super::filter::LastRecord;
use super::job::CleanDone;
use super::output::CleanedSegment;
use super::plan::first_dirty;
use super::{CleanJob, Cleanable};
use crate::error::Error;
use crate::file_names::suffix;
use crate::log::Log;
use crate::producers::ProducerEntry;

impl Log {
    /// Returns a job for the part of `plan` that is fsynced and below the last stable offset, and cancels any
    /// earlier job. Returns `None` if that part is empty.
    pub fn clean_job(&mut self, plan: &Cleanable, now: Now) -> Option<CleanJob> {
        if self.offline || !self.config.cleanup_policy.compact {
            return None;
        }

        let segments = self.segments();
        let active = segments.len() - 1;
        // The swap removes the sources from the unflushed list, which lets the recovery point pass them. So
        // only fsynced segments are cleaned.
        let unsynced = self.durability.closed.iter().map(|segment| segment.base()).min();
        let limit = plan.first_uncleanable.min(unsynced.unwrap_or(plan.first_uncleanable));
        let limit = limit.min(self.ends.last_stable);
        let end = segments[..active].iter().take_while(|segment| segment.base() < limit).count();
        // Exclude a segment that straddles the limit.
        let end = if segments[end].base() > limit { end.saturating_sub(1) } else { end };

        // The log may have been truncated since the plan was made.
        let first_dirty = first_dirty(self.first_dirty, self.ends);
        let plan = Cleanable { first_dirty, first_uncleanable: segments[end].base(), ..*plan };
        if plan.first_uncleanable <= plan.first_dirty {
            return None;
        }

        // The caller checkpoints the first dirty offset before the first swap, so that recovery does not mistake
        // offset gaps for data loss.
        self.first_dirty = Some(first_dirty);
        self.reader.view().first_dirty = self.first_dirty;

        // The cleaner keeps at least the header of each active producer's last batch, which preserves that producer's
        // sequence number.
        let last_records: HashMap<_, _> =
            self.producers.entries().map(|(id, entry)| (id, last_record(entry))).collect();
        Some(CleanJob {
            location: self.location.clone(),
            config: self.config.clone(),
            segments,
            end,
            plan,
            last_records,
            cancel_token: self.cleaning.begin(),
            now: now.wall,
            retains_expired: false,
        })
    }

    /// Replaces the source segments with the cleaned segment. Returns false, and deletes the cleaned segment, if the
    /// job was cancelled or a source is no longer in the log.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn swap(&mut self, cleaned: CleanedSegment, now: Now) -> Result<bool, Error> {
        self.check_online()?;
        let Some(sources) = self.sources_of(&cleaned) else { return Ok(false) };
        let mut replaced = self.segments().to_vec();
        replaced.splice(sources, [cleaned.segment.clone()]);
        self.try_swap(cleaned, replaced, now).map_err(|error| self.fail(error))?;
        Ok(true)
    }

    /// Returns whether [`Log::swap`] would use the segment, instead of deleting it.
    pub fn can_swap(&self, cleaned: &CleanedSegment) -> bool {
        !self.offline && self.sources_of(cleaned).is_some()
    }

    /// Returns the indexes of the segments that `cleaned` replaces. Returns `None` if those segments have changed or
    /// the job was cancelled.
    fn sources_of(&self, cleaned: &CleanedSegment) -> Option<Range<usize>> {
        if cleaned.cancel_token.is_cancelled() || !self.cleaning.is_current(&cleaned.cancel_token) {
            return None;
        }
        let segments = self.segments();
        let first = segments.iter().position(|segment| Arc::ptr_eq(segment, &cleaned.sources[0]))?;
        let end = first + cleaned.sources.len();
        let are_same = end < segments.len()
            && segments[first..end]
                .iter()
                .zip(&cleaned.sources)
                .all(|(current, source)| Arc::ptr_eq(current, source));
        are_same.then_some(first..end)
    }

    /// Advances the first dirty offset after a job's last swap. Returns false if the job was cancelled.
    pub fn cleaned(&mut self, done: CleanDone) -> bool {
        if !self.cleaning.is_current(&done.cancel_token) {
            return false;
        }
        self.first_dirty = Some(done.up_to);
        self.reader.view().first_dirty = self.first_dirty;
        true
    }

    /// Renames the cleaned segment into place, and publishes `replaced` as the log's new segment list.
    fn try_swap(
        &mut self,
        mut cleaned: CleanedSegment,
        replaced: Vec<Arc<crate::segment::Segment>>,
        now: Now,
    ) -> Result<(), Error> {
        assert_eq!(cleaned.base(), cleaned.sources[0].base(), "compaction must preserve the base offset");
        let is_unflushed = |source| self.durability.closed.iter().any(|closed| Arc::ptr_eq(closed, source));
        debug_assert!(!cleaned.sources.iter().any(is_unflushed), "only fsynced segments may be compacted");

        // Readers that still use the sources need open files. That is essential only for the first source, whose
        // name is reused. A reader that finds another source's file missing retries.
        for (index, source) in cleaned.sources.iter().enumerate() {
            if index == 0 || !self.location.is_short_of_descriptors() {
                source.hold_open()?;
            }
        }

        // The new files get the suffix `.swap`, and lose it once the sources are gone. After a crash in between,
        // loading the log completes the swap. `is_swapped` is set first, so that dropping `cleaned` after an error
        // does not delete the files.
        cleaned.is_swapped = true;
        cleaned.segment.rename_files(suffix::CLEANED, suffix::SWAP)?;
        // The sources are deleted oldest first, so that those left by a crash all follow the `.swap` segment's base
        // offset.
        for source in &cleaned.sources {
            self.schedule_deletion(source, now)?;
        }
        cleaned.segment.rename_files(suffix::SWAP, "")?;

        cleaned.unswapped.fetch_sub(1, Ordering::Release);
        cleaned.segment.release();
        self.durability.dir_changed = true;
        self.reader.view().segments = replaced.into();

        // The producer snapshots at the base offsets of merged segments are obsolete, except for the newest snapshot.
        let merged: Vec<_> = cleaned.sources[1..].iter().map(|source| source.base()).collect();
        let newest = self.snapshots.last().copied();
        self.remove_snapshots(|snapshot| merged.contains(&snapshot) && Some(snapshot) != newest)
    }
}

fn last_record(entry: &ProducerEntry) -> LastRecord {
    match entry.last_batch() {
        Some(batch) => LastRecord::Data(batch.last_offset),
        None => LastRecord::Marker(entry.epoch()),
    }
}
