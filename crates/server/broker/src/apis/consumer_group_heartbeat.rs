//! ConsumerGroupHeartbeat: a consumer group member joins, heartbeats, reconciles its assignment or leaves
//! (KIP-848).

use base::error_code::ErrorCode;
use groups::{GroupRequest, Reply};
use net::session::Close;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use security::acl::Operation;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ConsumerGroupHeartbeatRequest = call.decode()?;
    let group = request.group_id.clone();

    let rights = call.rights();
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if let Err(code) = rights
        .group(Operation::Read, &group)
        .and_then(|()| topics.try_for_each(|topic| rights.topic(Operation::Describe, topic)))
    {
        return call.send_response(&error_response(code));
    }

    let body = match rights.is_restricted() {
        true => GroupRequest::RestrictedHeartbeat(request, std::sync::Arc::new(rights)),
        false => GroupRequest::ConsumerGroupHeartbeat(request),
    };
    call.coordinate(&group, body, |result| match result {
        Ok(Reply::ConsumerGroupHeartbeat(response)) => Some(response),
        Ok(_) => None,
        Err(code) => Some(error_response(code)),
    });
    Ok(())
}

fn error_response(error_code: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code, ..ConsumerGroupHeartbeatResponse::default() }
}
