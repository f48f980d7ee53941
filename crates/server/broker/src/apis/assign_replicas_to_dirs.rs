//! AssignReplicasToDirs: records the log directories of a broker's replicas (KIP-858). Forwarded to the
//! controller (`metadata::controller::assign_replicas_to_dirs`).

pub(crate) use super::forward::handle;
