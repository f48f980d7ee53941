//! The part of a server that only ksqlDB's dialect needs: it prepares statements for the engine, and runs their queries.
//!
//! Begin with [`statement_execution`] and [`client_queries`], and go on with [`persistent_queries`], [`push_query`] and [`pull_query`].
//! [`entities`] formats the responses, and each other module is one step or check of a statement or a query.

mod audit;
pub(crate) mod client_queries;
pub(crate) mod dropped_tables;
pub(crate) mod entities;
pub(crate) mod guarantee;
pub(crate) mod headless;
pub(crate) mod join_backlog;
pub(crate) mod key_framing;
pub(crate) mod persistent_queries;
pub(crate) mod processing_log;
pub(crate) mod pull_query;
pub(crate) mod push_query;
mod query_findings;
pub(crate) mod sink_retention;
pub(crate) mod statement_execution;
pub(crate) mod statement_inputs;
pub(crate) mod table_inference;
pub(crate) mod topic_ids;
