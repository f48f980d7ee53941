//! The encoder's output: a growing buffer, with large payloads and file ranges spliced in without copying.
//!
//! ```text
//! memory   | header, fields … | more fields … | tags |
//! pieces             ^ at 57: File(1 MiB)      ^ at 91: Memory(128 KiB)
//! ```
//! Invariant: the total length is always known, and each piece's position is within the buffer.

use std::io;

use base::uuid::Uuid;
use bytes::{Bytes, BytesMut};

use crate::piece::Piece;

/// In-memory pieces up to this size are copied, which is cheaper than another I/O vector.
const COPY_LIMIT: usize = 2048;

/// Why a message cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The message has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field that must not be dropped has a value, but the version has no such field.
    #[error("field {field} has a value, but version {version} of {message} has no such field")]
    FieldAbsent {
        /// The message.
        message: &'static str,
        /// The field.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A null that the version cannot carry.
    #[error("field {field} of {message} must not be null in version {version}")]
    UnexpectedNull {
        /// The message.
        message: &'static str,
        /// The field.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string longer than 32,767 bytes or an array or byte string longer than 2 GiB.
    #[error("field {field} is too long: {length}")]
    TooLong {
        /// The field.
        field: &'static str,
        /// The field's length in bytes or elements.
        length: usize,
    },
}

/// A gather buffer: encoded bytes, with references to large payloads and file ranges between them.
#[derive(Clone, Debug, Default)]
pub struct Output {
    memory: Vec<u8>,
    /// The referenced pieces, each with the position in `memory` before which it belongs.
    pieces: Vec<(usize, Piece)>,
    pieces_length: usize,
    /// The end of the throttle time field in `memory`; 0 without one.
    throttle_end: usize,
    /// The first error code other than 0 that was written; otherwise 0.
    first_error: i16,
}

impl Output {
    /// Returns an empty output.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an empty output whose buffer has `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        Self { memory: Vec::with_capacity(capacity), ..Self::default() }
    }

    /// Makes room for `additional` bytes in the buffer.
    pub fn reserve(&mut self, additional: usize) {
        self.memory.reserve(additional);
    }

    /// Returns how many bytes [`Output::put_piece`] copies to the buffer for this piece.
    pub fn copied_len(piece: &Piece) -> usize {
        match piece {
            Piece::Memory(bytes) if bytes.len() <= COPY_LIMIT => bytes.len(),
            _ => 0,
        }
    }

    /// Returns the number of bytes written, including pieces.
    pub fn len(&self) -> usize {
        self.memory.len() + self.pieces_length
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes a signed byte.
    #[inline]
    pub fn put_i8(&mut self, value: i8) {
        self.memory.push(value as u8);
    }

    /// Writes an unsigned byte.
    #[inline]
    pub fn put_u8(&mut self, value: u8) {
        self.memory.push(value);
    }

    /// Writes a boolean as one byte.
    #[inline]
    pub fn put_bool(&mut self, value: bool) {
        self.memory.push(u8::from(value));
    }

    /// Writes two bytes.
    #[inline]
    pub fn put_i16(&mut self, value: i16) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes two bytes, unsigned.
    #[inline]
    pub fn put_u16(&mut self, value: u16) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes four bytes.
    #[inline]
    pub fn put_i32(&mut self, value: i32) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes an error code, so that [`Output::first_error`] can return it.
    #[inline]
    pub fn put_error_code(&mut self, code: i16) {
        self.put_i16(code);
        if code != 0 && self.first_error == 0 {
            self.first_error = code;
        }
    }

    /// The first error code that was written and is not 0; otherwise 0.
    pub fn first_error(&self) -> i16 {
        self.first_error
    }

    /// Writes the throttle time of a response, so that [`Output::raise_throttle_time`] can find it.
    #[inline]
    pub fn put_throttle_time(&mut self, ms: i32) {
        self.put_i32(ms);
        self.throttle_end = self.memory.len();
    }

    /// Raises the throttle time of the response, if it has one, to at least `ms`. Returns the time that was
    /// written before.
    pub fn raise_throttle_time(&mut self, ms: i32) -> i32 {
        let Some(field) = self.memory[..self.throttle_end].last_chunk_mut() else { return 0 };
        let before = i32::from_be_bytes(*field);
        *field = before.max(ms).to_be_bytes();
        before
    }

    /// Writes four bytes, unsigned.
    #[inline]
    pub fn put_u32(&mut self, value: u32) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes eight bytes.
    #[inline]
    pub fn put_i64(&mut self, value: i64) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a double.
    #[inline]
    pub fn put_f64(&mut self, value: f64) {
        self.memory.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes 16 bytes.
    #[inline]
    pub fn put_uuid(&mut self, value: Uuid) {
        self.memory.extend_from_slice(value.as_bytes());
    }

    /// Writes an unsigned varint.
    #[inline]
    pub fn put_uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.memory.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.memory.push(value as u8);
    }

    /// Writes a zigzag varint.
    #[inline]
    pub fn put_varint(&mut self, value: i32) {
        self.put_uvarint(((value << 1) ^ (value >> 31)) as u32);
    }

    /// Writes a zigzag varlong.
    #[inline]
    pub fn put_varlong(&mut self, value: i64) {
        let mut raw = ((value << 1) ^ (value >> 63)) as u64;
        while raw >= 0x80 {
            self.memory.push(raw as u8 | 0x80);
            raw >>= 7;
        }
        self.memory.push(raw as u8);
    }

    /// Writes the bytes as they are, without a length.
    #[inline]
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.memory.extend_from_slice(bytes);
    }

    /// Writes a piece without a length prefix. A large piece or a file range is referenced, not copied.
    pub fn put_piece(&mut self, piece: Piece) {
        match piece {
            Piece::Memory(bytes) if bytes.len() <= COPY_LIMIT => self.memory.extend_from_slice(&bytes),
            piece => {
                self.pieces_length += piece.len();
                self.pieces.push((self.memory.len(), piece));
            }
        }
    }

    /// Reserves a length prefix, and returns the position to pass to [`Output::finish_sized`].
    #[inline]
    pub fn begin_sized(&mut self) -> usize {
        self.memory.push(0);
        self.memory.len()
    }

    /// Fills in the unsigned varint length of what was written since `begin`, which must not include a
    /// referenced piece.
    #[inline]
    pub fn finish_sized(&mut self, begin: usize) {
        debug_assert!(self.pieces.last().is_none_or(|(position, _)| *position < begin));
        let length = self.memory.len() - begin;
        if length < 0x80 {
            self.memory[begin - 1] = length as u8;
            return;
        }

        // `begin_sized` reserved one byte, so a longer prefix has to move the contents back.
        let mut prefix = Self::new();
        prefix.put_uvarint(length as u32);
        self.memory.splice(begin - 1..begin, prefix.memory);
    }

    /// Overwrites the four bytes at buffer position `at`, which must precede all referenced pieces.
    pub fn patch_i32(&mut self, at: usize, value: i32) {
        debug_assert!(self.pieces.first().is_none_or(|(position, _)| *position >= at + 4));
        self.memory[at..at + 4].copy_from_slice(&value.to_be_bytes());
    }

    /// Returns the output as a sequence of non-empty pieces.
    pub fn into_pieces(self) -> Vec<Piece> {
        let mut memory = Bytes::from(self.memory);
        let mut pieces = Vec::with_capacity(2 * self.pieces.len() + 1);
        let mut taken = 0;
        for (position, piece) in self.pieces {
            let before = memory.split_to(position - taken);
            taken = position;
            pieces.extend([Piece::Memory(before), piece].into_iter().filter(|piece| !piece.is_empty()));
        }

        if !memory.is_empty() {
            pieces.push(Piece::Memory(memory));
        }
        pieces
    }

    /// Returns the bytes written. Panics if the output has a referenced piece.
    pub fn memory(&self) -> &[u8] {
        assert!(self.pieces.is_empty(), "all bytes lie in memory");
        &self.memory
    }

    /// Clears the output, keeping the buffer's capacity.
    pub fn clear(&mut self) {
        self.memory.clear();
        self.pieces.clear();
        self.throttle_end = 0;
        self.first_error = 0;
        self.pieces_length = 0;
    }

    /// Returns the output in one buffer, reading any file ranges.
    ///
    /// # Errors
    /// Those of [`Piece::to_bytes`].
    pub fn to_bytes(self) -> io::Result<Bytes> {
        if self.pieces.is_empty() {
            return Ok(Bytes::from(self.memory));
        }

        let mut joined = BytesMut::with_capacity(self.len());
        for piece in self.into_pieces() {
            joined.extend_from_slice(&piece.to_bytes()?);
        }
        Ok(joined.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::Reader;

    #[test]
    fn pieces_stand_between_the_bytes_around_them() {
        let large = Bytes::from(vec![9; COPY_LIMIT + 1]);
        let mut output = Output::new();
        output.put_i32(0);
        output.put_piece(Piece::Memory(large.clone()));
        output.put_piece(Piece::Memory(Bytes::from_static(b"small")));
        output.put_piece(Piece::Memory(large.clone()));
        assert_eq!(output.len(), 4 + 5 + 2 * large.len());
        output.patch_i32(0, 77);
        let pieces = output.clone().into_pieces();
        assert_eq!(pieces.len(), 4);
        assert_eq!(pieces[0].to_bytes().unwrap()[..], 77i32.to_be_bytes());
        assert_eq!(pieces[2].to_bytes().unwrap()[..], *b"small");
        let whole = output.to_bytes().unwrap();
        assert_eq!(whole.len(), 4 + 5 + 2 * large.len());
    }

    #[test]
    fn a_length_stands_before_what_it_counts() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 70_000] {
            let mut output = Output::new();
            output.put_u8(7);
            let begin = output.begin_sized();
            output.put_slice(&vec![9; length]);
            output.finish_sized(begin);
            output.put_u8(8);
            let mut reader = Reader::new(output.to_bytes().unwrap());
            assert_eq!((reader.i8(), reader.uvarint()), (Ok(7), Ok(length as u32)));
            assert_eq!(reader.take(length).unwrap(), vec![9; length]);
            assert_eq!((reader.i8(), reader.remaining()), (Ok(8), 0));
        }
    }

    #[test]
    fn numbers_read_back() {
        for value in [0, 1, -1, 63, 64, -65, i64::from(i32::MAX), i64::from(i32::MIN), i64::MAX, i64::MIN] {
            let mut output = Output::new();
            output.put_varlong(value);
            output.put_varint(value as i32);
            output.put_uvarint(value as u32);
            let mut reader = Reader::new(output.to_bytes().unwrap());
            assert_eq!(reader.varlong(), Ok(value));
            assert_eq!(reader.varint(), Ok(value as i32));
            assert_eq!(reader.uvarint(), Ok(value as u32));
            assert_eq!(reader.remaining(), 0);
        }
    }
}
