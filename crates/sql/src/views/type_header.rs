//! The header that gives sinks the types of a view's records, as Connect's sources write it.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::BytesMut;
use client::RecordHeader;
use formats::captured::{SCHEMA_HEADER, SchemaEntry, VIEW_SCHEMA_NAME};
use formats::schema_id::Part;
use serde_json::{Value as Json, json};
use standard_sql::views::{Type, TypedColumn};

use super::state;

/// The most digits of a decimal in Iceberg and Parquet. Sinks store a longer one as text.
const LAKE_PRECISION_MAX: u8 = 38;
/// The most decimal places that leave twelve of those digits for the whole part.
const LAKE_SCALE_MAX: i8 = 26;

/// A schema of Connect, as `JsonConverter` writes it.
pub(crate) struct Schema {
    pub(crate) hash: String,
    pub(crate) json: String,
}

pub(crate) struct TypeHeader {
    /// The schema of the keys, or `None` if the key is no part of the row.
    key: Option<Schema>,
    value: Schema,
}

/// Buffers that let a header reuse the memory of the previous header, once that has been sent.
#[derive(Default)]
pub(crate) struct HeaderBuffers {
    text: String,
    bytes: BytesMut,
}

fn named(kind: &str, name: &str) -> Json {
    json!({"type": kind, "name": name, "version": 1})
}

fn structure<'a>(fields: impl Iterator<Item = (&'a String, &'a Type)>) -> Json {
    let field = |(name, kind): (&String, &Type)| {
        let mut field = schema_of(kind);
        field["field"] = name.as_str().into();
        field
    };
    json!({"type": "struct", "fields": Vec::from_iter(fields.map(field))})
}

/// Returns the schema of a decimal. A precision beyond what lakes store is left out, so that a sink chooses its own
/// widest decimal: the precision of a sum or a quotient is only the most that could be computed.
fn decimal(precision: u8, scale: i8) -> Json {
    let mut schema = named("bytes", "org.apache.kafka.connect.data.Decimal");
    schema["parameters"] = json!({"scale": scale.to_string()});
    if precision <= LAKE_PRECISION_MAX || scale > LAKE_SCALE_MAX {
        schema["parameters"]["connect.decimal.precision"] = precision.to_string().into();
    }
    schema
}

/// Returns the Connect schema for a type. This is the inverse of how a captured table gets its types.
fn schema_of(kind: &Type) -> Json {
    let plain = |kind: &str| json!({"type": kind});
    let mut schema = match kind {
        Type::Boolean => plain("boolean"),
        Type::Int8 | Type::UInt8 | Type::Int16 => plain("int16"),
        Type::Int32 => plain("int32"),
        Type::Int64 | Type::UInt32 | Type::UInt64 => plain("int64"),
        Type::Float32 => plain("float"),
        Type::Float64 => plain("double"),
        Type::Decimal(precision, scale) | Type::WideDecimal(precision, scale) => decimal(*precision, *scale),
        Type::Bytes | Type::LargeBytes | Type::BytesView => plain("bytes"),
        Type::Date => named("int32", "io.debezium.time.Date"),
        Type::Time(_) => named("int64", "io.debezium.time.MicroTime"),
        Type::Timestamp(_, None) => named("int64", "io.debezium.time.MicroTimestamp"),
        Type::Timestamp(_, Some(_)) => named("string", "io.debezium.time.ZonedTimestamp"),
        Type::Array(item) => json!({"type": "array", "items": schema_of(item)}),
        Type::Map(_, item) => json!({"type": "map", "keys": plain("string"), "values": schema_of(item)}),
        Type::Struct(_) if kind.is_document() => named("string", "io.debezium.data.Json"),
        Type::Struct(fields) => structure(fields.iter().map(|(name, kind)| (name, kind))),
        Type::Null | Type::Text | Type::LargeText | Type::TextView | Type::Interval | Type::Duration(_) => {
            plain("string")
        }
    };
    schema["optional"] = true.into();
    schema
}

impl Schema {
    fn of<'a>(columns: impl Iterator<Item = &'a TypedColumn>) -> Self {
        let mut row = structure(columns.map(|column| (&column.name, &column.kind)));
        row["name"] = VIEW_SCHEMA_NAME.into();
        let json = row.to_string();
        let hash = BASE64_URL_SAFE_NO_PAD.encode(&state::hash(json.as_bytes()).to_be_bytes()[..12]);
        Self { hash, json }
    }
}

impl TypeHeader {
    pub(crate) fn new(columns: &[TypedColumn], key: Option<&[usize]>) -> Self {
        Self {
            key: key.map(|key| Schema::of(key.iter().map(|column| &columns[*column]))),
            value: Schema::of(columns.iter()),
        }
    }

    /// Returns the schemas, which must be stored before the first record with this header is sent.
    pub(crate) fn schemas(&self) -> impl Iterator<Item = &Schema> {
        self.key.iter().chain([&self.value])
    }

    /// Returns the headers of a record, which are none if neither part has a schema.
    pub(crate) fn headers(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        buffers: &mut HeaderBuffers,
    ) -> Vec<RecordHeader> {
        let HeaderBuffers { text, bytes: shared } = buffers;
        text.clear();
        for (part, schema, bytes) in
            [(Part::Key, self.key.as_ref(), key), (Part::Value, Some(&self.value), value)]
        {
            if let Some((schema, bytes)) = schema.zip(bytes) {
                SchemaEntry::new(true, &schema.hash, crc_fast::crc32_iscsi(bytes)).append_to(text, part);
            }
        }
        if text.is_empty() {
            return Vec::new();
        }
        shared.extend_from_slice(text.as_bytes());
        vec![RecordHeader { key: SCHEMA_HEADER.into(), value: Some(shared.split().freeze()) }]
    }
}
