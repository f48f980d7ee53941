//! PostgreSQL's types, and values in its text and binary formats. Arrays, maps and structs are `json`.

use base64::Engine as _;
use num_bigint::BigInt;

use crate::data::cast::{display, double, parse, show_double};
use crate::data::decimal::Decimal;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::record_formats::json::write_value;
use crate::syntax::expression::Expression;

const BOOL: u32 = 16;
const BYTEA: u32 = 17;
const INT8: u32 = 20;
pub(super) const INT2: u32 = 21;
pub(super) const INT4: u32 = 23;
pub(super) const TEXT: u32 = 25;
const JSON: u32 = 114;
pub(super) const FLOAT4: u32 = 700;
pub(super) const FLOAT8: u32 = 701;
const UNKNOWN: u32 = 705;
const DATE: u32 = 1082;
pub(super) const TIME: u32 = 1083;
pub(super) const TIMESTAMP: u32 = 1114;
pub(super) const TIMESTAMPTZ: u32 = 1184;
const NUMERIC: u32 = 1700;
const UUID: u32 = 2950;

/// PostgreSQL counts from 2000-01-01.
const EPOCH_DAYS: i32 = 10_957;
pub(super) const EPOCH_MILLIS: i64 = EPOCH_DAYS as i64 * 86_400_000;
const NUMERIC_NEGATIVE: u16 = 0x4000;

/// A type as PostgreSQL describes it.
pub(super) struct PgType {
    pub(super) oid: u32,
    pub(super) name: &'static str,
    pub(super) size: i16,
    pub(super) modifier: i32,
}

pub(super) fn type_of(kind: &SqlType) -> PgType {
    let (oid, name, size) = match kind {
        SqlType::Boolean => (BOOL, "boolean", 1),
        SqlType::Integer => (INT4, "integer", 4),
        SqlType::Bigint => (INT8, "bigint", 8),
        SqlType::Double => (FLOAT8, "double precision", 8),
        SqlType::Decimal { .. } => (NUMERIC, "numeric", -1),
        SqlType::String => (TEXT, "text", -1),
        SqlType::Bytes => (BYTEA, "bytea", -1),
        SqlType::Date => (DATE, "date", 4),
        SqlType::Time => (TIME, "time", 8),
        SqlType::Timestamp => (TIMESTAMP, "timestamp", 8),
        _ => (JSON, "json", -1),
    };
    let modifier = match kind {
        SqlType::Decimal { precision: precision @ ..=1000, scale } => (precision << 16 | scale) as i32 + 4,
        _ => -1,
    };
    PgType { oid, name, size, modifier }
}

pub(super) fn is_unspecified(oid: u32) -> bool {
    oid == 0 || oid == UNKNOWN
}

/// The type of a parameter; `None` if it is not supported.
pub(super) fn kind_of(oid: u32) -> Option<SqlType> {
    Some(match oid {
        BOOL => SqlType::Boolean,
        BYTEA => SqlType::Bytes,
        INT2 | INT4 => SqlType::Integer,
        INT8 => SqlType::Bigint,
        FLOAT4 | FLOAT8 => SqlType::Double,
        NUMERIC => SqlType::decimal(38, 10),
        DATE => SqlType::Date,
        TIME => SqlType::Time,
        TIMESTAMP | TIMESTAMPTZ => SqlType::Timestamp,
        // 19, 1042 and 1043 are the oids of name, bpchar and varchar.
        TEXT | JSON | UUID | 19 | 1042 | 1043 => SqlType::String,
        _ => return None,
    })
}

/// Appends a value that is not null, in PostgreSQL's text or binary format.
pub(super) fn encode(out: &mut Vec<u8>, value: &Value, kind: &SqlType, is_binary: bool) {
    let text = match (value, is_binary) {
        (Value::String(text), _) => return out.extend_from_slice(text.as_bytes()),
        (Value::Boolean(truth), true) => return out.push(u8::from(*truth)),
        (Value::Bytes(bytes), true) => return out.extend_from_slice(bytes),
        (Value::Date(days), true) => return out.extend(days.saturating_sub(EPOCH_DAYS).to_be_bytes()),
        (Value::Time(millis), true) => return out.extend((i64::from(*millis) * 1000).to_be_bytes()),
        (Value::Timestamp(millis), true) => {
            return out.extend(millis.saturating_sub(EPOCH_MILLIS).saturating_mul(1000).to_be_bytes());
        }
        (Value::Integer(_) | Value::Bigint(_) | Value::Double(_) | Value::Decimal(_), true) => {
            return encode_number(out, value, kind);
        }
        (Value::Boolean(truth), false) => if *truth { "t" } else { "f" }.to_owned(),
        (Value::Bytes(bytes), false) => format!("\\x{}", hex::encode(bytes)),
        (Value::Double(number), false) => show_double(*number),
        (Value::Time(millis), false) => trim_fraction(format!(
            "{:02}:{:02}:{:02}.{:03}",
            millis / 3_600_000,
            millis / 60_000 % 60,
            millis / 1000 % 60,
            millis % 1000
        )),
        (Value::Timestamp(_), false) => trim_fraction(display(value).replace('T', " ")),
        (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => {
            let mut json = String::new();

            // `true` writes dates and times as text instead of numbers.
            write_value(&mut json, value, kind, true);
            json
        }
        _ => display(value),
    };
    out.extend_from_slice(text.as_bytes());
}

fn trim_fraction(time: String) -> String {
    time.strip_suffix(".000").map(str::to_owned).unwrap_or(time)
}

fn encode_number(out: &mut Vec<u8>, value: &Value, kind: &SqlType) {
    match kind {
        SqlType::Integer => out.extend((value.as_i64().unwrap_or(0) as i32).to_be_bytes()),
        SqlType::Bigint => out.extend(value.as_i64().unwrap_or(0).to_be_bytes()),
        SqlType::Double => out.extend(value.as_f64().unwrap_or(0.0).to_be_bytes()),
        _ => {
            // A binary numeric has groups of four decimal digits, aligned at the decimal point.
            let number = value.as_decimal().unwrap_or_else(|| Decimal::new(0, 0));
            let padding = number.scale.next_multiple_of(4) - number.scale;
            let digits = format!("{}{}", number.unscaled.magnitude(), "0".repeat(padding as usize));
            let group =
                |digits: &[u8]| digits.iter().fold(0, |group, digit| group * 10 + u16::from(digit - b'0'));
            let groups: Vec<u16> =
                digits.trim_start_matches('0').as_bytes().rchunks(4).rev().map(group).collect();

            // The weight is the power of 10,000 that the first group stands for.
            let weight =
                if groups.is_empty() { 0 } else { groups.len() as i32 - 1 - number.scale.div_ceil(4) as i32 };
            let head = [
                groups.len() as u16,
                weight as u16,
                if number.is_negative() { NUMERIC_NEGATIVE } else { 0 },
                number.scale as u16,
            ];
            out.extend(head.iter().chain(&groups).flat_map(|word| word.to_be_bytes()));
        }
    }
}

fn decode_numeric(bytes: &[u8]) -> Option<Decimal> {
    let (words, []) = bytes.as_chunks() else { return None };
    let words: Vec<u16> = words.iter().copied().map(u16::from_be_bytes).collect();
    let [count @ ..=500, weight, sign @ (0 | NUMERIC_NEGATIVE), scale @ ..=2000, ref groups @ ..] = words[..]
    else {
        return None;
    };

    let exponent = 4 * (i32::from(weight as i16) + 1 - i32::from(count)) + i32::from(scale);
    if groups.len() != usize::from(count) || exponent.abs() > 4000 {
        return None;
    }

    let digits = groups.iter().fold(BigInt::ZERO, |digits, group| digits * 10_000 + group);
    let power = BigInt::from(10).pow(exponent.unsigned_abs());
    let unscaled: BigInt = if exponent < 0 { digits / power } else { digits * power };
    Some(Decimal::new(if sign == 0 { unscaled } else { -unscaled }, scale.into()))
}

pub(super) fn decode_binary(oid: u32, bytes: &[u8]) -> Option<Value> {
    let int = || Some(i32::from_be_bytes(bytes.try_into().ok()?));
    let long = || Some(i64::from_be_bytes(bytes.try_into().ok()?));
    Some(match oid {
        BOOL => Value::Boolean(*bytes.first()? != 0),
        BYTEA => Value::Bytes(bytes.to_vec().into()),
        INT2 => Value::Integer(i16::from_be_bytes(bytes.try_into().ok()?).into()),
        INT4 => Value::Integer(int()?),
        INT8 => Value::Bigint(long()?),
        FLOAT4 => Value::Double(f32::from_bits(int()? as u32).into()),
        FLOAT8 => Value::Double(f64::from_bits(long()? as u64)),
        NUMERIC => Value::decimal(decode_numeric(bytes)?),
        DATE => Value::Date(int()?.checked_add(EPOCH_DAYS)?),
        TIME => Value::Time((long()? / 1000).try_into().ok()?),
        TIMESTAMP | TIMESTAMPTZ => Value::Timestamp(long()?.div_euclid(1000) + EPOCH_MILLIS),
        UUID if bytes.len() == 16 => {
            Value::text([0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&bytes[part])).join("-"))
        }
        _ => Value::text(std::str::from_utf8(bytes).ok()?),
    })
}

fn decode_text(oid: u32, kind: &SqlType, text: &str) -> Option<Value> {
    // JDBC appends its time zone to dates and times, which PostgreSQL ignores for the types without one.
    let without_zone = |from: usize| {
        text.get(from..)
            .and_then(|rest| rest.find(['+', '-', 'Z']))
            .map_or(text, |at| text[..from + at].trim_end())
    };

    Some(match oid {
        BYTEA => {
            let (pairs, []) = text.strip_prefix("\\x")?.as_bytes().as_chunks::<2>() else { return None };
            Value::Bytes(
                pairs
                    .iter()
                    .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok())
                    .collect::<Option<Vec<_>>>()?
                    .into(),
            )
        }
        BOOL if text == "1" || text == "0" => Value::Boolean(text == "1"),
        NUMERIC => Value::decimal(text.trim().parse().ok()?),
        FLOAT4 | FLOAT8 => Value::Double(double(text.trim())?),
        DATE | TIMESTAMP => parse(without_zone(10), kind).ok()?,
        TIME => parse(without_zone(0), kind).ok()?,
        _ => parse(text, kind).ok()?,
    })
}

/// Returns a parameter as a literal, or `None` if it is not a value of its type.
pub(super) fn decode(oid: u32, bytes: Option<&[u8]>, is_binary: bool) -> Option<Expression> {
    let kind = kind_of(oid)?;
    let value = match bytes {
        None => Value::Null,
        Some(bytes) if is_binary => decode_binary(oid, bytes)?,
        Some(bytes) => decode_text(oid, &kind, std::str::from_utf8(bytes).ok()?)?,
    };

    Some(match value {
        Value::Null => Expression::Cast(Box::new(Expression::Null), kind),
        Value::Boolean(truth) => Expression::Boolean(truth),
        Value::Integer(number) => Expression::Integer(number),
        Value::Bigint(number) => Expression::Bigint(number),
        Value::Double(number) => Expression::Double(number),
        Value::Decimal(number) => Expression::Decimal((*number).clone()),
        Value::String(text) => Expression::String((*text).to_owned()),
        Value::Bytes(bytes) => {
            let arguments = [base64::engine::general_purpose::STANDARD.encode(bytes), "base64".to_owned()]
                .map(Expression::String);
            Expression::Call {
                name: "TO_BYTES".to_owned(),
                arguments: arguments.into(),
                at: Default::default(),
            }
        }
        time => Expression::Cast(Box::new(Expression::String(display(&time))), kind),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_reads_what_it_writes_in_both_formats() {
        let decimals = ["0", "0.00", "-0.00001", "10000", "12345.678", "-99990000.1000"]
            .map(|text| Value::decimal(text.parse().unwrap()));
        let others = [
            (Value::Boolean(true), SqlType::Boolean),
            (Value::Integer(-7), SqlType::Integer),
            (Value::Bigint(1 << 40), SqlType::Bigint),
            (Value::Double(-1.5e300), SqlType::Double),
            (Value::text("it's"), SqlType::String),
            (Value::Bytes(vec![0, 255].into()), SqlType::Bytes),
            (Value::Date(-1), SqlType::Date),
            (Value::Time(60_000), SqlType::Time),
            (Value::Timestamp(-1), SqlType::Timestamp),
        ];
        for (value, kind) in decimals.map(|value| (value, SqlType::decimal(12, 5))).into_iter().chain(others)
        {
            for is_binary in [false, true] {
                let mut bytes = Vec::new();
                encode(&mut bytes, &value, &kind, is_binary);
                let literal = decode(type_of(&kind).oid, Some(&bytes), is_binary).unwrap();
                assert_eq!(
                    display(&crate::expression::compile(&literal, &[]).unwrap().evaluate(&[])),
                    display(&value)
                );
            }
        }
    }

    #[test]
    fn a_numeric_has_postgresqls_layout() {
        let mut bytes = Vec::new();
        encode(&mut bytes, &Value::decimal("-12345.6".parse().unwrap()), &SqlType::decimal(6, 1), true);
        assert_eq!(bytes, [3_u16, 1, 0x4000, 1, 1, 2345, 6000].map(u16::to_be_bytes).concat());
    }
}
