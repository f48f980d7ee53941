//! UnregisterBroker: removes a broker's registration. Forwarded to the controller
//! (`metadata::controller::brokers`).

pub(crate) use super::forward::handle;
