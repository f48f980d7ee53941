//! Expires committed offsets, and deletes empty groups that have none left (KIP-211).

use base::time::WallTime;
use protocol::group_record::GroupRecord;

use super::CommittedOffset;
use super::delete::tombstone;
use crate::classic::ClassicGroups;
use crate::coordinator::Context;

/// When the retention period of a group's offsets starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetExpiry {
    /// Never: the offsets do not expire.
    Never,
    /// At each offset's commit timestamp.
    FromCommit,
    /// At this time, when the group became empty.
    From(WallTime),
}

impl OffsetExpiry {
    fn is_expired(self, offset: &CommittedOffset, now: WallTime, retention_ms: i64) -> bool {
        let from = match self {
            Self::Never => return false,
            Self::FromCommit => offset.commit_time,
            Self::From(empty_since) => empty_since,
        };
        match offset.expires {
            Some(at) => at <= now,
            None => now.0.saturating_sub(from.0) >= retention_ms,
        }
    }
}

/// Returns the tombstones of all expired offsets and groups.
pub(crate) fn expire(classic: &mut ClassicGroups, context: &Context<'_>) -> Vec<GroupRecord> {
    let mut records = Vec::new();
    for id in context.groups.classic.keys() {
        let expiry = classic.expiry(context.groups, id);
        let is_subscribed = |topic: &str| classic.is_subscribed(id, topic);
        if expire_offsets(context, id, expiry, is_subscribed, &mut records) {
            records.extend(classic.delete(context.groups, id));
        }
    }

    for (id, group) in &context.groups.consumer {
        let is_subscribed = |topic: &str| group.is_subscribed_to(topic);
        if expire_offsets(context, id, OffsetExpiry::FromCommit, is_subscribed, &mut records) {
            records.extend(group.delete(id).unwrap_or_default());
        }
    }

    for (id, group) in &context.groups.streams {
        let is_subscribed = |topic: &str| group.is_subscribed_to(topic);
        if expire_offsets(context, id, OffsetExpiry::FromCommit, is_subscribed, &mut records) {
            records.extend(group.delete(id).unwrap_or_default());
        }
    }
    records
}

/// Adds the tombstones of a group's expired offsets to `records`. Returns whether the group has no committed or
/// pending offsets left. An offset is pending while the transaction that commits it is open.
fn expire_offsets(
    context: &Context<'_>,
    id: &str,
    expiry: OffsetExpiry,
    is_subscribed: impl Fn(&str) -> bool,
    records: &mut Vec<GroupRecord>,
) -> bool {
    let offsets = &context.groups.offsets;
    let retention_ms = i64::from(context.coordinator.config.offsets_retention_minutes) * 60_000;

    let mut is_all_expired = true;
    let mut expired = Vec::new();
    for (topic, partition, offset) in offsets.of_group(id) {
        let is_expired = expiry.is_expired(offset, context.now.wall, retention_ms);
        if is_expired && !is_subscribed(topic) && !offsets.is_pending(id, topic, partition) {
            records.push(tombstone(id, topic, partition));
            expired.push(format!("{topic}-{partition}: {}", offset.offset));
        } else {
            is_all_expired = false;
        }
    }

    if !expired.is_empty() {
        tracing::info!(
            group = id,
            offsets = expired.join(", "),
            "committed offsets have exceeded offsets.retention.minutes"
        );
    }
    is_all_expired && !offsets.has_pending(id)
}
