//! The Streams DSL: streams, tables and their operators.
//!
//! Each operator adds a node to a [`graph`]. The topology is built from the complete graph, because a later
//! operator can change an earlier one: a join forces the table that it reads to be materialized.

pub(crate) mod aggregate;
pub(crate) mod asynchronous;
pub(crate) mod builder;
pub(crate) mod cogroup;
pub(crate) mod foreign_key;
pub(crate) mod global;
pub(crate) mod graph;
pub(crate) mod options;
pub(crate) mod process;
pub(crate) mod repartition;
pub(crate) mod session;
pub(crate) mod sliding;
pub(crate) mod stream;
pub(crate) mod stream_join;
pub(crate) mod stream_table_join;
pub(crate) mod suppress;
pub(crate) mod table;
pub(crate) mod table_aggregate;
pub(crate) mod table_join;
pub(crate) mod table_source;
pub(crate) mod table_store;
mod to_stream;
pub(crate) mod windowed;
