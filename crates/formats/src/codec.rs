//! Maps Avro, Protobuf and JSON Schema to SQL types, and their data to values.

pub mod adapt;
pub mod avro;
pub(crate) mod avro_json;
pub(crate) mod avro_plain;
pub mod encoding_check;
mod expansion_limit;
pub mod json;
pub(crate) mod json_nulls;
pub mod json_schema;
pub mod json_validation;
pub mod protobuf;
#[doc(hidden)]
pub mod protobuf_exact;
pub(crate) mod protobuf_json;
pub(crate) mod protobuf_plain;
pub mod resolution;
pub mod varint;
pub mod wire_format;

use crate::data::{CastError, TimeError};

crate::message_error! {
    /// A schema that cannot be parsed, compiled or mapped to a SQL type, or a SQL type that no schema can express.
    pub struct SchemaError;
}

crate::message_error! {
    /// Data that cannot be decoded, or a value that cannot be encoded, with its schema.
    pub struct CodecError from SchemaError, CastError, TimeError;
}

/// How Protobuf represents a null.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Nulls {
    /// Zero, false or an empty string.
    #[default]
    Empty,
    /// An `optional` field that is absent.
    Optional,
    /// An absent wrapper message.
    Wrapped,
}
