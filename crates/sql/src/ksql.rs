//! ksqlDB's dialect. Its syntax, expressions and functions are in the crate `ksql_language`.
//!
//! ```text
//! statement ──► engine (catalog, running queries) ──► streaming_query ──► a topology of `streams`
//!     └───────► pull_plan ──► pull_executor ──► the operators of `standard_sql`
//! ```
//! Invariant: only [`runtime`] has a clock, threads and a broker. The same statements over the same records give the same results,
//! on the test driver of `streams` as in a cluster.

#[cfg(test)]
pub(crate) mod budget_tests;
pub(crate) mod catalog;
#[cfg(test)]
pub(crate) mod conformance_tests;
pub(crate) mod engine;
pub(crate) mod function_reference;
pub(crate) mod insert_values;
pub(crate) mod pull_executor;
pub(crate) mod pull_plan;
pub(crate) mod runtime;
pub(crate) mod schema_inference;
pub(crate) mod stored_plan;
pub(crate) mod streaming_query;
pub(crate) mod user_functions;
