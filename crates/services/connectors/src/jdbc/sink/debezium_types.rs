//! Converts the values of Debezium's semantic types for a database, so that a captured timestamp is not written as a number.

use connect::data::Kind;
use connect::{Schema, SchemaRef, Value};

use super::rounding_check::Digits;
use crate::common::column_types::{ColumnType, Unit, variable_scale_decimal};
use crate::common::sql_datetime::{self, Zone};
use crate::jdbc::dialect::{Dialect, SqlFormatter, WITH_TIME_ZONE};

/// A semantic type whose values must be converted before a database can read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SemanticType {
    Day,
    /// A time of day, with its unit in microseconds.
    Time(i64),
    /// A timestamp, with its unit in microseconds.
    Timestamp(i64),
    /// An instant as text.
    ZonedTimestamp,
    /// An instant as a count.
    Instant(Unit),
    /// A time of day in nanoseconds.
    NanoTime,
    VariableScale,
    /// An interval in microseconds.
    Duration,
    /// Little-endian bytes with this many bits.
    Bits(usize),
}

impl SemanticType {
    /// Returns the semantic type of a schema. An array has the semantic type of its elements.
    pub(super) fn of(schema: &Schema) -> Option<Self> {
        if let Kind::Array(element) = &schema.kind {
            return Self::of(element);
        }
        match ColumnType::of_registry(schema) {
            Some(ColumnType::ZonedTimestamp(unit)) => return Some(Self::Instant(unit)),
            Some(ColumnType::Time(_)) => return Some(Self::NanoTime),
            _ => {}
        }
        Some(match ColumnType::of_debezium(schema)? {
            ColumnType::Date => Self::Day,
            ColumnType::Time(unit) if unit != Unit::Nanos => Self::Time(unit.nanos() / 1000),
            ColumnType::Timestamp(unit) if unit != Unit::Nanos => Self::Timestamp(unit.nanos() / 1000),
            ColumnType::ZonedTimestamp(_) => Self::ZonedTimestamp,
            ColumnType::VariableDecimal => Self::VariableScale,
            ColumnType::Duration => Self::Duration,
            ColumnType::Bits(length) => Self::Bits(length),
            _ => return None,
        })
    }

    /// Whether to convert for a column of this type. A count stays a count in an integer column.
    pub(super) fn suits(self, kind: &str, digits: Option<Digits>) -> bool {
        let (kind, digits) =
            kind.strip_suffix("[]").map_or((kind, digits), |element| (element, Digits::of(element)));
        match self {
            Self::Duration => kind == "interval",
            Self::VariableScale => true,
            Self::Bits(_) => kind.trim_matches('"').split('(').next() == Some("bit"),
            _ => digits != Some(Digits::Integer),
        }
    }

    /// Returns the schema from which a column for this type is created.
    pub(super) fn schema(self, given: &Schema) -> SchemaRef {
        let schema = match self {
            _ if let Kind::Array(element) = &given.kind => Schema::array(self.schema(element)),
            Self::Day => Schema::date(),
            Self::Time(_) | Self::NanoTime => Schema::time(),
            Self::Timestamp(_) => Schema::timestamp(),
            Self::ZonedTimestamp | Self::Instant(_) => Schema::timestamp().parameter(WITH_TIME_ZONE, ""),
            Self::VariableScale => Schema::decimal(crate::common::schema_inference::SCALE_WITHOUT_LIMIT),
            Self::Duration | Self::Bits(_) => return given.clone().into(),
        };

        let mut default = given.default.clone();
        if let Some(value) = &mut default {
            // The default is converted as for SQLite, because only that result has Connect's own logical types, as
            // `schema` does.
            self.apply(
                value,
                &SqlFormatter { dialect: Dialect::Sqlite, quoted: true, zone: Zone::default() },
            );
        }
        Schema { optional: given.optional, default, ..schema }.into()
    }

    /// Converts a value in place. A value of an unexpected type is left unchanged.
    pub(super) fn apply(self, value: &mut Value, formatter: &SqlFormatter) {
        if let Value::Array(elements) = value {
            for element in elements {
                self.apply(element, formatter);
            }
            return;
        }

        let sqlite = formatter.dialect == Dialect::Sqlite;

        // Only PostgreSQL gets a timestamp's text with its offset.
        let is_instant = formatter.dialect == Dialect::PostgreSql;
        let timestamp = |micros: i64| match formatter.dialect {
            Dialect::Sqlite => Value::Timestamp(sql_datetime::to_ms(micros)),
            // Columns without a time zone ignore the offset.
            _ => Value::String(sql_datetime::write_timestamp(micros, formatter.zone, is_instant)),
        };

        let converted = match (self, &*value) {
            (Self::Duration, Value::Int64(micros)) => Value::String(sql_datetime::write_time(*micros)),

            // Debezium stores bits with the least significant byte first.
            (Self::Bits(length), Value::Bytes(bytes)) if formatter.dialect == Dialect::PostgreSql => {
                let digit =
                    |index: usize| char::from(b'0' + (bytes.get(index / 8).unwrap_or(&0) >> (index % 8) & 1));
                Value::String((0..length).rev().map(digit).collect())
            }
            (Self::Bits(_), Value::Bytes(bytes)) => Value::Bytes(bytes.iter().rev().copied().collect()),
            (Self::Day, Value::Int32(days)) => Value::Date(*days),
            (Self::Day, Value::String(text)) if let Some(days) = sql_datetime::read_date(text) => {
                Value::Date(days)
            }
            (Self::Instant(unit), Value::Int64(count)) => timestamp(count.div_euclid(1000 / unit.nanos())),
            (Self::NanoTime, Value::Int64(nanos)) => {
                *value = Value::Int64(nanos / 1000);

                // The number in `Time` and `Timestamp` is the length of their unit in microseconds.
                return Self::Time(1).apply(value, formatter);
            }
            (Self::Time(unit), value) if sqlite => {
                let ms =
                    value.as_i64().and_then(|count| i32::try_from(count.saturating_mul(unit) / 1000).ok());
                ms.map_or_else(|| value.clone(), Value::Time)
            }
            (Self::Time(unit), Value::Int32(_) | Value::Int64(_)) => {
                Value::String(sql_datetime::write_time(value.as_i64().unwrap_or(0).saturating_mul(unit)))
            }
            (Self::Timestamp(unit), Value::Int64(count)) if sqlite => timestamp(count.saturating_mul(unit)),
            // A captured timestamp without a time zone keeps its clock time.
            (Self::Timestamp(unit), Value::Int64(count)) => {
                sql_datetime::write_timestamp(count.saturating_mul(unit), Zone::default(), false).into()
            }

            // The MySQL writer converts text that ends in `Z` itself, to the zone of its column.
            (Self::ZonedTimestamp, _)
                if formatter.dialect == Dialect::MySql
                    && value.as_str().is_some_and(|text| text.ends_with('Z')) =>
            {
                return;
            }
            (Self::ZonedTimestamp, Value::String(text)) => {
                sql_datetime::read_timestamp(text, Zone::default()).map_or_else(|| value.clone(), timestamp)
            }
            (Self::VariableScale, number) if let Some(number) = variable_scale_decimal(number) => {
                number.into()
            }
            _ => return,
        };
        *value = converted;
    }
}
