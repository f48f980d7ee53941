//! Committed offsets by group, topic and partition, and the pending offsets of open transactions.
//!
//! Invariant: a group's committed offset for a partition comes from its last OffsetCommit record in the log,
//! not counting the records of open or aborted transactions. A record's own position counts, not that of its
//! transaction marker, so a transaction that commits late does not overwrite a newer offset. A tombstone
//! deletes the committed offset and all pending ones before it. The tests at the end of this file check it.

pub mod commit;
pub mod delete;
mod expire;
pub mod fetch;
mod table;

use base::ids::{Offset, ProducerId};
use base::time::WallTime;
use base::uuid::Uuid;
use imbl::OrdMap;
use machine::Stamp;
use protocol::records::legacy_offset_commit_key::LegacyOffsetCommitKey;
use protocol::records::legacy_offset_commit_value::LegacyOffsetCommitValue;
use protocol::records::offset_commit_value::OffsetCommitValue;

pub(crate) use expire::{OffsetExpiry, expire};
pub use table::CommittedOffset;
use table::OffsetTable;

/// All offsets of one `__consumer_offsets` partition. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Offsets {
    committed: OffsetTable,
    /// The pending offsets of open transactions, by producer id.
    pending: OrdMap<ProducerId, OffsetTable>,
}

impl Offsets {
    /// Returns the number of committed offsets.
    pub fn len(&self) -> usize {
        self.committed.len()
    }

    /// Whether there are no committed offsets.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a group's committed offset for a partition.
    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.committed.get(group, topic, partition)
    }

    /// Iterates over a group's committed offsets, by topic and partition.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.committed.of_group(group)
    }

    /// Iterates over the groups that have committed offsets.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &crate::GroupId> {
        self.committed.groups()
    }

    /// Whether an open transaction has a pending offset for the partition.
    pub(crate) fn is_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.pending.values().any(|table| table.get(group, topic, partition).is_some())
    }

    /// Whether an open transaction has any pending offset for the group.
    pub(crate) fn has_pending(&self, group: &str) -> bool {
        self.pending.values().any(|table| table.has_group(group))
    }

    /// Iterates over the groups that have pending offsets. A group may appear more than once.
    pub(crate) fn pending_groups(&self) -> impl Iterator<Item = &crate::GroupId> {
        self.pending.values().flat_map(OffsetTable::groups)
    }

    /// Iterates over the partitions for which a group has pending offsets. A partition may appear more than
    /// once.
    pub(crate) fn pending_of(&self, group: &str) -> impl Iterator<Item = (&str, i32)> {
        let tables = self.pending.values();
        tables.flat_map(move |table| table.of_group(group).map(|(topic, partition, _)| (topic, partition)))
    }

    /// Applies one or more consecutive OffsetCommit records of one topic. Returns true if the group had no
    /// offsets before: none committed or, for transactional records, none pending in this transaction.
    pub(crate) fn replay<'a>(
        &mut self,
        first: Stamp,
        group: &str,
        topic: &str,
        commits: impl Iterator<Item = (i32, &'a OffsetCommitValue)>,
    ) -> bool {
        let committed = (0..).zip(commits).map(|(index, (partition, value))| {
            let committed = CommittedOffset {
                offset: Offset(value.offset),
                leader_epoch: value.leader_epoch,
                metadata: metadata(&value.metadata),
                commit_time: WallTime(value.commit_timestamp),
                expires: (value.expire_timestamp >= 0).then_some(WallTime(value.expire_timestamp)),
                topic_id: value.topic_id,
                written_at: first.plus(index).offset,
            };
            (partition, committed)
        });
        self.insert(first.producer_id, group, topic, committed)
    }

    /// Applies a version 0 offset commit record. Returns true if the group had no offsets before, like
    /// [`Offsets::replay`].
    pub(crate) fn replay_legacy(
        &mut self,
        stamp: Stamp,
        key: &LegacyOffsetCommitKey,
        value: &LegacyOffsetCommitValue,
    ) -> bool {
        let committed = CommittedOffset {
            offset: Offset(value.offset),
            leader_epoch: -1,
            metadata: metadata(&value.metadata),
            commit_time: WallTime(value.commit_timestamp),
            expires: None,
            topic_id: Uuid::default(),
            written_at: stamp.offset,
        };
        self.insert(stamp.producer_id, &key.group, &key.topic, std::iter::once((key.partition, committed)))
    }

    fn insert(
        &mut self,
        producer: ProducerId,
        group: &str,
        topic: &str,
        committed: impl Iterator<Item = (i32, CommittedOffset)>,
    ) -> bool {
        let table = match producer {
            ProducerId::NONE => &mut self.committed,
            producer => self.pending.entry(producer).or_default(),
        };
        table.insert(group, topic, committed)
    }

    /// Applies a tombstone: removes the partition's committed offset and its pending offsets.
    pub(crate) fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        self.committed.remove(group, topic, partition);
        if self.is_pending(group, topic, partition) {
            let producers: Vec<_> = self.pending.keys().copied().collect();
            for producer in producers {
                self.pending.entry(producer).or_default().remove(group, topic, partition);
            }
        }
    }

    /// Applies a transaction marker. A commit makes each pending offset the committed one, unless a later record has
    /// set that partition's offset.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let Some(pending) = self.pending.remove(&producer) else { return };
        if !committed {
            return;
        }
        for group in pending.groups() {
            for (topic, partition, offset) in pending.of_group(group) {
                let current = self.committed.get(group, topic, partition);
                if current.is_none_or(|current| current.written_at < offset.written_at) {
                    self.committed.insert(group, topic, std::iter::once((partition, offset.clone())));
                }
            }
        }
    }
}

fn metadata(text: &str) -> Option<std::sync::Arc<str>> {
    (!text.is_empty()).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use base::ids::LeaderEpoch;

    use super::*;

    /// Replays commits, tombstones and markers. Returns the committed offset of partition 0.
    fn after(steps: &[&str]) -> Option<i64> {
        let mut offsets = Offsets::default();
        for (at, step) in steps.iter().enumerate() {
            let words: Vec<_> = step.split(' ').collect();
            let mut commit = |stamp: Stamp, text: &str| {
                let value =
                    OffsetCommitValue { offset: text.parse().unwrap(), ..OffsetCommitValue::default() };
                offsets.replay(stamp, "g", "t", std::iter::once((0, &value)));
            };
            let plain = Stamp::new(Offset(at as i64), LeaderEpoch(0));
            let stamp =
                |producer: &str| Stamp { producer_id: ProducerId(producer.parse().unwrap()), ..plain };
            match words[..] {
                ["commit", offset] => commit(plain, offset),
                ["producer", id, "commits", offset] => commit(stamp(id), offset),
                ["producer", id, "ends", how] => {
                    offsets.end_transaction(stamp(id).producer_id, how == "well")
                }
                ["forget"] => offsets.remove("g", "t", 0),
                _ => panic!("{step}"),
            }
        }
        offsets.get("g", "t", 0).map(|committed| committed.offset.0)
    }

    #[test]
    fn transactional_offsets_take_effect_on_commit() {
        assert_eq!(after(&["commit 5", "producer 1 commits 7"]), Some(5));
        assert_eq!(after(&["commit 5", "producer 1 commits 7", "producer 1 ends well"]), Some(7));
        assert_eq!(after(&["commit 5", "producer 1 commits 7", "producer 1 ends badly"]), Some(5));
        assert_eq!(after(&["commit 5", "producer 1 commits 7", "producer 2 ends well"]), Some(5));
    }

    #[test]
    fn the_latest_record_wins() {
        assert_eq!(after(&["producer 1 commits 7", "commit 5", "producer 1 ends well"]), Some(5));
        let both =
            ["producer 1 commits 7", "producer 2 commits 8", "producer 2 ends well", "producer 1 ends well"];
        assert_eq!(after(&both), Some(8));
    }

    #[test]
    fn a_tombstone_also_removes_pending_offsets() {
        assert_eq!(after(&["producer 1 commits 7", "forget", "producer 1 ends well"]), None);
        assert_eq!(after(&["commit 5", "forget"]), None);
    }
}
