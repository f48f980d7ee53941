//! Deletes the objects of deleted topics.
//!
//! Invariant: the segments in a topic's folder are deleted here only if this broker's metadata lacks the
//! topic, and the store has a record of its deletion that is at least `orphan.grace.ms` old. The `ottla` test
//! `the_objects_of_an_unknown_topic_are_kept_and_reported` checks that the record is needed, but not its age.
//!
//! A broker that sees a tiered topic, or a compacted one that the backup may have, disappear from its
//! metadata queues that record in memory, and writes it in the background. If no broker gets that far, or if
//! the controllers were rolled back to before the topic, its folder is kept and reported.

use std::collections::BTreeSet;

use base::config::tiered_storage::METADATA_TOPIC;
use futures_util::future::try_join_all;
use storage::remote::{ObjectKind, ObjectName, Owner, TopicFolder};

use super::delete::BATCH;
use super::ownership::{backup_folder, identity};
use super::{Activity, Context, Failure, TieredStorage};

impl TieredStorage {
    /// Notes a topic whose deletion this broker has replayed.
    pub(crate) fn on_topic_deleted(&self, topic: TopicFolder) {
        self.deleted_topics.lock().insert(topic);
        self.trigger_round();
    }

    /// Returns the problems of the store that concern no partition, one sentence each.
    pub fn store_problems(&self) -> Vec<String> {
        let describe = |topic: &TopicFolder| {
            format!(
                "the store has segments of topic {}, which this cluster neither has nor has deleted; bring it back with \
                 `ottla restore`, or delete {} from the store",
                topic.name,
                topic.path(&self.settings.key_prefix)
            )
        };
        let mut problems = Vec::from_iter(self.cleanup_failures.lock().values().next().cloned());
        problems.extend(self.unknown_topics.lock().iter().map(describe));
        problems
    }
}

impl Context {
    /// Records the outcome of a cleanup activity. A failure of the store is a health problem until the activity
    /// succeeds.
    pub(super) fn record_cleanup(&self, activity: Activity, outcome: Result<(), Failure>) {
        let is_store_used = self.broker.image().topic_by_name(METADATA_TOPIC).is_some();
        match outcome {
            Ok(()) => _ = self.tiers.cleanup_failures.lock().remove(&activity),
            Err(Failure::Store(error)) if is_store_used => {
                let problem = format!("tiered storage cannot clean up after deleted topics: {error}");
                if self.tiers.cleanup_failures.lock().insert(activity, problem.clone()).is_none() {
                    tracing::warn!("{problem}; retrying");
                }
            }
            Err(failure) => tracing::debug!(%failure, "cannot clean up after deleted topics; retrying"),
        }
    }

    /// Writes the records of the deletions that this broker has seen.
    pub(super) async fn record_deletions(&self) -> Result<(), Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        loop {
            let Some(topic) = self.tiers.deleted_topics.lock().first().cloned() else { return Ok(()) };
            self.check_owner().await?;
            if self.broker.image().topic_by_id(topic.id).is_none() {
                topic.record_deletion(store, prefix, self.now().wall).await?;
            }
            self.tiers.deleted_topics.lock().remove(&topic);
        }
    }

    /// Deletes the folders whose grace period is over, and looks for those of unknown topics. Only one broker runs
    /// this.
    pub(super) async fn review_topic_folders(&self) -> Result<(), Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        let own = identity(&self.broker.image());
        let owner = self.limits.owner.current(store, prefix).await?;

        // The folders are reviewed only if the store's ownership marker has one of this cluster's topic or directory
        // ids.
        if !owner.is_some_and(|(_, owner)| own.shares_topic(&owner) || own.shares_directory(&owner)) {
            self.tiers.unknown_topics.lock().clear();
            return Ok(());
        }

        let deleted = TopicFolder::list_deleted(store, prefix).await?;
        self.find_unknown_topics(&deleted).await?;
        for topic in deleted {
            let is_due = |time: base::time::WallTime| {
                self.now().wall.0.saturating_sub(time.0) >= self.tiers.settings.orphan_grace_ms
            };
            let exists = || self.broker.image().topic_by_id(topic.id).is_some();
            if exists() {
                // A rollback of the controllers has undone the deletion. Until this removes the record, another
                // deletion of the topic inherits its time, and so has a shorter grace period.
                if self.has_current_metadata().await && exists() {
                    self.check_owner().await?;
                    self.delete_object(&topic.deletion_key(prefix)).await?;
                }
            } else if topic.deletion_time(store, prefix).await?.is_some_and(is_due) {
                self.delete_folder(&topic).await?;
            }
        }

        if self.tiers.unknown_topics.lock().is_empty() {
            // With nothing to watch, this review skips the next rounds.
            self.set_idle(Activity::ReviewTopicFolders);
        }
        Ok(())
    }

    /// Finds the folders with segments whose topic this cluster neither has nor has deleted, and logs the new ones.
    /// `deleted` are the folders whose deletion the store records.
    async fn find_unknown_topics(&self, deleted: &BTreeSet<TopicFolder>) -> Result<(), Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        let is_unknown = |topic: &TopicFolder| {
            self.broker.image().topic_by_id(topic.id).is_none()
                && !self.tiers.deleted_topics.lock().contains(topic)
        };

        let mut unknown = BTreeSet::new();
        for topic in TopicFolder::list(store, prefix).await?.difference(deleted) {
            if is_unknown(topic) && self.has_segments(&topic.path(prefix)).await? {
                unknown.insert(topic.clone());
            }
        }

        if !unknown.is_empty() {
            // Folders under a longer key prefix are left out, because the advice to delete a folder must not name
            // another cluster's.
            let others = Owner::overlapping_prefixes(store, prefix).await?;
            for longer in others.iter().filter(|other| other.len() > prefix.len()) {
                unknown.retain(|topic| !topic.path(prefix).starts_with(longer));
            }
        }

        if !unknown.is_subset(&self.tiers.unknown_topics.lock()) {
            // A newly unknown topic may be newer than this broker's metadata, or its deletion may be recorded by now.
            if !self.has_current_metadata().await {
                return Ok(());
            }
            let deleted = TopicFolder::list_deleted(store, prefix).await?;
            unknown.retain(|topic| is_unknown(topic) && !deleted.contains(topic));
        }

        let before = std::mem::replace(&mut *self.tiers.unknown_topics.lock(), unknown.clone());
        for topic in unknown.difference(&before) {
            tracing::error!(topic = %topic.name, id = %topic.id, "the store has segments of a topic that this cluster neither has nor has deleted; they are kept");
        }
        Ok(())
    }

    /// Returns whether a folder has an object of a segment.
    pub(super) async fn has_segments(&self, folder: &str) -> Result<bool, Failure> {
        let objects = self.tiers.store.list(folder).await?;
        Ok(objects
            .iter()
            .any(|object| ObjectName::parse(&self.tiers.settings.key_prefix, &object.key).is_some()))
    }

    /// Deletes the segments of a deleted topic, and then the record of its deletion. `check_owner` fails unless the
    /// store still belongs to this cluster.
    async fn delete_folder(&self, topic: &TopicFolder) -> Result<(), Failure> {
        let (store, prefix) = (&self.tiers.store, &self.tiers.settings.key_prefix);
        let objects = store.list(&topic.path(prefix)).await?.into_iter();
        let mut keys: Vec<_> = objects
            .filter_map(|object| Some((ObjectName::parse(prefix, &object.key)?.kind, object.key)))
            .collect();
        // Manifests are deleted first, because a manifest means that its segment is complete.
        keys.sort_by_key(|(kind, _)| *kind != ObjectKind::Manifest);

        for batch in keys.chunks(BATCH) {
            self.check_owner().await?;
            // A restore, or a rollback of the controllers, has brought the topic back.
            if self.broker.image().topic_by_id(topic.id).is_some() {
                return Ok(());
            }
            try_join_all(batch.iter().map(|(_, key)| self.delete_object(key)).collect::<Vec<_>>()).await?;
        }

        if !keys.is_empty() {
            tracing::info!(topic = %topic.name, id = %topic.id, objects = keys.len(), "deleted the objects of a deleted topic");
        }

        // The record of the deletion stays until the backup has deleted its copy of a compacted topic, because the
        // backup needs it.
        if let Some(incarnation) = self.broker.image().topic_by_name(METADATA_TOPIC).map(|topic| topic.id)
            && !store
                .list(&format!("{}{}/", backup_folder(prefix, incarnation), topic.id.0))
                .await?
                .is_empty()
        {
            return Ok(());
        }
        self.check_owner().await?;
        Ok(self.delete_object(&topic.deletion_key(prefix)).await?)
    }
}
