//! FetchSnapshot: a replica of the metadata log downloads a snapshot from the leader (KIP-630).

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::fetch_snapshot_request::FetchSnapshotRequest;
use protocol::messages::fetch_snapshot_response::FetchSnapshotResponse;
use quorum::{InboundRequest, RaftResponse};

use super::fetch_metadata_log::submit_raft_request;
use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchSnapshotRequest = call.decode()?;
    let image = call.broker.image();
    match InboundRequest::from_snapshot(&request, image.cluster_id()) {
        Ok(raft_request) => submit_raft_request(&call, raft_request, RaftResponse::to_snapshot),
        Err(ErrorCode::INCONSISTENT_CLUSTER_ID) => {
            let error_code = ErrorCode::INCONSISTENT_CLUSTER_ID;
            return call.send_response(&FetchSnapshotResponse { error_code, ..Default::default() });
        }
        Err(code) => return call.send_response(&RaftResponse::refusal(code).to_snapshot()),
    }
    Ok(())
}
