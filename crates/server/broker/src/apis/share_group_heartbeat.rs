//! ShareGroupHeartbeat: a member of a share group joins, stays or leaves (KIP-932).

use std::collections::BTreeMap;

use base::refusal::Refusal;
use groups::share::{ShareGroupRequest, validate};
use net::session::Close;
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use security::acl::Operation;

use crate::handler_context::Call;
use crate::share::Shares;
use crate::share::group_state::ShareGroup;
use crate::share::request::is_member_id;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ShareGroupHeartbeatRequest = call.decode()?;
    if let Err(refusal) = admit(&call, &request) {
        return call.send_response(&error_response(refusal));
    }

    let group = ShareGroup::new(call.broker, &request.group_id);
    let respond = call.respond_later(|response| response);
    let heartbeat = ShareGroupRequest::Heartbeat(request);
    group.clone().submit(call.group_client(), heartbeat, move |reply| {
        let reply = match reply {
            Ok(reply) => reply,
            Err(refusal) => return respond(error_response(refusal)),
        };
        respond(reply.response);

        // The member does not wait for the group's new share partitions to be initialized.
        let Some(initialization) = reply.initialize else { return };
        let id = group.id.clone();
        let timeout_ms = group.broker.config().group_share_initialize_retry_interval_ms;
        group.initialize(initialization, &BTreeMap::new(), timeout_ms, move |outcomes| {
            if let Some(refusal) = outcomes.into_iter().flat_map(BTreeMap::into_values).find_map(Result::err) {
                tracing::warn!(group = %id, "cannot initialize share partitions; the next heartbeat retries: {refusal}");
            }
        });
    });
    Ok(())
}

fn admit(call: &Call<'_>, request: &ShareGroupHeartbeatRequest) -> Result<(), Refusal> {
    let rights = call.rights();
    let bare = |code| Refusal { code, message: None };
    Shares::enabled(call.broker)
        .and_then(|_| rights.group(Operation::Read, &request.group_id))
        .map_err(bare)?;
    if !is_member_id(&request.member_id) {
        return Err(Refusal::invalid_request("Invalid member id in the request."));
    }
    request
        .subscribed_topic_names
        .iter()
        .flatten()
        .try_for_each(|topic| rights.topic(Operation::Describe, topic))
        .map_err(bare)?;
    validate(request)
}

fn error_response(Refusal { code, message }: Refusal) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: code,
        error_message: message,
        ..ShareGroupHeartbeatResponse::default()
    }
}
