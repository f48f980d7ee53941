//! The schema ids of the records that the tools read and write.
#![cfg_attr(not(feature = "services"), allow(dead_code, reason = "schemas need the registry's client"))]

use bytes::Bytes;
use client::{ConsumerRecord, Record};
use wire::schema_id::{self, Part, SchemaId};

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
    Part::of(is_key).name()
}

pub(super) fn header_name(is_key: bool) -> &'static str {
    Part::of(is_key).header_name()
}

/// A [`schema_id::Frame`] that does not borrow its record.
pub(super) struct Frame {
    pub(super) id: SchemaId,
    pub(super) is_in_header: bool,
    /// What follows the id.
    pub(super) rest: Bytes,
}

impl Frame {
    pub(super) fn of(record: &dyn Parts, is_key: bool) -> Option<Self> {
        let data = record.part(is_key)?;
        let header = record.last_header(header_name(is_key));
        let frame = schema_id::Frame::parse(data, header.as_deref()).ok()?;
        // An id of 0 or less is more likely the start of a small integer than a schema id.
        if matches!(frame.id, SchemaId::Number(..=0)) {
            return None;
        }
        let rest = header.as_ref().unwrap_or(data).slice_ref(frame.rest);
        Some(Self { id: frame.id, is_in_header: frame.is_in_header, rest })
    }
}
