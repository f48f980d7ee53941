//! ListGroups: the groups that this broker coordinates.

use base::error_code::ErrorCode;
use groups::list::list;
use net::session::Close;
use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::{ListGroupsResponse, ListedGroup};
use security::acl::{Operation, ResourceType};

use crate::gather::gather;
use crate::handler_context::{self, Call};

/// Collects the groups of each partition of the offsets topic that this broker leads. Describe on the cluster shows
/// all groups; without it, the caller sees only those that it is allowed to describe.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListGroupsRequest = call.decode()?;
    let partitions = call.broker.groups().partitions();

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    // A partition that this broker has resigned meanwhile contributes no groups.
    let fallback = partitions.iter().map(|_| Err(ErrorCode::NOT_COORDINATOR)).collect();
    let rights = call.rights();
    let parts = gather(fallback, move |lists: Vec<Result<Vec<ListedGroup>, ErrorCode>>| {
        let mut response = ListGroupsResponse::default();
        for list in lists {
            match list {
                Ok(groups) => response.groups.extend(groups),
                Err(ErrorCode::NOT_COORDINATOR) => {}
                Err(code) => response.error_code = code,
            }
        }

        if !rights.allows_on_cluster(Operation::Describe) {
            response.groups.retain(|group| rights.may_describe(ResourceType::Group, &group.group_id));
        }

        // If a partition has failed, for example because it is still loading, the response has only the error and no
        // partial list.
        if !response.error_code.is_none() {
            response.groups.clear();
        }
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    });

    for (partition, part) in partitions.into_iter().zip(parts) {
        let request = request.clone();
        call.broker.groups().read_partition(partition, move |shard| {
            part.complete(shard.map(|shard| list(shard.leader_state(), shard.committed(), &request)));
        });
    }
    Ok(())
}
