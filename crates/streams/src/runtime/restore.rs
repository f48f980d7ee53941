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
use super::config::DefaultStore;
use super::task_and_topic_layout::{Layout, TaskLayout};
use crate::error::{Error, Result};
use crate::store::disk::{Disk, is_open_elsewhere};
use crate::store::engine::{Engine, Memory};
use crate::store::{Kind, Layout as Keeps, Log, Restored, StateStore, StoreSpec};
use crate::task::TaskId;

/// The stores of a task, by name.
pub(crate) type Stores = BTreeMap<String, StateStore>;

/// A store's position in its changelog.
struct Changelog {
    task: TaskId,
    store: String,
    /// The offset of the next record to restore.
    next: Offset,
    /// Whether the changelog is a source topic. If so, restoration must stop at the task's committed offset.
    is_input: bool,
}

/// Reads changelogs into stores.
pub(crate) struct Restorer {
    shared: Arc<Shared>,
    consumer: Consumer,
    tasks: BTreeMap<TaskId, Stores>,
    logs: HashMap<TopicPartition, Changelog>,
    /// The tasks that will run here, as opposed to standbys.
    restoring: Vec<TaskId>,
    committed: Instant,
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

    /// The tasks whose stores are open here.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.tasks.keys()
    }

    /// Opens the stores of a task, unless they are open.
    pub(crate) async fn add(&mut self, id: TaskId, layout: &TaskLayout) -> Result<()> {
        if self.tasks.contains_key(&id) {
            return Ok(());
        }
        let mut stores = Stores::new();
        let mut begin = Vec::new();
        for spec in &layout.stores {
            let log = Layout::changelog(&self.shared.topology, self.shared.application_id(), &spec.name, id);
            let mut store = open(&self.shared, id, spec, &log).await?;
            if spec.logged {
                begin.push((log, spec.name.clone(), store.committed()));
            }
            stores.insert(spec.name.clone(), store);
        }
        let partitions: Vec<_> = begin.iter().map(|(partition, ..)| partition.clone()).collect();
        let first = self.consumer.beginning_offsets(&partitions).await?;
        let end = self.ends(&partitions).await?;
        for (partition, store, committed) in begin {
            let known = first[&partition]..=end[&partition];
            let committed = committed.map(Offset);
            if committed.is_some_and(|offset| !known.contains(&offset)) {
                // The checkpoint is out of the changelog's range, so tombstones may have been missed. Rebuild
                // the store.
                stores.get_mut(&store).map_or(Ok(()), StateStore::clear)?;
            }
            let next = committed.filter(|offset| known.contains(offset)).unwrap_or(first[&partition]);
            let is_input = layout.inputs.contains(&partition);
            self.logs.insert(partition, Changelog { task: id, store, next, is_input });
        }
        self.tasks.insert(id, stores);
        self.follow()
    }

    /// Returns the end offsets including open transactions, which may be committed although their markers are
    /// not yet written.
    async fn ends(&self, partitions: &[TopicPartition]) -> Result<HashMap<TopicPartition, Offset>> {
        let asked: Vec<_> =
            partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let listed = self.shared.admin.list_offsets(&asked).await?;
        listed.into_iter().map(|(partition, end)| Ok((partition, end?.offset))).collect()
    }

    /// Reads the changelogs, and those inputs that are changelogs of the tasks being restored.
    fn follow(&mut self) -> Result<()> {
        let followed = |log: &Changelog| !log.is_input || self.restoring.contains(&log.task);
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

    /// Begins to restore these tasks. Returns how far their changelogs must be read: to their ends, and for inputs as far as
    /// they are `processed`.
    pub(crate) async fn begin(
        &mut self,
        tasks: &[TaskId],
        processed: &HashMap<TopicPartition, Offset>,
    ) -> Result<HashMap<TopicPartition, Offset>> {
        self.restoring = tasks.to_vec();
        self.follow()?;
        let wanted = self.logs.iter().filter(|(_, log)| tasks.contains(&log.task));
        let wanted: Vec<_> = wanted.map(|(partition, _)| partition.clone()).collect();
        let mut ends = self.ends(&wanted).await?;
        for (partition, end) in &mut ends {
            let log = &self.logs[partition];
            if log.is_input {
                *end = processed.get(partition).map_or(Offset(0), |processed| (*processed).min(*end));
                // An earlier attempt may have read past the end that it had.
                self.consumer.seek(partition, log.next)?;
            }
        }
        Ok(ends)
    }

    /// The tasks that have not reached `ends` yet.
    pub(crate) async fn behind(
        &mut self,
        ends: &HashMap<TopicPartition, Offset>,
    ) -> Result<BTreeSet<TaskId>> {
        let (mut behind, mut left) = (BTreeSet::new(), 0);
        for (partition, end) in ends {
            let Some(log) = self.logs.get(partition) else { continue };
            let at = log.next.max(self.consumer.position(partition).await?);
            if at < *end {
                behind.insert(log.task);
                left += end.0 - at.0;
            }
        }
        self.shared.metrics.to_restore.store(left, Ordering::Relaxed);
        if behind.is_empty() || self.reported.elapsed() > Duration::from_secs(5) {
            self.reported = Instant::now();
            if left > 0 {
                tracing::info!(records = left, tasks = behind.len(), "restoring state");
            }
        }
        Ok(behind)
    }

    /// Polls the changelogs once and applies the records, for restoring and standby tasks.
    pub(crate) async fn read(
        &mut self,
        wait: Duration,
        ends: &HashMap<TopicPartition, Offset>,
    ) -> Result<()> {
        if self.logs.is_empty() {
            return Ok(());
        }
        let records = self.consumer.poll(wait).await?;
        self.shared.metrics.restored.fetch_add(records.len() as u64, Ordering::Relaxed);
        for record in records {
            let partition = TopicPartition { topic: record.topic, partition: record.partition };
            let Some(log) = self.logs.get_mut(&partition) else { continue };
            if log.is_input && ends.get(&partition).is_none_or(|end| record.offset >= *end) {
                continue;
            }
            log.next = record.offset.plus(1);
            let restored = Restored { key: record.key, value: record.value, timestamp: record.timestamp };
            let store = self.tasks.get_mut(&log.task).and_then(|stores| stores.get_mut(&log.store));
            store.map_or(Ok(()), |store| store.restore(&restored))?;
        }
        if self.committed.elapsed() >= self.shared.options.commits_every() {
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

/// How long to wait for another thread of this process to close the store of a task that it has lost.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(30);

async fn open(
    shared: &Shared,
    id: TaskId,
    spec: &StoreSpec,
    changelog: &TopicPartition,
) -> Result<StateStore> {
    let log = Log {
        store: spec.name.as_str().into(),
        topic: changelog.topic.clone(),
        partition: id.partition,
        enabled: shared.topology.is_logged(&spec.name),
    };
    let on_disk = match spec.kind {
        Kind::Memory => false,
        Kind::Disk => true,
        Kind::Default => shared.options.default_store == DefaultStore::Disk,
    };
    let is_buffer = matches!(spec.layout, Keeps::Suppress | Keeps::Waiting { .. });
    let engine: Box<dyn Engine> = if on_disk && !is_buffer {
        let folder = shared.options.application_dir().join(id.to_string());
        let failed =
            |error: std::io::Error| Error::store(&spec.name, format!("{}: {error}", folder.display()));
        std::fs::create_dir_all(&folder).map_err(failed)?;
        let file = folder.join(format!("{}.redb", file_name(&spec.name)));
        let deadline = Instant::now() + HANDED_OVER_WITHIN;
        let mut can_restore = spec.logged;
        let disk = loop {
            match Disk::open(&file) {
                Ok(disk) => break disk,
                Err(error) if is_open_elsewhere(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                Err(error) if can_restore && !is_open_elsewhere(&error) && file.exists() => {
                    tracing::warn!(file = %file.display(), %error, "unreadable state file; restoring from the changelog");
                    std::fs::remove_file(&file).map_err(failed)?;
                    can_restore = false;
                }
                Err(error) => return Err(Error::store(&spec.name, format!("{}: {error}", file.display()))),
            }
        };
        Box::new(disk)
    } else {
        Box::new(Memory::default())
    };
    Ok(StateStore::new(spec, log, engine))
}

/// Replaces the characters of a store name that are unsafe in file names.
fn file_name(store: &str) -> String {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    store.chars().map(|letter| if plain(letter) { letter } else { '_' }).collect()
}
