//! The SQL server: ksqlDB's dialect and standard SQL over Kafka's topics.
//!
//! A program that embeds the server begins with [`Server`] and [`Options`]. Items that this documentation hides serve the program
//! `ottla`, and are not a stable API.
//!
//! ```text
//!  prompt ──► server::rest      postgres             the protocols, each for both dialects
//!                   └─────┬────────┘
//!                       server                       sessions, permissions, and the log of statements
//!           ┌─────────────┼─────────────┐
//!         ksql        standard ◄───── views          ksqlDB's dialect; standard SQL's queries; its views and tables
//!           └─────────────┼─────────────┘
//!           storage, record_formats, data            tables on disk; records as rows; values
//! ```
//! To read the source, begin with `server`, and go on with the dialect that interests you: `ksql`, or `standard` and
//! then `views`. The languages themselves are in the crates `ksql_language` and `standard_sql`.
//!
//! Without the feature `analytics`, `standard` and `views` are replaced by modules that refuse their statements.

#![cfg_attr(
    not(feature = "analytics"),
    expect(
        dead_code,
        reason = "the shared modules keep what only standard SQL and DataFusion's operators call"
    )
)]

mod data;
mod http_client;
mod ksql;
mod postgres;
mod processing_errors;
#[doc(hidden)]
pub mod prompt;
mod record_formats;
mod server;
mod settings;
#[cfg_attr(not(feature = "analytics"), path = "standard/absent.rs")]
mod standard;
mod storage;
#[cfg_attr(not(feature = "analytics"), path = "views/absent.rs")]
mod views;

use ksql_language::{
    aggregates, budget, clock_and_random, error, expression, functions, plan_size, plan_version, syntax,
    table_functions,
};

pub use data::types::{Field, SqlType};
pub use error::{Error, ErrorKind, Result};
pub use formats::data::value::Value;
pub use ksql::user_functions::Function;
#[doc(hidden)]
pub use ksql_language::{Candidate, Predicate, STACK_BYTES, script};
#[doc(hidden)]
pub use server::embedded::{Beside, beside_node, beside_node_with, registry_on_demand};
pub use server::{Options, Server};

const NEEDS_ANALYTICS: &str = "Standard SQL and Parquet output need a build with the feature `analytics`.";
