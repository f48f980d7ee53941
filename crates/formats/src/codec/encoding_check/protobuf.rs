//! Checks Protobuf's wire format without building messages.
//!
//! Unknown fields and enum numbers are valid. A known field with another wire type is not: some readers fail
//! on it, and the others drop its value.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::{CUT_OFF, Mismatch, SKIPPED_DEPTH_MAX, TOO_DEEP, check_utf8, take_varint};
use crate::codec::protobuf;

/// The default limit of Protobuf's libraries.
const DEPTH_MAX: usize = 100;

/// The required fields of the messages that have any, by the full name of the message.
type RequiredFields = HashMap<String, Vec<FieldDescriptor>>;

/// A compiled schema, for checking whole messages.
pub struct Layout {
    /// The schema.
    pub file: FileDescriptor,
    required: RequiredFields,
}

impl Layout {
    /// Compiles a schema.
    pub fn new(file: FileDescriptor) -> Self {
        let mut required = HashMap::<_, Vec<_>>::new();
        for message in file.parent_pool().all_messages() {
            for field in message.fields().filter(|field| field.cardinality() == Cardinality::Required) {
                required.entry(message.full_name().to_owned()).or_default().push(field);
            }
        }
        Self { file, required }
    }

    /// Checks that `data` is a message of this type.
    pub fn check(&self, message: &MessageDescriptor, mut data: &[u8]) -> Result<(), Mismatch> {
        Purpose::Validation(&self.required).message(message, &mut data, None, 0)
    }
}

/// How the values of a field are encoded.
pub struct FieldLayout {
    /// The field's number.
    pub number: u32,
    /// The type of one value.
    pub kind: Kind,
    /// The wire type of one value that is not packed.
    wire_type: WireType,
    is_list: bool,
}

impl FieldLayout {
    /// Looks up the encoding of a field.
    #[inline]
    pub fn new(field: &FieldDescriptor) -> Self {
        let kind = field.kind();
        let wire_type = if field.is_group() { WireType::StartGroup } else { kind.wire_type() };
        Self { number: field.number(), kind, wire_type, is_list: field.is_list() }
    }

    /// Moves `data` over one occurrence of the field, whose tag has been read and has this `wire_type`.
    ///
    /// Invariant: the occurrence is skipped only if [`protobuf::read`] can decode it.
    #[inline]
    pub fn skip(&self, wire_type: WireType, data: &mut &[u8]) -> Result<(), Mismatch> {
        Purpose::Skipping.field(self, wire_type, data, 0)
    }
}

/// Why data is checked. That decides the rules for its messages.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    /// The data must be valid for the libraries of all consumers.
    Validation(&'a RequiredFields),
    /// The data must be valid for [`protobuf::read`]. Unknown fields, groups and deep nesting are refused, and so left to that function.
    Skipping,
}

impl Purpose<'_> {
    /// Reads fields to the end of the data, or to the end tag of the group with this number.
    fn message(
        self,
        message: &MessageDescriptor,
        data: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        // Skipping checks data on behalf of the decoder. It refuses groups, unknown fields and deep nesting, which
        // leaves such data to the decoder itself.
        let is_skipping = matches!(self, Self::Skipping);
        let depth_max = if is_skipping { SKIPPED_DEPTH_MAX } else { DEPTH_MAX };
        if depth > depth_max {
            return Err(TOO_DEEP.into());
        }

        if is_skipping && group.is_some() {
            return Err("a group is not skipped".into());
        }
        // The dates, times and decimals of these packages also have a range, which only the decoder knows.
        if is_skipping
            && ["google.", "confluent."].iter().any(|package| message.full_name().starts_with(package))
        {
            let decoded = protobuf::read(Bytes::copy_from_slice(data), message);
            return decoded.map(drop).map_err(|_| "a value cannot be decoded".into());
        }

        let mut present = BTreeSet::new();
        while group.is_some() || !data.is_empty() {
            let (number, wire_type) = decode_key(data).map_err(|_| "a field has an invalid tag")?;
            if wire_type == WireType::EndGroup && group == Some(number) {
                break;
            }
            let Some(field) = message.get_field(number) else {
                if is_skipping {
                    return Err("an unknown field is not skipped".into());
                }
                skip_field(wire_type, number, data, DecodeContext::default())
                    .map_err(|_| "an unknown field is malformed")?;
                continue;
            };
            self.field(&FieldLayout::new(&field), wire_type, data, depth)
                .map_err(|mismatch| mismatch.in_field(field.name()))?;
            if !is_skipping && field.cardinality() == Cardinality::Required {
                present.insert(number);
            }
        }

        // Only a validation checks for missing required fields.
        let Self::Validation(required) = self else { return Ok(()) };
        let mut required = required.get(message.full_name()).into_iter().flatten();
        match required.find(|field| !present.contains(&field.number())) {
            Some(field) => Err(Mismatch::from("a required value is missing").in_field(field.name())),
            None => Ok(()),
        }
    }

    #[inline]
    fn field(
        self,
        field: &FieldLayout,
        wire_type: WireType,
        data: &mut &[u8],
        depth: usize,
    ) -> Result<(), Mismatch> {
        let is_group = field.wire_type == WireType::StartGroup;
        if wire_type != field.wire_type {
            let is_packed = wire_type == WireType::LengthDelimited && field.is_list && !is_group;
            if !is_packed {
                return Err("a value has the wrong wire type".into());
            }
            let mut items = take_delimited(data)?;
            while !items.is_empty() {
                skip_number(field.wire_type, &mut items)?;
            }
            return Ok(());
        }

        match &field.kind {
            Kind::Message(inner) if is_group => self.message(inner, data, Some(field.number), depth + 1)?,
            Kind::Message(inner) => self.message(inner, &mut take_delimited(data)?, None, depth + 1)?,
            Kind::String => check_utf8(take_delimited(data)?)?,
            Kind::Bytes => _ = take_delimited(data)?,
            _ => skip_number(wire_type, data)?,
        }
        Ok(())
    }
}

/// Takes a length, and that many bytes, off the front of `data`.
#[inline]
pub fn take_delimited<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], &'static str> {
    let size = usize::try_from(take_varint(data)?).map_err(|_| CUT_OFF)?;
    data.split_off(..size).ok_or(CUT_OFF)
}

#[inline]
fn skip_number(wire_type: WireType, data: &mut &[u8]) -> Result<(), &'static str> {
    match wire_type {
        WireType::ThirtyTwoBit => _ = data.split_off(..4).ok_or(CUT_OFF)?,
        WireType::SixtyFourBit => _ = data.split_off(..8).ok_or(CUT_OFF)?,
        _ => _ = take_varint(data)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost_reflect::prost::encoding::bytes::encode;
    use schema::Schema;

    use super::*;

    #[test]
    fn known_fields_must_have_their_types() {
        let text = "message M { optional string text = 1; repeated fixed32 list = 2; optional M next = 3;
            optional group G = 4 { required int32 id = 1; } }";
        let Ok(Schema::Protobuf(file)) = Schema::parse(schema::Kind::Protobuf, text, &[]) else { panic!() };
        let message = file.messages().next().unwrap();
        let layout = Layout::new(file);
        let check = |data: &[u8], expect: &str| {
            let found =
                layout.check(&message, data).map_or_else(|error| error.to_string(), |()| "valid".into());
            assert!(found.starts_with(expect), "{data:?}: {found}");
        };
        check(b"", "valid");
        check(b"\x0a\x01a\x12\x04abcd\x15abcd\x23\x08\x01\x24\x78\x01", "valid");
        check(b"\x1a\x03\x0a\x01\xff", "a string is not UTF-8, in the field next.text");
        check(b"\x08\x01", "a value has the wrong wire type, in the field text");
        check(b"\x12\x03abc", CUT_OFF);
        check(b"\x23\x24", "a required value is missing, in the field g.id");
        check(b"\x23\x08\x01", "a field has an invalid tag");
        check(&[0x7b; 100_000], "an unknown field is malformed");
        let mut nested = Vec::new();
        for _ in 0..=DEPTH_MAX {
            encode(3, &std::mem::take(&mut nested), &mut nested);
        }
        check(&nested, TOO_DEEP);
    }
}
