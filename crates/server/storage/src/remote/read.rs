//! Reads remote segments from a cache, without blocking. On a cache miss the caller downloads the data and
//! retries.

use std::sync::Arc;

use base::ids::Offset;
use base::uuid::Uuid;
use bytes::Bytes;
use wire::batch::BATCH_HEADER_SIZE;
use wire::piece::Piece;

use super::indexes::SegmentIndexes;
use super::lineage::{History, RemoteLog, Span};
use super::segment::RemoteSegment;
use super::upload::{check_batch, check_crc};
use crate::error::Error;
use crate::index::AbortedTransaction;
use crate::read::timestamp_lookup::first_in_batch;
use crate::read::{LogReader, ReadError, TimestampOffset};
use crate::scan::BatchInfo;

/// The bytes that a timestamp lookup scans in one step.
const SEARCH_BYTES: usize = 128 << 10;

/// The cache of downloaded, verified parts.
pub trait Source {
    /// A segment's indexes.
    fn indexes(&mut self, segment: &Arc<RemoteSegment>) -> Option<Arc<SegmentIndexes>>;

    /// A chunk of a segment's `.log`.
    fn chunk(
        &mut self,
        segment: &Arc<RemoteSegment>,
        indexes: &Arc<SegmentIndexes>,
        chunk: u32,
    ) -> Option<Bytes>;

    /// Releases the parts requested so far.
    fn advance(&mut self) {}
}

/// Why a read has no result.
#[derive(Debug)]
#[non_exhaustive]
pub enum Miss {
    /// A required index or chunk is not cached.
    NotCached,
    /// No known remote segment has this offset.
    Hole(Offset),
    /// This segment is corrupt.
    Corrupt(Uuid, String),
    /// The local log cannot be read.
    Local(Error),
}

/// The result of a remote read.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RemoteRead {
    /// The batches, starting with the batch that contains the offset; `None` if the first batch does not fit.
    pub records: Option<Piece>,
    /// The aborted transactions that overlap the records, if requested.
    pub aborted: Vec<AbortedTransaction>,
    /// The span that was read, and the position in its segment where the next read begins.
    pub next: Option<(Span, u64)>,
}

/// Reads the part of a log that is below its local start.
pub struct RemoteReader<'a> {
    local: &'a LogReader,
    remote: &'a RemoteLog,
    history: History,
    source: &'a mut dyn Source,
}

/// Whole batches of one segment.
struct RemoteBatches {
    bytes: Bytes,
    headers: Vec<BatchInfo>,
}

/// A remote segment's `.log` object, as far as its chunks are cached.
struct CachedLogObject<'a> {
    segment: &'a Arc<RemoteSegment>,
    indexes: &'a Arc<SegmentIndexes>,
    source: &'a mut dyn Source,
    /// The position and the bytes of the chunk that was used last.
    current: (u64, Bytes),
}

impl<'a> RemoteReader<'a> {
    /// A reader for one request.
    pub fn new(local: &'a LogReader, remote: &'a RemoteLog, source: &'a mut dyn Source) -> Self {
        Self { local, remote, history: local.history(), source }
    }

    /// Like [`LogReader::read`]. With `min_one_batch`, the first batch is returned even if it exceeds `max_bytes`.
    /// With `with_aborted`, the result lists the aborted transactions that overlap the records.
    ///
    /// # Errors
    /// Why the read must be repeated, or cannot succeed.
    pub fn read(
        &mut self,
        mut from: Offset,
        up_to: Offset,
        (max_bytes, min_one_batch): (usize, bool),
        with_aborted: bool,
    ) -> Result<RemoteRead, Miss> {
        if max_bytes == 0 && !min_one_batch {
            return Ok(RemoteRead::default());
        }

        while from < up_to {
            if from >= self.local.ends().local_log_start {
                return self.read_local(from, up_to, (max_bytes, min_one_batch), with_aborted);
            }

            // A span is the part of a remote segment that this log uses.
            let span = self.remote.find(&self.history, from).ok_or(Miss::Hole(from))?;
            let Some(RemoteBatches { bytes, headers }) =
                self.batches(&span, up_to, (max_bytes, min_one_batch))?
            else {
                // An earlier compaction removed the segment's last records.
                from = span.end;
                continue;
            };

            // No batch fits within the limits.
            let Some(last) = headers.last() else { break };
            let aborted = if with_aborted { self.aborted(from, last.next_offset())? } else { Vec::new() };
            return Ok(RemoteRead {
                records: Some(Piece::Memory(bytes)),
                aborted,
                next: Some((span, last.end())),
            });
        }
        Ok(RemoteRead::default())
    }

    /// Returns the first record from `cursor` on whose timestamp is at least `timestamp`, in either tier. A repeated
    /// call continues at `cursor`.
    ///
    /// # Errors
    /// Why the search must be repeated, or cannot succeed.
    pub fn find_time(
        &mut self,
        timestamp: i64,
        cursor: &mut Offset,
    ) -> Result<Option<TimestampOffset>, Miss> {
        loop {
            let ends = self.local.ends();
            *cursor = ends.log_start.max(*cursor);
            if *cursor >= ends.local_log_start {
                let found = self.local.offset_for_timestamp(timestamp).map_err(Miss::Local)?;
                // Local retention may have deleted a segment during the search, which is then repeated remotely.
                if *cursor >= self.local.ends().local_log_start {
                    return Ok(found);
                }
                continue;
            }

            let mut span = self.remote.find(&self.history, *cursor).ok_or(Miss::Hole(*cursor))?;
            if span.segment.max_timestamp < timestamp {
                *cursor = span.end;
                continue;
            }

            // The time index gives the offset up to which all records are too old.
            let floor = self
                .source
                .indexes(&span.segment)
                .ok_or(Miss::NotCached)?
                .time_floor(timestamp.saturating_sub(1));
            span.start = floor.map_or(span.start, |floor| floor.offset.plus(1).clamp(span.start, span.end));
            let batches = if span.start < span.end {
                self.batches(&span, span.end, (SEARCH_BYTES, true))?
            } else {
                None
            };
            *cursor = span.end;

            let Some(RemoteBatches { bytes, headers }) = batches else { continue };
            for batch in &headers {
                let at = (batch.position - headers[0].position) as usize;
                if batch.max_timestamp >= timestamp
                    && let Some(found) =
                        first_in_batch(batch, &bytes.slice(at..at + batch.size), timestamp, ends.log_start)
                            .map_err(|reason| Miss::Corrupt(span.segment.id, reason))?
                {
                    return Ok(Some(found));
                }
                *cursor = batch.next_offset();
            }

            // The cached parts that the search has used so far are released.
            self.source.advance();
        }
    }

    /// The largest timestamp of the records that are only remote.
    ///
    /// # Errors
    /// Some of those records are in no known segment.
    pub fn max_timestamp(&self) -> Result<Option<i64>, Miss> {
        let ends = self.local.ends();
        let mut from = ends.log_start;
        let mut largest = None;
        while from < ends.local_log_start {
            let span = self.remote.find(&self.history, from).ok_or(Miss::Hole(from))?;
            from = span.end;
            largest = largest.max(Some(span.segment.max_timestamp));
        }
        Ok(largest)
    }

    /// Raises `largest` to the largest timestamp of the retained records from `cursor` on that are only remote. A
    /// repeated call continues at `cursor`.
    ///
    /// # Errors
    /// Why the search must be repeated, or cannot succeed.
    pub fn raise_to_max_timestamp(&mut self, largest: &mut i64, cursor: &mut Offset) -> Result<(), Miss> {
        let ends = self.local.ends();
        *cursor = ends.log_start.max(*cursor);
        while *cursor < ends.local_log_start {
            let span = self.remote.find(&self.history, *cursor).ok_or(Miss::Hole(*cursor))?;
            let segment = span.segment.clone();

            // A segment's largest timestamp applies only if the whole segment is retained. Otherwise that timestamp
            // may belong to a deleted or truncated record, and the batches must be scanned.
            let is_retained = segment.start >= ends.log_start && segment.end == span.end;
            let must_scan = !is_retained && segment.max_timestamp > *largest;
            let batches = if must_scan { self.batches(&span, span.end, (SEARCH_BYTES, true))? } else { None };
            *cursor = span.end;
            if is_retained {
                *largest = segment.max_timestamp.max(*largest);
            }
            let Some(RemoteBatches { bytes, headers }) = batches else { continue };

            for batch in &headers {
                let bytes =
                    bytes.slice((batch.position - headers[0].position) as usize..).slice(..batch.size);
                let mut bound = batch.max_timestamp;
                // If the log start offset divides this batch, a binary search over the timestamps finds the largest
                // retained timestamp.
                while batch.base_offset < ends.log_start && *largest < bound {
                    let middle = bound - (bound.abs_diff(*largest) / 2) as i64;
                    let found = first_in_batch(batch, &bytes, middle, ends.log_start);
                    match found.map_err(|reason| Miss::Corrupt(segment.id, reason))? {
                        Some(found) => *largest = found.timestamp.max(middle),
                        None => bound = middle - 1,
                    }
                }
                *largest = bound.max(*largest);
                *cursor = batch.next_offset();
            }

            // The cached parts that the search has used so far are released.
            self.source.advance();
        }
        Ok(())
    }

    fn read_local(
        &self,
        from: Offset,
        up_to: Offset,
        (max_bytes, min_one_batch): (usize, bool),
        with_aborted: bool,
    ) -> Result<RemoteRead, Miss> {
        let records = match self.local.read(from, up_to, max_bytes, min_one_batch) {
            Ok(read) => read.records,
            Err(ReadError::OffsetOutOfRange { .. }) => None,
            Err(ReadError::Storage(error)) => return Err(Miss::Local(error)),
        };

        let aborted = match records.as_ref().filter(|_| with_aborted) {
            Some(records) => {
                self.local.aborted_transactions_of(from, up_to, records.len()).map_err(Miss::Local)?
            }
            None => Vec::new(),
        };

        // Local retention may have deleted the offset during the read.
        if from < self.local.ends().local_log_start {
            return Err(Miss::Hole(from));
        }
        Ok(RemoteRead { records, aborted, next: None })
    }

    /// Returns the span's batches from its start on, as far as they are cached and within the limits. Returns `None`
    /// if the span has no batch there.
    fn batches(
        &mut self,
        span: &Span,
        up_to: Offset,
        (max_bytes, min_one_batch): (usize, bool),
    ) -> Result<Option<RemoteBatches>, Miss> {
        let segment = &span.segment;
        let indexes = self.source.indexes(segment).ok_or(Miss::NotCached)?;
        let mut object =
            CachedLogObject { segment, indexes: &indexes, source: self.source, current: Default::default() };
        let Some(first) = object.seek(span.start)?.filter(|first| first.base_offset < span.end) else {
            return Ok(None);
        };

        let max_bytes = if min_one_batch { max_bytes.max(first.size) } else { max_bytes };
        let mut headers = Vec::new();
        let mut next = Some(first);
        while let Some(batch) = next.filter(|batch| {
            batch.last_offset < up_to.min(span.end) && batch.end() - first.position <= max_bytes as u64
        }) {
            // Without checksums, only the next header shows that this batch's offset is right.
            let following = object.ensure(batch.position, batch.end()).and_then(|()| {
                match object.header(batch.end(), batch.next_offset()) {
                    Err(Miss::NotCached) if indexes.has_checksums() => Ok(None),
                    other => other,
                }
            });
            match following {
                Ok(following) => next = following,

                // The batches that are cached are returned without waiting for the rest.
                Err(Miss::NotCached) if !headers.is_empty() => break,
                Err(miss) => return Err(miss),
            }
            headers.push(batch);
        }

        let bytes = object.bytes(first.position, headers.last().map_or(first.position, BatchInfo::end))?;
        if !indexes.has_checksums() {
            for batch in &headers {
                check_crc(batch, &bytes[(batch.position - first.position) as usize..][..batch.size])
                    .map_err(|reason| Miss::Corrupt(segment.id, reason))?;
            }
        }
        Ok(Some(RemoteBatches { bytes, headers }))
    }

    /// Returns the aborted transactions with records in `[from, end)`. The abort markers may be in later segments of
    /// either tier.
    fn aborted(&mut self, from: Offset, end: Offset) -> Result<Vec<AbortedTransaction>, Miss> {
        let mut found = Vec::new();
        let mut at = from;
        loop {
            if at >= self.local.ends().local_log_start {
                let local = self.local.aborted_transactions(from, end).map_err(Miss::Local)?;
                // Local retention may have deleted a segment during the lookup, which is then repeated remotely.
                if at < self.local.ends().local_log_start {
                    continue;
                }
                found.extend(local.into_iter().filter(|transaction| transaction.last_offset >= at));
                return Ok(found);
            }

            let span = self.remote.find(&self.history, at).ok_or(Miss::Hole(at))?;

            // A later segment without abort markers has nothing to add, so its indexes are not downloaded.
            if at > from && !span.segment.has_aborts {
                at = span.end;
                continue;
            }

            let indexes = self.source.indexes(&span.segment).ok_or(Miss::NotCached)?;
            found.extend(indexes.aborted.iter().filter(|transaction| {
                (at..span.end).contains(&transaction.last_offset) && transaction.first_offset < end
            }));

            // The search ends once no transaction that began below `end` is still open. `first_open` describes the end
            // of the segment, so it counts only if this log uses the segment up to that end.
            if span.end == span.segment.end && indexes.first_open.is_none_or(|first| first >= end) {
                return Ok(found);
            }
            at = span.end;
        }
    }
}

impl CachedLogObject<'_> {
    /// The first batch that ends at or after `offset`.
    fn seek(&mut self, offset: Offset) -> Result<Option<BatchInfo>, Miss> {
        let floor = self.indexes.offset_floor(offset);
        let mut found = self.header(floor.map_or(0, |entry| entry.position.into()), self.segment.start)?;
        if floor.is_some_and(|entry| found.is_none_or(|batch| batch.last_offset > entry.offset)) {
            return Err(Miss::Corrupt(
                self.segment.id,
                "the offset index does not match the batches".to_owned(),
            ));
        }

        while let Some(batch) = found.filter(|batch| batch.last_offset < offset) {
            found = self.header(batch.end(), batch.next_offset())?;
        }
        Ok(found)
    }

    /// Parses and checks the header of the batch at `position`, which must not start below the offset `next`. Returns
    /// `None` at the end of the segment.
    fn header(&mut self, position: u64, next: Offset) -> Result<Option<BatchInfo>, Miss> {
        if position >= self.segment.size {
            return Ok(None);
        }
        let end = (position + BATCH_HEADER_SIZE as u64).min(self.segment.size);
        let parsed = match self.in_current(position, end) {
            Some(range) => BatchInfo::parse(&self.current.1[range], position),
            None => BatchInfo::parse(&self.bytes(position, end)?, position),
        };

        let checked = parsed
            .map_err(|error| error.to_string())
            .and_then(|batch| check_batch(self.segment, &batch, next).map(|()| batch));
        checked.map(Some).map_err(|reason| Miss::Corrupt(self.segment.id, reason))
    }

    /// Returns where `start..end` lies within the current chunk, if the chunk contains the whole range.
    fn in_current(&self, start: u64, end: u64) -> Option<std::ops::Range<usize>> {
        let (position, chunk) = &self.current;
        (start >= *position && end <= position + chunk.len() as u64)
            .then(|| (start - position) as usize..(end - position) as usize)
    }

    /// Checks that all chunks of `start..end` are cached.
    fn ensure(&mut self, start: u64, end: u64) -> Result<(), Miss> {
        if self.in_current(start, end).is_some() { Ok(()) } else { self.slices(start, end).map(drop) }
    }

    /// Returns the bytes of `start..end`, which are copied only if the range spans several chunks.
    fn bytes(&mut self, start: u64, end: u64) -> Result<Bytes, Miss> {
        let mut slices = if start < end { self.slices(start, end)? } else { Vec::new() };
        Ok(if slices.len() == 1 { slices.remove(0) } else { slices.concat().into() })
    }

    /// Returns the part of `start..end` in each chunk. Every chunk is requested even after a miss, so that all missing
    /// chunks are downloaded together.
    fn slices(&mut self, start: u64, end: u64) -> Result<Vec<Bytes>, Miss> {
        let slices: Vec<Option<Bytes>> = (self.indexes.chunk_of(start)..=self.indexes.chunk_of(end - 1))
            .map(|chunk| {
                let range = self.indexes.chunk_range(chunk);
                self.current = (range.start, self.source.chunk(self.segment, self.indexes, chunk)?);
                Some(self.current.1.slice(self.in_current(start.max(range.start), end.min(range.end))?))
            })
            .collect();
        slices.into_iter().collect::<Option<_>>().ok_or(Miss::NotCached)
    }
}
