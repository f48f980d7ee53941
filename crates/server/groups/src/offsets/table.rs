//! A copy-on-write table of offsets by group, topic and partition. Clones share what has not changed.
//!
//! ```text
//!  group ─► topic ─► [(partition, offset), …]   sorted, one allocation for each topic of a group
//! ```
//! Invariant: no group or topic entry is empty, so a group is in the table exactly when it has an offset
//! there. This is asserted when an entry is created, and removal drops entries that become empty.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ids::Offset;
use base::time::WallTime;
use base::uuid::Uuid;
use imbl::OrdMap;

use crate::GroupId;

/// One committed offset.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedOffset {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record; -1 if unknown.
    pub leader_epoch: i32,
    /// The consumer's metadata string; `None` if it is empty.
    pub metadata: Option<Arc<str>>,
    /// The commit timestamp.
    pub commit_time: WallTime,
    /// The expire timestamp, if the request set its own retention time (before KIP-211).
    pub expires: Option<WallTime>,
    /// The topic id; zero if the commit did not carry one.
    pub topic_id: Uuid,
    /// The offset of this commit's record in `__consumer_offsets`.
    pub written_at: Offset,
}

impl CommittedOffset {
    /// Whether the offset applies to the topic with this id. A recreated topic does not inherit the offset. A zero id
    /// matches any topic.
    pub(super) fn matches_topic_id(&self, topic_id: Uuid) -> bool {
        let unknown = Uuid::default();
        topic_id == unknown || self.topic_id == unknown || self.topic_id == topic_id
    }
}

type Partitions = Vec<(i32, CommittedOffset)>;
type Topics = BTreeMap<Arc<str>, Arc<Partitions>>;

/// The committed offsets, or the pending offsets of one transaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct OffsetTable {
    groups: OrdMap<GroupId, Arc<Topics>>,
    len: usize,
}

impl OffsetTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        let partitions = self.groups.get(group)?.get(topic)?;
        let position = partitions.binary_search_by_key(&partition, |(index, _)| *index).ok()?;
        Some(&partitions[position].1)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &GroupId> {
        self.groups.keys()
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    pub(super) fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        let topics = self.groups.get(group).into_iter().flat_map(|topics| topics.iter());
        topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, offset)| (topic.as_ref(), *partition, offset))
        })
    }

    /// Inserts one or more offsets of one topic. Returns true if the group had none before.
    pub(super) fn insert(
        &mut self,
        group: &str,
        topic: &str,
        offsets: impl Iterator<Item = (i32, CommittedOffset)>,
    ) -> bool {
        let Some(topics) = self.groups.get_mut(group).map(Arc::make_mut) else {
            let partitions = new_partitions(offsets);
            self.len += partitions.len();
            self.groups.insert(group.into(), Arc::new(BTreeMap::from([(topic.into(), partitions)])));
            return true;
        };
        let Some(partitions) = topics.get_mut(topic).map(Arc::make_mut) else {
            let partitions = new_partitions(offsets);
            self.len += partitions.len();
            topics.insert(topic.into(), partitions);
            return false;
        };
        self.len += put(partitions, offsets);
        false
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        if self.get(group, topic, partition).is_none() {
            return;
        }

        self.len -= 1;
        let topics = Arc::make_mut(self.groups.get_mut(group).expect("the offset was found in it"));
        let partitions = Arc::make_mut(topics.get_mut(topic).expect("the offset was found in it"));
        partitions.retain(|(index, _)| *index != partition);
        if partitions.is_empty() {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
    }
}

/// Creates a topic's entry without spare capacity, because many groups consume a single partition.
fn new_partitions(offsets: impl Iterator<Item = (i32, CommittedOffset)>) -> Arc<Partitions> {
    let mut partitions = Vec::new();
    put(&mut partitions, offsets);
    assert!(!partitions.is_empty(), "a topic entry has at least one offset");
    partitions.shrink_to_fit();
    Arc::new(partitions)
}

/// Inserts or replaces offsets in a topic's entry. Returns the number of new partitions.
fn put(partitions: &mut Partitions, offsets: impl Iterator<Item = (i32, CommittedOffset)>) -> usize {
    let before = partitions.len();
    // When partitions are committed in order, each follows the previous one, so the next position is tried before a
    // binary search.
    let mut next = 0;
    for (partition, offset) in offsets {
        let position = match partitions.get(next) {
            Some((index, _)) if *index == partition => Ok(next),
            _ => partitions.binary_search_by_key(&partition, |(index, _)| *index),
        };
        match position {
            Ok(position) => partitions[position].1 = offset,
            Err(position) => partitions.insert(position, (partition, offset)),
        }
        next = position.unwrap_or_else(|position| position) + 1;
    }
    partitions.len() - before
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn offset(value: i64) -> CommittedOffset {
        CommittedOffset {
            offset: Offset(value),
            leader_epoch: -1,
            metadata: None,
            commit_time: WallTime(0),
            expires: None,
            topic_id: Uuid::default(),
            written_at: Offset(0),
        }
    }

    proptest! {
        #[test]
        fn the_table_matches_a_plain_map(steps in prop::collection::vec((0..3u8, 0..3u8, 0..4i32, prop::option::of(0..100i64)), 0..60)) {
            let mut table = OffsetTable::default();
            let mut plain = BTreeMap::new();
            for (group, topic, partition, value) in steps {
                let (group, topic) = (format!("g{group}"), format!("t{topic}"));
                let before = table.clone();
                let held = plain.len();
                match value {
                    Some(value) => {
                        table.insert(&group, &topic, std::iter::once((partition, offset(value))));
                        plain.insert((group, topic, partition), value);
                    }
                    None => {
                        table.remove(&group, &topic, partition);
                        plain.remove(&(group, topic, partition));
                    }
                }
                prop_assert_eq!(before.len(), held, "an older state does not change");
            }
            let all: BTreeMap<_, _> = table
                .groups()
                .flat_map(|group| table.of_group(group).map(move |(topic, partition, offset)| {
                    ((group.to_string(), topic.to_owned(), partition), offset.offset.0)
                }))
                .collect();
            prop_assert_eq!(table.len(), plain.len());
            prop_assert_eq!(all, plain);
        }
    }
}
