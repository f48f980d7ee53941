//! A log's configuration: the topic configs with all defaults resolved.
//!
//! The names follow Kafka's topic configs. As in Kafka, a time or size limit of -1 means unlimited.

use wire::batch::TimestampType;
use wire::compress::Compression;

/// The configuration of one log. The value is shared and immutable, so an update replaces it as a whole.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: the log rolls before a segment would exceed this size.
    pub segment_bytes: u32,
    /// `segment.ms`: the age at which a segment rolls even if it is not full.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the most that is subtracted from `segment_ms`, varying by log and segment.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: the index size at which a segment rolls.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the minimum number of batch bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `retention.ms`: segments whose newest record is older are deleted; -1 keeps them.
    pub retention_ms: i64,
    /// `retention.bytes`: the oldest segments are deleted while at least this much remains; -1 keeps them.
    pub retention_bytes: i64,
    /// `flush.messages`: the number of unflushed records that forces an fsync before the acknowledgement.
    pub flush_messages: i64,
    /// `flush.ms`: the longest that a record stays unflushed.
    pub flush_ms: i64,
    /// `max.message.bytes`: the largest batch, header included.
    pub max_message_bytes: u32,
    /// `max.decompressed.message.bytes`, if it is below its default.
    pub max_decompressed_bytes: Option<i32>,
    /// `message.timestamp.type`.
    pub message_timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a record's timestamp may be behind the broker's clock.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a record's timestamp may be ahead of the broker's clock.
    pub timestamp_after_max_ms: i64,
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `min.cleanable.dirty.ratio`: the log is compacted once its dirty ratio exceeds this.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: segments with a more recent record are not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a log with an older uncompacted record is compacted whatever its ratio.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long a tombstone or marker is retained after its first compaction.
    pub delete_retention_ms: i64,
    /// `compression.type` with its level; `None` is `producer`, which keeps each batch's codec.
    pub compression: Option<Compression>,
    /// `file.delete.delay.ms`: how long a deleted segment's file stays, so that readers can finish.
    pub file_delete_delay_ms: i64,
    /// The broker's `producer.id.expiration.ms`: how long an idle producer's state is kept.
    pub producer_id_expiration_ms: i64,
}

/// The value of `cleanup.policy`. Both may be set, or neither (since Kafka 4.2: unlimited retention).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Segments are deleted by age and size.
    pub delete: bool,
    /// Only the newest record of each key is kept.
    pub compact: bool,
}

impl CleanupPolicy {
    /// `cleanup.policy=delete`, the default.
    pub const DELETE: Self = Self { delete: true, compact: false };
    /// `cleanup.policy=compact`.
    pub const COMPACT: Self = Self { delete: false, compact: true };
}

impl LogConfig {
    /// Returns the age at which a segment rolls. For a compacted log, `max.compaction.lag.ms` caps this age, because
    /// the active segment is never compacted.
    pub(crate) fn segment_ms_max(&self) -> i64 {
        match self.cleanup_policy.compact && self.max_compaction_lag_ms > 0 {
            true => self.segment_ms.min(self.max_compaction_lag_ms),
            false => self.segment_ms,
        }
    }
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: 7 * DAY_MS,
            retention_bytes: -1,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            max_message_bytes: (1 << 20) + 12,
            max_decompressed_bytes: None,
            message_timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 60 * 60 * 1000,
            cleanup_policy: CleanupPolicy::DELETE,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: DAY_MS,
            compression: None,
            file_delete_delay_ms: 60_000,
            producer_id_expiration_ms: DAY_MS,
        }
    }
}
