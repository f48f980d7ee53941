//! SQL over streams: ksqlDB's language for Kafka's topics.
//!
//! ```text
//! text ──► syntax trees ──► engine (catalog, running queries) ──► streaming_query ──► a topology of `streams`
//!               └──► pull_plan ──► pull_executor ──► `analytics`     └──► expression, functions, aggregates ──► data
//! ```
//! Invariant: the engine has no clock, no thread and no broker. The same statements over the same records give the same results,
//! on the test driver of `streams` as in a cluster.

#![cfg_attr(
    not(feature = "analytics"),
    expect(dead_code, reason = "joins, groups and sorts are planned, but not run")
)]

mod aggregates;
#[cfg(feature = "analytics")]
mod analytics_errors;
mod budget;
mod catalog;
mod clock_and_random;
#[cfg(test)]
mod conformance_tests;
mod data;
mod embedded_server;
mod engine;
mod error;
mod expression;
mod formats;
mod functions;
mod http_client;
mod insert_values;
mod json_column_inference;
mod plan_size;
mod processing_errors;
pub mod prompt;
mod pull_executor;
mod pull_plan;
mod schema;
mod schema_inference;
mod schemaless_filter;
pub mod script;
mod server;
mod settings;
mod sorted_runs;
mod state_dir;
mod stored_plan;
mod streaming_query;
mod syntax;
mod table_functions;
mod table_store;
mod throttle;

pub use ::formats::data::value::Value;
pub use data::types::{Field, SqlType};
pub use embedded_server::{Beside, STACK_BYTES, beside_node, beside_node_with, registry_on_demand};
pub use error::{Error, ErrorKind, Result};
pub use functions::user_defined::Function;
pub use schemaless_filter::{Candidate, Predicate};
pub use server::{Options, Server};

const NEEDS_ANALYTICS: &str = "Standard SQL and Parquet output need a build with the feature `analytics`.";
