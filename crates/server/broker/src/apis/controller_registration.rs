//! ControllerRegistration: registers a controller's endpoints and features (KIP-919). Forwarded to the
//! controller (`metadata::controller::controller_registration`).

pub(crate) use super::forward::handle;
