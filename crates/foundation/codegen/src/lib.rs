//! Reads the tables of `defs/` and emits Rust source.
//!
//! Runs only at build time: a crate's `build.rs` calls a `generate` function and passes the result to
//! [`output::write`]. An error in a table is reported as `file:line: message` and fails the build. Invariant:
//! the output is deterministic and depends only on the tables.

pub mod configs;
pub mod error;
pub mod errors;
pub mod messages;
pub mod output;
