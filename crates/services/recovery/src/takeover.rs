//! Takes a store from the cluster that owns it: refuses one that still runs, and fences one that does not.

use std::sync::Arc;

use base::config::tiered_storage::RemoteSettings;
use base::ids::{Offset, TopicId};
use base::time::WallTime;
use client::admin::TopicDescription;
use cluster_access::{Error, Result, Session};
use storage::remote::{Heartbeat, Owner, RemoteStore, StoreError};

use super::backup_format::Folder;
use super::cluster::{ClusterApi, Connected};
use super::inventory::{Inventory, SegmentReader};
use super::retrying_store::RetryingStore;
use super::store::ObjectStorage;

/// The least time that a running cluster is given for a write to the store.
const WRITE_TIME_MIN_MS: i64 = 10_000;
/// How far the clock of a running cluster may be behind this machine's.
const CLOCK_SKEW_MS: i64 = 600_000;

/// The default of `ottla.backup.interval.ms`, for the backups of earlier releases, which do not state theirs.
const DEFAULT_BACKUP_INTERVAL_MS: i64 = 60_000;

/// The backup of another cluster. Clusters of earlier releases write no other heartbeat.
pub(super) type OtherBackup = (TopicId, Heartbeat);

/// Returns the ids by which a marker recognizes the cluster with these topics.
pub(super) fn identity(cluster_id: String, topics: &[TopicDescription]) -> Owner {
    let own = topics.iter().filter(|topic| Owner::TOPICS.contains(&&*topic.name));
    Owner::new(cluster_id, own.map(|topic| topic.id.0).collect(), Default::default())
}

/// Returns how long a running cluster may write nothing after this heartbeat.
fn silence_ms(beat: &Heartbeat) -> i64 {
    beat.interval_ms.saturating_add(beat.interval_ms.max(WRITE_TIME_MIN_MS))
}

/// A cluster and a store that it is to own.
pub(super) struct Takeover<'a> {
    cluster: &'a dyn ClusterApi,
    store: &'a dyn RemoteStore,
    prefix: &'a str,
    /// The highest generation when the store was read.
    generation: Option<u64>,
    pub(super) is_owner: bool,
    /// Whether an earlier generation names this cluster, and the highest names another.
    pub(super) is_fenced: bool,
}

impl<'a> Takeover<'a> {
    pub(super) async fn read(
        cluster: &'a dyn ClusterApi,
        store: &'a dyn RemoteStore,
        prefix: &'a str,
    ) -> Result<Self> {
        let own = identity(cluster.brokers().await?.0, &cluster.topics().await?);
        let generations = Owner::generations(store, prefix).await?;

        // Whether each generation's marker names this cluster; `None` for a damaged marker.
        let mut is_own = Vec::new();
        for generation in &generations {
            match Owner::read(store, prefix, *generation).await {
                Err(StoreError::Unusable { .. }) => is_own.push(None),
                owner => is_own.push(Some(own.shares_topic(&owner?))),
            }
        }

        let is_fenced = is_own.last() == Some(&Some(false)) && is_own.contains(&Some(true));
        let (generation, is_owner) = (generations.last().copied(), is_own.last() == Some(&Some(true)));
        Ok(Self { cluster, store, prefix, generation, is_owner, is_fenced })
    }

    /// Waits until the other clusters have missed their next heartbeat, and fails if one has not. `backups` are their
    /// backups, whose times count as heartbeats too.
    pub(super) async fn check_others_stopped(
        &self,
        backups: &[OtherBackup],
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let heartbeat = self.heartbeat().await?;

        // A backup counts as a sign of life only if it is clearly later than the heartbeat.
        let is_later = |backup: &Heartbeat| {
            heartbeat.is_none_or(|beat| backup.time.0 > beat.time.0.saturating_add(silence_ms(&beat)))
        };
        let signs = backups.iter().map(|(_, backup)| *backup).filter(is_later).chain(heartbeat);
        let is_recent = |beat: &Heartbeat| {
            self.cluster.now_ms().saturating_sub(beat.time.0) < silence_ms(beat).saturating_add(CLOCK_SKEW_MS)
        };

        // `silence_ms` is how long a running cluster may write nothing. Without a recent sign of life, there is
        // nothing to wait for.
        let Some(wait_ms) = signs.filter(is_recent).map(|beat| silence_ms(&beat)).max() else {
            return Ok(());
        };

        progress(&format!(
            "watching the store for {} s, in case the cluster that wrote it still runs",
            wait_ms / 1000
        ));
        const CHECKS: i64 = 20;
        for _ in 0..CHECKS {
            self.cluster.sleep_ms(wait_ms / CHECKS + 1).await;
            let mut has_written = self.heartbeat().await? != heartbeat;
            for (id, backup) in backups.iter().filter(|(_, backup)| is_recent(backup)) {
                has_written |= Folder::of(self.prefix, *id).read(self.store).await?.0.time > backup.time.0;
            }
            if has_written {
                return Err(Error::invalid(
                    "Nothing was changed: the cluster that owns the store still runs, and has just written to it. Stop that \
                     cluster, or rehearse with --verify.",
                ));
            }
        }
        Ok(())
    }

    /// Reads the owner's heartbeat. An unusable heartbeat counts as a recent one, so that the store is watched.
    async fn heartbeat(&self) -> Result<Option<Heartbeat>> {
        match Heartbeat::read(self.store, self.prefix).await {
            Err(StoreError::Unusable { .. }) => {
                Ok(Some(Heartbeat::new(WallTime(i64::MAX), WRITE_TIME_MIN_MS)))
            }
            read => Ok(read?),
        }
    }

    /// Writes the next generation, after which the former owner changes nothing in the store.
    pub(super) async fn claim(&self) -> Result<()> {
        let own = identity(self.cluster.brokers().await?.0, &self.cluster.topics().await?);
        if own.topics.is_empty() {
            return Err(Error::invalid("The cluster has no tiered topic, so it needs no store."));
        }

        own.claim(self.store, self.prefix, self.generation).await?;
        if !Owner::current(self.store, self.prefix).await?.is_some_and(|(_, owner)| own.shares_topic(&owner))
        {
            return Err(Error::invalid("Another cluster has just taken the store."));
        }

        // The first heartbeat is written here, because the brokers write theirs only once they have seen the marker.
        let beat = Heartbeat::new(WallTime(self.cluster.now_ms()), WRITE_TIME_MIN_MS);
        Ok(beat.write(self.store, self.prefix).await?)
    }
}

/// Makes a running cluster the owner of a store without restoring anything: after the store was lost, or taken by a
/// restore that was a mistake. Returns false if it is the owner already.
///
/// # Errors
/// The owner still runs, or has added records to this cluster's topics.
pub async fn claim(
    session: &Session,
    store: ObjectStorage,
    settings: &RemoteSettings,
    progress: impl Fn(&str),
) -> Result<bool> {
    claim_on(&Connected::new(session), &RetryingStore(Arc::new(store)), settings, &progress).await
}

/// Like [`claim`], for any cluster and store.
///
/// # Errors
/// Those of [`claim`].
pub async fn claim_on(
    cluster: &dyn ClusterApi,
    store: &dyn RemoteStore,
    settings: &RemoteSettings,
    progress: &dyn Fn(&str),
) -> Result<bool> {
    let takeover = Takeover::read(cluster, store, &settings.key_prefix).await?;
    if takeover.is_owner {
        return Ok(false);
    }

    let (inventory, topics) = (Inventory::list(store, &settings.key_prefix).await?, cluster.topics().await?);
    let mut backups = Vec::new();
    for id in inventory.backups.iter().filter(|id| Some(**id) != super::incarnation(&topics)) {
        match Folder::of(&settings.key_prefix, *id).read(store).await {
            Ok((saved, _)) => {
                let interval_ms =
                    if saved.interval_ms > 0 { saved.interval_ms } else { DEFAULT_BACKUP_INTERVAL_MS };
                backups.push((*id, Heartbeat::new(WallTime(saved.time), interval_ms)));
            }

            // A backup that is missing or unreadable is no sign of life.
            Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    takeover.check_others_stopped(&backups, progress).await?;

    // A stored segment with a higher leader epoch than this cluster's partition was written by another cluster.
    for (partition, segments) in inventory.topics.values().flat_map(|topic| &topic.partitions) {
        let own = topics.iter().find(|topic| topic.id == partition.topic_id);
        let Some(own) = own.and_then(|topic| topic.partitions.get(partition.index.0 as usize)) else {
            continue;
        };
        // The extent begins at offset 0, and leaves out trailing gaps with a higher epoch than this cluster's, so only
        // real records cause the refusal.
        let extent = SegmentReader { store, settings }
            .extent(partition, segments, Offset::ZERO, Some(own.leader_epoch.0))
            .await?;
        if let Some(newest) = extent.newest.filter(|newest| newest.last_epoch() > own.leader_epoch) {
            return Err(Error::invalid(format!(
                "Nothing was changed: another cluster has added records to {}-{}, up to offset {}. Restore the store into an \
                 empty cluster to keep them, or delete their objects from {}.",
                partition.topic,
                partition.index,
                newest.end.0 - 1,
                partition.folder(&settings.key_prefix)
            )));
        }
    }
    takeover.claim().await.map(|()| true)
}
