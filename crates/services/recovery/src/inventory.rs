//! What a store holds: backups, and the segments of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::config::tiered_storage::RemoteSettings;
use base::ids::{Offset, TopicId};
use base::uuid::Uuid;
use futures_util::{StreamExt, TryStreamExt, stream};
use storage::remote::{
    Manifest, ObjectKind, ObjectName, Owner, Rebuilt, RemoteLog, RemotePartition, RemoteSegment, RemoteStart,
    RemoteStore, SegmentIndexes, StoreError, StoredObject, TopicFolder,
};

use super::backup_format::{Folder, Topic};

/// The most segments that are checked at the same time.
const CONCURRENCY: usize = 32;

/// A listing of the store.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) backups: BTreeSet<TopicId>,
    pub(super) topics: BTreeMap<TopicFolder, StoredTopic>,
    /// The topics whose deletion is recorded.
    pub(super) deleted: BTreeSet<TopicFolder>,
    /// The key prefixes that overlap this one, each with the paths of the topics in its backups.
    pub(super) neighbors: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Default)]
pub(super) struct StoredTopic {
    /// When its latest object was stored.
    pub(super) modified: i64,
    /// The sizes of the objects of each segment, by start offset and id.
    pub(super) partitions: BTreeMap<RemotePartition, BTreeMap<(Offset, Uuid), Sizes>>,
}

type Sizes = BTreeMap<ObjectKind, u64>;

/// A segment with a missing or corrupt object.
#[derive(Clone, Debug)]
pub(super) struct Damaged {
    /// The segment. If its manifest cannot be read, its range is only its start offset.
    pub(super) segment: RemoteSegment,
    /// Whether the segment has a manifest. Without one, its upload may never have finished.
    pub(super) was_complete: bool,
    pub(super) reason: StoreError,
}

/// The stored records of a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    /// The parts of the segments that form the log, from the saved log start offset on.
    pub(super) spans: Vec<storage::remote::Span>,
    /// The last segment of the latest leader. It may be below the saved log start offset.
    pub(super) newest: Option<Arc<RemoteSegment>>,
    /// The segments that were rebuilt from their `.log` object. Their indexes and manifests are still to be written.
    pub(super) rebuilt: Vec<Rebuilt>,
    pub(super) damaged: Vec<Damaged>,
    /// The gap segments of an earlier restore that no record follows. Such a gap would hide objects that were put back
    /// since.
    pub(super) stale_gaps: Vec<Arc<RemoteSegment>>,
}

impl Inventory {
    pub(super) async fn list(store: &dyn RemoteStore, prefix: &str) -> Result<Self, StoreError> {
        let objects = store.list(prefix.rfind('/').map_or("", |slash| &prefix[..=slash])).await?;
        let mut inventory = Self {
            backups: objects.iter().filter_map(|object| Folder::incarnation(prefix, &object.key)).collect(),
            topics: BTreeMap::new(),
            deleted: TopicFolder::list_deleted(store, prefix).await?,
            neighbors: BTreeMap::new(),
        };

        for other in Owner::overlapping_prefixes(store, prefix).await? {
            let paths = saved_paths(store, &other, &objects).await?;
            inventory.neighbors.insert(other, paths);
        }

        for object in objects {
            let Some(name) = ObjectName::parse(prefix, &object.key) else { continue };
            let folder = TopicFolder::new(name.partition.topic.clone(), name.partition.topic_id);
            let topic = inventory.topics.entry(folder).or_default();
            topic.modified = topic.modified.max(object.modified.0);
            let segments = topic.partitions.entry(name.partition).or_default();
            segments.entry((name.start, name.id)).or_default().insert(name.kind, object.size);
        }
        Ok(inventory)
    }
}

/// Returns the paths of the topics that the readable backups under a prefix list, or whose deletion is recorded there.
async fn saved_paths(
    store: &dyn RemoteStore,
    prefix: &str,
    objects: &[StoredObject],
) -> Result<BTreeSet<String>, StoreError> {
    let mut topics = TopicFolder::list_deleted(store, prefix).await?;
    for id in
        BTreeSet::from_iter(objects.iter().filter_map(|object| Folder::incarnation(prefix, &object.key)))
    {
        let saved = match Folder::of(prefix, id).read(store).await {
            Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => continue,
            read => read?.0,
        };
        let folder = |(name, topic): (String, Topic)| {
            Some(TopicFolder::new(name.into(), TopicId(topic.id.parse().ok()?)))
        };
        topics.extend(saved.topics.into_iter().filter_map(folder));
    }
    Ok(topics.iter().map(|topic| topic.path(prefix)).collect())
}

/// Reads a store's segments.
#[derive(Clone, Copy)]
pub(super) struct SegmentReader<'a> {
    pub(super) store: &'a dyn RemoteStore,
    pub(super) settings: &'a RemoteSettings,
}

impl SegmentReader<'_> {
    /// Reads a partition's manifests and indexes, by the same rules as the partition's leader. Trailing gaps with a
    /// leader epoch above `stale_above` are left out.
    pub(super) async fn extent(
        self,
        partition: &RemotePartition,
        segments: &BTreeMap<(Offset, Uuid), Sizes>,
        log_start: Offset,
        stale_above: Option<i32>,
    ) -> Result<Extent, StoreError> {
        let probes: Vec<_> = (segments.iter())
            .map(|((start, id), sizes)| {
                self.probe(RemoteSegment::new(partition.clone(), *id, *start..start.plus(1)), sizes)
            })
            .collect();
        let probes: Vec<_> = stream::iter(probes).buffered(CONCURRENCY).try_collect().await?;

        let (mut remote, mut extent) = (RemoteLog::default(), Extent::default());
        probes.iter().flatten().for_each(|segment| remote.insert(segment.clone()));

        let is_stale = |newest: &&Arc<RemoteSegment>| {
            newest.is_gap() && stale_above.is_some_and(|epoch| newest.last_epoch().0 > epoch)
        };
        while let Some(gap) = remote.newest().filter(is_stale).cloned() {
            remote.remove(&gap);
            extent.stale_gaps.push(gap);
        }

        // A damaged segment that still has its `.log` object may be rebuilt from that.
        for (probe, sizes) in probes.into_iter().zip(segments.values()) {
            let Err(mut damaged) = probe else { continue };
            if let Some(size) = sizes.get(&ObjectKind::Log) {
                match self.rebuild(&damaged.segment, *size, (&remote, &extent), log_start).await {
                    Ok(Some(rebuilt)) => {
                        remote.insert(Arc::new(rebuilt.segment().clone()));
                        extent.rebuilt.push(rebuilt);
                        continue;
                    }

                    // The segment is not needed or cannot be rebuilt, so it stays listed as damaged.
                    Ok(None) => {}
                    Err(failure @ StoreError::Failed(_)) => return Err(failure),
                    Err(reason) => damaged.reason = reason,
                }
            }
            extent.damaged.push(*damaged);
        }

        // The history of leader epochs in the newest segment decides which segments belong to the log, because those
        // of different leaders may overlap.
        if let Some(newest) = remote.newest() {
            let history = RemoteStart::after(&self.indexes(newest, &extent).await?, Offset::ZERO).history();
            (extent.spans, extent.newest) =
                (remote.spans(&history, log_start).collect(), Some(newest.clone()));
        }
        Ok(extent)
    }

    /// Returns the indexes of an intact or rebuilt segment.
    pub(super) async fn indexes(
        self,
        segment: &RemoteSegment,
        extent: &Extent,
    ) -> Result<SegmentIndexes, StoreError> {
        match extent.rebuilt.iter().find(|rebuilt| rebuilt.segment().id == segment.id) {
            Some(rebuilt) => rebuilt.indexes(self.settings),
            None => SegmentIndexes::download(self.store, segment, self.settings).await,
        }
    }

    /// Checks a segment's manifest and indexes, and the size of its `.log` object. `segment` is filled in only from
    /// the objects' keys. The outer error is a failure of the store, and the inner one is damage.
    async fn probe(
        self,
        mut segment: RemoteSegment,
        sizes: &Sizes,
    ) -> Result<Result<Arc<RemoteSegment>, Box<Damaged>>, StoreError> {
        let [log, _, key] = ObjectKind::ALL.map(|kind| segment.key(&self.settings.key_prefix, kind));
        let checked = async {
            let unusable = |key: &String, reason: String| StoreError::Unusable { key: key.clone(), reason };
            let described = Manifest::parse(&self.store.get(&key, None).await?)
                .map_err(|reason| unusable(&key, reason))?
                .segment;
            if described.key(&self.settings.key_prefix, ObjectKind::Log) != log {
                return Err(unusable(&key, "it describes another segment".to_owned()));
            }
            segment = described;
            match sizes.get(&ObjectKind::Log) {
                None => Err(StoreError::NotFound(log.clone())),
                Some(size) if *size != segment.size => {
                    Err(unusable(&log, format!("it has {size} of {} bytes", segment.size)))
                }
                Some(_) => SegmentIndexes::download(self.store, &segment, self.settings).await.map(drop),
            }
        };

        match checked.await {
            Ok(()) => Ok(Ok(Arc::new(segment))),
            Err(failure @ StoreError::Failed(_)) => Err(failure),
            Err(reason) => {
                // `key` is the manifest's. A segment without a manifest may be an upload that never finished.
                let was_complete = reason != StoreError::NotFound(key);
                Ok(Err(Box::new(Damaged { segment, was_complete, reason })))
            }
        }
    }

    /// Makes the indexes and the manifest from the `.log` object, which has `size` bytes. Returns `None` if the
    /// segment is not needed, or if the records before it are lost, on which its transactions depend. `remote` has the
    /// intact segments and those rebuilt so far.
    async fn rebuild(
        self,
        damaged: &RemoteSegment,
        size: u64,
        (remote, extent): (&RemoteLog, &Extent),
        log_start: Offset,
    ) -> Result<Option<Rebuilt>, StoreError> {
        // The segment is not needed if another with the same start is at least as large or is a gap, or if a later one
        // begins at or below the log start.
        let start = damaged.start;
        let is_replaced = |other: &Arc<RemoteSegment>| {
            (other.start == start && (other.size >= size || other.is_gap()))
                || (start < other.start && other.start <= log_start)
        };
        let earlier = || remote.after(log_start.min(start.plus(-1))).filter(|other| other.start <= start);
        let previous =
            earlier().filter(|other| other.end >= start).max_by_key(|other| (other.last_epoch(), other.end));
        let lacks_previous = previous.is_none() && earlier().next().is_some();
        // A manifest that gives another size shows that the object is truncated. The size is 0 if the manifest is
        // unreadable.
        if remote.after(start).any(is_replaced) || lacks_previous || ![0, size].contains(&damaged.size) {
            return Ok(None);
        }

        let previous = match previous {
            Some(previous) => Some(self.indexes(previous, extent).await?),
            None => None,
        };

        let mut segment = RemoteSegment::new(damaged.partition.clone(), damaged.id, start..start);
        (segment.size, segment.broker, segment.created) = (size, damaged.broker, damaged.created);
        // Compaction may have removed the last records, which only the manifest shows.
        segment.end = if damaged.size == size { damaged.end } else { start };
        Rebuilt::from_log(self.store, self.settings, segment, previous.as_ref(), None).await.map(Some)
    }
}

impl Extent {
    /// Returns the offset after the stored segments.
    pub(super) fn end(&self) -> i64 {
        self.newest.as_ref().map_or(0, |newest| newest.end.0)
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        self.newest.as_ref().map_or(0, |newest| newest.last_epoch().0)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.spans.iter().map(storage::remote::Span::size).sum()
    }

    /// Returns the size and the largest timestamp of the first segment with records.
    pub(super) fn oldest(&self) -> Option<(u64, i64)> {
        let oldest = self.spans.iter().find(|span| span.segment.size > 0 && !span.segment.is_gap())?;
        Some((oldest.size(), oldest.segment.max_timestamp))
    }

    /// Returns the offset after the damaged segments that were once complete.
    pub(super) fn damaged_end(&self) -> i64 {
        self.damaged
            .iter()
            .filter(|damaged| damaged.was_complete)
            .map(|damaged| damaged.segment.end.0)
            .max()
            .unwrap_or(0)
    }

    /// Returns the parts of `offsets` that no segment has. Gaps count as missing if their leader epoch is above `epoch`.
    pub(super) fn missing(&self, offsets: Range<i64>, epoch: i32) -> Vec<Range<i64>> {
        let (mut missing, mut from) = (Vec::new(), offsets.start);
        for span in
            self.spans.iter().filter(|span| !span.segment.is_gap() || span.segment.last_epoch().0 <= epoch)
        {
            missing.push(from..span.start.0.min(offsets.end));
            from = from.max(span.end.0);
        }
        missing.push(from..offsets.end);
        missing.retain(|range| !range.is_empty());
        missing
    }
}
