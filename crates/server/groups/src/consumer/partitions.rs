//! Partition lists of consumer groups, and their conversion to and from records. Every list except a target assignment
//! is sorted by topic id and index, without duplicates.

use std::sync::Arc;

use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_response::TopicPartitions as ResponsePartitions;
use protocol::records::consumer_group_current_member_assignment_value::TopicPartitions as CurrentRecordPartitions;
use protocol::records::consumer_group_target_assignment_member_value::TopicPartition as TargetRecordPartitions;

/// A topic id and a partition index.
pub(crate) type PartitionId = (Uuid, i32);

/// A partition that a member owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OwnedPartition {
    /// The partition.
    pub(crate) partition_id: PartitionId,
    /// The epoch at which the partition was assigned. An offset commit for the partition must carry at least this
    /// epoch (KIP-1251).
    pub(crate) assignment_epoch: i32,
}

/// A member's target assignment, grouped by topic, in the order of its record. See
/// [`crate::assign::java_order`].
pub(crate) type TargetAssignment = Arc<[PartitionId]>;

/// Reads owned partitions from a record. `epoch` is the member epoch, the default for records from before
/// KIP-1251.
pub(super) fn owned_partitions(topics: &[CurrentRecordPartitions], epoch: i32) -> Arc<[OwnedPartition]> {
    let assignment_epoch = |topic: &CurrentRecordPartitions, at: usize| match &topic.assignment_epochs {
        Some(epochs) if epochs.len() == topic.partitions.len() => epochs[at],
        _ => epoch.max(0),
    };
    let of_topic = |topic: &CurrentRecordPartitions| -> Vec<OwnedPartition> {
        let partitions = topic.partitions.iter().enumerate();
        partitions
            .map(|(at, partition)| OwnedPartition {
                partition_id: (topic.topic_id, *partition),
                assignment_epoch: assignment_epoch(topic, at),
            })
            .collect()
    };

    let mut all: Vec<_> = topics.iter().flat_map(of_topic).collect();
    all.sort_unstable();
    all.dedup_by_key(|entry| entry.partition_id);
    all.into()
}

/// Converts owned partitions to their form in a record.
pub(super) fn owned_to_record(owned: &[OwnedPartition]) -> Vec<CurrentRecordPartitions> {
    let topics = owned.chunk_by(|a, b| a.partition_id.0 == b.partition_id.0);
    let topic = |owned: &[OwnedPartition]| CurrentRecordPartitions {
        topic_id: owned[0].partition_id.0,
        partitions: owned.iter().map(|entry| entry.partition_id.1).collect(),
        assignment_epochs: Some(owned.iter().map(|entry| entry.assignment_epoch).collect()),
        ..CurrentRecordPartitions::default()
    };
    topics.map(topic).collect()
}

/// Reads a target assignment from a record.
pub(super) fn target(topics: &[TargetRecordPartitions]) -> TargetAssignment {
    let partition_ids = |topic: &TargetRecordPartitions| -> Vec<PartitionId> {
        topic.partitions.iter().map(|partition| (topic.topic_id, *partition)).collect()
    };
    topics.iter().flat_map(partition_ids).collect()
}

/// Returns the partitions sorted and without duplicates.
pub(super) fn sorted(target: &[PartitionId]) -> Vec<PartitionId> {
    let mut sorted = target.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    sorted
}

/// Converts a target assignment to its form in a record.
pub(super) fn target_to_record(target: &[PartitionId]) -> Vec<TargetRecordPartitions> {
    let topic = |(topic_id, partitions)| TargetRecordPartitions {
        topic_id,
        partitions,
        ..TargetRecordPartitions::default()
    };
    by_topic(target.iter().copied()).map(topic).collect()
}

/// Converts assigned partitions to their form in a heartbeat response.
pub(super) fn to_response(owned: &[OwnedPartition]) -> Vec<ResponsePartitions> {
    let topic = |(topic_id, partitions)| ResponsePartitions { topic_id, partitions };
    by_topic(owned.iter().map(|entry| entry.partition_id)).map(topic).collect()
}

/// Groups consecutive partitions of the same topic.
pub(super) fn by_topic(
    partition_ids: impl Iterator<Item = PartitionId>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut partition_ids = partition_ids.peekable();
    std::iter::from_fn(move || {
        let (topic, first) = partition_ids.next()?;
        let mut partitions = vec![first];
        while let Some((_, next)) = partition_ids.next_if(|(next, _)| *next == topic) {
            partitions.push(next);
        }
        Some((topic, partitions))
    })
}
