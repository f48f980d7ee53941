//! Finds a value that its column cannot hold since the source's type has changed, and a wider type that holds both the
//! old and the new values.
//!
//! The value decides, and not its schema, because a user may have chosen another type for a column on purpose.

use connect::data::Decimal;
use connect::{Schema, Value};

use super::rounding_check::Digits;
use crate::common::column_types::ColumnType;
use crate::jdbc::dialect::Dialect;

/// The most decimal places in MySQL.
const MYSQL_SCALE_MAX: i32 = 30;

/// What a column's type restricts its values to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Capacity {
    /// An integer with its number of bits, or `None` if the integer is unsigned.
    Integer(Option<u32>),
    /// A decimal with its precision and scale, if it has limits.
    Decimal(Option<(i32, i32)>),
    Float(Digits),
    Boolean,
    Date,
    /// A time or a timestamp.
    Time,
    Uuid,
}

/// Reads a value as a number. Returns `None` for any other value, and for text such as `00501`, which a numeric column
/// would not give back unchanged.
fn number(value: &Value) -> Option<Decimal> {
    match value {
        Value::Decimal(number) => Some(number.clone()),
        Value::Float32(_) | Value::Float64(_) => value.to_string().parse().ok(),
        Value::String(text) => {
            let has_leading_zero = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..]);
            text.parse().ok().filter(|_| !has_leading_zero)
        }
        _ => value.as_i64().map(|number| Decimal::new(number, 0)),
    }
}

fn is_whole(value: &Value) -> bool {
    matches!(value, Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_))
}

pub(super) fn is_fractional_kind(value: &Value) -> bool {
    matches!(value, Value::Float32(_) | Value::Float64(_) | Value::Decimal(_))
}

/// Whether a value is NaN or infinite. A decimal column of PostgreSQL takes those too.
fn is_special(value: &Value) -> bool {
    match value {
        Value::Float32(number) => !number.is_finite(),
        Value::Float64(number) => !number.is_finite(),
        _ => value.as_str().is_some_and(|text| {
            text.trim_start_matches('-').eq_ignore_ascii_case("infinity") || text == "NaN"
        }),
    }
}

fn fits_bits(number: i64, bits: Option<u32>) -> bool {
    bits.is_none_or(|bits| matches!(number >> (bits - 1), 0 | -1))
}

impl Capacity {
    /// Parses a SQL type name. Returns `None` for text types, and for types that only the database can check.
    pub(super) fn of(kind: &str) -> Option<Self> {
        let kind = kind.to_ascii_lowercase();
        if kind.ends_with("[]") {
            return None;
        }
        let mut words = kind.split(['(', ',', ')', ' ']);
        let integer = |bits| Self::Integer((!kind.contains("unsigned")).then_some(bits));
        Some(match words.next()? {
            "tinyint" => integer(8),
            "smallint" => integer(16),
            "mediumint" => integer(24),
            "int" | "integer" => integer(32),
            "bigint" => integer(64),
            "numeric" | "decimal" => {
                let mut limit = || words.next()?.parse().ok();
                Self::Decimal(limit().zip(limit()))
            }
            "real" | "float" | "double" => Self::Float(Digits::of(&kind)?),
            "boolean" => Self::Boolean,
            "date" => Self::Date,
            "time" | "timestamp" | "datetime" => Self::Time,
            "uuid" => Self::Uuid,
            _ => return None,
        })
    }

    /// Whether the column can hold a value exactly. The value must have been converted for the column already.
    pub(super) fn holds(self, value: &Value, dialect: Dialect) -> bool {
        match (self, value) {
            (_, Value::Null) => true,

            // `bits` is `None` for an unsigned column, and `Decimal(None)` is a decimal without limits.
            (Self::Integer(_), Value::Boolean(_)) => dialect == Dialect::MySql,
            (Self::Integer(bits), _) if is_whole(value) => {
                value.as_i64().is_some_and(|whole| fits_bits(whole, bits))
            }
            (Self::Integer(bits), _) => {
                // PostgreSQL reads no integer from `1.00`.
                let has_point = |number: &Decimal| {
                    dialect == Dialect::PostgreSql
                        && number.scale > 0
                        && !matches!(value, Value::Float32(_) | Value::Float64(_))
                };
                let whole =
                    number(value).filter(|number| !has_point(number)).and_then(|number| number.rescaled(0));
                whole.is_some_and(|whole| {
                    whole.to_plain_string().parse().map_or(bits.is_none(), |whole| fits_bits(whole, bits))
                })
            }

            // The special values are NaN and the infinities.
            (Self::Decimal(_) | Self::Float(_) | Self::Date | Self::Time, _) if is_special(value) => true,
            (Self::Decimal(None), _) => is_fractional_kind(value) || number(value).is_some(),
            (Self::Decimal(Some((precision, scale))), _) => {
                let integer_digits = |number: Decimal| {
                    let text = number.to_plain_string();
                    text.trim_start_matches(['-', '0']).bytes().take_while(u8::is_ascii_digit).count() as i32
                };
                Digits::Scale(scale).keeps(value)
                    && number(value)
                        .is_some_and(|number| integer_digits(number) <= (precision - scale).max(0))
            }
            (Self::Float(digits), _) => {
                digits.keeps(value) && (is_fractional_kind(value) || number(value).is_some())
            }
            (Self::Boolean, _) => {
                ["true", "false", "t", "f", "1", "0"].contains(&&*value.to_string().to_ascii_lowercase())
            }

            // A date holds a timestamp only at midnight.
            (Self::Date, Value::Timestamp(ms)) => ms % 86_400_000 == 0,
            (Self::Date | Self::Time, Value::Date(_) | Value::Time(_) | Value::Timestamp(_)) => true,
            (Self::Date | Self::Time, Value::String(text)) => {
                text.trim_start_matches(['-', '+']).starts_with(|first: char| first.is_ascii_digit())
                    && (self == Self::Time || Digits::Date.keeps(value))
            }
            (Self::Uuid, Value::String(text)) => text.bytes().filter(u8::is_ascii_hexdigit).count() == 32,
            (Self::Date | Self::Time | Self::Uuid, _) => false,
        }
    }

    /// Returns a SQL type that holds both the column's values and those of `schema`. `value` is the new value that did
    /// not fit.
    pub(super) fn widened(self, value: &Value, schema: Option<&Schema>, dialect: Dialect) -> String {
        let is_mysql = dialect == Dialect::MySql;
        let declared = schema.map(ColumnType::of);
        let name = match (self, declared) {
            (Self::Integer(_), _) if is_whole(value) => "BIGINT",
            (Self::Float(Digits::Single), _) if matches!(value, Value::Float64(_)) => "DOUBLE PRECISION",
            (Self::Integer(_) | Self::Decimal(_) | Self::Float(_), _)
                if is_whole(value) || is_fractional_kind(value) =>
            {
                if !is_mysql {
                    return "NUMERIC".to_owned();
                }
                let scale = match (self, declared) {
                    (Self::Integer(_), Some(ColumnType::Decimal { scale, .. })) => scale,
                    (Self::Decimal(Some((_, column_scale))), Some(ColumnType::Decimal { scale, .. })) => {
                        scale.max(column_scale)
                    }
                    _ => MYSQL_SCALE_MAX,
                };

                // MySQL's decimals have at most 65 digits.
                return format!("DECIMAL(65,{})", scale.clamp(0, MYSQL_SCALE_MAX));
            }
            (Self::Date, Some(ColumnType::Timestamp(_) | ColumnType::ZonedTimestamp(_))) if is_mysql => {
                "DATETIME(6)"
            }
            (Self::Date, Some(ColumnType::Timestamp(_))) => "TIMESTAMP",
            (Self::Date, Some(ColumnType::ZonedTimestamp(_))) => "TIMESTAMPTZ",
            _ if is_mysql => "LONGTEXT",
            _ => "TEXT",
        };
        name.to_owned()
    }
}
