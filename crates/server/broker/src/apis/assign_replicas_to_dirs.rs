//! AssignReplicasToDirs: records the log directories of a broker's replicas (KIP-858). Forwarded to the
//! controller (`metadata::controller::directories`).

pub(crate) use super::forward::handle;
