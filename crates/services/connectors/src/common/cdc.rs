//! Debezium-compatible change data capture: the parts that do not depend on the database.

pub(crate) mod added_tables;
pub(crate) mod binary_encoding;
pub(crate) mod column_masking;
pub(crate) mod config;
pub(crate) mod envelope;
pub(crate) mod heartbeat;
pub(crate) mod include_exclude;
pub(crate) mod name_adjustment;
pub(crate) mod offsets;
pub(crate) mod record_layout;
pub(crate) mod repair;
pub(crate) mod server_check;
pub(crate) mod signal;
pub(crate) mod signal_topic;
pub(crate) mod snapshot_scope;
pub(crate) mod table_shape;
pub(crate) mod table_watch;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod transaction_metadata;
pub(crate) mod types;
