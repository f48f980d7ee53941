//! DescribeGroups: groups with their members as the classic protocol sees them.

use base::error_code::ErrorCode;
use groups::describe::describe;
use net::session::Close;
use protocol::messages::describe_groups_request::DescribeGroupsRequest;
use protocol::messages::describe_groups_response::{DescribeGroupsResponse, DescribedGroup};

use super::gather::gather;
use super::metadata::operations;
use crate::call::{self, Call};

/// What everybody may do with a group where nobody restricts it: read, delete, describe, describe and alter its configs.
pub(crate) const GROUP_OPERATIONS: i32 = operations(&[3, 6, 8, 10, 11]);

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeGroupsRequest = call.decode()?;
    let with_operations = request.include_authorized_operations;
    let version = call.context.header.api_version;
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let otherwise = request.groups.iter().map(|id| refusal(id, ErrorCode::NOT_COORDINATOR)).collect();
    let parts = gather(otherwise, move |mut groups: Vec<DescribedGroup>| {
        for group in groups.iter_mut().filter(|group| with_operations && group.error_code.is_none()) {
            group.authorized_operations = GROUP_OPERATIONS;
        }
        let response = DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() };
        replies.answer(ticket, call::reply(&context, &response));
    });
    let image = call.broker.image();
    for (id, part) in request.groups.into_iter().zip(parts) {
        let group = id.clone();
        call.broker.groups().look(&image, &group, move |shard| {
            part.give(match shard {
                Ok(shard) => describe(shard.soft(), shard.committed(), &id, version),
                Err(code) => refusal(&id, code),
            });
        });
    }
    Ok(())
}

fn refusal(id: &str, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: id.to_owned(), error_code, ..DescribedGroup::default() }
}
