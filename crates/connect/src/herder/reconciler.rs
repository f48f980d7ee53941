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

use super::{Asked, Assignment, Forward, Herder, Share};
use crate::config::Properties;
use crate::error::{Error, Result};
use crate::plugin::Plugin;
use crate::status::{State, Status, TaskId};
use crate::store::{RestartRequest, Snapshot, Target};
use crate::worker::{
    ConnectorEvent, Flow, Listener, RunningConnector, RunningTask, TaskSetup, Wanted, start_connector,
    start_task,
};
use permits::{Clearance, Permits};
use task_history::TaskHistory;

/// An event or request that does not come through the config store.
pub(super) enum Order {
    /// An event of a connector. The number identifies its instance, so that events of earlier instances are
    /// ignored.
    Connector(String, u64, ConnectorEvent),
    /// A connector ended.
    ConnectorEnded(String, u64, Result<()>),
    /// A task ended.
    TaskEnded(TaskId, u64, Result<()>),
    /// Restart a task, and reply once its previous instance has stopped and its status is updated.
    RestartTask(TaskId, oneshot::Sender<()>),
    /// A task's status. It goes through this queue so that statuses are written in order.
    Say(TaskId, u64, Status),
    /// The warnings or findings of a task have changed.
    Warned(TaskId, u64),
    /// A task used a topic.
    Topic(TaskId, String),
}

/// A connector or task that is running, or is stopped and may restart.
struct Entry<T, C> {
    /// The configuration that it was started with. A change requires a restart.
    made_of: C,
    number: u64,
    phase: Phase<T>,
    /// Consecutive failures, reset after a long enough run.
    failures: u32,
    since: Instant,
}

enum Phase<T> {
    Up(T, JoinHandle<()>),
    /// Stopped, with the time of the restart if one is scheduled.
    Down(Option<Instant>),
}

/// The backoff after the leader failed to write a connector's task configs.
const WRITE_AGAIN: Duration = Duration::from_millis(500);

type ConnectorSpec = (Properties, Target, Clearance);
/// The configurations of the connector and of the task.
type TaskSpec = (Properties, Properties, Clearance);

struct Runner {
    herder: Herder,
    forward: Forward,
    connectors: BTreeMap<String, Entry<RunningConnector, ConnectorSpec>>,
    tasks: BTreeMap<TaskId, Entry<Arc<RunningTask>, TaskSpec>>,
    histories: BTreeMap<TaskId, TaskHistory>,
    /// The findings that remain of each task that has just been stopped, until its status is written.
    remaining: BTreeMap<TaskId, Vec<Finding>>,
    /// The connectors that have failed, until they generate task configs again.
    failing: BTreeMap<String, Flow>,
    connector_permits: Permits,
    task_permits: Permits,
    /// The last restart request that was applied, by connector.
    restarts: BTreeMap<String, u64>,
    count: u64,
    /// The latest unwritten status of each connector and task. They are written in one batch.
    said: Said,
    /// The last status that it has tried to write for each of its connectors and tasks.
    told: Said,
}

#[derive(Default)]
struct Said {
    connectors: BTreeMap<String, Status>,
    tasks: BTreeMap<TaskId, Status>,
}

/// Runs the reconciliation loop until `ended` is set.
pub(super) async fn run(
    herder: Herder,
    forward: Forward,
    mut orders: mpsc::UnboundedReceiver<Order>,
    mut ended: watch::Receiver<bool>,
) {
    let mut configs = herder.shared.configs.watch();
    let mut assignment = herder.shared.assignment.clone();
    // Ignore restart requests from before this worker started.
    let restarts =
        configs.borrow().restarts.iter().map(|(name, request)| (name.clone(), request.number)).collect();
    let mut runner = Runner {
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
        count: 0,
        said: Said::default(),
        told: Said::default(),
    };
    loop {
        let (now, mine) = (configs.borrow_and_update().clone(), assignment.borrow_and_update().clone());
        runner.reconcile(&now, &mine).await;
        runner.herder.shared.done.send_replace(mine);
        let again = runner.next_start();
        tokio::select! {
            Some(order) = orders.recv() => {
                runner.carry_out(order).await;
                while let Ok(order) = orders.try_recv() {
                    runner.carry_out(order).await;
                }
                runner.tell().await;
            }
            Ok(()) = configs.changed() => {}
            Ok(()) = assignment.changed() => {}
            () = runner.herder.owners().refreshed() => {}
            () = runner.status_overwritten() => {}
            () = tokio::time::sleep_until(again) => {}
            () = async { drop(ended.wait_for(|ended| *ended).await) } => break,
        }
    }
    runner
        .reconcile(&Snapshot::default(), &Assignment { share: Share::Nothing, ..Assignment::default() })
        .await;
}

impl Share {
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

impl Runner {
    /// Stops what is unassigned or has a changed configuration, and starts what is missing.
    async fn reconcile(&mut self, now: &Snapshot, mine: &Assignment) {
        self.restart(now, mine).await;
        let (connectors, tasks) =
            (self.assigned_connectors(now, mine).await, self.assigned_tasks(now, mine).await);
        let gone = self.tasks.iter().filter(|(id, entry)| tasks.get(id) != Some(&entry.made_of));
        let gone = Vec::from_iter(gone.map(|(id, _)| id.clone()));
        // A restart on request and a new configuration end the warnings about data. A move to another worker does not.
        let moving = gone.iter().filter(|id| !tasks.contains_key(id));
        let remaining = Vec::from_iter(moving.map(|id| (id.clone(), self.warnings_about_data(id))));
        self.end_tasks(gone).await;
        self.remaining.extend(remaining);
        let gone =
            self.connectors.iter().filter(|(name, entry)| connectors.get(*name) != Some(&entry.made_of));
        let gone = gone.map(|(name, _)| name.clone()).collect();
        self.end_connectors(gone).await;
        self.forget(now, mine).await;
        for (name, made_of) in connectors {
            self.start_connector(name, made_of);
        }
        for (id, made_of) in tasks {
            let wanted =
                if now.target(&id.connector) == Target::Started { Wanted::Run } else { Wanted::Pause };
            self.start_task(id, made_of, wanted, mine.generation);
        }
        self.repeat_overwritten();
        // Write statuses now: once this returns, revoked work may start elsewhere, and that status must come
        // last.
        self.tell().await;
    }

    async fn assigned_connectors(
        &mut self,
        now: &Snapshot,
        mine: &Assignment,
    ) -> BTreeMap<String, ConnectorSpec> {
        let configs: BTreeMap<_, _> =
            now.connectors.iter().filter(|(name, _)| mine.share.has_connector(name)).collect();
        let mut clearances = self.connector_permits.update(&self.herder, configs.clone(), &now.owners).await;
        let spec = |(name, config): (&String, &Properties)| {
            (name.clone(), (config.clone(), now.target(name), clearances.remove(name).unwrap_or_default()))
        };
        configs.into_iter().map(spec).collect()
    }

    async fn assigned_tasks(&mut self, now: &Snapshot, mine: &Assignment) -> BTreeMap<TaskId, TaskSpec> {
        let (none, mut tasks, mut configs) = (Properties::new(), BTreeMap::new(), BTreeMap::new());
        for name in now.connectors.keys().filter(|name| now.target(name) != Target::Stopped) {
            let applied = now.applied.get(name).unwrap_or(&none);
            for (number, task) in now.tasks_of(name).iter().enumerate() {
                let id = TaskId::new(name.clone(), number);
                if mine.share.has_task(&id) {
                    tasks.insert(id, (applied.clone(), task.clone(), Clearance::default()));
                    configs.insert(name, applied);
                }
            }
        }
        let clearances = self.task_permits.update(&self.herder, configs, &now.applied_owners).await;
        for (id, (.., clearance)) in &mut tasks {
            *clearance = clearances.get(&id.connector).cloned().unwrap_or_default();
        }
        tasks
    }

    /// Applies the restart requests in the config store.
    async fn restart(&mut self, now: &Snapshot, mine: &Assignment) {
        for (name, request) in &now.restarts {
            let done = self.restarts.insert(name.clone(), request.number).unwrap_or(0);
            if done >= request.number {
                continue;
            }
            let RestartRequest { include_tasks, only_failed, .. } = *request;
            let due = |down: bool| down || !only_failed;
            if mine.share.has_connector(name)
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
        self.restarts.retain(|name, _| now.restarts.contains_key(name));
    }

    /// Stops tasks concurrently, and waits for up to `task.shutdown.graceful.timeout.ms`.
    async fn end_tasks(&mut self, ids: Vec<TaskId>) {
        let graceful = self.herder.shared.worker.values().millis("task.shutdown.graceful.timeout.ms");
        let deadline = Instant::now() + graceful;
        service_runtime::suspension::resume(|work| ids.iter().any(|id| id.connector == work));
        let ending: Vec<_> = ids.into_iter().filter_map(|id| Some((self.tasks.remove(&id)?, id))).collect();
        for (entry, _) in &ending {
            if let Phase::Up(task, _) = &entry.phase {
                task.want(Wanted::End);
            }
        }
        for (entry, id) in ending {
            self.histories.remove(&id);
            self.remaining.insert(id.clone(), Vec::new());
            self.observed(|observed| drop(observed.remove(&id)));
            if let Phase::Up(_, mut ended) = entry.phase {
                if tokio::time::timeout_at(deadline, &mut ended).await.is_err() {
                    tracing::warn!(task = %id, "the task did not stop in time and is abandoned");
                    // An abandoned task's thread writes nothing more.
                    ended.abort();
                }
                self.say_task(&id, State::Unassigned, None);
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
            self.say_connector(&name, State::Unassigned, None);
        }
    }

    /// Deletes the statuses of connectors and tasks that no longer exist. Only the leader does this.
    async fn forget(&mut self, now: &Snapshot, mine: &Assignment) {
        if mine.leader.is_some() || mine.share == Share::Nothing {
            return;
        }
        let statuses = &self.herder.shared.statuses;
        for name in statuses.connectors() {
            let forgotten = if !now.connectors.contains_key(&name) {
                statuses.forget(&name).await
            } else {
                let count = now.tasks_of(&name).len();
                let gone = statuses.tasks(&name).into_keys().filter(|task| *task >= count);
                let gone: BTreeMap<_, _> = gone.map(|task| (TaskId::new(name.clone(), task), None)).collect();
                if gone.is_empty() { Ok(()) } else { statuses.set(BTreeMap::new(), gone).await }
            };
            if let Err(error) = forgotten {
                tracing::warn!(connector = name, %error, "a status cannot be removed");
            }
        }
    }

    fn next_start(&self) -> Instant {
        let connectors = self.connectors.values().map(Entry::again);
        let starts = connectors.chain(self.tasks.values().map(Entry::again)).flatten();
        starts.min().unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))
    }

    fn start_connector(&mut self, name: String, made_of: ConnectorSpec) {
        let (failures, since) = match self.connectors.get(&name) {
            Some(entry) if !entry.is_due() => return,
            Some(entry) => (entry.failures, entry.since),
            None => (0, Instant::now()),
        };
        self.count += 1;
        let number = self.count;
        let (config, target, Clearance { denial, .. }) = made_of.clone();
        let down = |phase| Entry { made_of: made_of.clone(), number, phase, failures, since };
        if target != Target::Started || denial.is_some() {
            let state = if target == Target::Stopped { State::Stopped } else { State::Paused };
            self.connectors.insert(name.clone(), down(Phase::Down(None)));
            self.say_connector(&name, state, denial.filter(|_| state == State::Paused));
            return;
        }
        let herder = &self.herder.shared;
        let prepared = plugin_of(herder.plugins, &config)
            .and_then(|plugin| Ok((plugin, herder.providers.resolve(&config)?)));
        let (plugin, resolved) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.connectors.insert(name.clone(), down(Phase::Down(None)));
                let _ = herder.orders.send(Order::ConnectorEnded(name, number, Err(error)));
                return;
            }
        };
        let (orders, own) = (herder.orders.clone(), name.clone());
        let tell = move |event| drop(orders.send(Order::Connector(own.clone(), number, event)));
        let resolved = self.herder.with_release(&name, resolved);
        let (running, ended) = start_connector(&name, plugin, resolved, herder.offsets.clone(), tell);
        let (orders, own) = (herder.orders.clone(), name.clone());
        let ended = tokio::spawn(async move {
            let result = ended.await;
            let _ = orders.send(Order::ConnectorEnded(own, number, result));
        });
        if let Some(flow) = self.failing.get(&name) {
            flow.start(now_ms());
        }
        let entry = Entry { since: Instant::now(), ..down(Phase::Up(running, ended)) };
        self.connectors.insert(name.clone(), entry);
        if self.herder.shared.statuses.connector(&name).is_some() {
            self.say_connector(&name, State::Restarting, None);
        }
    }

    fn start_task(&mut self, id: TaskId, made_of: TaskSpec, wanted: Wanted, generation: i32) {
        let failures = match self.tasks.get(&id) {
            Some(Entry { phase: Phase::Up(task, _), .. }) => return task.want(wanted),
            Some(entry) if !entry.is_due() => return,
            Some(entry) => entry.failures,
            None => 0,
        };
        self.count += 1;
        let number = self.count;
        let since = Instant::now();
        if let Some(denial) = made_of.2.denial.clone() {
            tracing::warn!(task = %id, "the task is {}", denial.trim_end());
            self.say_task(&id, State::Paused, Some(denial));
            self.tasks.insert(id, Entry { made_of, number, phase: Phase::Down(None), failures, since });
            return;
        }
        let herder = &self.herder.shared;
        let prepared = plugin_of(herder.plugins, &made_of.0).and_then(|plugin| {
            Ok((plugin, herder.providers.resolve(&made_of.0)?, herder.providers.resolve(&made_of.1)?))
        });
        let (plugin, connector, task) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                let entry = Entry { made_of, number, phase: Phase::Down(None), failures, since };
                self.tasks.insert(id.clone(), entry);
                let _ = herder.orders.send(Order::TaskEnded(id, number, Err(error)));
                return;
            }
        };
        let configs = (made_of.0.clone(), made_of.1.clone());
        let fence = self.herder.fence_of(&self.forward, &id, &configs).filter(|_| plugin.is_source());
        let listener = Voice { herder: self.herder.clone(), number, plugin, generation };
        let connector = self.herder.with_release(&id.connector, connector);
        let new_history = || {
            let earlier = self.remaining.remove(&id).unwrap_or_else(|| herder.statuses.remarks(&id).findings);
            let history = TaskHistory::new(&id.connector, &connector);
            history.warnings.flow.inherit(earlier);
            history
        };
        let history = self.histories.entry(id.clone()).or_insert_with(new_history).clone();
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
            flow: history.warnings.flow.clone(),
        };
        let at_start = history.remarks(&str::to_owned);
        let (running, ended) = start_task(setup, wanted);
        let (orders, own) = (herder.orders.clone(), id.clone());
        let ended = tokio::spawn(async move {
            let publish = || drop(orders.send(Order::Warned(own.clone(), number)));
            let result = tokio::select! {
                result = ended => result,
                never = history.watch(at_start, publish) => match never {},
            };
            let _ = orders.send(Order::TaskEnded(own, number, result));
        });
        if herder.statuses.task(&id).is_some() {
            // Until the task runs, its status shows its new worker.
            let status = self.herder.status(&id.connector, State::Restarting, None, generation);
            self.said.tasks.insert(id.clone(), status);
        }
        let running = Arc::new(running);
        self.observed(|observed| drop(observed.insert(id.clone(), running.clone())));
        self.tasks.insert(id, Entry { made_of, number, phase: Phase::Up(running, ended), failures, since });
    }

    fn observed(&self, change: impl FnOnce(&mut BTreeMap<TaskId, Arc<RunningTask>>)) {
        change(&mut self.herder.shared.observed.lock());
    }

    async fn carry_out(&mut self, order: Order) {
        match order {
            Order::Connector(name, number, event) => {
                let Some(entry) = self.connectors.get(&name).filter(|entry| entry.number == number) else {
                    return;
                };
                let is_running = !entry.is_down();
                let error = match event {
                    ConnectorEvent::Started => return self.say_connector(&name, State::Running, None),
                    ConnectorEvent::TaskConfigs(tasks) => self.split(name.clone(), number, tasks).await.err(),
                    ConnectorEvent::Retrying(error) => Some(error),
                };
                if is_running {
                    self.say_retrying(&name, error);
                }
            }
            Order::ConnectorEnded(name, number, result) => {
                let Some(entry) = self.connectors.get_mut(&name).filter(|entry| entry.number == number)
                else {
                    return;
                };
                let flow = self.failing.entry(name.clone()).or_default();
                if let Some(trace) = entry.failed(result, &entry.made_of.0.clone(), flow) {
                    let trace = self.herder.shared.providers.redactor(&entry.made_of.0)(&trace);
                    tracing::error!(connector = name, "the connector failed: {trace}");
                    self.say_connector(&name, State::Failed, Some(trace));
                }
            }
            Order::TaskEnded(id, number, result) => {
                let Some(entry) = self.tasks.get_mut(&id).filter(|entry| entry.number == number) else {
                    return;
                };
                let flow =
                    self.histories.get(&id).map(|history| history.warnings.flow.clone()).unwrap_or_default();
                if self.task_permits.of(&id.connector).denial().is_some() {
                    // It has not failed: the next pass shows it as paused.
                    self.tasks.remove(&id);
                    self.histories.remove(&id);
                    self.observed(|observed| drop(observed.remove(&id)));
                } else if let Some(trace) = entry.failed(result, &entry.made_of.0.clone(), &flow) {
                    let trace = self.herder.shared.providers.redactor(&entry.made_of.0)(&trace);
                    tracing::error!(task = %id, "the task failed: {trace}");
                    self.observed(|observed| drop(observed.remove(&id)));
                    self.say_task(&id, State::Failed, Some(trace));
                }
            }
            Order::RestartTask(id, done) => {
                if self.tasks.contains_key(&id) {
                    self.end_tasks(vec![id.clone()]).await;
                    // The task stays on this worker.
                    self.say_task(&id, State::Restarting, None);
                    self.tell().await;
                }
                let _ = done.send(());
            }
            Order::Say(id, number, status) => {
                if self.tasks.get(&id).is_some_and(|entry| entry.number == number) {
                    self.said.tasks.insert(id, status);
                }
            }
            Order::Warned(id, number) => {
                if self.tasks.get(&id).is_some_and(|entry| entry.number == number)
                    && let Some(status) = self.told.tasks.get(&id).cloned()
                {
                    self.said.tasks.entry(id).or_insert(status);
                }
            }
            Order::Topic(id, topic) => {
                if let Err(error) = self.herder.shared.statuses.add_topic(&id, &topic, now_ms()).await {
                    tracing::warn!(task = %id, %error, "cannot record {topic} as an active topic");
                }
            }
        }
    }

    /// Has the leader write a connector's task configs, if they differ from the stored ones.
    async fn split(&self, name: String, number: u64, tasks: Vec<Properties>) -> Result<()> {
        let herder = &self.herder.shared;
        let now = herder.configs.now();
        let Some(config) = now.connectors.get(&name) else { return Ok(()) };
        let Ok(plugin) = plugin_of(herder.plugins, config) else { return Ok(()) };
        let asked = tasks.clone();
        let tasks: Vec<_> =
            tasks.into_iter().map(|task| complete(task, config, &plugin, &self.herder)).collect();
        if now.applied.get(&name) == Some(config) && now.tasks_of(&name) == tasks {
            return Ok(());
        }
        let leader = herder.assignment.borrow().leader.clone();
        let written = match leader {
            None => {
                self.herder.put_tasks(&name, tasks).await.map_err(|refusal| Error::retriable(refusal.message))
            }
            Some(leader) => (self.forward)(leader, name.clone(), Asked::Tasks(tasks)).await,
        };
        if written.is_err() {
            let orders = herder.orders.clone();
            tokio::spawn(async move {
                tokio::time::sleep(WRITE_AGAIN).await;
                let _ = orders.send(Order::Connector(name, number, ConnectorEvent::TaskConfigs(asked)));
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
fn complete(mut task: Properties, connector: &Properties, plugin: &Plugin, herder: &Herder) -> Properties {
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
        let one = Properties::from([(key.clone(), value.clone())]);
        let resolved = herder.shared.providers.resolve(&one).unwrap_or_default();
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

/// Passes a task's status updates to the runner, which writes them to the status store.
struct Voice {
    herder: Herder,
    number: u64,
    plugin: Plugin,
    generation: i32,
}

impl Listener for Voice {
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
        let _ = self.herder.shared.orders.send(Order::Say(task.clone(), self.number, status));
    }

    fn topic(&self, task: &TaskId, topic: &str) {
        if self.herder.shared.worker.values().boolean("topic.tracking.enable") {
            let _ = self.herder.shared.orders.send(Order::Topic(task.clone(), topic.to_owned()));
        }
    }
}
