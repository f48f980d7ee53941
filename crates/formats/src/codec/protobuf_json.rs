//! Shows a Protobuf message as plain JSON. The JSON looks like the message's SQL value, but unsigned numbers and
//! nanoseconds are exact.

use std::fmt::Write as _;

use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, FieldDescriptor, MapKey, ReflectMessage as _, Value as Proto};
use serde_json::Value as Json;

use super::json::{Instants, write_value};
use super::protobuf::{entry, from_message, from_proto, known, number};
use crate::codec::CodecError;
use crate::data::cast;
use crate::data::types::SqlType;
use crate::data::value::Value;

/// Returns a message as plain JSON. `encoded` holds the message's bytes, which give the order of its map entries.
pub(crate) fn plain(
    message: &DynamicMessage,
    encoded: &[u8],
    instants: Instants,
) -> Result<String, CodecError> {
    let mut out = String::new();
    write_message(&mut out, message, encoded, instants)?;
    Ok(out)
}

/// Appends a scalar as JSON. The type that is passed on is a placeholder, because only arrays, maps and structs need
/// theirs.
pub(super) fn write_scalar(out: &mut String, value: &Value) {
    write_value(out, value, &SqlType::String, true);
}

/// Appends the items between two brackets, separated by commas.
pub(super) fn write_all<T>(
    out: &mut String,
    [open, close]: [char; 2],
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut String, T) -> Result<(), CodecError>,
) -> Result<(), CodecError> {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        write(out, item)?;
    }
    out.push(close);
    Ok(())
}

/// Returns the contents of a length-delimited field, each time that it occurs.
fn occurrences(mut encoded: &[u8], field: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !encoded.is_empty() {
            let (number, wire_type) = decode_key(&mut encoded).ok()?;
            if (number, wire_type) == (field, WireType::LengthDelimited) {
                let length = decode_varint(&mut encoded).ok()?.try_into().ok()?;
                return encoded.split_off(..length);
            }
            skip_field(wire_type, number, &mut encoded, DecodeContext::default()).ok()?;
        }
        None
    })
}

/// Whether a well-known message can be written as a single value that encodes back to the same message.
fn is_single_value(message: &DynamicMessage) -> bool {
    match message.descriptor().name() {
        "Timestamp" => {
            (-62_135_596_800..253_402_300_800).contains(&number(message, "seconds"))
                && (0..1_000_000_000).contains(&number(message, "nanos"))
        }
        "TimeOfDay" => number(message, "nanos") % 1_000_000 == 0,
        _ => from_message(message).is_ok(),
    }
}

/// Appends a message as JSON. `encoded` has the message's original bytes, which give the order of map entries.
fn write_message(
    out: &mut String,
    message: &DynamicMessage,
    encoded: &[u8],
    instants: Instants,
) -> Result<(), CodecError> {
    let descriptor = message.descriptor();

    // A well-known message is written as a single value if that encodes back to the same message. Any other is an
    // object.
    match known(&descriptor).filter(|_| is_single_value(message)) {
        None => write_all(out, ['{', '}'], descriptor.fields(), |out, field| {
            let _ = write!(out, "{}:", Json::from(field.name()));
            if field.supports_presence() && !message.has_field(&field) {
                out.push_str("null");
                return Ok(());
            }
            write_field(
                out,
                &message.get_field(&field),
                &field,
                &mut occurrences(encoded, field.number()),
                instants,
            )
        })?,

        // `from_message` keeps only milliseconds, so the six finer digits are appended to its text.
        Some(SqlType::Timestamp) if number(message, "nanos") % 1_000_000 > 0 => {
            let _ = write!(
                out,
                "\"{}{:06}Z\"",
                cast::display(&from_message(message)?),
                number(message, "nanos") % 1_000_000
            );
        }
        Some(SqlType::Timestamp) if instants == Instants::WithZone => {
            let _ = write!(out, "\"{}Z\"", cast::display(&from_message(message)?));
        }

        // An unsigned 64-bit number is written directly, because it may not fit SQL's BIGINT.
        Some(_) => match message.get_field_by_name("value").as_deref() {
            Some(Proto::U64(number)) => out.push_str(&number.to_string()),
            _ => write_scalar(out, &from_message(message)?),
        },
    }

    // Fields that the schema lacks become one more member, so that they survive an edit.
    let mut unknown = Vec::new();
    message.unknown_fields().for_each(|field| field.encode(&mut unknown));
    if !unknown.is_empty() && out.ends_with('}') {
        out.pop();
        let comma = if out.ends_with('{') { "" } else { "," };
        let _ = write!(out, "{comma}\"{}\":", super::protobuf_plain::UNKNOWN);
        write_scalar(out, &Value::Bytes(unknown.into()));
        out.push('}');
    }
    Ok(())
}

/// Appends a field's value as JSON. `encoded` yields the bytes of each occurrence of the field, and each nested
/// message or map entry consumes one.
fn write_field(
    out: &mut String,
    value: &Proto,
    field: &FieldDescriptor,
    encoded: &mut dyn Iterator<Item = &[u8]>,
    instants: Instants,
) -> Result<(), CodecError> {
    match (value, entry(field)) {
        (Proto::U64(number), _) => out.push_str(&number.to_string()),
        (Proto::F32(number), _) if number.is_finite() => out.push_str(&format!("{number:?}")),
        (Proto::Message(message), _) => {
            write_message(out, message, encoded.next().unwrap_or_default(), instants)?
        }
        (Proto::List(items), _) => {
            write_all(out, ['[', ']'], items, |out, item| write_field(out, item, field, encoded, instants))?
        }
        (Proto::Map(entries), Some((_, inner))) => {
            // A decoded map has no order, so the order of the entries is read from the encoded bytes. In an entry,
            // field 1 is the key and field 2 the value.
            let mut entries: Vec<_> = entries.iter().collect();
            let positions = encoded.enumerate().filter_map(|(position, pair)| {
                let decoded = DynamicMessage::decode(inner.parent_message().clone(), pair).ok()?;
                Some((decoded.get_field_by_number(1)?.into_owned().into_map_key()?, (position, pair)))
            });
            let positions: std::collections::HashMap<_, _> = positions.collect();
            entries.sort_by_key(|(key, _)| (positions.get(*key).map(|(position, _)| *position), *key));
            write_all(out, ['{', '}'], entries, |out, (key, value)| {
                let _ = write!(out, "{}:", Json::from(key_text(key)));
                write_field(
                    out,
                    value,
                    &inner,
                    &mut occurrences(positions.get(key).map_or(&[], |(_, pair)| pair), 2),
                    instants,
                )
            })?;
        }
        _ => write_scalar(out, &from_proto(value, &field.kind())?),
    }
    Ok(())
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(truth) => truth.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
