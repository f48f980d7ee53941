//! PostgreSQL change data capture, with Debezium's settings and envelope: a snapshot of the selected tables,
//! then every change in commit order.
//!
//! ```text
//! snapshot.rs ── consistent snapshot ──┐
//!                                      ├─► table.rs: schemas and values ─► change event ─► topic
//! stream.rs ──── WAL from that LSN ────┘   columns.rs
//!   replication_connection.rs, pgoutput.rs
//! ```
//! Start reading at `source.rs`. The envelope, table selection, heartbeats and signals are in `common/cdc`.
//!
//! Invariant: only the last record of a transaction carries an offset. After a crash, a partly delivered
//! transaction is repeated whole, and none is skipped.

mod catalog_and_publication;
mod columns;
mod config;
mod logical_message;
mod pgoutput;
mod published_tables;
mod repairs;
mod replica_identity;
mod replication_connection;
mod reselect;
mod server_check;
mod slot_claim;
mod snapshot;
mod source;
mod source_info;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod wal_identity;

pub(crate) use source::PLUGIN as SOURCE;
