//! BrokerRegistration: registers a broker and assigns its broker epoch (KIP-631). Forwarded to the controller
//! (`metadata::controller::broker_lifecycle`).

pub(crate) use super::forward::handle;
