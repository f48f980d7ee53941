//! The state of mirrors in the metadata log.
//!
//! ```text
//!  Truncating ◄──► Mirroring ◄──► Promoting ──► Stopping ──► Stopped ── reverse, rejoin ──► Truncating
//!                     ▲ ▼                          ▲
//!                    Paused           failover, from any earlier state
//! ```
//! Invariant: each change of a topic's state raises the leader epochs of its partitions, so an operation that names a leader
//! epoch cannot take effect in a later state. `metadata::controller::mirrors` enforces this invariant.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A mirror's stored definition. This type has no `Debug`, because the settings hold secrets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// A random id, which is also the first half of the id of each ACL that the mirror has created.
    pub id: u64,
    /// The definition's version, which starts at 1 and rises with each change.
    pub version: i64,
    pub settings: BTreeMap<String, String>,
    /// The state in which newly discovered topics start. A paused or stopped mirror discovers no topics.
    pub state: State,
    /// If set, only topics that also match these patterns are mirrored (`kafka-cluster-mirrors --start`).
    pub started: Option<String>,
}

impl Definition {
    /// Returns whether this mirror has created the ACL with this id.
    pub fn owns_acl(&self, id: u128) -> bool {
        id >> 64 == u128::from(self.id)
    }
}

/// The state of a mirror topic. The topic is read-only in every state but `Stopped`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// The replicas quarantine the records that the source does not have. Nothing is appended.
    Truncating,
    Mirroring,
    #[default]
    Paused,
    /// Like `Mirroring`, until the source is idle and everything is copied.
    Promoting,
    /// The leaders end the transactions and sequences of the source's producers.
    Stopping,
    Stopped,
}

impl State {
    /// Returns whether one command can lead from this state to `next`.
    pub fn may_become(self, next: Self) -> bool {
        use State::{Mirroring, Paused, Promoting, Stopped, Stopping, Truncating};
        match self {
            Truncating | Paused => matches!(next, Truncating | Mirroring | Stopping),
            Mirroring => matches!(next, Truncating | Mirroring | Paused | Promoting | Stopping),
            Promoting => matches!(next, Truncating | Mirroring | Paused | Stopping),
            Stopping => matches!(next, Stopping | Stopped),
            Stopped => next == Truncating,
        }
    }
}

/// Returns the [`TopicMirror::mirror`] of a local topic that `mirror` is about to replace. No mirror can have this name,
/// so the topic is read-only and nothing is copied into it.
pub fn reservation(mirror: &str) -> String {
    format!("{mirror}/reserved")
}

/// A topic that is or was mirrored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicMirror {
    pub mirror: String,
    pub state: State,
    /// A version that rises with each change of the state.
    pub version: i64,
    /// The wall clock time since which the topic is a copy.
    pub since_ms: i64,
    /// Whether the topic has the id of the source's topic. Kafka before 2.8 has no topic ids.
    pub has_source_id: bool,
    /// The only partition count that CreatePartitions may ask for.
    pub source_partitions: i32,
    pub stop: Option<Stop>,
    /// The version at which the last truncation began or ended. When this value changes, a reader must discard what it
    /// has replayed.
    pub truncation: Option<i64>,
    /// Whether the current truncation undoes a stop, and so also undoes what the source's groups have read in this
    /// cluster.
    #[serde(default)]
    pub is_rejoining: bool,
}

impl TopicMirror {
    /// Returns whether the topic is in the truncation with which a reversal begins.
    pub fn is_reversing(&self) -> bool {
        self.state == State::Truncating && self.truncation == Some(self.since_ms)
    }
}

/// How a topic stopped mirroring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stop {
    /// Whether a promotion stopped the mirroring, rather than a failover.
    pub is_planned: bool,
    /// The first leader epoch of this cluster's own records, which is far above any epoch that the source can reach.
    pub leader_epoch: i32,
    /// Producer ids that this cluster has not issued, and never will.
    pub skipped_producer_ids: Range<i64>,
}

/// The stored state of a mirrored partition. Most partitions have the default value, which is not stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionMirror {
    /// The offset from which records are wanted.
    pub begin: i64,
    /// The ranges of offsets that the source deleted before they were copied, and whose loss an operator has yet to
    /// accept, in ascending order.
    pub lost: Vec<Range<i64>>,
    /// Whether the copy continues after the `lost` offsets and deletes no records, as release 1.0.0 promised when it
    /// reported those offsets.
    #[serde(default)]
    pub keeps_records: bool,
    /// The other offsets that the source deleted before they were copied.
    pub skipped: Option<Skipped>,
    /// Whether the source may have removed tombstones before they were copied.
    pub missed_tombstones: bool,
    /// Why copying has stopped until an operator decides.
    pub failure: Option<String>,
    /// The offset from which records are to be quarantined.
    pub truncate_to: Option<i64>,
    /// The end of the copy when mirroring stopped.
    pub stopped_at: Option<i64>,
    /// The leader epoch of the last copied batch.
    pub last_epoch: Option<i32>,
    /// The first offset of the oldest transaction that the stop aborted. The source may have committed that
    /// transaction.
    pub aborted_from: Option<i64>,
}

/// Offsets that a copy has skipped to follow the source's log start offset.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Skipped {
    pub count: i64,
    pub latest: Range<i64>,
}

impl PartitionMirror {
    /// Parses the stored form of any release.
    pub fn decode(text: &str) -> Option<Self> {
        let mut stored: Self = crate::mirrors::decode(text)?;
        if stored.position(0) > stored.begin {
            // Only the first release omits the field `skipped`; later releases always write it.
            let is_of_first_release =
                crate::mirrors::decode::<serde_json::Value>(text)?.get("skipped").is_none();
            stored.keeps_records |= is_of_first_release;
        }
        Some(stored)
    }

    /// Returns the offset at which the log restarts if the log ends below that offset.
    pub fn restart_offset(&self) -> i64 {
        if self.keeps_records { self.begin } else { self.position(0) }
    }

    /// Returns the number of offsets that the source deleted before they were copied.
    pub fn missed_offsets(&self) -> i64 {
        let lost: i64 = self.lost.iter().map(|lost| lost.end - lost.start).sum();
        lost + self.skipped.as_ref().map_or(0, |skipped| skipped.count)
    }

    /// Returns the offset to fetch for a log that ends at `log_end`.
    pub fn position(&self, log_end: i64) -> i64 {
        self.lost.last().map_or(0, |lost| lost.end).max(self.begin).max(log_end)
    }

    /// Describes what the copy lacks, if anything.
    pub fn loss(&self) -> Option<String> {
        if self.lost.is_empty() {
            let text = "the copy was behind for longer than delete.retention.ms, so it may keep keys that the source has \
                        deleted; resume with --truncate for a fresh copy, or with --accept-loss";
            return self.missed_tombstones.then(|| text.to_owned());
        }

        let ranges: Vec<_> =
            self.lost.iter().map(|lost| format!("{}-{}", lost.start, lost.end - 1)).collect();
        let consequence = if self.keeps_records {
            "so this copy deletes no records; resume with --accept-loss to delete those that the source no longer has"
        } else {
            "so consumers of this cluster have missed them; resume with --accept-loss to clear this report"
        };
        Some(format!(
            "the source deleted offsets {} before they were copied, {consequence}",
            ranges.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_that_the_first_release_stored_keeps_its_records() {
        let rest = r#""missed_tombstones":false,"failure":null,"truncate_to":null,"stopped_at":null,"last_epoch":null,"aborted_from":null"#;
        for (case, fields, keeps_records, restart_offset) in [
            ("1.0.0", r#""begin":0,"lost":[{"start":10,"end":15}]"#, true, 0),
            ("1.0.0, accepted", r#""begin":15,"lost":[]"#, false, 15),
            (
                "a controller of 1.0.0, for a later leader",
                r#""begin":15,"lost":[{"start":10,"end":15}]"#,
                false,
                15,
            ),
            ("1.1.0", r#""begin":0,"lost":[{"start":10,"end":15}],"skipped":null"#, false, 15),
        ] {
            let stored = PartitionMirror::decode(&format!("{{{fields},{rest}}}")).unwrap();
            assert_eq!(stored.keeps_records, keeps_records, "{case}");
            assert_eq!(stored.restart_offset(), restart_offset, "{case}");
            assert_eq!(stored.position(10), 15, "{case}");
            assert_eq!(
                PartitionMirror::decode(&crate::mirrors::encode(&stored)),
                Some(stored),
                "{case}, stored again"
            );
        }
    }
}
