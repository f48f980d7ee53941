//! The Elasticsearch and OpenSearch sink, with the settings of Confluent's connector.
//!
//! Invariant: a record counts as written only when the server has accepted it and all records before it. A repeated request changes nothing,
//! because every document has an id.

mod authentication;
mod deleted_indices;
mod document;
mod http_client;
mod sink;

pub(crate) use sink::PLUGIN as SINK;
