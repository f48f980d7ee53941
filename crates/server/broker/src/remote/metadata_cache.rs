//! The in-memory state of `__remote_log_metadata`: the remote segments, replayed from Kafka's record format.
//!
//! ```text
//!  CopyStarted ─► CopyFinished ─► DeleteStarted ─► DeleteFinished
//!       └─────────────────────────────▲
//! ```
//! `Catalog::apply` ignores updates that do not advance a segment's state, such as duplicate and late ones. A
//! segment is forgotten at DeleteFinished, so a later duplicate of its first record adds it again as
//! CopyStarted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::{MonoTime, WallTime};
use base::uuid::Uuid;
use protocol::records::{
    remote_log_segment_metadata_record as added, remote_log_segment_metadata_update_record as updated,
};
use protocol::remote_log_record::RemoteLogRecord;
use storage::leader_epochs::EpochStart;
use storage::remote::{RemoteLog, RemotePartition, RemoteSegment};

use crate::partition::TopicIdPartition;

/// The state of a remote segment, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SegmentState {
    CopyStarted = 0,
    CopyFinished = 1,
    DeleteStarted = 2,
    DeleteFinished = 3,
}

/// The state replayed from the metadata topic.
#[derive(Default)]
pub(super) struct Catalog {
    /// The metadata topic's id and partition count.
    shape: Option<(TopicId, usize)>,
    progress: BTreeMap<PartitionIndex, Progress>,
    partitions: BTreeMap<TopicIdPartition, Segments>,
    /// The offsets of the segments whose deletion was recorded, as disjoint ranges.
    deleted: BTreeMap<TopicIdPartition, Vec<Range<Offset>>>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    next: Offset,
    /// Whether the partition has been read to its end at least once.
    is_loaded: bool,
}

#[derive(Default)]
struct Segments {
    by_id: BTreeMap<Uuid, (Arc<RemoteSegment>, SegmentState)>,
    uploaded: Arc<RemoteLog>,
    /// When this broker first wanted to remove the objects of a segment in DeleteStarted.
    deleting_since: BTreeMap<Uuid, MonoTime>,
}

/// Returns the partition of the metadata topic that lists a partition's segments, with Kafka's hash.
pub(super) fn metadata_partition((topic, index): TopicIdPartition, count: usize) -> PartitionIndex {
    let of_long = |long: u64| (long ^ (long >> 32)) as i32;
    let id = topic.0.as_u128();
    let hash = [of_long(id as u64), of_long((id >> 64) as u64), index.0]
        .into_iter()
        .fold(1i32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    PartitionIndex((wire::murmur2::murmur2(&hash.to_be_bytes()) & i32::MAX) % count.max(1) as i32)
}

/// Returns the record that moves a segment to `state`.
pub(super) fn record(
    segment: &RemoteSegment,
    state: SegmentState,
    broker: NodeId,
    now: WallTime,
) -> RemoteLogRecord {
    let (name, id, partition) =
        (segment.partition.topic.to_string(), segment.partition.topic_id.0, segment.partition.index.0);
    if state != SegmentState::CopyStarted {
        let topic_id_partition = updated::TopicIdPartitionEntry { name, id, partition, ..Default::default() };
        return RemoteLogRecord::RemoteLogSegmentMetadataUpdate(
            updated::RemoteLogSegmentMetadataUpdateRecord {
                remote_log_segment_id: updated::RemoteLogSegmentIdEntry {
                    topic_id_partition,
                    id: segment.id,
                    ..Default::default()
                },
                broker_id: broker.0,
                event_timestamp_ms: now.0,
                remote_log_segment_state: state as i8,
                ..Default::default()
            },
        );
    }

    let topic_id_partition = added::TopicIdPartitionEntry { name, id, partition, ..Default::default() };
    let epoch = |entry: &EpochStart| added::SegmentLeaderEpochEntry {
        leader_epoch: entry.epoch.0,
        offset: entry.start.0,
        ..Default::default()
    };

    // In Kafka's format, the end offset is that of the segment's last record.
    RemoteLogRecord::RemoteLogSegmentMetadata(added::RemoteLogSegmentMetadataRecord {
        remote_log_segment_id: added::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: segment.id,
            ..Default::default()
        },
        start_offset: segment.start.0,
        end_offset: segment.end.0 - 1,
        broker_id: segment.broker.0,
        max_timestamp_ms: segment.max_timestamp,
        event_timestamp_ms: segment.created.0,
        segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
        segment_size_in_bytes: i32::try_from(segment.size).unwrap_or(i32::MAX),
        remote_log_segment_state: state as i8,
        txn_index_empty: !segment.has_aborts,
        ..Default::default()
    })
}

/// Returns a placeholder segment, whose first record says that a mirror has truncated the log to `log_end`. Kafka's
/// format has no record type for that, so the marker is a segment that never existed, with the id of its topic.
pub(super) fn truncation_marker(
    partition: RemotePartition,
    log_end: Offset,
    epoch: LeaderEpoch,
) -> RemoteSegment {
    let id = partition.topic_id.0;
    let mut marker = RemoteSegment::new(partition, id, log_end..log_end.next());
    marker.epochs.push(EpochStart { epoch, start: log_end });
    marker
}

fn segment_of(record: &added::RemoteLogSegmentMetadataRecord) -> Option<RemoteSegment> {
    let added::RemoteLogSegmentIdEntry { topic_id_partition: partition_key, id, .. } =
        &record.remote_log_segment_id;
    let partition = RemotePartition::new(
        partition_key.name.as_str().into(),
        TopicId(partition_key.id),
        PartitionIndex(partition_key.partition),
    );
    let end = record
        .end_offset
        .checked_add(1)
        .filter(|end| (0..*end).contains(&record.start_offset) && *end < i64::MAX)?;

    let mut segment = RemoteSegment::new(partition, *id, Offset(record.start_offset)..Offset(end));
    segment.size = u64::try_from(record.segment_size_in_bytes).ok()?;
    segment.max_timestamp = record.max_timestamp_ms;
    segment.has_aborts = !record.txn_index_empty;
    segment.broker = NodeId(record.broker_id);
    segment.created = WallTime(record.event_timestamp_ms);
    segment.epochs = record
        .segment_leader_epochs
        .iter()
        .map(|entry| EpochStart { epoch: LeaderEpoch(entry.leader_epoch), start: Offset(entry.offset) })
        .collect();
    segment.epochs.sort_by_key(|entry| entry.epoch);
    Some(segment)
}

impl Catalog {
    /// Clears the catalog if the metadata topic was recreated or has more partitions.
    pub(super) fn set_shape(&mut self, shape: (TopicId, usize)) {
        if self.shape != Some(shape) {
            *self = Self { shape: Some(shape), ..Self::default() };
        }
    }

    pub(super) fn has_shape(&self, shape: (TopicId, usize)) -> bool {
        self.shape == Some(shape)
    }

    /// Returns the next offset to read in a partition of the metadata topic.
    pub(super) fn next_offset(&self, index: PartitionIndex) -> Offset {
        self.progress.get(&index).map_or(Offset::ZERO, |progress| progress.next)
    }

    pub(super) fn set_next_offset(&mut self, index: PartitionIndex, next: Offset) {
        self.progress.entry(index).or_default().next = next;
    }

    pub(super) fn set_loaded(&mut self, index: PartitionIndex) {
        self.progress.entry(index).or_default().is_loaded = true;
    }

    /// Drops the state replayed from one partition of the metadata topic.
    pub(super) fn reset(&mut self, index: PartitionIndex) {
        let count = self.shape.map_or(1, |(_, count)| count);
        self.progress.remove(&index);
        self.partitions.retain(|partition, _| metadata_partition(*partition, count) != index);
        self.deleted.retain(|partition, _| metadata_partition(*partition, count) != index);
    }

    /// Replays one record of the metadata topic.
    pub(super) fn apply(&mut self, record: &RemoteLogRecord) {
        let (partition_key, id, state) = match record {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => {
                let Some(segment) = segment_of(record) else { return };
                let (partition_key, id) = ((segment.partition.topic_id, segment.partition.index), segment.id);

                // A segment whose id is its topic's id is no real segment, but marks a truncation of the log at its
                // start offset.
                if id == segment.partition.topic_id.0 {
                    return self.apply_truncation_marker(partition_key, segment.start);
                }
                self.partitions
                    .entry(partition_key)
                    .or_default()
                    .by_id
                    .entry(id)
                    .or_insert((Arc::new(segment), SegmentState::CopyStarted));
                (partition_key, id, record.remote_log_segment_state)
            }
            RemoteLogRecord::RemoteLogSegmentMetadataUpdate(record) => {
                let updated::RemoteLogSegmentIdEntry { topic_id_partition: partition_key, id, .. } =
                    &record.remote_log_segment_id;
                (
                    (TopicId(partition_key.id), PartitionIndex(partition_key.partition)),
                    *id,
                    record.remote_log_segment_state,
                )
            }
            // Kafka writes neither snapshots nor partition deletions to the topic.
            _ => return,
        };

        // Only a state that is later than the known one counts.
        let Some(segments) = self.partitions.get_mut(&partition_key) else { return };
        let Some((segment, known)) = segments.by_id.get_mut(&id) else { return };
        let later = [SegmentState::CopyFinished, SegmentState::DeleteStarted, SegmentState::DeleteFinished]
            .into_iter()
            .find(|later| *later as i8 == state && later > known);
        let Some(later) = later else { return };

        // A finished segment is being deleted, so its offsets are merged into the deleted ranges.
        if *known == SegmentState::CopyFinished {
            let ranges = self.deleted.entry(partition_key).or_default();
            let mut joined = segment.start..segment.end;
            for range in
                ranges.extract_if(.., |range| range.start <= segment.end && segment.start <= range.end)
            {
                joined = joined.start.min(range.start)..joined.end.max(range.end);
            }
            ranges.push(joined);
        }

        *known = later;
        match later {
            SegmentState::CopyFinished => Arc::make_mut(&mut segments.uploaded).insert(segment.clone()),
            _ => Arc::make_mut(&mut segments.uploaded).remove(segment),
        }
        if later == SegmentState::DeleteFinished {
            segments.by_id.remove(&id);
            segments.deleting_since.remove(&id);
        }
        if segments.by_id.is_empty() {
            self.partitions.remove(&partition_key);
        }
    }

    /// Forgets the deletions from `log_end` on. Those offsets are used again, so they must not pass for expired ones.
    fn apply_truncation_marker(&mut self, partition: TopicIdPartition, log_end: Offset) {
        let Some(ranges) = self.deleted.get_mut(&partition) else { return };
        ranges.retain_mut(|range| {
            range.end = range.end.min(log_end);
            range.start < range.end
        });
    }

    /// Returns a partition's uploaded segments, or `None` until its metadata partition has been read to the
    /// end.
    pub(super) fn uploaded(&self, partition: TopicIdPartition) -> Option<Arc<RemoteLog>> {
        let progress = self.progress.get(&metadata_partition(partition, self.shape?.1))?;
        progress.is_loaded.then(|| {
            self.partitions.get(&partition).map(|segments| segments.uploaded.clone()).unwrap_or_default()
        })
    }

    /// Returns the end of the last deleted range that starts below `limit`.
    pub(super) fn deleted_end(&self, partition: TopicIdPartition, limit: Offset) -> Offset {
        let ranges = self.deleted.get(&partition).into_iter().flatten();
        ranges.filter(|range| range.start < limit).map(|range| range.end).max().unwrap_or(Offset::ZERO)
    }

    /// Returns since when this broker has wanted to remove the segment's objects, which is the time of the first call
    /// for the segment.
    pub(super) fn deleting_since(&mut self, segment: &RemoteSegment, now: MonoTime) -> MonoTime {
        let segments = self.partitions.get_mut(&(segment.partition.topic_id, segment.partition.index));
        let segments = segments.filter(|segments| segments.by_id.contains_key(&segment.id));
        segments.map_or(now, |segments| *segments.deleting_since.entry(segment.id).or_insert(now))
    }

    pub(super) fn state_of(&self, segment: &RemoteSegment) -> Option<SegmentState> {
        let segments = self.partitions.get(&(segment.partition.topic_id, segment.partition.index))?;
        segments.by_id.get(&segment.id).map(|(_, state)| *state)
    }

    /// Returns a partition's segments in every state.
    pub(super) fn segments(
        &self,
        partition: TopicIdPartition,
    ) -> impl Iterator<Item = &(Arc<RemoteSegment>, SegmentState)> {
        self.partitions.get(&partition).into_iter().flat_map(|segments| segments.by_id.values())
    }

    /// Returns the partitions whose segments one partition of the metadata topic lists.
    pub(super) fn partitions(&self, index: PartitionIndex) -> Vec<TopicIdPartition> {
        let count = self.shape.map_or(1, |(_, count)| count);
        self.partitions
            .keys()
            .copied()
            .filter(|partition| metadata_partition(*partition, count) == index)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use wire::output::Output;

    use super::*;

    const TOPIC: TopicId = TopicId(Uuid::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_0000_0001));

    #[test]
    fn offsets_that_a_mirror_has_truncated_do_not_count_as_expired() {
        let partition = RemotePartition::new("t".into(), TOPIC, PartitionIndex(0));
        let key = (TOPIC, PartitionIndex(0));
        let segment = RemoteSegment::new(partition.clone(), Uuid::from_u128(7 << 64), Offset(10)..Offset(20));
        let mut catalog = Catalog::default();
        for state in [SegmentState::CopyStarted, SegmentState::CopyFinished, SegmentState::DeleteStarted] {
            catalog.apply(&record(&segment, state, NodeId(1), WallTime(0)));
        }
        for (log_end, deleted_end) in [(25, 20), (15, 15), (10, 0)] {
            let marker = truncation_marker(partition.clone(), Offset(log_end), LeaderEpoch(1));
            catalog.apply(&record(&marker, SegmentState::CopyStarted, NodeId(1), WallTime(0)));
            assert_eq!(catalog.deleted_end(key, Offset(i64::MAX)), Offset(deleted_end));
            assert_eq!(catalog.segments(key).count(), 1);
        }
    }

    /// The expected values are those of Kafka 4.3.0's `RemoteLogMetadataTopicPartitioner`.
    #[test]
    fn partitions_are_hashed_as_kafka_does() {
        let found = [0, 1, 2, 3, 4].map(|index| metadata_partition((TOPIC, PartitionIndex(index)), 50).0);
        assert_eq!(found, [26, 0, 44, 29, 6,]);
    }

    /// The expected bytes are those of Kafka 4.3.0's `RemoteLogMetadataSerde`.
    #[test]
    fn a_started_upload_is_encoded_as_kafka_does() {
        let partition = RemotePartition::new("t".into(), TOPIC, PartitionIndex(3));
        let mut segment = RemoteSegment::new(partition, Uuid::from_u128(7 << 64 | 9), Offset(10)..Offset(20));
        (segment.size, segment.max_timestamp, segment.has_aborts) = (4096, 1000, true);
        (segment.broker, segment.created) = (NodeId(2), WallTime(2000));
        segment.epochs = [EpochStart { epoch: LeaderEpoch(5), start: Offset(10) }].into_iter().collect();
        let mut output = Output::with_capacity(128);
        record(&segment, SegmentState::CopyStarted, NodeId(2), WallTime(0)).encode(0, &mut output).unwrap();
        let hex: String = output.to_bytes().unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "01000002740123456789abcdeffedcba98000000010000000300000000000000000700000000000000090000000000000000\
                         0a00000000000000130000000200000000000003e800000000000007d00200000005000000000000000a0000001000000000"
        );
    }
}
