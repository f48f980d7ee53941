//! Borrowed views of records, for callers such as the log cleaner that inspect keys and copy the records they
//! retain.

use base::ids::Offset;

use super::cursor::{DeltaBases, RecordsError, Visitor, count_of, plain_record, read_in_memory};
use crate::batch::Batch;
use std::ops::Range;

/// A record borrowed from its batch's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in ms; the batch's max timestamp with `LogAppendTime`.
    pub timestamp: i64,
    /// The key; `None` for null.
    pub key: Option<&'a [u8]>,
    /// Whether the value is not null.
    pub has_value: bool,
    /// The encoded record from the key length on, which is independent of the batch's base offset and
    /// timestamp.
    pub body: &'a [u8],
}

/// The records of one batch, read strictly. Ends after the batch's record count, or after the first error.
pub struct RecordViews<'a> {
    bytes: &'a [u8],
    bases: DeltaBases,
    left: i32,
}

impl<'a> RecordViews<'a> {
    /// Returns an iterator over `records`, which is the payload of `batch`, decompressed if it was compressed.
    ///
    /// # Errors
    /// `Malformed` for a negative record count.
    pub fn new(batch: &Batch<'_>, records: &'a [u8]) -> Result<Self, RecordsError> {
        Ok(Self { bytes: records, bases: DeltaBases::of(batch), left: count_of(batch)? })
    }

    /// Reads the next record. `self.left` counts the records that remain, and must not be 0. In `plain`, a negative
    /// length stands for a null key or value.
    fn read(&mut self) -> Result<RecordView<'a>, RecordsError> {
        self.left -= 1;
        let bytes = self.bytes;

        // The last record takes the fast path only if nothing follows it. Otherwise the general parser reports the
        // error.
        if let Some(plain) = plain_record(bytes)
            && (self.left > 0 || plain.size == bytes.len())
        {
            self.bytes = &bytes[plain.size..];
            return Ok(RecordView {
                offset: self.bases.offset(plain.offset_delta),
                timestamp: self.bases.timestamp(i64::from(plain.timestamp_delta)),
                key: usize::try_from(plain.key_length).ok().map(|length| &bytes[plain.key..][..length]),
                has_value: plain.value_length >= 0,
                body: &bytes[plain.body..plain.size],
            });
        }

        // The general parser's second argument says that this is the last record, which nothing may follow.
        let mut fields = Fields::default();
        let (prefix, end) = read_in_memory(bytes, self.left == 0, &mut fields)?;
        self.bytes = &bytes[end..];
        Ok(RecordView {
            offset: self.bases.offset(prefix.offset_delta),
            timestamp: self.bases.timestamp(prefix.timestamp_delta),
            key: fields.key.map(|range| &bytes[range.start as usize..range.end as usize]),
            has_value: fields.has_value,
            body: &bytes[prefix.end as usize..end],
        })
    }
}

impl<'a> Iterator for RecordViews<'a> {
    type Item = Result<RecordView<'a>, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        let item = self.read();
        if item.is_err() {
            self.left = 0;
        }
        Some(item)
    }
}

/// Collects what a view needs from the parser.
#[derive(Default)]
struct Fields {
    key: Option<Range<u64>>,
    has_value: bool,
}

impl Visitor for Fields {
    fn key(&mut self, range: Option<Range<u64>>) {
        self.key = range;
    }

    fn value(&mut self, range: Option<Range<u64>>) {
        self.has_value = range.is_some();
    }
}
