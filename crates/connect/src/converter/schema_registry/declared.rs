//! The schemas that a sink gets for the types that Connect lacks, and for the properties that a JSON schema does not list.
//!
//! Debezium's names serve where they exist, because the sinks know them.

use formats::codec::json::members;
use formats::codec::protobuf_exact::Exact;
use serde_json::value::RawValue;

use crate::data::{Kind, Schema, SchemaRef};

/// The schema name of an INT64 of microseconds since the epoch in UTC.
pub const MICRO_INSTANT: &str = "ottla.time.MicroInstant";
/// The schema name of an INT64 of nanoseconds since the epoch in UTC.
pub const NANO_INSTANT: &str = "ottla.time.NanoInstant";
/// The schema name of an INT64 of nanoseconds since midnight.
pub const NANO_TIME: &str = "ottla.time.NanoTime";
/// The schema name of a STRING with a date, such as `2024-02-29`.
pub const ISO_DATE: &str = "ottla.time.IsoDate";
/// The schema parameter that marks a decimal as standing for an unsigned integer. JSON writes such a decimal as a
/// number.
pub(crate) const UNSIGNED: &str = "ottla.unsigned";
/// The schema parameter that marks a field which the JSON schema does not list, so that its type is inferred from its
/// values.
const UNLISTED: &str = "ottla.unlisted";
const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";
const JSON: &str = "io.debezium.data.Json";
/// The most unlisted properties of one object. The limit keeps the schema bounded if the property names are themselves
/// data.
const UNLISTED_MAX: usize = 1000;

/// The converter setting with which the worker chooses the [`Types`].
pub(crate) const SETTING: &str = "ottla.types";

/// How closely a converter follows the types of a registered schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Types {
    /// Types are mapped as Confluent's converters map them.
    Connect,
    /// Types are mapped exactly, except that a time keeps Connect's type if there is one, because a transform expects
    /// that type.
    DeclaredExceptTimes,
    /// All types are mapped exactly.
    Declared,
}

impl Types {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::DeclaredExceptTimes => "declared-except-times",
            Self::Declared => "declared",
        }
    }

    pub(super) fn parse(name: Option<&String>) -> Self {
        let is_named = |types: &Self| name.is_some_and(|name| name == types.name());
        [Self::Declared, Self::DeclaredExceptTimes].into_iter().find(is_named).unwrap_or(Self::Connect)
    }

    /// Applies Avro's `logicalType` to the schema that the codec gives it.
    pub(super) fn of_avro(self, schema: Schema, logical_type: Option<&str>) -> Schema {
        let name = match (logical_type, &schema.kind) {
            _ if self == Self::Connect => return schema,
            (Some("local-timestamp-millis"), Kind::Int64) if self == Self::Declared => {
                "io.debezium.time.Timestamp"
            }
            _ if schema.name.is_some() => return schema,
            (Some("timestamp-micros"), Kind::Int64) => MICRO_INSTANT,
            (Some("timestamp-nanos"), Kind::Int64) => NANO_INSTANT,
            (Some("local-timestamp-micros"), Kind::Int64) => "io.debezium.time.MicroTimestamp",
            (Some("local-timestamp-nanos"), Kind::Int64) => "io.debezium.time.NanoTimestamp",
            (Some("time-micros"), Kind::Int64) => "io.debezium.time.MicroTime",
            (Some("uuid"), Kind::String) => "io.debezium.data.Uuid",
            _ => return schema,
        };
        Schema { default: None, ..schema }.named(name)
    }

    /// Applies JSON Schema's `format`. An object without properties, which would lose them all, becomes JSON text.
    pub(super) fn of_json(self, schema: Schema, format: Option<&str>) -> Schema {
        match (format, &schema.kind) {
            _ if self == Self::Connect => schema,
            (Some("date-time"), Kind::String) => schema.named(ZONED_TIMESTAMP),
            (Some("date"), Kind::String) => schema.named(ISO_DATE),
            (_, Kind::Struct(fields)) if fields.is_empty() => {
                Schema { kind: Kind::String, ..schema }.named(JSON)
            }
            _ => schema,
        }
    }

    /// Returns the exact schema of a Protobuf type, or `None` if the schema that the codec infers is sufficient.
    pub(super) fn of_protobuf(self, kind: &prost_reflect::Kind) -> Option<Schema> {
        Some(match (Exact::of(kind).filter(|_| self != Self::Connect)?, self) {
            (Exact::Unsigned, _) => {
                Schema::decimal(0).parameter("connect.decimal.precision", "20").parameter(UNSIGNED, "true")
            }
            (Exact::Instant, Self::Declared) => Schema::string().named(ZONED_TIMESTAMP),
            (Exact::Instant, _) => Schema::timestamp(),
            (Exact::TimeOfDay, Self::Declared) => Schema::int64().named(NANO_TIME),
            (Exact::TimeOfDay, _) => Schema::time(),
            _ => Schema::string().named(JSON),
        })
    }
}

/// Returns the type for the JSON text of an unlisted property, or `None` for a null. Anything but a boolean or a number is text.
fn kind_of(text: &str) -> Option<Kind> {
    Some(match text.as_bytes().first()? {
        b'n' => return None,
        b't' | b'f' => Kind::Boolean,
        b'"' | b'[' | b'{' => Kind::String,
        _ if text.parse::<i64>().is_ok() => Kind::Int64,
        _ if text.contains(['.', 'e', 'E']) => Kind::Float64,
        _ => Kind::String,
    })
}

fn unlisted(kind: Kind) -> SchemaRef {
    Schema::of(kind).optional().parameter(UNLISTED, "true").into()
}

/// Returns the schema with the properties of a JSON value that it lacks, or `None` if it has them all. Invalid JSON is left to the codec.
pub(super) fn with_unlisted(schema: &SchemaRef, text: &str) -> Result<Option<SchemaRef>, String> {
    // The type of an unlisted property widens until it holds all values so far.
    if schema.parameters.contains_key(UNLISTED) {
        return Ok(match (&schema.kind, kind_of(text)) {
            (_, None) | (Kind::String, _) | (Kind::Float64, Some(Kind::Int64)) => None,
            (known, Some(kind)) if *known == kind => None,
            (Kind::Int64, Some(Kind::Float64)) => Some(unlisted(Kind::Float64)),
            _ => Some(unlisted(Kind::String)),
        });
    }

    let kind = match &schema.kind {
        Kind::Struct(_) => with_members(schema, text)?,
        Kind::Array(item) if has_struct(item) => {
            with_each(item, serde_json::from_str(text).unwrap_or_default())?.map(Kind::Array)
        }
        Kind::Map(key, value) if has_struct(value) => {
            let values = members(text).unwrap_or_default().into_iter().map(|(_, value)| value);
            with_each(value, values.collect())?.map(|value| Kind::Map(key.clone(), value))
        }
        _ => None,
    };
    Ok(kind.map(|kind| Schema { kind, ..(**schema).clone() }.into()))
}

fn has_struct(schema: &Schema) -> bool {
    match &schema.kind {
        Kind::Array(inner) | Kind::Map(_, inner) => has_struct(inner),
        kind => matches!(kind, Kind::Struct(_)),
    }
}

/// Like [`with_unlisted`], for the elements of an array or map, which share one schema.
fn with_each(schema: &SchemaRef, values: Vec<&RawValue>) -> Result<Option<SchemaRef>, String> {
    let mut extended = None;
    for value in values {
        extended = with_unlisted(extended.as_ref().unwrap_or(schema), value.get())?.or(extended);
    }
    Ok(extended)
}

/// Like [`with_unlisted`], for the members of an object.
fn with_members(schema: &Schema, text: &str) -> Result<Option<Kind>, String> {
    let mut changed = indexmap::IndexMap::<std::sync::Arc<str>, SchemaRef>::new();
    for (name, value) in members(text).unwrap_or_default() {
        let field = match schema.fields().get(&name) {
            Some(field) => with_unlisted(field, value.get())?,
            None => kind_of(value.get()).map(unlisted),
        };
        changed.extend(field.map(|field| (name.into(), field)));
    }
    if changed.is_empty() {
        return Ok(None);
    }

    let mut fields: indexmap::IndexMap<_, _> =
        schema.fields().iter().map(|(name, field)| (name.clone(), field.clone())).collect();
    fields.extend(changed);
    if fields.values().filter(|field| field.parameters.contains_key(UNLISTED)).count() > UNLISTED_MAX {
        return Err(format!(
            "an object has had more than {UNLISTED_MAX} properties that its schema does not list"
        ));
    }
    Ok(Some(Schema::structure(fields).kind))
}
