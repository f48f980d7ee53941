//! Keeps the expiry of a transaction marker from looking like a loss of records, for consumers without a reset policy.

use std::time::Duration;

use client::{Consumer, TopicPartition};

/// Returns the position to store, if the consumer knows it. Unlike the offset after the last record, it covers trailing markers.
pub async fn current(consumer: &Consumer, partition: &TopicPartition) -> Option<i64> {
    Some(tokio::time::timeout(Duration::ZERO, consumer.position(partition)).await.ok()?.ok()?.0)
}

/// Returns where to resume from a stored offset that did not come from [`current`], and so may point at a transaction
/// marker. If only that one offset has expired, no record was lost, and the consumer resumes at the start of the log.
pub fn resume_at(partition: &TopicPartition, stored: i64, log_start: i64) -> i64 {
    if stored.checked_add(1) != Some(log_start) {
        return stored;
    }
    tracing::warn!(
        "{partition}@{stored} has expired, and is taken for the marker of the last transaction that was read"
    );
    log_start
}
