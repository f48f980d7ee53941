//! The state that a log publishes to its readers: offsets, segments and the positions of recent batches.
//!
//! The log's owner updates the view in one short critical section after each write, and a reader copies from the view
//! in one short critical section too. A caught-up consumer finds its position in `recent`, without reading an index or
//! a batch header.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base::ids::Offset;

use crate::batch_cache::CacheKey;
use crate::config::LogConfig;
use crate::remote::Tiering;
use crate::segment::Segment;

/// The number of recent batches whose positions are cached.
const RECENT_MAX: usize = 64;

/// A consistent snapshot of a log's offsets. `last_stable <= high_watermark <= log_end` always holds.
/// `log_start <= high_watermark` holds except directly after tiering is disabled on a replica that is
/// catching up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// The log start offset.
    pub log_start: Offset,
    /// The local log start offset, which is above `log_start` if older segments are only in remote storage.
    pub local_log_start: Offset,
    /// The log end offset: one past the last written record.
    pub log_end: Offset,
    /// The offset below which this replica's records are fsynced.
    pub durable_end: Offset,
    /// The high watermark: records below it are committed and visible to consumers.
    pub high_watermark: Offset,
    /// The last stable offset: every transaction below it is committed or aborted.
    pub last_stable: Offset,
}

/// The published state. The last segment is the active segment, and `active_size` is how many of its bytes may be
/// read.
pub(crate) struct View {
    pub(crate) ends: Ends,
    pub(crate) segments: Arc<[Arc<Segment>]>,
    pub(crate) active_size: u64,
    pub(crate) recent: RecentBatches,
    /// The log's configuration.
    pub(crate) config: Arc<LogConfig>,
    /// See [`crate::log::Log::recovery_point`].
    pub(crate) recovery_point: Offset,
    /// The cleaner's first dirty offset; `None` if the log was never compacted.
    pub(crate) first_dirty: Option<Offset>,
    pub(crate) tiering: Option<Tiering>,
}

/// The positions of the active segment's last batches, oldest first and contiguous up to its end.
#[derive(Default)]
pub(crate) struct RecentBatches(VecDeque<RecentBatch>);

#[derive(Clone, Copy)]
struct RecentBatch {
    base: Offset,
    next: Offset,
    position: u64,
    /// The key of the write that holds this batch's bytes in the [`crate::batch_cache`].
    key: CacheKey,
}

impl RecentBatches {
    pub(crate) fn push(&mut self, base: Offset, next: Offset, position: u64, key: CacheKey) {
        if self.0.len() == RECENT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(RecentBatch { base, next, position, key });
    }

    /// Forgets the batches, and so their cached bytes, because the segment list or written bytes change.
    pub(crate) fn clear(&mut self) {
        self.0 = VecDeque::new();
    }

    /// Returns the start and end positions of the first batch that contains or follows `offset`; `None` on a
    /// cache miss.
    pub(crate) fn find(&self, offset: Offset, active_size: u64) -> Option<(u64, u64)> {
        let at = self.index_of(offset)?;
        Some((self.0[at].position, self.position_of(at + 1, active_size)))
    }

    /// Returns the file range from the batch that contains `from` to the last batch that ends below `up_to`, with the
    /// cache keys from the range's first batch on. Returns `None` if the range is empty or begins before the recent
    /// batches.
    pub(crate) fn range(
        &self,
        from: Offset,
        up_to: Offset,
        active_size: u64,
    ) -> Option<(Range<u64>, impl Iterator<Item = CacheKey>)> {
        let first = self.index_of(from)?;
        let count = self.0.range(first..).take_while(|batch| batch.next <= up_to).count();
        let range = self.0[first].position..self.position_of(first + count, active_size);
        (count > 0).then(|| (range, self.0.range(first..).map(|batch| batch.key)))
    }

    /// Returns the index of the first batch that contains or follows `offset`. The search runs from the end, where
    /// readers usually are.
    fn index_of(&self, offset: Offset) -> Option<usize> {
        let at = self.0.iter().rposition(|batch| batch.base <= offset)?;
        let at = if self.0[at].next <= offset { at + 1 } else { at };
        (at < self.0.len()).then_some(at)
    }

    fn position_of(&self, index: usize, active_size: u64) -> u64 {
        self.0.get(index).map_or(active_size, |batch| batch.position)
    }
}

impl View {
    /// Returns the index of the last segment whose base offset is at most `offset`, or 0.
    pub(crate) fn segment_of(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base() <= offset).saturating_sub(1)
    }

    /// Returns the segment's readable size in bytes.
    pub(crate) fn size_of(&self, index: usize) -> u64 {
        if index + 1 == self.segments.len() { self.active_size } else { self.segments[index].size() }
    }
}
