//! Rebuilds a cluster from the store. Tiered topics get their former ids, so their objects stay where they are.
//!
//! Invariant: another run replaces nothing that the cluster has, and repeats no step that the journal lists. So it finishes an
//! interrupted restore, and undoes no later change.

mod deleted_topic;
mod groups_and_rules;
mod plan;
mod report;
mod segments;
mod services;
mod tables;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::config::schema_validation::RESTORE_CLIENT_ID;
use base::config::tiered_storage::{self, RESTORE, RemoteSettings};
use base::ids::{ProducerId, TopicId};
use base::time::WallTime;
use client::TopicPartition;
use client::admin::{ConfigChange, ConfigEntry, NewTopic, TopicDescription};
use cluster_access::{Error, Result, Session, access};
use storage::remote::{RemoteStore, TopicFolder};

use super::backup_format::{Cluster, Folder, Topic};
use super::cluster::{ClusterApi, Connected};
use super::configs;
use super::inventory::Extent;
use super::journal::{Journal, JournalWriter};
use super::takeover::{OtherBackup, Takeover};
use crate::ReplicaStatus;
pub use report::{BackupSummary, PartitionReport, RecordSource, Report};

const POLL_INTERVAL_MS: i64 = 200;
/// How long a partition may keep failing before the restore gives up on its topic.
const FAILURE_PATIENCE_MS: i64 = 60_000;
/// How long the restore waits without any partition finishing, before it gives up on the remaining topics.
const STALL_PATIENCE_MS: i64 = 1_800_000;

const NOT_SAVED: &str = "its records were not saved: it is larger than ottla.backup.compacted.max.bytes, or no copy of it had succeeded";

/// What a restore will do.
pub struct Restore {
    scope: Scope,
    store: Arc<dyn RemoteStore>,
    settings: RemoteSettings,
    folder: Option<(TopicId, Folder)>,
    saved: Cluster,
    /// The stored partitions of each tiered topic.
    extents: BTreeMap<String, BTreeMap<usize, Extent>>,
    /// The tiered topics that the cluster has, and that take records.
    open: BTreeSet<String>,
    /// The topics in the backup whose later deletion is recorded in the store.
    undeleted: Vec<TopicFolder>,
    /// The other clusters that have a backup in the store.
    others: Vec<OtherBackup>,
    journal: Journal,
    /// Damage that a restore works around, and a rehearsal must report.
    damage: Vec<String>,
    notes: Vec<String>,
    differences: Vec<String>,
    problems: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Cluster,
    /// One topic that this cluster has deleted. The journal is not used, since it records the restore of the whole
    /// cluster.
    DeletedTopic,
}

/// How the former offsets of a partition map to its present ones.
enum Offsets {
    /// The partition has these offsets, which mean what they did before.
    Same(Range<i64>),
    /// The former offset of each record.
    Renumbered(Vec<i64>),
}

/// What was done so far.
#[derive(Default)]
struct Outcome {
    partitions: BTreeMap<(String, usize), Offsets>,
    /// The topics whose segments this run did not restore. After their stored records come new records, and not abort
    /// markers.
    already_open: Vec<String>,
    notes: Vec<String>,
    differences: Vec<String>,
    problems: Vec<String>,
    groups: usize,
    connectors: services::SeenConnectors,
    /// Whether the records of some compacted topic have other offsets than before.
    is_renumbered: bool,
}

impl Restore {
    /// Returns a plan that restores nothing yet.
    fn empty(scope: Scope, store: Arc<dyn RemoteStore>, settings: &RemoteSettings) -> Self {
        Self {
            scope,
            store,
            settings: settings.clone(),
            folder: None,
            saved: Cluster::default(),
            extents: BTreeMap::new(),
            open: BTreeSet::new(),
            undeleted: Vec::new(),
            others: Vec::new(),
            journal: Journal::default(),
            damage: Vec::new(),
            notes: Vec::new(),
            differences: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Reports what would be restored.
    pub fn preview(&self) -> Report {
        self.report(None)
    }

    /// Restores everything that it can. The report lists the rest under `problems`, and what the backup could not keep
    /// under `differences`.
    ///
    /// # Errors
    /// The cluster is unavailable, or another cluster still writes to the store.
    pub async fn execute(&self, session: &Session, progress: impl Fn(&str)) -> Result<Report> {
        let session = session.with_client_id(RESTORE_CLIENT_ID);
        self.execute_on(&Connected::new(&session), &progress).await
    }

    /// Like [`Restore::execute`], for any cluster.
    ///
    /// # Errors
    /// Those of [`Restore::execute`].
    pub async fn execute_on(&self, cluster: &dyn ClusterApi, progress: &dyn Fn(&str)) -> Result<Report> {
        // `saved_connectors` fails if a saved connector already runs in the cluster, so it comes before the first
        // change.
        let mut saved_connectors = self.saved_connectors(cluster).await?;
        let journal = self.take_store(cluster, progress).await?;
        let mut outcome = Outcome::default();
        if let Some(session) = cluster.session() {
            self.restore_broker_configs(session.admin().await?, &journal, &mut outcome).await;
        }

        // Closed tiered topics, which take no records until they are opened, and the config topics of Connect are only
        // collected here, and finished below.
        let (mut closed, mut connect_topics) = (Vec::new(), Vec::new());
        for topic in self.create_topics(cluster, &mut outcome).await? {
            let (name, saved) = (topic.name.to_string(), &self.saved.topics[&*topic.name]);
            if saved.is_tiered && is_closed(&cluster.configs_of(&name).await?) {
                closed.push(topic);
            } else if let Some(connectors) = saved_connectors.remove(&name) {
                // Groups are restored before this topic is written, and need an entry for its partition.
                outcome.partitions.insert((name.clone(), 0), Offsets::Renumbered(Vec::new()));
                connect_topics.push((name, connectors));
            } else if saved.is_compacted {
                progress(&format!("writing the records of {name}"));
                let written = self.write_compacted(cluster, &name, &journal, &mut outcome).await;
                outcome.note(topic_step(&name), written);
            } else {
                for index in 0..saved.partitions.len().min(topic.partitions.len()) {
                    let layout = saved.is_tiered.then(|| self.layout(&name, index));
                    let offsets = layout.map_or(0..0, |layout| layout.records.start..layout.next);
                    outcome.partitions.insert((name.clone(), index), Offsets::Same(offsets));
                }
                // A client may have created the topic, with other configs than the saved ones.
                let configure = async {
                    let changes = configs::changes_to(&cluster.configs_of(&name).await?, &saved.configs);
                    if saved.is_tiered || changes.is_empty() {
                        Ok(())
                    } else {
                        cluster.alter_topic(&name, &changes).await
                    }
                };
                self.run_step_once(topic_step(&name), configure, &journal, &mut outcome).await;
                outcome.already_open.push(name);
            }
        }

        // Groups are restored while the tiered topics still refuse new records.
        let ready = self.await_partitions(cluster, closed, &mut outcome, progress).await?;
        if let Some(session) = cluster.session() {
            self.restore_groups(session.admin().await?, &journal, &mut outcome).await;
            self.restore_quotas(session, &journal, &mut outcome).await?;
        }

        for name in ready {
            let opened = self.open(cluster, &name, &journal, &mut outcome).await;
            outcome.note(topic_step(&name), opened);
        }

        // A Connect config topic is written after the other topics of Connect, because a worker writes to those as
        // soon as it has a connector.
        for (name, connectors) in connect_topics {
            let restored = self.restore_connectors(cluster, &name, connectors, &journal, &mut outcome).await;
            if restored.is_err() {
                outcome.partitions.remove(&(name.clone(), 0));
            }
            outcome.note(topic_step(&name), restored);
        }
        outcome.differences.extend(outcome.connectors.describe_unprotected());

        // ACLs come last, because they may take away this command's own rights.
        if let Some(session) = cluster.session().filter(|_| !self.saved.acls.is_empty()) {
            self.run_step_once(
                "ACLs".to_owned(),
                access::create_listed_acls(session, &self.saved.acls),
                &journal,
                &mut outcome,
            )
            .await;
        }

        if outcome.problems.is_empty() {
            journal.record(super::journal::FINISHED, &[]).await?;
        }
        Ok(self.report(Some(&outcome)))
    }

    /// Makes the cluster the store's owner, and begins the journal.
    async fn take_store<'a>(
        &self,
        cluster: &'a dyn ClusterApi,
        progress: &dyn Fn(&str),
    ) -> Result<JournalWriter<'a>> {
        let prefix = &self.settings.key_prefix;
        let takeover = Takeover::read(cluster, &*self.store, prefix).await?;

        // A cluster is fenced if it once owned the store, and another has claimed it since.
        if takeover.is_fenced {
            return Err(Error::invalid(
                "Nothing was changed: another cluster has taken the store from this one. Restore into an empty cluster, or \
                 take the store back with --claim.",
            ));
        }
        if !takeover.is_owner && self.scope == Scope::DeletedTopic {
            return Err(Error::invalid(
                "Nothing was changed: --topic needs the cluster that owns the store.",
            ));
        }
        if !takeover.is_owner {
            takeover.check_others_stopped(&self.others, progress).await?;
        }

        let journal = match self.scope {
            Scope::Cluster => JournalWriter::begin(cluster, self.backup()).await?,
            Scope::DeletedTopic => JournalWriter::disabled(),
        };

        // The records of deletions are removed before the brokers own the store, because the brokers would carry those
        // deletions out.
        for topic in self.undeleted.iter().filter(|topic| !self.is_done(&topic_step(&topic.name))) {
            self.store.delete(&topic.deletion_key(prefix)).await?;
        }
        if !takeover.is_owner {
            await_topics(cluster, &[super::journal::TOPIC.to_owned()]).await?;
            takeover.claim().await?;
        }
        Ok(journal)
    }

    fn backup(&self) -> Option<TopicId> {
        self.folder.as_ref().map(|(id, _)| *id)
    }

    fn is_done(&self, step: &str) -> bool {
        self.journal.get(self.backup(), step).is_some()
    }

    /// Opens a restored tiered topic, so that it accepts records and its retention begins.
    async fn open(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let present = cluster.configs_of(name).await?;
        let extents = self.extents.get(name).into_iter().flat_map(BTreeMap::values);
        let (lifted, mut changes) = configs::lift_retention(&present, extents, cluster.now_ms());
        changes.push((RESTORE.to_owned(), ConfigChange::Delete));
        cluster.alter_topic(name, &changes).await?;
        outcome.differences.extend(lifted.iter().map(|limit| limit.describe(name)));
        journal.record(&topic_step(name), &[]).await
    }

    /// Creates the saved topics that the cluster lacks. Returns the topics that now exist and can take their records.
    async fn create_topics(
        &self,
        cluster: &dyn ClusterApi,
        outcome: &mut Outcome,
    ) -> Result<Vec<TopicDescription>> {
        // `brokers` is the number of running brokers.
        let (present, brokers) = (cluster.topics().await?, cluster.brokers().await?.1.len());

        // The producer ids that the cluster assigns from now on must not occur in the restored segments. `producer_id`
        // is above all that were issued before now.
        let producer_id = ProducerId::unused_at(WallTime(cluster.now_ms()));

        let mut names = Vec::new();
        for (name, topic) in &self.saved.topics {
            let exists = present.iter().any(|other| *other.name == **name);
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

            // `WHILE_WRITING` lifts the limits on timestamps and sizes, so that the topic accepts all its saved
            // records. Those configs are removed once the records are written.
            if topic.is_compacted {
                new.configs
                    .extend(configs::WHILE_WRITING.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }

            let create = async {
                if topic.is_tiered {
                    let id = id_of(name, topic)?;
                    self.prepare_segments(name, id, cluster.now_ms()).await?;

                    // The config `RESTORE` gives the topic its former id, and keeps it closed to new records.
                    let restore = tiered_storage::Restore::new(id, self.leader_epoch(name), producer_id);
                    new = new.config("remote.storage.enable", "true").config(RESTORE, restore.to_string());
                }
                cluster.create_topic(new).await
            };
            let created = if exists { Ok(()) } else { create.await };
            if created.is_ok() {
                names.push(name.clone());
            }
            outcome.note(topic_step(name), created);
        }

        let mut topics = await_topics(cluster, &names).await?;
        topics.retain(|topic| {
            let saved = &self.saved.topics[&*topic.name];
            let is_other = (saved.is_tiered && topic.id.0.to_string() != saved.id)
                || (!saved.is_tiered && topic.partitions.len() != saved.partitions.len());
            if is_other && !self.is_done(&topic_step(&topic.name)) {
                outcome.problems.push(format!(
                    "topic {}: another topic has this name, perhaps created by a client; delete that one and run the restore again",
                    topic.name
                ));
            }
            !is_other
        });
        Ok(topics)
    }

    /// Waits until all in-sync replicas continue after the stored records. Returns the topics where they do.
    async fn await_partitions(
        &self,
        cluster: &dyn ClusterApi,
        mut waiting: Vec<TopicDescription>,
        outcome: &mut Outcome,
        progress: &dyn Fn(&str),
    ) -> Result<Vec<String>> {
        let mut ready = Vec::new();
        let mut failing = BTreeMap::new();
        let mut fewest_left = usize::MAX;
        let mut last_progress_ms = cluster.now_ms();

        while !waiting.is_empty() {
            let names: Vec<_> = waiting.iter().map(|topic| topic.name.to_string()).collect();
            waiting = await_topics(cluster, &names).await?;
            let all_replicas = cluster.tier_states(&waiting).await?;
            let now_ms = cluster.now_ms();

            let mut left = 0;
            for topic in std::mem::take(&mut waiting) {
                let name = topic.name.to_string();
                let replicas: Vec<_> = all_replicas.iter().filter(|replica| replica.topic == name).collect();
                let mut done = self.restored_partitions(&name, &replicas);
                let failure =
                    replicas.iter().find_map(|replica| replica.failures().first()).map(String::as_str);
                // A topic's patience begins anew in each round without a failure.
                let since = failing.entry(name.clone()).or_insert(now_ms);
                if failure.is_none() {
                    *since = now_ms;
                }
                let since = *since;

                // `done` has the partitions that continue after their stored records. `trim` deletes again the records
                // below the saved log start offset, which the store may still have.
                if done.len() == topic.partitions.len() {
                    self.trim(cluster, &name, &mut done).await?;
                    outcome.partitions.extend(
                        done.into_iter()
                            .map(|(index, offsets)| ((name.clone(), index), Offsets::Same(offsets))),
                    );
                    ready.push(name);
                } else if now_ms - since > FAILURE_PATIENCE_MS
                    || now_ms - last_progress_ms > STALL_PATIENCE_MS
                {
                    let why = failure.unwrap_or("its partitions do not start; see ottla cluster tiers");
                    outcome.problems.push(format!(
                        "topic {name}: {why}. It takes no records until the restore is run again"
                    ));
                } else {
                    left += topic.partitions.len() - done.len();
                    waiting.push(topic);
                }
            }

            if left > 0 && left < fewest_left {
                progress(&format!("waiting for {left} partitions"));
                fewest_left = left;
                last_progress_ms = now_ms;
            }
            cluster.sleep_ms(POLL_INTERVAL_MS).await;
        }
        Ok(ready)
    }

    /// Returns the offsets of the partitions of a topic whose replicas continue after the stored records.
    fn restored_partitions(&self, name: &str, replicas: &[&ReplicaStatus]) -> BTreeMap<usize, Range<i64>> {
        let mut restored = BTreeMap::new();
        for leader in replicas.iter().filter(|replica| replica.leads) {
            let Some(report) = &leader.report else { continue };
            let index = leader.partition as usize;
            let is_saved = index < self.saved.topics[name].partitions.len();
            let end = if is_saved { self.layout(name, index).next } else { 0 };
            // A partition without records has its high watermark before its followers have moved.
            let is_any_behind = replicas
                .iter()
                .filter(|replica| replica.partition == leader.partition)
                .filter_map(|replica| replica.report.as_ref())
                .any(|report| report.log_end < end);
            if report.last_stable >= end && !is_any_behind {
                restored.insert(index, report.log_start..report.last_stable);
            }
        }
        restored
    }

    /// Deletes again the records below the saved log start offset, which the store may still have.
    async fn trim(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        partitions: &mut BTreeMap<usize, Range<i64>>,
    ) -> Result<()> {
        for (index, offsets) in partitions.range_mut(..self.saved.topics[name].partitions.len()) {
            let start = self.layout(name, *index).records.start;
            if start > offsets.start {
                offsets.start =
                    cluster.delete_records(TopicPartition::new(name, *index as i32), start).await?;
            }
        }
        Ok(())
    }
}

/// Describes topics that were just created. Waits for them, because the broker that answers may not know them yet.
async fn await_topics(cluster: &dyn ClusterApi, names: &[String]) -> Result<Vec<TopicDescription>> {
    let deadline = cluster.now_ms() + FAILURE_PATIENCE_MS;
    let names = BTreeSet::from_iter(names.iter().map(String::as_str));
    loop {
        let mut topics = cluster.topics().await?;
        topics.retain(|topic| names.contains(&*topic.name));
        match names.iter().find(|name| topics.binary_search_by(|topic| (*topic.name).cmp(name)).is_err()) {
            None => return Ok(topics),
            Some(name) if cluster.now_ms() > deadline => {
                return Err(Error::invalid(format!("Topic {name} has disappeared.")));
            }
            Some(_) => cluster.sleep_ms(POLL_INTERVAL_MS).await,
        }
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
    /// Adds the error of a failed step to the problems.
    fn note<E: std::fmt::Display>(&mut self, what: String, result: Result<(), E>) {
        self.problems.extend(result.err().map(|error| format!("{what}: {error}")));
    }
}
