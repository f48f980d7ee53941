//! Groups and offsets, replayed from one partition of `__consumer_offsets`.
//!
//! Invariant: replaying the same records at the same offsets gives the same state, on any node and at any
//! feature level. A compacted log has other records, so its state may differ: for example, it may lack a
//! group that has neither members nor offsets.
//!
//! The simulator's test `groups_keep_their_promises_through_crashes_and_failed_appends` compares each
//! coordinator's state with a second run of this replay over the log. After compaction it compares only
//! consumer groups and committed offsets. That test finds divergence between the two, but not a mistake in the replay
//! itself, and it has no transactional offsets, share groups or streams groups.

use std::convert::Infallible;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use imbl::OrdMap;
use machine::{ReplicatedState, Stamp};
use protocol::group_record::GroupRecord;
use protocol::records::group_metadata_value::GroupMetadataValue;

use crate::GroupId;
use crate::consumer::ConsumerGroup;
use crate::list::GroupType;
use crate::offsets::Offsets;
use crate::share::ShareGroup;
use crate::share_streams_common;
use crate::streams::StreamsGroup;

/// The replayed groups and offsets of one partition. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Groups {
    /// The last persisted generation of each classic group. A simple group, which only has offsets, has a
    /// default value.
    pub(crate) classic: OrdMap<GroupId, Arc<GroupMetadataValue>>,
    pub(crate) consumer: OrdMap<GroupId, Arc<ConsumerGroup>>,
    pub(crate) share: OrdMap<GroupId, Arc<ShareGroup>>,
    pub(crate) streams: OrdMap<GroupId, Arc<StreamsGroup>>,
    pub(crate) offsets: Offsets,
}

impl Groups {
    /// Creates a simple classic group for the first offset of an unknown group. The group remains when its offsets are
    /// deleted.
    fn create_simple_group(&mut self, group: &str) {
        if self.type_of(group).is_none() {
            self.classic.insert(group.into(), Arc::default());
        }
    }

    /// The type of a group, if it exists.
    pub fn type_of(&self, id: &str) -> Option<GroupType> {
        if self.classic.contains_key(id) {
            Some(GroupType::Classic)
        } else if self.consumer.contains_key(id) {
            Some(GroupType::Consumer)
        } else if self.share.contains_key(id) {
            Some(GroupType::Share)
        } else if self.streams.contains_key(id) {
            Some(GroupType::Streams)
        } else {
            None
        }
    }

    /// The error for a group that is missing, or is not of the type named `kind`.
    pub(crate) fn not_found(&self, id: &str, kind: &str) -> Refusal {
        let what =
            self.type_of(id).map_or_else(|| "not found".to_owned(), |_| format!("is not a {kind} group"));
        Refusal::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {id} {what}."))
    }

    /// Drops a share or streams group whose id now belongs to another group type. Releases that ignored these two
    /// types may have reused an id without writing tombstones.
    fn forget_shadowed(&mut self, id: &str) {
        self.share.remove(id);
        self.streams.remove(id);
    }

    /// Applies consecutive OffsetCommit records of one topic. `first` is the log position of the first record.
    fn commit(&mut self, first: Stamp, commits: &[GroupRecord]) {
        let Some(GroupRecord::OffsetCommit(key, _)) = commits.first() else { return };
        let offsets = commits.iter().filter_map(|record| match record {
            GroupRecord::OffsetCommit(key, Some(value)) => Some((key.partition, value)),
            _ => None,
        });
        if self.offsets.replay(first, &key.group, &key.topic, offsets) {
            self.create_simple_group(&key.group);
        }
    }

    /// Returns the committed offsets.
    pub fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// Returns the consumer group with this id.
    pub fn consumer_group(&self, id: &str) -> Option<&ConsumerGroup> {
        self.consumer.get(id).map(Arc::as_ref)
    }
}

impl Groups {
    /// Applies or discards the offsets that a producer committed in its transaction. `end` is the producer's
    /// id, or the [`Stamp`] of its transaction marker.
    pub fn end_transaction(&mut self, end: impl Into<base::ids::ProducerId>, committed: bool) {
        self.offsets.end_transaction(end.into(), committed);
    }
}

impl ReplicatedState for Groups {
    type Record = GroupRecord;
    type Error = Infallible;

    fn replay(&mut self, stamp: Stamp, record: &GroupRecord) -> Result<(), Infallible> {
        match record {
            // Key version 0 has the same fields as version 1, and names the same offset.
            GroupRecord::LegacyOffsetCommit(key, Some(value)) => {
                // The first offset of an unknown group creates a simple classic group, which is one without members.
                if self.offsets.replay_legacy(stamp, key, value) {
                    self.create_simple_group(&key.group);
                }
            }
            GroupRecord::LegacyOffsetCommit(key, None) => {
                self.offsets.remove(&key.group, &key.topic, key.partition);
            }
            GroupRecord::OffsetCommit(_, Some(_)) => self.commit(stamp, std::slice::from_ref(record)),
            GroupRecord::OffsetCommit(key, None) => {
                self.offsets.remove(&key.group, &key.topic, key.partition);
            }
            GroupRecord::GroupMetadata(key, Some(value)) => {
                self.classic.insert(key.group.as_str().into(), Arc::new(value.as_ref().clone()));

                // `forget_shadowed` drops any share or streams group with the same id. Releases that ignored those two
                // types may have reused an id without writing tombstones.
                self.forget_shadowed(&key.group);
            }
            GroupRecord::GroupMetadata(key, None) => {
                self.classic.remove(key.group.as_str());
            }
            record => {
                // Each `replay` ignores the records of other group types, and returns the id of a group that it has
                // created. After compaction a group's offsets may precede its own records, and have created a simple
                // classic group, which the new group replaces.
                if let Some(id) = ConsumerGroup::replay(&mut self.consumer, record) {
                    self.classic.remove(id);
                    self.forget_shadowed(id);
                } else if let Some(id) = share_streams_common::replay(&mut self.share, record)
                    .or_else(|| share_streams_common::replay(&mut self.streams, record))
                {
                    self.classic.remove(id);
                }
            }
        }
        Ok(())
    }

    fn end_transaction(&mut self, stamp: Stamp, committed: bool) {
        Self::end_transaction(self, stamp, committed);
    }

    fn replay_all(&mut self, mut next: Stamp, records: &[GroupRecord]) -> Result<(), Infallible> {
        for run in records.chunk_by(are_commits_of_one_topic) {
            match run {
                [record] => self.replay(next, record)?,
                commits => self.commit(next, commits),
            }
            next = next.plus(run.len() as i64);
        }
        Ok(())
    }
}

fn are_commits_of_one_topic(first: &GroupRecord, second: &GroupRecord) -> bool {
    match (first, second) {
        (GroupRecord::OffsetCommit(first, Some(_)), GroupRecord::OffsetCommit(second, Some(_))) => {
            first.group == second.group && first.topic == second.topic
        }
        _ => false,
    }
}

/// Returns the value version with which a record is written, the same as in Apache Kafka 4.3.
pub fn value_version(record: &GroupRecord) -> i16 {
    match record {
        // Only version 1 has an expire timestamp.
        GroupRecord::OffsetCommit(_, Some(value)) if value.expire_timestamp >= 0 => 1,
        GroupRecord::OffsetCommit(..) => 4,
        GroupRecord::GroupMetadata(..) => 3,
        _ => 0,
    }
}
