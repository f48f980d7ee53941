//! The shared codecs and casts, on types written in SQL.

mod avro;
mod cast;
mod json_schema;
mod protobuf;
mod types;
