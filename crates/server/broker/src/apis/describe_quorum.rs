//! DescribeQuorum: who leads the metadata quorum, who votes, who follows, as its leader knows it.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerVerb};
use net::session::Close;
use protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use quorum::describe::refusal;

use crate::call::Call;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeQuorumRequest = call.decode()?;
    call.decide(ControllerVerb::DescribeQuorum(request.clone()), move |answer| match answer {
        Ok(ControllerReply::DescribeQuorum(response)) => Ok(response),
        Ok(other) => Err(other),
        // Who asks a controller looks for the leader among the others.
        Err(ErrorCode::NOT_CONTROLLER) => Ok(refusal(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER)),
        Err(error_code) => Ok(DescribeQuorumResponse { error_code, ..Default::default() }),
    });
    Ok(())
}
