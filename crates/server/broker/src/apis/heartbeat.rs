//! Heartbeat: keeps the session of a classic group member alive.

use base::error_code::ErrorCode;
use groups::{GroupRequest, Reply};
use net::session::Close;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use security::acl::Operation;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: HeartbeatRequest = call.decode()?;
    let group = request.group_id.clone();
    if let Err(code) = call.rights().group(Operation::Read, &group) {
        return call.send_response(&error_response(code));
    }
    call.coordinate(&group, GroupRequest::Heartbeat(request), |result| match result {
        Ok(Reply::Heartbeat(response)) => Some(response),
        Ok(_) => None,
        // As in Kafka, a loading coordinator reports success, so that the member keeps consuming.
        Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => Some(HeartbeatResponse::default()),
        Err(code) => Some(error_response(code)),
    });
    Ok(())
}

fn error_response(error_code: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse { error_code, ..HeartbeatResponse::default() }
}
