//! Encodes and decodes the message types of `picky-krb`, and converts their primitive fields.
//!
//! Every message passes through [`transcode`], which makes up for two defects of `picky-asn1`:
//! - The library's decoder adds to a length before checking it, which overflows on hostile input. So it is only
//!   given values whose lengths fit the input.
//! - The library's strings must be ASCII, but MIT Kerberos and Active Directory allow UTF-8 principals. So a
//!   string inside a message type holds base64: create it with [`string`] and read it with [`read_string`].

use base::time::WallTime;
use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use picky_asn1::bit_string::BitString;
use picky_asn1::date::GeneralizedTime;
use picky_asn1::restricted_string::Ia5String;
use picky_asn1::wrapper::{IntegerAsn1, OctetStringAsn1, Optional};
use picky_krb::data_types::{KerberosFlags, KerberosStringAsn1, KerberosTime};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::malformed;
use crate::Result;
use crate::der::{self, Der};

const GENERAL_STRING: u8 = 0x1b;
const CONSTRUCTED: u8 = 0x20;
const LONG_TAG: u8 = 0x1f;
/// The deepest value of a valid message, a service name in a KDC reply, is at depth 10.
const DEPTH_MAX: usize = 16;

/// Decodes the message at the start of `bytes`. Trailing bytes, such as a cipher's padding, are ignored.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    Der::parse(bytes)
        .and_then(|value| transcode(value, |text| Some(BASE64_STANDARD.encode(text).into()), 1))
        .and_then(|checked| picky_asn1_der::from_bytes(&checked).ok())
        .ok_or_else(malformed)
}

pub(super) fn encode(message: &impl Serialize) -> Result<Vec<u8>> {
    picky_asn1_der::to_vec(message)
        .ok()
        .and_then(|bytes| transcode(Der::parse(&bytes)?, |text| BASE64_STANDARD.decode(text).ok(), 1))
        .ok_or_else(malformed)
}

/// Copies a value with `convert` applied to its strings. Returns `None` if any nested value is malformed.
fn transcode(value: Der<'_>, convert: fn(&[u8]) -> Option<Vec<u8>>, depth: usize) -> Option<Vec<u8>> {
    let tag = value.encoded[0];
    if depth > DEPTH_MAX || tag & LONG_TAG == LONG_TAG {
        return None;
    }
    if tag == GENERAL_STRING {
        return Some(der::encode(tag, &convert(value.content)?));
    }
    if tag & CONSTRUCTED == 0 {
        return Some(der::encode(tag, value.content));
    }

    let (mut content, mut consumed) = (Vec::new(), 0);
    for child in value.children() {
        content.extend(transcode(child, convert, depth + 1)?);
        consumed += child.encoded.len();
    }
    (consumed == value.content.len()).then(|| der::encode(tag, &content))
}

/// Returns an optional field that is present.
pub(super) fn present<T, Tagged: From<T>>(value: T) -> Optional<Option<Tagged>> {
    Optional(Some(value.into()))
}

pub(super) fn integer(number: impl Into<u32>) -> IntegerAsn1 {
    IntegerAsn1::from_bytes_be_unsigned(number.into().to_be_bytes().to_vec())
}

/// Reads the low 32 bits of an integer. Some peers encode a large sequence number as a negative one.
pub(super) fn read_integer(number: &IntegerAsn1) -> Option<u32> {
    der::read_integer(number).map(|number| number as u32)
}

pub(super) fn octets(bytes: impl Into<Vec<u8>>) -> OctetStringAsn1 {
    OctetStringAsn1(bytes.into())
}

pub(super) fn string(text: &str) -> KerberosStringAsn1 {
    Ia5String::from_string(BASE64_STANDARD.encode(text)).expect("base64 is ASCII").into()
}

pub(super) fn read_string(text: &KerberosStringAsn1) -> Option<String> {
    String::from_utf8(BASE64_STANDARD.decode(text.as_bytes()).ok()?).ok()
}

pub(super) fn no_flags() -> KerberosFlags {
    BitString::with_len(32).into()
}

/// Tests one of the first eight flags. `BitString::is_set` would panic on an empty bit string.
#[cfg(feature = "server")]
pub(super) fn has_flag(flags: &KerberosFlags, mask: u8) -> bool {
    flags.as_bytes().get(1).is_some_and(|first| first & mask != 0)
}

pub(super) fn time(time: WallTime) -> Result<KerberosTime> {
    let time = Offset::UTC.to_datetime(jiff::Timestamp::from_millisecond(time.0).unwrap_or_default());
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(i8::cast_unsigned);
    let year = u16::try_from(time.year()).map_err(|_| malformed())?;
    GeneralizedTime::new(year, month, day, hour, minute, second).map(Into::into).ok_or_else(malformed)
}

pub(super) fn read_time(time: &KerberosTime) -> Option<WallTime> {
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(u8::cast_signed);
    let time = DateTime::new(time.year().try_into().ok()?, month, day, hour, minute, second, 0).ok()?;
    Some(WallTime(Offset::UTC.to_timestamp(time).ok()?.as_millisecond()))
}
