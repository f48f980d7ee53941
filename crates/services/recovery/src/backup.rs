//! Saves what the segments in the store do not contain: topics, configs, ACLs, quotas, group offsets and compacted
//! topics.

mod groups_and_rules;
mod mirrored;
mod renewal;
mod set_aside;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use base::config::tiered_storage::{METADATA_TOPIC, RESTORE};
use base::ids::{NodeId, TopicId};
use base::sync::Mutex;
use client::TopicPartition;
use client::admin::{ConfigEntry, ConfigSource, OffsetSpec, TopicDescription};
use cluster_access::{Error, Result, Session};
use storage::remote::{Owner, OwnerCache, RemoteStore, StoreError, StoredObject};
use wire::crc::crc32c;

use super::backup_format::{Cluster, Configs, DeletedTopic, Folder, Partition, Piece, Topic};
use super::cluster::{ClusterApi, Connected};
use super::compacted::{Continuity, Place};
use super::store::ObjectStorage;
use super::{incarnation, journal, takeover, value};
use groups_and_rules::{check_coordinators, save_groups, save_rules};
use renewal::LastBackup;

/// A piece (a file of a compacted topic's records) that no backup lists is deleted after this long. The delay protects
/// the pieces of a backup that another broker is still writing.
const UNUSED_MS: i64 = 600_000;

/// How many generations of a backup are kept.
const GENERATIONS: usize = 5;

/// The backup task of one broker. Only the live broker with the lowest id writes.
pub struct Backup {
    store: Arc<dyn RemoteStore>,
    prefix: String,
    broker: NodeId,
    compacted_max_bytes: i64,
    interval_ms: i64,
    excluded: Vec<String>,
    /// The time of the last backup that this task wrote.
    written: AtomicI64,
    deleted_topic_retention_ms: i64,
    owner: OwnerCache,
    /// The last backup, if it was complete. The next one may then only need to renew its time.
    last: Mutex<Option<LastBackup>>,
}

impl Backup {
    /// `compacted_max_bytes` is the largest partition of a compacted topic that is saved.
    pub fn new(store: ObjectStorage, prefix: String, broker: NodeId, compacted_max_bytes: i64) -> Self {
        Self::of_store(Arc::new(store), prefix, broker, compacted_max_bytes)
    }

    /// Like [`Backup::new`], for any store.
    pub fn of_store(
        store: Arc<dyn RemoteStore>,
        prefix: String,
        broker: NodeId,
        compacted_max_bytes: i64,
    ) -> Self {
        Self {
            store,
            prefix,
            broker,
            compacted_max_bytes,
            interval_ms: 0,
            excluded: Vec::new(),
            written: AtomicI64::new(0),
            deleted_topic_retention_ms: 0,
            owner: OwnerCache::default(),
            last: Mutex::default(),
        }
    }

    /// Keeps what was saved of a deleted topic for so long, so that it can be restored.
    #[must_use]
    pub fn keeping_deleted_topics_ms(self, deleted_topic_retention_ms: i64) -> Self {
        Self { deleted_topic_retention_ms, ..self }
    }

    /// Saves these compacted topics without their records. A name that ends in `*` is a prefix.
    #[must_use]
    pub fn without_records_of(self, excluded: Vec<String>) -> Self {
        Self { excluded, ..self }
    }

    /// Records the time between two backups, from which a restore learns how long a running cluster can be silent.
    #[must_use]
    pub fn with_interval_ms(self, interval_ms: i64) -> Self {
        Self { interval_ms, ..self }
    }

    /// Saves the cluster, if that is this broker's turn and the cluster owns the store. Returns what was left out.
    ///
    /// # Errors
    /// The cluster or the store is unavailable, or another cluster owns the store. The previous backup stays.
    pub async fn run(&self, session: &Session) -> Result<Vec<String>> {
        self.run_on(&Connected::new(session)).await
    }

    /// Like [`Backup::run`], for any cluster.
    ///
    /// # Errors
    /// Those of [`Backup::run`].
    pub async fn run_on(&self, api: &dyn ClusterApi) -> Result<Vec<String>> {
        // The copy of the last backup is taken out, and put back only by a run that saves everything. So the run after
        // a failure starts from the store.
        let last = self.last.lock().take();
        let time = api.now_ms();
        let (cluster_id, brokers) = api.brokers().await?;

        // Only the running broker with the lowest id makes backups.
        if brokers.first() != Some(&self.broker) {
            return Ok(Vec::new());
        }

        let topics = api.topics().await?;

        // The incarnation is the id of the tiered storage metadata topic. It tells this cluster from an earlier one
        // with the same cluster id. Without that topic, nothing is saved.
        let Some(incarnation) = incarnation(&topics) else { return Ok(Vec::new()) };
        let folder = Folder::of(&self.prefix, incarnation);
        let own = takeover::identity(cluster_id.clone(), &topics);

        // With a group coordinator offline, the list of groups would be incomplete without any error, so the backup
        // fails instead.
        check_coordinators(&topics)?;

        let journal = journal::Journal::read(api, &topics).await?;
        let mut cluster = Cluster {
            cluster_id,
            time,
            interval_ms: self.interval_ms,
            is_restore_unfinished: journal.is_unfinished(),
            restored_from: journal.last_backup.map(|id| id.0.to_string()),
            topics: saved_topics(api, topics).await?,
            ..Cluster::default()
        };

        // A restore sets the config `RESTORE` on a tiered topic, which is then closed: it takes no records.
        if let Some((name, _)) = cluster.topics.iter().find(|(_, topic)| topic.configs.contains_key(RESTORE))
        {
            return Ok(vec![format!(
                "everything while a restore is incomplete: topic {name} is still closed"
            )]);
        }

        // An excluded topic is treated as not compacted, so its records are not saved.
        for (name, topic) in &mut cluster.topics {
            let matches = |entry: &String| {
                entry.strip_suffix('*').map_or(entry == name, |prefix| name.starts_with(prefix))
            };
            topic.is_compacted &= !self.excluded.iter().any(matches);
        }

        // The copy in memory is not trusted after a pause, in which another broker may have written a later backup.
        // `forget_truncated` then drops from `previous` the mirrored topics that were truncated since, so nothing
        // builds on their old records.
        let last = last.filter(|last| last.is_current(incarnation, time));
        let mut previous = match &last {
            Some(last) => last.saved.clone(),
            None => self.read_previous(&folder).await?,
        };
        mirrored::forget_truncated(api, &mut cluster, &mut previous).await?;

        // Offsets come before records, so that none is ahead of what is saved of a compacted topic.
        if let Some(session) = api.session() {
            save_groups(session.admin().await?, &mut cluster, &previous).await?;
            save_rules(session, &mut cluster).await?;
        }
        let mut left_out = save_offsets(api, &mut cluster, &previous).await?;
        if cluster.is_restore_unfinished {
            left_out.push(format!(
                "what `ottla restore` has not restored; run it again, or delete the topic {} to do without",
                journal::TOPIC
            ));
        }

        self.check_owner(&own).await?;
        if let Some(last) = last {
            // If nothing has changed, `renew` writes the last backup again with the new time, and returns true.
            if left_out.is_empty() && self.renew(&folder, last, &cluster).await? {
                return Ok(left_out);
            }

            // A full backup builds on what the store has, and not on the copy in memory.
            previous = self.read_previous(&folder).await?;
            mirrored::forget_truncated(api, &mut cluster, &mut previous).await?;
        }

        // `observed` is what the cluster reported, before `write_full` adds the records. Later runs compare with it to
        // see whether anything has changed.
        let observed = cluster.clone();
        left_out.extend(self.write_full(api, incarnation, &own, &journal, &mut cluster, &previous).await?);
        if left_out.is_empty() && has_all_compacted_records(&cluster) {
            *self.last.lock() = Some(LastBackup { incarnation, observed, saved: cluster });
        }
        Ok(left_out)
    }

    /// Reads the last backup. A missing or damaged one counts as empty.
    async fn read_previous(&self, folder: &Folder) -> Result<Cluster> {
        match folder.read(&*self.store).await {
            Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => Ok(Cluster::default()),
            read => Ok(read?.0),
        }
    }

    /// Adds the records of compacted topics to `cluster`, and writes it as a new generation. Returns what was left out.
    async fn write_full(
        &self,
        api: &dyn ClusterApi,
        incarnation: TopicId,
        own: &Owner,
        journal: &journal::Journal,
        cluster: &mut Cluster,
        previous: &Cluster,
    ) -> Result<Vec<String>> {
        let folder = Folder::of(&self.prefix, incarnation);
        let objects = self.store.list(&folder.0).await?;
        let stored = objects.iter().map(|object| (object.key.as_str(), object.size)).collect();

        // `lost` collects the topics of which `previous` has records that the cluster has lost. Those records are set
        // aside in a backup of their own. `retain_own` leaves out mirrored topics, whose source has the records.
        let mut lost = self.vanished_topics(cluster, previous).await?;
        let mut left_out =
            self.save_compacted(api, &folder, (&mut *cluster, previous), &stored, &mut lost).await?;
        mirrored::retain_own(api, &mut lost).await?;
        cluster.deleted_topics = self.deleted_topics(api, cluster.time, previous).await?;

        // Copying records takes time, in which another cluster may have taken the store.
        self.check_owner(own).await?;
        cluster.set_aside = self.still_set_aside(previous, journal).await?;
        if !lost.is_empty() {
            cluster.set_aside.push(self.set_aside(incarnation, previous, lost).await?);
        }
        left_out.extend(cluster.set_aside.iter().map(|set_aside| self.describe(set_aside)));

        folder.write(&*self.store, cluster).await?;
        self.written.store(cluster.time, Relaxed);
        self.delete_unused(&folder, cluster, &objects).await?;
        Ok(left_out)
    }

    /// Returns the deleted topics with stored records that can still be restored at `time`.
    async fn deleted_topics(
        &self,
        api: &dyn ClusterApi,
        time: i64,
        previous: &Cluster,
    ) -> Result<Vec<DeletedTopic>> {
        if self.deleted_topic_retention_ms == 0 {
            return Ok(Vec::new());
        }
        // A topic that was deleted during this backup is still in it, but without its records and group offsets.
        let present: BTreeSet<_> = api.topics().await?.iter().map(|topic| topic.id.0.to_string()).collect();

        let mut all = previous.deleted_topics.clone();
        for (name, topic) in &previous.topics {
            let is_new =
                !present.contains(&topic.id) && all.iter().all(|deleted| deleted.topic.id != topic.id);
            if is_new && (topic.is_tiered || topic.has_pieces()) {
                all.push(previous.extract(name, time));
            }
        }

        all.retain(|deleted| {
            !present.contains(&deleted.topic.id)
                && time - deleted.missing_since < self.deleted_topic_retention_ms
        });
        Ok(all)
    }

    async fn check_owner(&self, own: &Owner) -> Result<()> {
        match self.owner.current(&*self.store, &self.prefix).await? {
            Some((_, owner)) if own.shares_topic(&owner) => Ok(()),
            Some(_) => Err(Error::invalid("another cluster owns the store")),
            None => Err(Error::invalid("the store lacks this cluster's marker")),
        }
    }

    /// Deletes the oldest generations, and the pieces that no kept generation needs. `objects` was listed before
    /// `latest` was written.
    async fn delete_unused(&self, folder: &Folder, latest: &Cluster, objects: &[StoredObject]) -> Result<()> {
        let generations = folder.generations(objects);
        let (kept, expired) = generations.split_at(generations.len().min(GENERATIONS - 1));

        let old = objects.iter().filter(|object| object.modified.0 < latest.time - UNUSED_MS);
        let mut unused: BTreeSet<_> = old.map(|object| object.key.clone()).collect();
        unused.remove(&folder.cluster_key());
        for key in folder.pieces_of(latest).iter().chain(&generations) {
            unused.remove(key);
        }

        for key in kept {
            if unused.is_empty() {
                break;
            }
            let earlier = match Folder::read_file(&*self.store, key.clone()).await {
                Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => continue,
                read => read?,
            };
            for piece in folder.pieces_of(&earlier) {
                unused.remove(&piece);
            }
        }

        for key in expired.iter().chain(&unused) {
            self.store.delete(key).await?;
        }
        Ok(())
    }

    /// Saves the records of the compacted topics, and returns what was left out. Adds the topics that have lost saved
    /// records to `lost`.
    ///
    /// `stored` has the size of each object in the backup's folder, by key. The saved records of a partition are a
    /// series of files, called pieces.
    async fn save_compacted(
        &self,
        api: &dyn ClusterApi,
        folder: &Folder,
        (cluster, previous): (&mut Cluster, &Cluster),
        stored: &BTreeMap<&str, u64>,
        lost: &mut BTreeSet<String>,
    ) -> Result<Vec<String>> {
        if !cluster.topics.values().any(|topic| topic.is_compacted) {
            return Ok(Vec::new());
        }
        let mut left_out = Vec::new();
        let too_large = api.topics_larger_than(self.compacted_max_bytes).await?;

        // Each backup verifies the checksum of one piece of the previous backup, chosen by the time.
        let pieces = folder.pieces_of(previous);
        let sample = pieces.get(crc32c(&cluster.time.to_be_bytes()) as usize % pieces.len().max(1));
        let round = Round { api, time: cluster.time, stored, sample };

        for (name, topic) in cluster.topics.iter_mut().filter(|(_, topic)| topic.is_compacted) {
            let is_too_large = too_large.contains(name.as_str());
            if is_too_large {
                left_out.push(format!(
                    "new records of {name}: a partition is larger than ottla.backup.compacted.max.bytes; raise that, or name \
                     the topic in ottla.backup.compacted.exclude"
                ));
            }

            let before = previous.topics.get(name).filter(|before| before.id == topic.id);
            for (index, partition) in topic.partitions.iter_mut().enumerate() {
                let place = Place { store: &*self.store, folder, topic: name, topic_id: &topic.id, index };
                let before = before.and_then(|before| before.partitions.get(index));
                if !is_too_large {
                    match round.update(&place, before, partition.clone(), topic.tombstone_retention_ms).await
                    {
                        Ok((updated, continuity)) => {
                            *partition = updated;
                            if continuity == Continuity::Lost {
                                lost.insert(name.clone());
                            }
                            continue;
                        }
                        Err(error) => left_out.push(format!("new records of {name}-{index}: {error}")),
                    }
                }

                // A partition that is too large or has failed keeps the records of the previous backup.
                if let Some(before) = before {
                    partition.keep_records_of(before);
                }
                // The epoch -1 matches no real leader epoch, so the next backup compares the log again.
                partition.leader_epoch = -1;
            }
        }
        Ok(left_out)
    }
}

/// What the compacted partitions of one backup share.
struct Round<'a> {
    api: &'a dyn ClusterApi,
    time: i64,
    /// The size of each object in the backup's folder.
    stored: &'a BTreeMap<&'a str, u64>,
    /// The key of the piece whose checksum is verified.
    sample: Option<&'a String>,
}

impl Round<'_> {
    /// Saves a partition's new records, or all of them if the earlier pieces are damaged or of another history.
    async fn update(
        &self,
        place: &Place<'_>,
        before: Option<&Partition>,
        mut updated: Partition,
        tombstone_retention_ms: i64,
    ) -> Result<(Partition, Continuity)> {
        let mut continuity = Continuity::Unknown;
        if let Some(before) = before {
            let is_listed =
                |piece: &Piece| self.stored.get(place.key(piece).as_str()) == Some(&(piece.size as u64));
            let mut is_intact = before.pieces.iter().all(is_listed);
            if let Some(piece) = before.pieces.iter().find(|piece| Some(&place.key(piece)) == self.sample) {
                is_intact &= !place.is_damaged(piece).await?;
            }
            continuity = place.continuity(self.api, before, &updated).await?;
            if is_intact && continuity == Continuity::Same {
                updated.keep_records_of(before);
            }
        }
        place.save(self.api, &mut updated, self.time, tombstone_retention_ms).await?;
        Ok((updated, continuity))
    }
}

/// Returns whether every compacted partition was copied to its end. An open transaction ends a copy early.
fn has_all_compacted_records(cluster: &Cluster) -> bool {
    let compacted = cluster.topics.values().filter(|topic| topic.is_compacted);
    compacted
        .flat_map(|topic| &topic.partitions)
        .all(|partition| partition.complete_at == cluster.time || partition.start == partition.end)
}

/// Describes the topics that a backup includes, still without their offsets and records.
async fn saved_topics(
    api: &dyn ClusterApi,
    mut topics: Vec<TopicDescription>,
) -> Result<BTreeMap<String, Topic>> {
    topics.retain(|topic| !topic.internal && ![METADATA_TOPIC, journal::TOPIC].contains(&&*topic.name));
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let configs = api.topic_configs(&names).await?;

    let saved = topics.iter().zip(configs).map(|(topic, configs)| {
        let mut own = overrides(&configs, ConfigSource::DynamicTopic);
        // The next cluster may have other defaults, with which it would delete restored records.
        let inherited = configs.iter().filter(|entry| {
            ["cleanup.policy", "retention.ms", "retention.bytes"].contains(&entry.name.as_str())
                && entry.source != ConfigSource::Default
        });
        own.extend(inherited.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))));

        let is_tiered = value(&configs, "remote.storage.enable") == Some("true");
        let partitions = || topic.partitions.iter();
        let saved = Topic {
            id: topic.id.0.to_string(),
            replication_factor: partitions().map(|partition| partition.replicas.len()).min().unwrap_or(1),
            leader_epoch: partitions().map(|partition| partition.leader_epoch.0).max().unwrap_or(0),
            is_tiered,
            is_compacted: !is_tiered
                && value(&configs, "cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            tombstone_retention_ms: value(&configs, "delete.retention.ms")
                .and_then(|ms| ms.parse().ok())
                .unwrap_or(0),
            is_in_no_backup: false,
            truncation: None,
            configs: own,
            partitions: partitions()
                .map(|partition| Partition { leader_epoch: partition.leader_epoch.0, ..Partition::default() })
                .collect(),
        };
        (topic.name.to_string(), saved)
    });
    Ok(saved.collect())
}

/// Returns the configs that were set at one level, without replication throttles, which belong to a reassignment in
/// this cluster.
fn overrides(configs: &[ConfigEntry], source: ConfigSource) -> Configs {
    let set = configs
        .iter()
        .filter(|entry| entry.source == source && !entry.name.contains(".replication.throttled."));
    set.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect()
}

/// Records where partitions begin and end, and returns what was left out. A partition without a leader keeps the
/// offsets of the previous backup.
async fn save_offsets(
    api: &dyn ClusterApi,
    cluster: &mut Cluster,
    previous: &Cluster,
) -> Result<Vec<String>> {
    let partitions = |is_chosen: fn(&Topic) -> bool| -> Vec<TopicPartition> {
        let chosen = cluster.topics.iter().filter(|(_, topic)| is_chosen(topic));
        chosen
            .flat_map(|(name, topic)| {
                (0..topic.partitions.len()).map(|index| TopicPartition::new(name.as_str(), index as i32))
            })
            .collect()
    };
    let (all, tiered) = (partitions(|_| true), partitions(|topic| topic.is_tiered));
    let last_uploaded = api.offsets(&tiered, OffsetSpec::LatestTiered).await?;
    let starts = api.offsets(&all, OffsetSpec::Earliest).await?;
    let ends = api.offsets(&all, OffsetSpec::Latest).await?;

    let mut left_out = Vec::new();
    for (name, topic) in &mut cluster.topics {
        let before = previous.topics.get(name).filter(|before| before.id == topic.id);
        for (index, partition) in topic.partitions.iter_mut().enumerate() {
            let key = TopicPartition::new(name.as_str(), index as i32);
            let before = before.and_then(|before| before.partitions.get(index));
            (partition.start, partition.end) = match (starts.get(&key), ends.get(&key)) {
                (Some(start), Some(end)) => (*start, *end),
                _ => {
                    left_out.push(format!("the offsets of {key}, which is unavailable"));
                    before.map_or((0, 0), |before| (before.start, before.end))
                }
            };

            let tiered_before = before.filter(|_| topic.is_tiered);
            if let Some(before) = tiered_before {
                // A replica that has lost its log reports a lower end until it has read this backup.
                partition.end = partition.end.max(before.end);
            }
            let earlier = tiered_before.map_or(0, |before| before.uploaded);

            // `LatestTiered` gives the last uploaded offset, and `uploaded` is the offset after it.
            partition.uploaded = last_uploaded.get(&key).map_or(earlier, |last| last + 1);
        }
    }
    Ok(left_out)
}
