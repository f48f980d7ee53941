//! DescribeGroups: groups and their members, in the terms of the classic protocol.

use base::error_code::ErrorCode;
use groups::describe::describe;
use net::session::Close;
use protocol::messages::describe_groups_request::DescribeGroupsRequest;
use protocol::messages::describe_groups_response::{DescribeGroupsResponse, DescribedGroup};
use security::acl::{Operation, ResourceType};

use crate::gather::gather;

use crate::handler_context::{self, Call};

/// Reads each group's committed state at its coordinator, and responds when all have a result. A group whose
/// coordinator drops the read gets NOT_COORDINATOR.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeGroupsRequest = call.decode()?;
    let with_operations = request.include_authorized_operations;
    let version = call.context.header.api_version;

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let fallback = request.groups.iter().map(|id| error_result(id, ErrorCode::NOT_COORDINATOR)).collect();
    let rights = call.rights();
    let parts = gather(fallback, move |mut groups: Vec<DescribedGroup>| {
        for group in groups.iter_mut().filter(|group| with_operations && group.error_code.is_none()) {
            group.authorized_operations = rights.operations(ResourceType::Group, &group.group_id);
        }
        let response = DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() };
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    });

    let (image, rights) = (call.broker.image(), call.rights());
    for (id, part) in request.groups.into_iter().zip(parts) {
        if let Err(code) = rights.group(Operation::Describe, &id) {
            part.complete(error_result(&id, code));
            continue;
        }
        let group = id.clone();
        call.broker.groups().read(&image, &group, move |shard| {
            part.complete(match shard {
                Ok(shard) => describe(shard.leader_state(), shard.committed(), &id, version),
                Err(code) => error_result(&id, code),
            });
        });
    }
    Ok(())
}

fn error_result(id: &str, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: id.to_owned(), error_code, ..DescribedGroup::default() }
}
