//! A stream thread: a group member that runs its assigned tasks.
//!
//! ```text
//! join ──► restore ──► poll ──► process ──► send ──┐
//!   ▲                   ▲                          ├─► commit: flush, offsets, stores
//!   └── rebalance       └──────────────────────────┘
//! ```
//! Invariant: offsets are committed after all earlier sends are acknowledged, or in the same transaction
//! (`producer.rs`). Persistent stores are checkpointed afterwards, so a checkpoint is never ahead of its
//! changelog.

mod commit_and_purge;
mod scheduler;
mod task_startup;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use base::ids::Offset;
use client::{AutoOffsetReset, Consumer, RecordMetadata, TopicPartition};
use tokio::sync::Notify;

use self::task_startup::Restoring;
use super::Shared;
use super::assignor::Info;
use super::commit_metadata::Times;
use super::event_time_order::{self, Stage};
use super::global_tables::input;
use super::interactive_queries::Questions;
use super::membership::{Membership, Standing};
use super::producer::{Output, is_transient};
use super::repartition_in_flight::InFlight;
use super::restore::Restorer;
use super::task_and_topic_layout::Layout;
use super::task_idling::Arrivals;
use crate::error::{Error, Result};
use crate::record_cache::RecordCache;
use crate::task::{Task, TaskId};
use crate::topology::{Kind, OffsetReset, Topics, matches};

/// The longest wait in one iteration of the thread's loop.
const TURN: Duration = Duration::from_millis(100);

/// How often a buffered record checks whether its wait is over.
const RECHECK: Duration = Duration::from_millis(20);

/// An active task.
struct Running {
    id: TaskId,
    task: Task,
    /// In the order of the task's queues.
    inputs: Vec<TopicPartition>,
    /// The acknowledged end offset of each store's changelog; -1 before the first record.
    ends: Arc<Vec<AtomicI64>>,
    /// One for each input.
    arrivals: Vec<Arrivals>,
    /// The dropped-record counts already reported to the metrics.
    dropped: Vec<u64>,
    /// Whether the task needs a commit.
    changed: bool,
    changelog_cache: RecordCache,
}

pub(crate) struct Worker {
    shared: Arc<Shared>,
    number: usize,
    membership: Membership,
    consumer: Consumer,
    output: Output,
    restorer: Restorer,
    layout: Arc<Layout>,
    sources_checked: Instant,
    restoring: Restoring,
    tasks: BTreeMap<TaskId, Running>,
    owners: HashMap<TopicPartition, TaskId>,
    questions: Questions,
    /// Notified when an async operator's future completes.
    news: Arc<Notify>,
    committed: Instant,
    /// The repartition topics. `purged` is when their processed records were last deleted.
    own: BTreeMap<String, InFlight>,
    purged: Instant,
    stages: Arc<[Stage]>,
    /// By sub-topology.
    progress: Vec<scheduler::Progress>,
    paused: HashSet<TopicPartition>,
    runs: bool,
}

impl Worker {
    pub(crate) async fn new(shared: Arc<Shared>, number: usize, questions: Questions) -> Result<Self> {
        let consumer = shared.options.consumer()?.map(|options| {
            options
                .group_id(shared.application_id())
                .auto_commit(false)
                .auto_offset_reset(AutoOffsetReset::Earliest)
        });
        let consumer = consumer.build().await?;
        let output = Output::open(&shared, number).await?;
        // Use a separate connection: JoinGroup blocks later requests on it until the rebalance completes.
        let cluster = shared.options.connect().await?;
        Ok(Self {
            number,
            membership: Membership::new(&shared, number, cluster),
            consumer,
            output,
            restorer: Restorer::new(shared.clone()).await?,
            layout: Arc::default(),
            sources_checked: Instant::now(),
            restoring: Restoring::default(),
            tasks: BTreeMap::new(),
            owners: HashMap::new(),
            questions,
            news: Arc::default(),
            committed: Instant::now(),
            own: BTreeMap::new(),
            stages: Arc::default(),
            progress: Vec::new(),
            paused: HashSet::new(),
            purged: Instant::now(),
            runs: false,
            shared,
        })
    }

    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Runs until the application stops. A fatal error here stops the application.
    pub(crate) async fn run(mut self) {
        while !self.stops() {
            let Err(error) = self.turn().await else { continue };
            if !is_transient(&error) {
                self.shared.fail(error);
                self.close_dirty().await;
                break;
            }
            tracing::warn!(thread = self.number, %error, "restarting tasks from their last commit");
            self.drop_tasks();
            self.membership.rejoin();
            tokio::time::sleep(TURN).await;
        }
        let stopped = self.stop().await;
        self.runs(false);
        if let Err(error) = stopped {
            self.shared.fail(error);
        }
    }

    /// Closes all tasks without a commit: after an error, offsets and state may be ahead of the delivered output.
    async fn close_dirty(&mut self) {
        let topic = self.shared.options.errors.dead_letter_topic.as_ref();
        let unsent = self.tasks.values_mut().flat_map(|running| running.task.state.outbox.drain(..));
        for letter in unsent.filter(|record| Some(&record.topic) == topic) {
            if let Err(error) = self.output.send(letter, None, |_| ()).await {
                tracing::warn!(%error, "cannot send a dead letter");
            }
        }
        self.drop_tasks();
        self.output.flush().await;
    }

    fn stops(&self) -> bool {
        *self.shared.stop.borrow()
    }

    fn runs(&mut self, runs: bool) {
        if self.runs != runs {
            self.runs = runs;
            self.shared.metrics.thread_runs(runs);
        }
    }

    async fn turn(&mut self) -> Result<()> {
        match self.membership.standing() {
            Standing::Member => self.work().await,
            Standing::Rebalancing => {
                self.commit().await?;
                self.share().await
            }
            Standing::Lost => {
                self.drop_tasks();
                self.share().await
            }
        }
    }

    /// Closes the tasks without committing, because another member may already own them.
    fn drop_tasks(&mut self) {
        self.shared.metrics.tasks_closed.fetch_add(self.tasks.len() as u64, Ordering::Relaxed);
        self.tasks.clear();
        self.restoring = Restoring::default();
        self.owners.clear();
    }

    /// Joins the group, applies the new assignment, and starts restoring the new tasks.
    async fn share(&mut self) -> Result<()> {
        self.runs(false);
        // An open transaction belongs to lost tasks. Abort it, because it blocks their restoration.
        self.output.give_up().await?;
        let info = Info {
            process: self.shared.process.id.clone(),
            active: self.tasks.keys().copied().collect(),
            standby: self.restorer.tasks().copied().collect(),
            server: self.shared.options.server.clone(),
        };
        let (share, layout) = self.membership.join(&self.shared, &info).await?;
        if share.active.iter().chain(&share.standby).any(|id| !layout.tasks.contains_key(id)) {
            // The leader knows of partitions that this member's broker does not know yet.
            self.membership.rejoin();
            return Ok(());
        }
        tracing::info!(
            thread = self.number,
            tasks = share.active.len(),
            standbys = share.standby.len(),
            "joined the group"
        );
        self.shared.servers.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&share.servers);
        let own = layout.subtopologies.iter().flat_map(|group| group.repartition.keys());
        self.own = own.map(|topic| (topic.clone(), InFlight::default())).collect();
        self.stages = event_time_order::plan(&layout.subtopologies, self.shared.options.output_order).into();
        self.progress.resize_with(layout.subtopologies.len(), Default::default);
        self.consumer.resume(&self.paused.drain().collect::<Vec<_>>())?;
        // A task that has gained an input starts again.
        let is_gone = |id: &TaskId, running: &mut Running| {
            !share.active.contains(id)
                || layout.tasks[id].inputs.iter().any(|input| !running.inputs.contains(input))
        };
        let gone = self.tasks.extract_if(.., is_gone).count();
        self.shared.metrics.tasks_closed.fetch_add(gone as u64, Ordering::Relaxed);
        self.restorer.keep(|id| share.active.contains(id) || share.standby.contains(id))?;
        let new: Vec<TaskId> =
            share.active.iter().filter(|id| !self.tasks.contains_key(id)).copied().collect();
        for id in new.iter().chain(&share.standby) {
            self.restorer.add(*id, &layout.tasks[id]).await?;
        }
        let inputs: Vec<_> = new.iter().flat_map(|id| &layout.tasks[id].inputs).cloned().collect();
        let committed =
            if inputs.is_empty() { HashMap::new() } else { self.consumer.committed(&inputs).await? };
        let committed: HashMap<_, _> =
            committed.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect();
        let processed =
            committed.iter().map(|(partition, committed)| (partition.clone(), committed.offset)).collect();
        let ends = self.restorer.begin(&new, &processed).await?;
        self.restoring = Restoring { tasks: new.into_iter().collect(), committed, ends };
        (self.layout, self.sources_checked) = (Arc::new(layout), Instant::now());
        self.assign_inputs()?;
        self.start_restored().await
    }

    fn begin(&mut self, id: TaskId, layout: &Layout) -> Result<Running> {
        let mut stores = self.restorer.take(id)?;
        let (shared, committed) = (&self.shared, &self.restoring.committed);
        let group = layout.subtopologies.iter().find(|group| group.id == id.subtopology);
        let nodes = &group.expect("a task belongs to a sub-topology").nodes;
        let inputs = layout.tasks[&id].inputs.clone();
        let (topology, application) = (&shared.topology, shared.application_id());
        let of = |topics: &Topics| {
            let reads = |topic: &str| match topics {
                Topics::Names(names) => {
                    names.iter().any(|name| topology.topic_name(application, name) == topic)
                }
                Topics::Pattern(pattern) => matches(pattern, topic),
            };
            let read = inputs.iter().filter(|input| reads(&input.topic));
            read.map(|input| (input.topic.clone(), input.partition.0)).collect()
        };
        let open = |spec: &crate::store::StoreSpec| {
            let store = stores.remove(&spec.name);
            store.ok_or_else(|| Error::store(&spec.name, "it was not restored"))
        };
        let mut task = topology.task(id, nodes, application, &shared.globals, of, open)?;
        task.state.emit_interval = shared.options.emit_interval;
        // A cached record is passed on late, which a window or a join after a repartition would notice.
        let is_ordered = self.stages.iter().any(|stage| stage.needs_one_thread);
        task.state.output_cache_bytes = if is_ordered { 0 } else { self.cache_share() };
        task.state.errors = shared.options.errors.clone();
        task.state.partition_count = self.output.partition_count();
        task.state.max_record_size = shared.options.producer()?.max_request_size;
        for input in &inputs {
            let times =
                committed.get(input).map(|committed| Times::decode(&committed.metadata)).unwrap_or_default();
            task.resume(&input.topic, input.partition.0, times.partition);
            for (store, time) in times.closed {
                let closed = task.state.closed.entry(store).or_insert(time);
                *closed = time.max(*closed);
            }
        }
        task.state.elsewhere = Some((tokio::runtime::Handle::current(), self.news.clone()));
        task.start(now())?;
        Ok(Running {
            id,
            inputs: task
                .waiting()
                .map(|(topic, partition, _)| TopicPartition::new(topic.clone(), partition))
                .collect(),
            ends: Arc::new(task.state.stores.iter().map(|_| AtomicI64::new(-1)).collect()),
            arrivals: task.waiting().map(|_| Arrivals::default()).collect(),
            dropped: vec![0; nodes.len()],
            changed: true,
            changelog_cache: RecordCache::default(),
            task,
        })
    }

    /// The size of each record cache: a task has one for its changelogs, and one for its output.
    fn cache_share(&self) -> usize {
        self.shared.options.cache_bytes / (2 * self.layout.tasks.len().max(1))
    }

    /// Where an input without a committed offset starts; `None` for its beginning.
    async fn reset_offset(&self, input: &TopicPartition) -> Result<Option<Offset>> {
        let reset = self.shared.topology.nodes.iter().find_map(|node| match &node.kind {
            Kind::Source { topics: Topics::Names(names), reset, .. } => {
                names.iter().any(|name| **name == *input.topic).then_some(*reset)?
            }
            Kind::Source { topics: Topics::Pattern(pattern), reset, .. } => {
                matches(pattern, &input.topic).then_some(*reset)?
            }
            _ => None,
        });
        let policy = match reset {
            Some(OffsetReset::Latest) => AutoOffsetReset::Latest,
            None if !self.own.contains_key(&*input.topic) => {
                self.shared.options.consumer()?.auto_offset_reset
            }
            _ => AutoOffsetReset::Earliest,
        };
        let since = match policy {
            AutoOffsetReset::Earliest => return Ok(None),
            AutoOffsetReset::Latest => None,
            AutoOffsetReset::ByDuration(age) => {
                Some(now() - i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
            }
            AutoOffsetReset::None => {
                return Err(Error::Config(format!(
                    "{input} has no committed offset and auto.offset.reset is none"
                )));
            }
        };
        let end = self.consumer.end_offsets(std::slice::from_ref(input)).await?.remove(input);
        let Some(since) = since else { return Ok(end) };
        let mut found = self.consumer.offsets_for_times(&[(input.clone(), since.max(0))]).await?;
        Ok(found.remove(input).flatten().map(|found| found.offset).or(end))
    }

    /// Runs one iteration of poll, process and send.
    async fn work(&mut self) -> Result<()> {
        let is_restoring = !self.restoring.tasks.is_empty();
        if is_restoring {
            self.membership.came_back();
            self.restorer
                .read(if self.is_held_back() { TURN } else { Duration::from_millis(2) }, &self.restoring.ends)
                .await?;
            self.start_restored().await?;
            if self.is_held_back() {
                return Ok(());
            }
        }
        let wait = if self.tasks.values().any(|running| running.task.has_records()) { RECHECK } else { TURN };
        let wait = if is_restoring { Duration::ZERO } else { wait };
        let wait = wait.min(self.shared.options.commits_every().saturating_sub(self.committed.elapsed()));
        let records = tokio::select! {
            biased;
            // A store that is being restored would look as if it lacked keys.
            question = self.questions.recv(), if self.restoring.tasks.is_empty() => {
                if let Some(question) = question {
                    let stores = self.tasks.values_mut().flat_map(|running| &mut running.task.state.stores);
                    (question.ask)(stores.filter(|store| *store.log().store == *question.store).collect());
                }
                Vec::new()
            }
            () = self.news.notified() => Vec::new(),
            records = self.consumer.poll(wait) => records?,
        };
        self.membership.came_back();
        self.shared.metrics.polls.fetch_add(1, Ordering::Relaxed);
        self.receive(records)?;
        self.process_stages().await?;
        self.output.check_deliveries().await?;
        self.pause_full_inputs()?;
        self.restorer.read(Duration::ZERO, &self.restoring.ends).await?;
        self.check_sources().await;
        let requested = self.tasks.values().any(|running| running.task.state.commit_requested);
        if requested || self.committed.elapsed() >= self.shared.options.commits_every() {
            self.commit().await?;
        }
        Ok(())
    }

    fn receive(&mut self, records: Vec<client::ConsumerRecord>) -> Result<()> {
        for of_one in records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic) {
            let last = of_one.last().expect("chunks have records");
            if let Some(sent) = self.own.get_mut(&*last.topic) {
                sent.mark_read(last.partition.0, last.offset);
            }
        }
        let mut last: Option<(TopicPartition, TaskId)> = None;
        for record in records {
            let same = last.as_ref().is_some_and(|(last, _)| {
                last.partition == record.partition && Arc::ptr_eq(&last.topic, &record.topic)
            });
            if !same {
                let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
                last = self.owners.get(&partition).map(|id| (partition, *id));
            }
            let running = last.as_ref().and_then(|(_, id)| self.tasks.get_mut(id));
            if let Some(running) = running {
                running.task.add(input(record))?;
                // A record that is skipped for its timestamp is never processed, but its offset is committed.
                running.changed |= !running.task.has_records();
            }
        }
        Ok(())
    }

    /// Sends what a task has written, except for the changelog records that fit into its cache.
    async fn send(&mut self, running: &mut Running) -> Result<()> {
        self.send_beyond(running, self.cache_share()).await
    }

    async fn send_beyond(&mut self, running: &mut Running, cache_bytes: usize) -> Result<()> {
        if self.cache_share() > 0 {
            let (state, cache) = (&mut running.task.state, &mut running.changelog_cache);
            let is_cacheable = |record: &mut client::Record| {
                state
                    .stores
                    .iter()
                    .any(|store| Arc::ptr_eq(&store.log().topic, &record.topic) && store.is_cacheable())
            };
            state.outbox.extract_if(.., is_cacheable).for_each(|record| cache.put(record));
            state.outbox.extend(std::iter::from_fn(|| cache.evict(cache_bytes)));
        }
        for record in running.task.state.outbox.drain(..) {
            let stores = &running.task.state.stores;
            let store = stores.iter().position(|store| Arc::ptr_eq(&store.log().topic, &record.topic));
            let changelog = store.map(|store| (running.ends.clone(), store));
            let repartition = if changelog.is_none() { self.own.get_mut(&*record.topic) } else { None };
            let receipt = repartition.map(|topic| topic.send(record.timestamp.unwrap_or(0)));
            let is_letter = self.shared.options.errors.dead_letter_topic.as_ref() == Some(&record.topic);
            let result_of = (changelog.is_none() && receipt.is_none() && !is_letter).then_some(running.id);
            let delivered = move |metadata: &RecordMetadata| {
                if let Some((ends, store)) = changelog {
                    ends[store].fetch_max(metadata.offset.0 + 1, Ordering::Relaxed);
                }
                if let Some(receipt) = receipt {
                    receipt.acknowledge(metadata.partition.partition.0, metadata.offset);
                }
            };
            self.output.send(record, result_of, delivered).await?;
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        let committed =
            if self.membership.standing() == Standing::Lost { Ok(()) } else { self.commit().await };
        self.drop_tasks();
        if let Err(error) = self.output.give_up().await {
            tracing::debug!(%error, "cannot abort the transaction; it will time out");
        }
        let kept = self.restorer.commit();
        // A static member does not leave: it keeps its tasks until its session expires.
        if self.shared.options.instance_id.is_none() {
            self.membership.leave().await;
        }
        committed.and(kept)
    }
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
