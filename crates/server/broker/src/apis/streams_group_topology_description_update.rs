//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): responds as Apache Kafka does without a plugin. No heartbeat
//! response of this broker asks a member to send this request.

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest as Request;
use protocol::messages::streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse as Response;
use security::acl::Operation;

use crate::handler_context::Call;

const NO_PLUGIN: &str = "The broker has no streams group topology description plugin configured.";

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: Request = call.decode()?;
    let (error_code, error_message) = match call.rights().group(Operation::Read, &request.group_id) {
        Ok(()) => (ErrorCode::UNSUPPORTED_VERSION, Some(NO_PLUGIN.to_owned())),
        Err(code) => (code, None),
    };
    call.send_response(&Response { error_code, error_message, ..Response::default() })
}
