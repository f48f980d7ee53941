//! Starts and controls a task on this worker: its setup, its target state and its status reports.

use std::sync::Arc;
use std::time::Duration;

use net::clock::now_ms;
use tokio::sync::watch;

use super::config::WorkerConfig;
use super::converter_choice::converter;
use super::error_tolerance_and_dlq::ErrorHandler;
use super::isolation_and_deadline::{Isolated, WatchdogState};
use super::metrics::TaskMetrics;
use super::offset_store::OffsetStore;
use super::task_health::TaskHealth;
use super::{sink_task, source_task};
use crate::config::{Config, Properties};
use crate::connector::{Progress, SourceTaskContext};
use crate::connector_config;
use crate::converter::Converter;
use crate::error::{Error, Result};
use crate::lease::Lease;
use crate::owners::{Permit, needs};
use crate::plugin::{Plugin, Tasks};
use crate::status::{State, TaskId};
use crate::transform::Chain;
use crate::warnings::Warnings;

/// The target state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetState {
    Run,
    Pause,
    Stop,
}

/// Receives a task's state changes, with the trace of a failure, and the topics that it uses.
pub(crate) trait Listener: Send + Sync {
    fn state(&self, task: &TaskId, state: State, trace: Option<String>);
    fn topic(&self, task: &TaskId, topic: &str);
    /// Returns whether the topic was reported for this connector, by any of its tasks.
    fn has_topic(&self, task: &TaskId, topic: &str) -> bool;
    /// Returns whether the topic was reported for a source with table topics.
    fn is_table_topic(&self, topic: &str) -> bool;
    /// Returns the name of another source for which the topic was reported.
    fn other_source(&self, task: &TaskId, topic: &str) -> Option<String>;
}

/// Fences the tasks of previous configurations, and earlier instances of this task (KIP-618).
#[async_trait::async_trait]
pub(crate) trait Fence: Send + Sync {
    /// Returns the task's transactional id.
    fn transactional_id(&self) -> &str;

    /// Returns once all tasks of previous configurations are fenced.
    async fn raise(&self) -> Result<()>;

    /// Returns whether the task's configuration is still current.
    async fn is_current(&self) -> Result<bool>;
}

/// The inputs for starting a task.
#[derive(Clone)]
pub(crate) struct TaskSetup {
    pub(crate) id: TaskId,
    pub(crate) plugin: Plugin,
    pub(crate) worker: Arc<WorkerConfig>,
    /// The connector's configuration. Here and in `task`, secrets are already resolved.
    pub(crate) connector: Properties,
    pub(crate) task: Properties,
    pub(crate) offsets: Arc<dyn OffsetStore>,
    /// Set for exactly-once sources.
    pub(crate) fence: Option<Arc<dyn Fence>>,
    pub(crate) lease: Lease,
    pub(crate) permit: Arc<Permit>,
    pub(crate) listener: Arc<dyn Listener>,
    pub(crate) warnings: Warnings,
    pub(crate) health: TaskHealth,
}

/// A handle on a running task.
pub(crate) struct RunningTask {
    wanted: watch::Sender<TargetState>,
    pub(crate) metrics: Arc<TaskMetrics>,
    pub(crate) warnings: Warnings,
    health: TaskHealth,
    context: Option<SourceTaskContext>,
}

/// The state on a task's own thread.
pub(super) struct Task {
    pub(super) setup: TaskSetup,
    pub(super) config: Config,
    pub(super) key: Box<dyn Converter>,
    pub(super) value: Box<dyn Converter>,
    pub(super) header: Box<dyn Converter>,
    pub(super) chain: Chain,
    pub(super) errors: Arc<ErrorHandler>,
    pub(super) wanted: watch::Receiver<TargetState>,
    pub(super) watchdog: Arc<WatchdogState>,
    pub(super) metrics: Arc<TaskMetrics>,
}

impl RunningTask {
    /// Sets the task's target state.
    pub(crate) fn want(&self, wanted: TargetState) {
        self.health.set_paused(wanted == TargetState::Pause, now_ms());
        self.wanted.send_if_modified(|now| std::mem::replace(now, wanted) != wanted);
    }

    /// Returns the progress that the task last reported, such as that of a snapshot.
    pub(crate) fn progress(&self) -> Option<Progress> {
        self.context.as_ref().and_then(SourceTaskContext::last_progress)
    }
}

/// Starts a task. The returned future completes when the task stops, with `Ok` if the stop was requested.
pub(crate) fn start_task(
    setup: TaskSetup,
    first: TargetState,
) -> (RunningTask, impl Future<Output = Result<()>> + Send + 'static) {
    let (wanted, target_state) = watch::channel(first);
    let metrics = Arc::new(TaskMetrics::default());
    let context = setup.plugin.is_source().then(SourceTaskContext::default);
    let running = RunningTask {
        wanted,
        metrics: metrics.clone(),
        warnings: setup.warnings.clone(),
        health: setup.health.clone(),
        context: context.clone(),
    };

    setup.health.start(now_ms());
    running.want(first);
    let deadline = deadline(&setup.connector);
    let mut isolated = Isolated::start(&setup.id.connector.clone(), deadline, move |watchdog| async move {
        setup.health.attach(watchdog.clone());
        let task = Task::new(setup, target_state, watchdog, metrics).await?;
        match (task.setup.plugin.tasks, context) {
            (Tasks::Source(make), Some(context)) => source_task::run(task, make(), context).await,
            (Tasks::Sink(make), _) => sink_task::run(task, make()).await,
            (Tasks::Source(_), None) => unreachable!("every source has a context"),
        }
    });
    (running, async move { isolated.ended().await })
}

/// Returns the deadline of one connector call (`task.deadline.ms`).
pub(crate) fn deadline(connector: &Properties) -> Duration {
    let config = Config::parse(&[connector_config::OTTLA], connector);
    config.map_or(Duration::from_secs(300), |config| config.millis("task.deadline.ms"))
}

impl Task {
    /// Parses a task's configuration, checks its key files and its owner's permissions, and creates its converters,
    /// transforms and error handler. `wanted` has the target state that the herder sets.
    async fn new(
        setup: TaskSetup,
        wanted: watch::Receiver<TargetState>,
        watchdog: Arc<WatchdogState>,
        metrics: Arc<TaskMetrics>,
    ) -> Result<Self> {
        // A stored configuration may never have been validated, so a key that must not be ignored fails the task here.
        // The warnings about other keys are logged by the connector.
        crate::herder::check_unused(&setup.plugin, &setup.connector)?;
        let common = if setup.plugin.is_source() {
            [connector_config::SOURCE, connector_config::SOURCE_DEAD_LETTERS]
        } else {
            [connector_config::SINK, &[]]
        };
        let tables =
            [connector_config::CONNECTOR, common[0], common[1], connector_config::OTTLA, setup.plugin.keys];

        // The task's configuration overrides the connector's.
        let mut properties = setup.connector.clone();
        properties.extend(setup.task.clone());
        crate::path_policy::check_key_files(&properties)?;
        setup.permit.require(needs(&properties, setup.plugin.is_source()))?;
        let config = Config::parse(&tables, &properties)?.with_warnings(setup.warnings.clone());

        Ok(Self {
            key: converter(&setup.worker, &setup.plugin, &config, "key")?,
            value: converter(&setup.worker, &setup.plugin, &config, "value")?,
            header: converter(&setup.worker, &setup.plugin, &config, "header")?,
            chain: Chain::with_warnings(&setup.connector, &setup.warnings)?,
            errors: Arc::new(ErrorHandler::new(&setup, &config).await?),
            config,
            setup,
            wanted,
            watchdog,
            metrics,
        })
    }

    /// Reports the task's state.
    pub(super) fn state(&self, state: State) {
        self.report_state(state, None);
    }

    /// Reports the task's state with a trace, such as the error that it is retrying.
    pub(super) fn report_state(&self, state: State, trace: Option<String>) {
        if !self.watchdog.is_abandoned() {
            self.setup.listener.state(&self.setup.id, state, trace);
        }
    }

    /// Fails a task whose records exceed `task.memory.max.bytes`. A restart would fail again, so this is a
    /// configuration error.
    pub(super) fn check_memory(&self, bytes: usize) -> Result<()> {
        let most = self.config.size("task.memory.max.bytes");
        if bytes <= most {
            return Ok(());
        }
        Err(Error::config(format!(
            "the task's records take {bytes} bytes, more than task.memory.max.bytes={most}: raise the limit, or reduce the batch size"
        )))
    }

    /// Returns the target state, which is `Stop` once the handle is dropped.
    pub(super) fn wanted(&self) -> TargetState {
        if self.wanted.has_changed().is_err() { TargetState::Stop } else { *self.wanted.borrow() }
    }

    /// Retries a call after retriable errors, until `errors.retry.timeout` elapses.
    pub(super) async fn retry<T>(&self, what: &str, mut call: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let (since, mut tries) = (tokio::time::Instant::now(), 0);
        loop {
            let error = match call().await {
                Err(error) if error.is_retriable() => error,
                result => return result,
            };

            let Some(at) = self.errors.retry_at(since, tries) else { return Err(error) };
            tracing::warn!(task = %self.setup.id, %error, "{what} will be retried");
            self.setup.health.block(&error);
            TaskMetrics::add(&self.metrics.retries, 1);
            tries += 1;

            let mut wanted = self.wanted.clone();
            tokio::select! {
                () = tokio::time::sleep_until(at) => {}
                _ = wanted.wait_for(|wanted| *wanted == TargetState::Stop) => return Err(error),
            }
        }
    }
}
