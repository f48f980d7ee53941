//! What a broker reports about a mirror.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::mirrors::{PartitionMirror, State, TopicMirror};

/// A fetch or a copy of the group offsets that is older than this is a health problem.
pub const STALE_MS: i64 = 15_000;

/// One broker's report of one mirror.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    pub name: String,
    /// The partitions that the broker leads.
    pub partitions: Vec<PartitionReport>,
    /// The coordinator's report, which only the active broker with the lowest id sends.
    pub coordinator: Option<CoordinatorReport>,
}

/// The state of a partition, with the names of KIP-1279.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum PartitionState {
    /// The log is being compared with the source's, or truncated.
    #[default]
    LogAlignment,
    Mirroring,
    Paused,
    Stopping,
    Stopped,
    Failed,
}

/// The leader's report of one mirrored partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionReport {
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: i32,
    /// The [`TopicMirror::version`] that the leader knows.
    pub version: i64,
    pub state: PartitionState,
    pub stored: PartitionMirror,
    /// The copied offsets that are committed here.
    pub offsets: Range<i64>,
    /// The source's high watermark at the last fetch of this leader.
    pub source_offset: Option<i64>,
    /// How long ago the source last had no more records than the copy has now; 0 without lag.
    pub lag_ms: Option<i64>,
    /// The time since the last successful fetch, or since this broker became the leader.
    pub fetch_age_ms: i64,
    /// The first offset of the oldest transaction whose marker is not copied.
    pub open_transaction: Option<i64>,
    /// The leader epoch of the last copied batch.
    pub last_epoch: Option<i32>,
    /// Whether the work of the state `Truncating` or `Stopping` is done and replicated.
    pub is_ready: bool,
    pub error: Option<String>,
}

impl PartitionReport {
    /// Returns the lag in records, as of the last fetch.
    pub fn lag(&self) -> Option<i64> {
        Some((self.source_offset? - self.stored.position(self.offsets.end)).max(0))
    }

    /// Returns whether the partition should be fetching from the source.
    pub fn is_active(&self) -> bool {
        matches!(
            self.state,
            PartitionState::LogAlignment | PartitionState::Mirroring | PartitionState::Failed
        )
    }

    /// Returns what needs an operator's attention.
    pub fn problem(&self) -> Option<String> {
        match self.state {
            PartitionState::Stopped => None,
            PartitionState::Failed => self.error.clone(),
            _ if self.is_active() && self.fetch_age_ms > STALE_MS => Some(format!(
                "not copying: {}",
                self.error.as_deref().unwrap_or("waiting for the source, a replica or the throttle")
            )),
            _ => self.stored.failure.clone().or_else(|| self.stored.loss()),
        }
    }
}

/// The coordinator's report of a whole mirror.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CoordinatorReport {
    /// The source's bootstrap servers.
    pub source: String,
    pub source_cluster_id: Option<String>,
    /// The settings that include and exclude topics, groups, ACLs and configs.
    pub filters: BTreeMap<String, String>,
    /// See [`crate::mirrors::Definition::started`].
    pub started: Option<String>,
    pub state: State,
    pub topics: BTreeMap<String, TopicReport>,
    /// The [`crate::mirrors::Definition::version`].
    pub version: i64,
    /// The version under which the last comparison with the source ended, with or without success; 0 before the first
    /// comparison.
    pub synced_version: i64,
    /// Why the source could not be reached at the last attempt.
    pub source_error: Option<String>,
    /// The time since the offsets of all groups were last read and copied.
    pub groups_age_ms: Option<i64>,
    /// What a promotion, a failover or a truncation is waiting for.
    pub waiting_for: Vec<String>,
    pub problems: Vec<String>,
    pub notes: Vec<String>,
    /// The selected topics of the source that have no copy, while the mirror is paused or stopped.
    #[serde(default)]
    pub uncopied_topics: Vec<String>,
    /// The groups whose committed offset in this cluster is beyond their offset in the source.
    #[serde(default)]
    pub groups_ahead: Vec<String>,
}

/// The coordinator's report of one mirrored topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicReport {
    pub id: String,
    pub partitions: i32,
    pub stored: TopicMirror,
    /// For a stopped topic, the offsets that only the source has, by partition; `None` until the source has responded.
    pub uncopied: Option<BTreeMap<i32, Range<i64>>>,
    /// Why a stopped topic cannot follow the source again.
    pub rejoin_refusal: Option<String>,
}
