//! The types that only standard SQL has: microseconds, time zones, intervals, small numbers and arrays. The others are in
//! [`super::values`].

use std::io::Write as _;

use bytes::Buf;

use super::values::{self, EPOCH_MILLIS, FLOAT4, FLOAT8, INT2, INT4, TIME, TIMESTAMP, TIMESTAMPTZ};
use crate::data::cast::display;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::standard::TimeZone;

const OID: u32 = 26;
const INTERVAL: u32 = 1186;
const EPOCH_MICROS: i64 = EPOCH_MILLIS * 1000;
const DAY_MICROS: i64 = 86_400_000_000;

/// Each array type, with the type of its elements.
#[rustfmt::skip]
const ARRAYS: [(u32, u32); 19] = [
    (1000, 16), (1001, 17), (1003, 19), (1005, INT2), (1007, INT4), (1009, values::TEXT), (1014, 1042), (1015, 1043),
    (1016, 20), (1021, FLOAT4), (1022, FLOAT8), (1028, OID), (1115, TIMESTAMP), (1182, 1082), (1183, TIME),
    (1185, TIMESTAMPTZ), (1187, INTERVAL), (1231, 1700), (2951, 2950),
];

fn element_type(oid: u32) -> Option<u32> {
    ARRAYS.iter().find(|(array, _)| *array == oid).map(|(_, element)| *element)
}

/// Returns the size in bytes of a fixed-size type that ksqlDB's dialect lacks.
pub(super) fn size(oid: u32) -> Option<i16> {
    [(INT2, 2), (FLOAT4, 4), (INTERVAL, 16)]
        .into_iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, size)| size)
}

/// Formats microseconds as `HH:MM:SS`, with a fraction only if there is one.
fn clock(micros: u64) -> String {
    let seconds = micros / 1_000_000;
    let text = format!(
        "{:02}:{:02}:{:02}.{:06}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        micros % 1_000_000
    );
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn timestamp(micros: i64, separator: char) -> String {
    let day = display(&Value::Date(micros.div_euclid(DAY_MICROS) as i32));
    format!("{}{separator}{}", day.trim_start_matches('+'), clock(micros.rem_euclid(DAY_MICROS) as u64))
}

/// Returns the months, days and microseconds of an interval.
fn interval_parts(parts: &[Value]) -> [i64; 3] {
    [0, 1, 2].map(|index| parts[index].as_i64().expect("an interval has three integers"))
}

fn interval([months, days, micros]: [i64; 3]) -> String {
    let counts = [(months / 12, "year"), (months % 12, "mon"), (days, "day")]
        .into_iter()
        .filter(|(count, _)| *count != 0);
    let mut parts: Vec<_> =
        counts.map(|(count, unit)| format!("{count} {unit}{}", if count == 1 { "" } else { "s" })).collect();
    if micros != 0 || parts.is_empty() {
        parts.push(format!("{}{}", if micros < 0 { "-" } else { "" }, clock(micros.unsigned_abs())));
    }
    parts.join(" ")
}

/// Replaces times, timestamps and intervals by their text, also within arrays, for a JSON response.
pub(crate) fn make_readable(value: &mut Value, oid: u32) {
    *value = match (&mut *value, oid) {
        (Value::Bigint(micros), TIME) => Value::text(clock(micros.unsigned_abs())),
        (Value::Bigint(micros), TIMESTAMP | TIMESTAMPTZ) => Value::text(timestamp(*micros, 'T')),
        (Value::Struct(parts), INTERVAL) => Value::text(interval(interval_parts(parts))),
        (Value::Array(items), _) if let Some(element) = element_type(oid) => {
            return std::sync::Arc::make_mut(items).iter_mut().for_each(|item| make_readable(item, element));
        }
        _ => return,
    };
}

fn array_text(items: impl Iterator<Item = Option<String>>) -> String {
    let quoted = |item: String| {
        let is_special = |letter: char| letter.is_whitespace() || "{},\"\\".contains(letter);
        match item.is_empty() || item.eq_ignore_ascii_case("null") || item.contains(is_special) {
            true => format!("\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\"")),
            false => item,
        }
    };
    format!(
        "{{{}}}",
        items.map(|item| item.map_or_else(|| "NULL".to_owned(), quoted)).collect::<Vec<_>>().join(",")
    )
}

fn text(value: &Value, kind: &SqlType, oid: u32, zone: &TimeZone) -> String {
    let mut out = Vec::new();
    encode(&mut out, value, kind, oid, false, zone);
    String::from_utf8(out).expect("the text format is UTF-8")
}

/// Appends a 4-byte length, followed by the bytes that `write` appends. A null has the length -1 and no bytes.
pub(super) fn with_length(out: &mut Vec<u8>, value: &Value, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend((-1_i32).to_be_bytes());
    if !value.is_null() {
        let start = out.len();
        write(out);
        let length = (out.len() - start) as i32;
        out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }
}

/// Appends a value that is not null, in PostgreSQL's text or binary format. `oid` is the value's PostgreSQL type, and
/// `zone` is the session's time zone.
pub(super) fn encode(
    out: &mut Vec<u8>,
    value: &Value,
    kind: &SqlType,
    oid: u32,
    is_binary: bool,
    zone: &TimeZone,
) {
    match (value, oid, is_binary) {
        (Value::Integer(number), INT2, true) => out.extend((*number as i16).to_be_bytes()),
        (Value::Double(number), FLOAT4, true) => out.extend((*number as f32).to_be_bytes()),

        // Numbers in this range are written without an exponent.
        (Value::Double(number), _, false) if *number == 0.0 || (1e-4..1e15).contains(&number.abs()) => {
            let written =
                if oid == FLOAT4 { write!(out, "{}", *number as f32) } else { write!(out, "{number}") };
            written.expect("a vector takes everything")
        }
        (Value::Bigint(micros), TIME, true) => out.extend(micros.to_be_bytes()),
        (Value::Bigint(micros), TIME, false) => out.extend(clock(micros.unsigned_abs()).bytes()),
        (Value::Bigint(micros), TIMESTAMP | TIMESTAMPTZ, true) => {
            out.extend(micros.saturating_sub(EPOCH_MICROS).to_be_bytes())
        }
        (Value::Bigint(micros), TIMESTAMP, false) => out.extend(timestamp(*micros, ' ').bytes()),
        (Value::Bigint(micros), TIMESTAMPTZ, false) => {
            out.extend((timestamp(zone.local(*micros), ' ') + &zone.offset_text(*micros)).bytes())
        }
        (Value::Struct(parts), INTERVAL, false) => out.extend(interval(interval_parts(parts)).bytes()),
        (Value::Struct(parts), INTERVAL, true) => {
            let [months, days, micros] = interval_parts(parts);
            out.extend(micros.to_be_bytes());
            out.extend([days, months].into_iter().flat_map(|count| (count as i32).to_be_bytes()));
        }
        (Value::Array(items), ..)
            if let (Some(element), SqlType::Array(kind)) = (element_type(oid), kind) =>
        {
            if !is_binary {
                return out.extend(
                    array_text(
                        items.iter().map(|item| (!item.is_null()).then(|| text(item, kind, element, zone))),
                    )
                    .bytes(),
                );
            }

            // The header has the number of dimensions, whether there are nulls, and the element type. The length and
            // the lower bound follow only if the array has a dimension.
            let dimensions = u32::from(!items.is_empty());
            let header =
                [dimensions, items.iter().any(Value::is_null).into(), element, items.len() as u32, 1];
            out.extend(header[..3 + 2 * dimensions as usize].iter().flat_map(|word| word.to_be_bytes()));
            for item in items.iter() {
                with_length(out, item, |out| encode(out, item, kind, element, true, zone));
            }
        }
        _ => values::encode(out, value, kind, is_binary),
    }
}

/// Converts a parameter to the text format. Returns `None` if it is not a value of its type.
pub(super) fn parameter_text(oid: u32, mut bytes: &[u8], is_binary: bool) -> Option<String> {
    let converted = match oid {
        _ if !is_binary => return String::from_utf8(bytes.to_vec()).ok(),
        OID => bytes.try_get_u32().ok()?.to_string(),
        TIME => clock(bytes.try_get_u64().ok()?),
        TIMESTAMPTZ => return Some(parameter_text(TIMESTAMP, bytes, true)? + "+00"),
        TIMESTAMP => timestamp(bytes.try_get_i64().ok()?.checked_add(EPOCH_MICROS)?, ' '),
        INTERVAL => {
            let (micros, days, months) =
                (bytes.try_get_i64().ok()?, bytes.try_get_i32().ok()?, bytes.try_get_i32().ok()?);
            format!("{months} months {days} days {micros} microseconds")
        }
        _ if let Some(element) = element_type(oid) => {
            // The header has the number of dimensions, a flag for nulls and the element type, and then
            // the length and the lower bound of each dimension.
            let mut word = || bytes.try_get_i32().ok();
            let count = match [word()?, word()?, word()?] {
                [0, ..] => 0,
                [1, _, item_type] if item_type as u32 == element => [word()?, word()?][0],
                _ => return None,
            };

            // A negative length stands for a null.
            let item = |_| match usize::try_from(bytes.try_get_i32().ok()?) {
                Ok(length) => parameter_text(element, bytes.split_off(..length)?, true).map(Some),
                Err(_) => Some(None),
            };
            array_text((0..count).map(item).collect::<Option<Vec<_>>>()?.into_iter())
        }
        _ => {
            return Some(text(
                &values::decode_binary(oid, bytes)?,
                &values::kind_of(oid)?,
                oid,
                &TimeZone::default(),
            ));
        }
    };
    bytes.is_empty().then_some(converted)
}
