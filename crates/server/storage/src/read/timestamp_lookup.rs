//! Offset lookup by timestamp, for ListOffsets.
//!
//! The time index narrows the search to part of a segment. There, batches with a smaller max timestamp are
//! skipped by their headers, and the records of the first remaining batch are scanned.

use std::cell::RefCell;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};
use bytes::Bytes;
use wire::batch::{Batch, TimestampType};
use wire::compress::Decompressors;
use wire::record::{Reading, RecordCursor, RecordHead, RecordsError};

use super::LogReader;
use crate::disk::read_full;
use crate::error::Error;
use crate::scan::BatchInfo;
use crate::segment::Segment;
use crate::view::Ends;

/// The result of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's timestamp in ms.
    pub timestamp: i64,
    /// The record's offset.
    pub offset: Offset,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

thread_local! {
    static DECOMPRESSORS: RefCell<Decompressors> = RefCell::default();
}

/// A segment and its readable size, copied from the view.
pub(crate) struct SegmentSlice {
    pub(crate) segment: Arc<Segment>,
    pub(crate) size: u64,
}

impl LogReader {
    /// Returns the first record whose timestamp is at least `timestamp`. The caller must check the result against the
    /// high watermark.
    ///
    /// # Errors
    /// An I/O operation failed, or a batch is corrupt.
    pub fn offset_for_timestamp(&self, timestamp: i64) -> Result<Option<TimestampOffset>, Error> {
        self.search(|parts, log_start| {
            for slice in parts {
                if let Some(found) = slice.first_from(timestamp, log_start)? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    /// Returns the first record at or above the log start offset with the largest timestamp; `None` if no record there
    /// has a timestamp.
    ///
    /// # Errors
    /// An I/O operation failed, or a batch is corrupt.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampOffset>, Error> {
        self.search(|parts, log_start| {
            let mut largest: Option<(i64, &SegmentSlice)> = None;
            for slice in parts {
                let found = slice.largest_timestamp_from(log_start)?;
                if found >= 0 && largest.is_none_or(|(timestamp, _)| found > timestamp) {
                    largest = Some((found, slice));
                }
            }
            match largest {
                Some((timestamp, slice)) => slice.first_from(timestamp, log_start),
                None => Ok(None),
            }
        })
    }

    /// Returns a consistent snapshot of the segments and the offsets.
    pub(crate) fn parts(&self) -> (Vec<SegmentSlice>, Ends) {
        let view = self.view();
        let slice = |(index, segment): (usize, &Arc<Segment>)| SegmentSlice {
            segment: segment.clone(),
            size: view.size_of(index),
        };
        (view.segments.iter().enumerate().map(slice).collect(), view.ends)
    }

    /// Runs a lookup over a snapshot of the segments and the log start offset.
    fn search<T>(&self, run: impl Fn(&[SegmentSlice], Offset) -> Result<T, Error>) -> Result<T, Error> {
        let mut retried = false;
        loop {
            let (parts, ends) = self.parts();
            match run(&parts, ends.log_start) {
                // A segment was deleted after the view was copied; retry with a fresh view.
                Err(error) if !retried && error.is_gone() => retried = true,
                other => return other,
            }
        }
    }
}

impl SegmentSlice {
    /// Returns the first record at or above `log_start` whose timestamp is at least `timestamp`.
    fn first_from(&self, timestamp: i64, log_start: Offset) -> Result<Option<TimestampOffset>, Error> {
        let Some(start) = self.start_of(timestamp, log_start)? else { return Ok(None) };
        let mut scan = self.segment.scan(start, self.size)?;
        while let Some(batch) = self.segment.step(scan.next_header())? {
            if batch.max_timestamp >= timestamp
                && batch.last_offset >= log_start
                && let Some(found) = first_in_batch(&batch, &self.bytes_of(&batch)?, timestamp, log_start)
                    .map_err(|reason| self.segment.corrupt(batch.position, reason))?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the position at which to start searching; `None` if no batch can match.
    fn start_of(&self, timestamp: i64, log_start: Offset) -> Result<Option<u64>, Error> {
        // All records up to the last entry below `timestamp` are too old.
        let Some(floor) = self.segment.time_floor(timestamp.saturating_sub(1))? else { return Ok(Some(0)) };
        let after = Offset(floor.offset.0.saturating_add(1)).max(log_start);
        Ok(self.segment.find(after, self.size)?.map(|batch| batch.position))
    }

    /// Returns the largest timestamp, or -1.
    pub(crate) fn largest_timestamp(&self) -> Result<i64, Error> {
        let mut largest = self.segment.last_time()?.map_or(-1, |entry| entry.timestamp);
        // The active segment's last batches are not in its time index yet.
        let mut scan = self.segment.scan_tail(self.size)?;
        while let Some(batch) = self.segment.step(scan.next_header())? {
            largest = largest.max(batch.max_timestamp);
        }
        Ok(largest)
    }

    /// Returns the largest timestamp at or above `log_start`, or -1.
    fn largest_timestamp_from(&self, log_start: Offset) -> Result<i64, Error> {
        if self.segment.base() >= log_start {
            return self.largest_timestamp();
        }

        // The segment contains the log start offset, so its time index may reflect deleted records.
        let mut largest = -1;
        let mut scan = self.segment.scan_near(log_start, self.size)?;
        while let Some(batch) = self.segment.step(scan.next_header())? {
            if batch.base_offset >= log_start {
                largest = largest.max(batch.max_timestamp);
            } else if batch.last_offset >= log_start {
                let found = largest_in_batch(&self.bytes_of(&batch)?, log_start);
                largest = largest.max(found.map_err(|reason| self.segment.corrupt(batch.position, reason))?);
            }
        }
        Ok(largest)
    }

    fn bytes_of(&self, at: &BatchInfo) -> Result<Bytes, Error> {
        let mut bytes = vec![0; at.size];
        let filled = read_full(&*self.segment.opened()?, &mut bytes, at.position)
            .map_err(|error| self.segment.read_failed(error))?;
        bytes.truncate(filled);
        Ok(bytes.into())
    }
}

/// Returns a batch's first record at or above `log_start` whose timestamp is at least `timestamp`.
pub(crate) fn first_in_batch(
    at: &BatchInfo,
    bytes: &Bytes,
    timestamp: i64,
    log_start: Offset,
) -> Result<Option<TimestampOffset>, String> {
    let found = |timestamp, offset| TimestampOffset { timestamp, offset, leader_epoch: at.leader_epoch };
    if at.magic < 2 {
        // Messages of magic 0 and 1 are not unwrapped; return the wrapper's offset.
        return Ok(Some(found(at.max_timestamp, at.last_offset)));
    }
    let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;

    // With `LogAppendTime` all records have the same timestamp, so the first record matches. But if compaction
    // removed records, the base offset may no longer be the first record's.
    let has_all_records = i64::from(batch.record_count()) == i64::from(batch.last_offset_delta()) + 1;
    if has_all_records && batch.attributes().timestamp_type() == TimestampType::LogAppendTime {
        return Ok(Some(found(batch.max_timestamp(), batch.base_offset().max(log_start))));
    }

    let fits = |record: &RecordHead| record.timestamp >= timestamp && record.offset >= log_start;
    let record = DECOMPRESSORS.with_borrow_mut(|decompressors| {
        let mut records = RecordCursor::new(&batch, Reading::Lenient, decompressors)?;
        records.find(|record| record.as_ref().map_or(true, fits)).transpose()
    });
    Ok(record.map_err(|error| error.to_string())?.map(|record| found(record.timestamp, record.offset)))
}

/// Returns the largest timestamp of a batch's records at or above `log_start`, or -1.
pub(crate) fn largest_in_batch(bytes: &Bytes, log_start: Offset) -> Result<i64, String> {
    let batch = Batch::parse(bytes).map_err(|error| error.to_string())?;
    let largest = DECOMPRESSORS.with_borrow_mut(|decompressors| -> Result<i64, RecordsError> {
        let mut largest = -1;
        for record in RecordCursor::new(&batch, Reading::Lenient, decompressors)? {
            let record = record?;
            if record.offset >= log_start {
                largest = largest.max(record.timestamp);
            }
        }
        Ok(largest)
    });
    largest.map_err(|error| error.to_string())
}
