//! The table of hosted partitions, and the errors for partitions that cannot be served here.
//!
//! Invariant: `insert_partition` is called only for a topic id and partition index that the table does not
//! have. Replacing an entry would leave the old log open in its shard, with no handle to release it.
//! `ReplicaManager::host` checks the table before a log is created or adopted, and `insert_partition` asserts it in
//! debug builds only.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use base::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use storage::log::Checkpoint;

use super::{Broker, MetadataWriter};
use crate::partition::{PartitionHandle, TopicIdPartition};

const STRIPES: usize = 64;

/// The hosted partitions by topic id and index. A request looks up each of its partitions, and even a read lock moves
/// its cache line between cores, so the table is split into stripes with a lock each.
pub(super) struct Partitions(Box<[Stripe]>);

#[derive(Default)]
#[repr(align(64))]
struct Stripe(RwLock<BTreeMap<TopicIdPartition, PartitionHandle>>);

impl Default for Partitions {
    fn default() -> Self {
        Self(std::iter::repeat_with(Stripe::default).take(STRIPES).collect())
    }
}

impl Partitions {
    fn stripe(&self, (topic, index): TopicIdPartition) -> &Stripe {
        &self.0[(topic.0.as_u128() as usize).wrapping_add(index.0 as usize) % STRIPES]
    }
}

impl Stripe {
    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<TopicIdPartition, PartitionHandle>> {
        self.0.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<TopicIdPartition, PartitionHandle>> {
        self.0.write()
    }
}

impl Broker {
    /// Returns the number of hosted partitions.
    pub fn partition_count(&self) -> usize {
        self.partitions.0.iter().map(|stripe| stripe.read().len()).sum()
    }

    /// Returns a partition that this node leads.
    ///
    /// # Errors
    /// Those of [`Broker::partition`], and NOT_LEADER_OR_FOLLOWER if this node is a follower.
    pub fn led(&self, topic: TopicId, index: PartitionIndex) -> Result<PartitionHandle, ErrorCode> {
        let handle = self.partition(topic, index)?;
        if handle.shared.leads() { Ok(handle) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// Returns an online replica on this node, leader or follower.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_ID or UNKNOWN_TOPIC_OR_PARTITION if the metadata lacks the partition,
    /// KAFKA_STORAGE_ERROR if its log is offline, NOT_LEADER_OR_FOLLOWER if this node has no replica.
    pub fn partition(&self, topic: TopicId, index: PartitionIndex) -> Result<PartitionHandle, ErrorCode> {
        match self.hosted(topic, index) {
            Some(handle) if handle.shared.is_offline() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Some(handle) => Ok(handle),
            None => Err(self.not_hosted_error(topic, index)),
        }
    }

    /// Returns a hosted partition, even if it is offline.
    pub fn hosted(&self, topic: TopicId, index: PartitionIndex) -> Option<PartitionHandle> {
        self.partitions.stripe((topic, index)).read().get(&(topic, index)).cloned()
    }

    fn not_hosted_error(&self, topic: TopicId, index: PartitionIndex) -> ErrorCode {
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

    pub(crate) fn insert_partition(&self, _: &MetadataWriter, handle: PartitionHandle) {
        let (replica, leads) = (handle.shared.replica(), handle.shared.leads());
        let before = self.partitions.stripe(replica).write().insert(replica, handle);
        debug_assert!(before.is_none(), "a partition is hosted once");
        self.advance_metadata_generation();
        if leads {
            self.expedite_follower_fetches();
        }
    }

    pub(crate) fn remove_partition(
        &self,
        _: &MetadataWriter,
        topic: TopicId,
        index: PartitionIndex,
    ) -> Option<PartitionHandle> {
        let handle = self.partitions.stripe((topic, index)).write().remove(&(topic, index))?;
        self.advance_metadata_generation();
        handle.shared.wake_all();
        Some(handle)
    }

    /// Returns the checkpoint entries of all logs, by log directory.
    pub fn checkpoints(&self) -> BTreeMap<PathBuf, Vec<Checkpoint>> {
        let mut by_dir: BTreeMap<PathBuf, Vec<Checkpoint>> = BTreeMap::new();
        for handle in self.partitions() {
            let dir = handle.shared.reader().dir();
            let parent = dir.parent().map(Path::to_owned).unwrap_or_default();
            by_dir.entry(parent).or_default().push(handle.shared.checkpoint());
        }
        by_dir
    }

    /// Returns all hosted partitions, in no particular order.
    pub fn partitions(&self) -> Vec<PartitionHandle> {
        let mut all = Vec::new();
        for stripe in &self.partitions.0 {
            all.extend(stripe.read().values().cloned());
        }
        all
    }
}
