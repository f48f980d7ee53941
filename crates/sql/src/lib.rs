//! SQL over streams: ksqlDB's language for Kafka's topics.
//!
//! ```text
//! text ──► syntax trees ──► engine (what is there, what runs) ──► query ──► a topology of `streams`
//!                                                                  └──► expression, functions, aggregates ──► data
//! ```
//! Invariant: the engine has no clock, no thread and no broker. The same statements over the same records give the same results,
//! on the test driver of `streams` as in a cluster.

mod aggregates;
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
mod predicate;
mod problems;
pub mod prompt;
mod query;
mod schema;
pub mod script;
mod server;
mod settings;
mod text;

pub use data::types::{Field, SqlType};
pub use error::{Error, ErrorKind, Result};
pub use laptop::{Beside, STACK_BYTES, beside_node, beside_node_with, registry_on_demand};
pub use predicate::{Candidate, Predicate};
pub use server::{Options, Server};
