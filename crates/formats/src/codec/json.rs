//! Typed values as JSON text.
//!
//! Exact numbers are parsed from their digits, never through floating point.

use std::borrow::Cow;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::codec::CodecError;
use crate::data::cast::{self, fitted, show_double};
use crate::data::decimal::{Decimal, Rounding};
use crate::data::loss::{self, Loss};
use crate::data::types::{Field, SqlType, is_spelling_of};
use crate::data::value::Value;

/// How plain JSON shows an instant. Both forms are in UTC.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Instants {
    /// As in SQL.
    WithoutZone,
    /// With a final `Z`.
    WithZone,
}

/// The members of an object, each with its raw JSON text.
struct Object<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

/// A JSON string, which is borrowed unless it has escapes.
#[derive(serde::Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Object<'de>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object<'de>, A::Error> {
        let mut fields = Vec::with_capacity(12);
        while let Some((Text(name), value)) = map.next_entry::<Text<'de>, &'de RawValue>()? {
            fields.push((name, value));
        }
        Ok(Object(fields))
    }
}

fn object(text: &str) -> Result<Object<'_>, CodecError> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let object = deserializer.deserialize_map(Fields).map_err(|error| error.to_string())?;
    deserializer.end().map_err(|error| error.to_string())?;
    Ok(object)
}

/// Returns the members of a JSON object, each with the text of its value.
pub fn members(text: &str) -> Result<Vec<(Cow<'_, str>, &RawValue)>, CodecError> {
    object(text).map(|Object(members)| members)
}

/// Parses a JSON object as the values of these columns. A member matches a column exactly, or else case-insensitively
/// unless another column has the member's exact name.
pub fn read_fields(text: &str, columns: &[Field]) -> Result<Vec<Value>, CodecError> {
    let Object(fields) = object(text)?;
    let mut values = vec![Value::Null; columns.len()];
    let has_exact_column = |name: &str| columns.iter().any(|column| column.name == name);

    for (index, column) in columns.iter().enumerate() {
        let exact = fields.iter().rfind(|(name, _)| *name == column.name);
        let found = exact.or_else(|| {
            fields.iter().rfind(|(name, _)| is_spelling_of(name, &column.name) && !has_exact_column(name))
        });
        if let Some((_, raw)) = found {
            let wrong = |error| CodecError::new(format!("the field {}: {error}", column.name));
            values[index] = read_value(raw.get(), &column.kind).map_err(wrong)?;
        }
    }
    Ok(values)
}

/// Whether JSON writes any character of this text as an escape.
fn has_escapes(text: &str) -> bool {
    text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\')
}

/// Returns a JSON string's content, or any other value's text.
fn plain(raw: &str) -> Result<Cow<'_, str>, CodecError> {
    let Some(rest) = raw.strip_prefix('"') else { return Ok(raw.into()) };
    if let Some(text) = rest.strip_suffix('"').filter(|text| !has_escapes(text)) {
        return Ok(text.into());
    }
    serde_json::from_str(raw).map(|Text(text)| text).map_err(CodecError::from_cause)
}

/// Parses JSON text as a value of this type. A scalar is accepted with or without quotes. A conversion that loses
/// information succeeds, and is noted as a `Loss`.
pub fn read_value(raw: &str, kind: &SqlType) -> Result<Value, CodecError> {
    let raw = raw.trim();
    if raw == "null" {
        return Ok(Value::Null);
    }
    let wrong = || CodecError::new(format!("{raw} is no {}", kind.base()));
    match kind {
        SqlType::String => {
            if raw.starts_with('"') {
                return plain(raw).map(Value::text);
            }
            // A non-string value becomes its compact JSON text.
            serde_json::from_str::<&RawValue>(raw).map_err(|error| error.to_string())?;
            Loss::NumberAsText.note_if(matches!(raw.as_bytes(), [b'-' | b'0'..=b'9', ..]));
            Ok(Value::text(compact(raw)))
        }
        SqlType::Boolean => match plain(raw)?.to_lowercase().as_str() {
            "true" => Ok(Value::Boolean(true)),
            "false" => Ok(Value::Boolean(false)),
            _ => Err(wrong()),
        },
        SqlType::Integer => parse_integer(&plain(raw)?)
            .and_then(|number| number.try_into().ok())
            .map(Value::Integer)
            .ok_or_else(wrong),
        SqlType::Bigint => parse_integer(&plain(raw)?).map(Value::Bigint).ok_or_else(wrong),

        // A date is a number of days or text. A time or timestamp is a number of milliseconds or text.
        SqlType::Date => match parse_integer(&plain(raw)?) {
            Some(days) => days.try_into().map(Value::Date).map_err(|_| wrong()),
            None => Ok(cast::parse(&plain(raw)?, kind)?),
        },
        SqlType::Time => match parse_integer(&plain(raw)?) {
            Some(millis @ 0..86_400_000) => Ok(Value::Time(millis as i32)),
            Some(_) => Err(wrong()),
            None => Ok(cast::parse(&plain(raw)?, kind)?),
        },
        SqlType::Timestamp => match parse_integer(&plain(raw)?) {
            Some(millis) => Ok(Value::Timestamp(millis)),
            None => Ok(cast::parse(&plain(raw)?, kind)?),
        },

        // `check_double` notes a loss if the text has more digits than the double keeps.
        SqlType::Double => cast::double(plain(raw)?.trim())
            .inspect(|number| loss::check_double(raw.trim_matches('"'), *number))
            .map(Value::Double)
            .ok_or_else(wrong),
        SqlType::Decimal { precision, scale } => {
            let number: Decimal = plain(raw)?.trim().parse()?;
            Loss::Digits.note_if(number.scale > *scale && number.rescaled(*scale, Rounding::Down) != number);
            Ok(fitted(&number, *precision, *scale)?)
        }
        SqlType::Bytes => BASE64
            .decode(&*plain(raw)?)
            .map(|bytes| Value::Bytes(bytes.into()))
            .map_err(CodecError::from_cause),
        SqlType::Array(item) => {
            let items: Vec<&RawValue> = serde_json::from_str(raw).map_err(|_| wrong())?;
            items
                .into_iter()
                .map(|element| read_value(element.get(), item))
                .collect::<Result<Vec<_>, _>>()
                .map(|all| Value::Array(all.into()))
        }
        SqlType::Map(key, value) => {
            let Object(mut fields) = object(raw).map_err(|_| wrong())?;
            // If several members have the same name, the last one counts, as for columns.
            let mut names = std::collections::BTreeSet::new();
            fields.reverse();
            fields.retain(|(name, _)| names.insert(name.clone()));
            fields.reverse();

            let entry = |(name, member): (Cow<'_, str>, &RawValue)| {
                let key = if **key == SqlType::String { Value::text(name) } else { cast::parse(&name, key)? };
                Ok((key, read_value(member.get(), value)?))
            };
            fields
                .into_iter()
                .map(entry)
                .collect::<Result<Vec<_>, CodecError>>()
                .map(|all| Value::Map(all.into()))
        }
        SqlType::Struct(fields) => read_fields(raw, fields).map(|values| Value::Struct(values.into())),
        SqlType::Named(_) => Err(wrong()),
    }
}

/// Parses an integer, which may be written with an exponent or a fraction of zeros.
fn parse_integer(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let number: Decimal = text.trim().parse().ok()?;
        let integer = number.rescaled(0, Rounding::Floor);
        i64::try_from(&integer.unscaled).ok().filter(|_| integer == number)
    })
}

/// Returns the text of a string, number or boolean. An object or array is never taken for text.
pub(super) fn scalar_text(raw: &str) -> Result<Cow<'_, str>, CodecError> {
    if raw.starts_with(['{', '[']) {
        Err(CodecError::new(format!("{raw:.60} is not a single value")))
    } else {
        plain(raw)
    }
}

/// Returns the text of an array's items.
pub(super) fn items(raw: &str) -> Result<impl Iterator<Item = &str>, CodecError> {
    let items: Vec<&RawValue> =
        serde_json::from_str(raw).map_err(|_| format!("{raw:.60} is not an array"))?;
    Ok(items.into_iter().map(RawValue::get))
}

/// Returns the text of the member for each of `names`, and refuses other members. Letter case and underscores matter only
/// where they tell names apart.
pub(super) fn members_named<'a>(raw: &'a str, names: &[&str]) -> Result<Vec<Option<&'a str>>, CodecError> {
    let (mut found, fold) =
        (vec![None; names.len()], |name: &str| name.replace('_', "").to_ascii_lowercase());
    for (position, (name, value)) in
        members(raw).map_err(|_| format!("{raw:.60} is not an object"))?.into_iter().enumerate()
    {
        let exact =
            [position].into_iter().chain(0..names.len()).find(|index| names.get(*index) == Some(&&*name));
        let index = exact.or_else(|| {
            let mut similar = (0..names.len()).filter(|index| fold(names[*index]) == fold(&name));
            similar.next().filter(|_| similar.next().is_none())
        });
        if found[index.ok_or_else(|| format!("the schema has no field {name}"))?]
            .replace(value.get())
            .is_some()
        {
            return Err(CodecError::new(format!("the field {name} is given twice")));
        }
    }
    Ok(found)
}

/// Parses a float or double. A fraction is rounded to the nearest value, but a whole number must fit exactly.
pub(super) fn floating(text: &str, is_float: bool) -> Option<f64> {
    let number = cast::double(text.trim())?;
    let stored = if is_float { super::adapt::to_float(number).ok()?.into() } else { number };
    text.parse::<i128>().ok().is_none_or(|integer| stored as i128 == integer).then_some(stored)
}

/// Like [`read_value`] for a scalar, but refuses what it would round.
pub(super) fn read_exactly(raw: &str, kind: &SqlType) -> Result<Value, CodecError> {
    scalar_text(raw)?;
    let raw =
        raw.strip_suffix(".0").filter(|_| matches!(kind, SqlType::Integer | SqlType::Bigint)).unwrap_or(raw);
    crate::schema_serde::check_lossless(raw, kind)?;
    read_value(raw, kind)
}

/// Appends a text to `out` as a JSON string.
pub fn write_text(out: &mut String, text: &str) {
    if has_escapes(text) {
        return out.push_str(&serde_json::to_string(text).expect("text is JSON"));
    }
    out.push('"');
    out.push_str(text);
    out.push('"');
}

/// Appends the values of these fields to `out` as a JSON object. See [`write_value`] for `readable`.
pub fn write_fields(out: &mut String, fields: &[Field], values: &[Value], readable: bool) {
    out.push('{');
    for (index, (field, value)) in fields.iter().zip(values).enumerate() {
        if index > 0 {
            out.push(',');
        }
        write_text(out, &field.name);
        out.push(':');
        write_value(out, value, &field.kind, readable);
    }
    out.push('}');
}

/// Appends a value to `out` as JSON. With `readable`, dates and times are written as text instead of numbers. An
/// array, map or struct whose `kind` is another type is written as null.
pub fn write_value(out: &mut String, value: &Value, kind: &SqlType, readable: bool) {
    let written = match value {
        Value::Null => out.write_str("null"),
        Value::Boolean(truth) => write!(out, "{truth}"),
        Value::Integer(number) => out.write_str(itoa::Buffer::new().format(*number)),
        Value::Bigint(number) => out.write_str(itoa::Buffer::new().format(*number)),
        Value::Double(number) if !number.is_finite() => write!(out, "\"{}\"", show_double(*number)),
        Value::Double(number) => out.write_str(&show_double(*number)),
        Value::Decimal(number) => write!(out, "{number}"),
        Value::Date(_) | Value::Time(_) | Value::Timestamp(_) if readable => {
            write!(out, "\"{}\"", cast::display(value))
        }
        Value::Date(number) | Value::Time(number) => write!(out, "{number}"),
        Value::Timestamp(number) => write!(out, "{number}"),
        Value::String(text) => {
            write_text(out, text);
            Ok(())
        }
        Value::Bytes(bytes) => write!(out, "\"{}\"", BASE64.encode(bytes)),
        Value::Array(items) => {
            let SqlType::Array(item) = kind else { return out.push_str("null") };
            out.push('[');
            for (index, element) in items.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write_value(out, element, item, readable);
            }
            out.write_str("]")
        }
        Value::Map(entries) => {
            let SqlType::Map(_, inner) = kind else { return out.push_str("null") };
            out.push('{');
            for (index, (key, entry_value)) in entries.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                write_text(out, &cast::display(key));
                out.push(':');
                write_value(out, entry_value, inner, readable);
            }
            out.write_str("}")
        }
        Value::Struct(values) => {
            let SqlType::Struct(fields) = kind else { return out.push_str("null") };
            write_fields(out, fields, values, readable);
            Ok(())
        }
    };
    written.expect("a string takes everything");
}

/// Formats a value as JSON.
pub fn to_json(value: &Value, kind: &SqlType) -> serde_json::Value {
    let mut text = String::new();
    write_value(&mut text, value, kind, false);
    serde_json::from_str(&text).expect("what was written is JSON")
}

/// Removes the white space between the tokens of valid JSON. Numbers keep their digits.
pub fn compact(json: &str) -> String {
    let (mut in_string, mut is_escaped) = (false, false);
    let mut compacted = String::new();
    for letter in json.chars() {
        in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        if in_string || !letter.is_ascii_whitespace() {
            compacted.push(letter);
        }
    }
    compacted
}
