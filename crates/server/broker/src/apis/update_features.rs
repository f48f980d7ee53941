//! UpdateFeatures: changes the finalized feature levels (KIP-584). Forwarded to the controller
//! (`metadata::controller::update_features`).

pub(crate) use super::forward::handle;
