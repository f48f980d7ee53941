//! Rebuilds a cluster from the store. Tiered topics get their former ids, so their objects stay where they are.
//!
//! Invariant: nothing that the cluster already has is replaced, so an interrupted restore can be run again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::config::remote::{self, RESTORE, RemoteSettings};
use base::ids::{LeaderEpoch, ProducerId, TopicId};
use client::admin::{ConfigChange, NewTopic, OffsetSpec, ResourceType, TopicDescription};
use client::{Admin, Offset, TopicPartition};
use serde_json::{Value as Json, json};
use storage::remote::StoreError;

use super::backup_format::{Cluster, Configs, Folder, Group, Topic};
use super::compacted::Place;
use super::inventory::{Extent, Inventory};
use super::store::ObjectStorage;
use super::{configs, describe, incarnation, status_of};
use crate::records::Writer;
use crate::{Error, Result, Session, access, time};

/// Added to the highest known leader epoch: running clients may have seen later ones, and ignore metadata with earlier ones.
const EPOCH_MARGIN: i32 = 1000;
/// Producer ids continue at the time in microseconds, which is above every id of an earlier cluster.
const PRODUCER_IDS_PER_MS: i64 = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a partition may keep failing before the restore gives up on its topic.
const FAILURE_PATIENCE: Duration = Duration::from_secs(60);
/// How long no partition may finish.
const STALL_PATIENCE: Duration = Duration::from_secs(1800);

/// What a restore will do.
pub struct Restore {
    store: ObjectStorage,
    folder: Option<(TopicId, Folder)>,
    saved: Cluster,
    /// The stored partitions of each tiered topic.
    extents: BTreeMap<String, BTreeMap<usize, Extent>>,
    notes: Vec<String>,
}

/// How the former offsets of a partition map to its present ones.
enum Offsets {
    Same(std::ops::Range<i64>),
    /// The former offset of each record.
    Renumbered(Vec<i64>),
}

/// What was done so far.
#[derive(Default)]
struct Outcome {
    partitions: BTreeMap<(String, usize), Offsets>,
    /// Tiered topics that this run did not restore: what follows their stored records is not abort markers.
    already_open: Vec<String>,
    notes: Vec<String>,
    problems: Vec<String>,
    groups: usize,
}

impl Restore {
    /// Reads the store. `from` chooses a backup; the default is the newest of another cluster.
    ///
    /// # Errors
    /// The store is unavailable, has nothing to restore, or has an unusable object.
    pub async fn plan(
        admin: &Admin,
        store: ObjectStorage,
        settings: &RemoteSettings,
        from: Option<TopicId>,
    ) -> Result<Self> {
        let (prefix, present) = (&settings.key_prefix, describe(admin, &[]).await?);
        let (inventory, mut backups) = (Inventory::list(&store, prefix).await?, Vec::new());
        for id in inventory
            .backups
            .iter()
            .filter(|id| from.map_or(Some(**id) != incarnation(&present), |from| from == **id))
        {
            backups.push((Folder::of(prefix, *id).read(&store).await?, *id));
        }
        backups.sort_by_key(|(saved, _)| saved.time);
        let (saved, id) = backups.pop().unzip();
        if let (Some(from), None) = (from, id) {
            return Err(Error::invalid(format!("The store has no backup {}.", from.0)));
        }
        let notes = backups.iter().map(|(older, id)| {
            format!("--from {} would restore the older backup of {}.", id.0, time::format(older.time))
        });
        let (folder, notes) = (id.map(|id| (id, Folder::of(prefix, id))), notes.collect());
        let mut plan =
            Self { store, folder, saved: saved.unwrap_or_default(), extents: BTreeMap::new(), notes };
        // Of several topics with one name, the latest comes last.
        let mut stored: Vec<_> = inventory.topics.iter().collect();
        stored.sort_by_key(|(_, topic)| topic.modified);
        for ((name, id), topic) in stored {
            let (id_text, name) = (id.0.to_string(), name.to_string());
            let known = plan.saved.topics.get(&name).filter(|known| known.id == id_text);
            let is_leftover = topic.modified < plan.saved.time && known.is_none_or(|known| !known.is_tiered);
            if is_leftover || known.is_some_and(|known| known.is_compacted) {
                plan.notes.push(format!("Objects of topic {name} ({id_text}) are ignored: it was deleted or not tiered at the time of the backup."));
                continue;
            }
            if known.is_none() {
                let is_own = present.iter().any(|topic| topic.id == *id);
                if is_own && plan.saved.topics.contains_key(&name) {
                    continue;
                }
                plan.notes.extend((!is_own).then(|| {
                    format!("Topic {name} is in no backup: it gets unlimited retention and default configs.")
                }));
                let configs = [
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                    ("local.retention.ms", "86400000"),
                    ("cleanup.policy", "delete"),
                ];
                let configs =
                    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
                plan.saved.topics.insert(name.clone(), Topic { id: id_text, configs, ..Topic::default() });
            }
            let extents = topic
                .extents(&plan.store, settings)
                .await
                .map_err(|error| match error {
                    StoreError::Unusable { .. } => Error::invalid(format!("Nothing was changed: {error}. Repair the object, or delete it to restore without its segment.")),
                    error => Error::from(error).at("Nothing was changed"),
                })?;
            let saved = plan.saved.topics.get_mut(&name).expect("it was added");
            saved.is_tiered = true;
            saved.partitions.resize(
                saved.partitions.len().max(extents.keys().last().map_or(1, |last| last + 1)),
                Default::default(),
            );
            plan.extents.insert(name, extents);
        }
        let brokers = admin.describe_cluster().await?.brokers.len();
        if let Some(factor) = plan
            .saved
            .topics
            .values()
            .map(|topic| topic.replication_factor)
            .max()
            .filter(|factor| *factor > brokers)
        {
            plan.notes.push(format!("Topics had up to {factor} replicas, and get at most {brokers}. Start the other brokers first, or run `ottla cluster replicate {factor}` later."));
        }
        match plan.folder.is_none() && plan.saved.topics.is_empty() {
            true => Err(Error::invalid(
                "The store has no segments and no backup of another cluster. Check the bucket and rsm.config.key.prefix.",
            )),
            false => Ok(plan),
        }
    }

    /// What would be restored.
    pub fn to_json(&self) -> Json {
        self.report(None)
    }

    /// Restores everything that it can. The report lists the rest under `problems`.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn execute(&self, session: &Session, progress: impl Fn(&str)) -> Result<Json> {
        let (admin, mut outcome) = (session.admin().await?, Outcome::default());
        let set = |configs: &Configs| {
            configs
                .iter()
                .map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())))
                .collect::<Vec<_>>()
        };
        if !self.saved.broker_configs.is_empty() {
            let present = admin.describe_config(ResourceType::Broker, "", false).await?;
            for change in set(&self.saved.broker_configs)
                .into_iter()
                .filter(|(name, _)| present.iter().all(|entry| entry.name != *name))
            {
                outcome.note(
                    format!("broker config {}", change.0),
                    admin.alter_config(ResourceType::Broker, "", &[change]).await,
                );
            }
        }
        let topics = self.create_topics(admin, &mut outcome).await?;
        let (tiered, others): (Vec<_>, Vec<_>) =
            topics.into_iter().partition(|topic| self.saved.topics[&*topic.name].is_tiered);
        for topic in others.iter().filter(|topic| self.saved.topics[&*topic.name].is_compacted) {
            progress(&format!("writing the records of {}", topic.name));
            let written = self.write_compacted(session, &topic.name, &mut outcome).await;
            outcome.note(format!("topic {}", topic.name), written);
        }
        let ready = self.await_partitions(admin, tiered, &mut outcome, &progress).await?;
        for (id, configs) in &self.saved.group_configs {
            outcome.note(
                format!("configs of group {id}"),
                admin.alter_config(ResourceType::Group, id, &set(configs)).await,
            );
        }
        for (id, group) in &self.saved.groups {
            let committed = commit(admin, id, group, &outcome.partitions).await;
            outcome.groups += usize::from(committed.is_ok());
            outcome.note(format!("offsets of group {id}"), committed);
        }
        for quota in &self.saved.quotas {
            outcome.note(
                format!("quota {quota}"),
                access::set_quota(session, quota, quota["value"].as_f64()).await,
            );
        }
        for name in ready {
            let opened = self.open(admin, &name, &mut outcome).await;
            outcome.note(format!("topic {name}"), opened);
        }
        // Last, because they may take away this command's own rights.
        if !self.saved.acls.is_empty() {
            outcome.note("ACLs".to_owned(), access::create_acls(session, &self.saved.acls).await);
        }
        Ok(self.report(Some(&outcome)))
    }

    /// Lets a tiered topic take records, and retention begin.
    async fn open(&self, admin: &Admin, name: &str, outcome: &mut Outcome) -> Result<()> {
        let present = admin.describe_config(ResourceType::Topic, name, false).await?;
        if !present.iter().any(|entry| entry.name == RESTORE && entry.value.is_some()) {
            outcome.already_open.push(name.to_owned());
            return Ok(());
        }
        let extents = self.extents.get(name).into_iter().flat_map(BTreeMap::values);
        let (lifted, mut changes) = configs::lift_retention(&present, extents, time::now_ms());
        changes.push((RESTORE.to_owned(), ConfigChange::Delete));
        admin.alter_config(ResourceType::Topic, name, &changes).await?;
        outcome.notes.extend(lifted.iter().map(|limit| {
            format!("Topic {name}: {limit} would delete restored records at once, so it is -1 now. Set it again if that is intended.")
        }));
        Ok(())
    }

    /// Returns the topics that are there now and can take their records.
    async fn create_topics(&self, admin: &Admin, outcome: &mut Outcome) -> Result<Vec<TopicDescription>> {
        let (present, brokers) =
            (admin.list_topics(true).await?, admin.describe_cluster().await?.brokers.len());
        let producer_id = ProducerId(time::now_ms() * PRODUCER_IDS_PER_MS);
        let mut names = Vec::new();
        for (name, topic) in &self.saved.topics {
            let mut new = NewTopic {
                configs: topic.configs.clone(),
                ..NewTopic::new(name).partitions(topic.partitions.len() as i32)
            };
            new.replication_factor =
                Some(topic.replication_factor.min(brokers) as i16).filter(|factor| *factor > 0);
            if topic.is_compacted {
                new.configs
                    .extend(configs::WHILE_WRITING.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            if topic.is_tiered {
                let epochs =
                    self.extents.get(name).into_iter().flatten().map(|(_, extent)| extent.leader_epoch);
                let epoch =
                    LeaderEpoch(epochs.fold(topic.leader_epoch, i32::max).saturating_add(EPOCH_MARGIN));
                let id =
                    TopicId(topic.id.parse().map_err(|_| {
                        Error::invalid(format!("The backup has no valid id for topic {name}."))
                    })?);
                new = new
                    .config("remote.storage.enable", "true")
                    .config(RESTORE, remote::Restore::new(id, epoch, producer_id).to_string());
            }
            let created = match present.iter().any(|other| **other == **name) {
                true => Ok(()),
                false => admin
                    .create_topics(&[new], false)
                    .await?
                    .into_iter()
                    .try_for_each(|created| created.map(drop)),
            };
            names.extend(created.is_ok().then(|| name.clone()));
            outcome.note(format!("topic {name}"), created);
        }
        // Another broker may not know a new topic yet.
        let deadline = Instant::now() + FAILURE_PATIENCE;
        let mut topics = loop {
            match if names.is_empty() { Ok(Vec::new()) } else { describe(admin, &names).await } {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                described => break described?,
            }
        };
        topics.retain(|topic| {
            let saved = &self.saved.topics[&*topic.name];
            let is_other = (saved.is_tiered && topic.id.0.to_string() != saved.id)
                || (saved.is_compacted && topic.partitions.len() != saved.partitions.len());
            outcome.problems.extend(is_other.then(|| {
                format!(
                    "topic {}: another topic has this name; delete that one and run the restore again",
                    topic.name
                )
            }));
            !is_other
        });
        Ok(topics)
    }

    async fn write_compacted(&self, session: &Session, name: &str, outcome: &mut Outcome) -> Result<()> {
        let (Some((_, folder)), topic) = (&self.folder, &self.saved.topics[name]) else { return Ok(()) };
        for (index, partition) in topic.partitions.iter().enumerate() {
            let (place, key) = (
                Place { store: &self.store, folder, topic: name, topic_id: &topic.id, index },
                TopicPartition::new(name, index as i32),
            );
            if partition.pieces.is_empty() && partition.start < partition.end {
                return Err(Error::invalid(
                    "its records were not saved; see ottla.backup.compacted.max.bytes",
                ));
            }
            let listed =
                session.admin().await?.list_offsets(&[(key.clone(), OffsetSpec::Latest)]).await?.remove(&key);
            let present = listed.transpose()?.map_or(0, |listed| listed.offset.0);
            let is_unused = present == 0 || place.has_only_markers(session, present).await?;
            let writer = if is_unused && !partition.pieces.is_empty() {
                Some(Writer::new(session).await?)
            } else {
                None
            };
            let mut offsets = place.restore(partition, writer).await?;
            if is_unused {
                offsets.splice(..0, std::iter::repeat_n(-1, present as usize));
            } else if present != offsets.len() as i64 {
                return Err(Error::invalid(format!(
                    "partition {index} has other records already; to replace them, delete the topic and run the restore again"
                )));
            }
            outcome.partitions.insert((name.to_owned(), index), Offsets::Renumbered(offsets));
        }
        let admin = session.admin().await?;
        let changes = configs::after_writing(
            &admin.describe_config(ResourceType::Topic, name, false).await?,
            &topic.configs,
        );
        if !changes.is_empty() {
            admin.alter_config(ResourceType::Topic, name, &changes).await?;
        }
        Ok(())
    }

    /// Waits until all in-sync replicas continue after the stored records. Returns the topics where they do.
    async fn await_partitions(
        &self,
        admin: &Admin,
        mut waiting: Vec<TopicDescription>,
        outcome: &mut Outcome,
        progress: &impl Fn(&str),
    ) -> Result<Vec<String>> {
        let (mut ready, mut failing, mut last_progress) =
            (Vec::new(), BTreeMap::new(), (usize::MAX, Instant::now()));
        while !waiting.is_empty() {
            waiting =
                describe(admin, &waiting.iter().map(|topic| topic.name.to_string()).collect::<Vec<_>>())
                    .await?;
            let (rows, mut left) = (status_of(admin, &waiting).await?, 0);
            for topic in std::mem::take(&mut waiting) {
                let (name, rows) =
                    (topic.name.to_string(), rows.iter().filter(|row| row["topic"] == *topic.name));
                let mut done = BTreeMap::new();
                for row in rows.clone().filter(|row| row["leads"] == true) {
                    let number = |field: &str| row[field].as_i64().unwrap_or(-1);
                    let index = number("partition") as usize;
                    let end = self
                        .extents
                        .get(&name)
                        .and_then(|extents| extents.get(&index))
                        .map_or(0, |extent| extent.offsets.end);
                    if number("last_stable") >= end {
                        done.insert(index, number("log_start")..number("last_stable"));
                    }
                }
                let failure =
                    rows.flat_map(|row| row["failures"].as_array()).flatten().find_map(Json::as_str);
                let since = if failure.is_some() {
                    *failing.entry(name.clone()).or_insert_with(Instant::now)
                } else {
                    Instant::now()
                };
                if done.len() == topic.partitions.len() {
                    self.trim(admin, &name, &mut done).await?;
                    outcome.partitions.extend(
                        done.into_iter()
                            .map(|(index, offsets)| ((name.clone(), index), Offsets::Same(offsets))),
                    );
                    ready.push(name);
                } else if since.elapsed() > FAILURE_PATIENCE || last_progress.1.elapsed() > STALL_PATIENCE {
                    let why = failure.unwrap_or("its partitions do not start; see ottla cluster tiers");
                    outcome.problems.push(format!(
                        "topic {name}: {why}. It takes no records until the restore is run again"
                    ));
                } else {
                    left += topic.partitions.len() - done.len();
                    waiting.push(topic);
                }
            }
            if left > 0 && left < last_progress.0 {
                progress(&format!("waiting for {left} partitions"));
                last_progress = (left, Instant::now());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(ready)
    }

    /// Deletes again what DeleteRecords had removed from a segment that is still stored.
    async fn trim(
        &self,
        admin: &Admin,
        name: &str,
        partitions: &mut BTreeMap<usize, std::ops::Range<i64>>,
    ) -> Result<()> {
        for (index, offsets) in partitions {
            let start = self.saved.topics[name]
                .partitions
                .get(*index)
                .map_or(0, |saved| saved.start.min(offsets.end));
            if start > offsets.start {
                let deleted = admin
                    .delete_records(&[(TopicPartition::new(name, *index as i32), Offset(start))].into())
                    .await?;
                offsets.start =
                    deleted.into_values().try_fold(start, |_, deleted| deleted.map(|start| start.0))?;
            }
        }
        Ok(())
    }

    fn report(&self, outcome: Option<&Outcome>) -> Json {
        let (mut partitions, mut problems) =
            (Vec::new(), outcome.map(|outcome| outcome.problems.clone()).unwrap_or_default());
        for (name, topic) in &self.saved.topics {
            for (index, saved) in topic.partitions.iter().enumerate() {
                let extent = self
                    .extents
                    .get(name)
                    .and_then(|extents| extents.get(&index))
                    .cloned()
                    .unwrap_or_default();
                let saved_end = saved.pieces.last().map_or(0, |last| last.to);
                let (source, offsets, bytes) = match () {
                    () if topic.is_tiered => (
                        "segments",
                        extent.offsets.start.max(saved.start).min(extent.offsets.end)..extent.offsets.end,
                        extent.bytes,
                    ),
                    () if topic.is_compacted => (
                        "backup",
                        saved.start.min(saved_end)..saved_end,
                        saved.pieces.iter().map(|piece| piece.size as u64).sum(),
                    ),
                    () => ("nothing", 0..0, 0),
                };
                let done = outcome.map(|outcome| outcome.partitions.get(&(name.clone(), index)));
                let aborted = match done {
                    Some(Some(Offsets::Same(now)))
                        if outcome.is_some_and(|outcome| !outcome.already_open.contains(name)) =>
                    {
                        Some(now.end - offsets.end)
                    }
                    _ => None,
                };
                problems.extend(extent.holes.iter().map(|hole| {
                    format!(
                        "{name}-{index}: the store lacks the offsets {} to {}; consumers stop there",
                        hole.start,
                        hole.end - 1
                    )
                }));
                partitions.push(json!({
                    "topic": name, "partition": index, "from": source, "start": offsets.start, "end": offsets.end, "bytes": bytes,
                    "lost": (saved.end - offsets.end.max(saved.start)).max(0), "aborted": aborted,
                    "restored": done.map(|done| done.is_some() || source == "nothing"),
                }));
            }
        }
        let notes: Vec<&String> =
            self.notes.iter().chain(outcome.iter().flat_map(|outcome| &outcome.notes)).collect();
        json!({
            "backup": self.folder.as_ref().map(|(id, _)| json!({"id": id.0.to_string(), "time": time::format(self.saved.time), "cluster_id": self.saved.cluster_id})),
            "topics": self.saved.topics.len(), "groups": outcome.map_or(self.saved.groups.len(), |outcome| outcome.groups),
            "acls": self.saved.acls.len(), "quotas": self.saved.quotas.len(),
            "partitions": partitions, "notes": notes, "problems": problems,
        })
    }
}

impl Outcome {
    fn note<E: std::fmt::Display>(&mut self, what: String, result: Result<(), E>) {
        self.problems.extend(result.err().map(|error| format!("{what}: {error}")));
    }
}

/// Commits a group's former offsets, lowered to what was restored, where it has none yet.
async fn commit(
    admin: &Admin,
    id: &str,
    group: &Group,
    partitions: &BTreeMap<(String, usize), Offsets>,
) -> Result<()> {
    let translated = group.offsets.iter().filter_map(|(topic, index, offset)| {
        let offset = match partitions.get(&(topic.clone(), *index as usize))? {
            Offsets::Same(offsets) => (*offset).clamp(offsets.start, offsets.end),
            Offsets::Renumbered(former) => former.partition_point(|former| former < offset) as i64,
        };
        Some((TopicPartition::new(topic.as_str(), *index), Offset(offset)))
    });
    let mut offsets: BTreeMap<_, _> = translated.collect();
    let present: Vec<TopicPartition> = match group.is_share {
        true => admin
            .list_share_group_offsets(&[id])
            .await
            .into_values()
            .flatten()
            .flatten()
            .map(|(partition, ..)| partition)
            .collect(),
        false => admin
            .list_consumer_group_offsets(&[id])
            .await
            .into_values()
            .flatten()
            .flatten()
            .map(|(partition, _)| partition)
            .collect(),
    };
    offsets.retain(|partition, _| !present.contains(partition));
    let results = match group.is_share {
        _ if offsets.is_empty() => return Ok(()),
        true => admin.alter_share_group_offsets(id, &offsets).await?,
        false => admin.alter_consumer_group_offsets(id, &offsets).await?,
    };
    Ok(results.into_values().collect::<Result<(), client::Error>>()?)
}
