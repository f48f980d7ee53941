//! Registers a controller's endpoints and supported features with the active controller (KIP-919).
//!
//! The request is retried whenever the metadata has no registration with this process's incarnation id.

use base::ids::NodeId;
use base::time::{MonoTime, Now};
use metadata::controller::ControllerRequestBody;
use metadata::image::{Image, METADATA_VERSION};
use metadata::record_versions::level;
use protocol::messages::controller_registration_request::ControllerRegistrationRequest;

/// The retry backoff, in ms.
const RETRY_MS: i64 = 500;

/// The registration state of this controller.
pub(crate) struct ControllerRegistration {
    request: ControllerRegistrationRequest,
    /// When the next attempt is due; `None` while a request is in flight.
    next_at: Option<MonoTime>,
}

impl ControllerRegistration {
    pub(crate) fn new(request: ControllerRegistrationRequest) -> Self {
        Self { request, next_at: Some(MonoTime(0)) }
    }

    /// Returns the ControllerRegistration request if one is due.
    pub(crate) fn next_request(&mut self, image: &Image, now: Now) -> Option<ControllerRequestBody> {
        if self.next_at.is_none_or(|at| at > now.mono) || self.is_registered(image) {
            return None;
        }
        self.next_at = None;
        Some(ControllerRequestBody::RegisterController(self.request.clone()))
    }

    /// Schedules a retry after any response. Only the metadata shows whether the registration succeeded.
    pub(crate) fn on_response(&mut self, now: Now) {
        self.next_at = Some(now.mono.plus_ms(RETRY_MS));
    }

    /// Returns when the next request is due, if one is needed.
    pub(crate) fn next_timeout(&self, image: &Image) -> Option<MonoTime> {
        self.next_at.filter(|_| !self.is_registered(image))
    }

    /// Returns whether this incarnation is registered, or the `metadata.version` predates controller
    /// registration.
    fn is_registered(&self, image: &Image) -> bool {
        let own = image.controllers().find(|controller| controller.id == NodeId(self.request.controller_id));
        image.feature(METADATA_VERSION) < level::CONTROLLER_REGISTRATION
            || own.is_some_and(|own| own.incarnation_id == self.request.incarnation_id)
    }
}
