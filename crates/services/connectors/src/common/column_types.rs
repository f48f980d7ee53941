//! The column type that a schema stands for. The JDBC, Parquet and Iceberg sinks translate it to their own.
//!
//! This is the only place where sinks recognize Debezium's semantic types.

use connect::converter::declared;
use connect::data::{Decimal, Kind, Logical};
use connect::{Error, Result, Schema, Value, Warnings};

use super::sql_datetime::INFINITY_MS;

/// The most digits that Iceberg and most readers of Parquet take.
pub(crate) const PRECISION_MAX: i32 = 38;
/// What registry converters declare for a decimal without a precision.
const PRECISION_UNKNOWN: i32 = 64;
/// The most bits of a column that is taken for [`ColumnType::Bits`].
const BITS_MAX: usize = 1 << 16;

/// The resolution of a time or a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    pub(crate) fn nanos(self) -> i64 {
        match self {
            Self::Millis => 1_000_000,
            Self::Micros => 1000,
            Self::Nanos => 1,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnType {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Decimal {
        precision: Option<i32>,
        scale: i32,
    },
    /// A decimal whose values have their own scales: see [`variable_scale_decimal`].
    VariableDecimal,
    String,
    Json,
    Uuid,
    Bytes,
    /// Little-endian bytes with this many bits.
    Bits(usize),
    Year,
    Date,
    Time(Unit),
    /// A time of day with its UTC offset, as text.
    ZonedTime,
    /// A clock time without a zone.
    Timestamp(Unit),
    /// An instant. Connect and Avro encode it as a count, and Debezium as ISO 8601 text.
    ZonedTimestamp(Unit),
    /// An interval in microseconds.
    Duration,
    /// An array, a map or a struct.
    Nested,
}

impl ColumnType {
    pub(crate) fn of(schema: &Schema) -> Self {
        Self::of_debezium(schema).unwrap_or_else(|| Self::of_connect(schema))
    }

    /// Adapts a type for a data lake. A decimal of more than 38 digits becomes text, because Iceberg lacks it and
    /// DuckDB misreads it in Parquet. The precision that only stands for "unknown" is dropped instead.
    pub(crate) fn in_lake(self) -> Self {
        match self {
            Self::Decimal { precision: Some(PRECISION_UNKNOWN), scale: scale @ ..=18 } => {
                Self::Decimal { precision: None, scale }
            }
            other => other.with_long_decimal_as_text(),
        }
    }

    /// Like [`Self::in_lake`], but takes every declared precision at face value.
    pub(crate) fn with_long_decimal_as_text(self) -> Self {
        match self {
            // A larger scale stands for an unconstrained number.
            Self::Decimal { precision: Some(precision), scale: ..=76 } if precision > PRECISION_MAX => {
                Self::String
            }
            other => other,
        }
    }

    /// Returns the type by Connect's own types only. Debezium's types count as the numbers and strings that encode
    /// them.
    pub(crate) fn of_connect(schema: &Schema) -> Self {
        match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(scale)), _) => {
                let precision = schema.parameters.get("connect.decimal.precision");
                Self::Decimal { precision: precision.and_then(|digits| digits.parse().ok()), scale }
            }
            (Some(Logical::Date), _) => Self::Date,
            (Some(Logical::Time), _) => Self::Time(Unit::Millis),
            (Some(Logical::Timestamp), _) => Self::ZonedTimestamp(Unit::Millis),
            (None, Kind::Boolean) => Self::Boolean,
            (None, Kind::Int8) => Self::Int8,
            (None, Kind::Int16) => Self::Int16,
            (None, Kind::Int32) => Self::Int32,
            (None, Kind::Int64) => Self::Int64,
            (None, Kind::Float32) => Self::Float32,
            (None, Kind::Float64) => Self::Float64,
            (None, Kind::String) => Self::String,
            (None, Kind::Bytes) => Self::Bytes,
            (None, Kind::Array(_) | Kind::Map(..) | Kind::Struct(_)) => Self::Nested,
        }
    }

    /// The types of registered schemas for which neither Connect nor Debezium has a name.
    pub(crate) fn of_registry(schema: &Schema) -> Option<Self> {
        Some(match (schema.name.as_deref()?, &schema.kind) {
            (declared::MICRO_INSTANT, Kind::Int64) => Self::ZonedTimestamp(Unit::Micros),
            (declared::NANO_INSTANT, Kind::Int64) => Self::ZonedTimestamp(Unit::Nanos),
            (declared::NANO_TIME, Kind::Int64) => Self::Time(Unit::Nanos),
            (declared::ISO_DATE, Kind::String) => Self::Date,
            _ => return None,
        })
    }

    /// Recognizes Debezium's semantic types, and those of [`Self::of_registry`]. A type's name counts only together
    /// with its usual encoding, because a transform can change the encoding and keep the name.
    pub(crate) fn of_debezium(schema: &Schema) -> Option<Self> {
        let Some(name) = schema.name.as_deref()?.strip_prefix("io.debezium.") else {
            return Self::of_registry(schema);
        };
        Some(match (name, &schema.kind) {
            ("time.Year", Kind::Int32) => Self::Year,
            ("time.Date", Kind::Int32 | Kind::Int64) => Self::Date,
            ("time.Time", Kind::Int32 | Kind::Int64) => Self::Time(Unit::Millis),
            ("time.MicroTime", Kind::Int64) => Self::Time(Unit::Micros),
            ("time.NanoTime", Kind::Int64) => Self::Time(Unit::Nanos),
            ("time.ZonedTime", Kind::String) => Self::ZonedTime,
            ("time.Timestamp", Kind::Int64) => Self::Timestamp(Unit::Millis),
            ("time.MicroTimestamp", Kind::Int64) => Self::Timestamp(Unit::Micros),
            ("time.NanoTimestamp", Kind::Int64) => Self::Timestamp(Unit::Nanos),
            ("time.ZonedTimestamp", Kind::String) => Self::ZonedTimestamp(Unit::Micros),
            ("time.MicroDuration", Kind::Int64) => Self::Duration,
            ("data.VariableScaleDecimal", Kind::Struct(_)) => Self::VariableDecimal,
            ("data.Json", Kind::String) => Self::Json,
            ("data.Uuid", Kind::String) => Self::Uuid,
            ("data.Bits", Kind::Bytes) => {
                let length = schema.parameters.get("length")?.parse().ok();
                Self::Bits(length.filter(|length| *length <= BITS_MAX)?)
            }
            _ => return None,
        })
    }
}

/// Decodes a value of [`ColumnType::VariableDecimal`].
pub(crate) fn variable_scale_decimal(number: &Value) -> Option<Decimal> {
    match (number.field("value")?, number.field("scale")?) {
        (Value::Bytes(digits), Value::Int32(scale)) => Some(Decimal::from_bytes(digits, *scale)),
        _ => None,
    }
}

/// Converts Debezium's count for an infinite timestamp to DuckDB's, because Parquet has no infinity. Returns `None`
/// for a finite timestamp.
pub(crate) fn infinite_timestamp(count: i64) -> Option<i64> {
    (count.saturating_abs() >= INFINITY_MS).then_some(count.signum() * i64::MAX)
}

/// Warns of text such as `007` for an integer column. The source of the text may have changed the column's type.
pub(crate) fn warn_of_leading_zeros(value: &Value, column: impl std::fmt::Display, warnings: &Warnings) {
    if let Value::String(text) = value
        && matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
    {
        warnings.warn(
            &format!("text for {column}"),
            format_args!("{text:.60} loses its leading zeros, which need a text column"),
        );
    }
}

/// The digits of a decimal column in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecimalColumn {
    pub(crate) precision: i32,
    pub(crate) scale: i32,
}

impl DecimalColumn {
    /// An unconstrained number gets 18 digits after the point.
    pub(crate) fn new(precision: Option<i32>, scale: i32) -> Self {
        match precision {
            Some(precision @ 1..=76) if (0..=precision).contains(&scale) => Self { precision, scale },
            _ if scale > PRECISION_MAX => Self { precision: PRECISION_MAX, scale: 18 },
            _ => Self { precision: PRECISION_MAX, scale: scale.max(0) },
        }
    }

    /// Returns the number with the column's scale, unless it would lose a digit.
    pub(crate) fn fit(self, number: &Decimal) -> Result<Decimal> {
        let Self { precision, scale } = self;
        let digits = |number: &Decimal| match u64::try_from(number.unscaled.magnitude()) {
            Ok(small) => small.checked_ilog10().unwrap_or(0) as usize + 1,
            Err(_) => number.unscaled.magnitude().to_string().len(),
        };
        number.rescaled(scale).filter(|number| digits(number) <= precision as usize).ok_or_else(|| {
            Error::data(format!(
                "{} does not fit Parquet's DECIMAL({precision},{scale})",
                number.normalized()
            ))
        })
    }
}
