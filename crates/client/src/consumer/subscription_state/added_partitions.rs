//! Notices partitions that are added to a topic while the consumer reads it. No I/O.
//!
//! Producers may write to them for `metadata.max.age.ms` before the group assigns them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Metadata;
use crate::record::TopicPartition;

/// How long a partition counts as added. A member that takes it over later must not repeat its history.
const ADDED_FOR: Duration = Duration::from_secs(600);

struct Count {
    now: usize,
    /// The count before the recent additions, and when the last was noticed.
    before: Option<(usize, Instant)>,
}

impl Count {
    /// The partitions from this index on were added recently.
    fn first_added(&self) -> usize {
        self.before.filter(|(_, at)| at.elapsed() < ADDED_FOR).map_or(self.now, |(before, _)| before)
    }
}

/// The partition counts of the topics that a consumer reads.
#[derive(Default)]
pub(super) struct PartitionCounts(HashMap<Arc<str>, Count>);

impl PartitionCounts {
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

    pub(super) fn was_added(&self, partition: &TopicPartition) -> bool {
        let index = usize::try_from(partition.partition.0).unwrap_or(0);
        self.0.get(&partition.topic).is_some_and(|count| index >= count.first_added())
    }
}
