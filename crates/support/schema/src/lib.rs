//! Avro, Protobuf and JSON Schema definitions: parsing and canonical forms, shared by `formats` and the registry.
//!
//! Read `definition` first, which calls `canonical` for the stored form of Avro. `protobuf` compiles and prints
//! `.proto` files.

mod canonical;
mod definition;
mod error;
#[cfg(feature = "server")]
mod error_conversions;
pub mod protobuf;

pub use definition::{Definition, Kind, Reference, Schema};
pub use error::{Error, Result};
#[cfg(feature = "server")]
pub use error_conversions::CONTENT_TYPE;
