//! Reads a partition from its start for a destination that has none of its records, unless a user has set its offset.
//!
//! An offset that a user has set lacks the metadata that the task adds to its own commits. The task also leaves that
//! metadata out until the destination has a record of the partition, so that the user's choice outlasts a restart.

use client::{Consumer, TopicPartition};

use super::{SinkState, positions};
use crate::error::Result;

impl SinkState {
    pub(super) async fn rewind_unwritten(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        if !self.sink.fills_new_destinations() {
            return Ok(());
        }
        let unwritten = self.task.watchdog.call("open", self.sink.unwritten(partitions)).await?;
        let committed = consumer.committed(partitions).await?;
        for partition in unwritten {
            let stored = committed.get(&partition).and_then(Option::as_ref);
            if stored.is_some_and(|stored| !positions::is_own(stored)) {
                self.skipped_ahead.insert(partition);
                continue;
            }

            let position = consumer.position(&partition).await?;
            consumer.seek_to_beginning(std::slice::from_ref(&partition))?;
            // A position before the start of the log is kept, so that the deleted records are still reported.
            let start = consumer.position(&partition).await?.0.min(position.0);
            self.committed.insert(partition.clone(), start);
            self.go_to(consumer, partition, start)?;
        }
        Ok(())
    }

    /// Stops treating partitions as skipped ahead once the destination has records of them. Call this before a commit.
    /// If the sink cannot tell, the next commit asks again.
    pub(super) async fn forget_written_skips(&mut self) {
        let partitions = Vec::from_iter(self.skipped_ahead.iter().cloned());
        if partitions.is_empty() {
            return;
        }
        match self.task.watchdog.call("flush", self.sink.unwritten(&partitions)).await {
            Ok(unwritten) => self.skipped_ahead.retain(|partition| unwritten.contains(partition)),
            Err(error) => {
                tracing::info!(task = %self.task.setup.id, %error, "the sink cannot tell what it has written")
            }
        }
    }
}
