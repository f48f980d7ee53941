//! Unsigned numbers of seven bits a byte, as Avro, Protobuf and the stored tables of SQL encode them.
//!
//! [`wire::varint`] writes the signed form, which is zigzag-encoded.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

/// Appends an unsigned number.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, number: u64) {
    encode_varint(number, out);
}

/// Takes an unsigned number off the front of `data`. Returns `None` if the number is cut off, or has more than 64 bits.
#[inline]
pub fn take_varint(data: &mut &[u8]) -> Option<u64> {
    decode_varint(data).ok()
}

/// Returns the signed number that a zigzag-encoded number stands for.
#[inline]
pub fn from_zigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}
