//! Finds partitions that were added to a source topic, before newer records of other partitions overtake their
//! records.
//!
//! Invariant: where windows or joins depend on event-time order, a record is processed only after a check of the partition counts
//! that began after it was written, unless the cluster does not answer in time.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{ConsumerRecord, TopicPartition};

use super::Worker;
use crate::error::Result;
use crate::runtime::topic_watch;

const TIMEOUT: Duration = Duration::from_secs(1);

impl Worker {
    /// Returns whether a source topic has partitions that the tasks do not cover. A backlog needs only one request.
    pub(super) async fn check_partition_counts(&mut self, records: &[ConsumerRecord]) -> Result<bool> {
        // Only windows and joins that depend on event-time order need the check.
        if !self.stages.iter().any(|stage| stage.needs_one_thread) {
            return Ok(false);
        }

        // A check is due when a record lies beyond the end that its partition had before the last check. The topics in
        // `own`, which the application writes itself, are not checked.
        let mut is_due = false;
        for partition_records in records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic) {
            let last = partition_records.last().expect("chunks have records");
            let input = TopicPartition { topic: last.topic.clone(), partition: last.partition };
            if !self.own.contains_key(&*last.topic)
                && self.checked_ends.get(&input).is_none_or(|end| last.offset.0 >= *end)
            {
                // All records up to the end that the consumer knows now were written before the check below, which
                // therefore covers them too.
                let end = last.offset.0 + 1 + self.consumer.lag(&input).unwrap_or(0);
                self.checked_ends.insert(input, end);
                is_due = true;
            }
        }
        if !is_due {
            return Ok(false);
        }

        let sources = self
            .owners
            .keys()
            .map(|input| input.topic.clone())
            .filter(|topic| !self.own.contains_key(&**topic));
        let sources = Vec::from_iter(BTreeSet::from_iter(sources));

        // If the request fails or times out, processing goes on without the check.
        let Ok(Ok(topics)) = tokio::time::timeout(TIMEOUT, self.shared.admin.describe_topics(&sources)).await
        else {
            return Ok(false);
        };

        let known =
            |topic: &str| self.layout.partition_counts.get(topic).map_or(usize::MAX, |count| *count as usize);
        if topics.iter().flatten().all(|topic| topic.partitions.len() <= known(&topic.name)) {
            return Ok(false);
        }

        // The refresh creates the internal topics of the new tasks, and tells the other threads of the new partitions.
        topic_watch::refresh(&self.shared).await.map(|_| true)
    }
}
