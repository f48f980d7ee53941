//! The herder: manages the lifecycle of connectors and tasks, and serves the REST operations.
//!
//! ```text
//! REST operations ─► configs ─┐
//!                             ├─► reconciler.rs: compares desired with running state, starts and stops
//! group ─► assignment ────────┘
//! ```
//! A standalone worker is assigned everything. Invariant: nothing is started directly. After any event, the reconciler
//! compares the running connectors and tasks with the whole desired state.

mod health;
mod offsets;
mod ownership;
mod pinned_defaults;
mod reconciler;
mod releases;
mod rest_operations;
#[cfg(test)]
mod tests;
mod validate;
mod zombie_fencing;

pub(crate) use validate::check_unused;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::sync::Mutex;
use http_server::Access;
use tokio::sync::{mpsc, watch};

use crate::config::Properties;
use crate::config_providers::Providers;
use crate::connector::Progress;
use crate::error::Result;
use crate::lease::Lease;
use crate::owners::Owners;
use crate::plugin::Plugin;
use crate::status::TaskId;
use crate::store::{Change, Configs, Offsets, Snapshot, Statuses};
use crate::warnings::Warning;
use crate::worker::{RunningTask, TaskMetrics, WorkerConfig};

pub use rest_operations::Refusal;
pub(crate) use validate::definitions;
pub use validate::judge;
pub(crate) use validate::to_json as validation_to_json;

/// The connectors and tasks that are assigned to this worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum AssignedWork {
    /// The worker has not joined the group yet.
    #[default]
    Nothing,
    /// The worker is standalone, and runs everything.
    Everything,
    /// The leader's assignment.
    Of {
        /// Connectors by name.
        connectors: BTreeSet<String>,
        /// Tasks.
        tasks: BTreeSet<TaskId>,
    },
}

/// This worker's assignment and its view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// The group generation.
    pub(crate) generation: i32,
    /// The REST address of the leader, which writes configurations. `None` if this worker is the leader.
    pub(crate) leader: Option<String>,
    /// The assigned connectors and tasks.
    pub(crate) work: AssignedWork,
}

/// The components that a [`Herder`] is built from.
pub(crate) struct HerderParts {
    /// The worker configuration.
    pub(crate) worker: WorkerConfig,
    /// The available connector plugins.
    pub(crate) plugins: &'static [Plugin],
    /// The config providers, which resolve secrets.
    pub(crate) providers: Providers,
    /// The worker's REST address, `host:port`.
    pub(crate) worker_id: String,
    /// The config store.
    pub(crate) configs: Configs,
    /// The status store.
    pub(crate) statuses: Statuses,
    /// The source offset store.
    pub(crate) offsets: Arc<Offsets>,
    /// The group id, which is part of each transactional id, if exactly-once source support is enabled.
    pub(crate) exactly_once: Option<String>,
    /// The worker's current assignment.
    pub(crate) assignment: watch::Receiver<Assignment>,
}

/// A handle on a worker's herder. It is cheap to clone.
#[derive(Clone)]
pub struct Herder {
    shared: Arc<Shared>,
}

/// Metrics and progress of a task that runs here.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    /// The task's counters.
    pub(crate) metrics: Arc<TaskMetrics>,
    /// The task's progress, such as that of a snapshot.
    pub(crate) progress: Option<Progress>,
}

struct Shared {
    worker: Arc<WorkerConfig>,
    plugins: &'static [Plugin],
    providers: Providers,
    owners: Owners,
    worker_id: String,
    configs: Configs,
    statuses: Statuses,
    offsets: Arc<Offsets>,
    exactly_once: Option<String>,
    assignment: watch::Receiver<Assignment>,
    lease: Lease,
    /// Serializes the operations that write to the config store.
    writing: tokio::sync::Mutex<()>,
    messages: mpsc::UnboundedSender<reconciler::Message>,
    /// The last assignment that was fully applied.
    done: watch::Sender<Assignment>,
    /// The running tasks, for metrics and progress.
    observed: Mutex<BTreeMap<TaskId, Arc<RunningTask>>>,
    /// When each current finding was first seen.
    onsets: Mutex<reports::findings::Onsets>,
}

/// An internal request to the leader about a connector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderRequest {
    /// Write these task configurations.
    Tasks(Vec<Properties>),
    /// Fence the connector's zombie source tasks.
    Fence,
}

/// Forwards a request to a remote leader. It takes the leader's address, the connector's name and the
/// request.
pub(crate) type Forward = Arc<dyn Fn(String, String, LeaderRequest) -> Forwarded + Send + Sync>;

/// The future of a forwarded request.
pub(crate) type Forwarded = std::pin::Pin<Box<dyn Future<Output = Result<()>> + Send>>;

impl Herder {
    /// Starts the herder and its reconciler. `forward` sends internal requests to a remote leader.
    /// The users and ACLs of `access` apply to the owners of connectors.
    pub(crate) fn start(parts: HerderParts, forward: Forward, access: Access) -> (Self, Running) {
        // The paths that connectors may or may not use are a policy of the whole process, which is set before any
        // connector starts.
        crate::path_policy::configure(parts.worker.values());
        let (messages, queue) = mpsc::unbounded_channel();
        let worker = Arc::new(parts.worker);
        let shared = Arc::new(Shared {
            owners: Owners::new(access, worker.clone()),
            worker,
            plugins: parts.plugins,
            providers: parts.providers,
            worker_id: parts.worker_id,
            configs: parts.configs,
            statuses: parts.statuses,
            offsets: parts.offsets,
            exactly_once: parts.exactly_once,
            assignment: parts.assignment,
            lease: Lease::default(),
            writing: tokio::sync::Mutex::default(),
            messages,
            done: watch::channel(Assignment::default()).0,
            observed: Mutex::default(),
            onsets: Mutex::default(),
        });
        let herder = Self { shared };

        let (end, ended) = watch::channel(false);
        let background = herder.clone();

        // `maintain` checks the owners' permissions periodically, and `sample_findings` notes when each finding
        // begins. Neither returns, so both end with the reconciler.
        let task = tokio::spawn(async move {
            tokio::select! {
                () = reconciler::run(background.clone(), forward, queue, ended) => {}
                () = background.shared.owners.maintain() => {}
                never = background.sample_findings() => match never {},
            }
        });
        (herder, Running { end, task })
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.shared.lease
    }

    /// Returns the available connector plugins.
    pub(crate) fn plugins(&self) -> &'static [Plugin] {
        self.shared.plugins
    }

    /// Returns the worker configuration.
    pub(crate) fn worker(&self) -> &WorkerConfig {
        &self.shared.worker
    }

    /// Returns the session key that signs internal requests (KIP-507).
    pub(crate) fn session_key(&self) -> Option<Vec<u8>> {
        self.shared.configs.now().session_key.as_ref().map(|key| key.key.clone())
    }

    pub(crate) async fn catch_up(&self) -> Result<()> {
        self.shared.configs.catch_up().await
    }

    pub(crate) fn configs_now(&self) -> Arc<Snapshot> {
        self.shared.configs.now()
    }

    pub(crate) fn watch_configs(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.shared.configs.watch()
    }

    pub(crate) async fn write(&self, changes: impl IntoIterator<Item = Change>) -> Result<()> {
        self.shared.configs.write(changes).await
    }

    /// Subscribes to the last assignment that was fully applied.
    pub(crate) fn applied_assignment(&self) -> watch::Receiver<Assignment> {
        self.shared.done.subscribe()
    }

    /// Returns the current assignment.
    pub(crate) fn assignment(&self) -> Assignment {
        self.shared.assignment.borrow().clone()
    }

    /// Returns the warnings of a task on this worker, with their current counts.
    pub(crate) fn live_warnings(&self, id: &TaskId) -> Vec<Warning> {
        self.shared.observed.lock().get(id).map(|task| task.warnings.list()).unwrap_or_default()
    }

    /// Returns the metrics and progress of the tasks on this worker.
    pub(crate) fn observe(&self) -> BTreeMap<TaskId, Observed> {
        let observed = self.shared.observed.lock();
        let entries = observed.iter().map(|(id, task)| {
            (id.clone(), Observed { metrics: task.metrics.clone(), progress: task.progress() })
        });
        entries.collect()
    }
}

/// A handle on the herder's reconciler. [`Running::stop`] shuts it down.
pub(crate) struct Running {
    end: watch::Sender<bool>,
    task: tokio::task::JoinHandle<()>,
}

impl Running {
    /// Stops all connectors and tasks, gracefully within `task.shutdown.graceful.timeout.ms`.
    pub(crate) async fn stop(self) {
        let _ = self.end.send(true);
        let _ = self.task.await;
    }
}
