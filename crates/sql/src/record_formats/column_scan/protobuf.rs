//! Scans the fields of a Protobuf message.

use formats::codec::encoding_check::protobuf::{FieldLayout, take_delimited};
use formats::codec::protobuf;
use formats::codec::varint::{from_zigzag, take_varint};
use formats::data::loss::signed;
use prost_reflect::prost::encoding::{WireType, decode_key};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::{Cell, Mapping, ScannedRow, Target, take_array, utf8};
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
        WireType::LengthDelimited => take_delimited(data).ok().map(Encoded::Delimited),
        WireType::StartGroup | WireType::EndGroup => None,
    }
}

/// What the scan needs of a field's descriptor.
struct Field {
    layout: FieldLayout,
    is_repeated: bool,
    /// Whether the field shares a oneof with other fields, which it clears when it is set.
    has_alternatives: bool,
}

impl Field {
    fn new(field: FieldDescriptor) -> Self {
        Self {
            layout: FieldLayout::new(&field),
            is_repeated: field.cardinality() == Cardinality::Repeated,
            has_alternatives: field.containing_oneof().is_some_and(|oneof| oneof.fields().len() > 1),
        }
    }

    /// Returns `None` for a type that has no cell of its own.
    fn scalar(&self, value: Encoded<'_>, row: &mut ScannedRow) -> Option<Cell> {
        Some(match (&self.layout.kind, value) {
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
}

pub(super) struct Message {
    descriptor: MessageDescriptor,
    /// The fields, in the order of their numbers.
    fields: Vec<Field>,
}

impl Message {
    pub(super) fn new(descriptor: MessageDescriptor) -> Self {
        Self { fields: descriptor.fields().map(Field::new).collect(), descriptor }
    }

    /// Fills `row` from the message in `data`. `mapping` gives each field of the writer's schema its target: no
    /// column, a column of the same type, or one that needs a conversion. Returns `None` if the message cannot be read
    /// this way, for example because it has an unknown field.
    pub(super) fn scan(&self, mapping: &Mapping, mut data: &[u8], row: &mut ScannedRow) -> Option<()> {
        // The needed fields that are not plain scalars form a smaller message, which the codec reads.
        let (mut others, mut places) = (Vec::new(), Vec::new());
        while !data.is_empty() {
            let start = data;
            let (number, wire_type) = decode_key(&mut data).ok()?;
            let place = self.fields.binary_search_by_key(&number, |field| field.layout.number).ok()?;
            let (field, target) = (&self.fields[place], mapping.targets[place]);

            // A field with alternatives is part of a oneof. It cannot be skipped even if it is unused, because it
            // clears the other fields of that oneof.
            if matches!(target, Target::Nothing) && !field.has_alternatives {
                field.layout.skip(wire_type, &mut data).ok()?;
                continue;
            }

            let value = take(&mut data, wire_type)?;
            match target {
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
