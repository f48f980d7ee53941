//! Standard SQL on Apache DataFusion, with PostgreSQL's names, types and catalog.
//!
//! ```text
//! text ──► syntax ──► DataFusion's planner ──► coercion, subqueries, arithmetic, corrections ──► its optimizer ──► joins
//!                       └──► scan (the caller's tables), catalog, functions, times
//! ```
//! Invariants: a statement reads only the tables that the caller supplies; no file format or object store is registered. Where
//! DataFusion's result would differ from the standard's, the statement is rewritten or refused.
//!
//! Queries in ksqlDB's dialect have their own planner, and use [`operators`]. No type of DataFusion or Arrow is part of the interface.
//!
//! Read the modules in this order:
//! 1. `query` plans and runs one statement. `session` configures DataFusion for it, and lists all rules in the order in which they run.
//! 2. `syntax` parses the statement, and rewrites its syntax tree.
//! 3. `scan`, `relation` and `catalog` supply the tables. `types`, `batch` and `values` convert between Ottla's values and Arrow's.
//! 4. `laterals`, `time_texts`, `coercion`, `subqueries`, `local_times`, `arithmetic`, `corrections` and `guards` correct the logical plan.
//! 5. `joins`, `passes`, `windows`, `memory` and `cancellation` make the physical plan spill and stop.
//! 6. `functions`, `postgres` and `times` hold PostgreSQL's functions.
//! 7. [`views`] turns an optimized plan into the stored plan of a materialized view.

mod arithmetic;
mod batch;
mod bounds;
mod cancellation;
mod catalog;
mod coercion;
mod corrections;
mod dependencies;
mod distinct_counts;
mod error;
mod functions;
mod guards;
mod joins;
mod laterals;
mod local_times;
mod memory;
mod notes;
pub mod operators;
mod origins;
mod outer_joins;
mod parquet_writer;
mod passes;
mod postgres;
mod query;
mod relation;
mod released_functions;
mod scan;
mod session;
mod size_limits;
mod sliding_frames;
mod stream_operator;
mod subqueries;
mod syntax;
mod text_forms;
mod time_texts;
mod time_windows;
mod time_zone;
mod times;
mod types;
mod values;
pub mod views;
mod windows;

pub use batch::{Batch, BatchBuilder, ColumnBuilder, exact_timestamp};
pub use bounds::Bounds;
pub use catalog::{CatalogUse, Listing, ListingKind, ViewStatus};
pub use error::{Error, Result};
pub use functions::{BoundFunction, Function};
pub use notes::Notes;
pub use parquet_writer::ParquetWriter;
pub use query::Query;
pub use relation::{Name, PlainView, Relation};
pub use scan::{Reader, Scan, Table};
pub use session::{Environment, Limits};
pub use syntax::{Parameter, Statement};
pub use time_zone::TimeZone;
pub use types::Column;
