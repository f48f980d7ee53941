//! DescribeQuorum: the leader, voters and observers of the metadata quorum, as its leader reports them.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use quorum::describe::refusal;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeQuorumRequest = call.decode()?;
    call.forward_to_controller(ControllerRequestBody::DescribeQuorum(request.clone()), move |result| {
        match result {
            Ok(ControllerReply::DescribeQuorum(response)) => Ok(response),
            Ok(other) => Err(other),
            // On this error, a client that talks to controllers directly tries the other ones.
            Err(ErrorCode::NOT_CONTROLLER) => Ok(refusal(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER)),
            Err(error_code) => Ok(DescribeQuorumResponse { error_code, ..Default::default() }),
        }
    });
    Ok(())
}
