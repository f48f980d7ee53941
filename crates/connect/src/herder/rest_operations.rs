//! The herder's REST operations, one function each. Those that write must run on the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use tokio::sync::oneshot;

use super::reconciler::Message;
use super::{AssignedWork, Herder};
use crate::config::Properties;
use crate::error::{Error, ErrorKind};
use crate::owners::Owner;
use crate::status::{State, Status, TaskId};
use crate::store::{Change, RestartRequest, Snapshot, Target};
use crate::worker::{OffsetStore, end_capture, has_table_topics};

/// A REST error: an HTTP status and a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The error message.
    pub message: String,
}

type Result<T> = std::result::Result<T, Refusal>;

impl Refusal {
    /// Creates an error with this HTTP status.
    pub(crate) fn new(status: u16, message: impl Into<String>) -> Self {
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

    /// Returns the names of all connectors.
    pub(crate) fn names(&self) -> Vec<String> {
        self.now().connectors.keys().cloned().collect()
    }

    /// Returns a connector's configuration, with secret references unresolved.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) fn config(&self, name: &str) -> Result<Properties> {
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

    /// Returns a connector's `{name, config, tasks, type}`.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) fn info(&self, name: &str) -> Result<Json> {
        let config = self.config(name)?;
        let tasks = (0..self.now().tasks_of(name).len()).map(|task| json!({"connector": name, "task": task}));
        Ok(
            json!({"name": name, "config": config, "tasks": tasks.collect::<Vec<_>>(), "type": self.type_of(name)}),
        )
    }

    /// Returns a connector's tasks with their configurations.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) fn tasks(&self, name: &str) -> Result<Json> {
        self.config(name)?;
        let now = self.now();
        let tasks = now.tasks_of(name).iter().enumerate();
        Ok(tasks
            .map(|(task, config)| json!({"id": {"connector": name, "task": task}, "config": config}))
            .collect())
    }

    /// Returns the status of a connector and its tasks.
    ///
    /// # Errors
    /// 404 if the connector has no status.
    pub(crate) fn status_of(&self, name: &str) -> Result<Json> {
        let connector = self.shared.statuses.connector(name);
        let connector =
            connector.ok_or_else(|| Refusal::new(404, format!("No status found for connector {name}")))?;
        let tasks = self.shared.statuses.tasks(name);
        let tasks = tasks.iter().filter(|(_, status)| status.state != State::Destroyed);
        let tasks: Vec<_> =
            tasks.map(|(task, status)| self.task_json(&TaskId::new(name, *task), status)).collect();
        Ok(
            json!({"name": name, "connector": state_json(&connector), "tasks": tasks, "type": self.type_of(name)}),
        )
    }

    /// Like [`Self::status_of`], but a connector that has no status yet is unassigned.
    pub(crate) fn listed_status(&self, name: &str) -> Result<Json> {
        if let Ok(status) = self.status_of(name) {
            return Ok(status);
        }
        self.config(name)?;
        let connector = json!({"state": State::Unassigned.to_string(), "worker_id": ""});
        Ok(json!({"name": name, "connector": connector, "tasks": [], "type": self.type_of(name)}))
    }

    /// Returns the status of a task.
    ///
    /// # Errors
    /// 404 if the task has no status.
    pub(crate) fn task_status(&self, id: &TaskId) -> Result<Json> {
        let status = self.shared.statuses.task(id);
        let status = status.ok_or_else(|| Refusal::new(404, format!("No status found for task {id}")))?;
        Ok(self.task_json(id, &status))
    }

    fn task_json(&self, id: &TaskId, status: &Status) -> Json {
        let mut json = with_id(id.task, state_json(status));
        let warnings = self.shared.statuses.remarks(id).warnings;
        if !warnings.is_empty() {
            json["warnings"] = json!(warnings);
        }
        json
    }

    /// Creates a connector without an owner.
    ///
    /// # Errors
    /// 400 for an invalid configuration; 409 if the name is in use.
    pub(crate) async fn create(
        &self,
        name: &str,
        config: Properties,
        initial: Option<Target>,
    ) -> Result<Json> {
        self.create_as(None, name, config, initial).await
    }

    pub(crate) async fn create_as(
        &self,
        owner: Option<&Owner>,
        name: &str,
        config: Properties,
        initial: Option<Target>,
    ) -> Result<Json> {
        let mut config = self.validated(owner, name, config).await?;
        let release = self.release_to_store(name, &config).await;
        let _turn = self.shared.writing.lock().await;
        self.pin_defaults(name, &mut config);
        if self.now().connectors.contains_key(name) {
            return Err(Refusal::new(409, format!("Connector {name} already exists")));
        }
        self.shared.configs.write_connector(name, &config, release, owner, initial).await?;
        self.info(name)
    }

    /// Creates or updates a connector. The flag is true if it was created.
    ///
    /// # Errors
    /// 400 for an invalid configuration.
    pub async fn put_config(&self, name: &str, config: Properties) -> Result<(bool, Json)> {
        self.put_config_as(None, name, config).await
    }

    /// Like [`Self::put_config`], with the connector's new owner. Without an `owner`, an existing connector keeps the
    /// owner that it has.
    pub(crate) async fn put_config_as(
        &self,
        owner: Option<&Owner>,
        name: &str,
        config: Properties,
    ) -> Result<(bool, Json)> {
        let mut config = self.validated(owner, name, config).await?;
        let release = self.release_to_store(name, &config).await;
        let _turn = self.shared.writing.lock().await;
        self.pin_defaults(name, &mut config);
        let now = self.now();
        let new = !now.connectors.contains_key(name);
        self.shared
            .configs
            .write_connector(name, &config, release, owner.or(now.owners.get(name)), None)
            .await?;
        Ok((new, self.info(name)?))
    }

    /// Updates some keys of a connector's configuration. `None` removes a key.
    ///
    /// # Errors
    /// 404 for an unknown connector; 400 if the resulting configuration is invalid.
    pub(crate) async fn patch_config(
        &self,
        owner: Option<&Owner>,
        name: &str,
        patch: BTreeMap<String, Option<String>>,
    ) -> Result<Json> {
        let mut config = self.config(name)?;
        for (key, value) in patch {
            match value {
                Some(value) => config.insert(key, value),
                None => config.remove(&key),
            };
        }
        self.put_config_as(owner, name, config).await.map(|(_, info)| info)
    }

    /// Validates a configuration and its owner's permissions, and returns it with `name` set.
    async fn validated(
        &self,
        owner: Option<&Owner>,
        name: &str,
        mut config: Properties,
    ) -> Result<Properties> {
        if config.get("name").is_some_and(|given_name| given_name != name) {
            let given_name = &config["name"];
            let text = format!(
                "Connector name configuration ({given_name}) doesn't match connector name in the URL ({name})"
            );
            return Err(Refusal::new(400, text));
        }
        config.insert("name".to_owned(), name.to_owned());

        // An existing connector is validated with the release that created it, which selects its defaults. That
        // release is not part of the returned configuration.
        let validation = self.validate(&self.with_release(name, config.clone())).await?;
        let count: usize = validation.configs.iter().map(|info| info.errors.len()).sum();
        if count == 0 {
            // Owners are checked only if the cluster's users and ACLs apply. `check_needs` refuses with 403 if the
            // owner lacks a permission that the configuration is known to need.
            if let Some(owner) = owner.filter(|_| self.owners().are_checked()) {
                self.check_needs(&self.owners().permissions(owner).await?, &config)?;
            }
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

    /// Deletes a connector.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        let is_capture = has_table_topics(&self.config(name)?);
        let topics = if is_capture { self.shared.statuses.topics(name) } else { Vec::new() };
        self.shared.configs.write([Change::Deleted(name.to_owned())]).await?;

        let abandoned =
            Vec::from_iter(topics.into_iter().filter(|topic| !self.is_table_topic(topic)).map(Arc::from));
        if !abandoned.is_empty()
            && let Err(error) = Box::pin(end_capture(self.worker(), name, &abandoned)).await
        {
            tracing::warn!(connector = name, %error, "SQL cannot tell that its tables are no longer captured");
        }
        Ok(())
    }

    /// Returns whether some connector captures a table into this topic.
    pub(super) fn is_table_topic(&self, topic: &str) -> bool {
        let writes = |(name, config): (&String, &Properties)| {
            has_table_topics(config) && self.shared.statuses.topics(name).iter().any(|used| used == topic)
        };
        self.now().connectors.iter().any(writes)
    }

    /// Sets a connector's target state: started, paused or stopped.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) async fn set_target(&self, name: &str, target: Target) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        self.config(name).map_err(|_| Refusal::new(404, format!("Unknown connector {name}")))?;
        // Stopping deletes the task configs. The connector generates them again when it resumes.
        let tasks = (target == Target::Stopped).then(|| Change::Tasks(name.to_owned(), Vec::new()));
        let changes = tasks.into_iter().chain([Change::Target(name.to_owned(), target)]);
        Ok(self.shared.configs.write(changes).await?)
    }

    /// Writes the task configs that a connector generated. Runs on the leader. A connector that has been
    /// stopped in the meantime gets no tasks.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) async fn put_tasks(&self, name: &str, tasks: Vec<Properties>) -> Result<()> {
        let _turn = self.shared.writing.lock().await;
        self.config(name)?;
        if self.now().target(name) == Target::Stopped {
            return Ok(());
        }
        Ok(self.shared.configs.write([Change::Tasks(name.to_owned(), tasks)]).await?)
    }

    /// Restarts a connector, and optionally its tasks. With `include_tasks` or `only_failed`, returns the
    /// resulting status (KIP-745).
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) async fn restart(
        &self,
        name: &str,
        include_tasks: bool,
        only_failed: bool,
    ) -> Result<Option<Json>> {
        let _turn = self.shared.writing.lock().await;
        if !self.now().connectors.contains_key(name) {
            return Err(Refusal::new(404, format!("Unknown connector: {name}")));
        }

        // The status is read before the request is written. The response shows that status, with the parts that will
        // restart marked as `RESTARTING`.
        let mut status = self.status_of(name)?;

        // The request gets its real number when the config store replays it.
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

    /// Restarts a task if it runs on this worker. Otherwise returns the address of its worker.
    /// `done` is signaled when the task's previous instance has stopped.
    ///
    /// # Errors
    /// 404 for an unknown connector or task.
    pub(crate) fn restart_task(&self, id: &TaskId, done: oneshot::Sender<()>) -> Result<Option<String>> {
        let now = self.now();
        if !now.connectors.contains_key(&id.connector) {
            return Err(Refusal::new(404, format!("Unknown connector: {}", id.connector)));
        }
        if id.task >= now.tasks_of(&id.connector).len() {
            return Err(Refusal::new(404, format!("Unknown task: {id}")));
        }

        let is_assigned_here = match &self.assignment().work {
            AssignedWork::Nothing => false,
            AssignedWork::Everything => true,
            AssignedWork::Of { tasks, .. } => tasks.contains(id),
        };
        if is_assigned_here {
            let _ = self.shared.messages.send(Message::RestartTask(id.clone(), done));
            return Ok(None);
        }

        let status = self.shared.statuses.task(id);
        let owner =
            status.ok_or_else(|| Refusal::new(409, format!("Task {id} is not assigned to a worker yet")))?;
        Ok(Some(owner.worker_id))
    }

    /// Returns a connector's active topics (KIP-558).
    ///
    /// # Errors
    /// 403 if topic tracking is disabled.
    pub(crate) fn topics(&self, name: &str) -> Result<Json> {
        self.require_setting("topic.tracking.enable", "Topic tracking is disabled.")?;
        Ok(json!({ name: {"topics": self.shared.statuses.topics(name)} }))
    }

    /// Resets a connector's active topics.
    ///
    /// # Errors
    /// 403 if topic tracking or its reset is disabled.
    pub(crate) async fn reset_topics(&self, name: &str) -> Result<()> {
        self.require_setting("topic.tracking.enable", "Topic tracking is disabled.")?;
        self.require_setting("topic.tracking.allow.reset", "Topic tracking reset is disabled.")?;
        Ok(self.shared.statuses.reset_topics(name).await?)
    }

    fn require_setting(&self, key: &str, refusal: &str) -> Result<()> {
        self.worker().values().boolean(key).then_some(()).ok_or_else(|| Refusal::new(403, refusal))
    }

    /// Returns the stored offsets of a source.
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
