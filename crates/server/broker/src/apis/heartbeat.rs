//! Heartbeat: a member of a classic group lives.

use base::error_code::ErrorCode;
use groups::{Reply, Verb};
use net::session::Close;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use security::acl::Operation;

use crate::call::Call;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: HeartbeatRequest = call.decode()?;
    let group = request.group_id.clone();
    if let Err(code) = call.rights().group(Operation::Read, &group) {
        return call.answer(&refusal(code));
    }
    call.coordinate(&group, Verb::Heartbeat(request), |answer| match answer {
        Ok(Reply::Heartbeat(response)) => Some(response),
        Ok(_) => None,
        // Whether it is a member will be known soon: until then it goes on.
        Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => Some(HeartbeatResponse::default()),
        Err(code) => Some(refusal(code)),
    });
    Ok(())
}

fn refusal(error_code: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse { error_code, ..HeartbeatResponse::default() }
}
