//! Standard SQL on Apache DataFusion, with PostgreSQL's names, types and catalog.
//!
//! ```text
//! text ──► syntax (checks, rewrites) ──► DataFusion's planner ──► subqueries, arithmetic ──► its optimizer ──► joins ──► query
//!                                           └──► scan (the caller's tables), catalog, functions
//! ```
//! Invariants: a statement reads only the tables that the caller supplies; no file format or object store is registered. Where
//! DataFusion's result would differ from the standard's, the statement is rewritten or refused.
//!
//! No type of DataFusion or Arrow is part of the interface.

mod arithmetic;
mod batch;
mod bounds;
mod catalog;
mod error;
mod functions;
mod joins;
mod parquet_writer;
mod query;
mod scan;
mod session;
mod size_limits;
mod subqueries;
mod syntax;
mod types;
mod values;

pub use batch::{Batch, BatchBuilder, ColumnBuilder};
pub use bounds::Bounds;
pub use catalog::{CatalogUse, Listing};
pub use error::{Error, Result};
pub use parquet_writer::ParquetWriter;
pub use query::Query;
pub use scan::{Reader, Scan, Table};
pub use session::{Environment, Limits};
pub use syntax::{Parameter, Statement};
pub use types::Column;
