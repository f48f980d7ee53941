//! MySQL's column types, with the schemas and values that Debezium gives them.

use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use connect::data::Decimal;
use connect::{Error, Result, Schema, SchemaRef, Struct, Value};
use formats::data::calendar::Date;
use uuid::Uuid;

use super::cursor::Cursor;
use crate::common::cdc::binary_encoding::BinaryEncoding;
use crate::common::cdc::types::{Decimals, POINT};
use crate::common::sql_datetime::{self, Zone};

const DAY_MICROS: i64 = 86_400_000_000;

/// The settings that choose representations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Modes {
    pub(super) decimals: Decimals,
    pub(super) binary: Option<BinaryEncoding>,
    pub(super) connect_times: bool,
    pub(super) precise_unsigned: bool,
    pub(super) invalid_dates: InvalidDates,
}

/// The setting `database.zeroDateTimeBehavior`: what to do with a date such as `0000-00-00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidDates {
    Refused,
    /// An invalid date is replaced by null, or by the epoch in a NOT NULL column.
    Replaced,
    /// The setting is absent: an invalid date is replaced, and that counts as a lossy conversion.
    Lossy,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Type {
    Integer {
        bytes: u8,
        unsigned: bool,
    },
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bit(u8),
    /// Text, with the name of the character set in which its bytes arrive.
    Text(String),
    /// Bytes, with the length of a fixed-length column, or else 0.
    Binary(usize),
    Enum(Vec<String>),
    Set(Vec<String>),
    Year,
    Date,
    Time,
    /// A DATETIME, with its number of fractional digits.
    DateTime(u8),
    Timestamp,
    Json,
    Point,
    Geometry,
    Vector,
    /// MariaDB's UUID.
    Uuid,
    /// MariaDB's INET4 or INET6, with its length in bytes.
    Inet(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) required: bool,
    /// The column's position in the primary key.
    pub(super) key: Option<i32>,
    /// The column's default, if that is a constant.
    pub(super) default: Option<String>,
    /// Whether the column's default is the current time.
    pub(super) has_computed_time: bool,
}

/// A value as the server sends it, before it is converted.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell<'a> {
    Null,
    /// The text protocol's form.
    Text(&'a [u8]),
    /// The remaining variants come from the binlog. Integers are not sign-extended.
    Number(u64),
    Bytes(&'a [u8]),
    Decimal(String),
    /// Microseconds since the epoch or since midnight.
    Micros(i64),
    /// A date that does not exist, such as `0000-00-00`.
    InvalidDate,
}

/// Microseconds since the epoch, or [`Cell::InvalidDate`].
pub(super) fn date_time(year: u64, month: u64, day: u64, micros: i64) -> Cell<'static> {
    let date = Date::new(year as i64, month as i64, day as i64);
    date.map_or(Cell::InvalidDate, |date| Cell::Micros(date.days() * DAY_MICROS + micros))
}

static GEOMETRY: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields = [("wkb", Schema::bytes()), ("srid", Schema::int32().optional())];
    Schema::structure(fields).named("io.debezium.data.geometry.Geometry").version(1).doc("Geometry").into()
});

impl Type {
    /// Returns the schema of this type's values. `modes` has the settings that choose between representations:
    /// `connect_times` asks for Connect's own time types, and `precise_unsigned` for a decimal for BIGINT UNSIGNED.
    pub(super) fn schema(&self, modes: Modes) -> Schema {
        let named = |schema: Schema, name: &str| schema.named(format!("io.debezium.{name}")).version(1);
        match self {
            Self::Integer { bytes: 1, .. } | Self::Integer { bytes: 2, unsigned: false } => Schema::int16(),
            Self::Integer { bytes: 2 | 3, .. } | Self::Integer { bytes: 4, unsigned: false } => {
                Schema::int32()
            }
            Self::Integer { bytes: 8, unsigned: true } if modes.precise_unsigned => Schema::decimal(0),
            Self::Integer { .. } => Schema::int64(),
            Self::Float => Schema::float32(),
            Self::Double => Schema::float64(),
            Self::Decimal { precision, scale } => match modes.decimals {
                Decimals::Precise => Schema::decimal((*scale).into())
                    .parameter("connect.decimal.precision", precision.to_string()),
                Decimals::Double => Schema::float64(),
                Decimals::Text => Schema::string(),
            },
            Self::Bit(1) => Schema::boolean(),
            Self::Bit(length) => named(Schema::bytes(), "data.Bits").parameter("length", length.to_string()),
            Self::Text(_) | Self::Inet(_) => Schema::string(),
            Self::Binary(_) if modes.binary.is_some() => Schema::string(),
            Self::Binary(_) => Schema::bytes(),
            Self::Enum(labels) => {
                let escaped: Vec<_> = labels.iter().map(|label| label.replace(',', "\\,")).collect();
                named(Schema::string(), "data.Enum").parameter("allowed", escaped.join(","))
            }
            Self::Set(labels) => {
                named(Schema::string(), "data.EnumSet").parameter("allowed", labels.join(","))
            }
            Self::Year => named(Schema::int32(), "time.Year"),
            Self::Date if modes.connect_times => Schema::date(),
            Self::Date => named(Schema::int32(), "time.Date"),
            Self::Time if modes.connect_times => Schema::time(),
            Self::Time => named(Schema::int64(), "time.MicroTime"),
            Self::DateTime(_) if modes.connect_times => Schema::timestamp(),
            Self::DateTime(..=3) => named(Schema::int64(), "time.Timestamp"),
            Self::DateTime(_) => named(Schema::int64(), "time.MicroTimestamp"),
            Self::Timestamp => named(Schema::string(), "time.ZonedTimestamp"),
            Self::Json => named(Schema::string(), "data.Json"),
            Self::Point => (**POINT).clone(),
            Self::Geometry => (**GEOMETRY).clone(),
            Self::Vector => named(Schema::array(Schema::float32()), "data.FloatVector"),
            Self::Uuid => named(Schema::string(), "data.Uuid"),
        }
    }
}

impl Column {
    /// Converts a cell to a value of the column's schema. `Cell::Text` comes from a query, and the other kinds of cell
    /// come from the binlog.
    pub(super) fn value(&self, cell: &Cell<'_>, modes: Modes) -> Result<Value> {
        let invalid = || Error::data(format!("the value is not a valid {:.60}", format!("{:?}", self.kind)));
        let text = |bytes| std::str::from_utf8(bytes).map_err(|_| invalid());
        Ok(match (&self.kind, cell) {
            (_, Cell::Null) => Value::Null,

            // `InvalidDates::Lossy` gives this error too. The caller then substitutes a value, and reports that as a
            // loss.
            (_, Cell::InvalidDate) if modes.invalid_dates != InvalidDates::Replaced => {
                return Err(Error::data(
                    "a date such as 0000-00-00 has no value (database.zeroDateTimeBehavior=CONVERT_TO_NULL accepts that)",
                ));
            }

            // In a NOT NULL column, the epoch replaces an invalid date.
            (_, Cell::InvalidDate) if self.required => return self.value(&Cell::Micros(0), modes),
            (_, Cell::InvalidDate) => Value::Null,
            (Type::Text(charset), Cell::Bytes(bytes)) => Value::String(decode(charset, bytes)?.into_owned()),
            (
                Type::Text(_) | Type::Enum(_) | Type::Set(_) | Type::Json | Type::Uuid | Type::Inet(_),
                Cell::Text(bytes),
            ) => text(bytes)?.into(),
            (Type::Integer { bytes, unsigned }, Cell::Number(bits)) => {
                // The binlog's integers are not sign-extended, so the shifts do that.
                let shift = 64 - 8 * u32::from(*bytes);
                self.integer(
                    if *unsigned { i128::from(*bits) } else { i128::from((bits << shift) as i64 >> shift) },
                    modes,
                )?
            }
            (Type::Integer { .. }, Cell::Text(digits)) => {
                self.integer(text(digits)?.parse().map_err(|_| invalid())?, modes)?
            }
            (Type::Float, Cell::Number(bits)) => f32::from_bits(*bits as u32).into(),
            (Type::Float, Cell::Text(digits)) => {
                Value::Float32(text(digits)?.parse::<f64>().map_err(|_| invalid())? as f32)
            }
            (Type::Double, Cell::Number(bits)) => f64::from_bits(*bits).into(),
            (Type::Double, Cell::Text(digits)) => {
                Value::Float64(text(digits)?.parse().map_err(|_| invalid())?)
            }
            (Type::Decimal { scale, .. }, Cell::Decimal(digits)) => {
                decimal(digits, *scale, modes).ok_or_else(invalid)?
            }
            (Type::Decimal { scale, .. }, Cell::Text(digits)) => {
                decimal(text(digits)?, *scale, modes).ok_or_else(invalid)?
            }
            (Type::Bit(1), Cell::Bytes(bits) | Cell::Text(bits)) => bits.iter().any(|byte| *byte != 0).into(),

            // MySQL has the most significant byte first, and Debezium's bits have it last.
            (Type::Bit(_), Cell::Bytes(bits) | Cell::Text(bits)) => {
                bits.iter().rev().copied().collect::<Vec<u8>>().into()
            }

            // `padded` restores the zeros that the binlog omits at the end of a fixed-length value.
            (Type::Binary(length), Cell::Bytes(bytes) | Cell::Text(bytes)) => match modes.binary {
                Some(encoding) => encoding.encode(&padded(bytes, *length)).into(),
                None => padded(bytes, *length).into(),
            },

            // Labels count from 1, and 0 is the empty text that MySQL stores for an invalid value.
            (Type::Enum(_), Cell::Number(0)) => "".into(),
            (Type::Enum(labels), Cell::Number(index)) => {
                labels.get(*index as usize - 1).ok_or_else(invalid)?.as_str().into()
            }
            (Type::Set(labels), Cell::Number(bits)) => {
                let chosen = labels.iter().zip(0..64).filter(|(_, bit)| bits >> bit & 1 == 1);
                chosen.map(|(label, _)| label.as_str()).collect::<Vec<_>>().join(",").into()
            }

            // The binlog counts years from 1900, and has 0 for the year 0000.
            (Type::Year, Cell::Number(year)) => {
                Value::Int32(if *year == 0 { 0 } else { 1900 + *year as i32 })
            }
            (Type::Year, Cell::Text(digits)) => Value::Int32(text(digits)?.parse().map_err(|_| invalid())?),
            (Type::Time, Cell::Text(time)) => {
                return self
                    .value(&Cell::Micros(sql_datetime::read_time(text(time)?).ok_or_else(invalid)?), modes);
            }
            (Type::Date | Type::DateTime(_) | Type::Timestamp, Cell::Text(time)) => {
                return self.value(
                    &sql_datetime::read_timestamp(text(time)?, Zone::default())
                        .map_or(Cell::InvalidDate, Cell::Micros),
                    modes,
                );
            }
            (_, Cell::Micros(micros)) => self.temporal(*micros, modes)?,
            (Type::Json, Cell::Bytes(bytes)) => super::json::to_text(bytes).ok_or_else(invalid)?.into(),
            (Type::Point | Type::Geometry, Cell::Bytes(bytes) | Cell::Text(bytes)) => {
                geometry(bytes, self.kind == Type::Point).ok_or_else(invalid)?.into()
            }
            (Type::Vector, Cell::Bytes(bytes) | Cell::Text(bytes)) => Value::Array(
                bytes.as_chunks().0.iter().map(|four| f32::from_le_bytes(*four).into()).collect(),
            ),
            (Type::Uuid, Cell::Bytes(bytes)) => {
                Uuid::from_slice(&padded(bytes, 16)).map_err(|_| invalid())?.to_string().into()
            }
            (Type::Inet(length), Cell::Bytes(bytes)) => match *padded(bytes, *length) {
                [a, b, c, d] => Ipv4Addr::new(a, b, c, d).to_string().into(),
                ref other => {
                    Ipv6Addr::from(<[u8; 16]>::try_from(other).map_err(|_| invalid())?).to_string().into()
                }
            },
            _ => return Err(invalid()),
        })
    }

    fn integer(&self, number: i128, modes: Modes) -> Result<Value> {
        Ok(match self.kind {
            Type::Integer { bytes: 1, .. } | Type::Integer { bytes: 2, unsigned: false } => {
                Value::Int16(number as i16)
            }
            Type::Integer { bytes: 2 | 3, .. } | Type::Integer { bytes: 4, unsigned: false } => {
                Value::Int32(number as i32)
            }
            Type::Integer { bytes: 8, unsigned: true } if modes.precise_unsigned => {
                Decimal::new(number, 0).into()
            }
            _ => {
                Value::Int64(number.try_into().map_err(|_| {
                    Error::data(format!("{number} needs bigint.unsigned.handling.mode=precise"))
                })?)
            }
        })
    }

    fn temporal(&self, micros: i64, modes: Modes) -> Result<Value> {
        let (days, millis) = (micros.div_euclid(DAY_MICROS) as i32, micros.div_euclid(1000));
        Ok(match (&self.kind, modes.connect_times) {
            (Type::Date, true) => Value::Date(days),
            (Type::Date, false) => Value::Int32(days),
            (Type::Time, true) if days == 0 => Value::Time(millis as i32),
            (Type::Time, true) => {
                return Err(Error::data(format!(
                    "{} is not a time of day, which time.precision.mode=connect requires",
                    sql_datetime::write_time(micros)
                )));
            }
            (Type::DateTime(_), true) => Value::Timestamp(millis),
            (Type::DateTime(..=3), false) => Value::Int64(millis),
            (Type::Timestamp, _) => {
                (sql_datetime::write_timestamp(micros, Zone::default(), false).replacen(' ', "T", 1) + "Z")
                    .into()
            }
            _ => Value::Int64(micros),
        })
    }
}

/// Pads a value with zeros to `length`, because the binlog omits the zeros at the end of a fixed-length value.
fn padded(bytes: &[u8], length: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes.resize(bytes.len().max(length), 0);
    bytes
}

fn decimal(digits: &str, scale: u8, modes: Modes) -> Option<Value> {
    let exact = || digits.parse::<Decimal>().ok()?.rescaled(scale.into());
    Some(match modes.decimals {
        Decimals::Precise => exact()?.into(),
        Decimals::Double => Value::Float64(digits.parse().ok()?),
        Decimals::Text => exact()?.to_plain_string().into(),
    })
}

/// Converts a spatial value, which the server stores as an SRID and well-known binary, in little-endian order.
fn geometry(bytes: &[u8], is_point: bool) -> Option<Struct> {
    let mut input = Cursor(bytes);
    let srid = Value::from(Some(input.little(4)? as i32).filter(|srid| *srid != 0));
    let wkb = Value::from(input.0.to_vec());
    if !is_point {
        return Struct::of(GEOMETRY.clone(), vec![wkb, srid]).ok();
    }
    let (_header, x, y) = (input.take(5)?, input.little(8)?, input.little(8)?);
    Struct::of(POINT.clone(), vec![f64::from_bits(x).into(), f64::from_bits(y).into(), wkb, srid]).ok()
}

/// Decodes text in a MySQL character set.
pub(super) fn decode<'a>(charset: &str, bytes: &'a [u8]) -> Result<Cow<'a, str>> {
    // `label` is the name under which `encoding_rs` knows the character set, or `None` for bytes that are read as
    // UTF-8.
    let label = match charset {
        "utf8mb4" | "utf8mb3" | "utf8" | "ascii" | "binary" => None,
        "ucs2" | "utf16" => Some("utf-16be"),
        "utf16le" => Some("utf-16le"),
        "latin7" => Some("iso-8859-13"),
        "koi8r" => Some("koi8-r"),
        "koi8u" => Some("koi8-u"),
        "cp932" => Some("shift_jis"),
        "ujis" | "eucjpms" => Some("euc-jp"),
        "euckr" => Some("euc-kr"),
        "tis620" => Some("tis-620"),
        "macroman" => Some("macintosh"),
        other => Some(other),
    };

    let text = match label {
        None => std::str::from_utf8(bytes).ok().map(Cow::from),
        Some("utf32") => bytes
            .as_chunks()
            .0
            .iter()
            .map(|four| char::from_u32(u32::from_be_bytes(*four)))
            .collect::<Option<String>>()
            .map(Cow::from),
        Some(label) => encoding_rs::Encoding::for_label(label.as_bytes())
            .ok_or_else(|| Error::data(format!("the character set {charset} is not supported")))?
            .decode_without_bom_handling_and_without_replacement(bytes),
    };
    text.ok_or_else(|| Error::data(format!("the value is not valid text in the character set {charset}")))
}
