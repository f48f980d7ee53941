//! JoinGroup: a member joins a classic group, or rejoins it for a rebalance.

use base::error_code::ErrorCode;
use groups::{GroupRequest, Reply};
use net::session::Close;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;
use security::acl::Operation;

use crate::handler_context::Call;

/// The first version in which the response's protocol name is nullable.
const NO_PROTOCOL_FROM: i16 = 7;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: JoinGroupRequest = call.decode()?;
    let group = request.group_id.clone();
    let version = call.context.header.api_version;
    if let Err(code) = call.rights().group(Operation::Read, &group) {
        return call.send_response(&error_response(code, version));
    }
    call.coordinate(&group, GroupRequest::JoinGroup(request), move |result| match result {
        Ok(Reply::JoinGroup(response)) => Some(response),
        Ok(_) => None,
        Err(code) => Some(error_response(code, version)),
    });
    Ok(())
}

fn error_response(error_code: ErrorCode, version: i16) -> JoinGroupResponse {
    let protocol_name = (version < NO_PROTOCOL_FROM).then(String::new);
    JoinGroupResponse { error_code, protocol_name, ..JoinGroupResponse::default() }
}
