//! CreateTopics: forwarded to the controller. The response is sent once this broker has applied the change
//! and created its logs.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::create_topics_request::CreateTopicsRequest;
use protocol::messages::create_topics_response::{CreatableTopicResult, CreateTopicsResponse};

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: CreateTopicsRequest = call.decode()?;
    call.decide(ControllerRequestBody::CreateTopics(request.clone()), move |result| match result {
        Ok(ControllerReply::CreateTopics(response)) => Ok(response),
        Ok(other) => Err(other),
        Err(code) => Ok(error_response(request, code)),
    });
    Ok(())
}

/// Returns a response with `code` for every topic, for a request that failed as a whole.
fn error_response(request: CreateTopicsRequest, code: ErrorCode) -> CreateTopicsResponse {
    let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: code,
        ..CreatableTopicResult::default()
    });
    CreateTopicsResponse { topics: topics.collect(), ..CreateTopicsResponse::default() }
}
