//! The Arrow types of a schema's columns, and its values as those types.
//!
//! Invariant: a converted value has the variant that `arrays.rs` expects for its Arrow type.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, TimeUnit};
use connect::data::{Kind, Map};
use connect::{Error, Release, Result, Schema, SchemaRef, Struct, Value};
use serde::de::IgnoredAny;

use crate::common::column_types::{
    ColumnType, DecimalColumn, PRECISION_MAX, Unit, infinite_timestamp, variable_scale_decimal,
};
use crate::common::json;
use crate::common::schema_inference::EXACT_IN_DOUBLE_MAX;
use crate::common::sql_datetime::{self, Zone};

const DAY_NANOS: i64 = 86_400_000_000_000;

/// The rules for the types of columns. Most depend on the release that created the connector.
#[derive(Clone, Copy)]
pub(super) struct Columns {
    has_debezium_types: bool,
    /// Whether a null stays null in an optional column that has a default.
    keeps_nulls: bool,
    /// Whether a decimal gets 38 digits if it has the precision that registry converters declare for "unknown".
    narrows_decimals: bool,
    /// Whether Debezium's times of day stay numbers, which can be negative or exceed a day.
    has_times_as_numbers: bool,
}

impl Columns {
    pub(super) fn of(release: Release) -> Self {
        let is_current = release >= Release::V1_1;
        Self {
            has_debezium_types: is_current,
            keeps_nulls: is_current,
            narrows_decimals: is_current,
            has_times_as_numbers: false,
        }
    }

    /// Returns the rules under which decimal columns take every digit that their schema allows.
    pub(super) fn widest(self) -> Self {
        Self { narrows_decimals: false, ..self }
    }

    pub(super) fn with_times_as_numbers(self) -> Self {
        Self { has_times_as_numbers: true, ..self }
    }

    fn column_type(self, schema: &Schema) -> ColumnType {
        match &schema.kind {
            // Parquet has no group without fields.
            Kind::Struct(fields) if fields.is_empty() => ColumnType::String,
            _ if self.has_times_as_numbers && matches!(ColumnType::of(schema), ColumnType::Time(_)) => {
                ColumnType::of_connect(schema)
            }
            _ if self.narrows_decimals => ColumnType::of(schema).in_lake(),
            _ if self.has_debezium_types => ColumnType::of(schema).with_long_decimal_as_text(),
            _ => ColumnType::of_connect(schema),
        }
    }

    pub(super) fn fields(self, schema: &Schema) -> Fields {
        schema.fields().iter().map(|(name, field)| self.field(name, field)).collect()
    }

    /// Returns the types of a file's primitive columns, in their order.
    pub(super) fn leaves(self, schema: &Schema) -> Vec<ColumnType> {
        match (self.column_type(schema), &schema.kind) {
            (ColumnType::Nested, Kind::Array(element)) => self.leaves(element),
            (ColumnType::Nested, Kind::Map(key, value)) => [self.leaves(key), self.leaves(value)].concat(),
            (ColumnType::Nested, _) => {
                schema.fields().iter().flat_map(|(_, field)| self.leaves(field)).collect()
            }
            (leaf, _) => vec![leaf],
        }
    }

    fn field(self, name: &str, schema: &Schema) -> Field {
        Field::new(name, self.data_type(schema), schema.optional)
    }

    /// Returns the Arrow type of a column with this schema.
    fn data_type(self, schema: &Schema) -> DataType {
        match self.column_type(schema) {
            ColumnType::Boolean => DataType::Boolean,
            ColumnType::Int8 => DataType::Int8,
            ColumnType::Int16 => DataType::Int16,
            ColumnType::Int32 | ColumnType::Year => DataType::Int32,
            ColumnType::Int64 | ColumnType::Duration => DataType::Int64,
            ColumnType::Float32 => DataType::Float32,
            ColumnType::Float64 => DataType::Float64,
            ColumnType::Decimal { precision, scale } => {
                let DecimalColumn { precision, scale } = DecimalColumn::new(precision, scale);
                if precision <= PRECISION_MAX {
                    DataType::Decimal128(precision as u8, scale as i8)
                } else {
                    DataType::Decimal256(precision as u8, scale as i8)
                }
            }
            // Spark refuses a file with Parquet's UUID type.
            ColumnType::String
            | ColumnType::Json
            | ColumnType::Uuid
            | ColumnType::ZonedTime
            | ColumnType::VariableDecimal => DataType::LargeUtf8,
            ColumnType::Bytes | ColumnType::Bits(_) => DataType::LargeBinary,
            ColumnType::Date => DataType::Date32,
            ColumnType::Time(Unit::Millis) => DataType::Time32(TimeUnit::Millisecond),
            ColumnType::Time(unit) => DataType::Time64(time_unit(unit)),
            ColumnType::Timestamp(unit) => DataType::Timestamp(time_unit(unit), None),
            ColumnType::ZonedTimestamp(unit) => DataType::Timestamp(time_unit(unit), Some("+00:00".into())),
            ColumnType::Nested => match &schema.kind {
                Kind::Array(element) => DataType::List(Arc::new(self.field("element", element))),
                Kind::Map(key, value) => {
                    let entry = vec![self.field("key", key).with_nullable(false), self.field("value", value)];

                    // The first `false` says that an entry is not nullable, and the second that the keys are not
                    // sorted.
                    DataType::Map(Arc::new(Field::new_struct("key_value", entry, false)), false)
                }
                _ => DataType::Struct(self.fields(schema)),
            },
        }
    }

    /// Converts the fields of a struct or a map that the schema has.
    pub(super) fn row(self, row: &Value, schema: &SchemaRef) -> Result<Value> {
        let mut values = Vec::with_capacity(schema.fields().len());
        for (name, field) in schema.fields().iter() {
            let value = row.field(name).unwrap_or(&Value::Null);
            values.push(self.convert(value, field).map_err(|error| error.within(name))?);
        }
        Struct::of(schema.clone(), values).map(Value::Struct)
    }

    fn convert(self, value: &Value, schema: &SchemaRef) -> Result<Value> {
        let value = match (value, &schema.default) {
            (Value::Null, Some(default)) if !(schema.optional && self.keeps_nulls) => default,
            _ => value,
        };

        let converted = match (self.column_type(schema), value) {
            (_, Value::Null) => schema.optional.then_some(Value::Null),
            (ColumnType::Nested, _) => self.nested(value, schema)?,
            (ColumnType::Decimal { precision, scale }, Value::Decimal(number)) => {
                Some(DecimalColumn::new(precision, scale).fit(number)?.into())
            }
            (ColumnType::String, Value::Decimal(number)) if schema.kind == Kind::Bytes => {
                Some(number.to_plain_string().into())
            }
            (column, _) => scalar(value, column),
        };

        converted.ok_or_else(|| {
            let column = self.data_type(schema).to_string();
            Error::data(format!(
                "the {} {:.60} does not fit a column of type {column:.60}",
                value.kind(),
                value.to_string()
            ))
        })
    }

    fn nested(self, value: &Value, schema: &SchemaRef) -> Result<Option<Value>> {
        Ok(Some(match (&schema.kind, value) {
            (Kind::Struct(_), Value::Struct(_) | Value::Map(_)) => self.row(value, schema)?,
            (Kind::Array(element), Value::Array(items)) => {
                Value::Array(items.iter().map(|item| self.convert(item, element)).collect::<Result<_>>()?)
            }
            (Kind::Map(keys, values), Value::Map(map)) if !map.contains_key(&Value::Null) => {
                let mut converted = Map::with_capacity(map.len());
                for (key, value) in map.iter() {
                    converted.insert(self.convert(key, keys)?, self.convert(value, values)?);
                }
                Value::Map(converted.into())
            }
            _ => return Ok(None),
        }))
    }
}

fn time_unit(unit: Unit) -> TimeUnit {
    match unit {
        Unit::Millis => TimeUnit::Millisecond,
        Unit::Micros => TimeUnit::Microsecond,
        Unit::Nanos => TimeUnit::Nanosecond,
    }
}

/// Converts a value that is not nested. Returns `None` if the column would change the value.
fn scalar(value: &Value, column: ColumnType) -> Option<Value> {
    Some(match (column, value) {
        (ColumnType::Boolean, Value::Boolean(_))
        | (ColumnType::Float32, Value::Float32(_))
        | (ColumnType::Float64, Value::Float64(_))
        | (ColumnType::String | ColumnType::Uuid | ColumnType::ZonedTime, Value::String(_))
        | (ColumnType::Bytes | ColumnType::Bits(_), Value::Bytes(_))
        | (ColumnType::Date, Value::Date(_)) => value.clone(),
        // DuckDB refuses a column with invalid JSON, so other text, such as the placeholder of change capture, gets quotes.
        (ColumnType::Json, Value::String(text)) if serde_json::from_str::<IgnoredAny>(text).is_ok() => {
            value.clone()
        }
        (ColumnType::String | ColumnType::Json, _) => json::text(value).into(),
        (ColumnType::Bytes, Value::String(text)) => Value::Bytes(text.clone().into()),
        (ColumnType::VariableDecimal, _) => variable_scale_decimal(value)?.to_plain_string().into(),
        (ColumnType::Int8, _) => Value::Int8(integer(value)?.try_into().ok()?),
        (ColumnType::Int16, _) => Value::Int16(integer(value)?.try_into().ok()?),
        (ColumnType::Int32 | ColumnType::Year, _) => Value::Int32(integer(value)?.try_into().ok()?),
        (ColumnType::Int64 | ColumnType::Duration, _) => Value::Int64(integer(value)?),
        (ColumnType::Float64, Value::Decimal(number)) if number.fits_f64() => number.to_f64().into(),
        (ColumnType::Float64, _) => Value::Float64(
            value.as_i64().filter(|number| number.unsigned_abs() <= EXACT_IN_DOUBLE_MAX)? as f64,
        ),
        (ColumnType::Date, Value::String(text)) => Value::Date(sql_datetime::read_date(text)?),

        // `i32::MIN` stands for `-infinity`, which DuckDB reads from `-i32::MAX`.
        (ColumnType::Date, _) => Value::Date(i32::try_from(value.as_i64()?).ok()?.max(-i32::MAX)),
        (ColumnType::Time(Unit::Millis), Value::Time(millis)) => Value::Int32(*millis),
        (ColumnType::Time(unit), _) => {
            let time = value.as_i64().filter(|time| (0..=DAY_NANOS / unit.nanos()).contains(time))?;
            if unit == Unit::Millis { Value::Int32(time as i32) } else { Value::Int64(time) }
        }
        (ColumnType::ZonedTimestamp(Unit::Millis), Value::Timestamp(millis)) => Value::Int64(*millis),
        (ColumnType::ZonedTimestamp(Unit::Micros), Value::String(text)) => {
            timestamp(sql_datetime::read_timestamp(text, Zone::default())?)
        }
        (ColumnType::Timestamp(_) | ColumnType::ZonedTimestamp(_), _) => timestamp(value.as_i64()?),
        _ => return None,
    })
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Float64(number) if number.fract() == 0.0 && number.abs() <= EXACT_IN_DOUBLE_MAX as f64 => {
            Some(*number as i64)
        }
        Value::Decimal(number) => number.rescaled(0)?.unscaled.try_into().ok(),
        _ => value.as_i64(),
    }
}

fn timestamp(count: i64) -> Value {
    Value::Int64(infinite_timestamp(count).unwrap_or(count))
}
