//! AlterShareGroupOffsets: moves the start offsets of a share group without members.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use base::refusal::{Refusal, code_and_message};
use groups::Client;
use groups::share::ShareGroupRequest;
use net::session::Close;
use protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use security::acl::Operation;

use crate::handler_context::Call;
use crate::share::group_state::{ADMIN_TIMEOUT_MS, Outcomes, ShareGroup};

/// Prepares the reset at the group's coordinator, and then stores the new start offsets at the share coordinators.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: AlterShareGroupOffsetsRequest = call.decode()?;
    let group = match ShareGroup::authorize(&call, &request.group_id, Operation::Read) {
        Ok(group) => group,
        Err(refusal) => return call.send_response(&error_response(refusal)),
    };

    // The rows of the response are built first. Only the partitions that exist and may be read get a new start offset.
    let rights = call.rights();
    let image = call.broker.image();
    let mut start_offsets = BTreeMap::new();
    let topics = request.topics.into_iter().map(|topic| {
        let id = image.topic_by_name(&topic.topic_name).map_or(TopicId::ZERO, |topic| topic.id);
        let allowed = rights.topic(Operation::Read, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|partition| {
            let index = PartitionIndex(partition.partition_index);
            let exists = allowed
                .and_then(|()| image.partition(id, index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
            if exists.is_ok() {
                // Every negative offset becomes -1, "no start offset", which leaves the choice to
                // `share.auto.offset.reset`.
                start_offsets.insert((id, index), partition.start_offset.max(-1));
            }
            let (error_code, error_message) = code_and_message(exists.map(|_| ()).map_err(Refusal::of));
            AlterShareGroupOffsetsResponsePartition { partition_index: index.0, error_code, error_message }
        });
        AlterShareGroupOffsetsResponseTopic {
            partitions: partitions.collect(),
            topic_name: topic.topic_name,
            topic_id: id.0,
        }
    });
    let topics: Vec<_> = topics.collect();

    let respond = call.respond_later(|outcomes: Result<Outcomes, Refusal>| {
        outcomes.map_or_else(error_response, |outcomes| response(topics, &outcomes))
    });
    group.clone().submit(
        Client::default(),
        ShareGroupRequest::BeginReset(start_offsets.keys().copied().collect()),
        move |reply| match reply.map(|reply| reply.initialize) {
            Ok(Some(initialization)) => {
                group.initialize(initialization, &start_offsets, ADMIN_TIMEOUT_MS, respond)
            }

            // The coordinator has refused. An accepted `BeginReset` always has an initialization, and takes the arm
            // above.
            other => respond(other.map(|_| Outcomes::new())),
        },
    );
    Ok(())
}

fn response(
    mut responses: Vec<AlterShareGroupOffsetsResponseTopic>,
    outcomes: &Outcomes,
) -> AlterShareGroupOffsetsResponse {
    for topic in &mut responses {
        for partition in &mut topic.partitions {
            if let Some(Err(refusal)) =
                outcomes.get(&(TopicId(topic.topic_id), PartitionIndex(partition.partition_index)))
            {
                partition.error_code = refusal.code;
                partition.error_message = refusal.message.clone();
            }
        }
    }
    AlterShareGroupOffsetsResponse { responses, ..Default::default() }
}

fn error_response(Refusal { code, message }: Refusal) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse { error_code: code, error_message: message, ..Default::default() }
}
