//! Request validation that needs no group state, and runs on whichever broker receives the request. Apache
//! Kafka also validates before it checks for NOT_COORDINATOR, so the client gets the error from the first
//! broker it asks.

use base::error_code::ErrorCode;
use protocol::messages::offset_delete_response::OffsetDeleteResponse;

use crate::request::{Client, CoordinatorContext, GroupRequest, Reply};
use crate::{classic, consumer};

/// Validates a request before it is routed to its coordinator, and converts old versions to the newest form.
///
/// # Errors
/// The error response, if the request is invalid for any group.
pub fn admit(
    client: &Client,
    coordinator_context: &CoordinatorContext,
    body: GroupRequest,
) -> Result<GroupRequest, Box<Reply>> {
    match body {
        GroupRequest::ConsumerGroupHeartbeat(ref request)
        | GroupRequest::RestrictedHeartbeat(ref request, _) => {
            match consumer::check(request, client, coordinator_context) {
                Ok(()) => Ok(body),
                Err(refusal) => Err(consumer::refused(refusal).into()),
            }
        }
        GroupRequest::OffsetDelete(request) if request.group_id.is_empty() => {
            let error_code = ErrorCode::INVALID_GROUP_ID;
            Err(Reply::OffsetDelete(OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() })
                .into())
        }
        other => classic::check(client, &coordinator_context.config, other),
    }
}
