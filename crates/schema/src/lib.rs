//! Avro, Protobuf and JSON Schema definitions: parsing and canonical forms, shared by `formats` and the registry.

mod canonical;
mod definition;
mod error;
pub mod protobuf;
#[cfg(feature = "server")]
mod server;

pub use definition::{Definition, Kind, Reference, Schema};
pub use error::{Error, Result};
#[cfg(feature = "server")]
pub use server::CONTENT_TYPE;
