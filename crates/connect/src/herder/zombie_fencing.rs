//! Zombie fencing for exactly-once sources (KIP-618): a connector's previous tasks are fenced before its new
//! ones write.
//!
//! ```text
//! new task configs ─► first task asks the leader ─► old transactional ids get a new epoch ─► tasks-fencing-N
//! ```
//! Invariant: a task writes only after the config topic records that all previous tasks are fenced, and only
//! if its own configuration is still current.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::runtime::Handle;

use super::{Forward, Herder, LeaderRequest, Refusal};
use crate::config::Properties;
use crate::error::{Error, Result};
use crate::status::TaskId;
use crate::store::Change;
use crate::worker::{Fence, producer_options};

fn transactional_id(group: &str, connector: &str, task: usize) -> String {
    format!("{group}-{connector}-{task}")
}

impl Herder {
    /// Fences the producers of all tasks of the connector's previous configurations. Runs on the leader.
    ///
    /// # Errors
    /// 404 for an unknown connector; 500 if the cluster is unavailable.
    pub(crate) async fn fence(&self, name: &str) -> std::result::Result<(), Refusal> {
        let _turn = self.shared.writing.lock().await;
        self.shared.configs.catch_up().await?;
        let now = self.shared.configs.now();
        let config = self.config(name)?;
        let Some(group) = self.shared.exactly_once.as_ref().filter(|_| now.unfenced.contains(name)) else {
            return Ok(());
        };

        // Initializing a producer with a task's transactional id raises the epoch, which fences the previous producer.
        let config = self.shared.providers.resolve(&config)?;
        for task in 0..now.fenced.get(name).copied().unwrap_or(0) {
            let options = producer_options(&self.shared.worker, &config, "connect-fence")?;
            let begun = options.transactional(transactional_id(group, name, task)).await;
            begun.map_err(|error| {
                Refusal::new(500, format!("task {task} of {name} is not fenced: {error}"))
            })?;
        }

        Ok(self.shared.configs.write([Change::Fenced(name.to_owned(), now.tasks_of(name).len())]).await?)
    }

    /// Returns the fence of a source task with this configuration, or `None` if exactly-once is disabled.
    pub(super) fn fence_of(
        &self,
        forward: &Forward,
        id: &TaskId,
        spec: &(Properties, Properties),
    ) -> Option<Arc<dyn Fence>> {
        let group = self.shared.exactly_once.as_ref()?;
        Some(Arc::new(TaskFence {
            herder: self.clone(),
            forward: forward.clone(),
            transactional_id: transactional_id(group, &id.connector, id.task),
            id: id.clone(),
            spec: spec.clone(),
            worker_runtime: Handle::current(),
        }))
    }
}

struct TaskFence {
    herder: Herder,
    forward: Forward,
    id: TaskId,
    transactional_id: String,
    spec: (Properties, Properties),
    /// The worker's runtime, on which the herder's clients run. Each task has a separate runtime.
    worker_runtime: Handle,
}

impl TaskFence {
    async fn on_worker_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let result = self.worker_runtime.spawn(work).await;
        result.unwrap_or_else(|_| Err(Error::retriable("the worker is shutting down")))
    }
}

#[async_trait]
impl Fence for TaskFence {
    fn transactional_id(&self) -> &str {
        &self.transactional_id
    }

    async fn raise(&self) -> Result<()> {
        let (herder, forward, connector) =
            (self.herder.clone(), self.forward.clone(), self.id.connector.clone());
        let raise = async move {
            match herder.assignment().leader {
                Some(leader) => forward(leader, connector, LeaderRequest::Fence).await,
                None => herder.fence(&connector).await.map_err(|refusal| Error::retriable(refusal.message)),
            }
        };
        self.on_worker_runtime(raise).await
    }

    async fn is_current(&self) -> Result<bool> {
        let (herder, id, spec) = (self.herder.clone(), self.id.clone(), self.spec.clone());
        let check = async move {
            herder.catch_up().await?;
            let now = herder.configs_now();
            let same = now.applied.get(&id.connector).is_some_and(|applied| *applied == spec.0)
                && now.tasks_of(&id.connector).get(id.task) == Some(&spec.1);
            Ok(same && !now.unfenced.contains(&id.connector))
        };
        self.on_worker_runtime(check).await
    }
}
