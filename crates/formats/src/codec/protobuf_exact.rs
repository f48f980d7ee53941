//! Decodes Protobuf messages without the losses of SQL's types, for sinks. All other values are as in [`super::protobuf`].

use bytes::Bytes;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value as Proto};
use serde_json::Value as Json;

use super::expansion_limit::Expansion;
use super::protobuf::{expand, from_fields, from_proto, known, number};
use crate::codec::{CodecError, SchemaError};
use crate::data::calendar::{Date, clock};
use crate::data::decimal::Decimal;
use crate::data::types::SqlType;
use crate::data::value::Value;

const SECOND_NANOS: i64 = 1_000_000_000;

/// A type of Protobuf whose values have another form here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exact {
    /// A `uint64` is a decimal of 20 digits.
    Unsigned,
    /// A `Timestamp` is ISO 8601 text in UTC.
    Instant,
    /// A `TimeOfDay` is a number of nanoseconds.
    TimeOfDay,
    /// A `Struct`, a `Value` or a `ListValue` is JSON text.
    Json,
}

impl Exact {
    /// Returns `None` for the other types.
    pub fn of(kind: &Kind) -> Option<Self> {
        if matches!(kind, Kind::Uint64 | Kind::Fixed64) {
            return Some(Self::Unsigned);
        }
        Some(match kind.as_message()?.full_name() {
            "google.protobuf.UInt64Value" => Self::Unsigned,
            "google.protobuf.Timestamp" => Self::Instant,
            "google.type.TimeOfDay" => Self::TimeOfDay,
            "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue" => Self::Json,
            _ => return None,
        })
    }

    pub(super) fn sql_type(self) -> SqlType {
        match self {
            Self::Unsigned => SqlType::decimal(20, 0),
            Self::Instant | Self::Json => SqlType::String,
            Self::TimeOfDay => SqlType::Bigint,
        }
    }
}

/// Returns the type of what [`read`] returns.
pub fn infer(message: &MessageDescriptor) -> Result<SqlType, SchemaError> {
    let mut expansion = Expansion::default();
    expansion.is_exact = true;
    expand(message, &mut expansion)
}

/// Decodes what follows a record's message indexes.
pub fn read(bytes: Bytes, message: &MessageDescriptor) -> Result<Value, CodecError> {
    from_fields(&DynamicMessage::decode(message.clone(), bytes).map_err(|error| error.to_string())?, convert)
}

fn convert(value: &Proto, kind: &Kind) -> Result<Value, CodecError> {
    let Proto::Message(message) = value else {
        return match value {
            Proto::U64(number) => Ok(Value::decimal(Decimal::new(*number, 0))),
            other => from_proto(other, kind),
        };
    };
    match Exact::of(kind) {
        Some(Exact::Unsigned) => {
            let number = message.get_field_by_name("value").and_then(|value| value.as_u64());
            convert(&Proto::U64(number.ok_or("a wrapper without a value")?), kind)
        }
        Some(Exact::Instant) => {
            instant(message).map(Value::text).ok_or_else(|| CodecError::new("a timestamp is out of range"))
        }
        Some(Exact::TimeOfDay) => {
            let [hours, minutes, seconds, nanos] =
                ["hours", "minutes", "seconds", "nanos"].map(|part| number(message, part));
            let seconds =
                hours.saturating_mul(3600).saturating_add(minutes.saturating_mul(60)).saturating_add(seconds);
            Ok(Value::Bigint(seconds.saturating_mul(SECOND_NANOS).saturating_add(nanos)))
        }
        Some(Exact::Json) => Ok(Value::text(json(value).to_string())),
        None if known(&message.descriptor()).is_some() => from_proto(value, kind),
        None => from_fields(message, convert),
    }
}

/// Formats a `Timestamp` as ISO 8601 text, with six digits after the point, or nine if it needs them.
fn instant(timestamp: &DynamicMessage) -> Option<String> {
    let nanos = number(timestamp, "nanos");
    let seconds = number(timestamp, "seconds").checked_add(nanos.div_euclid(SECOND_NANOS))?;
    let date = Date::from_millis(seconds.checked_mul(1000)?)?;
    let nanos = seconds.rem_euclid(86_400) * SECOND_NANOS + nanos.rem_euclid(SECOND_NANOS);
    let time = if nanos % 1000 == 0 { clock(nanos / 1000, 6) } else { clock(nanos, 9) };
    Some(format!("{date}T{time}Z"))
}

/// Converts a `Struct`, a `Value` or a `ListValue` to JSON. The recursion is bounded, because the decoder has limited
/// the depth.
fn json(value: &Proto) -> Json {
    match value {
        Proto::Bool(truth) => (*truth).into(),
        Proto::F64(number) if number.fract() == 0.0 && number.abs() <= (1_u64 << 53) as f64 => {
            (*number as i64).into()
        }
        Proto::F64(number) if !number.is_finite() => number.to_string().into(),
        Proto::F64(number) => (*number).into(),
        Proto::String(text) => text.as_str().into(),
        Proto::List(items) => items.iter().map(json).collect(),
        Proto::Map(members) => {
            let mut members = Vec::from_iter(
                members.iter().filter_map(|(name, value)| Some((name.as_str()?, json(value)))),
            );
            members.sort_by_key(|(name, _)| *name);
            members.into_iter().collect()
        }
        Proto::Message(message) => {
            let content = message.get_field_by_name("fields").or_else(|| message.get_field_by_name("values"));
            content.as_deref().or_else(|| Some(message.fields().next()?.1)).map_or(Json::Null, json)
        }
        _ => Json::Null,
    }
}
