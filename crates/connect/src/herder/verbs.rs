//! What people ask of a cluster over REST: one function each. Those that change something are for the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use tokio::sync::oneshot;

use super::runner::Order;
use super::{Herder, Share};
use crate::config::Properties;
use crate::error::{Error, ErrorKind};
use crate::status::{State, Status, TaskId};
use crate::store::{Change, RestartRequest, Snapshot, Target};
use crate::worker::OffsetStore;

/// Why something is not done, with the HTTP status that says it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The sentence.
    pub message: String,
}

type Result<T> = std::result::Result<T, Refusal>;

impl Refusal {
    /// A refusal with this status.
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::new(if error.kind() == ErrorKind::Config { 400 } else { 500 }, error.to_string())
    }
}

fn not_found(name: &str) -> Refusal {
    Refusal::new(404, format!("Connector {name} not found"))
}

impl Herder {
    fn now(&self) -> Arc<Snapshot> {
        self.shared.configs.now()
    }

    /// The names of all connectors.
    pub fn names(&self) -> Vec<String> {
        self.now().connectors.keys().cloned().collect()
    }

    /// A connector's configuration, as it was given.
    ///
    /// # Errors
    /// 404.
    pub fn config(&self, name: &str) -> Result<Properties> {
        self.now().connectors.get(name).cloned().ok_or_else(|| not_found(name))
    }

    fn type_of(&self, name: &str) -> &'static str {
        let config = self.now().connectors.get(name).cloned().unwrap_or_default();
        match self.plugin_of(&config) {
            Ok(plugin) if plugin.is_source() => "source",
            Ok(_) => "sink",
            Err(_) => "unknown",
        }
    }

    /// `{name, config, tasks, type}`
    ///
    /// # Errors
    /// 404.
    pub fn info(&self, name: &str) -> Result<Json> {
        let config = self.config(name)?;
        let tasks = (0..self.now().tasks_of(name).len()).map(|task| json!({"connector": name, "task": task}));
        Ok(
            json!({"name": name, "config": config, "tasks": tasks.collect::<Vec<_>>(), "type": self.type_of(name)}),
        )
    }

    /// The tasks with their configurations.
    ///
    /// # Errors
    /// 404.
    pub fn tasks(&self, name: &str) -> Result<Json> {
        self.config(name)?;
        let now = self.now();
        let tasks = now.tasks_of(name).iter().enumerate();
        Ok(tasks
            .map(|(task, config)| json!({"id": {"connector": name, "task": task}, "config": config}))
            .collect())
    }

    /// How a connector and its tasks get on.
    ///
    /// # Errors
    /// 404.
    pub fn status_of(&self, name: &str) -> Result<Json> {
        let connector = self.shared.statuses.connector(name);
        let connector =
            connector.ok_or_else(|| Refusal::new(404, format!("No status found for connector {name}")))?;
        let tasks = self.shared.statuses.tasks(name);
        let tasks = tasks.iter().filter(|(_, status)| status.state != State::Destroyed);
        let tasks: Vec<_> = tasks.map(|(task, status)| with_id(*task, state_json(status))).collect();
        Ok(
            json!({"name": name, "connector": state_json(&connector), "tasks": tasks, "type": self.type_of(name)}),
        )
    }

    /// How a task gets on.
    ///
    /// # Errors
    /// 404.
    pub fn task_status(&self, id: &TaskId) -> Result<Json> {
        let status = self.shared.statuses.task(id);
        let status = status.ok_or_else(|| Refusal::new(404, format!("No status found for task {id}")))?;
        Ok(with_id(id.task, state_json(&status)))
    }

    /// Makes a connector.
    ///
    /// # Errors
    /// 400 for a wrong configuration, 409 when there is one of that name.
    pub async fn create(&self, name: &str, config: Properties, initial: Option<Target>) -> Result<Json> {
        let config = self.checked(name, config).await?;
        let _turn = self.shared.writing.lock().await;
        if self.now().connectors.contains_key(name) {
            return Err(Refusal::new(409, format!("Connector {name} already exists")));
        }
        let target = initial.map(|target| Change::Target(name.to_owned(), target));
        let connector = Change::Connector(name.to_owned(), config);
        self.shared.configs.write(target.into_iter().chain([connector])).await?;
        self.info(name)
    }

    /// Makes or changes a connector. True: it is new.
    ///
    /// # Errors
    /// 400 for a wrong configuration.
    pub async fn put_config(&self, name: &str, config: Properties) -> Result<(bool, Json)> {
        let config = self.checked(name, config).await?;
        let _turn = self.shared.writing.lock().await;
        let new = !self.now().connectors.contains_key(name);
        self.shared.configs.write([Change::Connector(name.to_owned(), config)]).await?;
        Ok((new, self.info(name)?))
    }

    /// Changes some keys of a connector's configuration; none removes one.
    ///
    /// # Errors
    /// 404; 400 when what comes of it is wrong.
    pub async fn patch_config(&self, name: &str, patch: BTreeMap<String, Option<String>>) -> Result<Json> {
        let mut config = self.config(name)?;
        for (key, value) in patch {
            match value {
                Some(value) => config.insert(key, value),
                None => config.remove(&key),
            };
        }
        self.put_config(name, config).await.map(|(_, info)| info)
    }

    /// The configuration with its name in it, if there is nothing wrong with it.
    async fn checked(&self, name: &str, mut config: Properties) -> Result<Properties> {
        if config.get("name").is_some_and(|own| own != name) {
            let own = &config["name"];
            let text = format!(
                "Connector name configuration ({own}) doesn't match connector name in the URL ({name})"
            );
            return Err(Refusal::new(400, text));
        }
        config.insert("name".to_owned(), name.to_owned());
        let validation = self.validate(&config).await?;
        let count: usize = validation.configs.iter().map(|info| info.errors.len()).sum();
        if count == 0 {
            return Ok(config);
        }
        let errors = validation.configs.iter().flat_map(|info| &info.errors);
        let errors: String = errors.map(|error| format!("\n{error}")).collect();
        Err(Refusal::new(
            400,
            format!(
                "Connector configuration is invalid and contains the following {count} error(s):{errors}\nYou can also find \
                 the above list of errors at the endpoint `/connector-plugins/{{connectorType}}/config/validate`"
            ),
        ))
    }

    /// Removes a connector.
    ///
    /// # Errors
    /// 404.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        self.config(name)?;
        Ok(self.shared.configs.write([Change::Deleted(name.to_owned())]).await?)
    }

    /// Runs, pauses or stops a connector.
    ///
    /// # Errors
    /// 404.
    pub async fn set_target(&self, name: &str, target: Target) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        self.config(name).map_err(|_| Refusal::new(404, format!("Unknown connector {name}")))?;
        // Whoever resumes a stopped connector has its work split anew.
        let tasks = (target == Target::Stopped).then(|| Change::Tasks(name.to_owned(), Vec::new()));
        let changes = tasks.into_iter().chain([Change::Target(name.to_owned(), target)]);
        Ok(self.shared.configs.write(changes).await?)
    }

    /// The leader's part of splitting a connector's work: the worker that runs it says how. One that was stopped meanwhile
    /// gets no tasks.
    ///
    /// # Errors
    /// 404.
    pub async fn put_tasks(&self, name: &str, tasks: Vec<Properties>) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        self.config(name)?;
        if self.now().target(name) == Target::Stopped {
            return Ok(());
        }
        Ok(self.shared.configs.write([Change::Tasks(name.to_owned(), tasks)]).await?)
    }

    /// Starts a connector anew, and as wished its tasks. Gives the status that it is in then, when tasks or only failed parts are
    /// meant.
    ///
    /// # Errors
    /// 404.
    pub async fn restart(&self, name: &str, include_tasks: bool, only_failed: bool) -> Result<Option<Json>> {
        let _turn = self.shared.writing.lock().await;
        if !self.now().connectors.contains_key(name) {
            return Err(Refusal::new(404, format!("Unknown connector: {name}")));
        }
        let mut status = self.status_of(name)?;
        let request = RestartRequest { number: 0, include_tasks, only_failed };
        self.shared.configs.write([Change::Restart(name.to_owned(), request)]).await?;
        if !include_tasks && !only_failed {
            return Ok(None);
        }
        let restarting = |part: &mut Json| {
            if !only_failed || part["state"] == "FAILED" {
                part["state"] = "RESTARTING".into();
                part.as_object_mut().map(|part| part.remove("trace"));
            }
        };
        restarting(&mut status["connector"]);
        if include_tasks {
            status["tasks"].as_array_mut().into_iter().flatten().for_each(restarting);
        }
        Ok(Some(status))
    }

    /// Starts a task anew, if it runs here. Gives the address of the worker that has it, if it is another one.
    ///
    /// # Errors
    /// 404.
    pub fn restart_task(&self, id: &TaskId) -> Result<Option<String>> {
        self.restart_task_then(id, oneshot::channel().0)
    }

    /// The same; `done` is told when the task's earlier life here is over.
    pub(crate) fn restart_task_then(&self, id: &TaskId, done: oneshot::Sender<()>) -> Result<Option<String>> {
        let now = self.now();
        if !now.connectors.contains_key(&id.connector) {
            return Err(Refusal::new(404, format!("Unknown connector: {}", id.connector)));
        }
        if id.task >= now.tasks_of(&id.connector).len() {
            return Err(Refusal::new(404, format!("Unknown task: {id}")));
        }
        let mine = match &self.assignment().share {
            Share::Nothing => false,
            Share::Everything => true,
            Share::Of { tasks, .. } => tasks.contains(id),
        };
        if mine {
            let _ = self.shared.orders.send(Order::RestartTask(id.clone(), done));
            return Ok(None);
        }
        let status = self.shared.statuses.task(id);
        let owner = status.ok_or_else(|| Refusal::new(409, format!("Nobody has the task {id} yet")))?;
        Ok(Some(owner.worker_id))
    }

    /// The topics that a connector used.
    ///
    /// # Errors
    /// 404; 403 when that is not kept.
    pub fn topics(&self, name: &str) -> Result<Json> {
        self.tracking("topic.tracking.enable", "Topic tracking is disabled.")?;
        Ok(json!({ name: {"topics": self.shared.statuses.topics(name)} }))
    }

    /// Forgets the topics that a connector used.
    ///
    /// # Errors
    /// 403 when that is not allowed.
    pub async fn reset_topics(&self, name: &str) -> Result<()> {
        self.tracking("topic.tracking.enable", "Topic tracking is disabled.")?;
        self.tracking("topic.tracking.allow.reset", "Topic tracking reset is disabled.")?;
        Ok(self.shared.statuses.reset_topics(name).await?)
    }

    fn tracking(&self, key: &str, refusal: &str) -> Result<()> {
        self.worker().values().boolean(key).then_some(()).ok_or_else(|| Refusal::new(403, refusal))
    }

    /// The offsets of a source, as stored.
    pub(super) async fn source_offsets(&self, name: &str) -> Result<Vec<Json>> {
        let stored = self.shared.offsets.read(name).await?;
        let all = stored.all().into_iter();
        Ok(all.map(|(partition, offset)| json!({"partition": partition, "offset": offset})).collect())
    }
}

fn state_json(status: &Status) -> Json {
    let mut json = json!({"state": status.state.to_string(), "worker_id": status.worker_id});
    if let Some(trace) = &status.trace {
        json["trace"] = trace.as_str().into();
    }
    if let Some(version) = &status.version {
        json["version"] = version.as_str().into();
    }
    json
}

fn with_id(task: usize, state: Json) -> Json {
    let mut json = json!({ "id": task });
    if let (Json::Object(json), Json::Object(state)) = (&mut json, state) {
        json.extend(state);
    }
    json
}
