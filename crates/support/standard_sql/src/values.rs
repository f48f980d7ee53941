//! Reads Arrow arrays as values.

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Float64Type, Int32Type, Int64Type,
    Time64MicrosecondType, TimestampMicrosecondType,
};
use formats::data::decimal::Decimal;
use formats::data::time::show_timestamp;
use formats::data::types::SqlType;
use formats::data::value::Value;

use crate::batch::Batch;
use crate::error::{Error, Result};
use crate::types::source_type;

/// How times, timestamps and intervals are represented.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Times {
    /// Times are microseconds and intervals are structs, except inside `json`. See [`Batch::rows`].
    Exact,
    /// As in a materialized view: like `Exact`, but at every depth.
    Stored,
    /// As in sources: times have milliseconds, and an interval is text.
    Millis,
    /// Inside `json`: like `Millis`, but a time with microseconds is text.
    Nested,
}

/// Casts an array, and fails for a value that the type cannot hold. Arrow's default would give null.
pub(crate) fn cast(array: &dyn Array, kind: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, kind, &CastOptions { safe: false, ..CastOptions::default() })?)
}

fn collect<T>(items: impl IntoIterator<Item = Option<T>>, value: impl Fn(T) -> Value) -> Vec<Value> {
    items.into_iter().map(|item| item.map_or(Value::Null, &value)).collect()
}

fn primitives<T: ArrowPrimitiveType>(
    array: &dyn Array,
    value: impl Fn(T::Native) -> Value,
) -> Result<Vec<Value>> {
    Ok(collect(cast(array, &T::DATA_TYPE)?.as_primitive::<T>(), value))
}

pub(crate) fn interval(months: i32, days: i32, micros: i64) -> Value {
    Value::Struct([Value::Integer(months), Value::Integer(days), Value::Bigint(micros)].into())
}

/// Converts an array to values. `times` chooses how times and intervals are represented.
pub(crate) fn values(array: &dyn Array, times: Times) -> Result<Vec<Value>> {
    // Exact times are microseconds. `Exact` applies only outside structs and maps: inside them, a time has
    // milliseconds, or is text if it has microseconds. `Stored`, the form of a view, is exact at every depth.
    let is_exact = matches!(times, Times::Exact | Times::Stored);
    let nested = if times == Times::Exact { Times::Nested } else { times };
    let is_text = |micros: i64| times == Times::Nested && micros % 1000 != 0;
    let text =
        |micros: i64| format!("{}{:03}", show_timestamp(micros.div_euclid(1000)), micros.rem_euclid(1000));
    let map_rows = |value: &dyn Fn(usize) -> Result<Value>| {
        (0..array.len()).map(|row| if array.is_null(row) { Ok(Value::Null) } else { value(row) }).collect()
    };

    match (array.data_type(), source_type(array.data_type())) {
        (DataType::Dictionary(_, kind), _) => values(&cast(array, kind)?, times),
        (DataType::LargeList(item) | DataType::FixedSizeList(item, _), _) => {
            values(&cast(array, &DataType::List(item.clone()))?, times)
        }
        (DataType::List(item), _) => {
            let times = if item.data_type().is_nested() { nested } else { times };
            map_rows(&|row| Ok(Value::Array(values(&array.as_list::<i32>().value(row), times)?.into())))
        }
        (DataType::Map(..), _) => map_rows(&|row| {
            let entries = array.as_map().value(row);
            let [keys, items] = [0, 1].map(|index| values(entries.column(index), nested));
            Ok(Value::Map(keys?.into_iter().zip(items?).collect()))
        }),
        // A JSON document is a struct around its text. Only a view keeps that struct.
        (DataType::Struct(_), SqlType::String) if times != Times::Stored => {
            let texts = values(array.as_struct().column(0), times)?;
            map_rows(&|row| Ok(texts[row].clone()))
        }
        (DataType::Struct(_), _) => {
            let columns = array.as_struct().columns().iter().map(|column| values(column, nested));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            map_rows(&|row| Ok(Value::Struct(columns.iter().map(|column| column[row].clone()).collect())))
        }
        (DataType::Interval(_) | DataType::Duration(_), _) if is_exact => {
            Ok(collect(&crate::times::intervals(array)?, |parts| {
                interval(parts.months, parts.days, parts.nanoseconds / 1000)
            }))
        }
        (DataType::Decimal128(_, scale @ 0..), _) => {
            Ok(collect(array.as_primitive::<Decimal128Type>(), |unscaled| {
                Value::decimal(Decimal::new(unscaled, *scale as u32))
            }))
        }

        // Other decimals, such as those of 256 bits, are converted by way of their text.
        (_, SqlType::Decimal { .. }) => {
            let texts = cast(array, &DataType::Utf8)?;
            map_rows(&|row| {
                texts
                    .as_string::<i32>()
                    .value(row)
                    .parse()
                    .map(Value::decimal)
                    .map_err(|_| Error::out_of_range("numeric"))
            })
        }
        (_, SqlType::Boolean) => Ok(collect(array.as_boolean(), Value::Boolean)),
        (_, SqlType::Integer) => primitives::<Int32Type>(array, Value::Integer),
        (_, SqlType::Bigint) => primitives::<Int64Type>(array, Value::Bigint),
        (_, SqlType::Double) => primitives::<Float64Type>(array, Value::Double),
        (_, SqlType::Date) => primitives::<Date32Type>(array, Value::Date),
        (_, SqlType::Time) => primitives::<Time64MicrosecondType>(array, |micros| {
            if is_exact {
                Value::Bigint(micros)
            } else if is_text(micros) {
                Value::text(text(micros).rsplit('T').next().unwrap_or_default())
            } else {
                Value::Time((micros / 1000) as i32)
            }
        }),
        (_, SqlType::Timestamp) => primitives::<TimestampMicrosecondType>(array, |micros| {
            if is_exact {
                Value::Bigint(micros)
            } else if is_text(micros) {
                Value::text(text(micros))
            } else {
                Value::Timestamp(micros.div_euclid(1000))
            }
        }),
        (_, SqlType::Bytes) => Ok(collect(cast(array, &DataType::Binary)?.as_binary::<i32>(), |bytes| {
            Value::Bytes(bytes::Bytes::copy_from_slice(bytes))
        })),
        _ => Ok(collect(cast(array, &DataType::Utf8)?.as_string::<i32>(), Value::text)),
    }
}

/// Turns columns into `count` rows.
pub(crate) fn rows(
    columns: &[ArrayRef],
    count: usize,
    times: Times,
) -> Result<impl Iterator<Item = Vec<Value>> + use<>> {
    let mut columns = columns.iter().map(|column| values(column, times)).collect::<Result<Vec<_>>>()?;
    Ok((0..count).map(move |row| columns.iter_mut().map(|column| std::mem::take(&mut column[row])).collect()))
}

impl Batch {
    /// Returns the rows of the batch. Except inside `json`, a time or timestamp is a `Bigint` of microseconds, and an
    /// interval is a `Struct` of months, days and microseconds.
    ///
    /// # Errors
    /// A value that is out of range.
    pub fn rows(&self) -> Result<impl Iterator<Item = Vec<Value>> + use<>> {
        rows(self.0.columns(), self.0.num_rows(), Times::Exact)
    }
}
