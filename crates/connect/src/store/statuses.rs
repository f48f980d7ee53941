//! The status store: the statuses of connectors and tasks, and their active topics.
//!
//! ```text
//! status-connector-N, status-task-N-i   {"state", "trace", "worker_id", "generation", "version"}
//! status-topic-T:connector-N            {"topic": {"name", "connector", "task", "discoverTimestamp"}}
//! ```
//! A task's status may also have `"warnings": [{"message", "count", "lossy"}]` and `"findings"`, a list of
//! [`Finding`]. A connector's status may have `"findings"` too. Apache Kafka's workers ignore both fields.

mod lone_worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::sync::RwLock;
use bytes::Bytes;
use reports::findings::Finding;
use serde_json::{Value as Json, json};

use super::{Entry, Log, Replay};
use crate::error::Result;
use crate::status::{State, Status, TaskId};
use crate::warnings::Warning;

/// The status store: the current statuses and their log.
pub(crate) struct Statuses {
    state: Arc<RwLock<StoredStatuses>>,
    log: Box<dyn Log>,
}

/// The warnings and findings that a status has in addition to Apache Kafka's fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Remarks {
    pub(crate) warnings: Vec<Warning>,
    pub(crate) findings: Vec<Finding>,
}

impl Remarks {
    fn parse(status: &Json) -> Self {
        Self {
            warnings: serde_json::from_value(status["warnings"].clone()).unwrap_or_default(),
            findings: serde_json::from_value(status["findings"].clone()).unwrap_or_default(),
        }
    }
}

#[derive(Debug, Default)]
struct StoredStatuses {
    connectors: BTreeMap<String, Status>,
    tasks: BTreeMap<TaskId, Status>,
    remarks: BTreeMap<TaskId, Remarks>,
    connector_remarks: BTreeMap<String, Remarks>,
    /// The active topics, by connector.
    topics: BTreeMap<String, BTreeSet<String>>,
}

impl StoredStatuses {
    /// Applies an entry of the status topic. A tombstone (`None`) or a status that cannot be parsed removes the stored
    /// status, and an unknown key is skipped. Remarks are the warnings and findings of a status.
    fn replay(&mut self, key: &str, value: Option<&Json>) {
        if let Some(name) = key.strip_prefix("status-connector-") {
            match value.map(Remarks::parse) {
                Some(remarks) => drop(self.connector_remarks.insert(name.to_owned(), remarks)),
                None => drop(self.connector_remarks.remove(name)),
            }
            match value.and_then(parse) {
                Some(status) => drop(self.connectors.insert(name.to_owned(), status)),
                None => drop(self.connectors.remove(name)),
            }
        } else if let Some((name, task)) =
            key.strip_prefix("status-task-").and_then(|task| task.rsplit_once('-'))
        {
            let Ok(task) = task.parse() else { return };
            match value.map(Remarks::parse) {
                Some(remarks) => drop(self.remarks.insert(TaskId::new(name, task), remarks)),
                None => drop(self.remarks.remove(&TaskId::new(name, task))),
            }
            match value.and_then(parse) {
                Some(status) => drop(self.tasks.insert(TaskId::new(name, task), status)),
                None => drop(self.tasks.remove(&TaskId::new(name, task))),
            }
        } else if let Some((topic, name)) =
            key.strip_prefix("status-topic-").and_then(|key| key.split_once(":connector-"))
        {
            let topics = self.topics.entry(name.to_owned()).or_default();
            if value.is_some() {
                topics.insert(topic.to_owned())
            } else {
                topics.remove(topic)
            };
        }
    }
}

fn parse(value: &Json) -> Option<Status> {
    let text = |key: &str| value[key].as_str().map(str::to_owned);
    Some(Status {
        state: State::parse(value["state"].as_str()?)?,
        trace: text("trace"),
        worker_id: text("worker_id")?,
        generation: value["generation"]
            .as_i64()
            .and_then(|generation| i32::try_from(generation).ok())
            .unwrap_or(-1),
        version: text("version"),
    })
}

fn entry(key: String, status: Option<(Status, Remarks)>) -> Entry {
    let value = status.map(|(status, remarks)| {
        let mut value = json!({
            "state": status.state.to_string(),
            "trace": status.trace,
            "worker_id": status.worker_id,
            "generation": status.generation,
            "version": status.version,
        });
        if !remarks.warnings.is_empty() {
            value["warnings"] = json!(remarks.warnings);
        }
        if !remarks.findings.is_empty() {
            value["findings"] = json!(remarks.findings);
        }
        value
    });
    (key.into(), value.map(|value| Bytes::from(value.to_string())))
}

impl Statuses {
    /// Creates the store on the log that `open` returns.
    pub(crate) fn new(open: impl FnOnce(Replay) -> Box<dyn Log>) -> Self {
        let (state, replay) = Self::replayed();
        Self { state, log: open(replay) }
    }

    /// Like [`Self::new`], for a log that opens asynchronously.
    ///
    /// # Errors
    /// Those of `open`.
    pub(crate) async fn open(open: impl AsyncFnOnce(Replay) -> Result<Box<dyn Log>>) -> Result<Self> {
        let (state, replay) = Self::replayed();
        Ok(Self { state, log: open(replay).await? })
    }

    /// Returns an empty state, and the callback that applies entries to it.
    fn replayed() -> (Arc<RwLock<StoredStatuses>>, Replay) {
        let state: Arc<RwLock<StoredStatuses>> = Arc::default();
        let replayed = state.clone();
        let replay = Arc::new(move |key: &Bytes, value: Option<&Bytes>| {
            let Ok(key) = std::str::from_utf8(key) else { return };
            let value = value.and_then(|value| serde_json::from_slice(value).ok());
            replayed.write().replay(key, value.as_ref());
        });
        (state, replay)
    }

    fn with_state<T>(&self, with_state: impl FnOnce(&StoredStatuses) -> T) -> T {
        with_state(&self.state.read())
    }

    /// Returns a connector's status.
    pub(crate) fn connector(&self, name: &str) -> Option<Status> {
        self.with_state(|known| known.connectors.get(name).cloned())
    }

    /// Returns all connectors that have a status, or whose tasks have one.
    pub(crate) fn connectors(&self) -> BTreeSet<String> {
        let tasks =
            |known: &StoredStatuses| known.tasks.keys().map(|id| id.connector.clone()).collect::<Vec<_>>();
        self.with_state(|known| known.connectors.keys().cloned().chain(tasks(known)).collect())
    }

    /// Returns the statuses of a connector's tasks.
    pub(crate) fn tasks(&self, name: &str) -> BTreeMap<usize, Status> {
        let of_connector =
            |(id, status): (&TaskId, &Status)| (id.connector == name).then(|| (id.task, status.clone()));
        self.with_state(|known| known.tasks.iter().filter_map(of_connector).collect())
    }

    /// Returns a task's status.
    pub(crate) fn task(&self, id: &TaskId) -> Option<Status> {
        self.with_state(|known| known.tasks.get(id).cloned())
    }

    /// Returns the warnings and findings in a task's status.
    pub(crate) fn remarks(&self, id: &TaskId) -> Remarks {
        self.with_state(|known| known.remarks.get(id).cloned().unwrap_or_default())
    }

    /// Returns the findings in a connector's status.
    pub(crate) fn connector_remarks(&self, name: &str) -> Remarks {
        self.with_state(|known| known.connector_remarks.get(name).cloned().unwrap_or_default())
    }

    /// Returns a connector's active topics.
    pub(crate) fn topics(&self, name: &str) -> Vec<String> {
        self.with_state(|known| known.topics.get(name).into_iter().flatten().cloned().collect())
    }

    /// Writes the statuses of connectors and tasks in one batch. `None` deletes a status.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn set(
        &self,
        connectors: BTreeMap<String, Option<Status>>,
        tasks: BTreeMap<TaskId, Option<Status>>,
    ) -> Result<()> {
        let plain = |status: Option<Status>| status.map(|status| (status, Remarks::default()));
        let connectors = connectors.into_iter().map(|(name, status)| (name, plain(status))).collect();
        let tasks = tasks.into_iter().map(|(id, status)| (id, plain(status))).collect();
        self.set_with_remarks(connectors, tasks).await
    }

    pub(crate) async fn set_with_remarks(
        &self,
        connectors: BTreeMap<String, Option<(Status, Remarks)>>,
        tasks: BTreeMap<TaskId, Option<(Status, Remarks)>>,
    ) -> Result<()> {
        let connectors =
            connectors.into_iter().map(|(name, status)| entry(format!("status-connector-{name}"), status));
        let tasks = tasks.into_iter().map(|(id, status)| entry(format!("status-task-{id}"), status));
        self.log.append(connectors.chain(tasks).collect()).await
    }

    /// Records that a connector used a topic.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn add_topic(&self, id: &TaskId, topic: &str, now_ms: i64) -> Result<()> {
        let topic_json =
            json!({"name": topic, "connector": id.connector, "task": id.task, "discoverTimestamp": now_ms});
        let value = json!({"topic": topic_json}).to_string();
        self.log.append(vec![(topic_key(topic, &id.connector), Some(value.into()))]).await
    }

    /// Resets a connector's active topics.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn reset_topics(&self, name: &str) -> Result<()> {
        let topics = self.topics(name);
        self.log.append(topics.iter().map(|topic| (topic_key(topic, name), None)).collect()).await
    }

    /// Deletes the statuses and active topics of a connector and its tasks.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn forget(&self, name: &str) -> Result<()> {
        let mut entries = vec![entry(format!("status-connector-{name}"), None)];
        entries.extend(self.tasks(name).keys().map(|task| entry(format!("status-task-{name}-{task}"), None)));
        entries.extend(self.topics(name).iter().map(|topic| (topic_key(topic, name), None)));
        self.log.append(entries).await
    }
}

fn topic_key(topic: &str, connector: &str) -> Bytes {
    format!("status-topic-{topic}:connector-{connector}").into()
}
