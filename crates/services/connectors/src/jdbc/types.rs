//! Database-independent column types, and their Connect schemas and values.
//!
//! Invariant: nothing is rounded or truncated. A value that its schema cannot hold is an error that names it.

use connect::config::Config;
use connect::data::Decimal;
use connect::{Error, Result, Schema, Value};

use crate::common::postgres::split_array;
use crate::common::schema_inference::SCALE_WITHOUT_LIMIT;
use crate::common::sql_datetime::{self, Zone};

/// The type of a column.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ColumnType {
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Boolean,
    Text,
    Bytes,
    /// Bytes that are written `\x00ff`.
    HexBytes,
    /// A decimal with its precision and scale, if the column is constrained.
    Decimal(Option<(u32, i32)>),
    Date,
    Time,
    Timestamp,
    Array(Box<ColumnType>),
}

/// `numeric.mapping`: which NUMERIC columns become primitive numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NumericMapping {
    #[default]
    None,
    PrecisionOnly,
    BestFit,
    BestFitEagerDouble,
}

/// `timestamp.granularity`: how a timestamp is represented.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Granularity {
    /// Connect's own timestamp, in milliseconds.
    #[default]
    Logical,
    /// A count since the epoch, with its unit in nanoseconds, and whether it is written as a string.
    Count(i64, bool),
    /// `2024-02-29T12:00:00.123456`.
    Iso,
}

/// How columns are read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadOptions {
    pub(crate) numeric: NumericMapping,
    pub(crate) granularity: Granularity,
    pub(crate) zone: Zone,
}

pub(crate) const NUMERIC_MAPPINGS: &[&str] = &["none", "precision_only", "best_fit", "best_fit_eager_double"];

pub(crate) const GRANULARITIES: &[&str] = &[
    "connect_logical",
    "micros_long",
    "micros_string",
    "micros_iso_datetime_string",
    "nanos_long",
    "nanos_string",
    "nanos_iso_datetime_string",
];

impl ReadOptions {
    /// Reads the options from a validated source configuration.
    pub(crate) fn of(config: &Config) -> Result<Self> {
        let numeric = match config.string("numeric.mapping").to_ascii_lowercase().as_str() {
            "precision_only" => NumericMapping::PrecisionOnly,
            "best_fit" => NumericMapping::BestFit,
            "best_fit_eager_double" => NumericMapping::BestFitEagerDouble,
            // The older key for `precision_only`.
            _ if config.boolean("numeric.precision.mapping") => NumericMapping::PrecisionOnly,
            _ => NumericMapping::None,
        };
        let granularity = match config.string("timestamp.granularity") {
            "micros_long" => Granularity::Count(1000, false),
            "micros_string" => Granularity::Count(1000, true),
            "nanos_long" => Granularity::Count(1, false),
            "nanos_string" => Granularity::Count(1, true),
            "micros_iso_datetime_string" | "nanos_iso_datetime_string" => Granularity::Iso,
            _ => Granularity::Logical,
        };
        let zone = config.string("db.timezone").parse().map_err(Error::config)?;
        Ok(Self { numeric, granularity, zone })
    }
}

/// Returns the primitive type that `numeric.mapping` selects for this precision and scale, if any.
fn mapped(mapping: NumericMapping, limits: Option<(u32, i32)>) -> Option<ColumnType> {
    let (precision, scale) = limits.unwrap_or((u32::MAX, i32::MAX));
    match mapping {
        NumericMapping::None => None,
        _ if scale <= 0 && precision <= 18 => Some(match precision {
            0..=2 => ColumnType::Int8,
            3..=4 => ColumnType::Int16,
            5..=9 => ColumnType::Int32,
            _ => ColumnType::Int64,
        }),
        NumericMapping::BestFit if scale > 0 && precision <= 18 => Some(ColumnType::Float64),
        NumericMapping::BestFitEagerDouble if scale > 0 => Some(ColumnType::Float64),
        _ => None,
    }
}

impl ColumnType {
    /// Returns the schema of a non-null value.
    pub(crate) fn schema(&self, reading: &ReadOptions) -> Schema {
        match self {
            Self::Int8 => Schema::int8(),
            Self::Int16 => Schema::int16(),
            Self::Int32 => Schema::int32(),
            Self::Int64 => Schema::int64(),
            Self::Float32 => Schema::float32(),
            Self::Float64 => Schema::float64(),
            Self::Boolean => Schema::boolean(),
            Self::Text => Schema::string(),
            Self::Bytes | Self::HexBytes => Schema::bytes(),
            Self::Decimal(limits) => match mapped(reading.numeric, *limits) {
                Some(plain) => plain.schema(reading),
                None => Schema::decimal(limits.map_or(SCALE_WITHOUT_LIMIT, |(_, scale)| scale)),
            },
            Self::Date => Schema::date(),
            Self::Time => Schema::time(),
            Self::Timestamp => match reading.granularity {
                Granularity::Logical => Schema::timestamp(),
                Granularity::Count(_, false) => Schema::int64(),
                Granularity::Count(_, true) | Granularity::Iso => Schema::string(),
            },
            Self::Array(of) => Schema::array(of.schema(reading).optional()),
        }
    }

    /// Parses a value from the database's text format.
    pub(crate) fn read(&self, bytes: &[u8], reading: &ReadOptions) -> Result<Value> {
        if *self == Self::Bytes {
            return Ok(Value::Bytes(bytes.to_vec().into()));
        }
        let text = std::str::from_utf8(bytes)
            .map_err(|_| Error::data(format!("{} is not valid UTF-8", String::from_utf8_lossy(bytes))))?;
        self.read_text(text, reading).ok_or_else(|| {
            let shown: String = text.chars().take(100).collect();
            Error::data(format!("{shown} is not valid for a column of type {self:?}"))
        })
    }

    /// Parses the text of a value of this type. Returns `None` if the text is invalid, or the schema cannot hold the
    /// value.
    fn read_text(&self, text: &str, reading: &ReadOptions) -> Option<Value> {
        Some(match self {
            Self::Int8 => Value::Int8(text.parse().ok()?),
            Self::Int16 => Value::Int16(text.parse().ok()?),
            Self::Int32 => Value::Int32(text.parse().ok()?),
            Self::Int64 => Value::Int64(text.parse().ok()?),
            Self::Float32 => Value::Float32(text.parse().ok()?),
            Self::Float64 => Value::Float64(text.parse().ok()?),
            Self::Boolean => match text.to_ascii_lowercase().as_str() {
                "t" | "true" | "1" => Value::Boolean(true),
                "f" | "false" | "0" => Value::Boolean(false),
                _ => return None,
            },
            Self::Text => Value::from(text),
            Self::Bytes => Value::from(text.as_bytes().to_vec()),
            Self::HexBytes => Value::from(hex::decode(text.strip_prefix("\\x")?).ok()?),
            Self::Decimal(limits) => {
                let number: Decimal = text.parse().ok()?;

                // `mapped` gives the primitive type that `numeric.mapping` selects for the precision and scale in
                // `limits`, if any.
                match mapped(reading.numeric, *limits) {
                    Some(Self::Float64) => Value::Float64(text.parse().ok()?),
                    Some(plain) => plain.read_text(&number.rescaled(0)?.to_plain_string(), reading)?,
                    None => {
                        let scale = limits.map_or(SCALE_WITHOUT_LIMIT, |(_, scale)| scale);
                        Value::Decimal(number.rescaled(scale)?)
                    }
                }
            }
            Self::Date => Value::Date(sql_datetime::read_date(text)?),

            // A sign after the start begins a zone offset.
            Self::Time if text.trim_start_matches('-').contains(['+', '-']) => {
                Value::Time(i32::try_from(sql_datetime::read_zoned_time(text)? / 1000).ok()?)
            }
            Self::Time => Value::Time(i32::try_from(sql_datetime::read_time(text)? / 1000).ok()?),
            Self::Timestamp => {
                timestamp_value(sql_datetime::read_timestamp(text, reading.zone)?, reading.granularity)
            }
            Self::Array(of) => {
                let read = |element: Option<String>| match element {
                    Some(element) => of.read_text(&element, reading),
                    None => Some(Value::Null),
                };
                Value::Array(split_array(text)?.into_iter().map(read).collect::<Option<_>>()?)
            }
        })
    }
}

/// Converts a timestamp according to `timestamp.granularity`.
pub(crate) fn timestamp_value(micros: i64, granularity: Granularity) -> Value {
    match granularity {
        Granularity::Logical => Value::Timestamp(sql_datetime::to_ms(micros)),
        Granularity::Count(unit, as_text) => {
            let count = micros.saturating_mul(1000 / unit);
            if as_text { Value::String(count.to_string()) } else { Value::Int64(count) }
        }
        Granularity::Iso => {
            Value::String(sql_datetime::write_timestamp(micros, Zone::default(), false).replacen(' ', "T", 1))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_reads_what_databases_write() {
        let logical = ReadOptions::default();
        let check = |kind: ColumnType, text: &str, expect: &str| {
            let value =
                kind.read(text.as_bytes(), &logical).unwrap_or_else(|error| panic!("{text}: {error}"));
            value.check(&kind.schema(&logical)).unwrap();
            assert_eq!(value.to_string(), expect, "{text}");
        };
        let ints = || Box::new(ColumnType::Int32);
        check(ColumnType::Boolean, "t", "true");
        check(ColumnType::Decimal(Some((10, 2))), "-7.5", "-7.50");
        check(ColumnType::HexBytes, "\\x6869", "hi");
        check(ColumnType::Float64, "NaN", "NaN");
        check(ColumnType::Time, "23:59:59.999999", "23:59:59.999");
        check(ColumnType::Array(ints()), "{1,NULL,-3}", "[1, null, -3]");
        check(ColumnType::Array(ints()), "{}", "[]");
        check(ColumnType::Array(ints()), "[0:1]={7,8}", "[7, 8]");
        ColumnType::Array(ints()).read(b"{{1,2},{3,4}}", &ReadOptions::default()).unwrap_err();
        check(
            ColumnType::Array(Box::new(ColumnType::Text)),
            r#"{a,"b \"c\", {d}","NULL",""}"#,
            r#"[a, b "c", {d}, NULL, ]"#,
        );
        for (kind, wrong) in [
            (ColumnType::Int8, "300"),
            (ColumnType::Decimal(Some((10, 2))), "0.001"),
            (ColumnType::HexBytes, "\\x6"),
            (ColumnType::Array(ints()), "{1"),
            (ColumnType::Array(ints()), "{\"1}"),
        ] {
            assert!(kind.read(wrong.as_bytes(), &logical).is_err(), "{wrong}");
        }
    }

    #[test]
    fn numbers_and_moments_are_mapped_as_configured() {
        let check = |numeric, granularity, kind: ColumnType, text: &str, expect: Value| {
            let reading = ReadOptions { numeric, granularity, ..ReadOptions::default() };
            let value = kind.read(text.as_bytes(), &reading).unwrap();
            value.check(&kind.schema(&reading)).unwrap();
            assert_eq!(value, expect);
        };
        let (logical, decimal) =
            (Granularity::Logical, |precision, scale| ColumnType::Decimal(Some((precision, scale))));
        check(NumericMapping::PrecisionOnly, logical, decimal(9, 0), "7", Value::Int32(7));
        check(
            NumericMapping::PrecisionOnly,
            logical,
            decimal(9, 1),
            "7",
            Value::Decimal(Decimal::new(70, 1)),
        );
        check(NumericMapping::BestFit, logical, decimal(9, 1), "7", Value::Float64(7.0));
        check(NumericMapping::BestFit, logical, decimal(19, 0), "7", Value::Decimal(Decimal::new(7, 0)));
        check(NumericMapping::BestFitEagerDouble, logical, decimal(30, 1), "7", Value::Float64(7.0));
        let timestamp = |granularity, expect| {
            check(
                NumericMapping::None,
                granularity,
                ColumnType::Timestamp,
                "1970-01-01 00:00:01.000002",
                expect,
            );
        };
        timestamp(logical, Value::Timestamp(1000));
        timestamp(Granularity::Count(1000, false), Value::Int64(1_000_002));
        timestamp(Granularity::Count(1, true), Value::from("1000002000"));
        timestamp(Granularity::Iso, Value::from("1970-01-01T00:00:01.000002"));
    }
}
