//! The shared path of requests that go to the controller unchanged.
//!
//! A controller that is not active responds with the API's error for that case, and the sender then looks for
//! the active one.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use metadata::controller::ControllerVerb;
use net::session::Close;
use protocol::api::ApiKey;
use protocol::request::{Request, Response};

use super::error_response;
use crate::call::{Call, reply_any};
use crate::replies::Reply;

pub(crate) fn handle(call: Call<'_>) -> Result<(), Close> {
    let (key, request) = (call.context.header.api_key, call.decode_any()?);
    if let Request::BrokerHeartbeat(beat) = &request {
        call.gathered.heard = Some((NodeId(beat.broker_id), BrokerEpoch(beat.broker_epoch)));
    }
    let verb = ControllerVerb::from_request(request.clone())
        .map_err(|_| Close(format!("{key} is not for the controller")))?;
    call.ask_controller(verb, move |context, answer| {
        match answer.map(Response::from).or_else(|code| error_response::to(request, in_terms_of(key, code))) {
            Ok(response) => reply_any(context, &response),
            Err(Close(reason)) => Reply::Close(reason),
        }
    });
    Ok(())
}

/// The voter APIs report an inactive controller as NOT_LEADER_OR_FOLLOWER.
fn in_terms_of(key: ApiKey, code: ErrorCode) -> ErrorCode {
    match (key, code) {
        (
            ApiKey::ADD_RAFT_VOTER | ApiKey::REMOVE_RAFT_VOTER | ApiKey::UPDATE_RAFT_VOTER,
            ErrorCode::NOT_CONTROLLER,
        ) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => code,
    }
}
