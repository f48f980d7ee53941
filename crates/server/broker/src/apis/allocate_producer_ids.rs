//! AllocateProducerIds: grants a block of producer ids to a broker (KIP-730). Forwarded to the controller
//! (`metadata::controller::producer_ids`).

pub(crate) use super::forward::handle;
