//! UnregisterBroker: removes a broker's registration. Forwarded to the controller
//! (`metadata::controller::broker_lifecycle`).

pub(crate) use super::forward::handle;
