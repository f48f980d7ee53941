//! A single-pass, allocation-free cursor over a batch's records, compressed or not.
//!
//! The cursor reads from a slice, or from a decompressor through a fixed read-ahead buffer, and skips keys, values and
//! headers. Like Kafka, it has two modes. In strict mode a record's fields must exactly fill its declared length. In
//! lenient mode, which Kafka's validator uses for a compressed batch that it stores unchanged, the length is ignored.

use std::ops::Range;

use base::ids::Offset;
use thiserror::Error;

use crate::batch::{Batch, TimestampType};
use crate::compress::{CompressionType, DecompressError, Decompressor, Decompressors};

/// The size of the read-ahead buffer.
const READ_AHEAD_SIZE: usize = 16 * 1024;

/// The limit on a batch's uncompressed size, which Kafka counts in an `int`. Memory use does not depend on the
/// uncompressed size, but without a limit a decompression bomb could occupy a thread for minutes.
const MAX_UNCOMPRESSED_SIZE: u64 = i32::MAX as u64;

/// Why a batch's records could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordsError {
    /// A record is malformed, or the record count is wrong.
    #[error("malformed records: {0}")]
    Malformed(&'static str),
    /// A record's length varint has too many bytes.
    #[error("the record length varint has too many bytes")]
    InvalidLength,
    /// The attributes have this unknown codec id.
    #[error("unknown compression type id: {0}")]
    UnknownCompression(u8),
    /// Decompression failed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
}

const ENDS_INSIDE_RECORD: RecordsError = RecordsError::Malformed("the batch ends inside a record");
const TRAILING_BYTES: RecordsError = RecordsError::Malformed("bytes remain after the last record");

/// A record's metadata, without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHead {
    /// The record's offset. In a producer's batch, this is the record's index.
    pub offset: Offset,
    /// The record's timestamp in ms; the batch's max timestamp with `LogAppendTime`.
    pub timestamp: i64,
    /// The length of the key in bytes; `None` for null.
    pub key_length: Option<u32>,
    /// The length of the value in bytes; `None` for null.
    pub value_length: Option<u32>,
    /// The number of headers.
    pub header_count: u32,
}

/// Whether a record's length field is enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The fields must exactly fill the declared length.
    Strict,
    /// The declared length is ignored.
    Lenient,
}

/// An iterator over record metadata. It ends after the batch's record count, or after the first error.
pub struct RecordCursor<'d> {
    source: AnySource<'d>,
    bases: DeltaBases,
    reading: Reading,
    /// The number of records that are not yet read.
    left: i32,
}

impl<'d> RecordCursor<'d> {
    /// Returns a cursor over the records of a complete batch.
    ///
    /// # Errors
    /// `UnknownCompression`, or `Malformed` for a negative record count.
    pub fn new(
        batch: &Batch<'d>,
        reading: Reading,
        decompressors: &'d mut Decompressors,
    ) -> Result<Self, RecordsError> {
        let left = count_of(batch)?;
        let source = AnySource::new(batch, decompressors)?;
        Ok(Self { source, bases: DeltaBases::of(batch), reading, left })
    }

    /// Returns the declared length of the first record that is longer than `limit`, without decompressing it.
    /// Stops at a malformed record, which validation reports.
    pub fn first_longer_than(mut self, limit: i32) -> Option<i32> {
        fn find(source: &mut impl Source, count: i32, reading: Reading, limit: i32) -> Option<i32> {
            for _ in 0..count {
                let prefix = read_prefix(source, reading).ok()?;
                if prefix.length > limit {
                    return Some(prefix.length);
                }
                read_body(source, reading, &prefix, &mut ()).ok()?;
            }
            None
        }

        match &mut self.source {
            AnySource::Memory(source) => find(source, self.left, self.reading, limit),
            AnySource::Stream(source) => find(source, self.left, self.reading, limit),
        }
    }

    fn read(&mut self) -> Result<RecordHead, RecordsError> {
        self.left -= 1;
        let (bases, reading, last) = (self.bases, self.reading, self.left == 0);
        match &mut self.source {
            AnySource::Memory(source) => read_record(source, bases, reading, last),
            AnySource::Stream(source) => read_record(source, bases, reading, last),
        }
    }
}

impl Iterator for RecordCursor<'_> {
    type Item = Result<RecordHead, RecordsError>;

    #[inline]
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

/// Reads the metadata of the next record. If that is the batch's `last` record, the source must end after it.
fn read_record(
    source: &mut impl Source,
    bases: DeltaBases,
    reading: Reading,
    last: bool,
) -> Result<RecordHead, RecordsError> {
    let head = match plain_record(source.peek()?) {
        Some(plain) => {
            source.advance(plain.size);
            RecordHead {
                offset: bases.offset(plain.offset_delta),
                timestamp: bases.timestamp(i64::from(plain.timestamp_delta)),
                key_length: u32::try_from(plain.key_length).ok(),
                value_length: u32::try_from(plain.value_length).ok(),
                header_count: 0,
            }
        }
        None => {
            let (prefix, body) = read_prefix_and_body(source, reading, &mut ())?;
            bases.head(&prefix, &body)
        }
    };

    if last {
        expect_end(source)?;
    }
    Ok(head)
}

/// Returns a batch's declared record count, rejecting a negative one.
pub(crate) fn count_of(batch: &Batch<'_>) -> Result<i32, RecordsError> {
    match batch.record_count() {
        ..0 => Err(RecordsError::Malformed("negative record count")),
        count => Ok(count),
    }
}

/// Strictly reads the record at the start of `bytes`, and returns its prefix and size. Nothing may follow the
/// `last` record.
pub(crate) fn read_in_memory(
    bytes: &[u8],
    last: bool,
    visitor: &mut impl Visitor,
) -> Result<(Prefix, usize), RecordsError> {
    let mut source = Memory::new(bytes);
    let (prefix, _) = read_prefix_and_body(&mut source, Reading::Strict, visitor)?;
    if last {
        expect_end(&mut source)?;
    }
    Ok((prefix, source.position() as usize))
}

/// Fails unless the source is exhausted, as it must be after a batch's last record.
pub(crate) fn expect_end(source: &mut impl Source) -> Result<(), RecordsError> {
    if source.peek()?.is_empty() { Ok(()) } else { Err(TRAILING_BYTES) }
}

/// The bases for a batch's offset and timestamp deltas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaBases {
    base_offset: i64,
    base_timestamp: i64,
    /// The batch's log append time, which replaces every record's timestamp; `None` with `CreateTime`.
    append_time: Option<i64>,
}

impl DeltaBases {
    pub(crate) fn of(batch: &Batch<'_>) -> Self {
        let appended = batch.attributes().timestamp_type() == TimestampType::LogAppendTime;
        Self {
            base_offset: batch.base_offset().0,
            base_timestamp: batch.base_timestamp(),
            append_time: appended.then(|| batch.max_timestamp()),
        }
    }

    /// Returns the metadata of a record with these fields.
    pub(crate) fn head(self, prefix: &Prefix, body: &Body) -> RecordHead {
        RecordHead {
            offset: self.offset(prefix.offset_delta),
            timestamp: self.timestamp(prefix.timestamp_delta),
            key_length: body.key_length,
            value_length: body.value_length,
            header_count: body.header_count,
        }
    }

    #[inline]
    pub(crate) fn offset(self, delta: i32) -> Offset {
        Offset(self.base_offset.wrapping_add(i64::from(delta)))
    }

    #[inline]
    pub(crate) fn timestamp(self, delta: i64) -> i64 {
        self.append_time.unwrap_or_else(|| self.base_timestamp.wrapping_add(delta))
    }
}

/// Where records are read from, front to back.
pub(crate) trait Source {
    /// Returns the next bytes: at least one, except at the end.
    fn peek(&mut self) -> Result<&[u8], RecordsError>;
    /// Consumes bytes that `peek` returned.
    fn advance(&mut self, count: usize);
    /// Returns the number of bytes consumed.
    fn position(&self) -> u64;
}

/// Records in memory.
pub(crate) struct Memory<'a> {
    bytes: &'a [u8],
    at: usize,
}

/// Records being decompressed.
pub(crate) struct Stream<'d> {
    decompressor: Decompressor<'d>,
    buffer: &'d mut [u8],
    /// The unread bytes are `buffer[start..end]`.
    start: usize,
    end: usize,
    /// The number of bytes that earlier fillings of the buffer held.
    consumed_before_buffer: u64,
}

/// The source that suits a batch's codec. Callers match on it, so that each source gets its own compiled loop.
pub(crate) enum AnySource<'d> {
    Memory(Memory<'d>),
    Stream(Stream<'d>),
}

impl<'d> AnySource<'d> {
    pub(crate) fn new(batch: &Batch<'d>, decompressors: &'d mut Decompressors) -> Result<Self, RecordsError> {
        let compression = batch.attributes().compression().map_err(RecordsError::UnknownCompression)?;
        Ok(if compression == CompressionType::None {
            Self::Memory(Memory::new(batch.payload()))
        } else {
            Self::Stream(Stream::new(compression, batch.payload(), decompressors))
        })
    }
}

impl<'a> Memory<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }
}

impl Source for Memory<'_> {
    #[inline]
    fn peek(&mut self) -> Result<&[u8], RecordsError> {
        Ok(&self.bytes[self.at..])
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.at += count;
    }

    #[inline]
    fn position(&self) -> u64 {
        self.at as u64
    }
}

impl<'d> Stream<'d> {
    fn new(compression: CompressionType, payload: &'d [u8], decompressors: &'d mut Decompressors) -> Self {
        let (decompressor, buffer) = decompressors.start_with_buffer(compression, payload);
        buffer.resize(READ_AHEAD_SIZE, 0);
        Self { decompressor, buffer, start: 0, end: 0, consumed_before_buffer: 0 }
    }
}

impl Source for Stream<'_> {
    #[inline]
    fn peek(&mut self) -> Result<&[u8], RecordsError> {
        if self.start == self.end {
            self.consumed_before_buffer += self.end as u64;
            (self.start, self.end) = (0, 0);
            if self.consumed_before_buffer > MAX_UNCOMPRESSED_SIZE {
                return Err(DecompressError::TooLarge(MAX_UNCOMPRESSED_SIZE as usize).into());
            }
            self.end = self.decompressor.read(self.buffer)?;
        }
        Ok(&self.buffer[self.start..self.end])
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.start += count;
    }

    #[inline]
    fn position(&self) -> u64 {
        self.consumed_before_buffer + self.start as u64
    }
}

/// The fields before the key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prefix {
    /// The declared length; never negative in strict mode.
    pub(crate) length: i32,
    /// The position after the length field, from which the declared length counts.
    pub(crate) start: u64,
    /// The position of the key length field.
    pub(crate) end: u64,
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
}

/// The fields from the key on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Body {
    pub(crate) key_length: Option<u32>,
    pub(crate) value_length: Option<u32>,
    pub(crate) header_count: u32,
}

/// Receives the positions of a record's fields in the source.
pub(crate) trait Visitor {
    fn key(&mut self, _range: Option<Range<u64>>) {}
    fn value(&mut self, _range: Option<Range<u64>>) {}
    fn headers(&mut self, _range: Range<u64>, _count: u32) {}
}

impl Visitor for () {}

pub(crate) fn read_prefix_and_body(
    source: &mut impl Source,
    reading: Reading,
    visitor: &mut impl Visitor,
) -> Result<(Prefix, Body), RecordsError> {
    let prefix = read_prefix(source, reading)?;
    let body = read_body(source, reading, &prefix, visitor)?;
    Ok((prefix, body))
}

/// Reads a record up to the key.
#[inline]
pub(crate) fn read_prefix(source: &mut impl Source, reading: Reading) -> Result<Prefix, RecordsError> {
    let length = match varint(source, u64::MAX) {
        Err(TOO_LONG) if reading == Reading::Strict => return Err(RecordsError::InvalidLength),
        length => length?,
    };
    if reading == Reading::Strict && length < 0 {
        return Err(RecordsError::Malformed("negative record length"));
    }

    let start = source.position();
    let end = end_of(reading, start, length);
    let _attributes = byte(source, end)?;
    let timestamp_delta = varlong(source, end)?;
    let offset_delta = varint(source, end)?;
    Ok(Prefix { length, start, end: source.position(), timestamp_delta, offset_delta })
}

/// Reads the rest of a record.
#[inline]
pub(crate) fn read_body(
    source: &mut impl Source,
    reading: Reading,
    prefix: &Prefix,
    visitor: &mut impl Visitor,
) -> Result<Body, RecordsError> {
    let end = end_of(reading, prefix.start, prefix.length);
    let key = nullable(source, end)?;
    let key_length = length_of(&key);
    visitor.key(key);
    let value = nullable(source, end)?;
    let value_length = length_of(&value);
    visitor.value(value);

    let header_count = varint(source, end)?;
    let header_count =
        u32::try_from(header_count).map_err(|_| RecordsError::Malformed("negative header count"))?;
    let headers_start = source.position();
    for _ in 0..header_count {
        nullable(source, end)?.ok_or(RecordsError::Malformed("header without a key"))?;
        nullable(source, end)?;
    }
    visitor.headers(headers_start..source.position(), header_count);

    if reading == Reading::Strict && source.position() != end {
        return Err(RecordsError::Malformed("a record is longer than its fields"));
    }
    Ok(Body { key_length, value_length, header_count })
}

/// Returns the source position that a record's fields must not exceed.
#[inline]
fn end_of(reading: Reading, start: u64, length: i32) -> u64 {
    match reading {
        Reading::Strict => start + u64::try_from(length).expect("checked when it was read"),
        Reading::Lenient => u64::MAX,
    }
}

#[inline]
fn length_of(range: &Option<Range<u64>>) -> Option<u32> {
    // A length is an i32, so it fits.
    range.as_ref().map(|range| (range.end - range.start) as u32)
}

const TOO_LONG: RecordsError = RecordsError::Malformed("a varint has too many bytes");

/// Reads one byte, which must lie before the source position `end`.
#[inline]
fn byte(source: &mut impl Source, end: u64) -> Result<u8, RecordsError> {
    if source.position() >= end {
        return Err(ENDS_INSIDE_RECORD);
    }
    let byte = *source.peek()?.first().ok_or(ENDS_INSIDE_RECORD)?;
    source.advance(1);
    Ok(byte)
}

/// Skips a length-prefixed byte string and returns its range. As in Kafka, any negative length means null.
#[inline]
pub(crate) fn nullable(source: &mut impl Source, end: u64) -> Result<Option<Range<u64>>, RecordsError> {
    let length = varint(source, end)?;
    if length < 0 {
        return Ok(None);
    }
    let start = source.position();
    let after = start + length as u64;
    if after > end {
        return Err(ENDS_INSIDE_RECORD);
    }
    skip(source, length as usize)?;
    Ok(Some(start..after))
}

#[inline]
fn skip(source: &mut impl Source, mut left: usize) -> Result<(), RecordsError> {
    while left > 0 {
        let count = source.peek()?.len().min(left);
        if count == 0 {
            return Err(ENDS_INSIDE_RECORD);
        }
        source.advance(count);
        left -= count;
    }
    Ok(())
}

/// The field positions of a record without headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlainRecord {
    /// The record's total size.
    pub(crate) size: usize,
    pub(crate) timestamp_delta: i32,
    pub(crate) offset_delta: i32,
    /// The position of the key length field.
    pub(crate) body: usize,
    /// The position of the key, if there is one.
    pub(crate) key: usize,
    /// Negative for null.
    pub(crate) key_length: i32,
    /// Negative for null.
    pub(crate) value_length: i32,
}

/// Parses the record at the start of `bytes` if the record is complete, has no headers and exactly fills its declared
/// length. This fast path covers nearly all records, and the general parser would give the same result in both modes.
/// Returns `None` for any other record, valid or not.
#[inline]
pub(crate) fn plain_record(bytes: &[u8]) -> Option<PlainRecord> {
    let mut at = 0;
    let length = usize::try_from(short_varint(bytes, &mut at)?).ok()?;
    let bytes = bytes.get(..at + length)?;

    // Record attributes are unused.
    at += 1;
    let timestamp_delta = short_varint(bytes, &mut at)?;
    let offset_delta = short_varint(bytes, &mut at)?;

    // `body` and `key` are positions in `bytes`. A negative length stands for a null key or value, which has no bytes.
    let body = at;
    let key_length = short_varint(bytes, &mut at)?;
    let key = at;
    at += key_length.max(0) as usize;
    let value_length = short_varint(bytes, &mut at)?;
    at += value_length.max(0) as usize;

    // Exactly one byte must remain: the header count of zero.
    if at + 1 != bytes.len() || bytes[at] != 0 {
        return None;
    }
    Some(PlainRecord {
        size: bytes.len(),
        timestamp_delta,
        offset_delta,
        body,
        key,
        key_length,
        value_length,
    })
}

/// Reads a zigzag varint of at most three bytes.
#[inline]
fn short_varint(bytes: &[u8], at: &mut usize) -> Option<i32> {
    let [b0, rest @ ..] = bytes.get(*at..)? else { return None };
    let mut raw = u32::from(*b0);
    *at += 1;
    if raw >= 0x80 {
        let b1 = u32::from(*rest.first()?);
        raw = raw & 0x7f | b1 << 7;
        *at += 1;
        if b1 >= 0x80 {
            let b2 = u32::from(*rest.get(1)?);
            raw = raw & 0x3fff | b2 << 14;
            *at += 1;
            if b2 >= 0x80 {
                return None;
            }
        }
    }
    Some(zigzag_decode(raw))
}

#[inline]
fn zigzag_decode(raw: u32) -> i32 {
    (raw >> 1) as i32 ^ -((raw & 1) as i32)
}

/// The maximum encoded size of a varint.
const VARINT_MAX_BYTES: usize = 5;
/// The maximum encoded size of a varlong.
const VARLONG_MAX_BYTES: usize = 10;

#[inline]
fn varint(source: &mut impl Source, end: u64) -> Result<i32, RecordsError> {
    Ok(zigzag_decode(unsigned_varint::<VARINT_MAX_BYTES>(source, end)? as u32))
}

#[inline]
fn varlong(source: &mut impl Source, end: u64) -> Result<i64, RecordsError> {
    let raw = unsigned_varint::<VARLONG_MAX_BYTES>(source, end)?;
    Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

/// Reads an unsigned varint of at most `MAX_BYTES` bytes, with fast paths for one and two bytes.
#[inline]
fn unsigned_varint<const MAX_BYTES: usize>(source: &mut impl Source, end: u64) -> Result<u64, RecordsError> {
    let left = end - source.position();
    match *source.peek()? {
        [first, ..] if first < 0x80 && left >= 1 => {
            source.advance(1);
            Ok(u64::from(first))
        }
        [first, second, ..] if second < 0x80 && left >= 2 => {
            source.advance(2);
            Ok(u64::from(first & 0x7f) | u64::from(second) << 7)
        }
        _ => long_unsigned_varint(source, end, MAX_BYTES),
    }
}

/// Reads a varint of any length up to `max_bytes`. As in Kafka, bits beyond the type's width are dropped.
fn long_unsigned_varint(source: &mut impl Source, end: u64, max_bytes: usize) -> Result<u64, RecordsError> {
    let mut raw: u64 = 0;
    for group in 0..max_bytes {
        let byte = byte(source, end)?;
        raw |= u64::from(byte & 0x7f) << (7 * group);
        if byte & 0x80 == 0 {
            return Ok(raw);
        }
    }
    Err(TOO_LONG)
}
