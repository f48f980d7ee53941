//! Builds Arrow arrays from values that already have the types of their columns, and reads such values back.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type, Time64MicrosecondType,
    TimestampMicrosecondType,
};
use arrow_array::{
    Array, ArrayRef, BooleanArray, Date32Array, Decimal128Array, Decimal256Array, FixedSizeBinaryArray,
    Float32Array, Float64Array, Int8Array, Int16Array, Int32Array, Int64Array, LargeBinaryArray,
    LargeStringArray, ListArray, MapArray, RecordBatch, StringArray, StructArray, make_array,
};
use arrow_buffer::{NullBuffer, OffsetBuffer, i256};
use arrow_schema::{ArrowError, DataType, Fields, SchemaRef, TimeUnit};
use connect::data::{Decimal, Kind, Map};
use connect::{Error, Result, Struct, Value};

/// Builds a record batch. Each row must be a struct with the fields of the schema.
pub(crate) fn batch(schema: &SchemaRef, rows: &[&Value]) -> Result<RecordBatch> {
    columns(schema.fields(), rows)
        .and_then(|columns| RecordBatch::try_new(schema.clone(), columns))
        .map_err(|error| Error::fatal(format!("{:.1000}", error.to_string())))
}

/// Iterates over what the values of one `Value` variant contain, with `None` for nulls.
macro_rules! contents {
    ($values:expr, $variant:ident) => {
        $values.iter().map(|value| match value {
            Value::$variant(content) => Some(content),
            Value::Null => None,
            other => unreachable!("a {} was not converted to its column's type", other.kind()),
        })
    };
}

fn columns(fields: &Fields, rows: &[&Value]) -> std::result::Result<Vec<ArrayRef>, ArrowError> {
    let column = |index: usize| {
        let values: Vec<_> =
            contents!(rows, Struct).map(|row| row.map_or(&Value::Null, |row| &row.values()[index])).collect();
        array(fields[index].data_type(), &values)
    };
    (0..fields.len()).map(column).collect()
}

/// Builds one column of type `kind`. Each value must be null, or have the variant that the type's arm names.
fn array(kind: &DataType, values: &[&Value]) -> std::result::Result<ArrayRef, ArrowError> {
    let nulls = || Some(NullBuffer::from_iter(values.iter().map(|value| !value.is_null())));
    Ok(match kind {
        DataType::Boolean => {
            Arc::new(BooleanArray::from_iter(contents!(values, Boolean).map(Option::<&_>::copied)))
        }
        DataType::Int8 => Arc::new(Int8Array::from_iter(contents!(values, Int8).map(Option::<&_>::copied))),
        DataType::Int16 => {
            Arc::new(Int16Array::from_iter(contents!(values, Int16).map(Option::<&_>::copied)))
        }
        DataType::Int32 | DataType::Time32(_) => {
            with_type(Int32Array::from_iter(contents!(values, Int32).map(Option::<&_>::copied)), kind)?
        }
        DataType::Date32 => {
            Arc::new(Date32Array::from_iter(contents!(values, Date).map(Option::<&_>::copied)))
        }
        DataType::Float32 => {
            Arc::new(Float32Array::from_iter(contents!(values, Float32).map(Option::<&_>::copied)))
        }
        DataType::Float64 => {
            Arc::new(Float64Array::from_iter(contents!(values, Float64).map(Option::<&_>::copied)))
        }
        DataType::Int64 | DataType::Time64(_) | DataType::Timestamp(..) => {
            with_type(Int64Array::from_iter(contents!(values, Int64).map(Option::<&_>::copied)), kind)?
        }
        DataType::LargeUtf8 => Arc::new(LargeStringArray::from_iter(contents!(values, String))),
        DataType::Utf8 => Arc::new(StringArray::from_iter(contents!(values, String))),
        DataType::LargeBinary => Arc::new(LargeBinaryArray::from_iter(contents!(values, Bytes))),
        DataType::FixedSizeBinary(length) => {
            Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(contents!(values, Bytes), *length)?)
        }
        DataType::Decimal128(precision, scale) => {
            let numbers = contents!(values, Decimal)
                .map(|number| Some(i128::try_from(&number?.unscaled).expect("it has at most 38 digits")));
            Arc::new(Decimal128Array::from_iter(numbers).with_precision_and_scale(*precision, *scale)?)
        }
        DataType::Decimal256(precision, scale) => {
            let numbers = contents!(values, Decimal).map(|number| {
                Some(i256::from_string(&number?.unscaled.to_string()).expect("it has at most 76 digits"))
            });
            Arc::new(Decimal256Array::from_iter(numbers).with_precision_and_scale(*precision, *scale)?)
        }
        DataType::Struct(fields) => {
            Arc::new(StructArray::try_new(fields.clone(), columns(fields, values)?, nulls())?)
        }
        DataType::List(element) => {
            let offsets =
                OffsetBuffer::from_lengths(contents!(values, Array).map(|list| list.map_or(0, Vec::len)));
            let elements: Vec<_> = contents!(values, Array).flatten().flatten().collect();
            Arc::new(ListArray::try_new(
                element.clone(),
                offsets,
                array(element.data_type(), &elements)?,
                nulls(),
            )?)
        }
        DataType::Map(entry, is_sorted) if let DataType::Struct(fields) = entry.data_type() => {
            let offsets =
                OffsetBuffer::from_lengths(contents!(values, Map).map(|map| map.map_or(0, |map| map.len())));
            let (keys, items): (Vec<_>, Vec<_>) =
                contents!(values, Map).flatten().flat_map(|map| map.iter()).unzip();
            let entries = vec![array(fields[0].data_type(), &keys)?, array(fields[1].data_type(), &items)?];
            Arc::new(MapArray::try_new(
                entry.clone(),
                offsets,
                StructArray::try_new(fields.clone(), entries, None)?,
                nulls(),
                *is_sorted,
            )?)
        }
        other => return Err(ArrowError::NotYetImplemented(format!("a column of type {other}"))),
    })
}

/// Returns an element of an array that has one of Iceberg's types. `column` is the element's Connect schema, which
/// only nested types need.
pub(crate) fn value(array: &ArrayRef, index: usize, column: &connect::SchemaRef) -> Result<Value> {
    if array.is_null(index) {
        return Ok(Value::Null);
    }
    Ok(match (array.data_type(), &column.kind) {
        (DataType::Boolean, _) => Value::Boolean(array.as_boolean().value(index)),
        (DataType::Int32, _) => Value::Int32(array.as_primitive::<Int32Type>().value(index)),
        (DataType::Int64, _) => Value::Int64(array.as_primitive::<Int64Type>().value(index)),
        (DataType::Float32, _) => Value::Float32(array.as_primitive::<Float32Type>().value(index)),
        (DataType::Float64, _) => Value::Float64(array.as_primitive::<Float64Type>().value(index)),
        (DataType::Date32, _) => Value::Date(array.as_primitive::<Date32Type>().value(index)),
        (DataType::Time64(TimeUnit::Microsecond), _) => {
            Value::Int64(array.as_primitive::<Time64MicrosecondType>().value(index))
        }
        (DataType::Timestamp(TimeUnit::Microsecond, _), _) => {
            Value::Int64(array.as_primitive::<TimestampMicrosecondType>().value(index))
        }
        (DataType::Decimal128(_, scale), _) => {
            Decimal::new(array.as_primitive::<Decimal128Type>().value(index), (*scale).into()).into()
        }
        (DataType::Utf8, _) => array.as_string::<i32>().value(index).into(),
        (DataType::LargeBinary, _) => array.as_binary::<i64>().value(index).to_vec().into(),
        (DataType::FixedSizeBinary(_), _) => array.as_fixed_size_binary().value(index).to_vec().into(),
        (DataType::List(_), Kind::Array(element)) => {
            let items = array.as_list::<i32>().value(index);
            Value::Array((0..items.len()).map(|item| value(&items, item, element)).collect::<Result<_>>()?)
        }
        (DataType::Map(..), Kind::Map(keys, items)) => {
            let entries = array.as_map().value(index);
            let mut map = Map::with_capacity(entries.len());
            for entry in 0..entries.len() {
                map.insert(value(entries.column(0), entry, keys)?, value(entries.column(1), entry, items)?);
            }
            Value::Map(map.into())
        }
        (DataType::Struct(_), Kind::Struct(fields)) => {
            let members = array.as_struct().columns().iter().zip(fields.iter());
            let values = members.map(|(member, (_, field))| value(member, index, field));
            Struct::of(column.clone(), values.collect::<Result<_>>()?)?.into()
        }
        (other, _) => return Err(Error::fatal(format!("cannot read a column of type {other}"))),
    })
}

/// Relabels an array of integers with a type that has the same representation, such as a timestamp.
fn with_type(integers: impl Array, kind: &DataType) -> std::result::Result<ArrayRef, ArrowError> {
    integers.into_data().into_builder().data_type(kind.clone()).build().map(make_array)
}
