//! SQL over streams: ksqlDB's language for Kafka's topics.
//!
//! ```text
//! text ──► syntax trees ──► engine (catalog, running queries) ──► streaming_query ──► a topology of `streams`
//!               └──► pull_plan ──► pull_executor ──► `analytics`     └──► expression, functions, aggregates ──► data
//! ```
//! Syntax, expressions and functions are in the crate `ksql_language`.
//!
//! Invariant: the engine has no clock, no thread and no broker. The same statements over the same records give the same results,
//! on the test driver of `streams` as in a cluster.

#![cfg_attr(
    not(feature = "analytics"),
    expect(dead_code, reason = "joins, groups and sorts are planned, but not run")
)]

#[cfg(feature = "analytics")]
mod analytics_errors;
#[cfg(test)]
mod budget_tests;
mod catalog;
#[cfg(test)]
mod conformance_tests;
mod data;
mod embedded_server;
mod engine;
mod formats;
mod function_reference;
mod http_client;
mod insert_values;
mod json_column_inference;
mod processing_errors;
pub mod prompt;
mod pull_executor;
mod pull_plan;
mod schema;
mod schema_inference;
mod server;
mod settings;
mod sorted_runs;
#[cfg(feature = "analytics")]
mod standard_names;
mod state_dir;
mod stored_plan;
mod streaming_query;
mod table_store;
mod throttle;
mod user_functions;
#[cfg(feature = "analytics")]
mod views;
#[cfg(not(feature = "analytics"))]
#[path = "without_views.rs"]
mod views;

use ksql_language::{
    aggregates, budget, clock_and_random, error, expression, functions, plan_size, plan_version, syntax,
    table_functions,
};

pub use ::formats::data::value::Value;
pub use data::types::{Field, SqlType};
pub use embedded_server::{Beside, beside_node, beside_node_with, registry_on_demand};
pub use error::{Error, ErrorKind, Result};
pub use ksql_language::{Candidate, Predicate, STACK_BYTES, script};
pub use server::{Options, Server};
pub use user_functions::Function;

const NEEDS_ANALYTICS: &str = "Standard SQL and Parquet output need a build with the feature `analytics`.";
