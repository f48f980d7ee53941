//! DescribeQuorum: who leads the metadata quorum, who votes, who follows, as its leader knows it.

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use metadata::controller::{ControllerReply, ControllerVerb};
use net::session::Close;
use protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use quorum::describe::refusal;

use crate::dispatch::Call;

/// The first version in which replicas are more than their numbers.
const DIRECTORIES_FROM: i16 = 2;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeQuorumRequest = call.decode()?;
    let version = call.context.header.api_version;
    call.decide(ControllerVerb::DescribeQuorum(request.clone()), move |answer| match answer {
        Ok(ControllerReply::DescribeQuorum(response)) => Ok(in_version(response, version)),
        Ok(other) => Err(other),
        // Who asks a controller looks for the leader among the others.
        Err(ErrorCode::NOT_CONTROLLER) => Ok(refusal(&request, ErrorCode::NOT_LEADER_OR_FOLLOWER)),
        Err(error_code) => Ok(DescribeQuorumResponse { error_code, ..Default::default() }),
    });
    Ok(())
}

/// What a version can say of it.
pub(super) fn in_version(mut response: DescribeQuorumResponse, version: i16) -> DescribeQuorumResponse {
    if version >= DIRECTORIES_FROM {
        return response;
    }
    response.nodes.clear();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        for replica in partition.current_voters.iter_mut().chain(&mut partition.observers) {
            replica.replica_directory_id = Uuid::ZERO;
        }
    }
    response
}
