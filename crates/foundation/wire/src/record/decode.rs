//! Decodes records with their keys, values and headers, for consumers, coordinators and tools.
//!
//! An uncompressed batch is not copied: keys, values and headers are slices of its buffer. A compressed batch is
//! decompressed once, within a limit, and the fields are slices of the decompressed buffer.

use std::ops::Range;

use base::ids::Offset;
use bytes::Bytes;

use super::RecordHeader;
use super::cursor::{
    DeltaBases, Memory, RecordsError, Visitor, count_of, nullable, plain_record, read_in_memory,
};
use crate::batch::{BATCH_HEADER_SIZE, Batch};
use crate::compress::{CompressionType, Decompressors};

/// A record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in ms, or [`crate::batch::NO_TIMESTAMP`].
    pub timestamp: i64,
    /// The key, which determines the partition and the record's identity in compaction.
    pub key: Option<Bytes>,
    /// The value. Null is a tombstone, which deletes the key from a compacted topic.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: RecordHeaders,
}

/// A record's encoded headers, decoded on demand.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RecordHeaders {
    /// The encoded headers, which were validated to be exactly `count` headers.
    bytes: Bytes,
    count: u32,
}

impl RecordHeaders {
    /// Returns the number of headers.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether the record has no headers.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the headers in order.
    pub fn iter(&self) -> impl Iterator<Item = RecordHeader> {
        let mut source = Memory::new(&self.bytes);
        (0..self.count).map(move |_| {
            let mut field = || {
                nullable(&mut source, u64::MAX).expect("the headers were validated when the record was read")
            };
            let key = field().expect("a header has a key");
            RecordHeader {
                key: slice(&self.bytes, key),
                value: field().map(|range| slice(&self.bytes, range)),
            }
        })
    }

    /// Returns the value of the last header with this key; `Some(None)` if that value is null.
    pub fn last(&self, key: &str) -> Option<Option<Bytes>> {
        self.iter().filter(|header| header.key == key.as_bytes()).last().map(|header| header.value)
    }
}

fn slice(bytes: &Bytes, range: Range<u64>) -> Bytes {
    bytes.slice(range.start as usize..range.end as usize)
}

/// The records of one batch, read one by one. Ends after the batch's record count, or after the first error.
pub struct Records {
    bytes: Bytes,
    at: usize,
    bases: DeltaBases,
    left: i32,
}

impl Records {
    /// Returns the records of the batch at the start of `bytes`, decompressed to at most `limit` bytes.
    ///
    /// # Errors
    /// The batch is incomplete or invalid, or decompression failed.
    pub fn new(bytes: &Bytes, decompressors: &mut Decompressors, limit: usize) -> Result<Self, RecordsError> {
        let batch =
            Batch::parse(bytes).map_err(|_| RecordsError::Malformed("incomplete or invalid batch"))?;
        let compression = batch.attributes().compression().map_err(RecordsError::UnknownCompression)?;
        let left = count_of(&batch)?;
        let bases = DeltaBases::of(&batch);

        let bytes = if compression == CompressionType::None || left == 0 {
            bytes.slice(BATCH_HEADER_SIZE..batch.size())
        } else {
            Bytes::from(decompressors.decompress(compression, batch.payload(), limit)?)
        };
        Ok(Self { bytes, at: 0, bases, left })
    }

    /// Reads the next record with the general parser.
    fn read(&mut self) -> Result<Record, RecordsError> {
        self.left -= 1;
        let mut fields = Fields::default();
        let (prefix, size) = read_in_memory(&self.bytes[self.at..], self.left == 0, &mut fields)?;
        let bytes = self.bytes.slice(self.at..self.at + size);
        self.at += size;

        Ok(Record {
            offset: self.bases.offset(prefix.offset_delta),
            timestamp: self.bases.timestamp(prefix.timestamp_delta),
            key: fields.key.map(|range| slice(&bytes, range)),
            value: fields.value.map(|range| slice(&bytes, range)),
            headers: RecordHeaders { bytes: slice(&bytes, fields.headers), count: fields.header_count },
        })
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordsError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }

        // The last record never takes the fast path, because `read` also checks that nothing follows it.
        if self.left > 1
            && let Some(plain) = plain_record(&self.bytes[self.at..])
        {
            let key_start = self.at + plain.key;
            // Only the header count, which is one byte, follows the value.
            let value_end = self.at + plain.size - 1;
            self.at += plain.size;
            self.left -= 1;

            // A negative length stands for a null key or value.
            let [key, value] =
                [plain.key_length, plain.value_length].map(|length| usize::try_from(length).ok());
            return Some(Ok(Record {
                offset: self.bases.offset(plain.offset_delta),
                timestamp: self.bases.timestamp(plain.timestamp_delta.into()),
                key: key.map(|length| self.bytes.slice(key_start..key_start + length)),
                value: value.map(|length| self.bytes.slice(value_end - length..value_end)),
                headers: RecordHeaders::default(),
            }));
        }

        // After an error the iteration ends.
        let item = self.read();
        if item.is_err() {
            self.left = 0;
        }
        Some(item)
    }
}

/// Collects the positions of a record's fields from the parser.
#[derive(Default)]
struct Fields {
    key: Option<Range<u64>>,
    value: Option<Range<u64>>,
    headers: Range<u64>,
    header_count: u32,
}

impl Visitor for Fields {
    fn key(&mut self, range: Option<Range<u64>>) {
        self.key = range;
    }

    fn value(&mut self, range: Option<Range<u64>>) {
        self.value = range;
    }

    fn headers(&mut self, range: Range<u64>, count: u32) {
        self.headers = range;
        self.header_count = count;
    }
}
