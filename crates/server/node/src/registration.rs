//! A controller makes itself known to the active one: where it is reached and what it supports (KIP-919).
//!
//! Invariant: it does so once in each of its lives, and again if its registration is not in the metadata.

use base::ids::NodeId;
use base::time::{MonoTime, Now};
use metadata::controller::ControllerVerb;
use metadata::image::{Image, METADATA_VERSION};
use metadata::version::level;
use protocol::messages::controller_registration_request::ControllerRegistrationRequest;

/// The pause before the next attempt.
const RETRY_MS: i64 = 500;

/// A controller's registration.
pub(crate) struct Registration {
    request: ControllerRegistrationRequest,
    /// `None` while an answer is awaited.
    next_at: Option<MonoTime>,
}

impl Registration {
    pub(crate) fn new(request: ControllerRegistrationRequest) -> Self {
        Self { request, next_at: Some(MonoTime(0)) }
    }

    /// What to ask of the active controller now.
    pub(crate) fn next_request(&mut self, image: &Image, now: Now) -> Option<ControllerVerb> {
        if self.next_at.is_none_or(|at| at > now.mono) || self.is_known(image) {
            return None;
        }
        self.next_at = None;
        Some(ControllerVerb::RegisterController(self.request.clone()))
    }

    /// It was answered, well or not: the metadata says whether it is known.
    pub(crate) fn answered(&mut self, now: Now) {
        self.next_at = Some(now.mono.plus_ms(RETRY_MS));
    }

    /// When it has something to ask.
    pub(crate) fn next_timeout(&self, image: &Image) -> Option<MonoTime> {
        self.next_at.filter(|_| !self.is_known(image))
    }

    /// Older levels of the metadata know no controllers.
    fn is_known(&self, image: &Image) -> bool {
        let own = image.controllers().find(|controller| controller.id == NodeId(self.request.controller_id));
        image.feature(METADATA_VERSION) < level::CONTROLLER_REGISTRATION
            || own.is_some_and(|own| own.incarnation_id == self.request.incarnation_id)
    }
}
