//! Views in standard SQL: their statements, their catalog, and the operators that maintain the materialized ones.
//! Only [`runtime`], which runs them on a server, has a clock, threads and a broker.
//!
//! ```text
//! records ──► input ──► table_versions, watermark ──► dataflow (the other operators) ──► output ──► records
//!                             └──────────────────────────┴──► state, errors ◄─────────────┘
//! ```
//! Invariant: after each call of [`Dataflow::flush`], the output so far equals the view's SELECT over the records so far, without the
//! late ones.

mod aggregate;
mod captured;
mod captured_events;
mod catalog;
mod clock;
pub(crate) mod costs;
mod dataflow;
mod definition;
pub(crate) mod errors;
mod hold;
mod input;
mod join;
mod lists;
mod output;
mod recent;
pub(crate) mod runtime;
pub(crate) mod state;
pub(crate) mod statement;
mod stored_source;
mod table_versions;
#[cfg(test)]
mod tests;
mod top_n;
mod totals;
mod type_header;
pub(crate) mod watermark;
mod window;
mod window_functions;

pub(crate) use captured::Captured;
pub(crate) use captured_events::EventReader;
pub(crate) use catalog::{Change, Views};
pub(crate) use dataflow::Dataflow;
pub(crate) use definition::{Body, ColumnRule, Input, Materialized, Table, TopicIds, View, ViewId};
pub(crate) use input::{Feed, unreadable_row};
pub(crate) use runtime::ViewRuntime;
pub(crate) use stored_source::StoredSource;
pub(crate) use type_header::{HeaderBuffers, TypeHeader};
