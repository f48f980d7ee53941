//! The reconciliation loop: starts and stops this worker's connectors and tasks, and writes their statuses.

mod permits;
mod restart_backoff;
mod status_updates;
mod task_history;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::clock::now_ms;
use reports::findings::Finding;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{AssignedWork, Assignment, Forward, Herder, LeaderRequest};
use crate::config::Properties;
use crate::error::{Error, Result};
use crate::plugin::Plugin;
use crate::status::{State, Status, TaskId};
use crate::store::{RestartRequest, Snapshot, Target};
use crate::worker::{
    ConnectorEvent, Listener, RunningConnector, RunningTask, TargetState, TaskHealth, TaskSetup,
    start_connector, start_task,
};
use permits::{Clearance, Permits};
use task_history::TaskHistory;

/// An event or request that does not come through the config store.
pub(super) enum Message {
    /// An event of a connector. The number identifies the connector's instance, so that events of earlier instances
    /// are ignored.
    Connector(String, u64, ConnectorEvent),
    /// A connector ended.
    ConnectorEnded(String, u64, Result<()>),
    /// A task ended.
    TaskEnded(TaskId, u64, Result<()>),
    /// Restart a task, and reply once its previous instance has stopped and its status is updated.
    RestartTask(TaskId, oneshot::Sender<()>),
    /// A task's new status. Statuses go through this queue so that they are written in order.
    TaskStatus(TaskId, u64, Status),
    /// The warnings or findings of a task have changed.
    Warned(TaskId, u64),
    /// A task used a topic.
    Topic(TaskId, String),
}

/// A connector or task that is running, or is stopped and may restart.
struct Entry<T, C> {
    /// The configuration that the instance was started with. A change requires a restart.
    spec: C,
    /// Identifies this instance among all that the worker has started.
    number: u64,
    phase: Phase<T>,
    /// Consecutive failures, reset after a long enough run.
    failures: u32,
    /// When the instance was started.
    since: Instant,
}

enum Phase<T> {
    Up(T, JoinHandle<()>),
    /// Stopped, with the time of the restart if one is scheduled.
    Down(Option<Instant>),
}

/// The backoff after the leader failed to write a connector's task configs.
const TASK_CONFIG_RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// What a connector is started with: its configuration, its target state and its owner's clearance.
type ConnectorSpec = (Properties, Target, Clearance);
/// What a task is started with: the connector's configuration, the task's configuration and the owner's clearance.
type TaskSpec = (Properties, Properties, Clearance);

/// The state of the reconciliation loop: everything that runs on this worker.
struct Reconciler {
    herder: Herder,
    forward: Forward,
    connectors: BTreeMap<String, Entry<RunningConnector, ConnectorSpec>>,
    tasks: BTreeMap<TaskId, Entry<Arc<RunningTask>, TaskSpec>>,
    histories: BTreeMap<TaskId, TaskHistory>,
    /// The findings that remain of each task that has just been stopped, until its status is written.
    remaining: BTreeMap<TaskId, Vec<Finding>>,
    /// The connectors that have failed, until they generate task configs again.
    failing: BTreeMap<String, TaskHealth>,
    connector_permits: Permits,
    task_permits: Permits,
    /// The last restart request that was applied, by connector.
    restarts: BTreeMap<String, u64>,
    /// The number of the instance that was started last.
    last_instance: u64,
    /// The latest unwritten status of each connector and task. These statuses are written in one batch.
    pending_statuses: StatusBatch,
    /// The last status that this worker has tried to write for each of its connectors and tasks.
    written_statuses: StatusBatch,
}

#[derive(Default)]
struct StatusBatch {
    connectors: BTreeMap<String, Status>,
    tasks: BTreeMap<TaskId, Status>,
}

/// Runs the reconciliation loop until `ended` is set.
pub(super) async fn run(
    herder: Herder,
    forward: Forward,
    mut messages: mpsc::UnboundedReceiver<Message>,
    mut ended: watch::Receiver<bool>,
) {
    let mut configs = herder.shared.configs.watch();
    let mut assignment = herder.shared.assignment.clone();
    // Ignore restart requests from before this worker started.
    let restarts =
        configs.borrow().restarts.iter().map(|(name, request)| (name.clone(), request.number)).collect();
    let mut reconciler = Reconciler {
        herder,
        forward,
        connectors: BTreeMap::new(),
        tasks: BTreeMap::new(),
        histories: BTreeMap::new(),
        remaining: BTreeMap::new(),
        failing: BTreeMap::new(),
        connector_permits: Permits::default(),
        task_permits: Permits::default(),
        restarts,
        last_instance: 0,
        pending_statuses: StatusBatch::default(),
        written_statuses: StatusBatch::default(),
    };

    loop {
        let snapshot = configs.borrow_and_update().clone();
        let assigned = assignment.borrow_and_update().clone();
        reconciler.reconcile(&snapshot, &assigned).await;

        // `done` tells the waiting group member which assignment has been fully applied.
        reconciler.herder.shared.done.send_replace(assigned);

        let next_start = reconciler.next_start();

        // The next pass begins after a message, a change of the configs or the assignment, or a new check of the
        // owners' permissions. It also begins when the store has another status than this worker wrote, and when a
        // restart is due.
        tokio::select! {
            Some(message) = messages.recv() => {
                reconciler.handle(message).await;
                while let Ok(message) = messages.try_recv() {
                    reconciler.handle(message).await;
                }
                reconciler.write_statuses().await;
            }
            Ok(()) = configs.changed() => {}
            Ok(()) = assignment.changed() => {}
            () = reconciler.herder.owners().refreshed() => {}
            () = reconciler.status_overwritten() => {}
            () = tokio::time::sleep_until(next_start) => {}
            () = async { drop(ended.wait_for(|ended| *ended).await) } => break,
        }
    }

    // Reconciling with an empty state stops all connectors and tasks.
    reconciler
        .reconcile(&Snapshot::default(), &Assignment { work: AssignedWork::Nothing, ..Assignment::default() })
        .await;
}

impl AssignedWork {
    fn has_connector(&self, name: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Of { connectors, .. } => connectors.contains(name),
        }
    }

    fn has_task(&self, id: &TaskId) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Of { tasks, .. } => tasks.contains(id),
        }
    }
}

impl Reconciler {
    /// Stops what is unassigned or has a changed configuration, and starts what is missing.
    async fn reconcile(&mut self, snapshot: &Snapshot, assigned: &Assignment) {
        // A restart request only stops its connector or tasks. They are started again below, like any that are
        // missing.
        self.restart(snapshot, assigned).await;
        let connectors = self.assigned_connectors(snapshot, assigned).await;
        let tasks = self.assigned_tasks(snapshot, assigned).await;

        // Tasks stop before their connectors, and everything stops before anything starts.
        let gone = self.tasks.iter().filter(|(id, entry)| tasks.get(id) != Some(&entry.spec));
        let gone = Vec::from_iter(gone.map(|(id, _)| id.clone()));
        // A restart on request and a new configuration end the warnings about data. A move to another worker does not.
        let moving = gone.iter().filter(|id| !tasks.contains_key(id));
        let remaining = Vec::from_iter(moving.map(|id| (id.clone(), self.warnings_about_data(id))));
        self.end_tasks(gone).await;
        self.remaining.extend(remaining);

        let gone = self.connectors.iter().filter(|(name, entry)| connectors.get(*name) != Some(&entry.spec));
        let gone = gone.map(|(name, _)| name.clone()).collect();
        self.end_connectors(gone).await;
        self.delete_stale_statuses(snapshot, assigned).await;

        // Starting is idempotent: what already runs, or waits for its restart, is not started again.
        for (name, spec) in connectors {
            self.start_connector(name, spec);
        }
        for (id, spec) in tasks {
            let wanted = if snapshot.target(&id.connector) == Target::Started {
                TargetState::Run
            } else {
                TargetState::Pause
            };
            self.start_task(id, spec, wanted, assigned.generation);
        }

        // If the store has another status than this worker last wrote for one of its connectors or tasks, the worker's
        // own is queued again.
        self.repeat_overwritten();
        // Write statuses now: once this returns, revoked work may start elsewhere, and that status must come
        // last.
        self.write_statuses().await;
    }

    async fn assigned_connectors(
        &mut self,
        snapshot: &Snapshot,
        assigned: &Assignment,
    ) -> BTreeMap<String, ConnectorSpec> {
        let configs: BTreeMap<_, _> =
            snapshot.connectors.iter().filter(|(name, _)| assigned.work.has_connector(name)).collect();
        let mut clearances =
            self.connector_permits.update(&self.herder, configs.clone(), &snapshot.owners).await;
        let spec = |(name, config): (&String, &Properties)| {
            (
                name.clone(),
                (config.clone(), snapshot.target(name), clearances.remove(name).unwrap_or_default()),
            )
        };
        configs.into_iter().map(spec).collect()
    }

    async fn assigned_tasks(
        &mut self,
        snapshot: &Snapshot,
        assigned: &Assignment,
    ) -> BTreeMap<TaskId, TaskSpec> {
        let (none, mut tasks, mut configs) = (Properties::new(), BTreeMap::new(), BTreeMap::new());
        for name in snapshot.connectors.keys().filter(|name| snapshot.target(name) != Target::Stopped) {
            let applied = snapshot.applied.get(name).unwrap_or(&none);
            for (number, task) in snapshot.tasks_of(name).iter().enumerate() {
                let id = TaskId::new(name.clone(), number);
                if assigned.work.has_task(&id) {
                    tasks.insert(id, (applied.clone(), task.clone(), Clearance::default()));
                    configs.insert(name, applied);
                }
            }
        }

        let clearances = self.task_permits.update(&self.herder, configs, &snapshot.applied_owners).await;
        for (id, (.., clearance)) in &mut tasks {
            *clearance = clearances.get(&id.connector).cloned().unwrap_or_default();
        }
        tasks
    }

    /// Applies the restart requests in the config store.
    async fn restart(&mut self, snapshot: &Snapshot, assigned: &Assignment) {
        for (name, request) in &snapshot.restarts {
            let done = self.restarts.insert(name.clone(), request.number).unwrap_or(0);
            if done >= request.number {
                continue;
            }
            let RestartRequest { include_tasks, only_failed, .. } = *request;
            let due = |down: bool| down || !only_failed;
            if assigned.work.has_connector(name)
                && self.connectors.get(name).is_some_and(|entry| due(entry.is_down()))
            {
                self.end_connectors(vec![name.clone()]).await;
            }

            if include_tasks {
                let tasks =
                    self.tasks.iter().filter(|(id, entry)| id.connector == *name && due(entry.is_down()));
                let tasks = tasks.map(|(id, _)| id.clone()).collect();
                self.end_tasks(tasks).await;
                self.task_permits.forget_if_denied(name);
            }
        }

        self.restarts.retain(|name, _| snapshot.restarts.contains_key(name));
    }

    /// Stops tasks concurrently, and waits for up to `task.shutdown.graceful.timeout.ms`.
    async fn end_tasks(&mut self, ids: Vec<TaskId>) {
        let graceful = self.herder.shared.worker.values().millis("task.shutdown.graceful.timeout.ms");
        let deadline = Instant::now() + graceful;
        service_runtime::suspension::resume(|work| ids.iter().any(|id| id.connector == work));

        // All tasks are asked to stop before the first is awaited, so that they stop concurrently.
        let ending: Vec<_> = ids.into_iter().filter_map(|id| Some((self.tasks.remove(&id)?, id))).collect();
        for (entry, _) in &ending {
            if let Phase::Up(task, _) = &entry.phase {
                task.want(TargetState::Stop);
            }
        }

        for (entry, id) in ending {
            self.histories.remove(&id);
            self.remaining.insert(id.clone(), Vec::new());
            self.observed(|observed| drop(observed.remove(&id)));
            if let Phase::Up(_, mut ended) = entry.phase {
                if tokio::time::timeout_at(deadline, &mut ended).await.is_err() {
                    tracing::warn!(task = %id, "the task did not stop in time and is abandoned");
                    // Aborting marks the task's thread as abandoned, after which it writes nothing more.
                    ended.abort();
                }
                self.queue_task_status(&id, State::Unassigned, None);
            }
        }
    }

    /// Stops connectors concurrently, and waits for up to `task.shutdown.graceful.timeout.ms`.
    async fn end_connectors(&mut self, names: Vec<String>) {
        let graceful = self.herder.shared.worker.values().millis("task.shutdown.graceful.timeout.ms");
        let deadline = Instant::now() + graceful;
        service_runtime::suspension::resume(|work| names.iter().any(|name| name == work));

        let mut ending = Vec::new();
        for name in names {
            self.failing.remove(&name);
            // Dropping the handle stops the connector.
            if let Some(Entry { phase: Phase::Up(_, ended), .. }) = self.connectors.remove(&name) {
                ending.push((name, ended));
            }
        }

        for (name, mut ended) in ending {
            if tokio::time::timeout_at(deadline, &mut ended).await.is_err() {
                tracing::warn!(connector = name, "the connector did not stop in time and is abandoned");
                ended.abort();
            }
            self.queue_connector_status(&name, State::Unassigned, None);
        }
    }

    /// Deletes the statuses of connectors and tasks that no longer exist. Only the leader does this.
    async fn delete_stale_statuses(&mut self, snapshot: &Snapshot, assigned: &Assignment) {
        if assigned.leader.is_some() || assigned.work == AssignedWork::Nothing {
            return;
        }
        let statuses = &self.herder.shared.statuses;
        for name in statuses.connectors() {
            let forgotten = if !snapshot.connectors.contains_key(&name) {
                statuses.forget(&name).await
            } else {
                let task_count = snapshot.tasks_of(&name).len();
                let gone = statuses.tasks(&name).into_keys().filter(|task| *task >= task_count);
                let gone: BTreeMap<_, _> = gone.map(|task| (TaskId::new(name.clone(), task), None)).collect();
                if gone.is_empty() { Ok(()) } else { statuses.set(BTreeMap::new(), gone).await }
            };
            if let Err(error) = forgotten {
                tracing::warn!(connector = name, %error, "a status cannot be removed");
            }
        }
    }

    /// Returns the time of the next scheduled restart, or a distant time if there is none.
    fn next_start(&self) -> Instant {
        let connectors = self.connectors.values().map(Entry::restart_at);
        let starts = connectors.chain(self.tasks.values().map(Entry::restart_at)).flatten();
        starts.min().unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))
    }

    /// Starts a connector, unless it is running or its restart is not due.
    fn start_connector(&mut self, name: String, spec: ConnectorSpec) {
        let (failures, since) = match self.connectors.get(&name) {
            Some(entry) if !entry.is_due() => return,
            Some(entry) => (entry.failures, entry.since),
            None => (0, Instant::now()),
        };

        self.last_instance += 1;
        let number = self.last_instance;
        let (config, target, Clearance { denial, .. }) = spec.clone();
        let entry_in = |phase| Entry { spec: spec.clone(), number, phase, failures, since };

        // A connector that is paused or stopped, or whose owner lacks a permission (`denial`), only gets a status.
        // `Phase::Down(None)` means that no restart is scheduled.
        if target != Target::Started || denial.is_some() {
            let state = if target == Target::Stopped { State::Stopped } else { State::Paused };
            self.connectors.insert(name.clone(), entry_in(Phase::Down(None)));
            self.queue_connector_status(&name, state, denial.filter(|_| state == State::Paused));
            return;
        }

        let herder = &self.herder.shared;
        let prepared = plugin_of(herder.plugins, &config)
            .and_then(|plugin| Ok((plugin, herder.providers.resolve(&config)?)));
        let (plugin, resolved) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                // The error goes through the message queue, so that it is handled like the failure of a running
                // connector.
                self.connectors.insert(name.clone(), entry_in(Phase::Down(None)));
                let _ = herder.messages.send(Message::ConnectorEnded(name, number, Err(error)));
                return;
            }
        };

        let (messages, connector) = (herder.messages.clone(), name.clone());
        let on_event = move |event| drop(messages.send(Message::Connector(connector.clone(), number, event)));

        // `with_release` adds the release that created the connector, which selects its defaults.
        let resolved = self.herder.with_release(&name, resolved);
        let (running, ended) = start_connector(&name, plugin, resolved, herder.offsets.clone(), on_event);
        let (messages, connector) = (herder.messages.clone(), name.clone());
        let ended = tokio::spawn(async move {
            let result = ended.await;
            let _ = messages.send(Message::ConnectorEnded(connector, number, result));
        });

        // `failing` has the health of a connector that failed earlier. That health now records that the restart has
        // begun.
        if let Some(health) = self.failing.get(&name) {
            health.start(now_ms());
        }
        let entry = Entry { since: Instant::now(), ..entry_in(Phase::Up(running, ended)) };
        self.connectors.insert(name.clone(), entry);

        // A connector that has run before shows as restarting until it reports its start.
        if self.herder.shared.statuses.connector(&name).is_some() {
            self.queue_connector_status(&name, State::Restarting, None);
        }
    }

    /// Starts a task, unless its restart is not due. A task that is already running only gets its target state. `spec`
    /// has the connector's configuration (`.0`), the task's (`.1`) and the owner's clearance (`.2`). `generation` is
    /// the group's generation, for the task's statuses.
    fn start_task(&mut self, id: TaskId, spec: TaskSpec, wanted: TargetState, generation: i32) {
        let failures = match self.tasks.get(&id) {
            Some(Entry { phase: Phase::Up(task, _), .. }) => return task.want(wanted),
            Some(entry) if !entry.is_due() => return,
            Some(entry) => entry.failures,
            None => 0,
        };

        self.last_instance += 1;
        let number = self.last_instance;
        let since = Instant::now();

        // A task whose owner lacks a permission stays paused, with no restart scheduled.
        if let Some(denial) = spec.2.denial.clone() {
            tracing::warn!(task = %id, "the task is {}", denial.trim_end());
            self.queue_task_status(&id, State::Paused, Some(denial));
            self.tasks.insert(id, Entry { spec, number, phase: Phase::Down(None), failures, since });
            return;
        }

        let herder = &self.herder.shared;
        let prepared = plugin_of(herder.plugins, &spec.0).and_then(|plugin| {
            Ok((plugin, herder.providers.resolve(&spec.0)?, herder.providers.resolve(&spec.1)?))
        });
        let (plugin, connector, task) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                // The error goes through the message queue, so that it is handled like the failure of a running task.
                let entry = Entry { spec, number, phase: Phase::Down(None), failures, since };
                self.tasks.insert(id.clone(), entry);
                let _ = herder.messages.send(Message::TaskEnded(id, number, Err(error)));
                return;
            }
        };

        let configs = (spec.0.clone(), spec.1.clone());

        // With exactly-once support, a source task fences the connector's earlier tasks before it starts.
        let fence = self.herder.fence_of(&self.forward, &id, &configs).filter(|_| plugin.is_source());
        let listener = TaskListener { herder: self.herder.clone(), number, plugin, generation };

        // `with_release` adds the release that created the connector, which selects its defaults.
        let connector = self.herder.with_release(&id.connector, connector);

        // The history outlasts automatic restarts. A new one takes over the warnings from the task's last status.
        let new_history = || {
            let earlier = self.remaining.remove(&id).unwrap_or_else(|| herder.statuses.remarks(&id).findings);
            let history = TaskHistory::new(&id.connector, &connector);
            history.warnings.health.inherit(earlier);
            history
        };
        let history = self.histories.entry(id.clone()).or_insert_with(new_history).clone();

        // The warning about restarts says that the task fails repeatedly, so the restart after a single failure is not
        // counted.
        if failures > 1 {
            history.warnings.count_restart();
        }

        let setup = TaskSetup {
            id: id.clone(),
            plugin,
            worker: herder.worker.clone(),
            connector,
            task,
            offsets: herder.offsets.clone(),
            fence,
            lease: herder.lease.clone(),
            permit: self.task_permits.of(&id.connector),
            listener: Arc::new(listener),
            warnings: history.warnings.clone(),
            health: history.warnings.health.clone(),
        };

        // `watch` compares the task's warnings and findings with `at_start`, and calls `publish` when they change.
        // They are only compared, so `str::to_owned` stands in for the removal of secrets.
        let at_start = history.remarks(&str::to_owned);
        let (running, ended) = start_task(setup, wanted);
        let (messages, task_id) = (herder.messages.clone(), id.clone());
        let ended = tokio::spawn(async move {
            let publish = || drop(messages.send(Message::Warned(task_id.clone(), number)));
            let result = tokio::select! {
                result = ended => result,
                never = history.watch(at_start, publish) => match never {},
            };
            let _ = messages.send(Message::TaskEnded(task_id, number, result));
        });

        if herder.statuses.task(&id).is_some() {
            // Until the task runs, its status shows its new worker.
            let status = self.herder.status(&id.connector, State::Restarting, None, generation);
            self.pending_statuses.tasks.insert(id.clone(), status);
        }

        // The observed tasks are those whose metrics and progress the REST API shows.
        let running = Arc::new(running);
        self.observed(|observed| drop(observed.insert(id.clone(), running.clone())));
        self.tasks.insert(id, Entry { spec, number, phase: Phase::Up(running, ended), failures, since });
    }

    fn observed(&self, change: impl FnOnce(&mut BTreeMap<TaskId, Arc<RunningTask>>)) {
        change(&mut self.herder.shared.observed.lock());
    }

    /// Handles one message. `number` identifies the instance that sent it, and messages from an instance that has
    /// since been replaced are ignored. `entry.spec.0` is the connector's configuration, whose secrets are removed
    /// from traces.
    async fn handle(&mut self, message: Message) {
        match message {
            Message::Connector(name, number, event) => {
                let Some(entry) = self.connectors.get(&name).filter(|entry| entry.number == number) else {
                    return;
                };
                let is_running = !entry.is_down();
                let error = match event {
                    ConnectorEvent::Started => {
                        return self.queue_connector_status(&name, State::Running, None);
                    }
                    ConnectorEvent::TaskConfigs(tasks) => {
                        self.store_task_configs(name.clone(), number, tasks).await.err()
                    }
                    ConnectorEvent::Retrying(error) => Some(error),
                };

                // The status shows the error as its trace, and loses that trace after a success. An instance that has
                // ended keeps the status of its end.
                if is_running {
                    self.queue_retry_trace(&name, error);
                }
            }
            Message::ConnectorEnded(name, number, result) => {
                let Some(entry) = self.connectors.get_mut(&name).filter(|entry| entry.number == number)
                else {
                    return;
                };

                // `failed` marks the entry as down. After an error, it also schedules the restart, if any, and returns
                // the trace.
                let health = self.failing.entry(name.clone()).or_default();
                if let Some(trace) = entry.failed(result, &entry.spec.0.clone(), health) {
                    let trace = self.herder.shared.providers.redactor(&entry.spec.0)(&trace);
                    tracing::error!(connector = name, "the connector failed: {trace}");
                    self.queue_connector_status(&name, State::Failed, Some(trace));
                }
            }
            Message::TaskEnded(id, number, result) => {
                let Some(entry) = self.tasks.get_mut(&id).filter(|entry| entry.number == number) else {
                    return;
                };
                let health = self
                    .histories
                    .get(&id)
                    .map(|history| history.warnings.health.clone())
                    .unwrap_or_default();
                if self.task_permits.of(&id.connector).denial().is_some() {
                    // The task ended because its owner lost a permission. That is no failure: the next pass shows the
                    // task as paused.
                    self.tasks.remove(&id);
                    self.histories.remove(&id);
                    self.observed(|observed| drop(observed.remove(&id)));
                } else if let Some(trace) = entry.failed(result, &entry.spec.0.clone(), &health) {
                    let trace = self.herder.shared.providers.redactor(&entry.spec.0)(&trace);
                    tracing::error!(task = %id, "the task failed: {trace}");
                    self.observed(|observed| drop(observed.remove(&id)));
                    self.queue_task_status(&id, State::Failed, Some(trace));
                }
            }
            Message::RestartTask(id, done) => {
                if self.tasks.contains_key(&id) {
                    self.end_tasks(vec![id.clone()]).await;
                    // The status is RESTARTING instead of UNASSIGNED, because the task stays on this worker.
                    self.queue_task_status(&id, State::Restarting, None);
                    self.write_statuses().await;
                }
                let _ = done.send(());
            }
            Message::TaskStatus(id, number, status) => {
                if self.tasks.get(&id).is_some_and(|entry| entry.number == number) {
                    self.pending_statuses.tasks.insert(id, status);
                }
            }
            Message::Warned(id, number) => {
                // The last status is queued again, because a status is written together with the current warnings.
                if self.tasks.get(&id).is_some_and(|entry| entry.number == number)
                    && let Some(status) = self.written_statuses.tasks.get(&id).cloned()
                {
                    self.pending_statuses.tasks.entry(id).or_insert(status);
                }
            }
            Message::Topic(id, topic) => {
                if let Err(error) = self.herder.shared.statuses.add_topic(&id, &topic, now_ms()).await {
                    tracing::warn!(task = %id, %error, "cannot record {topic} as an active topic");
                }
            }
        }
    }

    /// Asks the leader to write a connector's task configs, if they differ from the stored ones. A failed write is
    /// retried later, as a message from the connector's instance `number`.
    async fn store_task_configs(&self, name: String, number: u64, tasks: Vec<Properties>) -> Result<()> {
        let herder = &self.herder.shared;
        let now = herder.configs.now();

        // Nothing is written for a connector that has meanwhile been deleted, or given an unknown class.
        let Some(config) = now.connectors.get(&name) else { return Ok(()) };
        let Ok(plugin) = plugin_of(herder.plugins, config) else { return Ok(()) };

        // `generated` keeps the task configs as the connector made them, because a retry completes them again.
        let generated = tasks.clone();
        let tasks: Vec<_> =
            tasks.into_iter().map(|task| complete_task_config(task, config, &plugin, &self.herder)).collect();

        // `applied` has the connector config from which the stored task configs were generated.
        if now.applied.get(&name) == Some(config) && now.tasks_of(&name) == tasks {
            return Ok(());
        }

        let leader = herder.assignment.borrow().leader.clone();
        let written = match leader {
            // Without the address of a leader, this worker is the leader.
            None => {
                self.herder.put_tasks(&name, tasks).await.map_err(|refusal| Error::retriable(refusal.message))
            }
            Some(leader) => (self.forward)(leader, name.clone(), LeaderRequest::Tasks(tasks)).await,
        };

        if written.is_err() {
            let messages = herder.messages.clone();
            tokio::spawn(async move {
                tokio::time::sleep(TASK_CONFIG_RETRY_BACKOFF).await;
                let _ =
                    messages.send(Message::Connector(name, number, ConnectorEvent::TaskConfigs(generated)));
            });
        }
        written.map_err(|error| error.within("cannot write the task configs"))
    }
}

fn plugin_of(plugins: &[Plugin], config: &Properties) -> Result<Plugin> {
    let class = config.get("connector.class").map(|class| class.trim()).unwrap_or_default();
    let missing =
        || Error::config(format!("there is no connector {class} here{}", crate::external::problems()));
    crate::external::choose(plugins, class, config)?.ok_or_else(missing)
}

/// Completes a task config as Kafka Connect stores it: with its class and topics, and with unresolved secret
/// references.
fn complete_task_config(
    mut task: Properties,
    connector: &Properties,
    plugin: &Plugin,
    herder: &Herder,
) -> Properties {
    let class = plugin.class.strip_suffix("Connector").unwrap_or(plugin.class);
    task.insert("task.class".to_owned(), format!("{class}Task"));
    // A task gets the release from its connector, so an upgrade leaves the stored task configs as they are.
    task.remove(crate::release::KEY);
    for key in ["topics", "topics.regex"] {
        if let Some(value) = connector.get(key) {
            task.insert(key.to_owned(), value.clone());
        }
    }

    let secret = connector.iter().filter(|(_, value)| value.contains("${"));
    for (key, value) in secret {
        let property = Properties::from([(key.clone(), value.clone())]);
        let resolved = herder.shared.providers.resolve(&property).unwrap_or_default();
        if task.contains_key(key) && task.get(key) == resolved.get(key) {
            task.insert(key.clone(), value.clone());
        }
    }
    task
}

impl Herder {
    pub(super) fn status(
        &self,
        connector: &str,
        state: State,
        trace: Option<String>,
        generation: i32,
    ) -> Status {
        let config = self.shared.configs.now().connectors.get(connector).cloned().unwrap_or_default();
        let version = plugin_of(self.shared.plugins, &config).ok().map(|plugin| plugin.version.to_owned());
        Status { state, trace, worker_id: self.shared.worker_id.clone(), generation, version }
    }
}

/// Passes a task's status updates to the reconciler, which writes them to the status store.
struct TaskListener {
    herder: Herder,
    number: u64,
    plugin: Plugin,
    generation: i32,
}

impl Listener for TaskListener {
    fn has_topic(&self, task: &TaskId, topic: &str) -> bool {
        self.herder.shared.statuses.topics(&task.connector).iter().any(|used| used == topic)
    }

    fn is_table_topic(&self, topic: &str) -> bool {
        self.herder.is_table_topic(topic)
    }

    fn other_source(&self, task: &TaskId, topic: &str) -> Option<String> {
        let shared = &self.herder.shared;
        let writes = |(name, config): &(&String, &Properties)| {
            **name != task.connector
                && plugin_of(shared.plugins, config).is_ok_and(|plugin| plugin.is_source())
                && shared.statuses.topics(name).iter().any(|used| used == topic)
        };
        shared.configs.now().connectors.iter().find(writes).map(|(name, _)| name.clone())
    }

    fn state(&self, task: &TaskId, state: State, trace: Option<String>) {
        let worker_id = self.herder.shared.worker_id.clone();
        let trace = trace.map(|trace| {
            let config = self.herder.shared.configs.now().connectors.get(&task.connector).cloned();
            self.herder.shared.providers.redactor(&config.unwrap_or_default())(&trace)
        });
        let version = Some(self.plugin.version.to_owned());
        let status = Status { state, trace, worker_id, generation: self.generation, version };
        let _ = self.herder.shared.messages.send(Message::TaskStatus(task.clone(), self.number, status));
    }

    fn topic(&self, task: &TaskId, topic: &str) {
        if self.herder.shared.worker.values().boolean("topic.tracking.enable") {
            let _ = self.herder.shared.messages.send(Message::Topic(task.clone(), topic.to_owned()));
        }
    }
}
