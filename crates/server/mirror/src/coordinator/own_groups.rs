//! What groups have read in this cluster, as opposed to the offsets that are copied for them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::error_code::ErrorCode;
use futures_util::future::join_all;

use super::Coordinator;
use super::group_offsets::{self, Group, Offsets};
use super::groups::{OFFSETS_TOPIC, Reports};
use super::replacement::CONNECT_CONFIGS;
use super::topics::routes;
use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::local::PartitionKey;
use crate::mirror::{Mirror, MirrorTopic, View};
use crate::source::LATEST;

/// The prefix of the group ids of sink connectors.
const SINK_GROUP_PREFIX: &str = "connect-";
/// How long a reversal waits for the sink connectors to stop. A worker that does not restart by itself never stops its
/// sinks.
const SINKS_STOP_MS: u64 = 30_000;

/// Returns, for each partition, a group that reads it in this cluster and whose offset is in the partition's range. A
/// group reads here if it has members here, or if its offset is not a copy of the source's.
pub(crate) async fn unread_by_own_groups(
    mirror: &Mirror,
    ranges: &BTreeMap<PartitionKey, Range<i64>>,
) -> Result<BTreeMap<PartitionKey, String>> {
    let mut readers = BTreeMap::new();
    if ranges.is_empty() {
        return Ok(readers);
    }

    let mut behind = read_local_groups(mirror).await?;
    behind.retain(|_, group| {
        group.offsets.retain(|key, (offset, _)| ranges.get(key).is_some_and(|range| range.contains(offset)));
        !group.offsets.is_empty()
    });
    if behind.is_empty() {
        return Ok(readers);
    }

    // An empty list of topics asks only for the source's brokers.
    let brokers = mirror.source.metadata(Some(&[])).await?.brokers;
    let channels = brokers.values().map(|address| mirror.source.connections.to(address)).collect();
    let copied =
        read_groups(channels, |id| behind.contains_key(id) && mirror.settings.groups.selects(&[id])).await?;
    for (id, group) in &behind {
        for key in group.offsets.keys() {
            // An offset here counts as a copy if the source's group has any offset for the partition, because the copy
            // may lag.
            let is_copy = copied.get(id).is_some_and(|original| original.offsets.contains_key(key));
            if group.is_active || !is_copy {
                readers.insert(key.clone(), id.clone());
            }
        }
    }
    Ok(readers)
}

/// Returns the idle groups that have offsets here for the partitions of `reports`, and are not among those `copied`.
pub(super) async fn uncopied_groups(
    mirror: &Mirror,
    copied: &BTreeSet<&str>,
    reports: &Reports,
) -> Result<BTreeSet<String>> {
    let mut groups = read_groups(mirror.local.channels(), |id| !copied.contains(id)).await?;
    groups.retain(|_, group| !group.is_active && group.offsets.keys().any(|key| reports.contains_key(key)));
    Ok(groups.into_keys().collect())
}

/// Returns all groups of this cluster. A group coordinator that is down or has just restarted lists no groups and no
/// error, but it does not lead its partitions of the offsets topic either, so those leaders are checked before and
/// after.
async fn read_local_groups(mirror: &Mirror) -> Result<BTreeMap<String, Group>> {
    if mirror.local.broker.image().topic_by_name(OFFSETS_TOPIC).is_none() {
        return Ok(BTreeMap::new());
    }

    let cluster = mirror.local.as_source()?;
    let metadata = cluster.metadata(Some(&[OFFSETS_TOPIC])).await?;
    let routes = routes(&metadata, OFFSETS_TOPIC, None)?;
    let check_leaders = async || {
        let ends = cluster.offsets(&routes, LATEST).await;
        routes.iter().try_for_each(|route| ends.of(&route.key).map(drop))
    };

    check_leaders().await?;
    let channels = metadata.brokers.values().map(|address| cluster.connections.to(address)).collect();
    let groups = read_groups(channels, |_| true).await?;
    check_leaders().await?;
    Ok(groups)
}

/// Returns the selected groups of these brokers by id. A group that can never be read is left out.
async fn read_groups(
    brokers: Vec<Channel>,
    selects: impl Fn(&str) -> bool + Copy,
) -> Result<BTreeMap<String, Group>> {
    let reads = brokers.into_iter().map(|channel| group_offsets::read_all(channel, selects, false));
    let mut groups = BTreeMap::new();
    for group in join_all(reads).await.into_iter().flatten() {
        match group {
            Ok(group) => {
                groups.insert(group.id.clone(), group);
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(groups)
}

impl Coordinator {
    /// Returns the groups of the sink connectors that a reversal of Connect's topics is about to stop, and that still
    /// read `topics`. Once those topics are fetched, the sinks would repeat what the source's sinks have written.
    pub(super) async fn stopping_sinks(&self, view: &View, topics: &[&MirrorTopic]) -> Result<Vec<String>> {
        let now = self.mirror.local.host.now().wall;
        let is_awaited = |name: &str| {
            topics.iter().any(|topic| {
                *topic.topic.name == *name
                    && topic.stored.is_reversing()
                    && topic.stored.since_ms.abs_diff(now.0) < SINKS_STOP_MS
            })
        };
        if view.topics.get(CONNECT_CONFIGS).is_none_or(|configs| configs.stored.truncation.is_none()) {
            return Ok(Vec::new());
        }
        let mut sinks =
            read_groups(self.mirror.local.channels(), |id| id.starts_with(SINK_GROUP_PREFIX)).await?;
        sinks.retain(|_, group| group.retain_topics(is_awaited) && group.is_active);
        Ok(sinks.into_keys().collect())
    }

    /// Gives the source's groups their offsets back, in the partitions of `reports` that rejoin or are reversed. The
    /// results of what the groups have read here are quarantined, so after the next failover they must read it again.
    pub(super) async fn rewind_groups(&self, view: &View, reports: &Reports) -> Result<()> {
        let mut rewound = reports.clone();
        rewound.retain(|(topic, _), _| {
            let stored = &view.topics[topic].stored;
            stored.is_rejoining || stored.is_reversing()
        });
        if rewound.is_empty() {
            return Ok(());
        }

        let is_rejoining = rewound.keys().any(|(topic, _)| view.topics[topic].stored.is_rejoining);
        let groups = match self.all_source_groups(view).await {
            // A reversal does not wait for the groups of the source. The mirror's status names any group that is
            // ahead.
            Err(_) if !is_rejoining => return Ok(()),
            groups => groups?,
        };
        for group in groups.values() {
            let result = self.rewind_group(view, group, &rewound, is_rejoining).await;
            result.map_err(|error| Error::Group(group.id.clone(), error.into()))?;
        }
        Ok(())
    }

    /// Returns all groups of the source, by id. Only a stable read proves that no group is missing, but a busy
    /// transactional application fails every stable read of its group, so a plain read then fills in.
    async fn all_source_groups(&self, view: &View) -> Result<BTreeMap<String, Group>> {
        let mut reads = self.source_groups(view, true).await;
        let count = reads.len();
        reads.retain(|read| !matches!(read, Err(Error::Group(_, error)) if error.is(ErrorCode::UNSTABLE_OFFSET_COMMIT)));
        if reads.len() < count {
            reads.extend(self.source_groups(view, false).await);
        }
        reads.into_iter().map(|read| read.map(|group| (group.id.clone(), group))).collect()
    }

    /// Sets one group's offsets here back to those of `original`, the source's group, for the partitions in `reports`.
    ///
    /// `is_rejoining` says that the truncation undoes a stop, and a group with members here is then an error.
    /// Otherwise this is a reversal, in which a group is allowed to go on reading here, and keeps the offsets that it
    /// does not have at the source.
    async fn rewind_group(
        &self,
        view: &View,
        original: &Group,
        reports: &Reports,
        is_rejoining: bool,
    ) -> Result<()> {
        let channel = self.group_coordinator(&original.id).await?;
        let mut rewound = Offsets::new();
        for key in group_offsets::read(&channel, original).await?.into_keys() {
            let Some(report) = reports.get(&key) else { continue };
            if !is_rejoining && !original.offsets.contains_key(&key) {
                continue;
            }

            // A partition without an offset at the source is set to the start of the copy. A share group stays there,
            // and any other group loses the offset below.
            let (offset, metadata) = original.offsets.get(&key).cloned().unwrap_or_default();
            rewound.insert(key, (offset.max(report.offsets.start).min(report.offsets.end), metadata));
        }

        let is_written = self.write_unless_active(&channel, view, original, &rewound).await?;
        if is_written && !original.is_share {
            // Where the source has no offset, `auto.offset.reset` must decide here too.
            let unread = rewound.into_keys().filter(|key| !original.offsets.contains_key(key));
            group_offsets::delete(&channel, original, unread.collect()).await?;
        }

        if is_written || !is_rejoining {
            return Ok(());
        }
        let advice =
            "it must go back to the source's offsets; stop its members here, or add it to groups.exclude";
        Error::check(ErrorCode::NON_EMPTY_GROUP, Some(advice.to_owned()))
    }
}
