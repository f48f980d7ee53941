//! Segment recovery: a full scan, a tail repair after a process crash, and reopening an intact active
//! segment.

use std::sync::Arc;

use base::ids::Offset;
use base::time::Now;

use super::producers::apply;
use crate::config::LogConfig;
use crate::error::Error;
use crate::leader_epochs::LeaderEpochCache;
use crate::log::ActiveSegment;
use crate::producers::ProducerStateManager;
use crate::scan::{BatchInfo, Step};
use crate::segment::Segment;

/// The result of recovering a segment.
pub(super) struct RecoveredSegment {
    /// The length of the valid prefix.
    pub(super) valid_bytes: u64,
    /// The offset after the last valid record.
    pub(super) end: Offset,
    pub(super) epochs_changed: bool,
    /// The base offset of the last accepted batch, if that batch follows a gap and the next batch overlaps it. This
    /// pattern shows that the accepted batch's base offset, which its CRC does not cover, is corrupt.
    pub(super) corrupt_offset: Option<Offset>,
}

/// Verifies a segment's batches up to the first invalid batch, and rebuilds the segment's indexes. Batches must end
/// below `limit`, the next segment's base offset.
pub(super) fn recover_segment(
    config: &LogConfig,
    segment: &Arc<Segment>,
    limit: Option<Offset>,
    producers: &mut ProducerStateManager,
    epochs: &mut LeaderEpochCache,
    now: Now,
) -> Result<RecoveredSegment, Error> {
    segment.reset_indexes()?;
    let size = segment.size();
    if size == 0 {
        segment.flush_indexes()?;
        return Ok(RecoveredSegment {
            valid_bytes: 0,
            end: segment.base(),
            epochs_changed: false,
            corrupt_offset: None,
        });
    }

    let mut active = ActiveSegment::new(segment.clone(), now.wall);
    let mut scan = segment.scan(0, size)?;
    let mut next = segment.base();
    let mut epochs_changed = false;
    // The epoch cache as it was before the previous batch, if that batch started an epoch.
    let mut before_last_epoch = None;
    let mut valid_bytes = 0;
    let mut aborted = Vec::new();
    // The previous batch's base offset, if that batch follows an offset gap.
    let mut after_gap = None;
    let mut corrupt_offset = None;
    loop {
        let checked = match scan.next_verified() {
            Ok(Step::End) => break,
            Ok(Step::Batch((at, bytes))) => match check_offsets(&at, next, segment.base(), limit) {
                Some(reason) => {
                    // If this batch overlaps a previous batch that followed a gap, then the previous batch's base
                    // offset, which the CRC does not cover, was corrupt.
                    corrupt_offset = after_gap.filter(|_| at.base_offset < next);
                    Err(reason)
                }
                None => apply(producers, bytes).map(|completed| (at, completed)),
            },
            Ok(Step::Bad(bad)) => Err(bad.reason),
            Err(error) => return Err(segment.read_failed(error)),
        };
        let (at, completed) = match checked {
            Ok(valid) => valid,
            Err(reason) => {
                tracing::warn!(
                    segment = %segment.path().display(), position = valid_bytes, bytes = size - valid_bytes, reason,
                    "truncating the segment at an invalid batch"
                );
                break;
            }
        };

        aborted.extend(completed.and_then(|completed| completed.aborted()));
        active.track_batch(
            at.max_timestamp,
            at.last_offset,
            at.position,
            at.size as u64,
            config.index_interval_bytes,
        )?;

        // The CRC does not cover the leader epoch. Epochs never decrease, so a lower epoch shows that the
        // previous batch's epoch was corrupt, and that epoch is taken back.
        let latest_epoch = epochs.latest().map_or(0, |latest| latest.0);
        if (0..latest_epoch).contains(&at.leader_epoch.0)
            && let Some(before) = before_last_epoch.take()
        {
            *epochs = before;
        }
        if epochs.latest().is_none_or(|latest| at.leader_epoch > latest) {
            before_last_epoch = Some(epochs.clone());
            epochs_changed |= epochs.assign(at.leader_epoch, at.base_offset);
        } else {
            before_last_epoch = None;
        }

        after_gap = (at.base_offset > next).then_some(at.base_offset);
        next = at.next_offset();
        valid_bytes = at.end();
    }

    // The last entry of the time index must have the segment's largest timestamp, which the sparse entries so far may
    // lack.
    let (timestamp, offset) = active.max_timestamp;
    segment.index_time(timestamp, offset)?;
    segment.flush_indexes()?;
    segment.append_aborted(&aborted)?;
    Ok(RecoveredSegment { valid_bytes, end: next, epochs_changed, corrupt_offset })
}

/// Returns an error message if a batch's offsets are out of order or outside its segment's range.
fn check_offsets(at: &BatchInfo, next: Offset, base: Offset, limit: Option<Offset>) -> Option<String> {
    // A wrapper of magic 0 or 1 has only its last offset, which serves as the base offset here.
    if at.base_offset < next {
        return Some(format!("batch at offset {} after offset {}", at.base_offset, next.0 - 1));
    }
    if at.last_offset.0 - base.0 > i64::from(i32::MAX) {
        return Some(format!("batch at offset {} is too far from the segment's first", at.base_offset));
    }
    let limit = limit.filter(|limit| at.last_offset >= *limit)?;
    Some(format!("batch ends at offset {}, the next segment begins at {limit}", at.last_offset))
}

impl ActiveSegment {
    /// Returns the append state with the largest timestamp from the time index.
    fn from_time_index(segment: &Arc<Segment>, now: Now) -> Result<Self, Error> {
        let mut active = Self::new(segment.clone(), now.wall);
        if let Some(entry) = segment.last_time()? {
            active.max_timestamp = (entry.timestamp, entry.offset);
        }
        Ok(active)
    }

    /// Accounts for a batch without adding index entries.
    fn track_unindexed(&mut self, at: &BatchInfo) {
        if at.max_timestamp > self.max_timestamp.0 {
            self.max_timestamp = (at.max_timestamp, at.last_offset);
        }
        self.bytes_since_index_entry += at.size as u64;
    }
}

/// Returns the append state and the end offset of an intact segment.
pub(crate) fn resume(segment: &Arc<Segment>, now: Now) -> Result<(ActiveSegment, Offset), Error> {
    if segment.size() == 0 {
        return Ok((ActiveSegment::new(segment.clone(), now.wall), segment.base()));
    }

    let mut active = match segment.last_indexed()? {
        Some(_) => ActiveSegment {
            index_bytes: segment.index_bytes()?,
            ..ActiveSegment::from_time_index(segment, now)?
        },
        // The scan below covers every batch, so the time index is not needed. Most logs of a large broker are too
        // small to have an index entry.
        None => ActiveSegment::new(segment.clone(), now.wall),
    };

    let mut end = segment.base();
    let mut scan = segment.scan_tail(segment.size())?;
    while let Some(batch) = segment.step(scan.next_header())? {
        if batch.position == 0 {
            active.first_timestamp = Some(batch.max_timestamp);
        }
        active.track_unindexed(&batch);
        end = batch.next_offset();
    }

    // The segment's age counts from its first batch, which the scan of the tail has missed if it began at an index
    // entry.
    if active.first_timestamp.is_none() {
        active.first_timestamp = segment.first_batch()?.map(|first| first.max_timestamp);
    }
    Ok((active, end))
}

/// Repairs the active segment after a process crash: rebuilds the index entries that were only in memory, and
/// truncates a partially written batch. Returns false on damage that an interrupted write cannot explain, in which
/// case the segment needs full recovery.
pub(super) fn recover_tail(config: &LogConfig, segment: &Arc<Segment>, now: Now) -> Result<bool, Error> {
    let size = segment.size();
    if size == 0 {
        segment.truncate_unread_indexes()?;
        return Ok(true);
    }

    // Scan the headers from the last index entry on, and index the batches that follow that entry.
    let mut active = ActiveSegment::from_time_index(segment, now)?;
    let indexed = segment.last_indexed()?;
    let mut scan = segment.scan(indexed.map_or(0, |entry| u64::from(entry.position)).min(size), size)?;
    let mut last: Option<BatchInfo> = None;
    loop {
        let at = match scan.next_header().map_err(|source| segment.read_failed(source))? {
            Step::Batch(at) => at,
            Step::Bad(bad) if bad.is_torn => break,
            Step::Bad(_) => return Ok(false),
            Step::End => break,
        };
        let next = last.map_or(segment.base(), |last| last.next_offset());
        if check_offsets(&at, next, segment.base(), None).is_some() {
            return Ok(false);
        }

        match indexed {
            // An entry written by Kafka may cover several batches of one append.
            Some(entry) if at.last_offset <= entry.offset => active.track_unindexed(&at),

            // The first scanned batch lies beyond the index entry that points at it, so the index is wrong.
            Some(_) if last.is_none() => return Ok(false),
            _ => active.track_batch(
                at.max_timestamp,
                at.last_offset,
                at.position,
                at.size as u64,
                config.index_interval_bytes,
            )?,
        }
        last = Some(at);
    }

    // The last index entry points at no complete batch.
    if indexed.is_some() && last.is_none() {
        return Ok(false);
    }

    // Only the last write can be partial, so only the last complete batch needs its CRC checked.
    let (position, end) = last.map_or((0, segment.base()), |last| (last.end(), last.next_offset()));
    if let Some(last) = last
        && !matches!(segment.step(segment.scan(last.position, last.end())?.next_verified()), Ok(Some(_)))
    {
        return Ok(false);
    }

    if position < size {
        tracing::warn!(
            segment = %segment.path().display(), position, bytes = size - position,
            "truncating a batch that was partially written when the process died"
        );
        segment.truncate(position, end)?;
    }
    Ok(true)
}
