//! AlterPartition: a leader's request to change a partition's ISR (KIP-497). Forwarded to the controller
//! (`metadata::controller::alter_partition`).

pub(crate) use super::forward::handle;
