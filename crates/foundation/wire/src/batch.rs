//! A zero-copy view of a record batch of magic 2, and an iterator over consecutive batches.
//!
//! ```text
//!  0        8      12     16 17   21 23    27       35       43       51 53    57    61
//!  +--------+------+------+-+----+--+------+--------+--------+--------+--+-----+-----+--------
//!  |base    |batch |leader|m|crc |at|last  |base    |max     |producer|ep|base |count|records …
//!  |offset  |length|epoch |a|32c |tr|offset|time-   |time-   |id      |oc|seq- |of   |
//!  |        |      |      |g|    |ib|delta |stamp   |stamp   |        |h |uence|recs |
//!  +--------+------+------+-+----+--+------+--------+--------+--------+--+-----+-----+--------
//!                  |<- batch length counts from here ---------------------------------------->
//!                                |<- the checksum covers from here -------------------------->
//! ```
//! All integers are big-endian. A [`Batch`] always has its 61-byte header and a valid length and magic; every
//! other field is untrusted. The records may be absent, because a scan can read only the headers.

use std::fmt;

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use thiserror::Error;

mod attributes;
mod header;

pub use attributes::{Attributes, TimestampType};
pub use header::{BatchHeader, stamp};

/// The size of a batch header, including the base offset and length fields.
pub const BATCH_HEADER_SIZE: usize = 61;
/// The size of the base offset and length fields, which the length does not count.
pub const LOG_OVERHEAD: usize = 12;
/// The size of the prefix that all message formats share, including the magic byte.
pub const HEADER_SIZE_UP_TO_MAGIC: usize = 17;
/// The smallest length field of any format: a magic-0 message without key and value.
const MIN_LENGTH: i32 = 14;
/// The timestamp of a record that has none.
pub const NO_TIMESTAMP: i64 = -1;

// The position of each header field, in bytes from the start of the batch.
pub(crate) const BASE_OFFSET: usize = 0;
pub(crate) const LENGTH: usize = 8;
pub(crate) const PARTITION_LEADER_EPOCH: usize = 12;
pub(crate) const MAGIC: usize = 16;
pub(crate) const CRC: usize = 17;
pub(crate) const ATTRIBUTES: usize = 21;
pub(crate) const LAST_OFFSET_DELTA: usize = 23;
pub(crate) const BASE_TIMESTAMP: usize = 27;
pub(crate) const MAX_TIMESTAMP: usize = 35;
pub(crate) const PRODUCER_ID: usize = 43;
pub(crate) const PRODUCER_EPOCH: usize = 51;
pub(crate) const BASE_SEQUENCE: usize = 53;
pub(crate) const RECORD_COUNT: usize = 57;

/// Why bytes are not a batch of magic 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BatchError {
    /// The input ends inside the batch: a torn write, or a fetch truncated at its size limit.
    #[error("batch ends early: {needed} bytes needed, {left} left")]
    Torn {
        /// The bytes needed, from the start of the batch.
        needed: usize,
        /// The bytes available.
        left: usize,
    },
    /// The length field is below the format's minimum, or overflows.
    #[error("invalid batch length {0}")]
    InvalidLength(i32),
    /// A message set of magic 0 or 1; see [`crate::legacy`].
    #[error("message format of magic {0}")]
    LegacyMagic(i8),
    /// An unknown magic byte.
    #[error("unknown magic {0}")]
    UnknownMagic(i8),
}

/// The first 17 bytes, which all message formats share. They suffice to find the next entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The offset of the first record in magic 2, and of the last record in magic 0 and 1.
    pub offset: Offset,
    /// The total size, including the offset and length fields.
    pub size: usize,
    /// The message format version: 0, 1 or 2.
    pub magic: i8,
}

impl LogEntry {
    /// Parses the first 17 bytes; the rest may be absent.
    ///
    /// # Errors
    /// Any [`BatchError`] except `LegacyMagic`.
    #[inline]
    pub fn peek(bytes: &[u8]) -> Result<Self, BatchError> {
        let Some(prefix) = bytes.first_chunk::<HEADER_SIZE_UP_TO_MAGIC>() else {
            // Like Kafka, check the length as soon as it is available, so that an invalid one is corrupt
            // rather than torn.
            if let Some(length) = bytes.get(LENGTH..LOG_OVERHEAD) {
                check_length(be_i32(length), MIN_LENGTH)?;
            }
            return Err(BatchError::Torn { needed: HEADER_SIZE_UP_TO_MAGIC, left: bytes.len() });
        };

        let length = be_i32(&prefix[LENGTH..]);
        check_length(length, MIN_LENGTH)?;
        let magic = prefix[MAGIC] as i8;
        if !(0..=2).contains(&magic) {
            return Err(BatchError::UnknownMagic(magic));
        }

        let offset = Offset(i64::from_be_bytes(*prefix.first_chunk().expect("17 bytes are more than 8")));
        Ok(Self { offset, size: LOG_OVERHEAD + length as usize, magic })
    }
}

/// A view over the bytes of one batch. Copying it copies a pointer and a length.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Batch<'a> {
    header: &'a [u8; BATCH_HEADER_SIZE],
    payload: &'a [u8],
}

/// Defines a getter for each big-endian header field, given its type and position.
macro_rules! field {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $raw:ident at $at:ident;)*) => {
        $(
            $(#[$doc])*
            #[inline]
            pub fn $name(&self) -> $type {
                const SIZE: usize = size_of::<$raw>();
                let bytes = self.header[$at..$at + SIZE].first_chunk::<SIZE>().expect("inside the header");
                <$raw>::from_be_bytes(*bytes).into()
            }
        )*
    };
}

impl<'a> Batch<'a> {
    /// Parses the complete batch at the start of `bytes`, ignoring what follows it.
    ///
    /// # Errors
    /// `Torn` if the batch is incomplete; another variant if it is not a batch of magic 2.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let batch = Self::parse_header(bytes)?;
        if bytes.len() < batch.size() {
            return Err(BatchError::Torn { needed: batch.size(), left: bytes.len() });
        }
        Ok(batch)
    }

    /// Parses the batch at the start of `bytes`, of which only the 61-byte header is required.
    ///
    /// # Errors
    /// `Torn` if the header is incomplete; another variant if it is not a batch of magic 2.
    #[inline]
    pub fn parse_header(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let entry = LogEntry::peek(bytes)?;
        if entry.magic < 2 {
            return Err(BatchError::LegacyMagic(entry.magic));
        }
        if entry.size < BATCH_HEADER_SIZE {
            return Err(BatchError::InvalidLength((entry.size - LOG_OVERHEAD) as i32));
        }

        let Some((header, rest)) = bytes.split_first_chunk() else {
            return Err(BatchError::Torn { needed: BATCH_HEADER_SIZE, left: bytes.len() });
        };
        let payload = &rest[..rest.len().min(entry.size - BATCH_HEADER_SIZE)];
        Ok(Self { header, payload })
    }

    /// Returns a view of a header whose payload is absent.
    pub(crate) fn of_header(header: &'a [u8; BATCH_HEADER_SIZE]) -> Self {
        Self { header, payload: &[] }
    }

    field! {
        /// Returns the base offset. Compaction preserves it even if it removes the first record.
        base_offset: Offset = i64 at BASE_OFFSET;
        /// Returns the epoch of the leader that appended the batch; a producer sends -1.
        partition_leader_epoch: LeaderEpoch = i32 at PARTITION_LEADER_EPOCH;
        /// Returns the stored CRC-32C.
        crc: u32 = u32 at CRC;
        /// Returns the last offset minus the base offset. Compaction preserves it.
        last_offset_delta: i32 = i32 at LAST_OFFSET_DELTA;
        /// Returns the base of the timestamp deltas in ms, which is the delete horizon if that attribute is
        /// set.
        base_timestamp: i64 = i64 at BASE_TIMESTAMP;
        /// Returns the largest record timestamp in ms, or the log append time.
        max_timestamp: i64 = i64 at MAX_TIMESTAMP;
        /// Returns the producer id; [`ProducerId::NONE`] if the producer is not idempotent.
        producer_id: ProducerId = i64 at PRODUCER_ID;
        /// Returns the producer epoch.
        producer_epoch: ProducerEpoch = i16 at PRODUCER_EPOCH;
        /// Returns the sequence number of the first record.
        base_sequence: Sequence = i32 at BASE_SEQUENCE;
        /// Returns the declared number of records. Compaction can leave 0.
        record_count: i32 = i32 at RECORD_COUNT;
    }

    /// Returns the attributes.
    #[inline]
    pub fn attributes(&self) -> Attributes {
        Attributes(i16::from_be_bytes([self.header[ATTRIBUTES], self.header[ATTRIBUTES + 1]]))
    }

    /// Returns the length field: the number of bytes after it.
    #[inline]
    pub fn length(&self) -> i32 {
        be_i32(&self.header[LENGTH..])
    }

    /// Returns the batch's total size according to its header.
    #[inline]
    pub fn size(&self) -> usize {
        LOG_OVERHEAD + self.length() as usize
    }

    /// Returns the message format version, which is always 2.
    #[inline]
    pub fn magic(&self) -> i8 {
        self.header[MAGIC] as i8
    }

    /// Returns the offset of the last record.
    #[inline]
    pub fn last_offset(&self) -> Offset {
        Offset(self.base_offset().0.wrapping_add(i64::from(self.last_offset_delta())))
    }

    /// Returns the offset after the last record.
    #[inline]
    pub fn next_offset(&self) -> Offset {
        Offset(self.last_offset().0.wrapping_add(1))
    }

    /// Returns the sequence number of the last record; [`Sequence::NONE`] if the batch has none.
    pub fn last_sequence(&self) -> Sequence {
        match self.base_sequence() {
            sequence if sequence.0 < 0 => Sequence::NONE,
            sequence => sequence.advanced(self.last_offset_delta().max(0)),
        }
    }

    /// Returns the time in ms from which compaction may delete the batch's tombstones or marker (KIP-534).
    pub fn delete_horizon(&self) -> Option<i64> {
        self.attributes().has_delete_horizon().then(|| self.base_timestamp())
    }

    /// Returns whether an idempotent or transactional producer wrote the batch.
    #[inline]
    pub fn has_producer_id(&self) -> bool {
        self.producer_id().0 > ProducerId::NONE.0
    }

    /// Returns the bytes after the header: the records, compressed as one block if the attributes name a
    /// codec. They may be incomplete after [`Batch::parse_header`].
    #[inline]
    pub fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Returns whether the payload is complete.
    #[inline]
    pub fn is_whole(&self) -> bool {
        self.payload.len() == self.size() - BATCH_HEADER_SIZE
    }

    /// Verifies the CRC. Returns false if the payload is incomplete.
    pub fn is_crc_valid(&self) -> bool {
        self.is_whole() && crate::crc::crc32c_of_two(&self.header[ATTRIBUTES..], self.payload) == self.crc()
    }

    /// Returns a copy of the header, in which the offset and epoch can be set.
    #[inline]
    pub fn header(&self) -> BatchHeader {
        BatchHeader::new(*self.header)
    }
}

impl fmt::Debug for Batch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch")
            .field("base_offset", &self.base_offset())
            .field("last_offset_delta", &self.last_offset_delta())
            .field("size", &self.size())
            .field("partition_leader_epoch", &self.partition_leader_epoch())
            .field("crc", &self.crc())
            .field("attributes", &self.attributes())
            .field("base_timestamp", &self.base_timestamp())
            .field("max_timestamp", &self.max_timestamp())
            .field("producer_id", &self.producer_id())
            .field("producer_epoch", &self.producer_epoch())
            .field("base_sequence", &self.base_sequence())
            .field("record_count", &self.record_count())
            .finish()
    }
}

/// Where and why iteration over batches stopped before the end of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("at position {position}: {reason}")]
pub struct InvalidTail {
    /// The length of the prefix of complete batches.
    pub position: usize,
    /// The error at that position.
    #[source]
    pub reason: BatchError,
}

impl InvalidTail {
    /// Returns whether the input merely ends inside a batch.
    pub fn is_torn(&self) -> bool {
        matches!(self.reason, BatchError::Torn { .. })
    }
}

/// An iterator over consecutive batches, which does not verify CRCs. The iterator ends with an error at the first
/// incomplete or invalid batch.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    ended: bool,
}

impl<'a> Batches<'a> {
    /// Returns an iterator over the batches in `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0, ended: false }
    }

    /// Returns the position of the next batch, or after an error that of the invalid tail.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, InvalidTail>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.ended || self.position == self.bytes.len() {
            return None;
        }
        Some(match Batch::parse(&self.bytes[self.position..]) {
            Ok(batch) => {
                self.position += batch.size();
                Ok(batch)
            }
            Err(reason) => {
                self.ended = true;
                Err(InvalidTail { position: self.position, reason })
            }
        })
    }
}

#[inline]
fn check_length(length: i32, minimum: i32) -> Result<(), BatchError> {
    // The upper bound keeps `size()` within an `i32`, as Kafka requires.
    if length < minimum || length > i32::MAX - LOG_OVERHEAD as i32 {
        return Err(BatchError::InvalidLength(length));
    }
    Ok(())
}

#[inline]
fn be_i32(bytes: &[u8]) -> i32 {
    i32::from_be_bytes(*bytes.first_chunk().expect("the caller has four bytes"))
}

#[cfg(test)]
mod tests;
