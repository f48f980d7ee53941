//! Encodes the plain JSON of [`super::protobuf_json`] as the official libraries do: fields by number, and map entries in their order.

use bytes::BufMut;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Proto};
use serde_json::Value as Json;

use super::json::{floating, items, members, members_named, read_exactly, read_value, scalar_text};
use super::protobuf::{entry, known, number, to_message};
use crate::codec::CodecError;
use crate::data::time::nanos_of_milli;
use crate::data::types::SqlType;
use crate::data::value::Value;

/// The member that holds the fields which the schema lacks, as Base64.
pub(super) const UNKNOWN: &str = "@unknown";
const DEPTH_MAX: usize = 100;

/// Encodes the JSON text `raw` as a message of this type.
pub(crate) fn encode(raw: &str, message: &MessageDescriptor, depth: usize) -> Result<Vec<u8>, CodecError> {
    if depth == DEPTH_MAX {
        return Err(CodecError::new("the value is nested too deeply"));
    }

    // Text that is not an object can only be a well-known message, written as a single value.
    if !raw.starts_with('{') {
        return well_known(raw, message, depth);
    }

    let fields: Vec<_> = message.fields().collect();
    let mut given =
        members_named(raw, &Vec::from_iter(fields.iter().map(FieldDescriptor::name).chain([UNKNOWN])))?;

    // The last member has the encoded fields that the schema lacks, in Base64. They are appended unchanged.
    let unknown = given.pop().flatten().map(|raw| single(raw, &Kind::Bytes, depth)).transpose()?;

    let (mut out, mut oneofs) = (Vec::new(), Vec::new());
    for (field, raw) in fields.iter().zip(given) {
        let Some(raw) = raw.filter(|raw| *raw != "null") else {
            if field.cardinality() == Cardinality::Required {
                return Err(CodecError::new(format!("the required field {} is missing", field.name())));
            }
            continue;
        };

        if let Some(oneof) = field.containing_oneof() {
            if oneofs.contains(&oneof) {
                return Err(CodecError::new(format!("the oneof {} has several values", oneof.name())));
            }
            oneofs.push(oneof);
        }
        put_field(&mut out, raw, field, depth + 1)
            .map_err(|error| format!("the field {}: {error}", field.name()))?;
    }

    out.extend(unknown.into_iter().flatten());
    Ok(out)
}

/// Encodes a message that is written as a single value.
fn well_known(raw: &str, message: &MessageDescriptor, depth: usize) -> Result<Vec<u8>, CodecError> {
    let built = match known(message) {
        Some(kind @ (SqlType::Timestamp | SqlType::Time)) => {
            let mut time = to_message(&read_value(raw, &kind)?, message)?;
            let nanos = number(&time, "nanos")
                + nanos_of_milli(raw).ok_or("a time has at most nine decimal places")?;
            time.try_set_field_by_name("nanos", Proto::I32(nanos as i32))
                .map_err(|error| error.to_string())?;
            time
        }
        Some(SqlType::Date) => to_message(&read_exactly(raw, &SqlType::Date)?, message)?,
        Some(SqlType::Decimal { .. }) => to_message(&Value::decimal(scalar_text(raw)?.parse()?), message)?,
        Some(_) => return encode(&format!("{{\"value\":{raw}}}"), message, depth + 1),
        None => DynamicMessage::deserialize(message.clone(), &mut serde_json::Deserializer::from_str(raw))
            .map_err(|_| format!("{raw:.60} is not a {}", message.name()))?,
    };
    Ok(built.encode_to_vec())
}

/// Appends one occurrence of a field: its tag, its length if it has one, and `data`.
fn put(out: &mut Vec<u8>, field: &FieldDescriptor, wire_type: WireType, data: &[u8]) {
    let wire_type = if field.is_group() { WireType::StartGroup } else { wire_type };
    encode_key(field.number(), wire_type, out);
    if wire_type == WireType::LengthDelimited {
        encode_varint(data.len() as u64, out);
    }
    out.put_slice(data);
    if field.is_group() {
        encode_key(field.number(), WireType::EndGroup, out);
    }
}

/// Appends all occurrences of a field. A default value is omitted unless the field has presence.
fn put_field(out: &mut Vec<u8>, raw: &str, field: &FieldDescriptor, depth: usize) -> Result<(), CodecError> {
    let (kind, wire_type) = (field.kind(), field.kind().wire_type());
    if let Some((keys, values)) = entry(field) {
        for (key, value) in members(raw)? {
            let mut pair = Vec::new();
            for (part, raw) in [(&keys, &*Json::from(key).to_string()), (&values, value.get())] {
                put(&mut pair, part, part.kind().wire_type(), &single(raw, &part.kind(), depth)?);
            }
            put(out, field, wire_type, &pair);
        }
    } else if field.is_list() {
        let all = items(raw)?.map(|item| single(item, &kind, depth)).collect::<Result<Vec<_>, _>>()?;
        if field.is_packed() && !all.is_empty() {
            put(out, field, WireType::LengthDelimited, &all.concat());
        } else {
            all.iter().for_each(|data| put(out, field, wire_type, data));
        }
    } else {
        let data = single(raw, &kind, depth)?;
        let is_default = data.iter().all(|byte| *byte == 0 && wire_type != WireType::LengthDelimited);
        if field.supports_presence() || !is_default {
            put(out, field, wire_type, &data);
        }
    }
    Ok(())
}

/// Encodes one value without its tag and length.
fn single(raw: &str, kind: &Kind, depth: usize) -> Result<Vec<u8>, CodecError> {
    if raw == "null" {
        return Err(CodecError::new("a list or map cannot hold a null"));
    }
    if let Kind::Message(message) = kind {
        return encode(raw, message, depth);
    }
    scalar(&scalar_text(raw)?, kind)
        .ok_or_else(|| CodecError::new(format!("{raw:.60} does not fit {kind:?}")))
}

/// Encodes a scalar without a tag or length. Returns `None` if the text does not fit the type.
fn scalar(text: &str, kind: &Kind) -> Option<Vec<u8>> {
    use base64::Engine as _;
    let varint = |number: i64| {
        let mut out = Vec::new();
        encode_varint(number.cast_unsigned(), &mut out);
        out
    };

    // ZigZag encoding moves the sign to the lowest bit, so that small negative numbers stay short.
    let zigzag = |number: i64| varint(number << 1 ^ number >> 63);

    Some(match kind {
        Kind::Bool => varint(text.to_lowercase().parse::<bool>().ok()?.into()),
        Kind::Enum(symbols) if let Some(symbol) = symbols.get_value_by_name(text) => {
            varint(symbol.number().into())
        }
        Kind::Int32 | Kind::Enum(_) => varint(text.parse::<i32>().ok()?.into()),
        Kind::Int64 => varint(text.parse().ok()?),
        Kind::Uint32 => varint(text.parse::<u32>().ok()?.into()),
        Kind::Uint64 => varint(text.parse::<u64>().ok()?.cast_signed()),
        Kind::Sint32 => zigzag(text.parse::<i32>().ok()?.into()),
        Kind::Sint64 => zigzag(text.parse().ok()?),
        Kind::Fixed32 => text.parse::<u32>().ok()?.to_le_bytes().into(),
        Kind::Fixed64 => text.parse::<u64>().ok()?.to_le_bytes().into(),
        Kind::Sfixed32 => text.parse::<i32>().ok()?.to_le_bytes().into(),
        Kind::Sfixed64 => text.parse::<i64>().ok()?.to_le_bytes().into(),

        // The flag says whether the number must fit a 32-bit float.
        Kind::Float => (floating(text, true)? as f32).to_le_bytes().into(),
        Kind::Double => floating(text, false)?.to_le_bytes().into(),
        Kind::String => text.into(),
        Kind::Bytes => base64::engine::general_purpose::STANDARD.decode(text).ok()?,
        Kind::Message(_) => return None,
    })
}
