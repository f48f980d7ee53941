//! AlterPartitionReassignments: forwarded to the controller.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::controller::reassignments::refusal;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: AlterPartitionReassignmentsRequest = call.decode()?;
    // In Kafka, a request with a timeout of zero or less has expired by the time that the controller dequeues it.
    if request.timeout_ms <= 0 && !request.topics.is_empty() {
        let late = Refusal { code: ErrorCode::REQUEST_TIMED_OUT, message: None };
        return call.send_response(&refusal(&request, &late));
    }
    call.forward_to_controller(ControllerRequestBody::AlterReassignments(request.clone()), move |result| {
        match result {
            Ok(ControllerReply::AlterReassignments(response)) => Ok(response),
            Ok(other) => Err(other),
            Err(code) => Ok(refusal(&request, &Refusal { code, message: None })),
        }
    });
    Ok(())
}
