//! The shared handler of requests that go to the controller unchanged.
//!
//! A controller that is not active responds with NOT_CONTROLLER, and the sender then looks for the active
//! one.

use base::error_code::ErrorCode;
use metadata::controller::ControllerRequestBody;
use net::session::Close;
use protocol::request::{Request, Response};

use super::error_response;
use crate::handler_context::{Call, reply_any};
use crate::response_queue::Reply;

pub(crate) fn handle(call: Call<'_>) -> Result<(), Close> {
    submit(&call, call.decode_any()?, |code| code)
}

/// Submits `request` to the controller. `map_error` translates an error that fails the whole request.
pub(super) fn submit(
    call: &Call<'_>,
    request: Request,
    map_error: fn(ErrorCode) -> ErrorCode,
) -> Result<(), Close> {
    let key = call.context.header.api_key;
    let body = ControllerRequestBody::from_request(request.clone())
        .map_err(|_| Close(format!("{key} is not for the controller")))?;
    call.submit_to_controller(body, move |context, result| {
        match result.map(Response::from).or_else(|code| error_response::to(request, map_error(code))) {
            Ok(response) => reply_any(context, &response),
            Err(Close(reason)) => Reply::Close(reason),
        }
    });
    Ok(())
}
