//! Decides whether this cluster may change the store, by the markers of [`storage::remote::Owner`].
//!
//! Invariant: a tiering task writes or deletes objects, or applies local retention, only after
//! [`Context::check_owner`] has succeeded. The marker of a claim is the exception. This is not atomic
//! fencing: the result is reused for [`LEASE_MS`], and one check covers several requests. An upload checks at
//! its start and before its manifest, so a former owner can still change the store for a while after a
//! takeover. The `ottla` tests in `tiering::ownership` check a takeover, an unmounted store and another
//! cluster's store.
//!
//! The backup checks the marker itself, and `ottla restore` claims a store by its own rules.
//!
//! A broker claims a store without a marker in two cases:
//! - The store has objects of this cluster, as after an upgrade.
//! - The store has no segments, and `__remote_log_metadata` is empty. Only one broker claims then, and it writes a
//!   record to that topic. So a broker that sees another directory at the same path cannot claim that directory
//!   too.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{Offset, PartitionIndex};
use base::time::MonoTime;
use base::uuid::Uuid;
use metadata::image::Image;
use storage::remote::{BACKUP_FOLDER, Heartbeat, Owner, RemotePartition, RemoteSegment, TopicFolder};

use super::metadata_cache::{SegmentState, metadata_partition};
use super::{Activity, Context, Failure};

/// How long a check of the marker holds.
const LEASE_MS: i64 = 1_000;
/// The longest interval between two heartbeats.
const HEARTBEAT_MS: i64 = 60_000;
/// The longest pause before a heartbeat that was not written is tried again.
const HEARTBEAT_RETRY_MS: i64 = 10_000;
/// This many brokers write the heartbeat, so that it goes on while one of them cannot reach the store.
const HEARTBEAT_BROKERS: usize = 2;

/// Why this cluster must not change the store.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum NotOwner {
    /// Not a fault: nothing was uploaded, and another broker is about to write the marker.
    #[error("the store has no owner yet")]
    Unclaimed,
    #[error(
        "the store lacks this cluster's marker in ottla-owner/, so it is unmounted, replaced or emptied; if it is lost for \
         good, run `ottla restore --claim`"
    )]
    MarkerMissing,
    #[error(
        "the store has the segments of another cluster; run `ottla restore` to continue that one, or set another \
         rsm.config.key.prefix"
    )]
    OtherSegments,
    #[error(
        "the store belongs to another cluster (id {cluster_id}, generation {generation}); restore it into an empty \
         cluster, or set another rsm.config.key.prefix"
    )]
    OtherOwner { cluster_id: String, generation: u64 },
}

/// The last check of the marker.
#[derive(Clone)]
pub(super) struct Lease {
    began: MonoTime,
    /// The ids of the topics that identified the cluster at that time. A change ends the lease, because a new topic
    /// must reach the marker before an old one is deleted.
    topics: BTreeSet<Uuid>,
    result: Result<(), NotOwner>,
}

/// Returns the ids by which a marker recognizes this cluster.
pub(super) fn identity(image: &Image) -> Owner {
    let topics = Owner::TOPICS.iter().filter_map(|name| Some(image.topic_by_name(name)?.id.0));
    let directories = image.brokers().flat_map(|broker| &broker.directories).map(|directory| directory.0);
    let directories = directories.filter(|id| !id.is_reserved());
    Owner::new(image.cluster_id().to_owned(), topics.collect(), directories.collect())
}

/// Writes heartbeats for the lifetime of the broker. A restore refuses a store whose owner still writes heartbeats.
pub(super) async fn run_heartbeats(context: Context) {
    loop {
        let interval_ms =
            context.broker.config().remote_log_manager_task_interval_ms.saturating_mul(2).min(HEARTBEAT_MS);
        let began = context.now().mono;
        let mut pause_ms = interval_ms.min(HEARTBEAT_RETRY_MS);

        let has_identity = !identity(&context.broker.image()).topics.is_empty();
        if has_identity
            && context.broker.is_among_first_brokers(HEARTBEAT_BROKERS)
            && context.check_owner().await.is_ok()
        {
            let (tiers, beat) = (&context.tiers, Heartbeat::new(context.now().wall, interval_ms));
            match beat.write(&*tiers.store, &tiers.settings.key_prefix).await {
                Ok(()) => pause_ms = interval_ms,
                Err(error) => tracing::debug!(%error, "cannot write the heartbeat to the store"),
            }
        }
        context.clock.sleep_until(began.plus_ms(pause_ms)).await;
    }
}

/// Returns the folder with the backup of the cluster whose `__remote_log_metadata` has this id.
pub(super) fn backup_folder(prefix: &str, incarnation: base::ids::TopicId) -> String {
    format!("{prefix}{BACKUP_FOLDER}{}/", incarnation.0)
}

impl Context {
    /// Fails unless the store's marker names this cluster. Claims a store that has no marker, if it may.
    pub(super) async fn check_owner(&self) -> Result<(), Failure> {
        let asked = self.now().mono;
        let _permit = self.limits.owner_checks.acquire(1).await;

        let topics = identity(&self.broker.image()).topics;
        let is_valid = |lease: &Lease| asked < lease.began.plus_ms(LEASE_MS) && lease.topics == topics;
        if let Some(lease) = self.limits.lease.lock().clone().filter(is_valid) {
            return Ok(lease.result?);
        }

        let began = self.now().mono;
        let established = self.establish_ownership().await;
        if established.is_err() {
            // The periodic check is woken from idling, because it is the one that reports the failure.
            self.limits.idle_until.lock().remove(&Activity::CheckOwner);
        }

        let result = match established {
            Ok(()) => Ok(()),
            // This result is not cached, because the marker is about to appear.
            Err(Failure::NotOwner(NotOwner::Unclaimed)) => return Err(NotOwner::Unclaimed.into()),
            Err(Failure::NotOwner(reason)) => Err(reason),
            Err(failure) => return Err(failure),
        };
        *self.limits.lease.lock() = Some(Lease { began, topics, result: result.clone() });
        Ok(result?)
    }

    /// Makes the next check read the marker, if the last one has failed.
    pub(super) fn forget_failed_owner_check(&self) {
        self.limits.lease.lock().take_if(|lease| lease.result.is_err());
    }

    /// Reads the marker, and writes a new one if the store is this cluster's and the marker is missing or out of date.
    async fn establish_ownership(&self) -> Result<(), Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        let current = self.limits.owner.current(store, prefix).await?;

        // A marker identifies a cluster by topic ids and directory ids. `previous` is the generation of the marker to
        // replace.
        let mut own = identity(&self.broker.image());
        let previous = match current {
            Some((generation, owner)) => {
                let has_directory = own.directories.is_empty() || own.shares_directory(&owner);
                if own.shares_topic(&owner) && has_directory && own.topics.is_subset(&owner.topics) {
                    // The marker is up to date. `record_claim` only makes sure that the metadata topic has its first
                    // record.
                    return self.record_claim().await;
                }

                // A marker with only a directory id in common is this cluster's if the metadata topic was deleted,
                // which `may_succeed` checks.
                let is_own =
                    own.shares_topic(&owner) || (own.shares_directory(&owner) && self.may_succeed().await?);
                if !is_own {
                    return Err(NotOwner::OtherOwner { cluster_id: owner.cluster_id, generation }.into());
                }

                // The new marker keeps the topic ids of the one that it replaces.
                own.topics.extend(owner.topics);
                Some(generation)
            }
            None => {
                self.check_adoption().await?;
                None
            }
        };

        // Without the id of an internal topic, this cluster could not recognize its own marker, so it claims nothing
        // yet.
        if own.topics.is_empty() {
            return Err(NotOwner::Unclaimed.into());
        }
        if own.claim(store, prefix, previous).await? {
            tracing::info!(
                generation = previous.unwrap_or(0) + 1,
                "wrote this cluster's marker to the store"
            );
        }

        // The marker is read back, because another cluster may have claimed the store at the same time.
        match Owner::current(store, prefix).await? {
            Some((_, owner)) if own.shares_topic(&owner) => self.record_claim().await,
            Some((generation, owner)) => {
                Err(NotOwner::OtherOwner { cluster_id: owner.cluster_id, generation }.into())
            }
            None => Err(NotOwner::MarkerMissing.into()),
        }
    }

    /// Returns whether a marker that has one of this cluster's directory ids, but none of its topic ids, is this
    /// cluster's own. That is the case after `__remote_log_metadata` was deleted. It is not if a script has formatted
    /// another cluster with the same ids, and a restore gave that cluster the same topics.
    async fn may_succeed(&self) -> Result<bool, Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        for generation in Owner::generations(store, prefix).await? {
            // Only `ottla restore` writes a marker without directories.
            if Owner::read(store, prefix, generation).await?.directories.is_empty() {
                return Ok(false);
            }
        }
        Ok(self.has_own_objects().await? != Some(false))
    }

    /// Fails unless this broker may claim a store without a marker.
    async fn check_adoption(&self) -> Result<(), Failure> {
        // `objects` is `None` if the store has no segments, and otherwise says whether it has objects of this cluster.
        let objects = self.has_own_objects().await?;
        if objects == Some(true) {
            return Ok(());
        }

        let Some((id, count)) =
            self.broker.image().topic_by_name(METADATA_TOPIC).map(|topic| (topic.id, topic.partitions.len()))
        else {
            return Err(NotOwner::Unclaimed.into());
        };

        // A record in the metadata topic shows that this cluster has claimed a store before, so this one lacks its
        // marker.
        for index in (0..count as i32).map(PartitionIndex) {
            if self.metadata_end(id, index).await? > Offset::ZERO {
                // Another broker may have claimed the store since it was read.
                let generations =
                    Owner::generations(&*self.tiers.store, &self.tiers.settings.key_prefix).await?;
                return Err(if generations.is_empty() {
                    NotOwner::MarkerMissing
                } else {
                    NotOwner::Unclaimed
                }
                .into());
            }
        }

        match objects {
            Some(_) => Err(NotOwner::OtherSegments.into()),

            // Only the one broker that may claim an empty store has a claim record.
            None if self.claim_record().is_some() => Ok(()),
            None => Err(NotOwner::Unclaimed.into()),
        }
    }

    /// Returns whether the store has a segment or a backup of this cluster; `None` if it has no segments.
    async fn has_own_objects(&self) -> Result<Option<bool>, Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        let folders: BTreeSet<TopicFolder> = TopicFolder::list(store, prefix).await?;
        let image = self.broker.image();
        let (own, other): (Vec<_>, Vec<_>) =
            folders.iter().partition(|folder| image.topic_by_id(folder.id).is_some());
        let backup = image.topic_by_name(METADATA_TOPIC).map(|topic| backup_folder(prefix, topic.id));
        let own =
            backup.into_iter().chain(own.iter().map(|folder| folder.path(prefix))).map(|path| (path, true));
        let paths: Vec<_> = own.chain(other.iter().map(|folder| (folder.path(prefix), false))).collect();

        for (path, is_own) in paths {
            if !store.list(&path).await?.is_empty() {
                return Ok(Some(is_own));
            }
        }
        Ok(None)
    }

    /// Returns the placeholder segment that the record of a claim names, and the partition that the record goes to.
    /// Returns `None` except on the one broker that may claim an empty store.
    ///
    /// Kafka's record format has no type for a claim, so it is recorded as the deletion of a segment that never
    /// existed.
    fn claim_record(&self) -> Option<(Arc<RemoteSegment>, PartitionIndex)> {
        let image = self.broker.image();
        let topic = image.topic_by_name(METADATA_TOPIC)?;
        let index = metadata_partition((topic.id, PartitionIndex(0)), topic.partitions.len());
        self.broker.led(topic.id, index).ok()?;
        let partition = RemotePartition::new(METADATA_TOPIC.into(), topic.id, PartitionIndex(0));
        Some((Arc::new(RemoteSegment::new(partition, topic.id.0, Offset::ZERO..Offset(1))), index))
    }

    async fn record_claim(&self) -> Result<(), Failure> {
        let Some((segment, index)) = self.claim_record() else { return Ok(()) };
        let is_empty = self
            .broker
            .led(segment.partition.topic_id, index)
            .is_ok_and(|handle| handle.shared.reader().ends().log_end == Offset::ZERO);
        if is_empty { self.record(&[segment], &[SegmentState::DeleteFinished]).await } else { Ok(()) }
    }
}
