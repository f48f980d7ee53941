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

/// Reads a value that [`exact_timestamp`] has built.
pub(crate) fn exact_micros(timestamp: &Value) -> Option<i64> {
    if let Value::Struct(parts) = timestamp { parts.first()?.as_i64() } else { None }
}

/// The values of one column so far. Common scalar types go straight into an Arrow builder.
enum Buffer {
    Int32(Int32Builder),
    /// Also holds the factor from the unit of a pushed value to the unit of the array.
    Int64(Int64Builder, i64),
    Double(Float64Builder),
    /// Also holds the precision and the scale.
    Decimal(Decimal128Builder, u32, u32),
    Text(StringBuilder),
    /// The values of any other type, which are converted when the batch is finished.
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
            Buffer::Int32(builder) if let Ok(number) = number.try_into() => builder.append_value(number),
            Buffer::Int64(builder, factor) if let Some(number) = number.checked_mul(*factor) => {
                builder.append_value(number)
            }
            Buffer::Decimal(builder, ..) => builder.append_value(number.into()),
            _ => self.has_failed = true,
        }
    }

    /// Appends a double.
    #[inline]
    pub fn push_double(&mut self, number: f64) {
        match &mut self.buffer {
            // Arrow orders the many forms of NaN by their bits.
            Buffer::Double(builder) => builder.append_value(if number.is_nan() { f64::NAN } else { number }),
            _ => self.has_failed = true,
        }
    }

    /// Appends a string.
    #[inline]
    pub fn push_text(&mut self, text: &str) {
        match &mut self.buffer {
            Buffer::Text(builder) => builder.append_value(text),
            _ => self.has_failed = true,
        }
    }

    /// Appends any value of the column's type.
    #[inline]
    pub fn push(&mut self, value: &Value) {
        match (&mut self.buffer, value) {
            (Buffer::Values(builder), _) => builder.push(value.clone()),
            (Buffer::Int32(builder), Value::Null) => builder.append_null(),
            (Buffer::Int64(builder, _), Value::Null) => builder.append_null(),
            (Buffer::Double(builder), Value::Null) => builder.append_null(),
            (Buffer::Decimal(builder, ..), Value::Null) => builder.append_null(),
            (Buffer::Text(builder), Value::Null) => builder.append_null(),
            (Buffer::Text(builder), Value::String(text)) => builder.append_value(text),
            (Buffer::Double(_), _) if let Some(number) = value.as_f64() => self.push_double(number),
            (Buffer::Decimal(builder, precision, scale), _)
                if let Some(number) =
                    value.as_decimal().and_then(|number| number.fitted(*precision, *scale))
                    && let Ok(unscaled) = i128::try_from(&number.unscaled) =>
            {
                builder.append_value(unscaled)
            }
            (Buffer::Int32(_) | Buffer::Int64(..), _) if let Some(number) = value.as_i64() => {
                self.push_integer(number)
            }
            (Buffer::Int64(builder, _), _) if let Some(micros) = exact_micros(value) => {
                builder.append_value(micros)
            }
            _ => self.has_failed = true,
        }
    }

    /// Takes the values as an array of the type `kind`, and reserves room for `rows` values of the next batch.
    fn finish(&mut self, kind: &datatypes::DataType, rows: usize) -> Result<ArrayRef> {
        if self.has_failed {
            return Err(Error::out_of_range(&self.kind.to_string()));
        }

        let mut built: ArrayRef = match std::mem::replace(&mut self.buffer, Buffer::new(&self.kind, rows)) {
            Buffer::Int32(mut builder) => Arc::new(builder.finish()),
            Buffer::Int64(mut builder, _) => Arc::new(builder.finish()),
            Buffer::Double(mut builder) => Arc::new(builder.finish()),
            Buffer::Decimal(mut builder, ..) => Arc::new(builder.finish()),
            Buffer::Text(mut builder) => Arc::new(builder.finish()),
            Buffer::Values(values) => from_values(&values, &self.kind)?,
        };

        // Spare capacity counts against the memory limit.
        datafusion::arrow::array::Array::shrink_to_fit(&mut built);
        cast(&built, kind)
    }
}

/// Builds an array of values that have the type `kind`.
pub(crate) fn array<'a>(values: impl IntoIterator<Item = &'a Value>, kind: &SqlType) -> Result<ArrayRef> {
    let mut builder = ColumnBuilder::new(kind, 0);
    values.into_iter().for_each(|value| builder.push(value));
    builder.finish(&arrow_type(kind), 0)
}

/// Builds an array of a type for which [`Buffer`] has no Arrow builder.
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

            // `true` makes the items nullable.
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
            let fields = map_fields(key, value);
            let offsets = OffsetBuffer::from_lengths(maps.map(<[_]>::len));
            let entries = StructArray::try_new(fields.clone(), pair, None)?;

            // `false` says that the keys are not sorted.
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
    /// The record size up to which a batch gets its full number of rows. Batches of larger records have fewer rows.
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

    /// Whether the batch is large enough, so that the caller should call [`Self::finish`].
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
