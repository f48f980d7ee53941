//! The serialization formats of topics, one per file.
//!
//! Invariant: a codec reads back what it wrote. Unreadable data gives an error, never a wrong value.

pub(crate) mod column_scan;
pub(crate) mod delimited;
mod envelopes;
pub(crate) mod json;
pub(crate) mod json_column_inference;
pub(crate) mod json_scan;
mod kafka;
pub(crate) mod schema_registry;

#[cfg(test)]
mod codec_tests;

use std::borrow::Cow;

use bytes::Bytes;
pub(crate) use envelopes::{DeleteMarker, Envelopes};
pub(crate) use formats::codec::Nulls;
use formats::codec::{CodecError, avro, json_schema, protobuf};
use registry::Kind;
use schema_registry::{Bare, Readers, Registered, SchemasRef};

use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, Result};

/// The formats by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Format {
    /// No columns at all.
    None,
    Kafka,
    Delimited,
    Json,
    /// Avro, Protobuf and JSON_SR use a schema registry.
    Avro,
    Protobuf,
    JsonSr,
    /// Protobuf without a registry: the schema is derived from the columns.
    ProtobufNosr,
}

const NAMES: &[(&str, Format)] = &[
    ("NONE", Format::None),
    ("KAFKA", Format::Kafka),
    ("DELIMITED", Format::Delimited),
    ("JSON", Format::Json),
    ("AVRO", Format::Avro),
    ("PROTOBUF", Format::Protobuf),
    ("JSON_SR", Format::JsonSr),
    ("PROTOBUF_NOSR", Format::ProtobufNosr),
];

impl Format {
    pub(crate) fn of(name: &str) -> Result<Self> {
        let found = NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, format)| *format).ok_or_else(|| {
            let near = crate::error::did_you_mean(name, NAMES.iter().map(|(name, _)| *name));
            Error::statement(format!("Unknown format: {name}.{near}"))
        })
    }

    pub(crate) fn name(self) -> &'static str {
        NAMES.iter().find(|(_, format)| *format == self).expect("the table has all formats").0
    }

    /// Returns whether a single column can be unwrapped, and whether it can be wrapped.
    fn wraps(self) -> (bool, bool) {
        match self {
            Self::None | Self::Kafka | Self::Delimited => (true, false),
            Self::Json | Self::Avro | Self::JsonSr => (true, true),
            Self::Protobuf | Self::ProtobufNosr => (false, true),
        }
    }

    /// Returns the schema type, if the format uses a registry.
    pub(crate) fn registers(self) -> Option<Kind> {
        match self {
            Self::Avro => Some(Kind::Avro),
            Self::Protobuf => Some(Kind::Protobuf),
            Self::JsonSr => Some(Kind::Json),
            _ => None,
        }
    }

    /// Refuses a type that the format cannot hold.
    fn check_type(self, kind: &SqlType) -> Result<()> {
        let refused = || {
            let (format, kind) = (self.name(), kind.base());
            Err(Error::statement(format!("The '{format}' format does not support type '{kind}'")))
        };
        match (self, kind) {
            (
                Self::Kafka,
                SqlType::Integer | SqlType::Bigint | SqlType::Double | SqlType::String | SqlType::Bytes,
            ) => Ok(()),
            (Self::Kafka, _) => refused(),
            (Self::Delimited, SqlType::Array(_) | SqlType::Map(..) | SqlType::Struct(_)) => refused(),
            (Self::Delimited | Self::None, _) => Ok(()),
            (Self::Avro, SqlType::Map(key, value)) => {
                self.check_type(key)?;
                self.check_type(value)
            }
            (_, SqlType::Map(key, _)) if **key != SqlType::String => {
                Err(Error::statement(format!("{} only supports MAP types with STRING keys", self.name())))
            }
            (_, SqlType::Array(inner) | SqlType::Map(_, inner)) => self.check_type(inner),
            (_, SqlType::Struct(fields)) => fields.iter().try_for_each(|field| self.check_type(&field.kind)),
            _ => Ok(()),
        }
    }
}

/// How [`Nulls`] is stored in the command topic.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(remote = "Nulls")]
enum StoredNulls {
    Empty,
    Optional,
    Wrapped,
}

/// A format with its options. Views store it in the command topic.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Encoding {
    pub(crate) format: Format,
    /// The delimiter of DELIMITED.
    pub(crate) delimiter: char,
    /// Whether a single column is wrapped in an object; `None` uses the default.
    pub(crate) wrap: Option<bool>,
    /// The id of the registered schema to write with, instead of one derived from the columns.
    pub(crate) schema_id: Option<i32>,
    /// The id of the subject's latest schema when the source was declared. It has the aliases, defaults and numbers of the columns.
    pub(crate) reader_id: Option<i32>,
    /// The name of the schema's record or message.
    pub(crate) full_name: Option<String>,
    /// The representation of nulls in Protobuf.
    #[serde(with = "StoredNulls")]
    pub(crate) nulls: Nulls,
    /// Whether an Avro value that is only `bytes` starts with its length. Confluent's serializers omit it, and so do sources
    /// created since format 4 of the command topic.
    pub(crate) has_length_prefix: bool,
    /// The change-event envelopes around the records. Only a table whose columns were
    /// [inferred](crate::ksql::schema_inference::InferredTable) has any.
    #[serde(default, skip_serializing_if = "Envelopes::is_empty")]
    pub(crate) envelopes: Envelopes,
    /// Whether this is the encoding of a captured table's keys, which may be JSON or Avro.
    #[serde(skip)]
    pub(crate) is_captured_key: bool,
}

impl Encoding {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            format,
            delimiter: ',',
            wrap: None,
            schema_id: None,
            reader_id: None,
            full_name: None,
            nulls: Nulls::Empty,
            has_length_prefix: false,
            envelopes: Envelopes::default(),
            is_captured_key: false,
        }
    }

    /// Returns the encoding that a query's result inherits from its source.
    pub(crate) fn inherited(&self) -> Self {
        Self { delimiter: self.delimiter, nulls: self.nulls, ..Self::new(self.format) }
    }

    /// Returns whether the columns are wrapped in a record.
    pub(crate) fn is_wrapped(&self, columns: usize, is_key: bool) -> bool {
        columns != 1 || self.wrap.unwrap_or(!is_key || !self.format.wraps().0)
    }
}

/// Serializes and deserializes the columns of a row.
pub(crate) trait Codec: Send + Sync {
    /// Returns a field of the record's registered schema that a reader of the `used` columns would miss.
    fn omitted_field(&self, _record: &Bytes, _used: &[bool]) -> Option<String> {
        None
    }

    /// Serializes the values; `None` is a null key or value.
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError>;

    /// Deserializes the values. The data of a consumed record passes through [`prefixed`] first.
    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError>;

    /// Returns the data with the schema id of `header` in front of it, if the format has schema ids.
    fn add_prefix(&self, data: &Bytes, _header: &[u8]) -> Result<Bytes, CodecError> {
        Ok(data.clone())
    }

    /// Whether the codec writes the very bytes that it has read, so that a schema id header still describes them.
    fn is_verbatim(&self) -> bool {
        false
    }

    /// Like `write`, for a result that is freed soon; see [`crate::data::slab`].
    fn write_transient(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        self.write(values)
    }

    /// Like `read`, into the start of `values`, whose further entries may remain. A column that is not `used` is checked, but its entry
    /// may stay as it was, or null if there was none.
    fn read_used(&self, bytes: &Bytes, _used: &[bool], values: &mut Vec<Value>) -> Result<(), CodecError> {
        self.read(bytes).map(|read| *values = read)
    }

    /// Plans how to read the `used` columns of all records that have the same writer schema as `record`.
    fn layout(&self, _record: &Bytes, _used: &[bool]) -> Option<column_scan::Layout> {
        None
    }

    /// Whether a record's value is a change event that deletes its row, as a tombstone does.
    fn is_delete(&self, _bytes: &Bytes) -> bool {
        false
    }

    /// Whether these values are written as a null.
    fn is_null(&self, _values: &[Value]) -> bool {
        false
    }
}

/// Returns a key or value in the form that `codec` reads. `header` is the value of its schema id header.
#[inline]
pub(crate) fn prefixed<'a>(
    codec: &dyn Codec,
    data: &'a Bytes,
    header: Option<&[u8]>,
) -> Result<Cow<'a, Bytes>, CodecError> {
    match header {
        Some(header) => codec.add_prefix(data, header).map(Cow::Owned),
        None => Ok(Cow::Borrowed(data)),
    }
}

/// Refuses columns that the format cannot hold. `is_key` says whether they are the columns of a key or of a value.
pub(crate) fn check(encoding: &Encoding, columns: &[Field], is_key: bool) -> Result<()> {
    let format = encoding.format;
    let shown = || {
        columns
            .iter()
            .map(|column| format!("`{}` {}", column.name, column.kind))
            .collect::<Vec<_>>()
            .join(", ")
    };
    match format {
        Format::None if !columns.is_empty() => {
            return Err(Error::statement(format!(
                "The 'NONE' format can only be used when no columns are defined. Got: [{}]",
                shown()
            )));
        }
        Format::Kafka if columns.len() > 1 => {
            return Err(Error::statement(format!(
                "The 'KAFKA' format only supports a single field. Got: [{}]",
                shown()
            )));
        }
        _ => {}
    }

    if is_key && let Some(map) = columns.iter().find(|column| column.kind.has_map()) {
        return Err(Error::statement(format!(
            "Map keys, including types that contain maps, are not supported, for equal maps may have different bytes. \
             Key column name: `{}`. Column type: {}.",
            map.name, map.kind
        )));
    }

    columns.iter().try_for_each(|column| format.check_type(&column.kind))?;

    // Deriving the schema finds the columns that Avro or Protobuf cannot express.
    let row = || SqlType::Struct(columns.into());
    match format {
        Format::Avro if encoding.is_wrapped(columns.len(), is_key) => {
            avro::define(&row(), None).map_err(Error::statement)?;
        }
        Format::Protobuf | Format::ProtobufNosr => {
            protobuf::define(&row(), None, encoding.nulls).map_err(Error::statement)?;
        }
        _ => {}
    }

    // `wrap` says whether a single column is wrapped in a record. `wraps` returns whether the format allows the
    // unwrapped form, and whether it allows the wrapped form.
    match encoding.wrap {
        Some(false) if is_key && matches!(columns, [Field { kind: SqlType::Struct(_), .. }]) => Ok(()),
        Some(_) if columns.len() != 1 && !is_key => {
            Err(Error::statement("'WRAP_SINGLE_VALUE' is only valid for single-field value schemas"))
        }
        Some(wrap) if !(if wrap { format.wraps().1 } else { format.wraps().0 }) => Err(Error::statement(
            format!("Format '{}' does not support 'WRAP_SINGLE_VALUE' set to '{wrap}'.", format.name()),
        )),
        _ => Ok(()),
    }
}

/// Returns the codec for these columns of a topic's keys (`is_key`) or values.
pub(crate) fn codec(
    encoding: &Encoding,
    columns: &[Field],
    is_key: bool,
    topic: &str,
    schemas: &SchemasRef,
) -> Result<Box<dyn Codec>> {
    check(encoding, columns, is_key)?;

    // A captured table is one whose topic holds a database's change events. Its keys may be JSON or Avro.
    if encoding.is_captured_key {
        return Ok(Box::new(envelopes::CapturedKey(Readers::new(schemas))));
    }
    if !encoding.envelopes.is_empty() {
        return Ok(Box::new(envelopes::Enveloped::new(encoding, columns, is_key, topic, schemas)?));
    }

    let wrapped = encoding.is_wrapped(columns.len(), is_key);
    if let Some(kind) = encoding.format.registers()
        && !columns.is_empty()
    {
        let subject = schema_registry::subject(topic, is_key);
        return Ok(Box::new(Registered::new(kind, columns, wrapped, encoding, schemas, subject)));
    }
    Ok(match encoding.format {
        Format::None => Box::new(Nothing),
        _ if columns.is_empty() && is_key => Box::new(Nothing),
        Format::Kafka => Box::new(kafka::Kafka(columns.first().map(|column| column.kind.clone()))),
        Format::Delimited => Box::new(delimited::Delimited::new(encoding.delimiter, columns)),
        Format::Json => Box::new(json::Json::new(columns, wrapped)),
        Format::ProtobufNosr => Box::new(Bare::new(columns, encoding.nulls).map_err(Error::statement)?),
        // Without columns there is nothing to register.
        Format::Avro | Format::Protobuf | Format::JsonSr => Box::new(Nothing),
    })
}

/// The codec without columns, which ignores any data.
struct Nothing;

impl Codec for Nothing {
    fn write(&self, _: &[Value]) -> Result<Option<Bytes>, CodecError> {
        Ok(None)
    }

    fn read(&self, _: &Bytes) -> Result<Vec<Value>, CodecError> {
        Ok(Vec::new())
    }

    fn is_null(&self, _: &[Value]) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn columns(schema: &str) -> Vec<Field> {
        let elements = crate::syntax::parser::elements(schema).unwrap();
        elements.into_iter().map(|element| Field { name: element.name, kind: element.kind }).collect()
    }

    #[test]
    fn formats_refuse_what_they_cannot_hold() {
        let check = |format: &str, schema: &str, is_key: bool, expect: &str| {
            let encoding = Encoding::new(Format::of(format).unwrap());
            let found = check(&encoding, &columns(schema), is_key)
                .map_or_else(|error| error.message, |()| "fine".into());
            assert!(found.starts_with(expect), "{found}");
        };
        check("json", "A ARRAY<INT>", false, "fine");
        check("json", "A MAP<INT, INT>", false, "JSON only supports MAP types with STRING keys");
        check("JSON", "A MAP<STRING, INT>", true, "Map keys");
        check("KAFKA", "A BOOLEAN", true, "The 'KAFKA' format does not support type 'BOOLEAN'");
        check("KAFKA", "A INT, B INT", true, "The 'KAFKA' format only supports a single field.");
        check("DELIMITED", "A STRUCT<B INT>", false, "The 'DELIMITED' format does not support type 'STRUCT'");
        check("NONE", "A INT", true, "The 'NONE' format");
        assert_eq!(Format::of("JSN").unwrap_err().message, "Unknown format: JSN. Did you mean JSON?");
    }
}
