//! The OffsetCommit and OffsetFetch requests of members and admin clients.
//!
//! A committed value identifies its commit: the offset is unique, and the leader epoch and metadata derive
//! from it.

use groups::GroupRequest;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};

use super::call::{CallId, Question};
use super::member::Io;
use super::topics::Place;

/// The sender of an offset commit or fetch.
#[derive(Clone, Copy)]
pub(super) struct By<'a> {
    pub(super) group: &'a str,
    pub(super) member_id: &'a str,
    /// The generation or member epoch; -1 for a non-member.
    pub(super) epoch: i32,
    pub(super) instance: Option<&'a str>,
}

/// Returns the leader epoch that is committed with an offset.
pub(super) fn leader_epoch(offset: i64) -> i32 {
    (offset % 5) as i32
}

/// Returns the metadata that is committed with an offset.
pub(super) fn metadata(offset: i64) -> String {
    if offset % 3 == 0 { String::new() } else { format!("m{offset}") }
}

/// Commits an offset for each of these partitions.
pub(super) fn commit<'a>(
    io: &mut Io<'_>,
    version: i16,
    by: By<'_>,
    places: impl IntoIterator<Item = &'a Place>,
) -> CallId {
    let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
    for (topic, partition) in places {
        if topics.last().is_none_or(|last| last.name != *topic) {
            topics.push(OffsetCommitRequestTopic {
                name: topic.clone(),
                topic_id: io.image.topic_by_name(topic).map(|known| known.id.0).unwrap_or_default(),
                partitions: Vec::new(),
            });
        }
        *io.next_offset += 1;
        let offset = *io.next_offset;
        topics.last_mut().expect("an entry was just pushed").partitions.push(OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: offset,
            committed_leader_epoch: leader_epoch(offset),
            committed_metadata: Some(metadata(offset)),
        });
    }
    let request = OffsetCommitRequest {
        group_id: by.group.to_owned(),
        generation_id_or_member_epoch: by.epoch,
        member_id: by.member_id.to_owned(),
        group_instance_id: by.instance.map(str::to_owned),
        retention_time_ms: -1,
        topics,
    };
    io.ask(version, Question::Decide(GroupRequest::OffsetCommit(request.into())))
}

/// Fetches the offsets of these partitions, or all of the group's. `is_stable` sets `RequireStable`, as
/// consumers do so that they do not miss pending offsets.
pub(super) fn fetch<'a>(
    io: &mut Io<'_>,
    by: By<'_>,
    is_stable: bool,
    places: Option<impl IntoIterator<Item = &'a Place>>,
) -> CallId {
    let topics = places.map(|places| {
        let mut topics: Vec<OffsetFetchRequestTopics> = Vec::new();
        for (topic, partition) in places {
            if topics.last().is_none_or(|last| last.name != *topic) {
                let name = topic.clone();
                topics.push(OffsetFetchRequestTopics { name, ..OffsetFetchRequestTopics::default() });
            }
            topics.last_mut().expect("an entry was just pushed").partition_indexes.push(*partition);
        }
        topics
    });
    let request = OffsetFetchRequestGroup {
        group_id: by.group.to_owned(),
        member_id: (by.epoch >= 0).then(|| by.member_id.to_owned()),
        member_epoch: by.epoch,
        topics,
    };
    let question = if is_stable {
        Question::Decide(GroupRequest::OffsetFetch(request))
    } else {
        Question::Read(request)
    };
    io.ask(9, question)
}
