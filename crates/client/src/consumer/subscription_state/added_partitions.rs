//! Notices partitions that are added to a topic while the consumer reads it. No I/O.
//!
//! Producers may write to a new partition for `metadata.max.age.ms` before the group assigns it. So under
//! `auto.offset.reset=latest` the consumer reads an added partition from its start.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Metadata;
use crate::record::TopicPartition;

/// How long a partition counts as added. The time is limited, so that a member that takes the partition over much
/// later does not read its whole history.
const ADDED_FOR: Duration = Duration::from_secs(600);

/// The partition count of one topic.
struct Count {
    now: usize,
    /// The count before the recent additions, and when the last addition was noticed.
    before: Option<(usize, Instant)>,
}

impl Count {
    /// Returns the index from which on the partitions were added recently.
    fn first_added(&self) -> usize {
        self.before.filter(|(_, at)| at.elapsed() < ADDED_FOR).map_or(self.now, |(before, _)| before)
    }
}

/// The partition counts of the topics that a consumer reads.
#[derive(Default)]
pub(super) struct PartitionCounts(HashMap<Arc<str>, Count>);

impl PartitionCounts {
    /// Records the current partition counts of `topics`, and forgets all other topics.
    pub(super) fn update(&mut self, topics: &BTreeSet<Arc<str>>, metadata: &Metadata) {
        self.0.retain(|name, _| topics.contains(name));
        for name in topics {
            let now = metadata.topics.get(name).map_or(0, |topic| topic.partitions.len());
            match self.0.get_mut(name) {
                Some(count) if now > count.now => {
                    *count = Count { now, before: Some((count.first_added(), Instant::now())) };
                }
                None if now > 0 => drop(self.0.insert(name.clone(), Count { now, before: None })),
                _ => {}
            }
        }
    }

    /// Returns whether the partition was added to its topic within `ADDED_FOR`.
    pub(super) fn was_added(&self, partition: &TopicPartition) -> bool {
        let index = usize::try_from(partition.partition.0).unwrap_or(0);
        self.0.get(&partition.topic).is_some_and(|count| index >= count.first_added())
    }
}
