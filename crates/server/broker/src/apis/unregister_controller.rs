//! UnregisterController: removes a controller's registration. Forwarded to the controller
//! (`metadata::controller::controller_registration`).

pub(crate) use super::forward::handle;
