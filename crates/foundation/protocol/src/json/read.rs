//! Converts bytes to JSON, driven by the schema.

use bytes::Bytes;
use serde_json::{Map, Value};
use wire::reader::{DecodeError, Reader};

use super::{base64, name};
use crate::codec;
use crate::schema::{Field, Kind};

/// Reads a struct with these fields.
pub(super) fn fields(fields: &[Field], v: i16, flex: bool, input: &mut Reader) -> Result<Value, DecodeError> {
    let mut values: Vec<Option<Value>> = vec![None; fields.len()];
    for (field, slot) in fields.iter().zip(&mut values) {
        if field.is_in(v) && field.tag.is_none() {
            *slot = Some(value(field, v, flex, input)?);
        }
    }

    if flex {
        for _ in 0..codec::tag_count(input)? {
            let (tag, end) = codec::tag(input)?;
            match fields.iter().position(|field| field.is_in(v) && field.tag == Some(tag)) {
                Some(index) => values[index] = Some(value(&fields[index], v, flex, input)?),
                None => codec::skip_to(input, end)?,
            }
            codec::end_of_tag(input, tag, end)?;
        }
    }

    let mut object = Map::new();
    for (field, value) in fields.iter().zip(values) {
        object.extend(value.map(|value| (name(field), value)));
    }
    Ok(Value::Object(object))
}

/// Reads a field: an array, or a single value.
fn value(field: &Field, v: i16, flex: bool, input: &mut Reader) -> Result<Value, DecodeError> {
    let compact = flex && !field.classic;
    if !field.array {
        let value = element(field, v, flex, compact, input)?;
        return if value.is_null() && !field.is_nullable_in(v) {
            Err(DecodeError::UnexpectedNull(field.name))
        } else {
            Ok(value)
        };
    }

    let count = if compact { input.compact_length()? } else { input.length(field.name)? };
    let Some(count) = count else {
        return if field.is_nullable_in(v) {
            Ok(Value::Null)
        } else {
            Err(DecodeError::UnexpectedNull(field.name))
        };
    };

    // Do not preallocate: an element may take one byte on the wire but much more as JSON.
    let mut elements = Vec::new();
    for _ in 0..count {
        elements.push(element(field, v, flex, compact, input)?);
    }
    Ok(Value::Array(elements))
}

/// Reads one value of the field's type, which for an array is one element. `v` is the message's version, and `flex`
/// says whether that version is flexible. `compact` says whether this field's length is a varint.
fn element(
    field: &Field,
    v: i16,
    flex: bool,
    compact: bool,
    input: &mut Reader,
) -> Result<Value, DecodeError> {
    Ok(match field.kind {
        Kind::Bool => input.bool()?.into(),
        Kind::I8 => input.i8()?.into(),
        Kind::I16 | Kind::Error => input.i16()?.into(),
        Kind::I32 => input.i32()?.into(),
        Kind::I64 => input.i64()?.into(),
        Kind::U16 => input.u16()?.into(),
        Kind::U32 => input.u32()?.into(),
        Kind::F64 => {
            let number = input.f64()?;
            // JSON has no number for NaN and the infinities, so Kafka's tools print their names.
            if number.is_finite() { number.into() } else { java_name(number).into() }
        }
        Kind::Uuid => input.uuid()?.to_string().into(),
        Kind::String => codec::nullable_string(input, compact)?.into(),
        Kind::Bytes | Kind::Records => {
            codec::nullable_bytes(input, compact)?.map(|bytes: Bytes| base64::encode(&bytes)).into()
        }
        Kind::Struct(nested_fields) => {
            // A nullable struct has a marker before it. Null is the varint 0 in a tagged field, and otherwise a
            // negative byte.
            if !field.array && field.is_nullable_in(v) {
                let null = if field.tag.is_some() { input.uvarint()? == 0 } else { input.i8()? < 0 };
                if null {
                    return Ok(Value::Null);
                }
            }
            fields(nested_fields, v, flex, input)?
        }
    })
}

fn java_name(number: f64) -> &'static str {
    match number {
        number if number.is_nan() => "NaN",
        number if number > 0.0 => "Infinity",
        _ => "-Infinity",
    }
}
