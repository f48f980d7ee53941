//! MySQL and MariaDB change data capture, with Debezium's settings and envelope.
//!
//! ```text
//! snapshot.rs ── catalog.rs ───┐
//!                              ├─► columns.rs ─► table.rs ─► envelope
//! stream.rs ──── table_map.rs ─┘
//!   binlog.rs, xa.rs, statement.rs, row_values.rs, json.rs
//!   schema_history.rs ◄─ ddl.rs, schema_recovery.rs
//! position.rs ◄─ resume.rs, gtid.rs, stored_history.rs
//! ```
//! With `binlog_row_metadata=FULL`, the binlog describes the columns of each row as they were when the row was
//! written. Without that setting, the schema history describes them. Start reading at `source.rs`.
//!
//! Invariant: an offset is a binlog position between two transactions, and all changes before it have been returned.

mod binlog;
mod cascades;
mod catalog;
mod code_page;
mod columns;
mod config;
mod connection;
mod cursor;
mod ddl;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gtid;
mod gtid_filter;
mod json;
mod lexer;
mod position;
mod query_event;
mod repairs;
mod resume;
mod row_values;
mod schema_history;
mod schema_recovery;
mod server_check;
mod snapshot;
mod source;
mod statement;
mod stored_history;
mod stream;
mod table;
mod table_map;
mod xa;

pub(crate) use source::{MARIADB, MYSQL};
