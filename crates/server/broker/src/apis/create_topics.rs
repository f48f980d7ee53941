//! CreateTopics: forwarded to the controller. The response is sent once this broker has applied the change
//! and created its logs.

use base::error_code::ErrorCode;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use net::session::Close;
use protocol::messages::create_topics_request::CreateTopicsRequest;
use protocol::messages::create_topics_response::{CreatableTopicResult, CreateTopicsResponse};

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: CreateTopicsRequest = call.decode()?;
    let refused = take_refused_topics(&call, &mut request);
    call.forward_to_controller(ControllerRequestBody::CreateTopics(request.clone()), move |result| {
        let mut response = match result {
            Ok(ControllerReply::CreateTopics(response)) => response,
            Ok(other) => return Err(other),
            Err(code) => error_response(request, code),
        };
        response.topics.extend(refused);
        Ok(response)
    });
    Ok(())
}

/// Removes the topics with configs that this broker could not serve, and returns their results.
fn take_refused_topics(call: &Call<'_>, request: &mut CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    let checks = call.broker.schema_checks();
    let mut refused = Vec::new();
    request.topics.retain(|topic| {
        let mut configs = topic.configs.iter();
        let checked = configs
            .try_for_each(|config| checks.check_config(&call.context, &config.name, config.value.as_deref()));
        let Err(refusal) = checked else { return true };
        refused.push(CreatableTopicResult {
            name: topic.name.clone(),
            error_code: refusal.code,
            error_message: refusal.message,
            ..CreatableTopicResult::default()
        });
        false
    });
    refused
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
