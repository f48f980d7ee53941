//! SQL over streams: ksqlDB's language for Kafka's topics.
//!
//! ```text
//! text ──► syntax trees ──► engine (catalog, running queries) ──► query ──► a topology of `streams`
//!               └──► plan ──► batch (pull queries) ──► sorted        └──► expression, functions, aggregates ──► data
//! ```
//! Invariant: the engine has no clock, no thread and no broker. The same statements over the same records give the same results,
//! on the test driver of `streams` as in a cluster.

mod aggregates;
mod batch;
mod catalog;
mod chance;
#[cfg(test)]
mod conformance;
mod data;
mod engine;
mod error;
mod expression;
mod formats;
mod functions;
mod http;
mod inference;
mod insert;
mod laptop;
mod outline;
mod plan;
mod predicate;
mod problems;
pub mod prompt;
mod query;
mod sampling;
mod schema;
pub mod script;
mod server;
mod settings;
mod sorted;
mod table_functions;
mod table_store;
mod text;

pub use ::formats::data::value::Value;
pub use data::types::{Field, SqlType};
pub use error::{Error, ErrorKind, Result};
pub use functions::user::Function;
pub use laptop::{Beside, STACK_BYTES, beside_node, beside_node_with, registry_on_demand};
pub use predicate::{Candidate, Predicate};
pub use server::{Options, Server};
