//! `logical.format=text`: decimals, dates and times in a form that needs no schema to be understood.
//!
//! Invariant: with the schema, [`parse`] returns the value that [`write_readable`] was given. Only a decimal of variable scale loses its
//! trailing zeros.

use formats::data::calendar::{Date, clock};

use crate::data::{Decimal, Logical, Schema, SchemaRef, Struct, Value};

const DATE: &str = "io.debezium.time.Date";
const TIME: &str = "io.debezium.time.Time";
const MICRO_TIME: &str = "io.debezium.time.MicroTime";
const TIMESTAMP: &str = "io.debezium.time.Timestamp";
const MICRO_TIMESTAMP: &str = "io.debezium.time.MicroTimestamp";
const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
const DAY_MS: i64 = 86_400_000;

fn name_of(schema: Option<&Schema>) -> &str {
    schema.and_then(|schema| schema.name.as_deref()).unwrap_or_default()
}

/// Writes a value of a logical type of Connect or Debezium. Returns false for other values.
pub(super) fn write_readable(json: &mut Vec<u8>, schema: Option<&Schema>, value: &Value) -> bool {
    match (name_of(schema), value) {
        (_, Value::Decimal(number)) => write_decimal(json, number),
        (VARIABLE_SCALE_DECIMAL, _) => match (value.field("value"), value.field("scale")) {
            (Some(Value::Bytes(digits)), Some(Value::Int32(scale))) => {
                write_decimal(json, &Decimal::from_bytes(digits, *scale))
            }
            _ => return false,
        },

        // A date with a year of four digits is written directly, without building a string first.
        (DATE, Value::Int32(days)) | (_, Value::Date(days))
            if let Some(date) =
                Date::from_days((*days).into()).filter(|date| (0..=9999).contains(&date.year())) =>
        {
            json.push(b'"');
            for (part, digits, end) in
                [(date.year(), 4, b'-'), (date.month(), 2, b'-'), (date.day(), 2, b'"')]
            {
                write_digits(json, part.unsigned_abs(), digits);
                json.push(end);
            }
        }

        // Other dates and times are written as ISO 8601 text. A value that has no such form is left to the caller.
        _ => {
            let Some(text) = iso_8601(schema, value) else { return false };
            json.push(b'"');
            json.extend_from_slice(text.as_bytes());
            json.push(b'"');
        }
    }
    true
}

/// Writes a decimal without trailing zeros. A decimal that fits 64 bits needs no allocation.
fn write_decimal(json: &mut Vec<u8>, number: &Decimal) {
    let (Ok(unscaled), mut scale @ 0..=18) = (i64::try_from(&number.unscaled), number.scale) else {
        return json.extend_from_slice(number.normalized().to_plain_string().as_bytes());
    };

    let mut magnitude = unscaled.unsigned_abs();
    while scale > 0 && magnitude % 10 == 0 {
        magnitude /= 10;
        scale -= 1;
    }

    if unscaled < 0 {
        json.push(b'-');
    }
    let unit = 10_u64.pow(scale.unsigned_abs());
    write_digits(json, magnitude / unit, 1);
    if scale > 0 {
        json.push(b'.');
        write_digits(json, magnitude % unit, scale as usize);
    }
}

/// Writes a number, padded with leading zeros to at least `count` digits.
fn write_digits(json: &mut Vec<u8>, number: u64, count: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number).as_bytes();
    json.resize(json.len() + count.saturating_sub(digits.len()), b'0');
    json.extend_from_slice(digits);
}

/// Formats a date, time or timestamp of Connect or Debezium. Returns `None` for other values.
pub fn iso_8601(schema: Option<&Schema>, value: &Value) -> Option<String> {
    match (name_of(schema), value) {
        (_, Value::Date(_) | Value::Time(0..86_400_000) | Value::Timestamp(_)) => Some(value.to_string()),
        (DATE, Value::Int32(days)) => Some(Value::Date(*days).to_string()),
        (TIME, Value::Int32(ms @ 0..86_400_000)) => Some(Value::Time(*ms).to_string()),
        (MICRO_TIME, Value::Int64(time @ 0..86_400_000_000)) => Some(clock(*time, 6).to_string()),
        (TIMESTAMP, Value::Int64(ms)) => Some(Value::Timestamp(*ms).to_string()),
        (MICRO_TIMESTAMP, Value::Int64(time)) => {
            Some(format!("{}T{}Z", Date::from_millis(time.div_euclid(1000))?, clock(*time, 6)))
        }
        _ => None,
    }
}

/// The inverse of [`write_readable`]. Returns `None` for JSON that is read as in the physical format.
pub(super) fn parse(schema: &SchemaRef, json: &Value) -> Option<Value> {
    let name = schema.name.as_deref()?;
    if name == VARIABLE_SCALE_DECIMAL && !schema.fields().is_empty() {
        let number = json.to_string().parse::<Decimal>().ok()?.normalized();
        let scaled = Struct::new(schema.clone()).with("scale", number.scale).ok()?;
        return Some(scaled.with("value", number.to_bytes()).ok()?.into());
    }

    let text = json.as_str()?;
    let days = || i32::try_from(parse_millis(text)? / DAY_MS).ok();
    let time_ms = || i32::try_from(parse_time_micros(text)? / 1000).ok();
    match (schema.logical(), name) {
        (Some(Logical::Date), _) => days().map(Value::Date),
        (Some(Logical::Time), _) => time_ms().map(Value::Time),
        (Some(Logical::Timestamp), _) => parse_millis(text).map(Value::Timestamp),
        (_, DATE) => days().map(Value::Int32),
        (_, TIME) => time_ms().map(Value::Int32),
        (_, MICRO_TIME) => parse_time_micros(text).map(Value::Int64),
        (_, TIMESTAMP) => parse_millis(text).map(Value::Int64),
        (_, MICRO_TIMESTAMP) => parse_micros(text).map(Value::Int64),
        _ => None,
    }
}

/// Parses a date or timestamp to milliseconds. A value beyond the calendar's range was written as a number of
/// milliseconds.
fn parse_millis(text: &str) -> Option<i64> {
    parse_micros(text).map(|micros| micros.div_euclid(1000)).or_else(|| text.parse().ok())
}

/// Parses a date or a timestamp in UTC, which a view writes without `Z`. Its year may have a sign and more than four digits.
fn parse_micros(text: &str) -> Option<i64> {
    let (date, time) = match text.split_once('T') {
        // The parser of times would ignore an offset.
        Some((_, time)) if time.contains(['+', '-']) => return None,
        Some((date, time)) => (date, parse_time_micros(time.strip_suffix('Z').unwrap_or(time))?),
        None => (text, 0),
    };

    let mut numbers = date.rsplitn(3, '-').map(|number| number.parse().ok());
    let day = numbers.next()??;
    let month = numbers.next()??;
    let year = numbers.next()??;
    Date::new(year, month, day)?.days().checked_mul(DAY_MS * 1000)?.checked_add(time)
}

fn parse_time_micros(text: &str) -> Option<i64> {
    let time: jiff::civil::Time = text.parse().ok()?;
    time.duration_since(jiff::civil::Time::midnight()).as_micros().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(value: Value) -> String {
        let mut json = Vec::new();
        assert!(write_readable(&mut json, None, &value));
        String::from_utf8(json).unwrap()
    }

    #[test]
    fn short_decimals_and_dates_are_written_like_all_others() {
        for unscaled in [0, 1, -5, 50, -1000, 1234567, i64::MAX, i64::MIN] {
            for scale in -1..21 {
                let number = Decimal::new(unscaled, scale);
                assert_eq!(written(number.clone().into()), number.normalized().to_plain_string());
            }
        }
        for days in [0, -1, 19_782, -719_528, -719_529, 2_932_896, 2_932_897, i32::MAX] {
            assert_eq!(written(Value::Date(days)), format!("\"{}\"", Value::Date(days)));
        }
    }
}
