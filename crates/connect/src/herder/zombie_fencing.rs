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

use super::{Asked, Forward, Herder, Refusal};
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
        made_of: &(Properties, Properties),
    ) -> Option<Arc<dyn Fence>> {
        let group = self.shared.exactly_once.as_ref()?;
        Some(Arc::new(OfTask {
            herder: self.clone(),
            forward: forward.clone(),
            transactional_id: transactional_id(group, &id.connector, id.task),
            id: id.clone(),
            made_of: made_of.clone(),
            home: Handle::current(),
        }))
    }
}

struct OfTask {
    herder: Herder,
    forward: Forward,
    id: TaskId,
    transactional_id: String,
    made_of: (Properties, Properties),
    /// The worker's runtime, on which its clients run. Each task has a separate one.
    home: Handle,
}

impl OfTask {
    async fn at_home<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let result = self.home.spawn(work).await;
        result.unwrap_or_else(|_| Err(Error::retriable("the worker is shutting down")))
    }
}

#[async_trait]
impl Fence for OfTask {
    fn transactional_id(&self) -> &str {
        &self.transactional_id
    }

    async fn raise(&self) -> Result<()> {
        let (herder, forward, connector) =
            (self.herder.clone(), self.forward.clone(), self.id.connector.clone());
        let raise = async move {
            match herder.assignment().leader {
                Some(leader) => forward(leader, connector, Asked::Fence).await,
                None => herder.fence(&connector).await.map_err(|refusal| Error::retriable(refusal.message)),
            }
        };
        self.at_home(raise).await
    }

    async fn is_current(&self) -> Result<bool> {
        let (herder, id, made_of) = (self.herder.clone(), self.id.clone(), self.made_of.clone());
        let look = async move {
            herder.catch_up().await?;
            let now = herder.configs_now();
            let same = now.applied.get(&id.connector).is_some_and(|applied| *applied == made_of.0)
                && now.tasks_of(&id.connector).get(id.task) == Some(&made_of.1);
            Ok(same && !now.unfenced.contains(&id.connector))
        };
        self.at_home(look).await
    }
}
