//! The metadata of a remote segment, and the keys of its objects in the layout of Aiven's plugin:
//!
//! ```text
//! <key.prefix><topic>-<topic id>/<partition>/<start offset, 20 digits>-<segment id>.<kind>
//! kind: log | indexes | rsm-manifest
//! ```

use std::ops::Range;
use std::sync::Arc;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::WallTime;
use base::uuid::Uuid;

use super::topic_folder::TopicFolder;
use crate::leader_epochs::EpochStart;

/// A partition's identity in the remote store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RemotePartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub index: PartitionIndex,
}

/// One upload of a segment. Replicas roll at different offsets, so the segments of successive leaders may
/// overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteSegment {
    /// The segment's partition.
    pub partition: RemotePartition,
    /// A random id, which is unique to this upload.
    pub id: Uuid,
    /// The segment's first offset.
    pub start: Offset,
    /// The offset after the segment's last offset.
    pub end: Offset,
    /// The size of the `.log` object.
    pub size: u64,
    /// The largest timestamp of the segment's records.
    pub max_timestamp: i64,
    /// Where each leader epoch begins in the segment, in ascending order.
    pub epochs: Vec<EpochStart>,
    /// Whether the segment may hold abort markers.
    pub has_aborts: bool,
    /// The broker that uploaded the segment.
    pub broker: NodeId,
    /// When the upload began.
    pub created: WallTime,
}

/// The objects of a segment, in the order of their upload. A segment with a manifest is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ObjectKind {
    /// The record batches.
    Log,
    /// The indexes, the producer snapshot and the leader epochs.
    Indexes,
    /// The JSON manifest.
    Manifest,
}

/// A parsed object key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectName {
    /// The segment's partition.
    pub partition: RemotePartition,
    /// The segment's first offset.
    pub start: Offset,
    /// The segment's id.
    pub id: Uuid,
    /// Which of the segment's objects the key names.
    pub kind: ObjectKind,
}

impl RemotePartition {
    /// A partition.
    pub fn new(topic: Arc<str>, topic_id: TopicId, index: PartitionIndex) -> Self {
        Self { topic, topic_id, index }
    }

    /// Returns the key prefix of all the partition's objects, with the final `/`.
    pub fn folder(&self, prefix: &str) -> String {
        format!("{}{}/", TopicFolder::new(self.topic.clone(), self.topic_id).path(prefix), self.index.0)
    }

    /// Returns the key of an empty object by which an operator gives up lost offsets. The leader replaces that object
    /// with a gap segment.
    pub fn skip_request_key(&self, prefix: &str, offsets: &Range<Offset>) -> String {
        format!("{}skip-{}-{}", self.folder(prefix), offsets.start, offsets.end)
    }
}

impl RemoteSegment {
    /// A segment whose other fields are still to be set.
    pub fn new(partition: RemotePartition, id: Uuid, offsets: Range<Offset>) -> Self {
        Self {
            partition,
            id,
            start: offsets.start,
            end: offsets.end,
            size: 0,
            max_timestamp: -1,
            epochs: Vec::new(),
            has_aborts: true,
            broker: NodeId::NONE,
            created: WallTime(0),
        }
    }

    /// Returns the key of one of the segment's objects.
    pub fn key(&self, prefix: &str, kind: ObjectKind) -> String {
        format!("{}{:020}-{}.{}", self.partition.folder(prefix), self.start.0, self.id, kind.suffix())
    }

    /// Returns whether the segment is a gap, which stands in for lost records and has no records itself.
    pub fn is_gap(&self) -> bool {
        self.broker == NodeId::NONE && self.size == wire::batch::BATCH_HEADER_SIZE as u64
    }

    /// Returns the leader epoch of the segment's last record.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }
}

impl ObjectKind {
    /// All kinds, in the order of their upload.
    pub const ALL: [Self; 3] = [Self::Log, Self::Indexes, Self::Manifest];

    fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Indexes => "indexes",
            Self::Manifest => "rsm-manifest",
        }
    }
}

impl ObjectName {
    /// Parses an object key. Returns `None` for a key that does not name a segment's object.
    pub fn parse(prefix: &str, key: &str) -> Option<Self> {
        let (topic, rest) = key.strip_prefix(prefix)?.split_once('/')?;
        let (index, file) = rest.split_once('/')?;
        let topic = TopicFolder::parse(topic)?;
        let (start, rest) = file.split_once('-')?;
        let (id, suffix) = rest.split_once('.')?;
        let partition = RemotePartition {
            topic: topic.name,
            topic_id: topic.id,
            index: PartitionIndex(index.parse().ok().filter(|index| *index >= 0)?),
        };
        let kind = ObjectKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
        Some(Self { partition, start: Offset(start.parse().ok()?), id: id.parse().ok()?, kind })
    }
}
