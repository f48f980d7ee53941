//! Scans the fields of an Avro record.

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, RecordField};
use bytes::Bytes;
use formats::codec::avro::{self, Names};
use formats::codec::resolution::Shape;
use formats::codec::wire_format::Prepared;

use super::{Cell, DEPTH_MAX, Mapping, ScannedRow, Target, from_zigzag, take_array, take_varint, utf8};

pub(super) fn fields(schema: &Prepared) -> Option<(&[RecordField], &Names)> {
    let Shape::Avro(Schema::Record(record), names) = Shape::of(schema, None) else { return None };
    Some((&record.fields, names))
}

/// `data` is the end of `record`.
pub(super) fn scan(
    schema: &Prepared,
    mapping: &Mapping,
    record: &Bytes,
    data: &[u8],
    row: &mut ScannedRow,
) -> Option<()> {
    let (fields, names) = fields(schema)?;
    let mut reader = Reader { data, names, values_left: 1000 + 4 * data.len() };
    for (RecordField { schema, .. }, target) in fields.iter().zip(&mapping.targets) {
        let start = reader.data;
        match *target {
            Target::Nothing => reader.skip(schema, 0)?,
            Target::Column(column) if let Some(cell) = reader.scalar(schema, row) => row.cells[column] = cell,
            Target::Column(column) | Target::Converted(column) => {
                reader.data = start;
                reader.skip(schema, 0)?;
                let value = avro::read(&mut record.slice_ref(start), schema, names).ok()?;
                row.cells[column] = mapping.convert(column, &value)?;
            }
        }
    }
    Some(())
}

struct Reader<'a> {
    data: &'a [u8],
    names: &'a Names,
    /// Nulls take no bytes, so the length alone does not bound the work.
    values_left: usize,
}

impl<'a> Reader<'a> {
    fn long(&mut self) -> Option<i64> {
        take_varint(&mut self.data).map(from_zigzag)
    }

    fn index(&mut self) -> Option<usize> {
        self.long()?.try_into().ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.index()?;
        self.data.split_off(..length)
    }

    fn digits(&mut self, inner: &InnerDecimalSchema) -> Option<&'a [u8]> {
        match inner {
            InnerDecimalSchema::Fixed(fixed) => self.data.split_off(..fixed.size),
            InnerDecimalSchema::Bytes => self.bytes(),
        }
    }

    /// Returns `None` for a type that has no cell of its own.
    fn scalar(&mut self, schema: &Schema, row: &mut ScannedRow) -> Option<Cell> {
        Some(match schema {
            Schema::Null => Cell::NULL,
            Schema::Union(union) => {
                let branch = union.variants().get(self.index()?)?;
                self.scalar(branch, row)?
            }
            Schema::Int | Schema::Date | Schema::TimeMillis => {
                Cell::Integer(i32::try_from(self.long()?).ok()?.into())
            }
            Schema::Long | Schema::TimestampMillis | Schema::LocalTimestampMillis => {
                Cell::Integer(self.long()?)
            }
            Schema::Float => Cell::Double(f32::from_le_bytes(take_array(&mut self.data)?).into()),
            Schema::Double => Cell::Double(f64::from_le_bytes(take_array(&mut self.data)?)),
            Schema::String | Schema::Uuid(_) => row.add_text(utf8(self.bytes()?)?),
            Schema::Enum(own) => row.add_text(own.symbols.get(self.index()?)?),
            Schema::Decimal(own) if own.precision.get() <= 38 => {
                let (first, rest) = self.digits(&own.inner)?.split_first()?;
                let append = |number: i64, byte: &u8| Some(number.checked_mul(256)? | i64::from(*byte));
                let number = rest.iter().try_fold(i64::from(*first as i8), append)?;
                (number.unsigned_abs().checked_ilog10() < Some(own.precision.get() as u32))
                    .then_some(Cell::Integer(number))?
            }
            _ => return None,
        })
    }

    fn skip(&mut self, schema: &Schema, depth: usize) -> Option<()> {
        self.values_left = self.values_left.checked_sub(1).filter(|_| depth < DEPTH_MAX)?;
        match schema {
            Schema::Null => Some(()),
            Schema::Boolean => self.data.split_off(..1).map(drop),
            Schema::Float => self.data.split_off(..4).map(drop),
            Schema::Double => self.data.split_off(..8).map(drop),
            Schema::Fixed(own) => self.data.split_off(..own.size).map(drop),
            Schema::Int
            | Schema::Long
            | Schema::Date
            | Schema::TimeMillis
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => self.long().map(drop),
            Schema::Bytes => self.bytes().map(drop),
            Schema::String | Schema::Uuid(_) => utf8(self.bytes()?).map(drop),
            Schema::Enum(own) => own.symbols.get(self.index()?).map(drop),
            Schema::Decimal(own) => self.digits(&own.inner).map(drop),
            Schema::Ref { name } => self.skip(self.names.get(name)?, depth + 1),
            Schema::Union(union) => {
                let branch = union.variants().get(self.index()?)?;
                self.skip(branch, depth + 1)
            }
            Schema::Record(own) => {
                own.fields.iter().try_for_each(|field| self.skip(&field.schema, depth + 1))
            }
            Schema::Array(own) => self.skip_blocks(&[&own.items], depth + 1),
            Schema::Map(own) => self.skip_blocks(&[&Schema::String, &own.types], depth + 1),
            _ => None,
        }
    }

    /// Each item consists of these parts.
    fn skip_blocks(&mut self, parts: &[&Schema], depth: usize) -> Option<()> {
        while let Some(count) = Some(self.long()?).filter(|count| *count != 0) {
            if count < 0 {
                self.long()?;
            }
            (0..count.unsigned_abs()).flat_map(|_| parts).try_for_each(|part| self.skip(part, depth))?;
        }
        Some(())
    }
}
