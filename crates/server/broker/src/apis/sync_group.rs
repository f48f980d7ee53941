//! SyncGroup: distributes the group leader's assignment to the members of a classic group's generation.

use base::error_code::ErrorCode;
use groups::{GroupRequest, Reply};
use net::session::Close;
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;
use security::acl::Operation;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: SyncGroupRequest = call.decode()?;
    let group = request.group_id.clone();
    if let Err(code) = call.rights().group(Operation::Read, &group) {
        return call.send_response(&error_response(code));
    }
    call.coordinate(&group, GroupRequest::SyncGroup(request), |result| match result {
        Ok(Reply::SyncGroup(response)) => Some(response),
        Ok(_) => None,
        Err(code) => Some(error_response(code)),
    });
    Ok(())
}

fn error_response(error_code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code, ..SyncGroupResponse::default() }
}
