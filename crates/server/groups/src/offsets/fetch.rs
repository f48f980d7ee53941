//! OffsetFetch: returns a group's committed offsets.
//!
//! Without `RequireStable` the caller passes the state at the high watermark. With that flag, the caller passes the
//! state at the log end offset, so that no pending transactional offset is missed.

use base::error_code::ErrorCode;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use super::CommittedOffset;
use crate::state::Groups;

/// Builds the response for one group. With `require_stable`, a partition whose offset an open transaction is
/// committing is reported as unstable.
pub fn fetch(
    groups: &Groups,
    request: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut response = OffsetFetchResponseGroup {
        group_id: request.group_id.clone(),
        ..OffsetFetchResponseGroup::default()
    };

    // Only consumer and streams groups validate the member id and epoch.
    let (id, member_id) = (request.group_id.as_str(), request.member_id.as_deref());
    let consumer =
        groups.consumer_group(id).map(|group| group.validate_fetch(member_id, request.member_epoch));
    let streams =
        || groups.streams.get(id).map(|group| group.validate_fetch(member_id, request.member_epoch));
    if let Some(Err(code)) = consumer.or_else(streams) {
        response.error_code = code;
        return response;
    }

    let offsets = groups.offsets();
    let group = request.group_id.as_str();
    let unstable =
        |topic: &str, partition: i32| require_stable && offsets.is_pending(group, topic, partition);
    response.topics = match &request.topics {
        Some(topics) => topics
            .iter()
            .map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|index| {
                    let found = offsets.get(group, &topic.name, *index);

                    // An offset of a deleted topic does not apply to a new topic with the same name.
                    let found = found.filter(|found| found.matches_topic_id(topic.topic_id));
                    partition(*index, found, unstable(&topic.name, *index))
                });
                OffsetFetchResponseTopics {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                }
            })
            .collect(),
        // A request without topics asks for all offsets of the group.
        None => {
            let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
            for (topic, index, found) in offsets.of_group(group) {
                if topics.last().is_none_or(|last| last.name != topic) {
                    let name = topic.to_owned();
                    topics.push(OffsetFetchResponseTopics { name, ..OffsetFetchResponseTopics::default() });
                }
                let reply = partition(index, Some(found), unstable(topic, index));
                topics.last_mut().expect("an entry was just pushed").partitions.push(reply);
            }
            topics
        }
    };
    response
}

fn partition(
    index: i32,
    found: Option<&CommittedOffset>,
    is_unstable: bool,
) -> OffsetFetchResponsePartitions {
    let known = found.filter(|_| !is_unstable);
    OffsetFetchResponsePartitions {
        partition_index: index,
        committed_offset: known.map_or(-1, |found| found.offset.0),
        committed_leader_epoch: known.map_or(-1, |found| found.leader_epoch),
        metadata: Some(known.and_then(|found| found.metadata.as_deref()).unwrap_or_default().to_owned()),
        error_code: if is_unstable { ErrorCode::UNSTABLE_OFFSET_COMMIT } else { ErrorCode::NONE },
    }
}
