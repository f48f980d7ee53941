//! The delivery state of share groups (KIP-932), without I/O or clocks.
//!
//! ```text
//!  ShareFetch, ShareAcknowledge ─► sessions ─► SharePartition ─► State ─► ShareCoordinator ─► state topic
//!                                  └────── on the partition's leader ──┘
//! ```
//! Membership and assignment are in the `groups` crate.
//!
//! Read [`state`] first, which is what is stored. [`partition`] delivers records on the partition's leader, helped by
//! [`settings`], [`sessions`] and [`log_batches`]. [`coordinator`] stores the state.

pub mod coordinator;
pub mod log_batches;
pub mod partition;
pub mod sessions;
pub mod settings;
pub mod state;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};

/// The topic that stores the state of share partitions.
pub const STATE_TOPIC: &str = "__share_group_state";

/// Identifies a share partition: one partition as one group consumes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Key {
    /// The share group.
    pub group: Arc<str>,
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
}

impl Key {
    /// The key of a group and a partition.
    pub fn new(group: Arc<str>, (topic, partition): (TopicId, PartitionIndex)) -> Self {
        Self { group, topic, partition }
    }

    /// The partition without the group.
    pub fn topic_partition(&self) -> (TopicId, PartitionIndex) {
        (self.topic, self.partition)
    }
}

/// The coordinator key, whose hash selects the partition of [`STATE_TOPIC`].
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic.0, self.partition.0)
    }
}

impl FromStr for Key {
    type Err = ErrorCode;

    fn from_str(text: &str) -> Result<Self, ErrorCode> {
        let parse = || {
            let mut parts = text.rsplitn(3, ':');
            let partition = PartitionIndex(parts.next()?.parse().ok()?);
            let topic = TopicId(parts.next()?.parse().ok()?);
            let group = parts.next().filter(|group| !group.trim().is_empty())?;
            Some(Self { group: group.into(), topic, partition })
        };
        parse().ok_or(ErrorCode::INVALID_REQUEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_key_may_have_colons_in_its_group() {
        let text = "a:b:ebtOc_zhTrqza7yG7t2fCg:3";
        let key: Key = text.parse().unwrap();
        assert_eq!((&*key.group, key.to_string().as_str()), ("a:b", text));
        for bad in ["", "g", "g:topic:3", " :ebtOc_zhTrqza7yG7t2fCg:3", "g:ebtOc_zhTrqza7yG7t2fCg:x"] {
            assert_eq!(bad.parse::<Key>(), Err(ErrorCode::INVALID_REQUEST), "{bad}");
        }
    }
}
