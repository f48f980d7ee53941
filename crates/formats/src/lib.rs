//! Record formats shared by Connect, Streams, SQL and the console tools: Avro, Protobuf and JSON Schema with a schema registry.
//!
//! Applications use [`SchemaSerde`] with a [`RegistryClient`]. The hidden modules are shared with other crates of this
//! workspace and are not a stable API.
//!
//! To read the source, begin with `data`, which defines SQL types and values, and `codec`, which maps each format's
//! schemas to those types and its data to those values. `client` fetches schemas from a registry. `schema_serde`,
//! `plain` and `text` combine the two for applications, for the console and for Kafka's console tools.

#[doc(hidden)]
pub mod captured;
mod client;
#[doc(hidden)]
pub mod codec;
#[doc(hidden)]
pub mod data;
mod error;
#[doc(hidden)]
pub mod interruption;
mod message_error;
#[doc(hidden)]
pub mod plain;
#[doc(hidden)]
pub mod regex;
mod schema_serde;
#[doc(hidden)]
pub mod text;

pub use client::{RegisteredSchema, RegistryClient, SchemaChoice};
pub use error::{Error, Result};
pub use schema::{Definition, Kind};
pub use schema_serde::SchemaSerde;
#[doc(hidden)]
pub use wire::schema_id;
