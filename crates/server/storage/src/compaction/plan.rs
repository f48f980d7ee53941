//! Compaction planning: a log's cleanable range, the log to clean next, and the grouping of segments.
//!
//! ```text
//! log start           first dirty              first uncleanable          active
//!    |[clean][clean][clean]|[dirty][dirty][dirty]|[in min lag, or ≥ LSO   ]|[…
//!                          dirty ratio = dirty ÷ (clean + dirty)
//! ```

use std::ops::Range;
use std::sync::Arc;

use base::ids::Offset;
use base::time::WallTime;

use crate::error::Error;
use crate::read::LogReader;
use crate::segment::Segment;
use crate::view::Ends;

/// The range of a log that can be compacted now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cleanable {
    /// The first offset that has not been compacted.
    pub first_dirty: Offset,
    /// The base offset of the first segment that must not be compacted yet.
    pub first_uncleanable: Offset,
    /// Bytes of segments that begin below `first_dirty`.
    pub clean_bytes: u64,
    /// Bytes of the segments from the one that holds `first_dirty` up to `first_uncleanable`.
    pub cleanable_bytes: u64,
    /// By how much the oldest dirty record has exceeded `max.compaction.lag.ms`.
    pub delay_ms: i64,
    /// `min.cleanable.dirty.ratio`.
    pub min_ratio: f64,
    /// Whether the log has no entry in the cleaner checkpoint yet.
    pub is_first: bool,
}

impl Cleanable {
    /// Returns the dirty fraction of the bytes below the first uncleanable offset.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.cleanable_bytes {
            0 => 0.0,
            total => self.cleanable_bytes as f64 / total as f64,
        }
    }

    /// Returns whether the log exceeds its dirty ratio or `max.compaction.lag.ms`.
    pub fn is_due(&self) -> bool {
        (self.delay_ms > 0 && self.cleanable_bytes > 0) || self.dirty_ratio() > self.min_ratio
    }
}

/// Returns the log with the highest dirty ratio among those that are due.
pub fn dirtiest<L>(logs: impl IntoIterator<Item = (L, Cleanable)>) -> Option<(L, Cleanable)> {
    let due = logs.into_iter().filter(|(_, cleanable)| cleanable.is_due());
    due.max_by(|(_, left), (_, right)| left.dirty_ratio().total_cmp(&right.dirty_ratio()))
}

impl LogReader {
    /// Returns the log's cleanable range; `None` if `cleanup.policy` does not include `compact`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn cleanable(&self, now: WallTime) -> Result<Option<Cleanable>, Error> {
        match self.try_cleanable(now) {
            // A segment was deleted after the view was copied.
            Err(error) if error.is_gone() => self.try_cleanable(now),
            other => other,
        }
    }

    /// Returns the first dirty offset; `None` if the log was never compacted.
    pub fn first_dirty(&self) -> Option<Offset> {
        self.view().first_dirty
    }

    /// Returns whether `cleanup.policy` includes `compact`.
    pub fn is_compacted(&self) -> bool {
        self.view().config.cleanup_policy.compact
    }

    /// Returns the log's cleanable range with its sizes, or `None` if the log is not compacted.
    fn try_cleanable(&self, now: WallTime) -> Result<Option<Cleanable>, Error> {
        let (segments, ends, config, checkpoint) = {
            let view = self.view();
            if !view.config.cleanup_policy.compact {
                return Ok(None);
            }
            (view.segments.clone(), view.ends, view.config.clone(), view.first_dirty)
        };

        let first_dirty = first_dirty(checkpoint, ends);
        let (_, closed) = segments.split_last().expect("a log has an active segment");
        let dirty = &closed[segment_of(&segments, first_dirty).min(closed.len())..];

        // Compaction stops at the active segment, at the last stable offset, and at the first segment that is younger
        // than `min.compaction.lag.ms`.
        let active_base = segments[closed.len()].base();
        let mut limit = ends.last_stable.min(active_base);
        if config.min_compaction_lag_ms > 0
            && let Some(young) =
                first_segment_after(dirty, now.0.saturating_sub(config.min_compaction_lag_ms))?
        {
            limit = limit.min(young);
        }

        let end = segment_of(&segments, limit.max(first_dirty));
        let begin = segment_of(&segments, first_dirty.min(segments[end].base()));
        let size = |range: &[Arc<Segment>]| range.iter().map(|segment| segment.size()).sum();
        let clean = closed.partition_point(|segment| segment.base() < first_dirty);

        // `delay_ms` is by how much the oldest dirty record has exceeded `max.compaction.lag.ms`.
        let delay_ms = match config.max_compaction_lag_ms {
            i64::MAX => 0,
            lag => delay_ms(dirty, now.0.saturating_sub(lag.max(0)))?,
        };

        Ok(Some(Cleanable {
            first_dirty,
            first_uncleanable: segments[end].base(),
            clean_bytes: size(&segments[..clean]),
            cleanable_bytes: size(&segments[begin..end]),
            delay_ms,
            min_ratio: config.min_cleanable_dirty_ratio,
            is_first: checkpoint.is_none(),
        }))
    }
}

/// Returns the checkpointed first dirty offset. If the checkpoint is missing or out of range, as after a truncation,
/// returns the log start offset.
pub(super) fn first_dirty(checkpoint: Option<Offset>, ends: Ends) -> Offset {
    checkpoint.filter(|at| (ends.log_start..=ends.log_end).contains(at)).unwrap_or(ends.log_start)
}

/// Returns the index of the last segment whose base offset is at most `offset`, or 0.
fn segment_of(segments: &[Arc<Segment>], offset: Offset) -> usize {
    segments.partition_point(|segment| segment.base() <= offset).saturating_sub(1)
}

/// Returns the base offset of the first segment with a timestamp after `time`.
fn first_segment_after(dirty: &[Arc<Segment>], time: i64) -> Result<Option<Offset>, Error> {
    for segment in dirty {
        if segment.largest_timestamp()? > time {
            return Ok(Some(segment.base()));
        }
    }
    Ok(None)
}

/// Returns how many ms the oldest of the segments' first batches lies before `time`, or 0 if none does.
fn delay_ms(dirty: &[Arc<Segment>], time: i64) -> Result<i64, Error> {
    let mut oldest = i64::MAX;
    for segment in dirty {
        if let Some(first) = segment.first_batch()?.filter(|first| first.max_timestamp > 0) {
            oldest = oldest.min(first.max_timestamp);
        }
    }
    Ok(time.saturating_sub(oldest).max(0))
}

/// The sizes of a segment that limit its grouping.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentSizes {
    pub(crate) base: Offset,
    pub(crate) bytes: u64,
    pub(crate) offset_index_bytes: usize,
    pub(crate) time_index_bytes: usize,
}

impl SegmentSizes {
    pub(crate) fn of(segment: &Segment) -> Result<Self, Error> {
        let (offset_index_bytes, time_index_bytes) = segment.indexes_bytes()?;
        Ok(Self { base: segment.base(), bytes: segment.size(), offset_index_bytes, time_index_bytes })
    }
}

/// Groups adjacent segments so that each group fits `segment_bytes`, its indexes fit `index_bytes`, and its
/// relative offsets fit an `i32`. `end` is the offset after the last segment.
pub(crate) fn groups(
    segments: &[SegmentSizes],
    segment_bytes: u64,
    index_bytes: usize,
    end: Offset,
) -> Vec<Range<usize>> {
    let mut groups = Vec::new();
    let mut at = 0;
    while let Some(first) = segments.get(at) {
        let mut bytes = first.bytes;
        let mut offset_index_bytes = first.offset_index_bytes;
        let mut time_index_bytes = first.time_index_bytes;
        let mut next = at + 1;
        while let Some(candidate) = segments.get(next) {
            bytes += candidate.bytes;
            offset_index_bytes += candidate.offset_index_bytes;
            time_index_bytes += candidate.time_index_bytes;

            let last_offset = segments.get(next + 1).map_or(end, |after| after.base).0 - 1;
            let offsets_fit = candidate.bytes == 0 || last_offset - first.base.0 <= i64::from(i32::MAX);
            let indexes_fit = offset_index_bytes <= index_bytes && time_index_bytes <= index_bytes;
            if bytes > segment_bytes || !indexes_fit || !offsets_fit {
                break;
            }
            next += 1;
        }

        groups.push(at..next);
        at = next;
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_segments_are_grouped_within_the_limits() {
        let check = |segments: &[(i64, u64, usize, usize)], end: i64, expect: &[(usize, usize)]| {
            let measures: Vec<_> = segments
                .iter()
                .map(|&(base, bytes, offset_index_bytes, time_index_bytes)| SegmentSizes {
                    base: Offset(base),
                    bytes,
                    offset_index_bytes,
                    time_index_bytes,
                })
                .collect();
            let found: Vec<_> = groups(&measures, 100, 24, Offset(end))
                .iter()
                .map(|group| (group.start, group.end))
                .collect();
            assert_eq!(found, expect, "{segments:?}");
        };
        let far = i64::from(i32::MAX);
        check(&[], 0, &[]);
        check(&[(0, 500, 0, 0)], 10, &[(0, 1)]);
        check(&[(0, 50, 8, 12), (10, 50, 8, 12), (20, 1, 8, 0)], 30, &[(0, 2), (2, 3)]);
        check(&[(0, 60, 0, 0), (10, 60, 0, 0), (20, 40, 0, 0)], 30, &[(0, 1), (1, 3)]);
        check(&[(0, 1, 16, 0), (10, 1, 16, 0)], 30, &[(0, 1), (1, 2)]);
        check(&[(0, 1, 0, 12), (10, 1, 0, 12), (20, 1, 0, 12)], 30, &[(0, 2), (2, 3)]);
        check(&[(0, 1, 0, 0), (10, 1, 0, 0)], far + 1, &[(0, 2)]);
        check(&[(0, 1, 0, 0), (10, 1, 0, 0)], far + 2, &[(0, 1), (1, 2)]);
        // An empty segment does not extend the offset range.
        check(&[(0, 1, 0, 0), (10, 0, 0, 0)], far + 2, &[(0, 2)]);
    }

    #[test]
    fn the_dirtiest_log_that_is_due_comes_first() {
        let log = |clean, dirty, delay_ms| Cleanable {
            first_dirty: Offset(0),
            first_uncleanable: Offset(1),
            clean_bytes: clean,
            cleanable_bytes: dirty,
            delay_ms,
            min_ratio: 0.5,
            is_first: false,
        };
        let check = |logs: &[Cleanable], expect: Option<usize>| {
            let picked = dirtiest(logs.iter().copied().enumerate()).map(|(index, _)| index);
            assert_eq!(picked, expect, "{logs:?}");
        };
        check(&[], None);
        check(&[log(0, 0, 0)], None);
        check(&[log(50, 50, 0)], None);
        check(&[log(50, 51, 0), log(10, 30, 0), log(20, 30, 0)], Some(1));
        check(&[log(99, 1, 1)], Some(0));
        check(&[log(99, 0, 1)], None);
        check(&[log(99, 1, 1), log(1, 2, 0)], Some(1));
    }
}
