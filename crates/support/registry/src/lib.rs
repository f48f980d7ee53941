//! A schema registry. It stores schemas by id and subject for serializers, and rejects incompatible versions.
//!
//! ```text
//! rest ──► registry (subjects, versions, ids in memory) ──► topic_records ──► schemas_topic (`_schemas`)
//!              │                                             ▲ the state is replayed from the records
//!              └──► schema (Avro, Protobuf, JSON Schema) ──► compatibility, validation (of batches)
//! ```
//! Routes, responses, error codes and the topic's records match Confluent Schema Registry, so its clients
//! work and either registry can read the other's topic.
//!
//! Invariant: a response reports only durable state. A schema's id is returned after its record is
//! acknowledged and read back.
//!
//! To read the source, begin with `topic_records`, the stored format, and `registry`, the state that those records
//! build. `schemas_topic` connects the state to the topic, and `rest` serves it. `compatibility` compares two schemas,
//! and `validation` checks record batches for brokers.

mod compatibility;
mod error;
mod registry;
mod rest;
mod schemas_topic;
mod subject_context;
mod topic_records;
mod validation;

pub use compatibility::Level;
pub use error::{Error, Result};
pub use registry::{Registered, Registry};
pub use rest::router;
pub use schema::{Definition, Kind, Reference, Schema};
pub use schemas_topic::{Options, SchemaRegistry};
pub use service_runtime::topic_log::{Entry, Journal, JournalOptions, Replay, Shared};
pub use subject_context::topic_of;
