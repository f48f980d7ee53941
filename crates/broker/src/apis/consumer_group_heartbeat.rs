//! ConsumerGroupHeartbeat: a member of a consumer group joins, lives, moves partitions and leaves (KIP-848).

use base::error_code::ErrorCode;
use groups::{Reply, Verb};
use net::session::Close;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use crate::call::Call;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ConsumerGroupHeartbeatRequest = call.decode()?;
    let group = request.group_id.clone();
    call.coordinate(&group, Verb::ConsumerGroupHeartbeat(request), |answer| match answer {
        Ok(Reply::ConsumerGroupHeartbeat(response)) => Some(response),
        Ok(_) => None,
        Err(code) => Some(refusal(code)),
    });
    Ok(())
}

fn refusal(error_code: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code, ..ConsumerGroupHeartbeatResponse::default() }
}
