//! Iterates over the batches of a segment file from any position.
//!
//! A header scan reads little and trusts the length fields. A full scan, which recovery uses, also verifies
//! CRCs. Both stop at the first invalid batch and report the reason.

use std::io;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};
use wire::batch::{BATCH_HEADER_SIZE, Batch, BatchError, LogEntry, NO_TIMESTAMP};

use crate::disk::{File, read_full};

/// The initial read size of a header scan: the default `index.interval.bytes`.
const HEADER_CHUNK: usize = 4096;
/// The largest read size of a header scan, reached when small batches make it sequential.
const HEADER_CHUNK_MAX: usize = 64 * 1024;
/// The default read size of a full scan.
const BATCH_CHUNK: usize = 512 * 1024;

/// A batch's position and header fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchInfo {
    /// The position of the batch's first byte in the file.
    pub(crate) position: u64,
    /// The batch's size in bytes, including the header.
    pub(crate) size: usize,
    /// The batch's base offset. For magic 0 and 1 this is the last offset, because a wrapper stores no other offset.
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) max_timestamp: i64,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) magic: i8,
}

impl BatchInfo {
    pub(crate) fn next_offset(&self) -> Offset {
        self.last_offset.next()
    }

    pub(crate) fn end(&self) -> u64 {
        self.position + self.size as u64
    }

    /// Parses the batch header at the start of `bytes`.
    pub(crate) fn parse(bytes: &[u8], position: u64) -> Result<Self, BatchError> {
        let entry = LogEntry::peek(bytes)?;
        if entry.magic < 2 {
            return Ok(Self {
                position,
                size: entry.size,
                base_offset: entry.offset,
                last_offset: entry.offset,
                max_timestamp: legacy_timestamp(bytes, entry.magic),
                leader_epoch: LeaderEpoch::NONE,
                magic: entry.magic,
            });
        }
        let batch = Batch::parse_header(bytes)?;
        Ok(Self {
            position,
            size: batch.size(),
            base_offset: batch.base_offset(),
            last_offset: batch.last_offset(),
            max_timestamp: batch.max_timestamp(),
            leader_epoch: batch.partition_leader_epoch(),
            magic: 2,
        })
    }
}

/// Returns the timestamp of a legacy message. Magic 1 has one after the attributes; magic 0 has none.
fn legacy_timestamp(bytes: &[u8], magic: i8) -> i64 {
    const TIMESTAMP: usize = 18;
    match bytes.get(TIMESTAMP..TIMESTAMP + 8) {
        Some(timestamp) if magic == 1 => i64::from_be_bytes(*timestamp.first_chunk().expect("8 bytes")),
        _ => NO_TIMESTAMP,
    }
}

/// The invalid batch at which a scan stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BadBatch {
    /// The batch's position in the file.
    pub(crate) position: u64,
    pub(crate) reason: String,
    /// Whether the data ends inside the batch, as after an interrupted write.
    pub(crate) is_torn: bool,
}

/// The result of one step of a scan.
pub(crate) enum Step<T> {
    Batch(T),
    Bad(BadBatch),
    End,
}

/// A scan over the batches in `[position, end)` of a file.
pub(crate) struct Scan {
    file: Arc<dyn File>,
    position: u64,
    end: u64,
    /// Holds `filled` bytes of the file, starting at position `buffer_at`.
    buffer: Vec<u8>,
    buffer_at: u64,
    filled: usize,
    /// The next read size of a header scan.
    header_chunk: usize,
    /// The read size of a full scan.
    batch_chunk: usize,
}

impl Scan {
    pub(crate) fn new(file: Arc<dyn File>, position: u64, end: u64) -> Self {
        Self {
            file,
            position,
            end,
            buffer: Vec::new(),
            buffer_at: position,
            filled: 0,
            header_chunk: HEADER_CHUNK,
            batch_chunk: BATCH_CHUNK,
        }
    }

    /// Sets the read size of a full scan. A larger batch is still read whole.
    pub(crate) fn with_read_size(mut self, chunk: usize) -> Self {
        self.batch_chunk = chunk;
        self
    }

    /// Rewinds to `position`, the start of an earlier batch.
    pub(crate) fn rewind(&mut self, position: u64) {
        self.position = position;
    }

    /// Returns the next batch's header, without verifying its CRC.
    pub(crate) fn next_header(&mut self) -> io::Result<Step<BatchInfo>> {
        self.header(self.header_chunk)
    }

    /// Returns what producer state replay needs of the next batch: the header of a data batch, or the whole of a
    /// control batch. Does not verify the CRC.
    pub(crate) fn next_for_replay(&mut self) -> io::Result<Step<(BatchInfo, &[u8])>> {
        let batch = match self.header(self.header_chunk)? {
            Step::End => return Ok(Step::End),
            Step::Bad(bad) => return Ok(Step::Bad(bad)),
            Step::Batch(batch) => batch,
        };

        // `header` has advanced past the batch, so go back to read the batch's bytes.
        let head = BATCH_HEADER_SIZE.min(batch.size);
        self.position = batch.position;
        let is_control = Batch::parse_header(self.bytes(head, self.header_chunk)?)
            .is_ok_and(|header| header.attributes().is_control());
        let needed = if is_control { batch.size } else { head };
        self.bytes(needed, self.header_chunk)?;

        self.position = batch.end();
        let start = (batch.position - self.buffer_at) as usize;
        let end = self.filled.min(start + needed);
        Ok(Step::Batch((batch, &self.buffer[start..end])))
    }

    /// Returns the next batch with all its bytes, after verifying its CRC.
    pub(crate) fn next_verified(&mut self) -> io::Result<Step<(BatchInfo, &[u8])>> {
        let start_position = self.position;
        let batch = match self.header(self.batch_chunk)? {
            Step::End => return Ok(Step::End),
            Step::Bad(bad) => return Ok(Step::Bad(bad)),
            Step::Batch(batch) => batch,
        };

        // `header` has advanced past the batch, so go back to read the batch's bytes.
        self.position = start_position;
        let bytes = self.bytes(batch.size, self.batch_chunk)?;
        let (is_valid, available) =
            (bytes.len() == batch.size && is_crc_valid(bytes, batch.magic), bytes.len());
        if !is_valid {
            let is_torn = available < batch.size;
            let reason = if is_torn { "the batch is truncated" } else { "its checksum does not match" };
            return Ok(Step::Bad(BadBatch {
                position: start_position,
                reason: format!("batch at offset {}: {reason}", batch.base_offset),
                is_torn,
            }));
        }

        self.position = batch.end();
        let start = (start_position - self.buffer_at) as usize;
        Ok(Step::Batch((batch, &self.buffer[start..start + batch.size])))
    }

    /// Parses the next header, and advances past its batch if the header is valid. `chunk` is the read size.
    fn header(&mut self, chunk: usize) -> io::Result<Step<BatchInfo>> {
        if self.position >= self.end {
            return Ok(Step::End);
        }
        let (left, position) = (self.left(), self.position);
        let found = BatchInfo::parse(self.bytes(BATCH_HEADER_SIZE.min(left), chunk)?, position);
        Ok(self.step(found))
    }

    /// Checks a parsed header against the scan's end, and advances past its batch if the header is valid.
    fn step(&mut self, found: Result<BatchInfo, BatchError>) -> Step<BatchInfo> {
        let bad = |is_torn, reason| Step::Bad(BadBatch { position: self.position, reason, is_torn });
        match found {
            Ok(batch) if batch.end() > self.end => {
                let (offset, size, left) = (batch.base_offset, batch.size, self.left());
                bad(true, format!("batch at offset {offset} needs {size} bytes, {left} are left"))
            }
            Ok(batch) if batch.last_offset < batch.base_offset || batch.last_offset.0 == i64::MAX => {
                bad(false, format!("batch ends at offset {}, before it begins", batch.last_offset))
            }
            Ok(batch) => {
                self.position = batch.end();
                Step::Batch(batch)
            }
            Err(reason) => bad(matches!(reason, BatchError::Torn { .. }), reason.to_string()),
        }
    }

    fn left(&self) -> usize {
        usize::try_from(self.end - self.position).unwrap_or(usize::MAX)
    }

    /// Returns the next `needed` bytes, or fewer if the file was truncated. Reads at least `chunk` bytes on a
    /// buffer miss.
    fn bytes(&mut self, needed: usize, chunk: usize) -> io::Result<&[u8]> {
        let buffer_end = self.buffer_at + self.filled as u64;
        if self.position < self.buffer_at || self.position + needed as u64 > buffer_end {
            // A sequential scan keeps the buffer's unread bytes, and reads more each time. A jump starts afresh.
            let is_sequential = (self.buffer_at..=buffer_end).contains(&self.position) && self.filled > 0;
            let kept = if is_sequential { (buffer_end - self.position) as usize } else { 0 };
            self.header_chunk =
                if is_sequential { (2 * self.header_chunk).min(HEADER_CHUNK_MAX) } else { HEADER_CHUNK };
            self.buffer.copy_within(self.filled - kept..self.filled, 0);

            let length = needed.max(chunk).min(self.left());
            if self.buffer.len() < length {
                self.buffer.resize(length, 0);
            }
            let read = read_full(&*self.file, &mut self.buffer[kept..length], self.position + kept as u64)?;
            self.filled = kept + read;
            self.buffer_at = self.position;
        }

        let start = (self.position - self.buffer_at) as usize;
        Ok(&self.buffer[start..self.filled.min(start + needed)])
    }
}

pub(crate) fn is_crc_valid(bytes: &[u8], magic: i8) -> bool {
    match magic {
        2 => Batch::parse(bytes).is_ok_and(|batch| batch.is_crc_valid()),
        _ => legacy_crc_is_valid(bytes),
    }
}

/// Verifies the CRC-32 of a message of magic 0 or 1, which covers everything after the CRC field.
fn legacy_crc_is_valid(bytes: &[u8]) -> bool {
    const CRC: usize = 12;
    let Some((head, body)) = bytes.split_at_checked(CRC + 4) else { return false };
    let stored = u32::from_be_bytes(*head[CRC..].first_chunk().expect("4 bytes"));
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, body) as u32 == stored
}
