//! The syntax, expressions and functions of ksqlDB's language, and a filter for records without a schema.
//!
//! It knows no catalog, topology or server, so tools can split a script or filter records without depending on `sql`.
//! Only what `sql` re-exports is public API.

#![expect(missing_docs, reason = "most items are internals of `sql`")]

pub mod aggregates;
pub mod budget;
pub mod clock_and_random;
pub mod data;
pub mod error;
pub mod expression;
pub mod functions;
pub mod plan_size;
pub mod plan_version;
#[warn(missing_docs)]
mod schemaless_filter;
#[warn(missing_docs)]
pub mod script;
pub mod syntax;
pub mod table_functions;

pub use error::{Error, ErrorKind, EvaluationError, Result};
pub use schemaless_filter::{Candidate, FieldPath, Predicate};

/// The stack size for threads that run a server or a prompt. Syntax trees are processed recursively and may
/// be deep.
pub const STACK_BYTES: usize = 64 << 20;
