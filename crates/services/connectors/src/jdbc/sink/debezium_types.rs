//! Debezium's semantic types, recognized by schema name, so that a captured timestamp is written as a
//! timestamp and not as a number.

use connect::data::Decimal;
use connect::{Schema, SchemaRef, Value};

use super::rounding_check::Digits;
use crate::common::sql_datetime::{self, Zone};
use crate::jdbc::dialect::{Dialect, Writing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Day,
    /// A time of day, with its unit in microseconds.
    Time(i64),
    /// A timestamp, with its unit in microseconds.
    Moment(i64),
    ZonedMoment,
    VariableScale,
    /// An interval in microseconds.
    Duration,
}

impl Meaning {
    pub(super) fn of(schema: &Schema) -> Option<Self> {
        Some(match schema.name.as_deref()? {
            "io.debezium.time.Date" => Self::Day,
            "io.debezium.time.Time" => Self::Time(1000),
            "io.debezium.time.MicroTime" => Self::Time(1),
            "io.debezium.time.Timestamp" => Self::Moment(1000),
            "io.debezium.time.MicroTimestamp" => Self::Moment(1),
            "io.debezium.time.ZonedTimestamp" => Self::ZonedMoment,
            "io.debezium.data.VariableScaleDecimal" => Self::VariableScale,
            "io.debezium.time.MicroDuration" => Self::Duration,
            _ => return None,
        })
    }

    /// Whether to convert for a column of this type. A count stays a count in an integer column.
    pub(super) fn suits(self, kind: &str, digits: Option<Digits>) -> bool {
        match self {
            Self::Duration => kind == "interval",
            Self::VariableScale => true,
            _ => digits != Some(Digits::Integer),
        }
    }

    /// Returns the schema from which its column is created.
    pub(super) fn schema(self, given: &Schema) -> SchemaRef {
        let schema = match self {
            Self::Day => Schema::date(),
            Self::Time(_) => Schema::time(),
            Self::Moment(_) | Self::ZonedMoment => Schema::timestamp(),
            Self::VariableScale => Schema::decimal(crate::common::schema_inference::SCALE_WITHOUT_LIMIT),
            Self::Duration => return given.clone().into(),
        };
        let mut default = given.default.clone();
        if let Some(value) = &mut default {
            // For SQLite the result has Connect's own logical types, as `schema` does.
            self.apply(value, &Writing { dialect: Dialect::Sqlite, quoted: true, zone: Zone::default() });
        }
        Schema { optional: given.optional, default, ..schema }.into()
    }

    /// Converts a value in place. A value of an unexpected type is left unchanged.
    pub(super) fn apply(self, value: &mut Value, writing: &Writing) {
        let sqlite = writing.dialect == Dialect::Sqlite;
        let moment = |micros: i64| match writing.dialect {
            Dialect::Sqlite => Value::Timestamp(sql_datetime::to_ms(micros)),
            // Columns without a time zone ignore the offset.
            dialect => Value::String(sql_datetime::write_timestamp(
                micros,
                writing.zone,
                dialect == Dialect::PostgreSql,
            )),
        };
        let meant = match (self, &*value) {
            (Self::Duration, Value::Int64(micros)) => Value::String(sql_datetime::write_time(*micros)),
            (Self::Day, Value::Int32(days)) => Value::Date(*days),
            (Self::Time(unit), value) if sqlite => {
                let ms =
                    value.as_i64().and_then(|count| i32::try_from(count.saturating_mul(unit) / 1000).ok());
                ms.map_or_else(|| value.clone(), Value::Time)
            }
            (Self::Time(unit), Value::Int32(_) | Value::Int64(_)) => {
                Value::String(sql_datetime::write_time(value.as_i64().unwrap_or(0).saturating_mul(unit)))
            }
            (Self::Moment(unit), Value::Int64(count)) => moment(count.saturating_mul(unit)),
            (Self::ZonedMoment, Value::String(text)) => {
                sql_datetime::read_timestamp(text, Zone::default()).map_or_else(|| value.clone(), moment)
            }
            (Self::VariableScale, number) => match (number.field("scale"), number.field("value")) {
                (Some(Value::Int32(scale)), Some(Value::Bytes(digits))) => {
                    Value::Decimal(Decimal::from_bytes(digits, *scale))
                }
                _ => return,
            },
            _ => return,
        };
        *value = meant;
    }
}
