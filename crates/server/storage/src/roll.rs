//! Rolling the active segment, and indexing its batches.

use std::sync::Arc;

use base::ids::Offset;
use base::time::Now;
use wire::batch::Batch;

use crate::config::LogConfig;
use crate::error::Error;
use crate::file_names::TopicPartition;
use crate::log::{ActiveSegment, Log};
use crate::segment::Segment;

impl ActiveSegment {
    /// Tracks a batch written at `position`, and adds index entries for it if more than `index_interval` bytes were
    /// written since the last entries.
    pub(crate) fn track_batch(
        &mut self,
        timestamp: i64,
        last_offset: Offset,
        position: u64,
        size: u64,
        index_interval: u32,
    ) -> Result<(), Error> {
        if self.first_timestamp.is_none() {
            self.first_timestamp = Some(timestamp);
        }
        if timestamp > self.max_timestamp.0 {
            self.max_timestamp = (timestamp, last_offset);
        }

        if self.bytes_since_index_entry > u64::from(index_interval) {
            let (timestamp, offset) = self.max_timestamp;
            self.segment.index_time(timestamp, offset)?;
            self.segment.index_offset(last_offset, position)?;
            self.bytes_since_index_entry = 0;
            self.index_bytes = self.segment.index_bytes()?;
        }
        self.bytes_since_index_entry += size;
        Ok(())
    }

    /// Returns the segment's age: by record timestamps if its first batch has one, otherwise by the wall
    /// clock.
    fn age_ms(&self, now: Now, timestamp: i64) -> i64 {
        match self.first_timestamp {
            Some(first) if first >= 0 => timestamp.saturating_sub(first),
            _ => now.wall.0.saturating_sub(self.created.0),
        }
    }
}

impl Log {
    /// Rolls a new segment at the log end offset, unless the active segment is empty.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn roll(&mut self, now: Now) -> Result<(), Error> {
        self.write_staged(now)?;
        if self.active.segment.size() == 0 {
            return Ok(());
        }
        self.roll_at(self.next_offset, now)
    }

    /// Returns whether the log must roll before `batch`, which follows `unwritten_bytes` of other batches.
    pub(crate) fn must_roll(&self, now: Now, unwritten_bytes: usize, batch: &Batch<'_>) -> bool {
        let size = batch.size();
        let timestamp = batch.max_timestamp();
        let last_offset = batch.last_offset();
        let used = self.active.segment.size() + unwritten_bytes as u64;
        if used == 0 {
            return last_offset.0 - self.active.segment.base().0 > i64::from(i32::MAX);
        }

        let age_limit = self.config.segment_ms_max().saturating_sub(jitter_ms(
            &self.config,
            &self.topic_partition,
            self.active.segment.base(),
        ));
        let is_full = used + size as u64 > u64::from(self.config.segment_bytes);
        let is_old = self.active.age_ms(now, timestamp) > age_limit;
        // A time index entry, the larger of the two kinds, has 12 bytes.
        let is_index_full = self.active.index_bytes + 12 > self.config.segment_index_bytes as usize;
        is_full
            || is_old
            || is_index_full
            || last_offset.0 - self.active.segment.base().0 > i64::from(i32::MAX)
    }

    /// Rolls a new segment with base offset `base`. No batch may be staged.
    pub(crate) fn roll_at(&mut self, base: Offset, now: Now) -> Result<(), Error> {
        self.check_online()?;
        self.try_roll_at(base, now).map_err(|error| self.fail(error))
    }

    /// Closes the active segment, and starts a new one at offset `base`.
    fn try_roll_at(&mut self, base: Offset, now: Now) -> Result<(), Error> {
        assert!(self.staged.is_empty(), "staged batches must be written before a roll");
        assert!(base >= self.ends.log_end, "a new segment must not overlap the log");

        // Journal entries stay valid only while their segment is active, so they are withdrawn first.
        self.withdraw_from_journal()?;
        // The epochs must be in the checkpoint before the roll. After a crash, Apache Kafka first recovers the
        // segments that have no index file, such as a new segment. Kafka would then mistake that segment's first
        // batch for the start of an epoch that the checkpoint lacks.
        self.write_due_epochs()?;

        self.release_preallocation();
        self.finish_segment_indexes()?;
        self.take_producer_snapshot_at(base)?;
        // The snapshot at the new base offset supersedes the periodic snapshots inside the closed segment.
        let closed_base = self.active.segment.base();
        self.remove_snapshots(|snapshot| snapshot > closed_base && snapshot < base)?;

        let closed = self.active.segment.clone();
        let segment = Arc::new(Segment::create(self.location.clone(), base)?);
        self.durability.dir_changed = true;
        let mut segments = self.segments().to_vec();
        if closed.size() == 0 {
            // An empty segment rolls only if the batch's relative offset would overflow, and is then deleted.
            segments.pop();
            self.remove_segment_files(&closed)?;
        } else {
            self.durability.closed.push(closed);
        }

        segments.push(segment.clone());
        self.active = ActiveSegment::new(segment, now.wall);
        self.publish_segments(segments);
        Ok(())
    }

    /// Appends the largest timestamp to the active segment's time index, and writes both indexes to their
    /// files.
    pub(crate) fn finish_segment_indexes(&mut self) -> Result<(), Error> {
        let (timestamp, offset) = self.active.max_timestamp;
        self.active.segment.index_time(timestamp, offset)?;
        self.durability.dir_changed |= self.active.segment.flush_indexes()?;
        Ok(())
    }
}

/// Returns a jitter below `segment.jitter.ms`, hashed from the partition and base offset, so that logs do not
/// all roll at once.
fn jitter_ms(config: &LogConfig, log: &TopicPartition, base: Offset) -> i64 {
    let limit = config.segment_jitter_ms.min(config.segment_ms);
    if limit <= 0 {
        return 0;
    }

    // The hash is FNV-1a.
    let name = log.topic.bytes().chain(log.partition.0.to_be_bytes()).chain(base.0.to_be_bytes());
    let mixed = name.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    (mixed >> 1) as i64 % limit
}
