//! Where a record names the schema of its key or value: in a header, or else in front of the data.
//!
//! ```text
//! 0 | id i32 | message indexes, for Protobuf | data, unless this is a header
//! 1 | GUID   | message indexes, for Protobuf                only in a header
//! ```
//!
//! Only the schema tells whether message indexes follow, so they are parsed on demand. Parsing allocates nothing.

use std::fmt;

use bytes::Bytes;

use crate::record::{RecordHeader, RecordHeaders};

/// The deepest nesting of Protobuf messages that a record can name.
pub const MESSAGE_INDEXES_MAX: usize = 32;

const MAGIC_NUMBER: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Returns the key if `is_key`, and otherwise the value.
    pub const fn of(is_key: bool) -> Self {
        if is_key { Self::Key } else { Self::Value }
    }

    /// `key` or `value`, as in subjects and configs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The header that can hold this part's schema id. If a record has several, the last one counts.
    pub const fn header_name(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// Returns the value of this part's schema id header.
    #[inline]
    pub fn header(self, headers: &[RecordHeader]) -> Option<&[u8]> {
        headers.iter().rfind(|header| header.key == self.header_name())?.value.as_deref()
    }

    /// Like [`Self::header`], for a consumed record.
    pub fn consumed_header(self, headers: &RecordHeaders) -> Option<Bytes> {
        headers.last(self.header_name())?
    }

    /// Removes this part's schema id header, which would be wrong for data that has been serialized again.
    pub fn remove_header(self, headers: &mut Vec<RecordHeader>) {
        headers.retain(|header| header.key != self.header_name());
    }

    /// Returns the part whose schema id a header with this name holds.
    #[inline]
    pub fn of_header(name: &[u8]) -> Option<Self> {
        [Self::Key, Self::Value].into_iter().find(|part| part.header_name().as_bytes() == name)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The id that one registry gave the schema.
    Number(i32),
    /// The schema's GUID, which is the same in every registry.
    Guid(u128),
}

impl SchemaId {
    /// Returns the magic byte and the id.
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Number(id) => [&[MAGIC_NUMBER][..], &id.to_be_bytes()].concat(),
            Self::Guid(guid) => [&[MAGIC_GUID][..], &guid.to_be_bytes()].concat(),
        }
    }

    /// Returns the id at the start of `bytes`, and what follows it.
    #[inline]
    fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes {
            [MAGIC_NUMBER, rest @ ..] => {
                let (id, rest) = rest.split_first_chunk()?;
                Some((Self::Number(i32::from_be_bytes(*id)), rest))
            }
            [MAGIC_GUID, rest @ ..] => {
                let (guid, rest) = rest.split_first_chunk()?;
                Some((Self::Guid(u128::from_be_bytes(*guid)), rest))
            }
            _ => None,
        }
    }
}

/// Formats the id as the registry's routes take it.
impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => {
                let hex = format!("{guid:032x}");
                [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-").fmt(f)
            }
        }
    }
}

/// Why a key or value names no schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// There is no header, and the data has no prefix.
    #[error("Unknown magic byte: the data does not begin with a schema id")]
    NoId,
    /// The header has another magic byte, or is too short.
    #[error("the schema id header holds neither a schema id nor a GUID")]
    InvalidHeader,
    /// The message indexes are cut off, negative or too many.
    #[error("the schema id is not followed by valid Protobuf message indexes")]
    InvalidMessageIndexes,
}

/// A key or value, divided into its schema id and the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The schema id.
    pub id: SchemaId,
    /// Whether the id is in a header, so that the data has no prefix.
    pub is_in_header: bool,
    /// What follows the id, in the header or in the data.
    pub rest: &'a [u8],
    body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses a key or value that is not null. `header` is the value of the record's last header with the name
    /// [`Part::header_name`]. The header has priority, because data without a prefix can begin with any bytes.
    #[inline]
    pub fn parse(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Self, FrameError> {
        if let Some(header) = header {
            let (id, rest) = SchemaId::split(header).ok_or(FrameError::InvalidHeader)?;
            return Ok(Self { id, is_in_header: true, rest, body: data });
        }
        match SchemaId::split(data) {
            Some((id @ SchemaId::Number(_), rest)) => Ok(Self { id, is_in_header: false, rest, body: rest }),
            _ => Err(FrameError::NoId),
        }
    }

    /// The encoded data, if the schema is Avro or JSON Schema.
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    /// The message indexes and the encoded message, if the schema is Protobuf.
    #[inline]
    pub fn protobuf(&self) -> Result<(MessageIndexes<'a>, &'a [u8]), FrameError> {
        let (indexes, rest) = MessageIndexes::split(self.rest)?;
        Ok((indexes, if self.is_in_header { self.body } else { rest }))
    }
}

/// The path to a message in a Protobuf file: its position in the file, and then in each enclosing message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageIndexes<'a> {
    /// A count and that many indexes, as zigzag varints. A count of zero stands for the path `[0]`.
    encoded: &'a [u8],
}

impl<'a> MessageIndexes<'a> {
    /// Returns the indexes at the start of `bytes`, and what follows them.
    #[inline]
    pub fn split(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), FrameError> {
        let mut rest = bytes;
        let count = take_index(&mut rest).filter(|count| *count as usize <= MESSAGE_INDEXES_MAX);
        for _ in 0..count.ok_or(FrameError::InvalidMessageIndexes)? {
            take_index(&mut rest).ok_or(FrameError::InvalidMessageIndexes)?;
        }
        Ok((Self { encoded: &bytes[..bytes.len() - rest.len()] }, rest))
    }

    /// Returns the indexes in their encoded form, which [`Self::split`] reads.
    #[inline]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.encoded
    }

    /// Returns the indexes, outermost first. There is at least one.
    pub fn iter(&self) -> impl Iterator<Item = u32> + use<'a> {
        let mut rest = self.encoded;
        // A count of zero is short for the path `[0]`.
        if take_index(&mut rest) == Some(0) {
            rest = &[0];
        }
        std::iter::from_fn(move || take_index(&mut rest))
    }
}

/// Consumes a zigzag varint of 32 bits that is not negative.
#[inline]
fn take_index(bytes: &mut &[u8]) -> Option<u32> {
    let mut zigzag = 0_u64;
    for shift in [0, 7, 14, 21, 28] {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            let zigzag = u32::try_from(zigzag).ok()?;
            return (zigzag & 1 == 0).then_some(zigzag >> 1);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUID: SchemaId = SchemaId::Guid(0x0123_4567_89ab_cdef_0011_2233_4455_6677);

    fn protobuf(data: &[u8], header: Option<&[u8]>) -> Result<(Vec<u32>, Vec<u8>), FrameError> {
        let (indexes, body) = Frame::parse(data, header)?.protobuf()?;
        Ok((indexes.iter().collect(), body.to_vec()))
    }

    #[test]
    fn a_header_has_priority_over_data_that_looks_like_a_prefix() {
        let data = [0, 0, 0, 0, 1, 8];
        let frame = Frame::parse(&data, None).unwrap();
        assert_eq!((frame.id, frame.is_in_header, frame.body()), (SchemaId::Number(1), false, &[8][..]));
        for id in [SchemaId::Number(7), GUID] {
            let header = id.to_bytes();
            let frame = Frame::parse(&data, Some(&header)).unwrap();
            assert_eq!((frame.id, frame.is_in_header, frame.body()), (id, true, &data[..]));
        }
        assert_eq!(GUID.to_string(), "01234567-89ab-cdef-0011-223344556677");
    }

    #[test]
    fn an_incomplete_or_misplaced_id_is_an_error() {
        let prefix = SchemaId::Number(7).to_bytes();
        for whole in [prefix.clone(), GUID.to_bytes()] {
            for length in 0..whole.len() {
                assert_eq!(Frame::parse(&whole[..length], None), Err(FrameError::NoId));
                assert_eq!(Frame::parse(&prefix, Some(&whole[..length])), Err(FrameError::InvalidHeader));
            }
        }
        assert_eq!(Frame::parse(&GUID.to_bytes(), None), Err(FrameError::NoId));
        assert_eq!(Frame::parse(b"plain text", None), Err(FrameError::NoId));
    }

    #[test]
    fn message_indexes_follow_the_id_wherever_it_is() {
        assert_eq!(protobuf(&[0, 0, 0, 0, 7, 0, 8, 1], None), Ok((vec![0], vec![8, 1])));
        assert_eq!(protobuf(&[0, 0, 0, 0, 7, 4, 2, 0x80, 1, 8, 1], None), Ok((vec![1, 64], vec![8, 1])));
        assert_eq!(protobuf(&[8, 1], Some(&[0, 0, 0, 0, 7, 2, 4])), Ok((vec![2], vec![8, 1])));
        assert_eq!(protobuf(&[], Some(&[0, 0, 0, 0, 7, 0])), Ok((vec![0], vec![])));
    }

    #[test]
    fn invalid_message_indexes_are_errors() {
        let too_many = [66; 40];
        let too_large = [2, 0xfe, 0xff, 0xff, 0xff, 0x7f];
        for bytes in [&[][..], &[1], &[2], &[2, 3], &[4, 0], &[0x80; 9], &too_many, &too_large] {
            assert_eq!(MessageIndexes::split(bytes), Err(FrameError::InvalidMessageIndexes), "{bytes:?}");
        }
    }
}
