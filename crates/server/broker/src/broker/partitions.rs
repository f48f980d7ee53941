//! The table of the partitions that this node hosts, and what a client is told of one that it cannot have here.
//!
//! Invariant: a partition stands in it once: its log has one owner.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex, TopicId};
use storage::log::Checkpoint;

use super::Broker;
use crate::partition::{PartitionHandle, TopicIdPartition};

/// The table.
#[derive(Default)]
pub(super) struct Partitions(RwLock<HashMap<TopicIdPartition, PartitionHandle>>);

impl Partitions {
    fn read(&self) -> RwLockReadGuard<'_, HashMap<TopicIdPartition, PartitionHandle>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, HashMap<TopicIdPartition, PartitionHandle>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Broker {
    /// How many partitions this node hosts.
    pub fn partition_count(&self) -> usize {
        self.partitions.read().len()
    }

    /// A partition that this node leads: what producers and consumers are served from.
    ///
    /// # Errors
    /// 100 or 3 when the metadata does not know it, 56 when its disk failed, 6 when another broker leads it.
    pub fn led(&self, topic: TopicId, index: PartitionIndex) -> Result<PartitionHandle, ErrorCode> {
        let handle = self.partition(topic, index)?;
        if handle.shared.leads() { Ok(handle) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// An online replica on this node, leader or follower.
    ///
    /// # Errors
    /// 100 or 3 when the metadata does not know it, 56 when its disk failed, 6 when this node has no replica.
    pub fn partition(&self, topic: TopicId, index: PartitionIndex) -> Result<PartitionHandle, ErrorCode> {
        match self.hosted(topic, index) {
            Some(handle) if handle.shared.is_offline() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Some(handle) => Ok(handle),
            None => Err(self.why_absent(topic, index)),
        }
    }

    /// A partition that is in this node's table, also when its disk failed.
    pub fn hosted(&self, topic: TopicId, index: PartitionIndex) -> Option<PartitionHandle> {
        self.partitions.read().get(&(topic, index)).cloned()
    }

    fn why_absent(&self, topic: TopicId, index: PartitionIndex) -> ErrorCode {
        let image = self.image();
        match image.topic_by_id(topic) {
            None => ErrorCode::UNKNOWN_TOPIC_ID,
            Some(topic) => match topic.partition(index) {
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(partition) if partition.leader == self.node => ErrorCode::KAFKA_STORAGE_ERROR,
                Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            },
        }
    }

    /// A partition is hosted from now on.
    pub(crate) fn insert_partition(&self, handle: PartitionHandle) {
        let replica = handle.shared.replica();
        let before = self.partitions.write().insert(replica, handle);
        debug_assert!(before.is_none(), "a partition is hosted once");
    }

    /// A partition is no longer hosted.
    pub(crate) fn remove_partition(&self, topic: TopicId, index: PartitionIndex) -> Option<PartitionHandle> {
        self.partitions.write().remove(&(topic, index))
    }

    /// What is to be written down of all logs, by log directory.
    pub fn checkpoints(&self) -> BTreeMap<PathBuf, Vec<Checkpoint>> {
        let mut by_dir: BTreeMap<PathBuf, Vec<Checkpoint>> = BTreeMap::new();
        for handle in self.partitions() {
            let dir = handle.shared.reader().dir();
            let parent = dir.parent().map(Path::to_owned).unwrap_or_default();
            by_dir.entry(parent).or_default().push(handle.shared.checkpoint());
        }
        by_dir
    }

    /// All partitions hosted at the moment.
    pub fn partitions(&self) -> Vec<PartitionHandle> {
        self.partitions.read().values().cloned().collect()
    }
}

impl PartitionHandle {
    /// Compares the epoch that a client believes in with the leader's.
    ///
    /// # Errors
    /// 74 when the client's is older, 75 when it is newer.
    pub fn check_leader_epoch(&self, claimed: LeaderEpoch) -> Result<(), ErrorCode> {
        let own = self.shared.leader_epoch();
        match claimed {
            LeaderEpoch::NONE => Ok(()),
            claimed if claimed < own => Err(ErrorCode::FENCED_LEADER_EPOCH),
            claimed if claimed > own => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }
}
