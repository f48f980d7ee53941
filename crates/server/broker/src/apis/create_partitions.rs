//! CreatePartitions: forwarded to the controller. The response is sent once this broker has applied the
//! change and created its logs.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::create_partitions_request::CreatePartitionsRequest;
use protocol::messages::create_partitions_response::{CreatePartitionsResponse, CreatePartitionsTopicResult};

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: CreatePartitionsRequest = call.decode()?;
    // In Kafka, a request with a timeout of zero or less has expired by the time that the controller dequeues it.
    if request.timeout_ms <= 0 && !request.topics.is_empty() {
        return call.send_response(&error_response(request, ErrorCode::REQUEST_TIMED_OUT));
    }
    call.forward_to_controller(ControllerRequestBody::CreatePartitions(request.clone()), move |result| {
        match result {
            Ok(ControllerReply::CreatePartitions(response)) => Ok(response),
            Ok(other) => Err(other),
            Err(code) => Ok(error_response(request, code)),
        }
    });
    Ok(())
}

/// Returns a response with `code` for every topic, for a request that failed as a whole.
fn error_response(request: CreatePartitionsRequest, code: ErrorCode) -> CreatePartitionsResponse {
    let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: code,
        ..CreatePartitionsTopicResult::default()
    });
    CreatePartitionsResponse { results: results.collect(), ..CreatePartitionsResponse::default() }
}
