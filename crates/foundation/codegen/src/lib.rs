//! Reads the tables of `defs/` and emits Rust source.
//!
//! This crate runs only at build time: a crate's `build.rs` calls a `generate` function and passes the result to
//! [`output::write`]. An error in a table is reported as `file:line: message` and fails the build. Invariant: the
//! output is deterministic and depends only on the tables.
//!
//! There are three independent generators, each of which parses, checks and then emits. Read the smallest first:
//!
//! 1. [`errors`] emits the error codes.
//! 2. [`configs`] emits the config tables and their structs.
//! 3. [`messages`] emits the protocol's messages and records with their codecs.
//!
//! All three use [`output`] for their files and [`error`] for their errors.

pub mod configs;
pub mod error;
pub mod errors;
pub mod messages;
pub mod output;
