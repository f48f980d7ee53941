//! One record of a batch of magic 2.
//!
//! ```text
//! length varint | attributes i8 = 0 | timestamp delta varlong | offset delta varint
//!   | key length varint (-1 null) | key | value length varint (-1 null) | value
//!   | header count varint | per header: key length varint | key (UTF-8)
//!                                       | value length varint (-1 null) | value
//! ```
//! The length counts the bytes that follow the length field. All varints are zigzag-coded.

use bytes::Bytes;

mod cursor;
mod decode;
mod view;

pub(crate) use cursor::{AnySource, DeltaBases, Source, expect_end, read_body, read_prefix};
pub use cursor::{Reading, RecordCursor, RecordHead, RecordsError};
pub use decode::{Record, RecordHeaders, Records};
pub use view::{RecordView, RecordViews};

use crate::varint::{put_varint, put_varlong, varint_size, varlong_size};

/// A record header (KIP-82).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The header's name, in UTF-8. A record may have several headers with the same name.
    pub key: Bytes,
    /// The header's value, which may be any bytes; `None` for null.
    pub value: Option<Bytes>,
}

impl RecordHeader {
    /// A header with a value.
    pub fn new(key: &str, value: impl Into<Bytes>) -> Self {
        Self { key: Bytes::copy_from_slice(key.as_bytes()), value: Some(value.into()) }
    }
}

/// Returns a record's encoded size, excluding its length field.
pub fn body_size(
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader],
) -> usize {
    let headers_size: usize = headers
        .iter()
        .map(|header| {
            varint_size(header.key.len() as i32) + header.key.len() + field_size(header.value.as_deref())
        })
        .sum();
    1 + varlong_size(timestamp_delta)
        + varint_size(offset_delta)
        + field_size(key)
        + field_size(value)
        + varint_size(headers.len() as i32)
        + headers_size
}

/// Appends a record.
pub fn put_record(
    out: &mut Vec<u8>,
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader],
) {
    let size = body_size(timestamp_delta, offset_delta, key, value, headers);
    out.reserve(varint_size(size as i32) + size);

    put_varint(out, size as i32);
    out.push(0); // The record's attributes, which are unused.
    put_varlong(out, timestamp_delta);
    put_varint(out, offset_delta);
    put_field(out, key);
    put_field(out, value);

    put_varint(out, headers.len() as i32);
    for header in headers {
        put_field(out, Some(&header.key));
        put_field(out, header.value.as_deref());
    }
}

#[inline]
fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| varint_size(bytes.len() as i32) + bytes.len())
}

#[inline]
fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, bytes.len() as i32);
            out.extend_from_slice(bytes);
        }
    }
}

#[cfg(test)]
mod tests;
