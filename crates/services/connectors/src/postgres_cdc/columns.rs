//! Maps PostgreSQL types to Debezium's schemas, and parses values from the server's text format.

use connect::data::Decimal;
use connect::{Error, Result, Schema, SchemaRef, Struct, Value};

use crate::common::cdc::binary_encoding::BinaryEncoding;
use crate::common::cdc::types::{Decimals, POINT, named};
use crate::common::postgres::split_array;
use crate::common::sql_datetime::{self, Zone};

/// The setting `time.precision.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Times {
    Adaptive,
    /// Like `Adaptive`, but a TIME always has microseconds.
    AdaptiveMicros,
    Connect,
    Iso,
}

/// The setting `interval.handling.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durations {
    /// The setting is absent: months are lossy, because they have no fixed length.
    ExactMicros,
    Micros,
    Text,
}

/// The settings that choose representations.
#[derive(Clone, Debug)]
pub(super) struct ValueModes {
    pub(super) decimals: Decimals,
    pub(super) binary: Option<BinaryEncoding>,
    pub(super) times: Times,
    pub(super) durations: Durations,
    pub(super) unavailable: String,
    /// Whether a `char(n)` loses its padding, as it does when PostgreSQL compares it or converts it to text.
    pub(super) trims_padding: bool,
}

/// A type from the catalog, with domains resolved.
#[derive(Clone, Debug, Default)]
pub(super) struct SqlType {
    pub(super) name: String,
    /// The type modifier (precision or length), or -1 if there is none.
    pub(super) modifier: i32,
    /// The labels of an enum.
    pub(super) labels: Vec<String>,
    /// The element type of an array.
    pub(super) element: Option<Box<SqlType>>,
}

/// How a value's text is parsed.
#[derive(Clone, Debug, PartialEq)]
enum Reader {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Text,
    PaddedText,
    Bytes,
    EncodedBytes(BinaryEncoding),
    /// A decimal with this scale.
    Decimal(i32),
    /// A decimal with the scale of each value.
    VariableScale,
    /// Read as the inner type, after the currency sign and separators are removed.
    Money(Box<Reader>),
    Hstore,
    Point,
    Date,
    ConnectDate,
    TimeMs,
    TimeMicros,
    ConnectTime,
    TimestampMs,
    TimestampMicros,
    ConnectTimestamp,
    IsoDate,
    IsoTime,
    IsoTimestamp,
    /// A timestamp with a time zone, written with this many fractional digits.
    ZonedTimestamp(usize),
    ZonedTime,
    Duration(Durations),
    Bit,
    Bits,
    Array(Box<Reader>),
}

/// The schema of a column's values, and how they are read.
#[derive(Clone, Debug)]
pub(super) struct ColumnFormat {
    pub(super) schema: Schema,
    reader: Reader,
}

impl ColumnFormat {
    /// Chooses the schema of a type, and the reader of its text. `forms` has the settings that choose between
    /// representations. A negative modifier means that the column declares no precision or length. An unknown type is
    /// text.
    pub(super) fn of(kind: &SqlType, forms: &ValueModes) -> Self {
        let form = |schema, reader| Self { schema, reader };
        let connect = forms.times == Times::Connect;
        // The number of fractional second digits, which defaults to 6.
        let fraction = if kind.modifier < 0 { 6 } else { kind.modifier };

        if let Some(element) = &kind.element {
            let of = Self::of(element, forms);
            return form(Schema::array(of.schema.optional()), Reader::Array(Box::new(of.reader)));
        }
        if !kind.labels.is_empty() {
            let schema =
                named(Schema::string(), "io.debezium.data.Enum").parameter("allowed", kind.labels.join(","));
            return form(schema, Reader::Text);
        }

        match kind.name.as_str() {
            "bool" => form(Schema::boolean(), Reader::Boolean),
            "int2" => form(Schema::int16(), Reader::Int16),
            "int4" => form(Schema::int32(), Reader::Int32),
            "int8" | "oid" => form(Schema::int64(), Reader::Int64),
            "float4" => form(Schema::float32(), Reader::Float32),
            "float8" => form(Schema::float64(), Reader::Float64),
            "numeric" if forms.decimals == Decimals::Text => form(Schema::string(), Reader::Text),
            "numeric" if forms.decimals == Decimals::Double => form(Schema::float64(), Reader::Float64),
            "money" => {
                let (schema, reader) = match forms.decimals {
                    Decimals::Precise => (Schema::decimal(2), Reader::Decimal(2)),
                    Decimals::Double => (Schema::float64(), Reader::Float64),
                    Decimals::Text => (Schema::string(), Reader::Text),
                };
                form(schema, Reader::Money(Box::new(reader)))
            }
            "bpchar" if forms.trims_padding => form(Schema::string(), Reader::PaddedText),
            "hstore" => form(named(Schema::string(), "io.debezium.data.Json"), Reader::Hstore),
            "point" => form((**POINT).clone(), Reader::Point),
            "numeric" => match crate::common::postgres::numeric_limits(kind.modifier) {
                Some((precision, scale)) => {
                    let schema =
                        Schema::decimal(scale).parameter("connect.decimal.precision", precision.to_string());
                    form(schema, Reader::Decimal(scale))
                }
                None => form(variable_scale(), Reader::VariableScale),
            },
            "bytea" if let Some(encoding) = forms.binary => {
                form(Schema::string(), Reader::EncodedBytes(encoding))
            }
            "bytea" => form(Schema::bytes(), Reader::Bytes),
            "date" if forms.times == Times::Iso => {
                form(named(Schema::string(), "io.debezium.time.IsoDate"), Reader::IsoDate)
            }
            "time" if forms.times == Times::Iso => {
                form(named(Schema::string(), "io.debezium.time.IsoTime"), Reader::IsoTime)
            }
            "timestamp" if forms.times == Times::Iso => {
                form(named(Schema::string(), "io.debezium.time.IsoTimestamp"), Reader::IsoTimestamp)
            }
            "date" if connect => form(Schema::date(), Reader::ConnectDate),
            "date" => form(named(Schema::int32(), "io.debezium.time.Date"), Reader::Date),
            "time" if connect => form(Schema::time(), Reader::ConnectTime),
            "time" if fraction <= 3 && forms.times == Times::Adaptive => {
                form(named(Schema::int32(), "io.debezium.time.Time"), Reader::TimeMs)
            }
            "time" => form(named(Schema::int64(), "io.debezium.time.MicroTime"), Reader::TimeMicros),
            "timetz" => form(named(Schema::string(), "io.debezium.time.ZonedTime"), Reader::ZonedTime),
            "timestamp" if connect => form(Schema::timestamp(), Reader::ConnectTimestamp),
            "timestamp" if fraction <= 3 => {
                form(named(Schema::int64(), "io.debezium.time.Timestamp"), Reader::TimestampMs)
            }
            "timestamp" => {
                form(named(Schema::int64(), "io.debezium.time.MicroTimestamp"), Reader::TimestampMicros)
            }
            "timestamptz" => form(
                named(Schema::string(), "io.debezium.time.ZonedTimestamp"),
                Reader::ZonedTimestamp(fraction as usize),
            ),
            "interval" if forms.durations == Durations::Text => {
                form(named(Schema::string(), "io.debezium.time.Interval"), Reader::Text)
            }
            "interval" => form(
                named(Schema::int64(), "io.debezium.time.MicroDuration"),
                Reader::Duration(forms.durations),
            ),
            "bit" if kind.modifier <= 1 => form(Schema::boolean(), Reader::Bit),
            "bit" | "varbit" => {
                let length = if kind.modifier < 0 { i32::MAX } else { kind.modifier };
                form(
                    named(Schema::bytes(), "io.debezium.data.Bits").parameter("length", length.to_string()),
                    Reader::Bits,
                )
            }
            "json" | "jsonb" => form(named(Schema::string(), "io.debezium.data.Json"), Reader::Text),
            "xml" => form(named(Schema::string(), "io.debezium.data.Xml"), Reader::Text),
            "uuid" => form(named(Schema::string(), "io.debezium.data.Uuid"), Reader::Text),
            "ltree" => form(named(Schema::string(), "io.debezium.data.Ltree"), Reader::Text),
            _ => form(Schema::string(), Reader::Text),
        }
    }

    pub(super) fn read(&self, text: &str) -> Result<Value> {
        self.reader.read(text).ok_or_else(|| {
            let shown: String = text.chars().take(100).collect();
            let help = if shown.starts_with("{{") {
                " (arrays must have one dimension)"
            } else {
                self.reader.advice()
            };
            Error::data(format!("its field cannot hold {shown}{help}"))
        })
    }

    /// Returns the nearest value for a text that [`Self::read`] refuses, with what is lost.
    pub(super) fn approximate(&self, text: &str) -> Option<(Value, &'static str)> {
        const MONTHS: &str = "a month counts as 30.4375 days";
        let average = Reader::Duration(Durations::Micros);
        match &self.reader {
            Reader::Duration(_) => Some((average.read(text)?, MONTHS)),
            Reader::Array(of) if matches!(**of, Reader::Duration(_)) => {
                Some((Reader::Array(Box::new(average)).read(text)?, MONTHS))
            }
            Reader::Array(of) => {
                let read =
                    |element: Option<String>| element.and_then(|text| of.read(&text)).unwrap_or_default();
                let elements = split_array(text)?.into_iter().map(read).collect();
                Some((Value::Array(elements), "such elements become null"))
            }
            _ => None,
        }
    }

    /// Returns the placeholder for an unchanged TOAST value, which the server does not send.
    pub(super) fn unavailable(&self, placeholder: &str) -> Result<Value> {
        let scalar = |reader: &Reader| match reader {
            Reader::Text
            | Reader::PaddedText
            | Reader::Hstore
            | Reader::EncodedBytes(_)
            | Reader::ZonedTimestamp(_)
            | Reader::IsoDate
            | Reader::IsoTime
            | Reader::IsoTimestamp
            | Reader::ZonedTime => Some(Value::from(placeholder)),
            Reader::Bytes | Reader::Bits => Some(Value::from(placeholder.as_bytes().to_vec())),
            _ => None,
        };
        let element = |reader: &Reader, byte: u8| match reader {
            Reader::Date | Reader::TimeMs => Some(Value::Int32(byte.into())),
            Reader::TimeMicros | Reader::TimestampMs | Reader::TimestampMicros | Reader::Duration(_) => {
                Some(Value::Int64(byte.into()))
            }
            Reader::Boolean | Reader::Bit | Reader::VariableScale => None,
            number => number.read(&byte.to_string()),
        };

        // An array whose elements cannot hold the text gets one number for each of its bytes.
        let value = match &self.reader {
            Reader::Array(of) => scalar(of)
                .map(|value| vec![value])
                .or_else(|| placeholder.bytes().map(|byte| element(of, byte)).collect())
                .map(Value::Array),
            reader => scalar(reader),
        };
        value.ok_or_else(|| Error::data("the server omitted this unchanged value and its type has no placeholder: use REPLICA IDENTITY FULL"))
    }

    /// Returns the zero value for a required column that is unknown, as in the key-only image of a deleted
    /// row.
    pub(super) fn zero_value(&self) -> Value {
        match &self.reader {
            Reader::Boolean | Reader::Bit => Value::Boolean(false),
            Reader::Int16 => Value::Int16(0),
            Reader::Int32 | Reader::Date | Reader::TimeMs => Value::Int32(0),
            Reader::Int64
            | Reader::TimeMicros
            | Reader::TimestampMs
            | Reader::TimestampMicros
            | Reader::Duration(_) => Value::Int64(0),
            Reader::Float32 => Value::Float32(0.0),
            Reader::Float64 => Value::Float64(0.0),
            Reader::EncodedBytes(_) | Reader::Text | Reader::PaddedText => Value::from(""),
            Reader::Bytes | Reader::Bits => Value::from(Vec::<u8>::new()),
            Reader::Decimal(scale) => Value::Decimal(Decimal::new(0, *scale)),
            Reader::Money(of) => of.read("0").unwrap_or_default(),
            Reader::Hstore => Value::from("{}"),
            Reader::Point => read_point("(0,0)").unwrap_or_default(),
            Reader::VariableScale => variable(&Decimal::new(0, 0)),
            Reader::ConnectDate => Value::Date(0),
            Reader::ConnectTime => Value::Time(0),
            Reader::ConnectTimestamp => Value::Timestamp(0),
            Reader::IsoDate => Value::from("1970-01-01Z"),
            Reader::IsoTimestamp | Reader::ZonedTimestamp(_) => Value::from("1970-01-01T00:00:00Z"),
            Reader::IsoTime | Reader::ZonedTime => Value::from("00:00:00Z"),
            Reader::Array(_) => Value::Array(Vec::new()),
        }
    }
}

fn variable_scale() -> Schema {
    static SCHEMA: std::sync::LazyLock<Schema> = std::sync::LazyLock::new(|| {
        let fields = [("scale", Schema::int32()), ("value", Schema::bytes())];
        named(Schema::structure(fields), "io.debezium.data.VariableScaleDecimal")
            .doc("Variable scaled decimal")
    });
    SCHEMA.clone()
}

fn variable(number: &Decimal) -> Value {
    static SCHEMA: std::sync::LazyLock<SchemaRef> = std::sync::LazyLock::new(|| variable_scale().into());
    let values = vec![Value::Int32(number.scale), Value::from(number.to_bytes())];
    Struct::of(SCHEMA.clone(), values).map_or(Value::Null, Value::Struct)
}

impl Reader {
    /// Returns advice on the setting to change when a value cannot be read.
    fn advice(&self) -> &'static str {
        match self {
            Self::Decimal(_) | Self::VariableScale => " (set decimal.handling.mode to string or double)",
            Self::Duration(_) => {
                " (set interval.handling.mode to string, or to numeric for months of average length)"
            }
            Self::Array(of) => of.advice(),
            _ => "",
        }
    }

    /// Parses the server's text of a value. Returns `None` if the text is invalid, or the schema cannot hold the
    /// value.
    fn read(&self, text: &str) -> Option<Value> {
        let timestamp = || sql_datetime::read_timestamp(text, Zone::default());
        Some(match self {
            Self::Boolean => Value::Boolean(text == "t"),
            Self::Int16 => Value::Int16(text.parse().ok()?),
            Self::Int32 => Value::Int32(text.parse().ok()?),
            Self::Int64 => Value::Int64(text.parse().ok()?),
            Self::Float32 => Value::Float32(text.parse().ok()?),
            Self::Float64 => Value::Float64(text.parse().ok()?),
            Self::Text => Value::from(text),
            Self::PaddedText => Value::from(text.trim_end_matches(' ')),
            Self::Bytes => Value::from(hex::decode(text.strip_prefix("\\x")?).ok()?),
            Self::EncodedBytes(encoding) => {
                encoding.encode(&hex::decode(text.strip_prefix("\\x")?).ok()?).into()
            }
            Self::Hstore => read_hstore(text)?,
            Self::Point => read_point(text)?,

            Self::Decimal(scale) => Value::Decimal(text.parse::<Decimal>().ok()?.rescaled(*scale)?),
            Self::VariableScale => variable(&text.parse().ok()?),

            // The session has `lc_monetary=C`, so money always has a dollar sign, and commas between thousands.
            Self::Money(of) => of.read(&text.replace(['$', ','], ""))?,
            Self::Date => Value::Int32(sql_datetime::read_date(text)?),
            Self::ConnectDate => Value::Date(sql_datetime::read_date(text)?),
            Self::TimeMs => Value::Int32(i32::try_from(sql_datetime::read_time(text)? / 1000).ok()?),
            Self::TimeMicros => Value::Int64(sql_datetime::read_time(text)?),
            Self::ConnectTime => Value::Time(i32::try_from(sql_datetime::read_time(text)? / 1000).ok()?),

            // The two infinities have the numbers that PostgreSQL's JDBC driver gives them.
            Self::TimestampMs | Self::TimestampMicros if text == "infinity" => {
                Value::Int64(sql_datetime::INFINITY_MS)
            }
            Self::TimestampMs | Self::TimestampMicros if text == "-infinity" => {
                Value::Int64(-9_223_372_036_832_400_000)
            }
            Self::TimestampMs => Value::Int64(sql_datetime::to_ms(timestamp()?)),
            Self::TimestampMicros => Value::Int64(timestamp()?),
            Self::ConnectTimestamp => Value::Timestamp(sql_datetime::to_ms(timestamp()?)),
            Self::IsoDate | Self::IsoTimestamp | Self::ZonedTimestamp(_) if text.ends_with("infinity") => {
                Value::from(text)
            }
            Self::IsoDate | Self::IsoTimestamp if text.ends_with("BC") => return None,
            Self::IsoDate | Self::IsoTime | Self::IsoTimestamp => Value::String(text.replace(' ', "T") + "Z"),
            Self::ZonedTimestamp(digits) => Value::String(sql_datetime::write_instant(timestamp()?, *digits)),
            Self::ZonedTime => {
                Value::String(sql_datetime::write_time(sql_datetime::read_zoned_time(text)?) + "Z")
            }

            // An interval with years or months has no exact length.
            Self::Duration(Durations::ExactMicros) if text.split('T').next()?.contains(['Y', 'M']) => {
                return None;
            }
            Self::Duration(_) => Value::Int64(read_duration(text)?),
            Self::Bit => Value::Boolean(text == "1"),
            Self::Bits => {
                // The text has the most significant bit first, and the bytes are little-endian.
                let mut bytes = vec![0_u8; text.len().div_ceil(8)];
                for (index, bit) in text.bytes().rev().enumerate() {
                    bytes[index / 8] |= u8::from(bit == b'1') << (index % 8);
                }
                Value::from(bytes)
            }
            Self::Array(of) => {
                let read =
                    |element: Option<String>| element.map_or(Some(Value::Null), |element| of.read(&element));
                Value::Array(split_array(text)?.into_iter().map(read).collect::<Option<_>>()?)
            }
        })
    }
}

/// Converts an interval such as `P1Y2M3DT4H5M6.7S` to microseconds. A year has 365.25 days, and a month is a twelfth
/// of a year.
fn read_duration(text: &str) -> Option<i64> {
    const SECOND: f64 = 1e6;
    const DAY: f64 = 86_400.0 * SECOND;
    let (date, time) = text.strip_prefix('P')?.split_once('T').unwrap_or((text.strip_prefix('P')?, ""));
    let sum = |text: &str, units: &[(char, f64)]| -> Option<f64> {
        let (mut sum, mut rest) = (0.0, text);
        while !rest.is_empty() {
            let end = rest.find(|character: char| character.is_ascii_alphabetic())?;
            let (_, unit) = units.iter().find(|(name, _)| rest[end..].starts_with(*name))?;
            sum += rest[..end].parse::<f64>().ok()? * unit;
            rest = &rest[end + 1..];
        }
        Some(sum)
    };

    let date = sum(date, &[('Y', 365.25 * DAY), ('M', 365.25 / 12.0 * DAY), ('D', DAY)])?;
    let time = sum(time, &[('H', 3600.0 * SECOND), ('M', 60.0 * SECOND), ('S', SECOND)])?;
    Some((date + time).round() as i64)
}

fn read_point(text: &str) -> Option<Value> {
    let (x, y) = text.strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
    let (x, y): (f64, f64) = (x.parse().ok()?, y.parse().ok()?);
    // Well-known binary: little endian, geometry type 1.
    let wkb = [&[1, 1, 0, 0, 0][..], &x.to_le_bytes(), &y.to_le_bytes()].concat();
    Struct::of(POINT.clone(), vec![x.into(), y.into(), wkb.into(), Value::Null]).ok().map(Value::Struct)
}

/// Converts `"a"=>"1", "b"=>NULL` to JSON text.
fn read_hstore(text: &str) -> Option<Value> {
    let (mut input, mut items) = (text.chars(), Vec::new());
    while let Some(first) = input.find(|next| matches!(next, '"' | 'N')) {
        if first == 'N' {
            items.push(None);
            continue;
        }
        let mut item = String::new();
        loop {
            match input.next()? {
                '"' => break,
                '\\' => item.push(input.next()?),
                other => item.push(other),
            }
        }
        items.push(Some(item));
    }

    let (pairs, _) = items.as_chunks();
    let entries = pairs.iter().map(|[key, value]| Some((key.clone()?, value.clone().into())));
    Some(serde_json::Value::Object(entries.collect::<Option<_>>()?).to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_becomes_what_debezium_makes_of_it() {
        let forms = |decimals, times| ValueModes {
            decimals,
            times,
            binary: None,
            durations: Durations::Micros,
            unavailable: "?".to_owned(),
            trims_padding: false,
        };
        let check =
            |forms: &ValueModes, name: &str, modifier: i32, text: &str, schema: &str, expect: &str| {
                let kind = SqlType { name: name.to_owned(), modifier, ..SqlType::default() };
                let form = ColumnFormat::of(&kind, forms);
                let value = form.read(text).unwrap_or_else(|error| panic!("{name}: {error}"));
                value.check(&form.schema).unwrap();
                form.zero_value().check(&form.schema).unwrap();
                form.unavailable("?").map_or(Ok(()), |value| value.check(&form.schema)).unwrap();
                let short =
                    form.schema.name.as_deref().and_then(|name| name.rsplit('.').next()).unwrap_or_default();
                assert_eq!((short, value.to_string().as_str()), (schema, expect), "{name}");
            };
        let adaptive = forms(Decimals::Precise, Times::Adaptive);
        check(&adaptive, "numeric", (10 << 16 | 2) + 4, "7.5", "Decimal", "7.50");
        check(&adaptive, "numeric", -1, "7.5", "VariableScaleDecimal", "Struct{scale=1,value=K}");
        check(&adaptive, "date", -1, "1970-01-02", "Date", "1");
        check(&adaptive, "time", 3, "00:00:01", "Time", "1000");
        check(&adaptive, "time", -1, "00:00:01.000001", "MicroTime", "1000001");
        check(&adaptive, "timestamp", 0, "1970-01-01 00:00:01", "Timestamp", "1000");
        check(&adaptive, "timestamp", -1, "1970-01-01 00:00:01", "MicroTimestamp", "1000000");
        check(
            &adaptive,
            "timestamptz",
            -1,
            "2024-02-29 12:00:00.5+05:30",
            "ZonedTimestamp",
            "2024-02-29T06:30:00.500000Z",
        );
        check(&adaptive, "timetz", -1, "01:00:00+02", "ZonedTime", "23:00:00Z");
        check(&adaptive, "interval", -1, "P1DT-1H0.5S", "MicroDuration", "82800500000");
        check(&adaptive, "bit", 1, "1", "", "true");
        check(&adaptive, "money", -1, "-$1,234.50", "Decimal", "-1234.50");
        check(&adaptive, "tsvector", -1, "'a' 'b'", "", "'a' 'b'");
        let plain = forms(Decimals::Text, Times::Connect);
        check(&plain, "numeric", -1, "NaN", "", "NaN");
        check(&plain, "timestamp", -1, "1970-01-01 00:00:01.5", "Timestamp", "1970-01-01T00:00:01.500Z");
        check(&plain, "time", -1, "00:00:01", "Time", "00:00:01.000");
    }
}
