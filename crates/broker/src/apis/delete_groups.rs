//! DeleteGroups: forgets groups without members, with their offsets.

use base::error_code::ErrorCode;
use groups::{Reply, Verb};
use net::session::Close;
use protocol::messages::delete_groups_request::DeleteGroupsRequest;
use protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use security::acl::Operation;

use super::gather::gather;
use crate::call::{self, Call};

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteGroupsRequest = call.decode()?;
    let (rights, mut groups, mut seen) =
        (call.rights(), request.groups_names, std::collections::BTreeSet::new());
    groups.retain(|group| seen.insert(group.clone()));
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let otherwise = groups.iter().map(|group| refusal(group, ErrorCode::NOT_COORDINATOR)).collect();
    let parts = gather(otherwise, move |results: Vec<DeletableGroupResult>| {
        let response = DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() };
        replies.answer(ticket, call::reply(&context, &response));
    });
    let surroundings = call.broker.surroundings();
    for (group, part) in groups.into_iter().zip(parts) {
        if let Err(code) = rights.group(Operation::Delete, &group) {
            part.give(refusal(&group, code));
            continue;
        }
        let verb = Verb::DeleteGroups(vec![group.clone()]);
        let named = group.clone();
        let on_reply = Box::new(move |answer| {
            part.give(match answer {
                Ok(Reply::DeleteGroups(mut results)) if results.len() == 1 => results.remove(0),
                Ok(_) => refusal(&named, ErrorCode::UNKNOWN_SERVER_ERROR),
                Err(code) => refusal(&named, code),
            });
        });
        call.broker.groups().decide(&surroundings, &group, call.client(&verb), verb, on_reply);
    }
    Ok(())
}

fn refusal(group: &str, error_code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id: group.to_owned(), error_code }
}
