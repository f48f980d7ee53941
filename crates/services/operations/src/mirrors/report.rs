//! The status of a mirror, as the commands and the console show it.

use std::collections::BTreeSet;
use std::ops::Range;

use reports::mirrors::{PartitionState, State};
use serde::Serialize;

/// How far some partitions are behind the source. A figure is `None` if it is unknown for one of them.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Lag {
    /// The sum of the offsets that are not copied.
    pub lag: Option<i64>,
    /// The highest lag in time.
    pub lag_seconds: Option<f64>,
    /// The longest time since a fetch.
    pub fetch_age_seconds: Option<f64>,
}

/// A mirror as a whole.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The mirror's name.
    pub mirror: String,
    /// The address of the source cluster.
    pub source: String,
    /// The id of the source cluster, once it is known.
    pub source_cluster_id: Option<String>,
    /// The mirror's state.
    pub state: State,
    /// The number of mirrored topics.
    pub topic_count: usize,
    /// The number of partitions that have failed.
    pub failed_partitions: usize,
    /// The time since the offsets of groups were copied.
    pub group_offsets_age_seconds: Option<f64>,
    /// The lag of all partitions.
    #[serde(flatten)]
    pub lag: Lag,
}

/// A mirror with its topics and partitions.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Description {
    /// The mirror.
    #[serde(flatten)]
    pub summary: Summary,
    /// Why the source cannot be read.
    pub source_error: Option<String>,
    /// What needs attention.
    pub problems: Vec<String>,
    /// Remarks that need no action.
    pub notes: Vec<String>,
    /// What holds up a change of state.
    pub waiting_for: Vec<String>,
    /// The mirrored topics.
    pub topics: Vec<TopicRow>,
    /// The partitions of those topics.
    pub partitions: Vec<PartitionRow>,
}

/// A mirrored topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TopicRow {
    /// The topic's name.
    pub topic: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The distinct states of the partitions; `None` stands for a leader that does not respond.
    pub state: BTreeSet<Option<PartitionState>>,
    /// The lag of all the topic's partitions.
    #[serde(flatten)]
    pub lag: Lag,
}

/// A mirrored partition. The figures are `None` if its leader does not respond.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PartitionRow {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The partition's state.
    pub state: Option<PartitionState>,
    /// The end of the source at the last fetch.
    pub source_offset: Option<i64>,
    /// The end of the copy.
    pub destination_offset: Option<i64>,
    /// The offsets that the source deleted before they were copied.
    pub lost: Option<Vec<Range<i64>>>,
    /// What is wrong with the partition.
    pub error: Option<String>,
    /// The partition's lag.
    #[serde(flatten)]
    pub lag: Lag,
}

/// What a failover loses in one partition.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Loss {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The end of the copy.
    pub copy_ends_at: Option<i64>,
    /// The number of offsets that only the source has.
    pub not_copied: Option<i64>,
    /// The first offset of the transactions that are open in the copy.
    pub aborted_from: Option<i64>,
    /// Whether `not_copied` is exact. If not, the source may have more than the last fetch saw.
    pub is_exact: bool,
    /// An error or a loss from before the failover.
    pub earlier_problem: Option<String>,
    /// The time since the last fetch.
    pub fetch_age_seconds: Option<f64>,
}
