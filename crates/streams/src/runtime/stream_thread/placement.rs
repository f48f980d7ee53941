//! Checks that the keys of fetched records are in the partitions that the tasks' state relies on.

use std::sync::atomic::Ordering;

use client::{ConsumerRecord, TopicPartition};

use super::Worker;
use crate::error::{Error, Result};
use crate::runtime::config::MisplacedKeys;
use crate::runtime::placement_check::Reliance;

impl Worker {
    /// `records` are of one partition.
    pub(super) fn check_placement(&self, records: &[ConsumerRecord]) -> Result<()> {
        let (topic, partition) = (&records[0].topic, records[0].partition);
        let Some(reliance) = self.relied_on.get(&**topic) else { return Ok(()) };
        let input = TopicPartition { topic: topic.clone(), partition };
        let Some(running) = self.owners.get(&input).and_then(|id| self.tasks.get(id)) else { return Ok(()) };
        let count = self.layout.partition_counts[&**topic];
        for record in records {
            let expected =
                record.key.as_ref().and_then(|key| running.task.default_partition(topic, key, count));
            let Some(expected) = expected.filter(|expected| *expected != partition.0) else { continue };
            let problem = || {
                format!(
                    "the key at offset {} of {input} belongs in partition {expected}: its producer does not use Kafka's \
                     default partitioner. Repartition the stream, or with librdkafka set partitioner=murmur2_random",
                    record.offset
                )
            };
            if *reliance == Reliance::DefaultPartitioner
                && self.shared.options.misplaced_keys == MisplacedKeys::Fail
            {
                return Err(Error::Topology(format!("a join would miss a key, because {}", problem())));
            }
            let misplaced = self.shared.metrics.misplaced_keys.fetch_add(1, Ordering::Relaxed) + 1;
            if misplaced.is_power_of_two() {
                tracing::warn!(misplaced, "results are right only if all producers agree: {}", problem());
            }
        }
        Ok(())
    }
}
