//! ConsumerGroupDescribe: consumer groups with their members and assignments (KIP-848).

use base::error_code::ErrorCode;
use groups::consumer::{describe, is_enabled};
use net::session::Close;
use protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_group_describe_response::{ConsumerGroupDescribeResponse, DescribedGroup};
use security::acl::{Operation, ResourceType};

use super::gather::gather;
use crate::access::Rights;
use crate::call::{self, Call};

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ConsumerGroupDescribeRequest = call.decode()?;
    if !is_enabled(&call.broker.surroundings()) {
        let groups = request.group_ids.iter().map(|id| refusal(id, ErrorCode::UNSUPPORTED_VERSION)).collect();
        return call.answer(&ConsumerGroupDescribeResponse { groups, ..Default::default() });
    }
    let with_operations = request.include_authorized_operations;
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let otherwise = request.group_ids.iter().map(|id| refusal(id, ErrorCode::NOT_COORDINATOR)).collect();
    let rights = call.rights();
    let parts = gather(otherwise, move |mut groups: Vec<DescribedGroup>| {
        groups.iter_mut().for_each(|group| hide_if_denied(group, &rights));
        for group in groups.iter_mut().filter(|group| with_operations && group.error_code.is_none()) {
            group.authorized_operations = rights.operations(ResourceType::Group, &group.group_id);
        }
        let response = ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() };
        replies.answer(ticket, call::reply(&context, &response));
    });
    let (image, rights) = (call.broker.image(), call.rights());
    for (id, part) in request.group_ids.into_iter().zip(parts) {
        if let Err(code) = rights.group(Operation::Describe, &id) {
            part.give(refusal(&id, code));
            continue;
        }
        if id.is_empty() {
            part.give(refusal(&id, ErrorCode::INVALID_GROUP_ID));
            continue;
        }
        let group = id.clone();
        call.broker.groups().look(&image, &group, move |shard| {
            part.give(match shard {
                Ok(shard) => describe(shard.soft(), shard.committed(), &id),
                Err(code) => refusal(&id, code),
            });
        });
    }
    Ok(())
}

fn hide_if_denied(group: &mut DescribedGroup, rights: &Rights) {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let allowed = assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .try_for_each(|topic| rights.topic(Operation::Describe, &topic.topic_name));
    if let Err(code) = allowed {
        let error_message = Some(
            "The group has described topic(s) that the client is not authorized to describe.".to_owned(),
        );
        *group = DescribedGroup { error_message, ..refusal(&group.group_id, code) };
    }
}

fn refusal(id: &str, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: id.to_owned(), error_code, ..DescribedGroup::default() }
}
