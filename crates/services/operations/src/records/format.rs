//! The formats of keys and values that need no schema.

use std::borrow::Cow;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::value::RawValue;

use crate::{Error, Result};

/// How bytes and text correspond. Numbers are big-endian, as in Kafka's serializers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Format {
    /// Inferred from the topic's records.
    #[default]
    Auto,
    /// UTF-8.
    Text,
    /// UTF-8 that is valid JSON.
    Json,
    /// Avro, Protobuf or JSON Schema in the registry's wire format, as JSON.
    Registry,
    /// An integer of the width that the topic's records have, or else of 8 bytes.
    Integer,
    /// Two hexadecimal digits for each byte.
    Hex,
    /// Base64.
    Base64,
    /// An integer of 2 bytes.
    Int16,
    /// An integer of 4 bytes.
    Int32,
    /// An integer of 8 bytes.
    Int64,
    /// A floating-point number of 4 bytes.
    Float,
    /// A floating-point number of 8 bytes.
    Double,
}

/// Each format with its name and its synonyms.
const NAMES: [(Format, &[&str]); 12] = [
    (Format::Auto, &["auto"]),
    (Format::Text, &["text", "string"]),
    (Format::Json, &["json"]),
    (Format::Registry, &["registry", "avro", "protobuf", "json-schema"]),
    (Format::Integer, &["integer"]),
    (Format::Hex, &["hex"]),
    (Format::Base64, &["base64"]),
    (Format::Int16, &["int16", "short"]),
    (Format::Int32, &["int32", "int"]),
    (Format::Int64, &["int64", "long"]),
    (Format::Float, &["float"]),
    (Format::Double, &["double"]),
];

impl FromStr for Format {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let found = NAMES.iter().find(|(_, names)| names.contains(&&*text.to_lowercase()));
        found.map(|(format, _)| *format).ok_or_else(|| {
            Error::invalid(format!("'{text}' is not one of {}.", NAMES.map(|(_, names)| names[0]).join(", ")))
        })
    }
}

impl Format {
    /// The name that flags take.
    pub fn name(self) -> &'static str {
        let (format, names) = NAMES[self as usize];
        debug_assert_eq!(format, self);
        names[0]
    }

    pub(super) fn integer_of(width: usize) -> Option<Self> {
        [Self::Int16, Self::Int32, Self::Int64].into_iter().find(|format| format.width() == Some(width))
    }

    /// The number of bytes, if the format is a number of fixed width.
    pub(super) fn width(self) -> Option<usize> {
        match self {
            Self::Int16 => Some(2),
            Self::Int32 | Self::Float => Some(4),
            Self::Int64 | Self::Double => Some(8),
            _ => None,
        }
    }

    /// The format of bytes about which nothing else is known.
    pub(super) fn of(bytes: &[u8]) -> Self {
        match bytes.len() {
            _ if is_printable(bytes) => Self::Text,
            4 => Self::Int32,
            8 => Self::Int64,
            _ => Self::Hex,
        }
    }

    pub(super) fn print(self, bytes: &[u8]) -> Result<Cow<'_, str>> {
        let width = |_| Error::invalid(format!("{} bytes are not a valid {}.", bytes.len(), self.name()));
        Ok(match self {
            Self::Json => {
                check_json(std::str::from_utf8(bytes).map_err(|_| Error::invalid("It is not UTF-8."))?)?
                    .into()
            }
            Self::Int16 => i16::from_be_bytes(bytes.try_into().map_err(width)?).to_string().into(),
            Self::Int32 => i32::from_be_bytes(bytes.try_into().map_err(width)?).to_string().into(),
            Self::Int64 | Self::Integer => {
                i64::from_be_bytes(bytes.try_into().map_err(width)?).to_string().into()
            }
            Self::Float => format!("{:?}", f32::from_be_bytes(bytes.try_into().map_err(width)?)).into(),
            Self::Double => format!("{:?}", f64::from_be_bytes(bytes.try_into().map_err(width)?)).into(),
            Self::Hex => hex::encode(bytes).into(),
            Self::Base64 => BASE64.encode(bytes).into(),
            Self::Text | Self::Auto | Self::Registry => String::from_utf8_lossy(bytes),
        })
    }

    pub(super) fn encode(self, text: &str) -> Result<Bytes> {
        let word = text.trim();
        // Parsing turns a number that is too large into infinity.
        let fits = |is_finite: bool| is_finite || !word.contains(|letter: char| letter.is_ascii_digit());
        let bytes: Option<Vec<u8>> = match self {
            Self::Json => Some(check_json(text)?.into()),
            Self::Int16 => word.parse().ok().map(|number| i16::to_be_bytes(number).into()),
            Self::Int32 => word.parse().ok().map(|number| i32::to_be_bytes(number).into()),
            Self::Int64 | Self::Integer => word.parse().ok().map(|number| i64::to_be_bytes(number).into()),
            Self::Float => word
                .parse::<f32>()
                .ok()
                .filter(|number| fits(number.is_finite()))
                .map(|number| number.to_be_bytes().into()),
            Self::Double => word
                .parse::<f64>()
                .ok()
                .filter(|number| fits(number.is_finite()))
                .map(|number| number.to_be_bytes().into()),
            Self::Base64 => BASE64.decode(word).ok(),
            Self::Hex => parse_hex(word),
            Self::Text | Self::Auto | Self::Registry => Some(text.into()),
        };
        bytes
            .map(Bytes::from)
            .ok_or_else(|| Error::invalid(format!("'{text:.60}' is not valid {}", self.name())))
    }
}

pub(super) fn check_json(text: &str) -> Result<&str> {
    serde_json::from_str::<&RawValue>(text)
        .map(|_| text)
        .map_err(|error| Error::invalid(format!("invalid JSON: {error}")))
}

pub(super) fn is_printable(bytes: &[u8]) -> bool {
    // The lines of logs can have color codes.
    let is_binary = |(at, byte): (usize, &u8)| {
        byte.is_ascii_control() && !b"\t\n\r".contains(byte) && !bytes[at..].starts_with(b"\x1b[")
    };
    !bytes.iter().enumerate().any(is_binary) && std::str::from_utf8(bytes).is_ok()
}

/// Whether the bytes are a float or double of an everyday size. The bytes of an integer rarely are.
pub(super) fn looks_like_float(bytes: &[u8]) -> bool {
    let number = bytes
        .try_into()
        .map(f64::from_be_bytes)
        .or_else(|_| bytes.try_into().map(|four| f32::from_be_bytes(four).into()));
    number.is_ok_and(|number| (1e-9..1e15).contains(&number.abs()))
}

/// Parses hexadecimal digits, which may follow `0x` and have white space between them.
fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_start_matches("0x").replace(char::is_whitespace, "");
    hex::decode(digits).ok()
}
