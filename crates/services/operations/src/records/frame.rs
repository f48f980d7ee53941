//! Where a record names the schema of its key or value: in front of the data, or in a header.
//!
//! ```text
//! 0 | id i32   | message indexes, for Protobuf | data, unless this is a header
//! 1 | GUID     | message indexes, for Protobuf                only in a header
//! ```
#![cfg_attr(not(feature = "services"), allow(dead_code, reason = "schemas need the registry's client"))]

use std::fmt;

use bytes::{Buf, Bytes};
use client::{ConsumerRecord, Record};

/// A record that has been read or will be written.
pub trait Parts {
    /// The key or the value.
    fn part(&self, is_key: bool) -> Option<&Bytes>;
    /// The value of the last header with this name.
    fn last_header(&self, name: &str) -> Option<Bytes>;
}

impl Parts for ConsumerRecord {
    fn part(&self, is_key: bool) -> Option<&Bytes> {
        if is_key { self.key.as_ref() } else { self.value.as_ref() }
    }

    fn last_header(&self, name: &str) -> Option<Bytes> {
        self.headers.last(name)?
    }
}

impl Parts for Record {
    fn part(&self, is_key: bool) -> Option<&Bytes> {
        if is_key { self.key.as_ref() } else { self.value.as_ref() }
    }

    fn last_header(&self, name: &str) -> Option<Bytes> {
        self.headers.iter().rfind(|header| header.key == name)?.value.clone()
    }
}

pub(super) fn part_name(is_key: bool) -> &'static str {
    if is_key { "key" } else { "value" }
}

pub(super) fn header_name(is_key: bool) -> &'static str {
    if is_key { "__key_schema_id" } else { "__value_schema_id" }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SchemaId {
    Number(i32),
    Guid(u128),
}

impl SchemaId {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Number(id) => [&[0][..], &id.to_be_bytes()].concat(),
            Self::Guid(guid) => [&[1][..], &guid.to_be_bytes()].concat(),
        }
    }
}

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

pub(super) struct Frame {
    pub(super) id: SchemaId,
    pub(super) is_in_header: bool,
    /// What follows the id.
    pub(super) rest: Bytes,
}

impl Frame {
    pub(super) fn of(record: &dyn Parts, is_key: bool) -> Option<Self> {
        let (data, header) = (record.part(is_key)?, record.last_header(header_name(is_key)));
        let is_in_header = header.is_some();
        let mut rest = header.or_else(|| data.starts_with(&[0]).then(|| data.clone()))?;
        let id = match rest.try_get_u8().ok()? {
            0 => SchemaId::Number(rest.try_get_i32().ok().filter(|id| *id > 0)?),
            1 => SchemaId::Guid(rest.try_get_u128().ok()?),
            _ => return None,
        };
        Some(Self { id, is_in_header, rest })
    }
}
