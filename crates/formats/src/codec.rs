//! Maps Avro, Protobuf and JSON Schema to SQL types, and their data to values.

pub mod adapt;
pub mod avro;
pub(crate) mod avro_json;
mod expansion;
pub mod json;
pub mod json_schema;
pub(crate) mod json_validation;
pub mod prepared;
pub mod protobuf;
pub(crate) mod protobuf_json;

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
