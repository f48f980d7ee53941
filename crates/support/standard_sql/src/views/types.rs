//! The types of a stored plan, which are more exact than those of sources.
//!
//! At every depth of a value, a time or timestamp is a `Bigint` of microseconds, and an interval is a `Struct` of months, days and
//! microseconds.

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, IntervalMonthDayNanoArray, ListArray, MapArray, RecordBatch, RecordBatchOptions, StructArray,
    new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::datatypes::{
    DataType, Field, Fields, IntervalMonthDayNano, IntervalUnit, Schema, SchemaRef, TimeUnit,
};
use formats::data::types::{self as source, SqlType};
use formats::data::value::Value;
use serde::{Deserialize, Serialize};

use crate::batch::{Batch, array};
use crate::error::{Error, Result};
use crate::times::DAY_MICROS;
use crate::types::{TIME, arrow_schema, map_entries, source_type};
use crate::values::cast;

/// The resolution in which expressions compute a time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Unit {
    Seconds,
    Millis,
    Micros,
    Nanos,
}

/// The type of a column or an expression. A decimal has its precision and scale, and a timestamp may have a time zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Type {
    Null,
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    UInt8,
    UInt32,
    UInt64,
    Float32,
    Float64,
    Decimal(u8, i8),
    WideDecimal(u8, i8),
    Text,
    LargeText,
    TextView,
    Bytes,
    LargeBytes,
    BytesView,
    Date,
    Time(Unit),
    Timestamp(Unit, Option<String>),
    Interval,
    Duration(Unit),
    Array(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Struct(Vec<(String, Type)>),
}

/// A column of a view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TypedColumn {
    /// The name, which is unique in its view.
    pub name: String,
    /// The type.
    pub kind: Type,
    /// Whether the column is text that holds times. See [`Table::has_time_texts`](crate::Table::has_time_texts).
    pub has_time_texts: bool,
}

impl TypedColumn {
    /// Converts the columns of a source.
    pub fn of_source(fields: &[source::Field]) -> Vec<Self> {
        let column = |field: &Arc<Field>| Self {
            name: field.name().clone(),
            kind: Type::of(field.data_type()).expect("it covers the types of sources"),
            has_time_texts: false,
        };
        arrow_schema(fields).fields().iter().map(column).collect()
    }

    /// The nearest column that a source can have.
    pub fn to_source(&self) -> source::Field {
        source::Field { name: self.name.clone(), kind: source_type(&self.kind.arrow()) }
    }

    pub(crate) fn schema(columns: &[Self]) -> SchemaRef {
        let fields = columns.iter().map(|column| Field::new(&column.name, column.kind.arrow(), true));
        Arc::new(Schema::new(fields.collect::<Fields>()))
    }
}

impl Unit {
    fn of(unit: &TimeUnit) -> Self {
        match unit {
            TimeUnit::Second => Self::Seconds,
            TimeUnit::Millisecond => Self::Millis,
            TimeUnit::Microsecond => Self::Micros,
            TimeUnit::Nanosecond => Self::Nanos,
        }
    }

    fn arrow(self) -> TimeUnit {
        match self {
            Self::Seconds => TimeUnit::Second,
            Self::Millis => TimeUnit::Millisecond,
            Self::Micros => TimeUnit::Microsecond,
            Self::Nanos => TimeUnit::Nanosecond,
        }
    }
}

fn entry_fields(key: &Type, value: &Type) -> Fields {
    vec![Field::new("key", key.arrow(), false), Field::new("value", value.arrow(), true)].into()
}

fn struct_fields(fields: &[(String, Type)]) -> Fields {
    fields.iter().map(|(name, kind)| Field::new(name, kind.arrow(), true)).collect()
}

fn part(value: &Value, index: usize) -> &Value {
    match value {
        Value::Struct(parts) if let Some(part) = parts.get(index) => part,
        _ => &Value::Null,
    }
}

/// Returns the months, days and microseconds of an interval.
pub(crate) fn interval_parts(value: &Value) -> Option<[i64; 3]> {
    Some([part(value, 0).as_i64()?, part(value, 1).as_i64()?, part(value, 2).as_i64()?])
}

impl Type {
    /// Whether this is the type of a JSON document that an expression has computed.
    pub fn is_document(&self) -> bool {
        matches!(self, Self::Struct(fields) if matches!(&fields[..], [(name, _)] if name == crate::postgres::json::FIELD))
    }

    /// Returns the stored type for an Arrow type, or an error if a view cannot have that type.
    pub(crate) fn of(kind: &DataType) -> Result<Self> {
        let boxed = |field: &Field| Self::of(field.data_type()).map(Box::new);
        Ok(match kind {
            DataType::Null => Self::Null,
            DataType::Boolean => Self::Boolean,
            DataType::Int8 => Self::Int8,
            DataType::Int16 => Self::Int16,
            DataType::Int32 => Self::Int32,
            DataType::Int64 => Self::Int64,
            DataType::UInt8 => Self::UInt8,
            DataType::UInt32 => Self::UInt32,
            DataType::UInt64 => Self::UInt64,
            DataType::Float32 => Self::Float32,
            DataType::Float64 => Self::Float64,
            DataType::Decimal128(precision, scale) => Self::Decimal(*precision, *scale),
            DataType::Decimal256(precision, scale) => Self::WideDecimal(*precision, *scale),
            DataType::Utf8 => Self::Text,
            DataType::LargeUtf8 => Self::LargeText,
            DataType::Utf8View => Self::TextView,
            DataType::Binary => Self::Bytes,
            DataType::LargeBinary => Self::LargeBytes,
            DataType::BinaryView => Self::BytesView,
            DataType::Date32 => Self::Date,
            DataType::Time64(unit) => Self::Time(Unit::of(unit)),
            DataType::Timestamp(unit, zone) => {
                Self::Timestamp(Unit::of(unit), zone.as_deref().map(str::to_owned))
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => Self::Interval,
            DataType::Duration(unit) => Self::Duration(Unit::of(unit)),
            DataType::List(item) => Self::Array(boxed(item)?),
            DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => {
                Self::Map(boxed(&pair[0])?, boxed(&pair[1])?)
            }
            DataType::Struct(fields) => {
                let fields =
                    fields.iter().map(|field| Ok((field.name().clone(), Self::of(field.data_type())?)));
                Self::Struct(fields.collect::<Result<_>>()?)
            }
            other => return Err(Error::unsupported(format!("the type {other} in this place"))),
        })
    }

    /// Returns the Arrow type. The items of an array are nullable, and the keys of a map are not sorted.
    pub(crate) fn arrow(&self) -> DataType {
        match self {
            Self::Null => DataType::Null,
            Self::Boolean => DataType::Boolean,
            Self::Int8 => DataType::Int8,
            Self::Int16 => DataType::Int16,
            Self::Int32 => DataType::Int32,
            Self::Int64 => DataType::Int64,
            Self::UInt8 => DataType::UInt8,
            Self::UInt32 => DataType::UInt32,
            Self::UInt64 => DataType::UInt64,
            Self::Float32 => DataType::Float32,
            Self::Float64 => DataType::Float64,
            Self::Decimal(precision, scale) => DataType::Decimal128(*precision, *scale),
            Self::WideDecimal(precision, scale) => DataType::Decimal256(*precision, *scale),
            Self::Text => DataType::Utf8,
            Self::LargeText => DataType::LargeUtf8,
            Self::TextView => DataType::Utf8View,
            Self::Bytes => DataType::Binary,
            Self::LargeBytes => DataType::LargeBinary,
            Self::BytesView => DataType::BinaryView,
            Self::Date => DataType::Date32,
            Self::Time(unit) => DataType::Time64(unit.arrow()),
            Self::Timestamp(unit, zone) => DataType::Timestamp(unit.arrow(), zone.as_deref().map(Arc::from)),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Self::Duration(unit) => DataType::Duration(unit.arrow()),
            Self::Array(item) => DataType::new_list(item.arrow(), true),
            Self::Map(key, value) => DataType::Map(map_entries(entry_fields(key, value)), false),
            Self::Struct(fields) => DataType::Struct(struct_fields(fields)),
        }
    }

    /// Whether a client sees the same PostgreSQL type for both types.
    pub fn looks_like(&self, other: &Self) -> bool {
        crate::types::oid_of(&self.arrow()) == crate::types::oid_of(&other.arrow())
    }

    /// Converts a value of a source to the form that a view has for this type. Returns `None` if the value is out of
    /// range.
    pub fn import(&self, value: &Value) -> Option<Value> {
        Some(match (self, value) {
            (_, Value::Null) => Value::Null,

            // A source with exact times gives a timestamp as a struct around its microseconds, which `exact_micros`
            // reads.
            (Self::Timestamp(..), _) if let Some(micros) = crate::batch::exact_micros(value) => {
                Value::Bigint(micros)
            }

            // Any other time of a source is in milliseconds.
            (Self::Time(_) | Self::Timestamp(..), _) => Value::Bigint(value.as_i64()?.checked_mul(1000)?),
            (Self::Decimal(precision, scale) | Self::WideDecimal(precision, scale), _) => {
                Value::decimal(value.as_decimal()?.fitted((*precision).into(), u32::try_from(*scale).ok()?)?)
            }
            (Self::Text, Value::Decimal(_)) => Value::text(formats::data::cast::display(value)),
            (Self::Array(kind), Value::Array(items)) => {
                Value::Array(items.iter().map(|item| kind.import(item)).collect::<Option<_>>()?)
            }
            (Self::Map(keys, items), Value::Map(entries)) => Value::Map(
                entries
                    .iter()
                    .map(|(key, item)| keys.import(key).zip(items.import(item)))
                    .collect::<Option<_>>()?,
            ),
            (Self::Struct(fields), Value::Struct(parts)) => Value::Struct(
                fields
                    .iter()
                    .zip(parts.iter())
                    .map(|((_, kind), part)| kind.import(part))
                    .collect::<Option<_>>()?,
            ),
            _ => value.clone(),
        })
    }

    /// Builds an array of this type from values in the form of a view.
    pub(crate) fn array(&self, values: Vec<&Value>) -> Result<ArrayRef> {
        let kind = self.arrow();
        let nulls = || Some(values.iter().map(|value| !value.is_null()).collect::<NullBuffer>());
        let built: ArrayRef = match self {
            Self::Null => new_null_array(&kind, values.len()),
            Self::Time(_) => cast(&array(values, &SqlType::Bigint)?, &TIME)?,
            Self::Timestamp(_, zone) => {
                cast(&array(values, &SqlType::Bigint)?, &Self::Timestamp(Unit::Micros, zone.clone()).arrow())?
            }
            Self::Duration(_) => {
                let length = |[_, days, micros]: [i64; 3]| {
                    Value::Bigint(days.saturating_mul(DAY_MICROS).saturating_add(micros))
                };
                let lengths = Vec::from_iter(
                    values.into_iter().map(|value| interval_parts(value).map_or(Value::Null, length)),
                );
                cast(&array(&lengths, &SqlType::Bigint)?, &DataType::Duration(TimeUnit::Microsecond))?
            }
            Self::Interval => {
                let interval = |[months, days, micros]: [i64; 3]| {
                    IntervalMonthDayNano::new(months as i32, days as i32, micros.saturating_mul(1000))
                };
                Arc::new(IntervalMonthDayNanoArray::from_iter(
                    values.into_iter().map(|value| interval_parts(value).map(interval)),
                ))
            }
            Self::Array(item) => {
                let lists = values.iter().map(|value| value.as_array().map_or(&[][..], |items| items));
                let offsets = OffsetBuffer::from_lengths(lists.clone().map(<[_]>::len));

                // `true` makes the items nullable.
                let field = Field::new_list_field(item.arrow(), true);
                Arc::new(ListArray::try_new(
                    field.into(),
                    offsets,
                    item.array(lists.flatten().collect())?,
                    nulls(),
                )?)
            }
            Self::Map(key, item) => {
                let maps = values.iter().map(|value| value.as_map().map_or(&[][..], |entries| entries));
                let offsets = OffsetBuffer::from_lengths(maps.clone().map(<[_]>::len));
                let (keys, items) = maps.flatten().map(|entry| (&entry.0, &entry.1)).unzip();
                let fields = entry_fields(key, item);
                let entries =
                    StructArray::try_new(fields.clone(), vec![key.array(keys)?, item.array(items)?], None)?;

                // `false` says that the keys are not sorted.
                Arc::new(MapArray::try_new(map_entries(fields), offsets, entries, nulls(), false)?)
            }
            Self::Struct(fields) => {
                let column = |index: usize| {
                    fields[index].1.array(values.iter().map(|value| part(value, index)).collect())
                };
                let columns = (0..fields.len()).map(column).collect::<Result<_>>()?;
                Arc::new(StructArray::try_new_with_length(
                    struct_fields(fields),
                    columns,
                    nulls(),
                    values.len(),
                )?)
            }
            _ => array(values, &source_type(&kind))?,
        };

        // The array was built in the nearest type, such as microseconds for any timestamp. The cast gives it the exact
        // one.
        cast(&built, &kind)
    }
}

impl Batch {
    /// Builds a batch from the rows of a view.
    ///
    /// # Errors
    /// A value that its column cannot hold.
    pub fn of_view(columns: &[TypedColumn], rows: &[Vec<Value>]) -> Result<Self> {
        let column = |index: usize| columns[index].kind.array(rows.iter().map(|row| &row[index]).collect());
        let arrays = (0..columns.len()).map(column).collect::<Result<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(Self(RecordBatch::try_new_with_options(TypedColumn::schema(columns), arrays, &options)?))
    }
}
