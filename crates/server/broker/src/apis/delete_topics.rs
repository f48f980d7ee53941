//! DeleteTopics: forwarded to the controller. The response is sent once this broker's metadata no longer
//! lists the topics.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteTopicsRequest = call.decode()?;
    call.forward_to_controller(ControllerRequestBody::DeleteTopics(request.clone()), move |result| {
        match result {
            Ok(ControllerReply::DeleteTopics(response)) => Ok(response),
            Ok(other) => Err(other),
            Err(code) => Ok(error_response(request, code)),
        }
    });
    Ok(())
}

/// Returns a response with `code` for every topic, for a request that failed as a whole.
fn error_response(request: DeleteTopicsRequest, code: ErrorCode) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
    let by_either = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    let responses = by_name.chain(by_either).map(|(name, topic_id)| DeletableTopicResult {
        name,
        topic_id,
        error_code: code,
        ..DeletableTopicResult::default()
    });
    DeleteTopicsResponse { responses: responses.collect(), ..DeleteTopicsResponse::default() }
}
