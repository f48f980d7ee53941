//! Scans the fields of an Avro record.

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, RecordField};
use bytes::Bytes;
use formats::codec::avro::{self, Names};
use formats::codec::encoding_check::avro::{FieldLayouts, Reader};
use formats::codec::resolution::Shape;
use formats::codec::wire_format::Prepared;

use super::{Cell, Mapping, ScannedRow, Target, take_array, utf8};

pub(super) fn fields(schema: &Prepared) -> Option<(&[RecordField], &Names)> {
    let Shape::Avro(Schema::Record(record), names) = Shape::of(schema, None) else { return None };
    Some((&record.fields, names))
}

/// A writer schema that is a record.
pub(super) struct Record {
    schema: Arc<Prepared>,
    layouts: FieldLayouts,
}

impl Record {
    /// Returns `None` for a schema whose records must be left to the codec.
    pub(super) fn new(schema: Arc<Prepared>) -> Option<Self> {
        let (fields, names) = fields(&schema)?;
        let layouts = FieldLayouts::new(fields, names)?;
        Some(Self { schema, layouts })
    }

    /// Fills `row` from `data`, which is the part of `record` after the schema's id. `mapping` gives each field of the
    /// writer's schema its target: no column, a column of the same type, or one that needs a conversion. Returns
    /// `None` if the record cannot be read this way.
    pub(super) fn scan(
        &self,
        mapping: &Mapping,
        record: &Bytes,
        data: &[u8],
        row: &mut ScannedRow,
    ) -> Option<()> {
        let (fields, names) = fields(&self.schema)?;
        let mut reader = self.layouts.reader(data);

        for (position, (RecordField { schema, .. }, target)) in
            fields.iter().zip(&mapping.targets).enumerate()
        {
            let start = reader.rest;
            match *target {
                Target::Nothing => self.layouts.skip(position, &mut reader).ok()?,
                Target::Column(column) if let Some(cell) = scalar(&mut reader, schema, row) => {
                    row.cells[column] = cell
                }
                Target::Column(column) | Target::Converted(column) => {
                    // A failed attempt to read a scalar may have moved the reader.
                    reader.rest = start;

                    // Skipping only moves the reader to the next field. The value itself is decoded from `start`
                    // below.
                    self.layouts.skip(position, &mut reader).ok()?;

                    let value = avro::read(&mut record.slice_ref(start), schema, names).ok()?;
                    row.cells[column] = mapping.convert(column, &value)?;
                }
            }
        }
        Some(())
    }
}

/// Reads a value into a cell. Returns `None` for a type that has no cell of its own, and for a value that is invalid
/// or does not fit a cell. A decimal becomes its unscaled integer.
fn scalar(reader: &mut Reader<'_>, schema: &Schema, row: &mut ScannedRow) -> Option<Cell> {
    Some(match schema {
        Schema::Null => Cell::NULL,
        Schema::Union(union) => {
            let branch = union.variants().get(reader.unsigned().ok()?)?;
            scalar(reader, branch, row)?
        }
        Schema::Int | Schema::Date | Schema::TimeMillis => {
            Cell::Integer(i32::try_from(reader.long().ok()?).ok()?.into())
        }
        Schema::Long | Schema::TimestampMillis | Schema::LocalTimestampMillis => {
            Cell::Integer(reader.long().ok()?)
        }
        Schema::Float => Cell::Double(f32::from_le_bytes(take_array(&mut reader.rest)?).into()),
        Schema::Double => Cell::Double(f64::from_le_bytes(take_array(&mut reader.rest)?)),
        Schema::String | Schema::Uuid(_) => row.add_text(utf8(reader.bytes().ok()?)?),
        Schema::Enum(enumeration) => row.add_text(enumeration.symbols.get(reader.unsigned().ok()?)?),
        Schema::Decimal(decimal) if decimal.precision.get() <= 38 => {
            let digits = match &decimal.inner {
                InnerDecimalSchema::Fixed(fixed) => reader.take(fixed.size),
                InnerDecimalSchema::Bytes => reader.bytes(),
            };

            // The digits are a big-endian two's complement number, so the first byte carries the sign.
            let (first, rest) = digits.ok()?.split_first()?;
            let append = |number: i64, byte: &u8| Some(number.checked_mul(256)? | i64::from(*byte));
            let number = rest.iter().try_fold(i64::from(*first as i8), append)?;

            let fits_precision =
                number.unsigned_abs().checked_ilog10() < Some(decimal.precision.get() as u32);
            if !fits_precision {
                return None;
            }
            Cell::Integer(number)
        }
        _ => return None,
    })
}
