//! DeleteShareGroupOffsets: deletes the state of topics in a share group without members.

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::{Refusal, code_and_message};
use net::session::Close;
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};
use security::acl::Operation;

use crate::handler_context::Call;
use crate::share::group_state::ShareGroup;

/// Deletes the state of the topics that exist and that the caller is allowed to read, and responds for each topic.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteShareGroupOffsetsRequest = call.decode()?;
    let group = match ShareGroup::authorize(&call, &request.group_id, Operation::Delete) {
        Ok(group) => group,
        Err(refusal) => return call.send_response(&error_response(refusal)),
    };

    let rights = call.rights();
    let image = call.broker.image();
    let respond = call.respond_later(|response| response);
    let find = |name: &str| {
        rights.topic(Operation::Read, name).and_then(|()| {
            image.topic_by_name(name).map(|topic| topic.id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        })
    };
    let topics: Vec<_> =
        request.topics.into_iter().map(|topic| (find(&topic.topic_name), topic.topic_name)).collect();

    group.delete_state(Some(topics.iter().filter_map(|(id, _)| id.ok()).collect()), move |deleted| {
        respond(deleted.map_or_else(error_response, |deleted| {
            let responses = topics.into_iter().map(|(id, topic_name)| {
                let nothing = || {
                    Refusal::new(
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                        "There is no offset information to delete.",
                    )
                };

                // `deleted` lacks the topics that had no state. It has the others, each with its error, or `None` for
                // success.
                let result = id
                    .map_err(Refusal::of)
                    .and_then(|id| deleted.get(&id).ok_or_else(nothing)?.clone().map_or(Ok(id), Err));
                let topic_id = result.as_ref().map_or(TopicId::ZERO, |id| *id).0;
                let (error_code, error_message) = code_and_message(result.map(drop));
                DeleteShareGroupOffsetsResponseTopic { topic_name, topic_id, error_code, error_message }
            });
            DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() }
        }));
    });
    Ok(())
}

fn error_response(Refusal { code, message }: Refusal) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse { error_code: code, error_message: message, ..Default::default() }
}
