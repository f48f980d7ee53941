//! Values as documents, and schemas as mappings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use connect::data::{Kind, Logical};
use connect::{Error, Result, Schema, Value};
use formats::codec::json::{compact, members};
use serde_json::{Value as Json, json};

use crate::common::sql_datetime;

#[derive(Clone, Copy)]
pub(super) struct Style {
    pub(super) compact_maps: bool,
    /// Whether a Date is written as text. The server would read a number of days as milliseconds.
    pub(super) iso_dates: bool,
}

/// Returns a record's value as one line of JSON. A string or bytes must hold a JSON object.
pub(super) fn text(value: &Value, style: Style) -> Result<String> {
    let parsed = |json: Option<&str>| json.filter(|json| members(json).is_ok()).map(compact);
    let mut text = String::new();
    let document = match value {
        Value::String(json) => parsed(Some(json)),
        Value::Bytes(json) => parsed(std::str::from_utf8(json).ok()),
        Value::Map(map) => write_object(
            &mut text,
            &mut map.iter().map(|(name, value)| (name.to_string(), value)),
            Style { compact_maps: true, ..style },
        )
        .map(|()| Some(text))?,
        Value::Struct(_) => write(&mut text, value, style).map(|()| Some(text))?,
        _ => None,
    };
    document.ok_or_else(|| {
        Error::data(format!(
            "the value ({}) is not a JSON object; the transform HoistField$Value can make it one",
            value.kind()
        ))
    })
}

fn write_object(
    text: &mut String,
    members: &mut dyn Iterator<Item = (String, &Value)>,
    style: Style,
) -> Result<()> {
    text.push('{');
    for (index, (name, value)) in members.enumerate() {
        text.extend([if index > 0 { "," } else { "" }, &Json::from(name).to_string(), ":"]);
        write(text, value, style)?;
    }
    text.push('}');
    Ok(())
}

/// Appends a value as JSON. A map becomes an object if `style.compact_maps` is set and its keys are strings, and
/// otherwise an array of its entries.
fn write(text: &mut String, value: &Value, style: Style) -> Result<()> {
    // `rest` is the text that remains to be appended after the match.
    let rest = match value {
        Value::Struct(fields) => {
            return write_object(
                text,
                &mut fields.iter().map(|(name, value)| (name.to_owned(), value)),
                style,
            );
        }
        Value::Map(map) if style.compact_maps && map.keys().all(|key| key.as_str().is_some()) => {
            return write_object(text, &mut map.iter().map(|(name, value)| (name.to_string(), value)), style);
        }
        Value::Map(map) => {
            let entries = map.iter().map(|(key, value)| {
                let mut entry = String::new();
                write_object(
                    &mut entry,
                    &mut [("key".to_owned(), key), ("value".to_owned(), value)].into_iter(),
                    style,
                )
                .map(|()| entry)
            });
            format!("[{}]", entries.collect::<Result<Vec<_>>>()?.join(","))
        }
        Value::Array(items) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                text.push_str(if index > 0 { "," } else { "" });
                write(text, item, style)?;
            }
            "]".to_owned()
        }
        Value::String(string) => Json::from(string.as_str()).to_string(),
        Value::Bytes(bytes) => format!("\"{}\"", BASE64.encode(bytes)),
        Value::Float32(number) if number.is_finite() => format!("{number:?}"),
        Value::Float64(number) if number.is_finite() => format!("{number:?}"),
        Value::Float32(_) | Value::Float64(_) => {
            return Err(Error::data(format!("a document cannot hold {value}")));
        }
        Value::Decimal(number) => number.to_plain_string(),
        Value::Date(days) if style.iso_dates => format!("\"{}\"", sql_datetime::write_date((*days).into())),
        Value::Date(number) | Value::Time(number) => number.to_string(),
        Value::Timestamp(number) => number.to_string(),
        other => other.to_string(),
    };
    text.push_str(&rest);
    Ok(())
}

/// Sets `@timestamp` from the first of `fields` that exists. If none does, the document keeps its own `@timestamp`, or
/// else gets the record's timestamp.
pub(super) fn with_timestamp(document: String, fields: &[String], timestamp: Option<i64>) -> String {
    const NAME: &str = "@timestamp";
    let all = members(&document).unwrap_or_default();
    let find = |wanted: &str| {
        all.iter()
            .find(|(name, value)| name == wanted && value.get() != "null")
            .map(|(_, value)| value.get().to_owned())
    };

    let Some(time) = fields
        .iter()
        .find_map(|field| find(field))
        .or_else(|| find(NAME))
        .or(timestamp.map(|time| time.to_string()))
    else {
        return document;
    };

    let others = all
        .iter()
        .filter(|(name, _)| name != NAME)
        .map(|(name, value)| format!(",{}:{value}", Json::from(&**name)));
    format!("{{\"{NAME}\":{time}{}}}", others.collect::<String>())
}

pub(super) fn mapping(schema: &Schema, compact_maps: bool) -> Json {
    let of = |schema: &Schema| mapping(schema, compact_maps);
    let kind = match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal(_)), _) | (None, Kind::Float64) => "double",
        (Some(_), _) => "date",
        (_, Kind::Array(item)) => return of(item),
        (_, Kind::Map(key, _)) if compact_maps && key.kind == Kind::String => "object",
        (_, Kind::Map(key, value)) => return json!({"properties": {"key": of(key), "value": of(value)}}),
        (_, Kind::Struct(fields)) => {
            return json!({"properties": fields.iter().map(|(name, field)| (name.to_string(), of(field))).collect::<Json>()});
        }
        (_, Kind::String) => {
            return json!({"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}});
        }
        (_, Kind::Int8) => "byte",
        (_, Kind::Int16) => "short",
        (_, Kind::Int32) => "integer",
        (_, Kind::Int64) => "long",
        (_, Kind::Float32) => "float",
        (_, Kind::Boolean) => "boolean",
        (_, Kind::Bytes) => "binary",
    };
    json!({"type": kind})
}
