//! BeginQuorumEpoch: a newly elected KRaft leader announces its epoch to the voters (KIP-595).

use net::session::Close;
use protocol::messages::begin_quorum_epoch_request::BeginQuorumEpochRequest;
use protocol::messages::begin_quorum_epoch_response::BeginQuorumEpochResponse;
use quorum::{InboundRequest, RaftResponse};

use super::fetch_metadata_log::submit_raft_request;
use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: BeginQuorumEpochRequest = call.decode()?;
    match InboundRequest::from_begin(&request, call.broker.image().cluster_id()) {
        Ok(raft_request) => submit_raft_request(&call, raft_request, RaftResponse::to_begin),
        Err(error_code) => {
            return call.send_response(&BeginQuorumEpochResponse { error_code, ..Default::default() });
        }
    }
    Ok(())
}
