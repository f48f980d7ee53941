//! Checks Protobuf's wire format without building messages.
//!
//! Unknown fields and enum numbers are valid. A known field with another wire type is not: some readers fail
//! on it, and the others drop its value.

use std::collections::{BTreeSet, HashMap};

use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::binary::{CUT_OFF, Mismatch, TOO_DEEP, check_utf8, take_varint};

/// The default limit of Protobuf's libraries.
const DEPTH_MAX: usize = 100;

/// A compiled schema.
pub(super) struct Layout {
    pub(super) file: FileDescriptor,
    /// The required fields of the messages that have any, by full name.
    required: HashMap<String, Vec<FieldDescriptor>>,
}

impl Layout {
    pub(super) fn new(file: FileDescriptor) -> Self {
        let mut required = HashMap::<_, Vec<_>>::new();
        for message in file.parent_pool().all_messages() {
            for field in message.fields().filter(|field| field.cardinality() == Cardinality::Required) {
                required.entry(message.full_name().to_owned()).or_default().push(field);
            }
        }
        Self { file, required }
    }

    pub(super) fn check(&self, message: &MessageDescriptor, mut data: &[u8]) -> Result<(), Mismatch> {
        self.message(message, &mut data, None, 0)
    }

    /// Reads fields to the end of the data, or to the end tag of the group with this number.
    fn message(
        &self,
        message: &MessageDescriptor,
        data: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        if depth > DEPTH_MAX {
            return Err(TOO_DEEP.into());
        }
        let mut present = BTreeSet::new();
        while group.is_some() || !data.is_empty() {
            let (number, wire_type) = decode_key(data).map_err(|_| "a field has an invalid tag")?;
            if wire_type == WireType::EndGroup && group == Some(number) {
                break;
            }
            let Some(field) = message.get_field(number) else {
                skip_field(wire_type, number, data, DecodeContext::default())
                    .map_err(|_| "an unknown field is malformed")?;
                continue;
            };
            self.field(&field, wire_type, data, depth).map_err(|mismatch| mismatch.in_field(field.name()))?;
            if field.cardinality() == Cardinality::Required {
                present.insert(number);
            }
        }
        let mut required = self.required.get(message.full_name()).into_iter().flatten();
        match required.find(|field| !present.contains(&field.number())) {
            Some(field) => Err(Mismatch::from("a required value is missing").in_field(field.name())),
            None => Ok(()),
        }
    }

    fn field(
        &self,
        field: &FieldDescriptor,
        wire_type: WireType,
        data: &mut &[u8],
        depth: usize,
    ) -> Result<(), Mismatch> {
        let kind = field.kind();
        let expected = if field.is_group() { WireType::StartGroup } else { kind.wire_type() };
        if wire_type != expected {
            let is_packed = wire_type == WireType::LengthDelimited && field.is_list() && !field.is_group();
            if !is_packed {
                return Err("a value has the wrong wire type".into());
            }
            let mut items = take_delimited(data)?;
            while !items.is_empty() {
                skip_number(expected, &mut items)?;
            }
            return Ok(());
        }
        match kind {
            Kind::Message(inner) if field.is_group() => {
                self.message(&inner, data, Some(field.number()), depth + 1)?
            }
            Kind::Message(inner) => self.message(&inner, &mut take_delimited(data)?, None, depth + 1)?,
            Kind::String => check_utf8(take_delimited(data)?)?,
            Kind::Bytes => _ = take_delimited(data)?,
            _ => skip_number(wire_type, data)?,
        }
        Ok(())
    }
}

fn take_delimited<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], &'static str> {
    let size = usize::try_from(take_varint(data)?).map_err(|_| CUT_OFF)?;
    data.split_off(..size).ok_or(CUT_OFF)
}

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
