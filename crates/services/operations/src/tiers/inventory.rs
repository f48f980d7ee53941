//! What a store holds: backups, and the complete segments of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::config::remote::RemoteSettings;
use base::ids::{Offset, TopicId};
use futures_util::{StreamExt, TryStreamExt, stream};
use storage::remote::{
    Manifest, ObjectKind, ObjectName, RemoteLog, RemotePartition, RemoteSegment, RemoteStart, RemoteStore,
    SegmentIndexes, StoreError,
};

use super::backup_format::Folder;

/// Requests in flight.
const CONCURRENCY: usize = 32;

/// A listing of the store.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) backups: BTreeSet<TopicId>,
    pub(super) topics: BTreeMap<(Arc<str>, TopicId), StoredTopic>,
    /// The manifests whose log or indexes are missing. A manifest is stored last and deleted first.
    pub(super) incomplete: Vec<ObjectName>,
}

#[derive(Default)]
pub(super) struct StoredTopic {
    /// When its latest manifest was stored.
    pub(super) modified: i64,
    /// The keys of each partition's manifests.
    manifests: BTreeMap<RemotePartition, Vec<String>>,
}

/// The records of a partition that a restore brings back.
#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    pub(super) offsets: Range<i64>,
    pub(super) holes: Vec<Range<i64>>,
    pub(super) bytes: u64,
    /// The size and the largest timestamp of the first segment with records.
    pub(super) oldest: Option<(u64, i64)>,
    pub(super) leader_epoch: i32,
    pub(super) segments: Vec<Arc<RemoteSegment>>,
}

impl Inventory {
    pub(super) async fn list(store: &dyn RemoteStore, prefix: &str) -> Result<Self, StoreError> {
        let objects = store.list(prefix.rfind('/').map_or("", |slash| &prefix[..=slash])).await?;
        let mut inventory = Self {
            backups: objects.iter().filter_map(|object| Folder::incarnation(prefix, &object.key)).collect(),
            ..Self::default()
        };
        let mut counts = BTreeMap::new();
        let named: Vec<_> = objects
            .into_iter()
            .filter_map(|object| Some((ObjectName::parse(prefix, &object.key)?, object)))
            .collect();
        named.iter().for_each(|(name, _)| *counts.entry(name.id).or_insert(0) += 1);
        for (name, object) in named.into_iter().filter(|(name, _)| name.kind == ObjectKind::Manifest) {
            if counts[&name.id] < ObjectKind::ALL.len() {
                inventory.incomplete.push(name);
                continue;
            }
            let topic =
                inventory.topics.entry((name.partition.topic.clone(), name.partition.topic_id)).or_default();
            topic.modified = topic.modified.max(object.modified.0);
            topic.manifests.entry(name.partition).or_default().push(object.key);
        }
        Ok(inventory)
    }
}

impl StoredTopic {
    /// Reads the manifests, by the rules by which the partitions' leaders will.
    pub(super) async fn extents(
        &self,
        store: &dyn RemoteStore,
        settings: &RemoteSettings,
    ) -> Result<BTreeMap<usize, Extent>, StoreError> {
        let mut extents = BTreeMap::new();
        for (partition, keys) in &self.manifests {
            let read = |key: String| async move {
                let bytes = store.get(&key, None).await?;
                Manifest::parse(&bytes).map_err(|reason| StoreError::Unusable { key, reason })
            };
            let manifests: Vec<Manifest> =
                stream::iter(keys.clone()).map(read).buffered(CONCURRENCY).try_collect().await?;
            let mut remote = RemoteLog::default();
            manifests.into_iter().for_each(|manifest| remote.insert(Arc::new(manifest.segment)));
            let Some(newest) = remote.newest() else { continue };
            let history =
                RemoteStart::after(&SegmentIndexes::download(store, newest, settings).await?, Offset::ZERO)
                    .history();
            let spans: Vec<_> = remote.spans(&history, Offset::ZERO).collect();
            let extent = Extent {
                offsets: spans.first().map_or(newest.end, |first| first.start).0..newest.end.0,
                holes: spans
                    .windows(2)
                    .map(|pair| pair[0].end.0..pair[1].start.0)
                    .filter(|hole| !hole.is_empty())
                    .collect(),
                bytes: spans.iter().map(|span| span.size()).sum(),
                oldest: spans
                    .iter()
                    .find(|span| span.segment.size > 0)
                    .map(|span| (span.size(), span.segment.max_timestamp)),
                leader_epoch: newest.last_epoch().0,
                segments: spans.iter().map(|span| span.segment.clone()).collect(),
            };
            extents.insert(partition.index.0 as usize, extent);
        }
        Ok(extents)
    }
}
