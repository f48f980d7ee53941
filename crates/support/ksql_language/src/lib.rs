//! The syntax, expressions and functions of ksqlDB's language, and a filter for records without a schema.
//!
//! This crate knows no catalog, topology or server, so tools can split a script or filter records without depending on
//! `sql`. Only what `sql` re-exports is public API.
//!
//! Read the modules in this order:
//! 1. [`syntax`] turns text into syntax trees, and [`script`] classifies the statements of a script.
//! 2. [`expression`] checks the types of an expression and compiles it to a closure.
//! 3. [`functions`], [`aggregates`] and [`table_functions`] are what an expression can call.
//! 4. [`budget`] and [`plan_size`] limit what a row and a statement may cost.
//! 5. `schemaless_filter` applies a WHERE condition to JSON records, for [`Predicate`].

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
