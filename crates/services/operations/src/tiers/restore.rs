//! Rebuilds a cluster from the store. Tiered topics get their former ids, so their objects stay where they are.
//!
//! Invariant: another run replaces nothing that the cluster has, and repeats no step that the journal lists. So it finishes an
//! interrupted restore, and undoes no later change.

mod groups_and_rules;
mod plan;
mod report;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use base::config::remote::{self, RESTORE, RemoteSettings};
use base::ids::{LeaderEpoch, PartitionIndex, ProducerId, TopicId};
use client::admin::{ConfigChange, ConfigEntry, NewTopic, OffsetSpec, ResourceType, TopicDescription};
use client::{Admin, Offset, TopicPartition};
use serde_json::Value as Json;
use storage::remote::{RemotePartition, RemoteStore};

use super::backup_format::{Cluster, Folder, Topic};
use super::compacted::Place;
use super::inventory::Extent;
use super::journal::{Journal, JournalWriter};
use super::retrying_store::RetryingStore;
use super::selection::{self, Heartbeat};
use super::{configs, describe, status_of};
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

const NOT_SAVED: &str = "its records were not saved; see ottla.backup.compacted.max.bytes";

/// What a restore will do.
pub struct Restore {
    store: RetryingStore,
    settings: RemoteSettings,
    folder: Option<(TopicId, Folder)>,
    saved: Cluster,
    /// The stored partitions of each tiered topic.
    extents: BTreeMap<String, BTreeMap<usize, Extent>>,
    /// The tiered topics that a damaged object keeps from being restored.
    unreadable: BTreeSet<String>,
    /// The other clusters that have a backup in the store.
    others: Vec<Heartbeat>,
    journal: Journal,
    notes: Vec<String>,
    problems: Vec<String>,
}

/// How the former offsets of a partition map to its present ones.
enum Offsets {
    Same(Range<i64>),
    /// The former offset of each record.
    Renumbered(Vec<i64>),
}

/// What was done so far.
#[derive(Default)]
struct Outcome {
    partitions: BTreeMap<(String, usize), Offsets>,
    /// Topics whose segments this run did not restore: what follows their stored records is not abort markers.
    already_open: Vec<String>,
    notes: Vec<String>,
    problems: Vec<String>,
    groups: usize,
}

impl Restore {
    /// What would be restored.
    pub fn to_json(&self) -> Json {
        self.report(None)
    }

    /// Restores everything that it can. The report lists the rest under `problems`.
    ///
    /// # Errors
    /// The cluster is unavailable, or another cluster still writes to the store.
    pub async fn execute(&self, session: &Session, progress: impl Fn(&str)) -> Result<Json> {
        if !self.journal.has_begun(self.backup()) {
            selection::check_all_stopped(&self.store, &self.settings.key_prefix, &self.others, &progress)
                .await?;
        }
        let (admin, mut outcome) = (session.admin().await?, Outcome::default());
        let journal = JournalWriter::begin(session, self.backup()).await?;
        self.restore_broker_configs(admin, &journal, &mut outcome).await;
        let mut closed = Vec::new();
        for topic in self.create_topics(admin, &mut outcome).await? {
            let (name, saved) = (topic.name.to_string(), &self.saved.topics[&*topic.name]);
            if saved.is_tiered && is_closed(&admin.describe_config(ResourceType::Topic, &name, false).await?)
            {
                closed.push(topic);
            } else if saved.is_compacted {
                progress(&format!("writing the records of {name}"));
                let written = self.write_compacted(session, &name, &journal, &mut outcome).await;
                outcome.note(topic_step(&name), written);
            } else {
                let offsets =
                    |index| ((name.clone(), index), Offsets::Same(self.restored_offsets(&name, index)));
                outcome
                    .partitions
                    .extend((0..saved.partitions.len().min(topic.partitions.len())).map(offsets));
                self.once(topic_step(&name), async { Ok(()) }, &journal, &mut outcome).await;
                outcome.already_open.push(name);
            }
        }
        let ready = self.await_partitions(admin, closed, &mut outcome, &progress).await?;
        self.restore_groups(admin, &journal, &mut outcome).await;
        self.restore_quotas(session, &journal, &mut outcome).await?;
        for name in ready {
            let opened = self.open(admin, &name, &journal, &mut outcome).await;
            outcome.note(topic_step(&name), opened);
        }
        // Last, because they may take away this command's own rights.
        if !self.saved.acls.is_empty() {
            self.once(
                "ACLs".to_owned(),
                access::create_acls(session, &self.saved.acls),
                &journal,
                &mut outcome,
            )
            .await;
        }
        Ok(self.report(Some(&outcome)))
    }

    fn backup(&self) -> Option<TopicId> {
        self.folder.as_ref().map(|(id, _)| *id)
    }

    fn is_done(&self, step: &str) -> bool {
        self.journal.get(self.backup(), step).is_some()
    }

    /// Returns the offsets with which a topic that is not compacted comes back. A tiered one never restarts below its saved log start.
    fn restored_offsets(&self, name: &str, index: usize) -> Range<i64> {
        let topic = &self.saved.topics[name];
        let start = topic.partitions.get(index).filter(|_| topic.is_tiered).map_or(0, |saved| saved.start);
        let stored = self
            .extents
            .get(name)
            .and_then(|extents| extents.get(&index))
            .map_or(0..0, |extent| extent.offsets.clone());
        stored.start.max(start)..stored.end.max(start)
    }

    /// Returns the key and the offset of each object that tells a partition without records where to continue.
    fn log_starts(&self, name: &str) -> Result<Vec<(String, i64)>> {
        let (topic, mut starts) = (&self.saved.topics[name], Vec::new());
        for index in 0..topic.partitions.len() {
            let (offsets, partition) = (
                self.restored_offsets(name, index),
                RemotePartition::new(name.into(), id_of(name, topic)?, PartitionIndex(index as i32)),
            );
            if offsets.is_empty() && offsets.start > 0 {
                starts.push((partition.log_start_key(&self.settings.key_prefix), offsets.start));
            }
        }
        Ok(starts)
    }

    /// Lets a tiered topic take records, and retention begin.
    async fn open(
        &self,
        admin: &Admin,
        name: &str,
        journal: &JournalWriter,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let present = admin.describe_config(ResourceType::Topic, name, false).await?;
        let extents = self.extents.get(name).into_iter().flat_map(BTreeMap::values);
        let (lifted, mut changes) = configs::lift_retention(&present, extents, time::now_ms());
        changes.push((RESTORE.to_owned(), ConfigChange::Delete));
        admin.alter_config(ResourceType::Topic, name, &changes).await?;
        outcome.notes.extend(lifted.iter().map(|limit| {
            format!("Topic {name}: {limit} would delete restored records at once, so it is -1 now. Set it again if that is intended.")
        }));
        journal.record(&topic_step(name), &[]).await?;
        for (key, _) in self.log_starts(name)? {
            self.store.delete(&key).await?;
        }
        Ok(())
    }

    /// Returns the topics that are there now and can take their records.
    async fn create_topics(&self, admin: &Admin, outcome: &mut Outcome) -> Result<Vec<TopicDescription>> {
        let (present, brokers) =
            (admin.list_topics(true).await?, admin.describe_cluster().await?.brokers.len());
        let producer_id = ProducerId(time::now_ms() * PRODUCER_IDS_PER_MS);
        let mut names = Vec::new();
        for (name, topic) in self.saved.topics.iter().filter(|(name, _)| !self.unreadable.contains(*name)) {
            let exists = present.iter().any(|other| **other == **name);
            if !exists && self.is_done(&topic_step(name)) {
                outcome
                    .notes
                    .push(format!("Topic {name} was restored before and deleted since. It stays deleted."));
                continue;
            }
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
                let id = id_of(name, topic)?;
                for (key, offset) in self.log_starts(name)?.into_iter().filter(|_| !exists) {
                    self.store.put(&key, offset.to_string().into()).await?;
                }
                new = new
                    .config("remote.storage.enable", "true")
                    .config(RESTORE, remote::Restore::new(id, epoch, producer_id).to_string());
            }
            let created = match exists {
                true => Ok(()),
                false => admin
                    .create_topics(&[new], false)
                    .await?
                    .into_iter()
                    .try_for_each(|created| created.map(drop)),
            };
            names.extend(created.is_ok().then(|| name.clone()));
            outcome.note(topic_step(name), created);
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
            outcome.problems.extend((is_other && !self.is_done(&topic_step(&topic.name))).then(|| {
                format!(
                    "topic {}: another topic has this name; delete that one and run the restore again",
                    topic.name
                )
            }));
            !is_other
        });
        Ok(topics)
    }

    async fn write_compacted(
        &self,
        session: &Session,
        name: &str,
        journal: &JournalWriter,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let (Some((_, folder)), topic) = (&self.folder, &self.saved.topics[name]) else { return Ok(()) };
        let (done, mut markers) = (self.journal.get(self.backup(), &topic_step(name)), Vec::new());
        for (index, partition) in topic.partitions.iter().enumerate() {
            let (place, key) = (
                Place { store: &self.store, folder, topic: name, topic_id: &topic.id, index },
                TopicPartition::new(name, index as i32),
            );
            if partition.lacks_records() {
                return Err(Error::invalid(NOT_SAVED));
            }
            if let Some(done) = done {
                let mut offsets = vec![-1; done.get(index).copied().unwrap_or(0) as usize];
                offsets.extend(place.restore(partition, None).await?);
                outcome.partitions.insert((name.to_owned(), index), Offsets::Renumbered(offsets));
                continue;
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
            markers.push(if is_unused { present } else { 0 });
            if is_unused {
                offsets.splice(..0, std::iter::repeat_n(-1, present as usize));
            } else if present != offsets.len() as i64 {
                return Err(Error::invalid(format!(
                    "partition {index} has other records already; to replace them, delete the topic and run the restore again"
                )));
            }
            outcome.partitions.insert((name.to_owned(), index), Offsets::Renumbered(offsets));
        }
        if done.is_some() {
            return Ok(());
        }
        let admin = session.admin().await?;
        let changes = configs::after_writing(
            &admin.describe_config(ResourceType::Topic, name, false).await?,
            &topic.configs,
        );
        if !changes.is_empty() {
            admin.alter_config(ResourceType::Topic, name, &changes).await?;
        }
        journal.record(&topic_step(name), &markers).await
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
                    let end = self.restored_offsets(&name, index).end;
                    // A partition without records has its high watermark before its followers have moved.
                    let is_behind = |other: &Json| {
                        other["partition"] == row["partition"]
                            && other["log_end"].as_i64().is_some_and(|at| at < end)
                    };
                    if number("last_stable") >= end && !rows.clone().any(is_behind) {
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
        partitions: &mut BTreeMap<usize, Range<i64>>,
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
}

/// Names the journal's step for a topic.
fn topic_step(name: &str) -> String {
    format!("topic {name}")
}

fn id_of(name: &str, topic: &Topic) -> Result<TopicId> {
    let id = topic.id.parse().map(TopicId);
    id.map_err(|_| Error::invalid(format!("The backup has no valid id for topic {name}.")))
}

/// Returns whether a tiered topic is being restored, and takes no records.
fn is_closed(configs: &[ConfigEntry]) -> bool {
    super::value(configs, RESTORE).is_some()
}

impl Outcome {
    fn note<E: std::fmt::Display>(&mut self, what: String, result: Result<(), E>) {
        self.problems.extend(result.err().map(|error| format!("{what}: {error}")));
    }
}
