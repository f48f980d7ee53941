//! Queries in standard SQL. This module supplies the tables, and the crate `standard_sql` plans and runs the queries.
//!
//! Begin with [`query`].

pub(crate) mod captured_tables;
pub(crate) mod errors;
pub(crate) mod names;
mod parquet_export;
pub(crate) mod query;

pub(crate) use captured_tables::CapturedTables;
pub(crate) use parquet_export::ParquetExport;
pub(crate) use query::SampledColumns;
pub(crate) use standard_sql::TimeZone;

/// Whether this build runs standard SQL.
pub(crate) const IS_AVAILABLE: bool = true;
