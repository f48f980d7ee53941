//! Debezium-compatible change data capture: the parts that do not depend on the database.

pub(crate) mod config;
pub(crate) mod envelope;
pub(crate) mod heartbeat;
pub(crate) mod layout;
pub(crate) mod mask;
pub(crate) mod names;
pub(crate) mod offsets;
pub(crate) mod selection;
pub(crate) mod signal;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod types;
