//! A stream thread: a group member that runs its assigned tasks.
//!
//! ```text
//! join ──► restore ──► poll ──► process ──► send ──┐
//!   ▲                   ▲                          ├─► commit: flush, offsets, stores
//!   └── rebalance       └──────────────────────────┘
//! ```
//! Invariant: offsets are committed after all earlier sends are acknowledged, or in the same transaction
//! (`producer.rs`). Persistent stores are checkpointed afterwards, so a checkpoint is never ahead of its
//! changelog. A turn ends after a time slice, so commits, rebalances and queries wait for one record at most.

mod async_steps;
mod commit_and_purge;
mod new_partitions;
mod offset_reset;
mod placement;
mod scheduler;
mod sending;
mod task_startup;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use client::producer::BatchObserver;
use client::{AutoOffsetReset, Consumer, TopicPartition};
use tokio::sync::{Notify, watch};

use self::sending::{ChangelogEnd, OpenTopic};
use self::task_startup::Restoring;
use super::Shared;
use super::assignor::Info;
use super::event_time_order::{self, Stage};
use super::global_tables::input;
use super::held_changelogs::HeldChangelogs;
use super::interactive_queries::{QueryReceiver, StoreQuery};
use super::membership::{MemberState, Membership};
use super::placement_check::{self, Reliance};
use super::producer::{Output, is_transient, is_unavailable};
use super::repartition_in_flight::InFlight;
use super::restore::Restorer;
use super::task_and_topic_layout::Layout;
use super::task_idling::Arrivals;
use crate::error::{Error, Result};
use crate::record_cache::RecordCache;
use crate::task::{Task, TaskId};

/// The longest wait in one iteration of the thread's loop.
const TURN: Duration = Duration::from_millis(100);

/// How often a buffered record checks whether its wait is over.
const RECHECK: Duration = Duration::from_millis(20);

/// An active task.
struct ActiveTask {
    id: TaskId,
    task: Task,
    /// The task's input partitions, in the order of its queues.
    inputs: Vec<TopicPartition>,
    /// The offset at which each input would resume after a restart, and whether the group has committed it.
    committed: Vec<(i64, bool)>,
    /// The partition count of each input's topic when the group first committed that input.
    first_partition_counts: Vec<i32>,
    /// Whether the offsets must be committed before the first record.
    awaits_first_commit: bool,
    /// The acknowledged end of each store's changelog.
    ends: Vec<ChangelogEnd>,
    /// Whether each store's own changelog has a record.
    has_changelog_records: Vec<bool>,
    /// When the buffered records of each input arrived.
    arrivals: Vec<Arrivals>,
    /// The dropped-record counts already reported to the metrics.
    dropped: Vec<u64>,
    /// Whether the task needs a commit.
    changed: bool,
    /// The time of the oldest commit that the files of the task's stores do not contain yet.
    unsaved_since: Option<Instant>,
    changelog_cache: RecordCache,
}

/// The state of one stream thread.
pub(crate) struct Worker {
    shared: Arc<Shared>,
    /// The thread's number, counted from 1.
    number: usize,
    membership: Membership,
    consumer: Consumer,
    output: Output,
    restorer: Restorer,
    layout: Arc<Layout>,
    /// The input topics whose keys are checked.
    relied_on: BTreeMap<String, Reliance>,
    layout_changes: watch::Receiver<Arc<Layout>>,
    /// When the committed stream times of the standby tasks were last read.
    standby_times_read: Instant,
    /// The changelog records that wait for the output before them to be acknowledged.
    held: HeldChangelogs<dyn BatchObserver>,
    /// The topics written since a batch of `held` or `own` last ended.
    open_topics: Vec<OpenTopic>,
    restoring: Restoring,
    tasks: BTreeMap<TaskId, ActiveTask>,
    /// The active task that reads each input partition.
    owners: HashMap<TopicPartition, TaskId>,
    query_receiver: QueryReceiver,
    /// Notified when an async operator's future completes.
    completed_calls: Arc<Notify>,
    /// The sequence number of the last record that a task with async operators has admitted.
    sequence: u64,
    schedule: scheduler::Schedule,
    /// When the last commit ended.
    committed: Instant,
    /// The records in flight to each topic that one stage writes and another reads.
    own: BTreeMap<String, InFlight>,
    /// When the processed records of the repartition topics were last deleted.
    purged: Instant,
    stages: Arc<[Stage]>,
    /// The progress of each stage, indexed by sub-topology.
    progress: Vec<scheduler::Progress>,
    paused: HashSet<TopicPartition>,
    /// The end of each input before the partition counts were last checked.
    checked_ends: HashMap<TopicPartition, i64>,
    /// Since when work has been aborted without a commit in between.
    stalled: Option<Instant>,
}

impl Worker {
    /// Creates the state and the clients of the stream thread `number`, counted from 1. The thread has no tasks until
    /// it joins the group.
    pub(crate) async fn new(
        shared: Arc<Shared>,
        number: usize,
        query_receiver: QueryReceiver,
    ) -> Result<Self> {
        // The consumer only reads the partitions that it is given. The thread itself joins the group, commits the
        // offsets and applies the reset policies.
        let consumer = shared.options.consumer()?.map(|options| {
            options
                .group_id(shared.application_id())
                .auto_commit(false)
                .auto_offset_reset(AutoOffsetReset::None)
        });
        let consumer = consumer.build().await?;
        shared.options.decompression_limit.into_iter().for_each(|bytes| consumer.limit_decompression(bytes));
        let output = Output::open(&shared, number).await?;
        // Use a separate connection: JoinGroup blocks later requests on it until the rebalance completes.
        let cluster = shared.options.connect().await?;
        Ok(Self {
            number,
            membership: Membership::new(&shared, number, cluster)?,
            consumer,
            output,
            restorer: Restorer::new(shared.clone()).await?,
            layout: Arc::default(),
            relied_on: BTreeMap::new(),
            layout_changes: shared.layout.subscribe(),
            standby_times_read: Instant::now(),
            held: HeldChangelogs::default(),
            open_topics: Vec::new(),
            restoring: Restoring::default(),
            tasks: BTreeMap::new(),
            owners: HashMap::new(),
            query_receiver,
            completed_calls: Arc::default(),
            sequence: 0,
            schedule: scheduler::Schedule::default(),
            committed: Instant::now(),
            own: BTreeMap::new(),
            stages: Arc::default(),
            progress: Vec::new(),
            paused: HashSet::new(),
            checked_ends: HashMap::new(),
            purged: Instant::now(),
            stalled: None,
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
            if let Err(error) = self.recover(error) {
                self.shared.fail(error);
                self.close_dirty().await;
                break;
            }
            self.membership.rejoin();
            tokio::time::sleep(TURN).await;
        }

        let stopped = self.stop().await;
        self.publish_state(false);
        if let Err(error) = stopped {
            self.shared.fail(error);
        }
    }

    /// Prepares to repeat the work since the last commit, or returns the error if that cannot help.
    fn recover(&mut self, error: Error) -> Result<()> {
        if !is_transient(&error) {
            return Err(error);
        }
        tracing::warn!(thread = self.number, %error, "restarting tasks from their last commit");
        if is_unavailable(&error) {
            // An outage of the cluster may last for any time, so it does not count towards `task.timeout.ms`.
            self.stalled = None;
        }
        self.abort_work(&error.to_string())
    }

    /// Drops the tasks' uncommitted work. Fails if work has been aborted without a commit for `task.timeout.ms`.
    fn abort_work(&mut self, cause: &str) -> Result<()> {
        self.drop_tasks();
        let repeated_for = self.stalled.map(|since| since.elapsed());
        self.stalled.get_or_insert_with(Instant::now);
        self.publish_state(false);
        match repeated_for.filter(|time| *time >= self.shared.options.task_timeout) {
            None => Ok(()),
            Some(time) => Err(Error::Config(format!(
                "the same work was aborted for {} s (task.timeout.ms): {cause}. One record may take longer than \
                 transaction.timeout.ms or max.poll.interval.ms",
                time.as_secs()
            ))),
        }
    }

    /// Closes all tasks without a commit, because after an error their offsets and state may be ahead of the delivered
    /// output. Only the dead letters are still sent.
    async fn close_dirty(&mut self) {
        let topic = self.shared.options.errors.dead_letter_topic.as_ref();
        let unsent = self.tasks.values_mut().flat_map(|running| running.task.state.outbox.drain(..));
        for letter in unsent.filter(|record| Some(&record.topic) == topic) {
            if let Err(error) = self.output.send_dead_letter(letter).await {
                tracing::warn!(%error, "cannot send a dead letter");
            }
        }

        self.drop_tasks();
        self.output.flush().await;
    }

    fn stops(&self) -> bool {
        *self.shared.stop.borrow()
    }

    /// Publishes whether the thread is running, which it is not while it repeats aborted work.
    fn publish_state(&self, has_tasks_restored: bool) {
        let runs = has_tasks_restored
            && self.stalled.is_none()
            && self.membership.member_state() != MemberState::Lost;
        self.shared.metrics.set_thread_running(self.number, runs);
    }

    /// Runs one iteration of the thread's loop: processes records, or else rejoins the group.
    async fn turn(&mut self) -> Result<()> {
        match self.membership.member_state() {
            MemberState::Member => self.work().await,
            MemberState::Rebalancing => {
                self.commit().await?;
                self.checkpoint(Duration::ZERO)?;
                self.join_and_assign().await
            }
            MemberState::Lost => {
                if self.tasks.values().any(|running| running.changed) {
                    self.abort_work("the thread lost its membership")?;
                }
                self.drop_tasks();
                self.join_and_assign().await
            }
        }
    }

    /// Closes the tasks without committing, because another member may already own them.
    fn drop_tasks(&mut self) {
        self.shared.metrics.tasks_closed.fetch_add(self.tasks.len() as u64, Ordering::Relaxed);
        self.tasks.clear();
        self.restoring = Restoring::default();
        self.owners.clear();
        self.held = HeldChangelogs::default();
        self.open_topics.clear();
    }

    /// Joins the group, applies the new assignment, and starts restoring the new tasks.
    async fn join_and_assign(&mut self) -> Result<()> {
        // The thread does not count as running until its tasks are restored.
        self.publish_state(false);
        // An open transaction belongs to lost tasks. Abort it, because it blocks their restoration.
        self.output.abort_transaction().await?;

        let info = Info {
            process: self.shared.process.id.clone(),
            active: self.tasks.keys().copied().collect(),
            standby: self.restorer.tasks().copied().collect(),
            server: self.shared.options.server.clone(),
        };
        let (share, layout) = tokio::select! {
            joined = self.membership.join(&self.shared, &info) => joined?,
            () = self.shared.stopped() => return Ok(()),
        };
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

        *self.shared.hosts.lock() = share.hosts_seen_by(&info.process);
        self.stages = event_time_order::plan(&layout.subtopologies, self.shared.options.output_order).into();
        self.progress.resize_with(layout.subtopologies.len(), Default::default);
        self.consumer.resume(&self.paused.drain().collect::<Vec<_>>())?;

        // Close the tasks that were revoked. A task that has gained or lost an input is closed too, and starts again.
        let is_closed = |id: &TaskId, running: &mut ActiveTask| {
            !share.active.contains(id)
                || layout.tasks[id].inputs.len() != running.inputs.len()
                || layout.tasks[id].inputs.iter().any(|input| !running.inputs.contains(input))
        };
        let closed = self.tasks.extract_if(.., is_closed).count();
        self.shared.metrics.tasks_closed.fetch_add(closed as u64, Ordering::Relaxed);

        // The consumer now reads only the inputs of the tasks that keep running. Those of new tasks follow once they
        // are restored.
        self.assign_inputs()?;

        // `own` tracks the records in flight to the topics that one stage writes and another reads. It keeps only the
        // partitions that this thread still reads.
        self.open_topics.clear();
        for topic in self.stages.iter().flat_map(|stage| stage.writers.keys()) {
            let is_running =
                |partition| self.owners.contains_key(&TopicPartition::new(topic.as_str(), partition));
            self.own.entry(topic.clone()).or_default().retain(is_running);
        }

        // Open the stores of the new active tasks and of the standbys, and begin to restore them.
        self.restorer.keep(|id| share.active.contains(id) || share.standby.contains(id))?;
        let new: Vec<TaskId> =
            share.active.iter().filter(|id| !self.tasks.contains_key(id)).copied().collect();
        for id in new.iter().chain(&share.standby) {
            self.restorer.add(*id, &layout).await?;

            // Opening many stores can take long, which must not count against `max.poll.interval.ms`.
            self.membership.record_poll();
        }

        // These are the input topics for which the state depends on the partition that each key is in.
        self.relied_on =
            placement_check::relied_on(&self.shared.topology, self.shared.application_id(), &layout);
        self.layout = layout;
        let committed = self.committed_offsets(&new).await?;
        let ends = self.restorer.begin(&new, &self.layout, &committed).await?;
        self.restoring = Restoring { tasks: new.into_iter().collect(), committed, ends };
        self.start_restored().await
    }

    /// Runs one iteration of poll, process and send.
    async fn work(&mut self) -> Result<()> {
        // `topic_watch` publishes a new layout when the topics change. Other partitions mean other tasks, which need a
        // rebalance.
        if self.layout_changes.has_changed().unwrap_or(false)
            && !self.layout_changes.borrow_and_update().has_partitions_of(&self.layout)
        {
            tracing::info!(
                application = self.shared.application_id(),
                "the source topics have other partitions"
            );
            self.membership.rejoin();
            return Ok(());
        }

        // Processing waits for the restoration if no task runs yet, or if the order across tasks matters. Otherwise
        // the restoration gets only a short wait, so that it does not delay the running tasks.
        let is_restoring = !self.restoring.tasks.is_empty();
        if is_restoring {
            self.membership.record_poll();
            self.restorer
                .read(
                    if self.waits_for_restoration() { TURN } else { Duration::from_millis(2) },
                    &self.restoring.ends,
                )
                .await?;
            self.start_restored().await?;
            if self.waits_for_restoration() {
                return Ok(());
            }
        }

        // Such a task must commit its offsets before it processes its first record.
        if self.tasks.values().any(|running| running.awaits_first_commit) {
            return self.commit().await;
        }

        // The poll waits long only if no record is buffered or pending. It does not wait at all during a restoration
        // or if the last turn left work, and never past the next commit.
        let is_idle =
            !self.tasks.values().any(|running| running.task.has_records() || running.task.has_pending());
        let wait = if is_idle { TURN } else { RECHECK };
        let wait = if is_restoring || self.schedule.has_more { Duration::ZERO } else { wait };
        let wait = wait
            .min(self.shared.options.effective_commit_interval().saturating_sub(self.committed.elapsed()));

        // The poll comes first, so that a stream of queries cannot keep records from being fetched.
        let (mut query, mut records) = (None, Ok(Vec::new()));
        tokio::select! {
            biased;
            polled = self.consumer.poll(wait) => records = polled,
            Some(received) = self.query_receiver.recv(), if self.restoring.tasks.is_empty() => query = Some(received),
            () = self.completed_calls.notified() => {}
            () = self.shared.stopped() => return Ok(()),
            () = std::future::ready(()), if wait.is_zero() => {}
        }
        self.membership.record_poll();
        self.shared.metrics.polls.fetch_add(1, Ordering::Relaxed);
        self.answer_queries(query);

        match records {
            Ok(records) => {
                let has_new_partitions = self.check_partition_counts(&records).await?;
                self.receive(records)?;
                if has_new_partitions {
                    self.membership.rejoin();
                    return Ok(());
                }
            }
            Err(error) => self.reset_out_of_range(error).await?,
        }

        self.process_stages().await?;
        self.answer_queries(None);

        // Send the changelog records whose preceding output has been acknowledged, and pause the inputs whose buffers
        // are full. Then let the standbys read their changelogs, without waiting, and learn their committed stream
        // times.
        self.release_changelogs().await?;
        self.pause_full_inputs()?;
        self.restorer.read(Duration::ZERO, &self.restoring.ends).await?;
        self.advance_standbys().await;

        // `held` has the changelog records that wait for the output before them to be acknowledged.
        let requested =
            self.held.is_full() || self.tasks.values().any(|running| running.task.state.commit_requested);
        let is_due = requested || self.committed.elapsed() >= self.shared.options.effective_commit_interval();
        if is_due && self.membership.member_state() != MemberState::Lost {
            self.commit().await?;
        }

        // `stalled` is set while work has been aborted without a commit since. The thread now counts as running again.
        if self.stalled.is_some() && self.is_caught_up() {
            self.stalled = None;
            self.publish_state(true);
        }
        Ok(())
    }

    /// Returns whether there is no work left to repeat.
    fn is_caught_up(&self) -> bool {
        let is_done = |running: &ActiveTask| {
            !(running.changed || running.task.has_records() || running.task.has_pending())
                && running.inputs.iter().all(|input| self.consumer.lag(input) == Some(0))
        };
        self.membership.member_state() == MemberState::Member
            && self.restoring.tasks.is_empty()
            && self.tasks.values().all(is_done)
    }

    /// Answers the waiting queries. While a store is being restored they keep waiting, because the store would seem to
    /// lack keys.
    fn answer_queries(&mut self, first: Option<StoreQuery>) {
        let waiting = if self.restoring.tasks.is_empty() { self.query_receiver.len() } else { 0 };
        for query in first.into_iter().chain((0..waiting).map_while(|_| self.query_receiver.try_recv().ok()))
        {
            let stores = self.tasks.values_mut().flat_map(|running| &mut running.task.state.stores);
            (query.ask)(stores.filter(|store| *store.log().store == *query.store).collect());
        }
    }

    /// Checks the placement of fetched records, and adds them to the queues of their tasks.
    fn receive(&mut self, records: Vec<client::ConsumerRecord>) -> Result<()> {
        for partition_records in records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic) {
            let last = partition_records.last().expect("chunks have records");
            if let Some(sent) = self.own.get_mut(&*last.topic) {
                sent.mark_read(last.partition.0, last.offset);
            }
            self.check_placement(partition_records)?;
        }

        let received_at = now();
        let mut last: Option<(TopicPartition, TaskId)> = None;
        for record in records {
            let is_same_partition = last.as_ref().is_some_and(|(last, _)| {
                last.partition == record.partition && Arc::ptr_eq(&last.topic, &record.topic)
            });
            if !is_same_partition {
                let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
                last = self.owners.get(&partition).map(|id| (partition, *id));
            }
            let running = last.as_ref().and_then(|(_, id)| self.tasks.get_mut(id));
            if let Some(running) = running {
                // The task checks the record's timestamp against the current wall-clock time.
                running.task.state.now = received_at;
                running.task.add(input(record))?;
            }
        }
        Ok(())
    }

    /// Commits unless the tasks were lost, closes the tasks, and leaves the group.
    async fn stop(&mut self) -> Result<()> {
        let committed =
            if self.membership.member_state() == MemberState::Lost { Ok(()) } else { self.commit().await };
        let committed = committed.and_then(|()| self.checkpoint(Duration::ZERO));

        self.drop_tasks();
        if let Err(error) = self.output.abort_transaction().await {
            tracing::debug!(%error, "cannot abort the transaction; it will time out");
        }
        let standbys_saved = self.restorer.commit();

        // A static member that does not leave keeps its tasks until its session expires.
        if self.shared.options.instance_id.is_none() || self.shared.options.leave_group_on_close {
            self.membership.leave().await;
        }
        committed.and(standbys_saved)
    }
}

/// Returns the wall-clock time in milliseconds since the epoch.
pub(super) fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
