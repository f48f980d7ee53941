//! LeaveGroup: members leave a classic group, or an admin client removes them.

use base::error_code::ErrorCode;
use groups::{GroupRequest, Reply};
use net::session::Close;
use protocol::messages::leave_group_request::LeaveGroupRequest;
use protocol::messages::leave_group_response::LeaveGroupResponse;
use security::acl::Operation;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: LeaveGroupRequest = call.decode()?;
    let group = request.group_id.clone();
    if let Err(code) = call.rights().group(Operation::Read, &group) {
        return call.send_response(&error_response(code));
    }
    call.coordinate(&group, GroupRequest::LeaveGroup(request), |result| match result {
        Ok(Reply::LeaveGroup(response)) => Some(response),
        Ok(_) => None,
        Err(code) => Some(error_response(code)),
    });
    Ok(())
}

fn error_response(error_code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() }
}
