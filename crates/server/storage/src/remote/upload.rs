//! Reads a closed segment for its upload. Every batch is verified, because a corrupt remote copy would outlive the
//! intact replicas.
//!
//! The indexes are rebuilt on the way, sparser than the local indexes, so that a first remote read downloads little.

use std::io;
use std::sync::Arc;

use base::ids::{NodeId, Offset};
use base::time::Now;
use base::uuid::Uuid;
use bytes::Bytes;
use wire::batch::BATCH_HEADER_SIZE;
use wire::crc::crc32c;
use wire::piece::FileRange;

use super::indexes;
use super::segment::{RemotePartition, RemoteSegment};
use super::tiered_log::LocalSegment;
use crate::error::Error;
use crate::index::{AbortedTransaction, Entry, OffsetEntry, TimeEntry};
use crate::leader_epochs::{EpochStart, LeaderEpochCache};
use crate::read::LogReader;
use crate::scan::{BatchInfo, is_crc_valid};
use crate::segment::Segment;

/// The most bytes between two index entries.
const INDEX_INTERVAL_MAX: u64 = 64 << 10;

/// One pass over a local segment.
pub struct SegmentUpload {
    local: Arc<Segment>,
    segment: Arc<RemoteSegment>,
    chunk_size: u64,
    snapshot: Vec<u8>,
    epochs: LeaderEpochCache,
    aborted: Vec<u8>,
    /// The number of bytes that [`SegmentUpload::next_part`] has returned so far.
    returned: u64,
    checksums: Vec<u32>,
    /// The position of the first batch that is not yet verified.
    next_position: u64,
    /// The lowest offset at which that batch may start.
    next_offset: Offset,
    indexer: Indexer,
}

/// Builds the offset and time indexes of a remote segment.
pub(super) struct Indexer {
    base: Offset,
    /// The minimum number of bytes between two index entries.
    interval: u64,
    /// The position of the last indexed batch.
    indexed_at: u64,
    offsets: Vec<u8>,
    times: Vec<u8>,
    /// The largest timestamp so far, with the last offset of its batch.
    newest: TimeEntry,
    /// The largest timestamp in the time index.
    indexed_timestamp: i64,
}

impl LogReader {
    /// Describes the upload of a closed segment.
    ///
    /// # Errors
    /// An I/O operation failed, or the segment is gone.
    pub fn describe_upload(
        &self,
        local: &LocalSegment,
        partition: RemotePartition,
        (id, broker): (Uuid, NodeId),
        now: Now,
    ) -> Result<RemoteSegment, Error> {
        let mut epochs = self.epochs().clone();
        epochs.truncate_from_end(local.end);
        epochs.truncate_from_start(local.start);

        let mut segment = RemoteSegment::new(partition, id, local.start..local.end);
        segment.size = local.size;
        segment.max_timestamp = local.max_timestamp;
        segment.broker = broker;
        segment.created = now.wall;
        segment.epochs = epochs.entries().to_vec();
        segment.has_aborts = !self.closed_segment(&segment)?.aborted()?.is_empty();
        Ok(segment)
    }

    /// Begins to read a segment that [`LogReader::describe_upload`] described.
    ///
    /// # Errors
    /// An I/O operation failed, or the segment is gone.
    pub fn begin_upload(
        &self,
        segment: Arc<RemoteSegment>,
        chunk_size: u64,
        now: Now,
    ) -> Result<SegmentUpload, Error> {
        let snapshot = self.snapshot_at(segment.end, now)?;
        let local = self.closed_segment(&segment)?;

        let mut epochs = self.epochs().clone();
        epochs.truncate_from_end(segment.end);
        let aborted = AbortedTransaction::encode_all(&local.aborted()?);

        let next_offset = segment.start;
        let indexer = Indexer::new(segment.start, chunk_size);
        Ok(SegmentUpload {
            local,
            segment,
            chunk_size,
            snapshot,
            epochs,
            aborted,
            returned: 0,
            checksums: Vec::new(),
            next_position: 0,
            next_offset,
            indexer,
        })
    }

    /// Returns the closed local segment with the offsets and size of `wanted`. Fails with `NotFound` if the log no
    /// longer has that segment.
    fn closed_segment(&self, wanted: &RemoteSegment) -> Result<Arc<Segment>, Error> {
        let segments = self.view().segments.clone();
        let found = segments.windows(2).find(|pair| {
            (pair[0].base(), pair[1].base(), pair[0].size()) == (wanted.start, wanted.end, wanted.size)
        });
        found.map(|pair| pair[0].clone()).ok_or_else(|| Error::Io {
            action: "upload from",
            path: self.dir().to_path_buf(),
            source: io::ErrorKind::NotFound.into(),
        })
    }
}

impl SegmentUpload {
    /// Returns the next part of the `.log` object, or `None` after the last part. A part consists of whole chunks, and
    /// all parts but the last have at least `min_size` bytes.
    ///
    /// # Errors
    /// An I/O operation failed, or a batch is corrupt.
    pub fn next_part(&mut self, min_size: u64) -> Result<Option<Bytes>, Error> {
        let start = self.returned;
        let end = (start + min_size.max(1).next_multiple_of(self.chunk_size)).min(self.segment.size);
        if start == end {
            return Ok(None);
        }
        let part = self.read(start, end)?;

        // Verify each batch that starts in this part. A batch that ends beyond the part is read from the file.
        while self.next_position < end {
            let position = self.next_position;
            let bytes = |length: u64| {
                let last = (position + length).min(self.segment.size);
                if last <= end {
                    Ok(part.slice((position - start) as usize..(last - start) as usize))
                } else {
                    self.read(position, last)
                }
            };
            let batch = BatchInfo::parse(&bytes(BATCH_HEADER_SIZE as u64)?, position)
                .map_err(|error| self.local.corrupt(position, error.to_string()))?;
            let batch_bytes = bytes(batch.size as u64)?;
            check_batch(&self.segment, &batch, self.next_offset)
                .and_then(|()| check_crc(&batch, &batch_bytes))
                .map_err(|reason| self.local.corrupt(position, reason))?;

            self.indexer.add(&batch);
            self.next_position = batch.end();
            self.next_offset = batch.next_offset();
        }

        self.checksums.extend(part.chunks(self.chunk_size as usize).map(crc32c));
        self.returned = end;
        Ok(Some(part))
    }

    /// The offset up to which the batches are verified.
    pub fn verified_end(&self) -> Offset {
        self.next_offset
    }

    /// The `.indexes` and `.rsm-manifest` objects, after the last part.
    pub fn finish(self) -> (Bytes, Bytes) {
        assert_eq!(self.returned, self.segment.size, "the indexes cover the whole segment");
        let (offsets, times) = self.indexer.finish();
        let epochs = self.epochs.to_text();
        let parts: [&[u8]; 5] = [&offsets, &times, &self.snapshot, epochs.as_bytes(), &self.aborted];
        indexes::encode(&self.segment, self.chunk_size, parts, &self.checksums)
    }

    fn read(&self, start: u64, end: u64) -> Result<Bytes, Error> {
        let range = FileRange { file: self.local.opened()?, position: start, length: (end - start) as usize };
        range.read().map_err(|error| self.local.read_failed(error))
    }
}

impl Indexer {
    pub(super) fn new(base: Offset, chunk_size: u64) -> Self {
        Self {
            base,
            interval: INDEX_INTERVAL_MAX.min(chunk_size),
            indexed_at: 0,
            offsets: Vec::new(),
            times: Vec::new(),
            newest: TimeEntry { timestamp: -1, offset: base },
            indexed_timestamp: -1,
        }
    }

    /// Returns the offset index and the time index.
    pub(super) fn finish(mut self) -> (Vec<u8>, Vec<u8>) {
        self.index_time();
        (self.offsets, self.times)
    }

    pub(super) fn add(&mut self, batch: &BatchInfo) {
        if batch.max_timestamp > self.newest.timestamp {
            self.newest = TimeEntry { timestamp: batch.max_timestamp, offset: batch.last_offset };
        }
        if batch.position - self.indexed_at >= self.interval {
            OffsetEntry { offset: batch.last_offset, position: batch.position as u32 }
                .encode(self.base, &mut self.offsets);
            self.indexed_at = batch.position;
            self.index_time();
        }
    }

    fn index_time(&mut self) {
        if self.newest.timestamp > self.indexed_timestamp {
            self.newest.encode(self.base, &mut self.times);
            self.indexed_timestamp = self.newest.timestamp;
        }
    }
}

/// Checks the fields of a batch header that the batch's CRC does not cover. `next` is the offset after the previous
/// batch.
pub(super) fn check_batch(segment: &RemoteSegment, batch: &BatchInfo, next: Offset) -> Result<(), String> {
    let BatchInfo { base_offset: base, last_offset: last, leader_epoch, .. } = *batch;
    if base < next || last < base || last >= segment.end || batch.end() > segment.size {
        return Err(format!(
            "a batch of offsets [{base}, {last}] and {} bytes does not fit after offset {next}",
            batch.size
        ));
    }

    let entry: Option<&EpochStart> = segment.epochs.iter().rfind(|entry| entry.start <= base);
    match entry {
        Some(entry) if batch.magic >= 2 && entry.epoch != leader_epoch => {
            Err(format!("the batch at offset {base} has leader epoch {leader_epoch}, not {}", entry.epoch))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_crc(batch: &BatchInfo, bytes: &[u8]) -> Result<(), String> {
    if is_crc_valid(bytes, batch.magic) {
        Ok(())
    } else {
        Err(format!("the checksum of the batch at offset {} does not match", batch.base_offset))
    }
}
