//! State restoration. A store resumes from its checkpointed offset, or starts empty, and reads its changelog
//! to the end before its task starts. Standby tasks follow their changelogs continuously.
//!
//! Invariant: a store handed to a task contains every changelog record acknowledged before the task was
//! assigned.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::{AutoOffsetReset, Consumer, OffsetSpec, TopicPartition};

use super::Shared;
use super::commit_metadata::{CommitMetadata, Committed};
use super::event_time_order;
use super::source_changelog::SourceChangelog;
use super::state_checks::{self, ChangelogState, Offsets, Provenance, progress};
use super::state_file::{self, Found, Origin};
use super::task_and_topic_layout::Layout;
use crate::error::{Error, Result};
use crate::store::engine::Engine;
use crate::store::{Layout as StoreLayout, Log, Restored, StateStore, StoreSpec};
use crate::task::TaskId;

/// The stores of a task, by name.
pub(crate) type Stores = BTreeMap<String, StateStore>;

/// How far each changelog must be read.
pub(crate) type Ends = HashMap<TopicPartition, Offset>;

/// A store's position in its changelog.
struct Changelog {
    task: TaskId,
    store: String,
    /// The offset of the next record to restore.
    next: Offset,
    /// Whether restoration began at a state file's checkpoint.
    has_checkpoint: bool,
    /// Set if the changelog is a source topic. Restoration must then stop at the task's committed offset.
    source: Option<SourceChangelog>,
}

/// The offsets of the changelogs that are to be restored.
struct Bounds {
    firsts: Ends,
    /// The end offsets. They exclude open transactions if the application reads committed records only.
    stable_ends: Ends,
    ends: Ends,
}

/// Reads changelogs into stores.
pub(crate) struct Restorer {
    shared: Arc<Shared>,
    consumer: Consumer,
    tasks: BTreeMap<TaskId, Stores>,
    logs: HashMap<TopicPartition, Changelog>,
    /// The tasks that will run here, as opposed to standbys.
    restoring: Vec<TaskId>,
    /// When the restored state was last persisted.
    committed: Instant,
    /// When the progress was last logged.
    reported: Instant,
}

impl Restorer {
    pub(crate) async fn new(shared: Arc<Shared>) -> Result<Self> {
        let options =
            shared.options.consumer()?.map(|options| options.auto_offset_reset(AutoOffsetReset::Earliest));
        let consumer = options.build().await?;
        Ok(Self {
            shared,
            consumer,
            tasks: BTreeMap::new(),
            logs: HashMap::new(),
            restoring: Vec::new(),
            committed: Instant::now(),
            reported: Instant::now(),
        })
    }

    /// Returns the tasks whose stores are open here.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.tasks.keys()
    }

    /// Opens the stores of a task, unless they are open.
    pub(crate) async fn add(&mut self, id: TaskId, layout: &Layout) -> Result<()> {
        if self.tasks.contains_key(&id) {
            return Ok(());
        }

        let (task, shared) = (&layout.tasks[&id], self.shared.clone());
        let changelog =
            |spec: &StoreSpec| Layout::changelog(&shared.topology, shared.application_id(), &spec.name, id);
        let partitions: Vec<_> = task.stores.iter().filter(|spec| spec.logged).map(changelog).collect();
        let (first, end) =
            (self.consumer.beginning_offsets(&partitions).await?, self.ends(&partitions).await?);

        let (mut stores, mut logs) = (Stores::new(), Vec::new());
        for spec in &task.stores {
            let partition = changelog(spec);
            // Outside the changelog's range, a checkpoint may have missed tombstones.
            let is_valid =
                |offset| !spec.logged || (first[&partition]..=end[&partition]).contains(&Offset(offset));
            let mut store = open(&shared, self.consumer.cluster(), layout, id, spec, is_valid).await?;
            if spec.logged {
                let next = store.committed().map_or(first[&partition], Offset);
                let has_checkpoint = store.committed().is_some();

                // `source` is set if the changelog is one of the task's own input partitions.
                let source =
                    SourceChangelog::of(&shared, id, &partition).filter(|_| task.inputs.contains(&partition));
                logs.push((
                    partition,
                    Changelog { task: id, store: spec.name.clone(), next, has_checkpoint, source },
                ));
            }
            stores.insert(spec.name.clone(), store);
        }

        self.logs.extend(logs);
        self.tasks.insert(id, stores);
        self.follow()
    }

    /// Advances a task's stores to their committed stream times, so that restoring expires what processing had expired.
    pub(crate) fn advance_time(&mut self, id: TaskId, committed: &CommitMetadata) {
        for (name, store) in self.tasks.get_mut(&id).into_iter().flatten() {
            if let (Some(time), Some(committed)) = (store.time(), committed.stream_time(name)) {
                time.advance(committed);
            }
        }
    }

    /// Returns what the group has committed for a task.
    async fn offsets_of(&self, id: TaskId, layout: &Layout, committed: &Committed) -> Result<Offsets> {
        let inputs = &layout.tasks[&id].inputs;
        let is_new = |input: &&TopicPartition| self.shared.is_new_topic(&input.topic, layout);
        let is_own =
            |input: &TopicPartition| committed.get(input).is_some_and(|offset| !offset.metadata.is_empty());
        let known: Vec<_> = inputs.iter().filter(|input| !is_new(input) && !is_own(input)).cloned().collect();
        // State cannot stem from a partition that never had a record.
        if known.is_empty() || self.ends(&known).await?.values().all(|end| end.0 == 0) {
            return Ok(Offsets::Own);
        }

        let is_explained = inputs.iter().any(|input| committed.contains_key(input))
            || [Provenance::EarlierRelease, Provenance::OtherInputs]
                .iter()
                .any(|provenance| self.shared.has_provenance(id, *provenance));
        Ok(if is_explained { Offsets::Changed } else { Offsets::Missing })
    }

    /// Checks a task's offsets against the state that it feeds through repartition topics.
    async fn check_downstream(
        &self,
        id: TaskId,
        layout: &Layout,
        committed: &Committed,
        metadata: &CommitMetadata,
    ) -> Result<()> {
        for (topic, topic_id) in layout.repartition_sinks(id.subtopology) {
            state_checks::check_repartition_topic(topic, topic_id, metadata)?;
        }

        // This library commits offsets with metadata, so an offset without any was set by a tool. Only then is the
        // user warned if the downstream stores still have state.
        let mut offsets = layout.tasks[&id].inputs.iter().filter_map(|input| committed.get(input));
        if !offsets.any(|offset| offset.metadata.is_empty()) {
            return Ok(());
        }

        let (topology, fed) =
            (&self.shared.topology, event_time_order::fed_by(&layout.subtopologies, id.subtopology));
        let mut changelogs = Vec::new();
        for (id, task) in layout.tasks.iter().filter(|(id, _)| fed.contains(&id.subtopology)) {
            let logged = task.stores.iter().filter(|spec| topology.is_logged(&spec.name));
            changelogs.extend(
                logged.map(|spec| Layout::changelog(topology, self.shared.application_id(), &spec.name, *id)),
            );
        }
        if let Some((changelog, _)) = self.ends(&changelogs).await?.iter().find(|(_, end)| end.0 > 0) {
            state_checks::warn_of_kept_state(changelog);
        }
        Ok(())
    }

    /// Checks that a task's state, once restored, will be that of its committed offsets.
    async fn check_state(
        &mut self,
        id: TaskId,
        layout: &Layout,
        committed: &Committed,
        bounds: &Bounds,
    ) -> Result<()> {
        let (task, shared) = (&layout.tasks[&id], self.shared.clone());
        let metadata = CommitMetadata::of_task(&task.inputs, committed);
        self.check_downstream(id, layout, committed, &metadata).await?;
        if task.stores.is_empty() {
            return Ok(());
        }

        let has_state = task.stores.iter().any(|spec| metadata.has_state(&spec.name));
        for input in task.inputs.iter().filter(|_| has_state) {
            let before = CommitMetadata::first_partition_count(input, committed);
            state_checks::check_partition_count(
                &input.topic,
                before,
                layout.partition_counts[&*input.topic],
            )?;
        }

        // A store without a changelog has the sum of the task's committed offsets as its checkpoint.
        let progress = progress(task.inputs.iter().filter_map(|input| Some(committed.get(input)?.offset.0)));
        let offsets = self.offsets_of(id, layout, committed).await?;
        let policy = shared.options.topic_configs.get("cleanup.policy");
        for spec in &task.stores {
            let partition = Layout::changelog(&shared.topology, shared.application_id(), &spec.name, id);
            let stores = self.tasks.get_mut(&id).expect("the task was added");
            let checkpoint = stores.get_mut(&spec.name).and_then(StateStore::committed);

            // A store without a changelog is checked against that sum, unless an input topic is gone with its offsets.
            let Some(log) = self.logs.get_mut(&partition).filter(|_| spec.logged) else {
                if !shared.has_provenance(id, Provenance::FewerInputs) {
                    state_checks::check_unlogged(spec, id, checkpoint, progress)?;
                }
                continue;
            };
            let (first, end) = (bounds.firsts[&partition], bounds.ends[&partition]);

            // `source` is set if an input topic serves as the changelog.
            if log.source.is_none() {
                let changelog = ChangelogState {
                    partition: &partition,
                    offsets: first.0..end.0,
                    has_stable_records: bounds.stable_ends[&partition].0 > 0,
                    has_checkpoint: log.has_checkpoint,
                    is_deletion_configured: policy.is_some_and(|policy| policy.contains("delete")),
                };
                state_checks::check_logged(&shared.topology, spec, &changelog, offsets, &metadata)?;
            } else if log.next > end && checkpoint.is_some() {
                // The offsets were reset, so the table has rows that the task has yet to read. The store is opened
                // again with no checkpoint counting as valid, which empties it.
                stores.remove(&spec.name);
                stores.insert(
                    spec.name.clone(),
                    open(&shared, self.consumer.cluster(), layout, id, spec, |_| false).await?,
                );
                log.next = first;
            }
        }

        // The stores start at their committed stream times, so that restoring expires what processing had expired.
        self.advance_time(id, &metadata);
        Ok(())
    }

    /// Returns the end offsets including open transactions, which may be committed although their markers are
    /// not yet written.
    async fn ends(&self, partitions: &[TopicPartition]) -> Result<Ends> {
        let requests: Vec<_> =
            partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let listed = self.shared.admin.list_offsets(&requests).await?;
        listed.into_iter().map(|(partition, end)| Ok((partition, end?.offset))).collect()
    }

    /// Assigns the consumer all changelogs. An input that serves as a changelog is read only while its task is being
    /// restored.
    fn follow(&mut self) -> Result<()> {
        let followed = |log: &Changelog| log.source.is_none() || self.restoring.contains(&log.task);
        let wanted: BTreeSet<_> = self
            .logs
            .iter()
            .filter(|(_, log)| followed(log))
            .map(|(partition, _)| partition.clone())
            .collect();

        let before: BTreeSet<_> = self.consumer.assignment().into_iter().collect();
        if wanted != before {
            self.consumer.assign(wanted.iter().cloned())?;
            for partition in wanted.difference(&before) {
                self.consumer.seek(partition, self.logs[partition].next)?;
            }
        }
        Ok(())
    }

    /// Removes and returns a task's stores. The task must not be [`Restorer::behind`].
    pub(crate) fn take(&mut self, id: TaskId) -> Result<Stores> {
        self.logs.retain(|_, log| log.task != id);
        self.follow()?;
        Ok(self.tasks.remove(&id).unwrap_or_default())
    }

    /// Closes the stores of all tasks that do not match the predicate.
    pub(crate) fn keep(&mut self, tasks: impl Fn(&TaskId) -> bool) -> Result<()> {
        self.restoring.clear();
        self.tasks.retain(|id, _| tasks(id));
        self.logs.retain(|_, log| self.tasks.contains_key(&log.task));
        self.follow()
    }

    /// Begins to restore these tasks. Returns how far their changelogs must be read: to their ends, and for inputs to
    /// their committed offsets.
    pub(crate) async fn begin(
        &mut self,
        tasks: &[TaskId],
        layout: &Layout,
        committed: &Committed,
    ) -> Result<Ends> {
        self.restoring = tasks.to_vec();
        self.follow()?;

        let wanted = self.logs.iter().filter(|(_, log)| tasks.contains(&log.task));
        let wanted: Vec<_> = wanted.map(|(partition, _)| partition.clone()).collect();

        // With `read_committed`, `stable_ends` stop before open transactions. They only show whether a changelog has
        // settled records. `ends` include open transactions, because one may have committed although its marker is not
        // written yet.
        let firsts = self.consumer.beginning_offsets(&wanted).await?;
        let stable_ends = self.consumer.end_offsets(&wanted).await?;
        let mut ends = self.ends(&wanted).await?;

        // An input that serves as a changelog is restored only up to the task's committed offset.
        let inputs: Vec<_> =
            wanted.into_iter().filter(|partition| self.logs[partition].source.is_some()).collect();
        for input in &inputs {
            ends.insert(
                input.clone(),
                committed.get(input).map_or(Offset(0), |next| next.offset.min(ends[input])),
            );
        }

        let bounds = Bounds { firsts, stable_ends, ends };
        for id in tasks {
            self.check_state(*id, layout, committed, &bounds).await?;
        }
        for input in &inputs {
            // An earlier attempt may have fetched past the end that applied then, and skipped those records.
            self.consumer.seek(input, self.logs[input].next)?;
        }
        Ok(bounds.ends)
    }

    /// Returns the tasks that have not reached `ends` yet.
    pub(crate) async fn behind(&mut self, ends: &Ends) -> Result<BTreeSet<TaskId>> {
        let (mut behind, mut remaining) = (BTreeSet::new(), 0);
        for (partition, end) in ends {
            let Some(log) = self.logs.get(partition) else { continue };
            let position = log.next.max(self.consumer.position(partition).await?);
            if position < *end {
                behind.insert(log.task);
                remaining += end.0 - position.0;
            }
        }

        self.shared.metrics.to_restore.store(remaining, Ordering::Relaxed);
        if behind.is_empty() || self.reported.elapsed() > Duration::from_secs(5) {
            self.reported = Instant::now();
            if remaining > 0 {
                tracing::info!(records = remaining, tasks = behind.len(), "restoring state");
            }
        }
        Ok(behind)
    }

    /// Polls the changelogs once and applies the records, for restoring and standby tasks.
    pub(crate) async fn read(&mut self, wait: Duration, ends: &Ends) -> Result<()> {
        if self.logs.is_empty() {
            return Ok(());
        }
        let records = self.consumer.poll(wait).await?;
        self.shared.metrics.restored.fetch_add(records.len() as u64, Ordering::Relaxed);

        for record in records {
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            let Some(log) = self.logs.get_mut(&partition) else { continue };
            if log.source.is_some() && ends.get(&partition).is_none_or(|end| record.offset >= *end) {
                continue;
            }

            log.next = record.offset.plus(1);
            let restored = match &mut log.source {
                None => Some(Restored { key: record.key, value: record.value, timestamp: record.timestamp }),
                Some(source) => source.read(record, &self.shared.options.errors)?,
            };
            let Some(restored) = restored else { continue };
            let store = self.tasks.get_mut(&log.task).and_then(|stores| stores.get_mut(&log.store));
            store.map_or(Ok(()), |store| store.restore(&restored))?;
        }

        if self.committed.elapsed() >= self.shared.options.effective_commit_interval() {
            self.commit()?;
        }
        Ok(())
    }

    /// Persists the restored state with its changelog offsets.
    pub(crate) fn commit(&mut self) -> Result<()> {
        self.committed = Instant::now();
        for log in self.logs.values() {
            let store = self.tasks.get_mut(&log.task).and_then(|stores| stores.get_mut(&log.store));
            store.map_or(Ok(()), |store| store.commit(log.next.0))?;
        }
        Ok(())
    }
}

/// Opens a store. The store's file is emptied unless its checkpoint `is_valid`.
async fn open(
    shared: &Shared,
    cluster: &client::Cluster,
    layout: &Layout,
    id: TaskId,
    spec: &StoreSpec,
    is_valid: impl Fn(i64) -> bool,
) -> Result<StateStore> {
    let changelog = Layout::changelog(&shared.topology, shared.application_id(), &spec.name, id);
    let log = Log {
        store: spec.name.as_str().into(),
        topic: changelog.topic.clone(),
        partition: id.partition,
        enabled: shared.topology.is_logged(&spec.name),
        is_restored: spec.logged,
    };

    // The buffers of `suppress` and of a join's grace period are always kept in memory.
    if !shared.options.is_on_disk(spec.kind)
        || matches!(spec.layout, StoreLayout::Suppress | StoreLayout::Waiting { .. })
    {
        return Ok(StateStore::in_memory(spec, log));
    }

    // The origin says which cluster, topics and key format the file's entries belong to. `history` changes when a
    // cluster mirror promotes or reverses the changelog, after which an offset may name another record.
    let names = layout.tasks[&id].inputs.iter().chain([&changelog]).map(|partition| &*partition.topic);
    let origin = Origin {
        cluster: shared.cluster_id.clone(),
        history: if spec.logged { state_file::history(cluster, &changelog) } else { 0 },
        topics: names
            .filter_map(|name| Some((name.to_owned(), layout.topic_ids.get(name)?.to_string())))
            .collect(),
        // The checkpoint of a store without a changelog is not an offset.
        key_format: format!(
            "{} {} logged={}",
            spec.layout.key_format(),
            spec.layout.definition(),
            spec.logged
        ),
    };

    let folder = shared.options.application_dir().join(id.to_string());
    let (mut disk, found) = state_file::open(&folder, spec, &origin, spec.logged).await?;

    // Note what the file's earlier origin says about its state, for the checks against the committed offsets.
    let has_same_topic_id =
        |stored: &Origin, topic: &str| stored.topics.get(topic) == origin.topics.get(topic);
    let provenance = match found {
        Found::Nothing => None,
        Found::WithoutOrigin => Some(Provenance::EarlierRelease),
        Found::From(stored) if !spec.logged => {
            let has_lost_input = stored.topics.keys().any(|topic| !origin.topics.contains_key(topic));
            has_lost_input.then_some(Provenance::FewerInputs)
        }
        Found::From(stored) => {
            let has_only_other_inputs = has_same_topic_id(&stored, &changelog.topic)
                && !layout.tasks[&id].inputs.iter().any(|input| has_same_topic_id(&stored, &input.topic));
            has_only_other_inputs.then_some(Provenance::OtherInputs)
        }
    };
    shared.provenance.lock().extend(provenance.map(|provenance| (id, provenance)));

    if disk.committed().is_some_and(|offset| !is_valid(offset)) {
        disk.clear().map_err(|source| Error::store(&spec.name, source))?;
    }
    StateStore::new(spec, log, Box::new(disk))
}
