//! A cursor over one shared buffer that reads the protocol's primitive types.
//!
//! A failed read may advance the cursor, but never out of bounds. Byte strings are returned as slices of the
//! buffer, without copying. Every length is checked against the remaining bytes before anything is allocated.

use base::uuid::Uuid;
use bytes::Bytes;
use thiserror::Error;

/// Why decoding failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The buffer ends inside a value.
    #[error("buffer ends: {needed} more bytes needed at position {position}, {left} left")]
    UnexpectedEnd {
        /// The value's position in the buffer.
        position: usize,
        /// Bytes that the value needs.
        needed: usize,
        /// The bytes available.
        left: usize,
    },
    /// A variable-length number has more bytes than its type allows.
    #[error("variable-length number at position {0} is too long")]
    VarintTooLong(usize),
    /// A negative length or count other than the -1 that means null, or an oversized string length.
    #[error("invalid length {length} of {field} at position {position}")]
    InvalidLength {
        /// The field or type.
        field: &'static str,
        /// The value found.
        length: i64,
        /// The position in the buffer.
        position: usize,
    },
    /// A null in a field that is not nullable in this version.
    #[error("{0} must not be null")]
    UnexpectedNull(&'static str),
    /// A string that is not UTF-8. [`Reader`] never returns this: like Java, it replaces invalid sequences.
    #[error("string at position {0} is not UTF-8")]
    InvalidUtf8(usize),
    /// More elements than the bytes left can hold, or than Kafka allows.
    #[error("{field} claims {count} elements, at most {limit} are possible")]
    TooManyElements {
        /// The array.
        field: &'static str,
        /// The declared number of elements.
        count: usize,
        /// The largest possible number.
        limit: usize,
    },
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// An unknown API key or record type.
    #[error("unknown {kind} {key}")]
    UnknownKey {
        /// What kind of key it is.
        kind: &'static str,
        /// The key.
        key: i64,
    },
    /// Any other violation; the text names the field and the value.
    #[error("{0}")]
    Invalid(String),
}

/// A cursor over an encoded message. Cloning is cheap and gives an independent position.
#[derive(Clone, Debug)]
pub struct Reader {
    buffer: Bytes,
    position: usize,
    allowance: usize,
}

/// The fixed part of the allocation budget for collections, in bytes.
const ALLOWANCE_BASE: usize = 48 * 1024;

/// The allocation budget for collections grows by this many bytes per input byte. Strings are not counted against the
/// budget.
const ALLOWANCE_FACTOR: usize = 15;

/// Defines a method that reads each of the given big-endian number types.
macro_rules! fixed {
    ($($(#[$doc:meta])* $name:ident -> $type:ty;)*) => {
        $(
            $(#[$doc])*
            #[inline]
            pub fn $name(&mut self) -> Result<$type, DecodeError> {
                const SIZE: usize = size_of::<$type>();
                let rest = &self.buffer[self.position..];
                match rest.first_chunk::<SIZE>() {
                    Some(bytes) => {
                        self.position += SIZE;
                        Ok(<$type>::from_be_bytes(*bytes))
                    }
                    None => Err(self.unexpected_end(SIZE)),
                }
            }
        )*
    };
}

impl Reader {
    /// Returns a cursor at the start of `buffer`.
    pub fn new(buffer: Bytes) -> Self {
        let allowance = buffer.len().saturating_mul(ALLOWANCE_FACTOR).saturating_add(ALLOWANCE_BASE);
        Self { buffer, position: 0, allowance }
    }

    /// Returns the remaining allocation budget for collections, in bytes. Bounding element counts is not
    /// enough: an empty string takes one byte on the wire and 24 in memory.
    #[inline]
    pub fn allowance(&self) -> usize {
        self.allowance
    }

    /// Deducts `bytes` from the allocation budget.
    #[inline]
    pub fn spend(&mut self, bytes: usize) {
        self.allowance = self.allowance.saturating_sub(bytes);
    }

    /// Bytes not read yet.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.buffer.len() - self.position
    }

    /// Bytes read so far.
    #[inline]
    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes not read yet.
    #[inline]
    pub fn rest(&self) -> &[u8] {
        &self.buffer[self.position..]
    }

    fixed! {
        /// A signed byte.
        i8 -> i8;
        /// An unsigned byte.
        u8 -> u8;
        /// Two bytes, signed.
        i16 -> i16;
        /// Two bytes, unsigned.
        u16 -> u16;
        /// Four bytes, signed.
        i32 -> i32;
        /// Four bytes, unsigned.
        u32 -> u32;
        /// Eight bytes, signed.
        i64 -> i64;
        /// A double.
        f64 -> f64;
    }

    /// Reads a boolean of one byte. As in Kafka, any value other than 0 is true.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? != 0)
    }

    /// Reads a UUID of 16 bytes.
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        match self.rest().first_chunk::<16>() {
            Some(bytes) => {
                let id = Uuid::from_bytes(*bytes);
                self.position += 16;
                Ok(id)
            }
            None => Err(self.unexpected_end(16)),
        }
    }

    /// Reads an unsigned varint of at most 32 bits.
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let start = self.position;
        let mut value: u32 = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.u8()?;
            // The fifth byte holds the top four bits; what is above them is dropped, as Kafka does.
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong(start))
    }

    /// Reads a zigzag varint.
    #[inline]
    pub fn varint(&mut self) -> Result<i32, DecodeError> {
        let raw = self.uvarint()?;
        Ok(((raw >> 1) as i32) ^ -((raw & 1) as i32))
    }

    /// Reads a zigzag varlong.
    #[inline]
    pub fn varlong(&mut self) -> Result<i64, DecodeError> {
        let start = self.position;
        let mut raw: u64 = 0;
        for group in 0..10 {
            let byte = self.u8()?;
            raw |= u64::from(byte & 0x7f) << (7 * group);
            if byte & 0x80 == 0 {
                return Ok(((raw >> 1) as i64) ^ -((raw & 1) as i64));
            }
        }
        Err(DecodeError::VarintTooLong(start))
    }

    /// The next `length` bytes as a slice of the same buffer.
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.remaining() {
            return Err(self.unexpected_end(length));
        }
        let bytes = self.buffer.slice(self.position..self.position + length);
        self.position += length;
        Ok(bytes)
    }

    /// Skips `length` bytes.
    pub fn skip(&mut self, length: usize) -> Result<(), DecodeError> {
        if length > self.remaining() {
            return Err(self.unexpected_end(length));
        }
        self.position += length;
        Ok(())
    }

    /// Reads the length of a byte string or array in the classic form: 4 bytes, where -1 means null.
    pub fn length(&mut self, field: &'static str) -> Result<Option<usize>, DecodeError> {
        let position = self.position;
        match self.i32()? {
            -1 => Ok(None),
            length if length >= 0 => Ok(Some(length as usize)),
            length => Err(DecodeError::InvalidLength { field, length: length.into(), position }),
        }
    }

    /// Reads a length in the compact form: an unsigned varint of the length plus one, where 0 means null.
    pub fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok((self.uvarint()? as usize).checked_sub(1))
    }

    /// Reads a nullable string in the classic form: a length of 2 bytes, where -1 means null.
    pub fn nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        let position = self.position;
        match self.i16()? {
            -1 => Ok(None),
            length if length >= 0 => self.utf8(length as usize).map(Some),
            length => Err(DecodeError::InvalidLength { field: "string", length: length.into(), position }),
        }
    }

    /// Reads a nullable string in the compact form.
    pub fn compact_nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        let position = self.position;
        match self.compact_length()? {
            None => Ok(None),
            Some(length) if length <= 0x7fff => self.utf8(length).map(Some),
            Some(length) => {
                Err(DecodeError::InvalidLength { field: "string", length: length as i64, position })
            }
        }
    }

    /// Reads nullable bytes in the classic form: a length of 4 bytes, where -1 means null.
    pub fn nullable_bytes(&mut self) -> Result<Option<Bytes>, DecodeError> {
        match self.length("bytes")? {
            None => Ok(None),
            Some(length) => self.take(length).map(Some),
        }
    }

    /// Reads nullable bytes in the compact form.
    pub fn compact_nullable_bytes(&mut self) -> Result<Option<Bytes>, DecodeError> {
        match self.compact_length()? {
            None => Ok(None),
            Some(length) => self.take(length).map(Some),
        }
    }

    /// Reads a string, replacing invalid UTF-8 with U+FFFD as Java does. A topic name in another encoding is
    /// thus rejected as an invalid name, and the connection stays open.
    fn utf8(&mut self, length: usize) -> Result<String, DecodeError> {
        if length > self.remaining() {
            return Err(self.unexpected_end(length));
        }
        let text = String::from_utf8_lossy(&self.rest()[..length]).into_owned();
        self.position += length;
        Ok(text)
    }

    #[cold]
    fn unexpected_end(&self, needed: usize) -> DecodeError {
        DecodeError::UnexpectedEnd { position: self.position, needed, left: self.remaining() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(bytes: &[u8]) -> Reader {
        Reader::new(Bytes::copy_from_slice(bytes))
    }

    #[test]
    fn zigzag_numbers() {
        let check = |bytes: &[u8], expect: i64| {
            assert_eq!(reader(bytes).varlong(), Ok(expect));
            if let Ok(small) = i32::try_from(expect) {
                assert_eq!(reader(bytes).varint(), Ok(small));
            }
        };
        check(&[0], 0);
        check(&[1], -1);
        check(&[2], 1);
        check(&[0xfe, 0xff, 0xff, 0xff, 0x0f], i64::from(i32::MAX));
        check(&[0xff, 0xff, 0xff, 0xff, 0x0f], i64::from(i32::MIN));
        check(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], i64::MIN);
    }

    #[test]
    fn lying_lengths_are_errors() {
        assert!(matches!(reader(&[0, 5, b'a']).nullable_string(), Err(DecodeError::UnexpectedEnd { .. })));
        assert!(matches!(reader(&[0xff, 0xfe]).nullable_string(), Err(DecodeError::InvalidLength { .. })));
        assert!(matches!(
            reader(&[0x7f, 0xff, 0xff, 0xff]).nullable_bytes(),
            Err(DecodeError::UnexpectedEnd { .. })
        ));
        assert_eq!(reader(&[0x80; 6]).uvarint(), Err(DecodeError::VarintTooLong(0)));
        assert_eq!(reader(&[0xff; 11]).varlong(), Err(DecodeError::VarintTooLong(0)));
    }

    #[test]
    fn bytes_that_are_no_utf8_are_replaced_as_in_java() {
        // `new String(bytes, UTF_8)` of Java 17.
        let check = |bytes: &[u8], expect: &str| {
            let compact = [&[bytes.len() as u8 + 1], bytes].concat();
            assert_eq!(reader(&compact).compact_nullable_string(), Ok(Some(expect.to_owned())), "{bytes:x?}");
            let classic = [&[0, bytes.len() as u8], bytes].concat();
            assert_eq!(reader(&classic).nullable_string(), Ok(Some(expect.to_owned())), "{bytes:x?}");
        };
        check("größe".as_bytes(), "größe");
        check(b"gr\xf6\xdfe", "gr\u{fffd}\u{fffd}e");
        check(&[0xff, 0xfe], "\u{fffd}\u{fffd}");
        check(&[b'a', 0xe2, 0x82], "a\u{fffd}");
        check(&[0xe2, 0x82, b'a'], "\u{fffd}a");
        check(&[0xf0, 0x9f, 0x98], "\u{fffd}");
        check(&[0xc0, 0x80], "\u{fffd}\u{fffd}");
    }

    #[test]
    fn bytes_are_slices_of_the_buffer() {
        let buffer = Bytes::from_static(&[0, 0, 0, 2, 7, 8]);
        let taken = Reader::new(buffer.clone()).nullable_bytes().unwrap().unwrap();
        assert_eq!(taken.as_ptr(), buffer[4..].as_ptr());
    }
}
