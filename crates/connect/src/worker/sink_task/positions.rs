//! Keeps a sink from skipping records that were deleted before it read them. Unless the user sets `auto.offset.reset`, its consumer has no
//! reset policy, and only a partition without a committed offset starts at the beginning.

use std::time::Duration;

use client::{Consumer, ErrorCode, TopicPartition};

use super::Core;
use crate::error::{Error, Result};

impl Core {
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
            .filter(|one| committed.get(*one).is_none_or(Option::is_none))
            .cloned()
            .collect();
        if !new.is_empty() {
            consumer.seek_to_beginning(&new)?;
        }
        Ok(())
    }

    /// Counts trailing transaction markers as read, so that their expiry does not look like a loss of records.
    pub(super) async fn pass_markers(&mut self, consumer: &Consumer) {
        for (partition, committed) in &self.committed {
            if let Ok(Ok(position)) = tokio::time::timeout(Duration::ZERO, consumer.position(partition)).await
                && position.0 > *self.taken.get(partition).unwrap_or(committed)
            {
                self.read.insert(partition.clone(), position.0);
            }
        }
    }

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
