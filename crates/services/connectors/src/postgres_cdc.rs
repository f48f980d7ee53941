//! PostgreSQL change capture: all rows of the chosen tables first, then every change in the order of its commit, in Debezium's envelope
//! and by its configuration.
//!
//! ```text
//! snapshot.rs ── rows as of one moment ──┐
//!                                        ├─► table.rs: schemas and values ─► envelope.rs: key, before, after, source ─► topic
//! stream.rs ──── the log from there on ──┘   columns.rs
//!   log.rs, pgoutput.rs
//! ```
//! [`mysql`] shares `selection.rs`, `layout.rs`, `envelope.rs`, `heartbeat.rs` and `signal.rs`.
//!
//! Invariant: an offset stands at the last record of a transaction. After a crash a transaction that was under way comes whole again;
//! none is left out.

mod columns;
mod config;
mod log;
mod origin;
mod pgoutput;
mod session;
mod snapshot;
mod source;
mod stream;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use source::PLUGIN as SOURCE;
