//! A schema registry: serialisers ask it which schema a message was written with, and it refuses schemas that old readers cannot take.
//!
//! ```text
//! rest ──► registry (subjects, versions, ids: a value) ──► records ──► log (the topic `_schemas`)
//!              │                                             ▲ replayed: the registry is what its records say
//!              └──► schema (Avro, Protobuf, JSON Schema) ──► compatibility
//! ```
//! Paths, answers, error codes and the topic's records are those of Confluent's registry, so that its clients work, and a registry
//! that was filled by one is read by the other.
//!
//! Invariant: an answer never says what could still be lost. A schema has its id once the record is acknowledged and read again.

mod compatibility;
mod error;
mod log;
mod record;
mod registry;
mod rest;
mod subject;

pub use compatibility::Level;
pub use error::{Error, Result};
pub use log::{Options, SchemaRegistry};
pub use registry::{Registered, Registry};
pub use rest::router;
pub use schema::{Definition, Kind, Reference, Schema};
pub use service::topic_log::{Entry, Journal, JournalOptions, Replay, Shared};
