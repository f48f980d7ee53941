//! The commands with which tools and brokers change the state of mirrors.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::mirrors::State;

/// A command for the cluster default resource. The command is sent as a pair with the mirror's name.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MirrorCommand {
    Create {
        settings: BTreeMap<String, String>,
        started: Option<String>,
    },
    /// Sets these settings, and removes those with an empty value. The source's cluster id cannot change.
    Update(BTreeMap<String, String>),
    /// Adds patterns to [`crate::mirrors::Definition::started`].
    Start(String),
    SetState(State),
    /// Removes all state of a mirror that has only stopped topics.
    Delete,
    AddAcl(AclEntry),
    /// Makes an ACL of this cluster one of the mirror's copies.
    AdoptAcl(AclEntry),
    /// Removes one of this mirror's ACLs. The number is the second half of the ACL's id.
    RemoveAcl(u64),
}

/// An ACL, with Kafka's codes: resource type, name and pattern type; principal, host, operation and permission type.
pub type AclEntry = ((i8, String, i8), (String, String, i8, i8));

/// A command for a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TopicCommand {
    /// Creates the copy of a source topic, and is valid only in CreateTopics. `id` is the id of the source's topic.
    /// The new topic replaces a topic that the mirror has reserved.
    Create {
        mirror: String,
        id: Option<String>,
    },
    /// Makes the local topic with this id read-only, so that it stays without records until it is replaced.
    Reserve {
        mirror: String,
        id: String,
    },
    /// Undoes `Reserve`.
    Release {
        mirror: String,
    },
    /// Makes an existing topic a copy of the topic that took over from it in `stop_epoch`.
    Reverse {
        mirror: String,
        id: String,
        stop_epoch: i32,
    },
    /// Fails unless this is the topic's [`crate::mirrors::TopicMirror::version`].
    ExpectVersion(i64),
    /// Fails unless the partition has this leader epoch.
    ExpectLeader {
        partition: i32,
        leader_epoch: i32,
    },
    /// Raises the leader epochs above this epoch of the source.
    ExceedEpoch(i32),
    /// Allows CreatePartitions with this count.
    AllowPartitions(i32),
    Partition(i32, PartitionChange),
    Act(Action),
}

/// A change of a [`crate::mirrors::PartitionMirror`]. Each variant changes the field of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PartitionChange {
    Begin(i64),
    /// Adds a range of lost offsets. A range below `begin` is not wanted, and is added to `skipped` instead. Any other
    /// range sets `keeps_records`, until a `Begin` passes that range.
    Lost(Range<i64>),
    MissedTombstones,
    Failure(String),
    TruncateTo(i64),
    StoppedAt {
        offset: i64,
        last_epoch: Option<i32>,
        aborted_from: Option<i64>,
    },
}

/// A change of a topic's [`State`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Action {
    Pause,
    /// Resumes mirroring, and also checks failed partitions again.
    Resume {
        truncate: bool,
        accept_loss: bool,
    },
    Promote,
    CancelPromotion,
    Failover,
    /// Quarantines what was written since the stop, and follows the source again.
    Rejoin,
    /// Follows an unclean leader election in the source. A partition's leader sends this with
    /// `mirror.unclean.leader.election.enable`.
    FollowUncleanElection,
    /// Ends the state `Truncating`, `Promoting` or `Stopping`. The coordinator sends this when the work of that state
    /// is done.
    Complete,
}
