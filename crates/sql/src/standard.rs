//! Queries in standard SQL. This module supplies the tables, and the crate `standard_sql` plans and runs the queries.
//!
//! Begin with [`query`].

pub(crate) mod captured_tables;
pub(crate) mod errors;
pub(crate) mod names;
pub(crate) mod query;

pub(crate) use standard_sql::TimeZone;
