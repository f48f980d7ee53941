//! Maps Protobuf messages to SQL types, and encodes and decodes them.
//!
//! An absent proto3 scalar is zero or empty, not null. Messages and `optional` fields can be null.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use num_bigint::BigInt;
use prost_reflect::prost::Message as _;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _,
    Value as Proto,
};
use wire::schema_id::MessageIndexes;
use wire::varint::put_varlong;

use super::expansion_limit::Expansion;
use super::protobuf_exact::Exact;
use crate::codec::{CodecError, Nulls, SchemaError};
use crate::data::decimal::Decimal;
use crate::data::loss::{Loss, signed};
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

/// Returns the message with this name, by default the first one.
pub fn message(file: &FileDescriptor, name: Option<&str>) -> Result<MessageDescriptor, SchemaError> {
    let fits = |message: &MessageDescriptor| {
        name.is_none_or(|name| message.name() == name || message.full_name() == name)
    };
    file.messages()
        .find(fits)
        .ok_or_else(|| SchemaError::new(format!("there is no message {}", name.unwrap_or("at all"))))
}

/// Writes the message indexes of Confluent's wire format. The first message is a single zero.
pub fn put_indexes(out: &mut Vec<u8>, file: &FileDescriptor, message: &MessageDescriptor) {
    match file.messages().position(|candidate| candidate.full_name() == message.full_name()) {
        None | Some(0) => out.push(0),
        Some(index) => {
            put_varlong(out, 1);
            put_varlong(out, index as i64);
        }
    }
}

/// Consumes a record's message indexes, and returns their message.
pub fn take_indexes(bytes: &mut Bytes, file: &FileDescriptor) -> Result<MessageDescriptor, CodecError> {
    let (indexes, _) = MessageIndexes::split(bytes).map_err(|error| error.to_string())?;
    let message = message_at(file, indexes)?;
    let length = indexes.as_bytes().len();
    bytes.advance(length);
    Ok(message)
}

/// Returns the message that a record's indexes select.
pub fn message_at(
    file: &FileDescriptor,
    indexes: MessageIndexes<'_>,
) -> Result<MessageDescriptor, CodecError> {
    const UNKNOWN: &str = "the schema has no such message";
    let mut path = indexes.iter().map(|index| index as usize);
    let mut found = path.next().and_then(|index| file.messages().nth(index)).ok_or(UNKNOWN)?;
    for index in path {
        let inner = found.child_messages().nth(index);
        found = inner.ok_or(UNKNOWN)?;
    }
    Ok(found)
}

/// Returns the SQL type of a well-known message that represents a single value.
pub(super) fn known(message: &MessageDescriptor) -> Option<SqlType> {
    Some(match message.full_name() {
        "google.protobuf.Timestamp" => SqlType::Timestamp,
        "google.type.Date" => SqlType::Date,
        "google.type.TimeOfDay" => SqlType::Time,
        "confluent.type.Decimal" => SqlType::decimal(38, 18),
        "google.protobuf.BoolValue" => SqlType::Boolean,
        "google.protobuf.Int32Value" => SqlType::Integer,
        "google.protobuf.Int64Value" | "google.protobuf.UInt32Value" | "google.protobuf.UInt64Value" => {
            SqlType::Bigint
        }
        "google.protobuf.FloatValue" | "google.protobuf.DoubleValue" => SqlType::Double,
        "google.protobuf.StringValue" => SqlType::String,
        "google.protobuf.BytesValue" => SqlType::Bytes,
        _ => return None,
    })
}

/// Returns the `params` of Confluent's `field_meta` option.
pub fn parameters(field: &FieldDescriptor) -> Option<std::collections::BTreeMap<String, String>> {
    let options = field.options();
    let (_, meta) = options.extensions().find(|(option, _)| option.full_name() == "confluent.field_meta")?;
    meta.as_message()?
        .get_field_by_name("params")?
        .as_map()?
        .iter()
        .map(|(key, value)| Some((key.as_str()?.to_owned(), value.as_str()?.to_owned())))
        .collect()
}

fn declared_decimal(field: &FieldDescriptor) -> Option<SqlType> {
    let parameters = parameters(field)?;
    let number = |name: &str| parameters.get(name)?.parse().ok().filter(|digits| *digits <= 1000);
    Some(SqlType::decimal(number("precision").unwrap_or(64), number("scale")?))
}

/// Returns the SQL type of one value of a field, whether or not the field is repeated.
fn single(kind: &Kind, field: &FieldDescriptor, expansion: &mut Expansion) -> Result<SqlType, SchemaError> {
    if expansion.is_exact
        && let Some(exact) = Exact::of(kind)
    {
        return Ok(exact.sql_type());
    }
    Ok(match kind {
        Kind::Bool => SqlType::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => SqlType::Integer,
        Kind::Int64
        | Kind::Sint64
        | Kind::Sfixed64
        | Kind::Uint32
        | Kind::Uint64
        | Kind::Fixed32
        | Kind::Fixed64 => SqlType::Bigint,
        Kind::Float | Kind::Double => SqlType::Double,
        Kind::String | Kind::Enum(_) => SqlType::String,
        Kind::Bytes => SqlType::Bytes,
        Kind::Message(message) => match known(message) {
            Some(kind @ SqlType::Decimal { .. }) => declared_decimal(field).unwrap_or(kind),
            Some(kind) => kind,
            None => expand(message, expansion)?,
        },
    })
}

/// Returns the key and value fields of a map field.
pub(super) fn entry(field: &FieldDescriptor) -> Option<(FieldDescriptor, FieldDescriptor)> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            Some((entry.map_entry_key_field(), entry.map_entry_value_field()))
        }
        _ => None,
    }
}

fn field_type(field: &FieldDescriptor, expansion: &mut Expansion) -> Result<SqlType, SchemaError> {
    let mut single = |kind: Kind| expansion.enter(None, |expansion| single(&kind, field, expansion));
    if let Some((key, value)) = entry(field) {
        return Ok(SqlType::map(single(key.kind())?, single(value.kind())?));
    }
    let element = single(field.kind())?;
    Ok(if field.is_list() { SqlType::array(element) } else { element })
}

/// Returns the SQL type of a message.
pub fn infer(message: &MessageDescriptor) -> Result<SqlType, SchemaError> {
    expand(message, &mut Expansion::default())
}

pub(super) fn expand(message: &MessageDescriptor, expansion: &mut Expansion) -> Result<SqlType, SchemaError> {
    expansion.enter(Some(message.full_name().to_owned()), |expansion| {
        let field = |field: FieldDescriptor| {
            Ok(Field { name: field.name().to_owned(), kind: field_type(&field, expansion)? })
        };
        Ok(SqlType::Struct(message.fields().map(field).collect::<Result<Vec<_>, SchemaError>>()?.into()))
    })
}

/// Decodes a message as a value of the type that [`infer`] returns.
pub fn read(bytes: Bytes, message: &MessageDescriptor) -> Result<Value, CodecError> {
    let found = DynamicMessage::decode(message.clone(), bytes).map_err(|error| error.to_string())?;
    from_message(&found)
}

/// Returns the value of a signed integer field, or 0 if the message has no such field.
pub(super) fn number(message: &DynamicMessage, field: &str) -> i64 {
    match message.get_field_by_name(field).as_deref() {
        Some(Proto::I32(number)) => i64::from(*number),
        Some(Proto::I64(number)) => *number,
        _ => 0,
    }
}

/// Converts a message to a value. A well-known message becomes a single value, and any other a struct.
pub(super) fn from_message(message: &DynamicMessage) -> Result<Value, CodecError> {
    let descriptor = message.descriptor();
    if let Some(kind) = known(&descriptor) {
        // SQL has only milliseconds, so a finer fraction is noted as a loss.
        Loss::Fraction.note_if(number(message, "nanos") % 1_000_000 != 0);
        return Ok(match (kind, descriptor.name()) {
            (_, "Timestamp") => {
                let millis = number(message, "seconds")
                    .checked_mul(1000)
                    .and_then(|millis| millis.checked_add(number(message, "nanos") / 1_000_000));
                Value::Timestamp(millis.ok_or("a timestamp is out of range")?)
            }
            (_, "Date") => {
                let [year, month, day] = ["year", "month", "day"].map(|part| number(message, part));
                Value::Date(crate::data::time::date(&format!("{year:04}-{month:02}-{day:02}"))?)
            }
            (_, "TimeOfDay") => {
                let [hours, minutes, seconds, nanos] =
                    ["hours", "minutes", "seconds", "nanos"].map(|part| number(message, part));
                Value::Time((((hours * 60 + minutes) * 60 + seconds) * 1000 + nanos / 1_000_000) as i32)
            }
            (_, "Decimal") => {
                let digits = message.get_field_by_name("value");
                let digits = digits.as_deref().and_then(Proto::as_bytes).cloned().unwrap_or_default();
                let scale = number(message, "scale");

                // The scale is limited because the record chooses it, and the power of ten below grows with it.
                if scale.abs() > 1000 {
                    return Err(CodecError::new(format!("a decimal has the scale {scale}")));
                }

                // A negative scale becomes trailing zeros, with the scale 0.
                let zeros = BigInt::from(10).pow((-scale).max(0) as u32);
                Value::decimal(Decimal::new(
                    BigInt::from_signed_bytes_be(&digits) * zeros,
                    scale.max(0) as u32,
                ))
            }

            // The other well-known messages wrap one scalar, like `google.protobuf.Int32Value`.
            _ => {
                let field = descriptor.get_field_by_name("value").ok_or("a wrapper without a value")?;
                from_proto(&message.get_field(&field), &field.kind())?
            }
        });
    }

    from_fields(message, from_proto)
}

/// Converts a message's fields to a struct. `convert` is called with each single value, and each key of a map.
pub(super) fn from_fields(
    message: &DynamicMessage,
    convert: fn(&Proto, &Kind) -> Result<Value, CodecError>,
) -> Result<Value, CodecError> {
    let descriptor = message.descriptor();
    let read_field = |field: FieldDescriptor| {
        if field.supports_presence() && !message.has_field(&field) {
            return Ok(Value::Null);
        }
        let value = message.get_field(&field);
        match (&*value, entry(&field)) {
            // Empty bytes in a field without presence are null.
            (Proto::Bytes(bytes), _) if bytes.is_empty() && !field.supports_presence() => Ok(Value::Null),
            (Proto::Map(entries), Some((key, inner))) => {
                let entry = |(k, v): (&MapKey, &Proto)| {
                    Ok((convert(&k.clone().into(), &key.kind())?, convert(v, &inner.kind())?))
                };
                Ok(Value::Map(entries.iter().map(entry).collect::<Result<Vec<_>, CodecError>>()?.into()))
            }
            (Proto::List(items), _) => {
                let items = items.iter().map(|item| convert(item, &field.kind()));
                Ok(Value::Array(items.collect::<Result<Vec<_>, _>>()?.into()))
            }
            (value, _) => convert(value, &field.kind()),
        }
    };

    Ok(Value::Struct(descriptor.fields().map(read_field).collect::<Result<Vec<_>, CodecError>>()?.into()))
}

pub(super) fn from_proto(value: &Proto, kind: &Kind) -> Result<Value, CodecError> {
    Ok(match value {
        Proto::Bool(truth) => Value::Boolean(*truth),
        Proto::I32(number) => Value::Integer(*number),
        Proto::I64(number) => Value::Bigint(*number),
        Proto::U32(number) => Value::Bigint(i64::from(*number)),
        Proto::U64(number) => Value::Bigint(signed(*number)),
        Proto::F32(number) => Value::Double(f64::from(*number)),
        Proto::F64(number) => Value::Double(*number),
        Proto::String(text) => Value::text(text),
        Proto::Bytes(bytes) => Value::Bytes(bytes.clone()),
        Proto::EnumNumber(number) => {
            let name = kind
                .as_enum()
                .and_then(|symbols| symbols.get_value(*number))
                .map(|value| value.name().to_owned());
            Value::text(name.unwrap_or_else(|| number.to_string()))
        }
        Proto::Message(message) => from_message(message)?,
        Proto::List(_) | Proto::Map(_) => return Err(CodecError::new("a list inside a list")),
    })
}

/// Encodes a value, which must have exactly the type that [`infer`] returns.
pub fn write(out: &mut Vec<u8>, value: &Value, message: &MessageDescriptor) -> Result<(), CodecError> {
    to_message(value, message)?.encode(out).map_err(CodecError::from_cause)
}

/// Converts a value to a message. A single value becomes a well-known message, and a struct any other message, whose
/// null fields stay unset.
pub(super) fn to_message(
    value: &Value,
    descriptor: &MessageDescriptor,
) -> Result<DynamicMessage, CodecError> {
    let mut message = DynamicMessage::new(descriptor.clone());
    // A schema may define its own message under a well-known name, so setting a field can fail. The first failure is
    // kept.
    let mut mismatch = None;
    let mut set = |name: &str, value: Proto| {
        mismatch = mismatch.take().or(message.try_set_field_by_name(name, value).err())
    };

    match (descriptor.full_name(), value) {
        ("google.protobuf.Timestamp", Value::Timestamp(millis)) => {
            set("seconds", Proto::I64(millis.div_euclid(1000)));
            set("nanos", Proto::I32(millis.rem_euclid(1000) as i32 * 1_000_000));
        }
        ("google.type.Date", Value::Date(days)) => {
            // The text is split from the right, because a negative year begins with a hyphen too.
            let text = crate::data::time::show_date(*days);
            for (part, text) in ["year", "month", "day"]
                .into_iter()
                .zip(text.rsplitn(3, '-').collect::<Vec<_>>().into_iter().rev())
            {
                set(part, Proto::I32(text.parse().unwrap_or(0)));
            }
        }
        ("google.type.TimeOfDay", Value::Time(millis)) => {
            set("hours", Proto::I32(millis / 3_600_000));
            set("minutes", Proto::I32(millis / 60_000 % 60));
            set("seconds", Proto::I32(millis / 1000 % 60));
            set("nanos", Proto::I32(millis % 1000 * 1_000_000));
        }
        ("confluent.type.Decimal", Value::Decimal(number)) => {
            set("value", Proto::Bytes(number.unscaled.to_signed_bytes_be().into()));
            set("precision", Proto::U32(number.precision()));
            set("scale", Proto::I32(number.scale as i32));
        }
        (_, Value::Struct(values)) if known(descriptor).is_none() => {
            for (field, value) in descriptor.fields().zip(values.iter()).filter(|(_, value)| !value.is_null())
            {
                // Setting a member of a oneof would silently clear the member that is already set, so that is an
                // error.
                let mut siblings =
                    field.containing_oneof().into_iter().flat_map(|oneof| oneof.fields().collect::<Vec<_>>());
                if let Some(other) = siblings.find(|other| message.has_field(other)) {
                    return Err(CodecError::new(format!(
                        "{} and {} are members of one oneof",
                        other.name(),
                        field.name()
                    )));
                }
                let value = to_field(value, &field).map_err(|error| format!("{}: {error}", field.name()))?;
                message.set_field(&field, value);
            }
        }

        // The message wraps one scalar, like `google.protobuf.Int32Value`.
        (_, value) => {
            let field = descriptor.get_field_by_name("value").ok_or("the message has no value")?;
            set("value", to_proto(value, &field.kind())?);
        }
    }

    mismatch.map_or(Ok(message), |error| Err(CodecError::from_cause(error)))
}

fn to_field(value: &Value, field: &FieldDescriptor) -> Result<Proto, CodecError> {
    match (value, entry(field)) {
        (Value::Map(entries), Some((key, inner))) => {
            let entry = |(k, v): &(Value, Value)| {
                let key = match to_proto(k, &key.kind())? {
                    Proto::Bool(truth) => MapKey::Bool(truth),
                    Proto::I32(number) => MapKey::I32(number),
                    Proto::I64(number) => MapKey::I64(number),
                    Proto::String(text) => MapKey::String(text),
                    _ => return Err(CodecError::new("a key that no map can have")),
                };
                Ok((key, to_proto(v, &inner.kind())?))
            };
            Ok(Proto::Map(entries.iter().map(entry).collect::<Result<HashMap<_, _>, CodecError>>()?))
        }
        (Value::Array(items), _) if field.is_list() => {
            items.iter().map(|item| to_proto(item, &field.kind())).collect::<Result<_, _>>().map(Proto::List)
        }
        _ => to_proto(value, &field.kind()),
    }
}

fn to_proto(value: &Value, kind: &Kind) -> Result<Proto, CodecError> {
    if value.is_null() {
        return Ok(Proto::default_value(kind));
    }
    let integer =
        || value.as_i64().ok_or_else(|| CodecError::new(format!("{value:?} does not fit its field")));
    Ok(match (kind, value) {
        (Kind::Message(message), value) => Proto::Message(to_message(value, message)?),
        (Kind::Bool, Value::Boolean(truth)) => Proto::Bool(*truth),
        (Kind::String, Value::String(text)) => Proto::String(text.to_string()),
        (Kind::Bytes, Value::Bytes(bytes)) => Proto::Bytes(bytes.clone()),
        (Kind::Float, value) => Proto::F32(super::adapt::to_float(value.as_f64().unwrap_or(0.0))?),
        (Kind::Double, value) => Proto::F64(value.as_f64().unwrap_or(0.0)),
        (Kind::Enum(symbols), Value::String(text)) => {
            let symbol =
                symbols.get_value_by_name(text).ok_or_else(|| format!("{text} is no symbol of the enum"))?;
            Proto::EnumNumber(symbol.number())
        }
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, _) => Proto::I32(integer()? as i32),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, _) => Proto::I64(integer()?),
        (Kind::Uint32 | Kind::Fixed32, _) => {
            Proto::U32(integer()?.try_into().map_err(|_| format!("{value:?} does not fit uint32"))?)
        }
        (Kind::Uint64 | Kind::Fixed64, _) => Proto::U64(integer()? as u64),
        _ => return Err(CodecError::new(format!("{value:?} does not fit its field"))),
    })
}

/// Returns the `.proto` text of a SQL type, with ksqlDB's message names.
pub fn define(kind: &SqlType, name: Option<&str>, nulls: Nulls) -> Result<String, SchemaError> {
    define_with(kind, name, nulls, false)
}

/// Like [`define`]. With `annotated`, decimal fields declare their precision and scale.
pub fn define_with(
    kind: &SqlType,
    name: Option<&str>,
    nulls: Nulls,
    annotated: bool,
) -> Result<String, SchemaError> {
    let mut imports = std::collections::BTreeSet::new();
    if nulls == Nulls::Wrapped {
        imports.insert("google/protobuf/wrappers.proto");
    }
    let SqlType::Struct(fields) = kind else {
        return Err(SchemaError::new("Protobuf has messages alone, no single values"));
    };

    let mut count = 0;
    let full = name.unwrap_or("ConnectDefault1");
    let (package, name) = full.rsplit_once('.').unwrap_or(("", full));
    let package = if package.is_empty() { String::new() } else { format!("package {package};\n") };
    let body = define_message(fields, name, nulls, annotated, &mut imports, &mut count)?;
    let imports: String = imports.into_iter().map(|file| format!("import \"{file}\";\n")).collect();
    Ok(format!("syntax = \"proto3\";\n{package}\n{imports}{body}"))
}

/// Returns the well-known wrapper message of a scalar type.
fn wrapper(kind: &SqlType) -> Option<&'static str> {
    Some(match kind {
        SqlType::Boolean => "google.protobuf.BoolValue",
        SqlType::Integer => "google.protobuf.Int32Value",
        SqlType::Bigint => "google.protobuf.Int64Value",
        SqlType::Double => "google.protobuf.DoubleValue",
        SqlType::String => "google.protobuf.StringValue",
        SqlType::Bytes => "google.protobuf.BytesValue",
        _ => return None,
    })
}

/// Returns the text of a message with its nested messages. Adds the files that it needs to `imports`. `count` numbers
/// the nested messages. `nulls` chooses whether scalar fields are wrapped, optional or plain. With `annotated`, a
/// decimal field declares its precision and scale in an option.
fn define_message(
    fields: &[Field],
    name: &str,
    nulls: Nulls,
    annotated: bool,
    imports: &mut std::collections::BTreeSet<&'static str>,
    count: &mut usize,
) -> Result<String, SchemaError> {
    let (mut inner, mut lines) = (String::new(), String::new());
    for (index, Field { name, kind }) in fields.iter().enumerate() {
        let valid = name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !valid {
            return Err(SchemaError::new(format!(
                "Schema is not compatible with Protobuf: Illegal name: {name}"
            )));
        }
        let mut type_name = |kind: &SqlType| -> Result<String, SchemaError> {
            Ok(match kind {
                SqlType::Boolean => "bool".to_owned(),
                SqlType::Integer => "int32".to_owned(),
                SqlType::Bigint => "int64".to_owned(),
                SqlType::Double => "double".to_owned(),
                SqlType::String => "string".to_owned(),
                SqlType::Bytes => "bytes".to_owned(),
                SqlType::Decimal { .. } => {
                    imports.insert("confluent/type/decimal.proto");
                    "confluent.type.Decimal".to_owned()
                }
                SqlType::Date => {
                    imports.insert("google/type/date.proto");
                    "google.type.Date".to_owned()
                }
                SqlType::Time => {
                    imports.insert("google/type/timeofday.proto");
                    "google.type.TimeOfDay".to_owned()
                }
                SqlType::Timestamp => {
                    imports.insert("google/protobuf/timestamp.proto");
                    "google.protobuf.Timestamp".to_owned()
                }
                SqlType::Struct(fields) => {
                    // The numbers of nested messages start at 2, after the outermost message.
                    *count += 1;
                    let name = format!("ConnectDefault{}", *count + 1);
                    inner.push_str(&define_message(fields, &name, nulls, annotated, imports, count)?);
                    name
                }
                other => {
                    return Err(SchemaError::new(format!(
                        "Protobuf has no {other} inside another list or map"
                    )));
                }
            })
        };

        let options = match if let SqlType::Array(item) | SqlType::Map(_, item) = kind { item } else { kind }
        {
            SqlType::Decimal { precision, scale } if annotated => format!(
                r#" [(confluent.field_meta) = {{ params: [{{ key: "precision", value: "{precision}" }}, {{ key: "scale", value: "{scale}" }}] }}]"#
            ),
            _ => String::new(),
        };

        let number = format!("{}{options}", index + 1);
        let line = match kind {
            SqlType::Array(item) => format!("  repeated {} {name} = {number};\n", type_name(item)?),
            SqlType::Map(key, value) => {
                format!("  map<{}, {}> {name} = {number};\n", type_name(key)?, type_name(value)?)
            }
            SqlType::Struct(_) => format!("  {} {name} = {number};\n", type_name(kind)?),
            kind => {
                let (word, kind) = match (nulls, wrapper(kind)) {
                    (Nulls::Wrapped, Some(wrapper)) => ("", wrapper.to_owned()),
                    (Nulls::Optional, Some(_)) => ("optional ", type_name(kind)?),
                    _ => ("", type_name(kind)?),
                };
                format!("  {word}{kind} {name} = {number};\n")
            }
        };

        lines.push_str(&line);
        imports.extend((!options.is_empty()).then_some("confluent/meta.proto"));
    }
    Ok(format!("message {name} {{\n{lines}{inner}}}\n"))
}
