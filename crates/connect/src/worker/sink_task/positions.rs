//! Keeps a sink from skipping records that were deleted before it read them. Unless the user sets `auto.offset.reset`, its consumer has no
//! reset policy, and only a partition without a committed offset starts at the beginning.

use client::{Consumer, ConsumerRecord, ErrorCode, OffsetAndMetadata, TopicPartition};

use super::SinkState;
use crate::consumer_position;
use crate::error::{Error, Result};

/// The metadata of committed offsets that cover trailing transaction markers. The offsets that Apache Kafka and
/// earlier releases committed have no metadata.
const COVERS_MARKERS: &str = "ottla.position";

/// Returns the offset to commit, with its metadata. It has the leader epoch of the consumer's position, so that a
/// restarted task notices a log that was truncated and has grown again.
pub(super) fn to_commit(offset: i64, position: Option<&OffsetAndMetadata>) -> OffsetAndMetadata {
    let mut committed = OffsetAndMetadata::new(offset.into());
    if let Some(position) = position.filter(|position| position.offset.0 >= offset) {
        committed.leader_epoch = position.leader_epoch;
    }
    COVERS_MARKERS.clone_into(&mut committed.metadata);
    committed
}

/// Returns whether a sink's task has committed this offset. Otherwise a user or another program has set it.
pub(super) fn is_own(committed: &OffsetAndMetadata) -> bool {
    committed.metadata.starts_with(COVERS_MARKERS)
}

fn first_of_each_partition(records: &[ConsumerRecord]) -> Vec<&ConsumerRecord> {
    let runs =
        records.chunk_by(|record, next| record.partition == next.partition && record.topic == next.topic);
    runs.map(|run| &run[0]).collect()
}

impl SinkState {
    /// Chooses where newly assigned partitions start, unless the user has set a reset policy.
    pub(super) async fn seek_new_partitions(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        if self.has_reset_policy {
            return Ok(());
        }

        let committed = consumer.committed(partitions).await?;
        let new: Vec<_> = partitions
            .iter()
            .filter(|partition| committed.get(*partition).is_none_or(Option::is_none))
            .cloned()
            .collect();

        // An empty list would stand for all assigned partitions.
        if !new.is_empty() {
            consumer.seek_to_beginning(&new)?;
        }

        // An offset that the task did not commit may point at a transaction marker that has expired. If only that one
        // offset is gone, `resume_at` moves on to the start of the log. Otherwise it keeps the stored offset.
        let foreign =
            |partition: &TopicPartition| committed.get(partition)?.as_ref().filter(|stored| !is_own(stored));
        let unmarked: Vec<_> =
            partitions.iter().filter(|partition| foreign(partition).is_some()).cloned().collect();
        if unmarked.is_empty() {
            return Ok(());
        }
        for (partition, start) in consumer.beginning_offsets(&unmarked).await? {
            if let Some(stored) = foreign(&partition).filter(|stored| stored.offset < start) {
                consumer.seek(
                    &partition,
                    consumer_position::resume_at(&partition, stored.offset.0, start.0).into(),
                )?;
            }
        }
        Ok(())
    }

    /// Counts trailing transaction markers as read, so that their expiry does not look like a loss of records.
    pub(super) async fn pass_markers(&mut self, consumer: &Consumer) {
        for (partition, committed) in &self.committed {
            if let Some(position) = consumer_position::current(consumer, partition).await
                && position > *self.taken.get(partition).unwrap_or(committed)
            {
                self.read.insert(partition.clone(), position);
            }
        }
    }

    /// Reports the deleted records that the user's reset policy has skipped before these records.
    pub(super) async fn report_gaps(&mut self, consumer: &mut Consumer, records: &[ConsumerRecord]) {
        if !self.has_reset_policy {
            return;
        }
        for first in first_of_each_partition(records) {
            let partition = TopicPartition { topic: first.topic.clone(), partition: first.partition };
            let Some(&next) = self.read.get(&partition).or(self.committed.get(&partition)) else { continue };
            // A gap of one offset may be a transaction marker. Compaction and aborts leave longer gaps, but not before
            // the log's start.
            let is_gap = |end: i64| end > next.saturating_add(1);
            if is_gap(first.offset.0)
                && let Ok(starts) = consumer.beginning_offsets(std::slice::from_ref(&partition)).await
                && starts.get(&partition).is_some_and(|start| is_gap(start.0))
            {
                let last = first.offset.0 - 1;
                self.task.config.warnings().lost(
                    &partition.to_string(),
                    format_args!("records were deleted before the sink read them, so it has skipped offsets {next} to {last}"),
                );
            }
        }
    }

    /// Converts the error of a poll, and names its cause if that is a recreated topic or deleted records.
    pub(super) fn explain(&self, consumer: &Consumer, error: client::Error) -> Error {
        match self.check_topics(consumer) {
            Err(recreated) => recreated,
            Ok(()) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => Error::fatal(format!(
                "{error}: records were deleted before the sink read them, or the log was truncated. To continue without them, \
                 change its offsets or set consumer.override.auto.offset.reset=earliest"
            )),
            Ok(()) => error.into(),
        }
    }
}
