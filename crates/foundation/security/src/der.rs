//! Untyped access to DER values, for key containers, GSS-API token framing and KRB-ERROR.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const BITS: u8 = 0x03;
pub(crate) const OCTETS: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const APPLICATION: u8 = 0x60;
pub(crate) const CONTEXT: u8 = 0xa0;

/// One DER value. Nested values are parsed on demand, so deep nesting costs nothing.
#[derive(Clone, Copy)]
pub(crate) struct Der<'a> {
    pub(crate) content: &'a [u8],
    /// The value with its tag and length.
    pub(crate) encoded: &'a [u8],
}

impl<'a> Der<'a> {
    /// Parses the value at the start of `bytes`.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (rest, any) = Any::from_der(bytes).ok()?;
        Some(Self { content: any.data, encoded: &bytes[..bytes.len() - rest.len()] })
    }

    pub(crate) fn children(self) -> impl Iterator<Item = Self> {
        let mut rest = self.content;
        std::iter::from_fn(move || Self::parse(rest).inspect(|child| rest = &rest[child.encoded.len()..]))
    }

    /// Returns the value inside an explicit tag.
    pub(crate) fn inside(self, tag: u8) -> Option<Self> {
        Self::parse(self.content).filter(|_| self.encoded[0] == tag)
    }

    /// Returns the field `[number]` of a sequence.
    pub(crate) fn field(self, number: u8) -> Option<Self> {
        self.children().find_map(|child| child.inside(CONTEXT | number))
    }
}

/// Reads the content of a signed integer of at most 64 bits.
pub(crate) fn read_integer(content: &[u8]) -> Option<i64> {
    let (first, rest) = content.split_first().filter(|(_, rest)| rest.len() < 8)?;
    Some(rest.iter().fold(i64::from(first.cast_signed()), |number, byte| number << 8 | i64::from(*byte)))
}

/// Encodes a value with its tag, and its length in the short or the long form.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len();
    if length < 0x80 {
        return [&[tag, length as u8], content].concat();
    }
    let digits = &length.to_be_bytes()[length.leading_zeros() as usize / 8..];
    [&[tag, 0x80 | digits.len() as u8], digits, content].concat()
}

pub(crate) fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    encode(SEQUENCE, &items.concat())
}

/// Encodes a non-negative INTEGER in the fewest bytes that leave the sign bit clear.
pub(crate) fn integer(number: u32) -> Vec<u8> {
    let number = u64::from(number);
    encode(0x02, &number.to_be_bytes()[(number.leading_zeros() as usize - 1) / 8..])
}
