//! ControllerRegistration (70): records each controller's endpoints and supported features (KIP-919).
//! UnregisterController (94) removes them (KIP-1312).

use base::error_code::ErrorCode;
use base::ids::NodeId;
use machine::{Decision, View};
use protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use protocol::messages::controller_registration_response::ControllerRegistrationResponse;
use protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use protocol::messages::unregister_controller_response::UnregisterControllerResponse;
use protocol::metadata_record::MetadataRecord;
use protocol::records::register_controller_record::{
    ControllerEndpoint, ControllerFeature, RegisterControllerRecord,
};
use protocol::records::unregister_controller_record::UnregisterControllerRecord;

use super::{Controller, ControllerReply};
use crate::image::METADATA_VERSION;
use crate::record_versions::level;
use crate::state::State;

/// Handles a ControllerRegistration request.
pub(crate) fn register(
    view: &View<'_, State>,
    request: &ControllerRegistrationRequest,
) -> Decision<Controller> {
    if view.replicated.image().feature(METADATA_VERSION) < level::CONTROLLER_REGISTRATION {
        return Decision::reply(ControllerReply::RegisterController(ControllerRegistrationResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            error_message: Some(
                "The current MetadataVersion is too old to support controller registrations.".to_owned(),
            ),
            ..Default::default()
        }));
    }

    let endpoints = request.listeners.iter().map(|listener| ControllerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..Default::default()
    });
    let features = request.features.iter().map(|feature| ControllerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    });
    let record = MetadataRecord::RegisterController(RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        zk_migration_ready: request.zk_migration_ready,
        end_points: endpoints.collect(),
        features: features.collect(),
        ..Default::default()
    });

    let response = ControllerRegistrationResponse { error_message: None, ..Default::default() };
    Decision::write(vec![record], ControllerReply::RegisterController(response))
}

/// Handles an UnregisterController request on the active controller `local`.
pub(crate) fn unregister(
    view: &View<'_, State>,
    local: NodeId,
    request: &UnregisterControllerRequest,
) -> Decision<Controller> {
    let (image, id) = (view.replicated.image(), NodeId(request.controller_id));
    let reply = |error_code, error_message| {
        ControllerReply::UnregisterController(UnregisterControllerResponse {
            error_code,
            error_message,
            ..Default::default()
        })
    };
    let refuse = |code, message: &str| Decision::reply(reply(code, Some(message.to_owned())));

    if id == local {
        return refuse(ErrorCode::INVALID_REQUEST, "Controller cannot unregister itself while it is active.");
    }
    if image.feature(METADATA_VERSION) < level::CONTROLLER_UNREGISTRATION {
        let message = "The current MetadataVersion is too old to support controller unregistration.";
        return refuse(ErrorCode::UNSUPPORTED_VERSION, message);
    }
    if !image.controllers().any(|controller| controller.id == id) {
        let message = format!("Controller ID {id} is not currently registered.");
        return refuse(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, &message);
    }

    let record = UnregisterControllerRecord { controller_id: id.0, ..Default::default() };
    Decision::write(vec![record.into()], reply(ErrorCode::NONE, None))
}
