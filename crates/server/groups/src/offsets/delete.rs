//! OffsetDelete, DeleteGroups, and the removal of the offsets of deleted topics.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use protocol::group_record::GroupRecord;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::offset_delete_request::OffsetDeleteRequest;
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use protocol::records::offset_commit_key::OffsetCommitKey;

use crate::classic::ClassicGroups;
use crate::coordinator::{Context, Decision};
use crate::request::Reply;
use crate::state::Groups;

/// Handles an OffsetDelete. Offsets of topics that the group subscribes to are not deleted.
pub(crate) fn delete(
    classic: &ClassicGroups,
    context: &Context<'_>,
    request: OffsetDeleteRequest,
) -> Decision {
    let (groups, id) = (context.groups, request.group_id.as_str());

    // Consumer and streams groups always accept the request. Any other id is checked as a classic group.
    let refused = match groups.consumer_group(id) {
        Some(_) => None,
        None if groups.streams.contains_key(id) => None,
        None => classic.validate_offset_delete(groups, id).err(),
    };
    if let Some(error_code) = refused {
        let response = OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() };
        return Decision::reply(Reply::OffsetDelete(response));
    }

    let is_subscribed = |topic: &str| match groups.consumer_group(id) {
        Some(group) => group.is_subscribed_to(topic),
        None => groups
            .streams
            .get(id)
            .map_or_else(|| classic.is_subscribed(id, topic), |group| group.is_subscribed_to(topic)),
    };

    let mut records = Vec::new();
    let topics = request.topics.iter().map(|topic| {
        let error_code =
            if is_subscribed(&topic.name) { ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC } else { ErrorCode::NONE };
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            if error_code.is_none() && has_offset(groups, id, &topic.name, index) {
                records.push(tombstone(id, &topic.name, index));
            }
            OffsetDeleteResponsePartition { partition_index: index, error_code }
        });
        OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
    });
    let response = OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() };
    Decision::write(records, Reply::OffsetDelete(response))
}

/// Handles the groups of a DeleteGroups request that belong to this partition.
pub(crate) fn delete_groups(
    classic: &mut ClassicGroups,
    context: &Context<'_>,
    ids: Vec<String>,
) -> Decision {
    let mut records = Vec::new();
    let mut results = Vec::with_capacity(ids.len());
    for group_id in ids {
        // Each `delete` checks that the group can be deleted, and returns the group's own tombstones.
        let deleted = match context.groups.consumer_group(&group_id) {
            Some(group) => group.delete(&group_id),
            None if let Some(group) = context.groups.share.get(group_id.as_str()) => group.delete(&group_id),
            None if let Some(group) = context.groups.streams.get(group_id.as_str()) => {
                group.delete(&group_id)
            }
            None => classic.delete(context.groups, &group_id).map(|tombstone| vec![tombstone]),
        };

        let error_code = match deleted {
            Ok(tombstones) => {
                records.extend(offset_tombstones(context.groups, &group_id));
                records.extend(tombstones);
                ErrorCode::NONE
            }
            Err(code) => code,
        };
        results.push(DeletableGroupResult { group_id, error_code, error_message: None });
    }

    Decision::write(records, Reply::DeleteGroups(results))
}

/// Returns tombstones for every group's offsets of these deleted topics.
pub(crate) fn deleted_topic_tombstones(groups: &Groups, topics: &[String]) -> Vec<GroupRecord> {
    if topics.is_empty() {
        return Vec::new();
    }

    let is_deleted = |topic: &str| topics.iter().any(|deleted| deleted == topic);
    let ids = groups.offsets.groups().chain(groups.offsets.pending_groups()).collect::<BTreeSet<_>>();
    let of_group = |id| partitions_with_offsets(groups, id).into_iter().map(move |partition| (id, partition));
    let partitions = ids.into_iter().flat_map(|id| of_group(id.as_ref()));
    partitions
        .filter(|(_, (topic, _))| is_deleted(topic))
        .map(|(id, (topic, partition))| tombstone(id, topic, partition))
        .collect()
}

/// Returns tombstones for all offsets of a group, pending transactional ones included.
fn offset_tombstones(groups: &Groups, id: &str) -> Vec<GroupRecord> {
    partitions_with_offsets(groups, id)
        .into_iter()
        .map(|(topic, partition)| tombstone(id, topic, partition))
        .collect()
}

fn partitions_with_offsets<'a>(groups: &'a Groups, id: &str) -> BTreeSet<(&'a str, i32)> {
    let committed = groups.offsets.of_group(id).map(|(topic, partition, _)| (topic, partition));
    committed.chain(groups.offsets.pending_of(id)).collect()
}

fn has_offset(groups: &Groups, id: &str, topic: &str, partition: i32) -> bool {
    groups.offsets.get(id, topic, partition).is_some() || groups.offsets.is_pending(id, topic, partition)
}

/// Returns the tombstone of a committed offset.
pub(super) fn tombstone(group: &str, topic: &str, partition: i32) -> GroupRecord {
    let key = OffsetCommitKey { group: group.into(), topic: topic.into(), partition };
    GroupRecord::OffsetCommit(key, None)
}
