//! Scans the fields of a Protobuf message.

use bytes::Bytes;
use formats::codec::protobuf;
use formats::data::loss::signed;
use prost_reflect::prost::encoding::{WireType, decode_key};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::{Cell, DEPTH_MAX, Mapping, ScannedRow, Target, from_zigzag, take_array, take_varint, utf8};
use crate::data::value::Value;

/// One occurrence of a field.
#[derive(Clone, Copy)]
enum Encoded<'a> {
    Varint(u64),
    Four([u8; 4]),
    Eight([u8; 8]),
    Delimited(&'a [u8]),
}

fn take<'a>(data: &mut &'a [u8], wire_type: WireType) -> Option<Encoded<'a>> {
    match wire_type {
        WireType::Varint => take_varint(data).map(Encoded::Varint),
        WireType::ThirtyTwoBit => take_array(data).map(Encoded::Four),
        WireType::SixtyFourBit => take_array(data).map(Encoded::Eight),
        WireType::LengthDelimited => {
            let length = take_varint(data)?.try_into().ok()?;
            data.split_off(..length).map(Encoded::Delimited)
        }
        WireType::StartGroup | WireType::EndGroup => None,
    }
}

/// What the scan needs of a field's descriptor.
struct Field {
    number: u32,
    kind: Kind,
    wire_type: WireType,
    is_repeated: bool,
    /// It is in a oneof with others, which it clears.
    has_alternatives: bool,
}

impl Field {
    fn new(field: FieldDescriptor) -> Self {
        Self {
            number: field.number(),
            kind: field.kind(),
            wire_type: if field.is_group() { WireType::StartGroup } else { field.kind().wire_type() },
            is_repeated: field.cardinality() == Cardinality::Repeated,
            has_alternatives: field.containing_oneof().is_some_and(|oneof| oneof.fields().len() > 1),
        }
    }

    /// Returns `None` for a type that has no cell of its own.
    fn scalar(&self, value: Encoded<'_>, row: &mut ScannedRow) -> Option<Cell> {
        Some(match (&self.kind, value) {
            (Kind::Bool, Encoded::Varint(number)) => Cell::Value(Value::Boolean(number != 0)),
            (Kind::Int32, Encoded::Varint(number)) => Cell::Integer((number as i32).into()),
            (Kind::Uint32, Encoded::Varint(number)) => Cell::Integer((number as u32).into()),
            (Kind::Sint32, Encoded::Varint(number)) => Cell::Integer(from_zigzag((number as u32).into())),
            (Kind::Uint64, Encoded::Varint(number)) => Cell::Integer(signed(number)),
            (Kind::Int64, Encoded::Varint(number)) => Cell::Integer(number as i64),
            (Kind::Sint64, Encoded::Varint(number)) => Cell::Integer(from_zigzag(number)),
            (Kind::Fixed32, Encoded::Four(bytes)) => Cell::Integer(u32::from_le_bytes(bytes).into()),
            (Kind::Sfixed32, Encoded::Four(bytes)) => Cell::Integer(i32::from_le_bytes(bytes).into()),
            (Kind::Fixed64, Encoded::Eight(bytes)) => Cell::Integer(signed(u64::from_le_bytes(bytes))),
            (Kind::Sfixed64, Encoded::Eight(bytes)) => Cell::Integer(i64::from_le_bytes(bytes)),
            (Kind::Float, Encoded::Four(bytes)) => Cell::Double(f32::from_le_bytes(bytes).into()),
            (Kind::Double, Encoded::Eight(bytes)) => Cell::Double(f64::from_le_bytes(bytes)),
            (Kind::String, Encoded::Delimited(bytes)) => row.add_text(utf8(bytes)?),
            _ => return None,
        })
    }

    fn check(&self, wire_type: WireType, value: Encoded<'_>, depth: usize) -> Option<()> {
        match (&self.kind, value) {
            (_, Encoded::Delimited(mut packed)) if self.is_repeated && wire_type != self.wire_type => {
                take(&mut packed, self.wire_type)?;
                while !packed.is_empty() {
                    take(&mut packed, self.wire_type)?;
                }
                Some(())
            }
            _ if wire_type != self.wire_type => None,
            (Kind::String, Encoded::Delimited(bytes)) => utf8(bytes).map(drop),
            (Kind::Message(message), Encoded::Delimited(bytes)) => check(message, bytes, depth + 1),
            _ => Some(()),
        }
    }
}

fn check(message: &MessageDescriptor, mut data: &[u8], depth: usize) -> Option<()> {
    // Dates, times and decimals also have a range.
    if ["google.", "confluent."].iter().any(|prefix| message.full_name().starts_with(prefix)) {
        return protobuf::read(Bytes::copy_from_slice(data), message).ok().map(drop);
    }
    while !data.is_empty() {
        let (number, wire_type) = decode_key(&mut data).ok().filter(|_| depth < DEPTH_MAX)?;
        Field::new(message.get_field(number)?).check(wire_type, take(&mut data, wire_type)?, depth)?;
    }
    Some(())
}

pub(super) struct Message {
    descriptor: MessageDescriptor,
    /// In the order of their numbers.
    fields: Vec<Field>,
}

impl Message {
    pub(super) fn new(descriptor: MessageDescriptor) -> Self {
        Self { fields: descriptor.fields().map(Field::new).collect(), descriptor }
    }

    pub(super) fn scan(&self, mapping: &Mapping, mut data: &[u8], row: &mut ScannedRow) -> Option<()> {
        // The needed fields that are not plain scalars form a smaller message, which the codec reads.
        let (mut others, mut places) = (Vec::new(), Vec::new());
        while !data.is_empty() {
            let (start, (number, wire_type)) = (data, decode_key(&mut data).ok()?);
            let place = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
            let (field, value) = (&self.fields[place], take(&mut data, wire_type)?);
            match mapping.targets[place] {
                Target::Nothing if !field.has_alternatives => field.check(wire_type, value, 0)?,
                Target::Column(column)
                    if !field.has_alternatives
                        && !field.is_repeated
                        && let Some(cell) = field.scalar(value, row) =>
                {
                    row.cells[column] = cell
                }
                _ => {
                    others.extend_from_slice(&start[..start.len() - data.len()]);
                    places.push(place);
                }
            }
        }
        if others.is_empty() {
            return Some(());
        }
        let Value::Struct(values) = protobuf::read(others.into(), &self.descriptor).ok()? else {
            return None;
        };
        places.sort_unstable();
        places.dedup();
        for place in places {
            if let Target::Column(column) | Target::Converted(column) = mapping.targets[place] {
                row.cells[column] = mapping.convert(column, &values[place])?;
            }
        }
        Some(())
    }
}
