//! ListPartitionReassignments: forwarded to the controller, so that the list includes every acknowledged
//! reassignment.

use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use protocol::messages::list_partition_reassignments_response::ListPartitionReassignmentsResponse;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListPartitionReassignmentsRequest = call.decode()?;
    call.forward_to_controller(ControllerRequestBody::ListReassignments(request), |result| match result {
        Ok(ControllerReply::ListReassignments(response)) => Ok(response),
        Ok(other) => Err(other),
        Err(error_code) => Ok(ListPartitionReassignmentsResponse { error_code, ..Default::default() }),
    });
    Ok(())
}
