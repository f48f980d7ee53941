//! EndQuorumEpoch: a KRaft leader resigns, so that the voters start an election (KIP-595).

use net::session::Close;
use protocol::messages::end_quorum_epoch_request::EndQuorumEpochRequest;
use protocol::messages::end_quorum_epoch_response::EndQuorumEpochResponse;
use quorum::{InboundRequest, RaftResponse};

use super::fetch_metadata_log::submit_raft_request;
use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: EndQuorumEpochRequest = call.decode()?;
    match InboundRequest::from_end(&request, call.broker.image().cluster_id()) {
        Ok(raft_request) => submit_raft_request(&call, raft_request, RaftResponse::to_end),
        Err(error_code) => {
            return call.send_response(&EndQuorumEpochResponse { error_code, ..Default::default() });
        }
    }
    Ok(())
}
