//! Checks that the keys of fetched records are in the partitions that the tasks' state relies on.

use std::sync::atomic::Ordering;

use client::{ConsumerRecord, TopicPartition};

use super::Worker;
use crate::error::{Error, Result};
use crate::runtime::config::MisplacedKeys;
use crate::runtime::placement_check::Reliance;

const REMEDY: &str = "Repartition the stream, or with librdkafka set partitioner=murmur2_random";

impl Worker {
    /// Checks the keys of `records`, which must not be empty and must all be from one partition.
    pub(super) fn check_placement(&self, records: &[ConsumerRecord]) -> Result<()> {
        let (topic, partition) = (&records[0].topic, records[0].partition);

        // `reliance` says what the state needs of this topic: the default partitioner, if it is joined with a
        // repartition topic, or else only the same partitioner as the topics that it is joined with.
        let Some(reliance) = self.relied_on.get(&**topic) else { return Ok(()) };
        let input = TopicPartition { topic: topic.clone(), partition };
        let Some(running) = self.owners.get(&input).and_then(|id| self.tasks.get(id)) else { return Ok(()) };
        let count = self.layout.partition_counts[&**topic];
        let may_fail = self.shared.options.misplaced_keys == MisplacedKeys::Fail;

        // Compare each key's partition with that of the default partitioner.
        let mut has_misplaced_key = false;
        for record in records {
            let expected =
                record.key.as_ref().and_then(|key| running.task.default_partition(topic, key, count));
            let Some(expected) = expected.filter(|expected| *expected != partition.0) else { continue };
            let problem = || {
                format!(
                    "the key at offset {} of {input} belongs in partition {expected}: its producer does not use Kafka's \
                     default partitioner. {REMEDY}",
                    record.offset
                )
            };
            if *reliance == Reliance::DefaultPartitioner && may_fail {
                return Err(Error::Topology(format!("a join would miss a key, because {}", problem())));
            }
            has_misplaced_key = true;

            // Only the first misplaced key is logged.
            if self.shared.metrics.misplaced_keys.fetch_add(1, Ordering::Relaxed) == 0 {
                tracing::warn!("results are right only if all producers agree: {}", problem());
            }
        }

        // Another partitioner is an error only if a joined topic has one of the keys in a different partition.
        let keys = records.iter().filter_map(|record| record.key.as_deref());
        if may_fail
            && let Reliance::Consistent { joined_with } = reliance
            && !joined_with.is_empty()
            && let Some(other) =
                self.shared.joined_keys.lock().observe(&input, keys, has_misplaced_key, joined_with)
        {
            return Err(Error::Topology(format!(
                "a join would miss a key, because it is in {input} and in {other}: the producers of these topics use different \
                 partitioners. {REMEDY}"
            )));
        }
        Ok(())
    }
}
