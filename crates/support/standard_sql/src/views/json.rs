//! The JSON of a view's topic, and of the literals in its plan.
//!
//! Invariant: every value is read back exactly. Times and intervals are ISO 8601 text, or a number beyond the calendar's range.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use formats::codec::json::{members, read_value, write_text, write_value};
use formats::data::decimal::Decimal;
use formats::data::types::SqlType;
use formats::data::value::Value;
use serde_json::value::RawValue;

use super::types::{Type, TypedColumn, interval_parts};
use crate::times::DAY_MICROS;
use crate::types::source_type;

fn write_list<T>(
    out: &mut String,
    brackets: [char; 2],
    items: impl Iterator<Item = T>,
    write: impl Fn(&mut String, T),
) {
    out.push(brackets[0]);
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(',');
        }
        write(out, item);
    }
    out.push(brackets[1]);
}

fn write_member(out: &mut String, name: &str, kind: &Type, value: &Value) {
    write_text(out, name);
    out.push(':');
    write(out, kind, value);
}

/// Returns an object with these columns.
pub fn object<'a>(cells: impl Iterator<Item = (&'a TypedColumn, &'a Value)>) -> String {
    let mut out = String::with_capacity(24 * cells.size_hint().0 + 8);
    write_list(&mut out, ['{', '}'], cells, |out, (column, value)| {
        write_member(out, &column.name, &column.kind, value)
    });
    out
}

/// Returns the values of some columns, or `None` unless the text is an object whose members fit them. A missing member is null.
pub fn read_object(text: &[u8], columns: &[TypedColumn]) -> Option<Vec<Value>> {
    let members = members(std::str::from_utf8(text).ok()?).ok()?;
    // The columns are usually in the order of the members, so each search starts after the last.
    let mut rest = members.iter().cycle();
    let value = |column: &TypedColumn| {
        let member = rest.by_ref().take(members.len()).find(|(name, _)| *name == column.name);
        member.map_or(Some(Value::Null), |(_, raw)| read(raw.get(), &column.kind))
    };
    columns.iter().map(value).collect()
}

/// Writes a date, time or timestamp in ISO 8601. Returns `None` for a value beyond the calendar's range.
fn time_text(kind: &Type, number: i64) -> Option<String> {
    let time = |micros| Some(DateTime::from_timestamp_micros(micros)?.naive_utc());
    match kind {
        Type::Date => Some(time(number.checked_mul(DAY_MICROS)?)?.date().to_string()),
        Type::Time(_) if (0..DAY_MICROS).contains(&number) => Some(time(number)?.time().to_string()),
        Type::Timestamp(_, zone) => {
            let time = time(number)?;
            Some(format!("{}T{}{}", time.date(), time.time(), if zone.is_some() { "Z" } else { "" }))
        }
        _ => None,
    }
}

/// Appends a value as JSON.
pub(crate) fn write(out: &mut String, kind: &Type, value: &Value) {
    match (kind, value) {
        (Type::Date | Type::Time(_) | Type::Timestamp(..), _) if let Some(number) = value.as_i64() => {
            match time_text(kind, number) {
                Some(text) => write_text(out, &text),
                None => *out += &number.to_string(),
            }
        }
        (Type::Interval | Type::Duration(_), _)
            if let Some([months, days, micros]) = interval_parts(value) =>
        {
            write_text(out, &format!("P{months}M{days}DT{}S", Decimal::new(micros, 6)))
        }
        (_, Value::Double(number)) if number.is_finite() => *out += &format!("{number:?}"),
        (_, Value::Double(number)) => write_text(out, &number.to_string().replace("inf", "Infinity")),
        (Type::Array(kind), Value::Array(items)) => {
            write_list(out, ['[', ']'], items.iter(), |out, item| write(out, kind, item))
        }
        // A JSON document is written as a string, so that its null differs from SQL's.
        (_, Value::Struct(parts)) if kind.is_document() => write(out, &Type::Text, &parts[0]),
        (Type::Struct(fields), Value::Struct(parts)) => {
            write_list(out, ['{', '}'], fields.iter().zip(parts.iter()), |out, ((name, kind), part)| {
                write_member(out, name, kind, part)
            })
        }
        (Type::Map(keys, items), Value::Map(entries)) => {
            write_list(out, ['{', '}'], entries.iter(), |out, (key, item)| {
                let mut name = String::new();
                match key {
                    Value::String(text) => name += text,
                    _ => write(&mut name, keys, key),
                }
                write_member(out, &name, items, item)
            })
        }
        (_, Value::Null) => *out += "null",
        (_, Value::String(text)) => write_text(out, text),

        // With `false`, `write_value` would write times as numbers. The times of a view are already handled above.
        (_, Value::Integer(_) | Value::Bigint(_)) => write_value(out, value, &SqlType::Bigint, false),
        _ => write_value(out, value, &source_type(&kind.arrow()), false),
    }
}

fn read_interval(text: &str) -> Option<Value> {
    let (months, rest) = text.strip_prefix('P')?.split_once('M')?;
    let (days, seconds) = rest.strip_suffix('S')?.split_once("DT")?;
    let micros = seconds.parse::<Decimal>().ok()?.fitted(19, 6)?.unscaled.try_into().ok()?;
    Some(crate::values::interval(months.parse().ok()?, days.parse().ok()?, micros))
}

/// Reads a value from JSON text. Returns `None` if the text does not have the type `kind`.
pub fn read(raw: &str, kind: &Type) -> Option<Value> {
    let text = raw.trim_matches('"');
    let epoch = DateTime::UNIX_EPOCH.naive_utc();

    Some(match kind {
        _ if raw == "null" => Value::Null,
        Type::Date if let Ok(days) = raw.parse() => Value::Date(days),
        Type::Date => Value::Date((text.parse::<NaiveDate>().ok()? - epoch.date()).num_days() as i32),
        Type::Time(_) | Type::Timestamp(..) if let Ok(micros) = raw.parse() => Value::Bigint(micros),
        Type::Time(_) => Value::Bigint((text.parse::<NaiveTime>().ok()? - epoch.time()).num_microseconds()?),
        Type::Timestamp(..) => Value::Bigint(
            text.trim_end_matches('Z').parse::<NaiveDateTime>().ok()?.and_utc().timestamp_micros(),
        ),
        Type::Interval | Type::Duration(_) => read_interval(text)?,
        Type::Float32 | Type::Float64 => Value::Double(text.parse().ok()?),
        Type::Array(kind) => {
            let items: Vec<&RawValue> = serde_json::from_str(raw).ok()?;
            Value::Array(items.iter().map(|item| read(item.get(), kind)).collect::<Option<_>>()?)
        }
        _ if kind.is_document() => Value::Struct([read(raw, &Type::Text)?].into()),
        Type::Struct(fields) => {
            let parts = members(raw).ok().filter(|parts| parts.len() == fields.len())?;
            Value::Struct(
                parts
                    .iter()
                    .zip(fields)
                    .map(|((_, part), (_, kind))| read(part.get(), kind))
                    .collect::<Option<_>>()?,
            )
        }
        Type::Map(keys, items) => {
            let is_text = source_type(&keys.arrow()) == SqlType::String;
            let key = |name: &str| if is_text { Some(Value::text(name)) } else { read(name, keys) };
            Value::Map(
                members(raw)
                    .ok()?
                    .iter()
                    .map(|(name, item)| key(name).zip(read(item.get(), items)))
                    .collect::<Option<_>>()?,
            )
        }
        _ => read_value(raw, &source_type(&kind.arrow())).ok()?,
    })
}
