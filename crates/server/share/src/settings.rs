//! The configs that govern the share partitions of one group.

use base::config::group::OffsetReset;
use base::config::{BrokerConfig, GroupConfig};

/// A group's configs, within the broker's bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `errors.deadletterqueue.topic.name`.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
    /// `share.redelivery.backoff.ms`.
    pub backoff_ms: i64,
    /// `share.redelivery.backoff.max.ms`.
    pub backoff_max_ms: i64,
    /// `share.delivery.time.header`.
    pub time_header: Option<String>,
}

impl Settings {
    /// Clamps a group's configs to the broker's bounds, which may have changed since the configs were
    /// validated.
    pub fn new(group: &GroupConfig, broker: &BrokerConfig) -> Self {
        let text = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        let within = |value: i32, min: i32, max: i32| value.max(min).min(max);
        Self {
            lock_ms: within(
                group.share_record_lock_duration_ms,
                broker.group_share_min_record_lock_duration_ms,
                broker.group_share_max_record_lock_duration_ms,
            ),
            delivery_limit: within(
                group.share_delivery_count_limit,
                broker.group_share_min_delivery_count_limit,
                broker.group_share_max_delivery_count_limit,
            ) as i16,
            max_locks: i64::from(within(
                group.share_partition_max_record_locks,
                broker.group_share_min_partition_max_record_locks,
                broker.group_share_max_partition_max_record_locks,
            )),
            may_renew: group.share_renew_acknowledge_enable,
            is_read_committed: group.share_isolation_level == "read_committed",
            // A stored config may hold a duration that does not parse. Starting at the earliest offset then skips no
            // record.
            offset_reset: OffsetReset::parse(&group.share_auto_offset_reset).unwrap_or(OffsetReset::Earliest),
            dead_letter_topic: text(&group.errors_deadletterqueue_topic_name),
            copies_records: group.errors_deadletterqueue_copy_record_enable,
            backoff_ms: group.share_redelivery_backoff_ms,
            backoff_max_ms: group.share_redelivery_backoff_max_ms,
            time_header: text(&group.share_delivery_time_header),
        }
    }

    /// Whether records can be delayed. Later records may then be delivered before them.
    pub(crate) fn has_delays(&self) -> bool {
        self.backoff_ms > 0 || self.time_header.is_some()
    }
}
