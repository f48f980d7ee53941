//! DeleteGroups: deletes empty groups and their committed offsets.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use groups::{Client, GroupRequest, Reply};
use net::session::Close;
use protocol::messages::delete_groups_request::DeleteGroupsRequest;
use protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use security::acl::Operation;

use crate::broker::Broker;
use crate::gather::{Part, gather};
use crate::handler_context::{self, Call};
use crate::share::group_state::ShareGroup;

/// Deletes each requested group once, and responds when all have a result. A group whose coordinator drops the request
/// gets NOT_COORDINATOR.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteGroupsRequest = call.decode()?;
    let rights = call.rights();
    let mut groups = request.groups_names;
    let mut seen = std::collections::BTreeSet::new();
    groups.retain(|group| seen.insert(group.clone()));

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let fallback = groups.iter().map(|group| error_result(group, ErrorCode::NOT_COORDINATOR)).collect();
    let parts = gather(fallback, move |results: Vec<DeletableGroupResult>| {
        let response = DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() };
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    });

    for (id, part) in groups.into_iter().zip(parts) {
        if let Err(code) = rights.group(Operation::Delete, &id) {
            part.complete(error_result(&id, code));
            continue;
        }

        // A share group's state is deleted first, so that a failure leaves the group in place for a retry. `None`
        // selects the state of all topics.
        let group = ShareGroup::new(call.broker, &id);
        let sender = call.sender();
        group.clone().delete_state(None, move |deleted| {
            // The match is on the first error of any topic. GROUP_ID_NOT_FOUND says only that there is no share group
            // with this id, so a group of another type may still have to be deleted.
            match deleted.map(|topics| topics.into_values().flatten().next()) {
                Ok(None) | Err(Refusal { code: ErrorCode::GROUP_ID_NOT_FOUND, .. }) => {
                    delete(&group.broker, id, sender, part)
                }
                Ok(Some(error)) | Err(error) => part.complete(DeletableGroupResult {
                    error_message: error.message,
                    ..error_result(&id, error.code)
                }),
            }
        });
    }
    Ok(())
}

fn delete(broker: &Broker, id: String, sender: String, part: Part<DeletableGroupResult>) {
    let (body, group_id) = (GroupRequest::DeleteGroups(vec![id.clone()]), id.clone());
    let on_reply = Box::new(move |result| {
        if matches!(&result, Ok(Reply::DeleteGroups(results)) if results.iter().all(|deleted| deleted.error_code.is_none()))
        {
            tracing::info!(group = group_id, sender, "deleted a group and its committed offsets");
        }
        part.complete(match result {
            Ok(Reply::DeleteGroups(mut results)) if results.len() == 1 => results.remove(0),
            Ok(_) => error_result(&group_id, ErrorCode::UNKNOWN_SERVER_ERROR),
            Err(code) => error_result(&group_id, code),
        });
    });
    broker.groups().submit(&broker.coordinator_context(), &id, Client::default(), body, on_reply);
}

fn error_result(group: &str, error_code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id: group.to_owned(), error_code, error_message: None }
}
