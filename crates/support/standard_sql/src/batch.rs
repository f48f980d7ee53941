//! Builds Arrow arrays from the values of records.

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Decimal128Builder, Float64Builder, Int32Builder, Int64Builder,
    ListArray, MapArray, RecordBatch, RecordBatchOptions, StringArray, StringBuilder, StructArray,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::datatypes::{self, SchemaRef};
use formats::data::types::{Field, SqlType};
use formats::data::value::Value;

use crate::error::{Error, Result};
use crate::types::{arrow_fields, arrow_schema, arrow_type, map_entries, map_fields};
use crate::values::cast;

/// Some rows, by column.
pub struct Batch(pub(crate) RecordBatch);

/// A value for a timestamp column, in microseconds since the epoch. `Value::Timestamp` has only milliseconds.
pub fn exact_timestamp(micros: i64) -> Value {
    Value::Struct([Value::Bigint(micros)].into())
}

pub(crate) fn exact_micros(timestamp: &Value) -> Option<i64> {
    if let Value::Struct(parts) = timestamp { parts.first()?.as_i64() } else { None }
}

enum Buffer {
    Int32(Int32Builder),
    /// With the factor from the value to the array's unit.
    Int64(Int64Builder, i64),
    Double(Float64Builder),
    Decimal(Decimal128Builder, u32, u32),
    Text(StringBuilder),
    Values(Vec<Value>),
}

impl Buffer {
    fn new(kind: &SqlType, rows: usize) -> Self {
        match *kind {
            SqlType::Integer | SqlType::Date => Self::Int32(Int32Builder::with_capacity(rows)),
            SqlType::Bigint => Self::Int64(Int64Builder::with_capacity(rows), 1),
            SqlType::Time | SqlType::Timestamp => Self::Int64(Int64Builder::with_capacity(rows), 1000),
            SqlType::Double => Self::Double(Float64Builder::with_capacity(rows)),
            SqlType::Decimal { precision: precision @ ..=38, scale } => Self::Decimal(
                Decimal128Builder::with_capacity(rows).with_data_type(arrow_type(kind)),
                precision,
                scale,
            ),
            SqlType::String => Self::Text(StringBuilder::with_capacity(rows, 8 * rows)),
            _ => Self::Values(Vec::with_capacity(rows)),
        }
    }
}

/// One column of a [`BatchBuilder`]. A value that its type cannot hold fails the batch.
pub struct ColumnBuilder {
    kind: SqlType,
    buffer: Buffer,
    has_failed: bool,
}

impl ColumnBuilder {
    fn new(kind: &SqlType, rows: usize) -> Self {
        Self { kind: kind.clone(), buffer: Buffer::new(kind, rows), has_failed: false }
    }

    /// Appends an integer, the days or milliseconds of a date or time, or the unscaled value of a decimal of up to 38 digits.
    #[inline]
    pub fn push_integer(&mut self, number: i64) {
        match &mut self.buffer {
            Buffer::Int32(own) if let Ok(number) = number.try_into() => own.append_value(number),
            Buffer::Int64(own, factor) if let Some(number) = number.checked_mul(*factor) => {
                own.append_value(number)
            }
            Buffer::Decimal(own, ..) => own.append_value(number.into()),
            _ => self.has_failed = true,
        }
    }

    /// Appends a double.
    #[inline]
    pub fn push_double(&mut self, number: f64) {
        match &mut self.buffer {
            // Arrow orders the many forms of NaN by their bits.
            Buffer::Double(own) => own.append_value(if number.is_nan() { f64::NAN } else { number }),
            _ => self.has_failed = true,
        }
    }

    /// Appends a string.
    #[inline]
    pub fn push_text(&mut self, text: &str) {
        match &mut self.buffer {
            Buffer::Text(own) => own.append_value(text),
            _ => self.has_failed = true,
        }
    }

    /// Appends any value of the column's type.
    #[inline]
    pub fn push(&mut self, value: &Value) {
        match (&mut self.buffer, value) {
            (Buffer::Values(own), _) => own.push(value.clone()),
            (Buffer::Int32(own), Value::Null) => own.append_null(),
            (Buffer::Int64(own, _), Value::Null) => own.append_null(),
            (Buffer::Double(own), Value::Null) => own.append_null(),
            (Buffer::Decimal(own, ..), Value::Null) => own.append_null(),
            (Buffer::Text(own), Value::Null) => own.append_null(),
            (Buffer::Text(own), Value::String(text)) => own.append_value(text),
            (Buffer::Double(_), _) if let Some(number) = value.as_f64() => self.push_double(number),
            (Buffer::Decimal(own, precision, scale), _)
                if let Some(number) =
                    value.as_decimal().and_then(|number| number.fitted(*precision, *scale))
                    && let Ok(unscaled) = i128::try_from(&number.unscaled) =>
            {
                own.append_value(unscaled)
            }
            (Buffer::Int32(_) | Buffer::Int64(..), _) if let Some(number) = value.as_i64() => {
                self.push_integer(number)
            }
            (Buffer::Int64(own, _), _) if let Some(micros) = exact_micros(value) => own.append_value(micros),
            _ => self.has_failed = true,
        }
    }

    /// Leaves room for as many `rows` again.
    fn finish(&mut self, kind: &datatypes::DataType, rows: usize) -> Result<ArrayRef> {
        if self.has_failed {
            return Err(Error::out_of_range(&self.kind.to_string()));
        }
        let mut built: ArrayRef = match std::mem::replace(&mut self.buffer, Buffer::new(&self.kind, rows)) {
            Buffer::Int32(mut own) => Arc::new(own.finish()),
            Buffer::Int64(mut own, _) => Arc::new(own.finish()),
            Buffer::Double(mut own) => Arc::new(own.finish()),
            Buffer::Decimal(mut own, ..) => Arc::new(own.finish()),
            Buffer::Text(mut own) => Arc::new(own.finish()),
            Buffer::Values(values) => from_values(&values, &self.kind)?,
        };
        // Spare capacity counts against the memory limit.
        datafusion::arrow::array::Array::shrink_to_fit(&mut built);
        cast(&built, kind)
    }
}

pub(crate) fn array<'a>(values: impl IntoIterator<Item = &'a Value>, kind: &SqlType) -> Result<ArrayRef> {
    let mut builder = ColumnBuilder::new(kind, 0);
    values.into_iter().for_each(|value| builder.push(value));
    builder.finish(&arrow_type(kind), 0)
}

fn from_values(values: &[Value], kind: &SqlType) -> Result<ArrayRef> {
    let nulls = || Some(values.iter().map(|value| !value.is_null()).collect::<NullBuffer>());
    Ok(match kind {
        SqlType::Boolean => Arc::new(BooleanArray::from_iter(
            values.iter().map(|value| if let Value::Boolean(truth) = value { Some(*truth) } else { None }),
        )),
        SqlType::Bytes => Arc::new(BinaryArray::from_iter(
            values.iter().map(|value| if let Value::Bytes(bytes) = value { Some(bytes) } else { None }),
        )),
        SqlType::Array(item) => {
            let lists = values.iter().map(|value| value.as_array().map_or(&[][..], |items| items));
            Arc::new(ListArray::try_new(
                datatypes::Field::new_list_field(arrow_type(item), true).into(),
                OffsetBuffer::from_lengths(lists.clone().map(<[_]>::len)),
                array(lists.flatten(), item)?,
                nulls(),
            )?)
        }
        SqlType::Map(key, value) => {
            let maps = values.iter().map(|value| value.as_map().map_or(&[][..], |entries| entries));
            let pair = vec![
                array(maps.clone().flatten().map(|entry| &entry.0), key)?,
                array(maps.clone().flatten().map(|entry| &entry.1), value)?,
            ];
            let (fields, offsets) =
                (map_fields(key, value), OffsetBuffer::from_lengths(maps.map(<[_]>::len)));
            let entries = StructArray::try_new(fields.clone(), pair, None)?;
            Arc::new(MapArray::try_new(map_entries(fields), offsets, entries, nulls(), false)?)
        }
        SqlType::Struct(fields) => {
            let column = |(index, field): (usize, &Field)| {
                let parts = values.iter().map(|value| match value {
                    Value::Struct(parts) if let Some(part) = parts.get(index) => part,
                    _ => &Value::Null,
                });
                array(parts, &field.kind)
            };
            let columns = fields.iter().enumerate().map(column).collect::<Result<_>>()?;
            Arc::new(StructArray::try_new_with_length(arrow_fields(fields), columns, nulls(), values.len())?)
        }
        _ => Arc::new(StringArray::from_iter(
            values.iter().map(|value| (!value.is_null()).then(|| formats::data::cast::display(value))),
        )),
    })
}

/// Collects rows into batches.
pub struct BatchBuilder {
    schema: SchemaRef,
    columns: Vec<ColumnBuilder>,
    rows: usize,
    bytes: usize,
    rows_max: usize,
}

impl BatchBuilder {
    /// Batches of larger records have fewer rows.
    const ROW_BYTES: usize = 256;

    pub(crate) fn new(fields: &[Field], rows_max: usize) -> Self {
        let columns = fields.iter().map(|field| ColumnBuilder::new(&field.kind, 0)).collect();
        Self { schema: arrow_schema(fields), columns, rows: 0, bytes: 0, rows_max }
    }

    /// Starts a row from a record of this size. The caller appends one value to each column.
    #[inline]
    pub fn row(&mut self, bytes: usize) -> &mut [ColumnBuilder] {
        self.rows += 1;
        self.bytes += bytes;
        &mut self.columns
    }

    /// Whether it is time to call [`Self::finish`].
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_filled_by(self.rows, self.bytes)
    }

    /// Whether so many rows, from records of so many bytes, make a full batch.
    #[inline]
    pub fn is_filled_by(&self, rows: usize, bytes: usize) -> bool {
        rows >= self.rows_max || bytes >= self.rows_max * Self::ROW_BYTES
    }

    /// Takes the rows so far.
    ///
    /// # Errors
    /// A value that its column cannot hold.
    pub fn finish(&mut self) -> Result<Batch> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        let finish = |(column, field): (&mut ColumnBuilder, &datatypes::FieldRef)| {
            column
                .finish(field.data_type(), rows)
                .map_err(|error| Error::new(error.code, format!("column {}: {error}", field.name())))
        };
        let columns = self.columns.iter_mut().zip(self.schema.fields()).map(finish).collect::<Result<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(Batch(RecordBatch::try_new_with_options(self.schema.clone(), columns, &options)?))
    }
}
