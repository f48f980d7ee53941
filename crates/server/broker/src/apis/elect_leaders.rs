//! ElectLeaders: forwarded to the controller.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::controller::elect_leaders::refusal;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::elect_leaders_request::ElectLeadersRequest;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ElectLeadersRequest = call.decode()?;
    let refused = |code| refusal(&request, &Refusal { code, message: None });
    // In Kafka, a request with a timeout of zero or less has expired by the time that the controller dequeues it.
    if request.timeout_ms <= 0 && request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty()) {
        return call.send_response(&refused(ErrorCode::REQUEST_TIMED_OUT));
    }
    call.forward_to_controller(ControllerRequestBody::ElectLeaders(request.clone()), move |result| {
        match result {
            Ok(ControllerReply::ElectLeaders(response)) => Ok(response),
            Ok(other) => Err(other),
            Err(code) => Ok(refusal(&request, &Refusal { code, message: None })),
        }
    });
    Ok(())
}
