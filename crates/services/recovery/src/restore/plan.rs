//! Reads the store, and decides what a restore brings back. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::tiered_storage::RemoteSettings;
use base::ids::{Offset, TopicId};
use base::time::WallTime;
use client::admin::TopicDescription;
use cluster_access::{Error, Result, Session};
use storage::remote::{Heartbeat, RemoteStore, StoreError, TopicFolder};

use super::{Restore, Scope, is_closed};
use crate::backup_format::{Folder, Topic};
use crate::cluster::{ClusterApi, Connected};
use crate::incarnation;
use crate::inventory::{Inventory, StoredTopic};
use crate::journal::Journal;
use crate::retrying_store::RetryingStore;
use crate::selection::{self, Candidate};
use crate::store::ObjectStorage;

/// How late a backup may be, beyond three intervals. This slack covers the difference between two brokers' clocks.
const STALE_SLACK_MS: i64 = 300_000;

/// The configs of a topic that is in no backup.
const UNLIMITED: [(&str, &str); 4] = [
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("local.retention.ms", "86400000"),
    ("cleanup.policy", "delete"),
];

/// The state of the cluster into which a backup is restored.
struct Destination {
    present: Vec<TopicDescription>,
    /// The number of live brokers, which limits the replication factor.
    brokers: usize,
    journal: Journal,
    /// The topics that an interrupted restore has left closed to new records.
    closed: BTreeSet<TopicId>,
}

impl Destination {
    /// Without a cluster, returns an empty destination that has enough brokers for any topic.
    async fn read(cluster: Option<&dyn ClusterApi>) -> Result<Self> {
        let Some(cluster) = cluster else {
            let journal = Journal::default();
            return Ok(Self { present: Vec::new(), brokers: usize::MAX, journal, closed: BTreeSet::new() });
        };
        let present = cluster.topics().await?;
        let brokers = cluster.brokers().await?.1.len();
        let journal = Journal::read(cluster, &present).await?;

        let names: Vec<&str> = present.iter().map(|topic| &*topic.name).collect();
        let configs = present.iter().zip(cluster.topic_configs(&names).await?);
        let closed = configs.filter(|(_, configs)| is_closed(configs)).map(|(topic, _)| topic.id).collect();
        Ok(Self { present, brokers, journal, closed })
    }
}

/// Reads the backups in the store. The cluster's `own` backup is a candidate only if `from` names it.
async fn read_candidates(
    store: &dyn RemoteStore,
    prefix: &str,
    inventory: &Inventory,
    own: Option<TopicId>,
    from: Option<TopicId>,
) -> Result<Vec<Candidate>> {
    let mut candidates = Vec::new();
    for id in inventory.backups.iter().copied().filter(|id| Some(*id) != own || Some(*id) == from) {
        match Folder::of(prefix, id).read(store).await {
            Ok((saved, damage)) => candidates.push(Candidate { id, saved, damage }),
            Err(StoreError::Unusable { .. }) if from.is_some_and(|from| from != id) => {}
            Err(error @ StoreError::Unusable { .. }) => {
                return Err(Error::invalid(format!(
                    "Nothing was changed: {error}, and so is every earlier generation. Choose another backup with --from, or move \
                     that folder out of the store to restore the segments alone."
                )));
            }
            Err(error) => return Err(Error::from(error).at("Nothing was changed")),
        }
    }
    Ok(candidates)
}

impl Restore {
    /// Reads the store. `from` chooses a backup; the default is the one that the cluster was restored from before, or else the latest
    /// of another cluster. Without a session, the plan can only be [verified](Self::verify). `backup_interval_ms` is assumed for a
    /// backup that does not state its own.
    ///
    /// # Errors
    /// The store is unavailable, has nothing to restore, or has backups of unrelated clusters.
    pub async fn plan(
        session: Option<&Session>,
        store: ObjectStorage,
        settings: &RemoteSettings,
        from: Option<TopicId>,
        backup_interval_ms: i64,
    ) -> Result<Self> {
        let cluster = session.map(Connected::new);
        let store = Arc::new(RetryingStore(Arc::new(store)));
        Self::plan_on(cluster.as_ref().map(|cluster| cluster as _), store, settings, from, backup_interval_ms)
            .await
    }

    /// Like [`Restore::plan`], for any cluster and store.
    ///
    /// # Errors
    /// Those of [`Restore::plan`].
    pub async fn plan_on(
        cluster: Option<&dyn ClusterApi>,
        store: Arc<dyn RemoteStore>,
        settings: &RemoteSettings,
        from: Option<TopicId>,
        backup_interval_ms: i64,
    ) -> Result<Self> {
        // `present` are the cluster's topics, and `closed` the ids of those that an unfinished restore has left closed
        // to new records. `own` identifies this cluster's own backup.
        let Destination { present, brokers, journal, closed } = Destination::read(cluster).await?;
        let prefix = &settings.key_prefix;
        let own = incarnation(&present);

        let inventory = Inventory::list(&*store, prefix).await?;

        // Unless the user names a backup, a repeated run uses the one that the journal names, if the store still has
        // it.
        let from = from.or(journal.last_backup.filter(|id| inventory.backups.contains(id)));
        let mut candidates = read_candidates(&*store, prefix, &inventory, own, from).await?;
        let heartbeat = |Candidate { id, saved, .. }: &Candidate| {
            let interval_ms =
                if saved.interval_ms > 0 { saved.interval_ms } else { backup_interval_ms.max(0) };
            (*id, Heartbeat::new(WallTime(saved.time), interval_ms))
        };
        let others = candidates.iter().filter(|candidate| Some(candidate.id) != own).map(heartbeat).collect();

        let mut chosen = selection::choose(&candidates, from)?.map(|index| candidates.remove(index));
        let mut notes: Vec<_> = candidates
            .iter()
            .map(|other| format!("{} would restore another backup.", other.describe()))
            .collect();
        // A cluster may have been restored without a journal, by an earlier release. It is recognized by its topic
        // ids: only a restore gives a topic the id that it has in another cluster's backup.
        let is_restored = |chosen: &mut Candidate| {
            let is_saved = |topic: &&TopicDescription| {
                chosen.saved.topics.get(&*topic.name).is_some_and(|saved| saved.id == topic.id.0.to_string())
            };
            from.is_none() && closed.is_empty() && present.iter().any(|topic| is_saved(&topic))
        };
        notes.extend(chosen.take_if(is_restored).map(|restored| {
            format!(
                "This cluster was restored before. {} would bring back what was deleted since.",
                restored.describe()
            )
        }));

        let damage = chosen.as_ref().and_then(|chosen| chosen.damage.as_ref());
        let damage = Vec::from_iter(
            damage.map(|damage| format!("The newest readable generation of the backup is used: {damage}.")),
        );
        let mut plan = Self {
            folder: chosen.as_ref().map(|chosen| (chosen.id, Folder::of(prefix, chosen.id))),
            saved: chosen.map(|chosen| chosen.saved).unwrap_or_default(),
            others,
            journal,
            notes,
            damage,
            ..Self::empty(Scope::Cluster, store, settings)
        };

        // These saved topics were deleted after the backup. The restore brings them back, and removes the records of
        // their deletion.
        let is_saved = |folder: &&TopicFolder| plan.saved_topic(folder).is_some_and(|topic| topic.is_tiered);
        plan.undeleted = inventory.deleted.iter().filter(is_saved).cloned().collect();

        // Of several topics with one name, the latest comes first.
        let mut stored: Vec<_> = inventory.topics.iter().collect();
        stored.sort_by_key(|(_, topic)| std::cmp::Reverse(topic.modified));
        for (folder, topic) in stored {
            let own = present.iter().find(|topic| topic.id == folder.id);
            if plan.choose(folder, topic, own, &inventory) {
                let read = plan.read_segments(&folder.name, topic, own.is_some()).await;
                read.map_err(|error| Error::from(error).at("Nothing was changed"))?;
            }
        }

        let is_restored = |topic: &&TopicDescription| {
            plan.saved_topic(&TopicFolder::new(topic.name.clone(), topic.id)).is_some()
                && !closed.contains(&topic.id)
        };
        plan.open = present.iter().filter(is_restored).map(|topic| topic.name.to_string()).collect();
        plan.report_topics_closed_by_other_restores(&present, &closed);

        // The groups and internal topics of SQL queries whose statements were not saved are dropped. Those queries
        // would adopt the stale offsets and state when they are created again.
        plan.leave_out_sql_state();

        // The argument says that there should be a backup, but there is none.
        plan.check_backup_is_current(inventory.backups.is_empty() && backup_interval_ms > 0).await?;
        let highest_factor = plan.saved.topics.values().map(|topic| topic.replication_factor).max();
        if let Some(factor) = highest_factor.filter(|factor| *factor > brokers) {
            plan.differences.push(format!("Topics had up to {factor} replicas, and get at most {brokers}. Start the other brokers first, or run `ottla cluster replicate {factor}` later."));
        }

        if plan.folder.is_some() || !plan.saved.topics.is_empty() {
            return Ok(plan);
        }
        let advice = match inventory.deleted.first() {
            Some(deleted) => {
                format!("To bring back a deleted topic, name it, as in --topic {}.", deleted.name)
            }
            None => "Check the bucket and rsm.config.key.prefix.".to_owned(),
        };
        Err(Error::invalid(format!("The store has no segments and no backup of another cluster. {advice}")))
    }

    fn report_topics_closed_by_other_restores(
        &mut self,
        present: &[TopicDescription],
        closed: &BTreeSet<TopicId>,
    ) {
        for topic in present.iter().filter(|topic| closed.contains(&topic.id)) {
            let saved = self.saved_topic(&TopicFolder::new(topic.name.clone(), topic.id));
            if !saved.is_some_and(|saved| saved.is_tiered) {
                self.problems.push(format!(
                    "topic {}: the restore of another backup has left it closed, which also stops backups. Finish that restore with --from",
                    topic.name
                ));
            }
        }
    }

    /// Compares the backup with the owner's heartbeat. `is_missing` is set if there should be a backup, and is none.
    async fn check_backup_is_current(&mut self, is_missing: bool) -> Result<()> {
        let beat = match Heartbeat::read(&*self.store, &self.settings.key_prefix).await {
            Ok(Some(beat)) => beat,
            Ok(None) | Err(StoreError::Unusable { .. }) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let late_ms = beat.time.0.saturating_sub(self.saved.time);
        if is_missing {
            self.damage.push("The store has no backup, although a cluster has owned it.".to_owned());
        } else if self.journal.last_backup.is_none() && self.is_stale_after(late_ms) {
            self.damage.push(format!("The store's owner still ran {} s after this backup.", late_ms / 1000));
        }
        Ok(())
    }

    /// Returns whether a later backup should exist, if the chosen backup has this age.
    pub(super) fn is_stale_after(&self, age_ms: i64) -> bool {
        self.folder.is_some()
            && !self.saved.is_set_aside
            && age_ms > self.saved.interval_ms.saturating_mul(3).saturating_add(STALE_SLACK_MS)
    }

    fn saved_topic(&self, folder: &TopicFolder) -> Option<&Topic> {
        self.saved.topics.get(&*folder.name).filter(|topic| topic.id == folder.id.0.to_string())
    }

    /// Returns whether a folder's segments are restored, and adds the folder's topic if the backup lacks it. `own` is
    /// the cluster's topic with the folder's id.
    fn choose(
        &mut self,
        folder: &TopicFolder,
        stored: &StoredTopic,
        own: Option<&TopicDescription>,
        inventory: &Inventory,
    ) -> bool {
        let (name, id) = (folder.name.to_string(), folder.id.0.to_string());

        // `is_older` says that the folder's last object was stored before the backup. The `neighbors` are other
        // clusters whose key prefix also covers this folder.
        let is_older = stored.modified < self.saved.time;
        let path = folder.path(&self.settings.key_prefix);
        let neighbors =
            || inventory.neighbors.iter().filter(|(prefix, _)| own.is_none() && path.starts_with(*prefix));

        let ignored = match self.saved_topic(folder) {
            Some(topic) if topic.is_compacted || (!topic.is_tiered && is_older) => {
                "it was not tiered at the time of the backup"
            }
            Some(_) => return true,
            None if inventory.deleted.contains(folder) => "it was deleted, and only --topic restores it",
            None if neighbors().any(|(_, paths)| paths.contains(&path)) => {
                "they belong to a cluster with an overlapping key prefix"
            }
            None if neighbors().next().is_some() => {
                self.problems.push(format!(
                    "topic {name}: {path} is in no backup, and may belong to a cluster with an overlapping key prefix. Try again \
                     after that cluster's next backup. If the topic is this cluster's, copy its objects to a prefix that ends in /"
                ));
                return false;
            }

            // The cluster has this topic itself, and the backup has another of the same name, which the folder must
            // not replace.
            None if own.is_some() && self.saved.topics.contains_key(&name) => return false,
            None if self.extents.contains_key(&name)
                || (is_older && self.saved.topics.contains_key(&name)) =>
            {
                self.problems.push(format!(
                    "topic {name}: {path} has the segments of an earlier topic of this name, whose deletion is not recorded. They \
                     are not restored; delete that folder if they are not needed"
                ));
                return false;
            }
            None => {
                let earlier = self.saved.topics.insert(name.clone(), unsaved_topic(id));
                self.undeleted.retain(|other| other.name != folder.name);
                // The saved group offsets belong to the earlier topic of this name, so the groups start at 0.
                for group in self.saved.groups.values_mut().filter(|_| earlier.is_some()) {
                    for (topic, _, offset) in &mut group.offsets {
                        if *topic == name {
                            *offset = 0;
                        }
                    }
                }
                if own.is_none() {
                    self.differences.push(describe_unsaved(&name));
                }
                return true;
            }
        };
        self.notes.push(format!("Objects of topic {name} ({id}) are ignored: {ignored}."));
        false
    }

    /// Reads the extent of each stored partition of a topic, and marks the topic as tiered. `is_present` says whether
    /// the cluster has the topic already.
    pub(super) async fn read_segments(
        &mut self,
        name: &str,
        stored: &StoredTopic,
        is_present: bool,
    ) -> Result<(), StoreError> {
        let (saved, mut extents) = (&self.saved.topics[name], BTreeMap::new());
        let stale_above = (!is_present && !saved.is_in_no_backup).then_some(saved.leader_epoch);
        for (partition, segments) in &stored.partitions {
            let index = partition.index.0 as usize;
            let start = Offset(saved.partitions.get(index).map_or(0, |saved| saved.start));
            extents.insert(index, self.reader().extent(partition, segments, start, stale_above).await?);
        }

        let saved = self.saved.topics.get_mut(name).expect("it was chosen");
        let count = saved.partitions.len().max(extents.keys().last().map_or(1, |last| last + 1));
        saved.partitions.resize(count, Default::default());
        saved.is_tiered = true;
        self.extents.insert(name.to_owned(), extents);
        Ok(())
    }
}

/// Returns a topic of which the store has only segments.
pub(super) fn unsaved_topic(id: String) -> Topic {
    let configs = UNLIMITED.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Topic { id, configs, is_in_no_backup: true, ..Topic::default() }
}

pub(super) fn describe_unsaved(name: &str) -> String {
    format!(
        "Topic {name} is in no backup: it gets unlimited retention and default configs, and lacks any last partitions that have no segment."
    )
}
