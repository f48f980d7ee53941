//! Vote: a candidate requests a vote or a pre-vote in a KRaft election (KIP-595, KIP-996).

use net::session::Close;
use protocol::messages::vote_request::VoteRequest;
use protocol::messages::vote_response::VoteResponse;
use quorum::{InboundRequest, RaftResponse};

use super::fetch_metadata_log::submit_raft_request;
use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: VoteRequest = call.decode()?;
    match InboundRequest::from_vote(&request, call.broker.image().cluster_id()) {
        Ok(raft_request) => submit_raft_request(&call, raft_request, RaftResponse::to_vote),
        Err(error_code) => return call.send_response(&VoteResponse { error_code, ..Default::default() }),
    }
    Ok(())
}
