//! The config store: connector configs, task configs and target states.
//!
//! ```text
//! connector-N        {"properties": {…}, "owner": {…}, "release": "1.1"}   null: deleted
//! task-N-i           {"properties": {…}}                          takes effect at the next commit
//! commit-N           {"tasks": n}                                 tasks 0 to n-1 are complete
//! target-state-N     {"state": "PAUSED", "state.v2": "STOPPED"}
//! tasks-fencing-N    {"task-count": n}                            previous tasks are fenced; now there are n
//! restart-connector-N {"include-tasks": true, "only-failed": false}
//! session-key        {"key": "…", "algorithm": "HmacSHA256", "creation-timestamp": 0}
//! ```
//! `owner` and `release` are optional. Apache Kafka's workers ignore them.
//!
//! Invariant: a connector's task configs in a [`Snapshot`] come from one commit. An incomplete set leaves the
//! previous one in place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::sync::watch;

use super::{Log, Replay};
use crate::config::Properties;
use crate::error::Result;
use crate::owners::Owner;
use crate::release::Release;

/// The target state of a connector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Target {
    #[default]
    Started,
    Paused,
    Stopped,
}

/// A request to restart a connector (KIP-745).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestartRequest {
    /// The request's sequence number.
    pub(crate) number: u64,
    /// Whether the connector's tasks restart too.
    pub(crate) include_tasks: bool,
    /// Whether only failed instances restart.
    pub(crate) only_failed: bool,
}

/// The key that signs internal requests between workers (KIP-507).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionKey {
    /// The key.
    pub(crate) key: Vec<u8>,
    /// The key's creation time, in milliseconds since the epoch.
    pub(crate) created: i64,
}

/// The state of the config store at one offset.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Snapshot {
    /// Connector configs, by name.
    pub(crate) connectors: BTreeMap<String, Properties>,
    /// Task configs, by connector.
    pub(crate) tasks: BTreeMap<String, Vec<Properties>>,
    /// The connector configs from which those task configs were generated.
    pub(crate) applied: BTreeMap<String, Properties>,
    /// Target states. A connector without an entry is started.
    pub(crate) targets: BTreeMap<String, Target>,
    /// The last restart request of each connector.
    pub(crate) restarts: BTreeMap<String, RestartRequest>,
    /// The task count records: how many transactional ids each connector's tasks may be using.
    pub(crate) fenced: BTreeMap<String, usize>,
    /// The connectors with new task configs since their task count record, whose previous tasks are not fenced yet.
    pub(crate) unfenced: BTreeSet<String>,
    /// The latest session key.
    pub(crate) session_key: Option<SessionKey>,
    /// The owners of the connectors that have one.
    pub(crate) owners: BTreeMap<String, Owner>,
    /// The owners of the `applied` configs. Outdated tasks do not get the permissions of the user who replaced them.
    pub(crate) applied_owners: BTreeMap<String, Owner>,
    /// The release that created each connector.
    releases: BTreeMap<String, Release>,
    /// Task configs that await their commit record.
    uncommitted: BTreeMap<String, BTreeMap<usize, Properties>>,
    /// How many entries were replayed.
    pub(crate) offset: i64,
}

/// The config store: the current snapshot and its log.
pub(crate) struct Configs {
    state: watch::Sender<Arc<Snapshot>>,
    log: Box<dyn Log>,
}

impl Snapshot {
    /// Returns a connector's target state.
    pub(crate) fn target(&self, connector: &str) -> Target {
        self.targets.get(connector).copied().unwrap_or_default()
    }

    /// Returns a connector's task configs, which are empty if it does not exist.
    pub(crate) fn tasks_of(&self, connector: &str) -> &[Properties] {
        self.tasks
            .get(connector)
            .filter(|_| self.connectors.contains_key(connector))
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the release that created a connector, or `None` if it does not exist.
    pub(crate) fn release(&self, connector: &str) -> Option<Release> {
        self.releases.get(connector).copied()
    }

    /// Makes the connector's current owner the owner of its running tasks too.
    fn apply_owner(&mut self, connector: &str) {
        self.applied_owners.remove(connector);
        self.applied_owners
            .extend(self.owners.get(connector).map(|owner| (connector.to_owned(), owner.clone())));
    }

    /// Applies an entry, whose `value` is `None` for a tombstone. Unknown entries are assumed to come from a later
    /// version, and are skipped.
    fn replay(&mut self, key: &str, value: Option<&Json>) {
        self.offset += 1;
        let properties = value.and_then(|value| value["properties"].as_object()).map(|map| {
            let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            map.iter()
                .filter(|(_, value)| !value.is_null())
                .map(|(key, value)| (key.clone(), text(value)))
                .collect()
        });

        // A task's key is split at its last hyphen, because a connector's name may contain hyphens too.
        if let Some(name) = key.strip_prefix("connector-") {
            self.replay_connector(name, value, properties);
        } else if let Some((name, task)) = key.strip_prefix("task-").and_then(|task| task.rsplit_once('-')) {
            if let (Ok(task), Some(properties)) = (task.parse(), properties) {
                self.uncommitted.entry(name.to_owned()).or_default().insert(task, properties);
            }
        } else if let Some(name) = key.strip_prefix("commit-") {
            self.replay_commit(name, value);
        } else if let Some(name) = key.strip_prefix("target-state-") {
            match value.and_then(Target::parse) {
                Some(target) => drop(self.targets.insert(name.to_owned(), target)),
                None => drop(self.targets.remove(name)),
            }
        } else if let Some(name) = key.strip_prefix("tasks-fencing-") {
            if let Some(count) = value.and_then(|value| value["task-count"].as_u64()) {
                self.fenced.insert(name.to_owned(), count as usize);
                self.unfenced.remove(name);
            }
        } else if let Some(name) = key.strip_prefix("restart-connector-") {
            if let Some(value) = value {
                let is = |key: &str| value[key].as_bool().unwrap_or(false);
                let request = RestartRequest {
                    number: self.offset as u64,
                    include_tasks: is("include-tasks"),
                    only_failed: is("only-failed"),
                };
                self.restarts.insert(name.to_owned(), request);
            }
        } else if key == "session-key" {
            self.session_key = value.and_then(|value| {
                let key = STANDARD.decode(value["key"].as_str()?).ok()?;
                Some(SessionKey { key, created: value["creation-timestamp"].as_i64()? })
            });
        }
    }

    /// Applies a `connector-N` entry. An entry without properties deletes the connector.
    fn replay_connector(&mut self, name: &str, value: Option<&Json>, properties: Option<Properties>) {
        // An owner that cannot be parsed becomes an unknown user. Without an owner, the connector would get the
        // worker's permissions.
        self.owners.remove(name);
        let unknown =
            Owner { principal: "unknown".to_owned(), address: [0; 4].into(), has_scram_password: false };
        let owner = value.and_then(|value| value.get("owner"));
        let owner = owner.map(|owner| serde_json::from_value(owner.clone()).unwrap_or(unknown));
        self.owners.extend(owner.map(|owner| (name.to_owned(), owner)));

        // Tasks of an outdated configuration keep their previous owner until they are replaced. `applied` has the
        // configuration from which the stored tasks were generated, and `apply_owner` gives those tasks the new owner.
        if properties.is_none()
            || self.applied.get(name).is_none_or(|applied| Some(applied) == properties.as_ref())
        {
            self.apply_owner(name);
        }

        match properties {
            Some(properties) => {
                // `release` is the release of Ottla that created the connector. An entry without one counts as 1.0.
                let release = value.and_then(|value| Release::parse(value["release"].as_str()?));
                self.releases.insert(name.to_owned(), release.unwrap_or(Release::V1_0));
                self.connectors.insert(name.to_owned(), properties);
            }
            None => {
                self.releases.remove(name);
                self.connectors.remove(name);
                self.tasks.remove(name);
                self.applied.remove(name);
                self.uncommitted.remove(name);
                self.restarts.remove(name);
            }
        }
    }

    /// Applies a `commit-N` entry, which puts the connector's new task configs into effect if they are complete.
    fn replay_commit(&mut self, name: &str, value: Option<&Json>) {
        let count = value.and_then(|value| value["tasks"].as_u64()).unwrap_or(0) as usize;
        let tasks = self.uncommitted.remove(name).unwrap_or_default();
        if !tasks.keys().copied().eq(0..count) {
            return;
        }

        self.unfenced.insert(name.to_owned());
        self.apply_owner(name);
        self.tasks.insert(name.to_owned(), tasks.into_values().collect());
        if let Some(config) = self.connectors.get(name) {
            self.applied.insert(name.to_owned(), config.clone());
        }
    }
}

impl Target {
    fn parse(value: &Json) -> Option<Self> {
        match value["state.v2"].as_str().or(value["state"].as_str())? {
            "STARTED" => Some(Self::Started),
            "PAUSED" => Some(Self::Paused),
            "STOPPED" => Some(Self::Stopped),
            _ => None,
        }
    }

    fn json(self) -> Json {
        // Older workers of Apache Kafka know only the field `state`, which has no value for a stopped connector.
        let (old, new) = match self {
            Self::Started => ("STARTED", "STARTED"),
            Self::Paused => ("PAUSED", "PAUSED"),
            Self::Stopped => ("PAUSED", "STOPPED"),
        };
        json!({"state": old, "state.v2": new})
    }
}

/// A write to the config store.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// Deletes a connector and its target state.
    Deleted(String),
    /// Replaces a connector's task configs.
    Tasks(String, Vec<Properties>),
    /// Sets a connector's target state.
    Target(String, Target),
    /// Records that a connector's previous tasks are fenced, with its current task count.
    Fenced(String, usize),
    /// Requests a restart of a connector.
    Restart(String, RestartRequest),
    /// Rotates the session key.
    SessionKey(SessionKey),
}

fn connector_entry(
    name: &str,
    properties: &Properties,
    release: Release,
    owner: Option<&Owner>,
) -> (String, Option<Json>) {
    let mut value = json!({"properties": properties});
    if release > Release::V1_0 {
        value["release"] = release.to_string().into();
    }
    if let Some(owner) = owner {
        value["owner"] = json!(owner);
    }
    (format!("connector-{name}"), Some(value))
}

impl Change {
    /// Returns the keys and values that store this change, in the order of writing. A value of `None` is a tombstone.
    fn entries(self) -> Vec<(String, Option<Json>)> {
        match self {
            Self::Deleted(name) => {
                vec![(format!("connector-{name}"), None), (format!("target-state-{name}"), None)]
            }
            Self::Tasks(name, tasks) => {
                let commit = (format!("commit-{name}"), Some(json!({"tasks": tasks.len()})));
                let tasks = tasks.into_iter().enumerate();
                let tasks = tasks.map(|(task, properties)| {
                    (format!("task-{name}-{task}"), Some(json!({"properties": properties})))
                });

                // The commit comes last, because the task configs take effect with it.
                tasks.chain([commit]).collect()
            }
            Self::Target(name, target) => vec![(format!("target-state-{name}"), Some(target.json()))],
            Self::Fenced(name, count) => {
                vec![(format!("tasks-fencing-{name}"), Some(json!({"task-count": count})))]
            }
            Self::Restart(name, request) => vec![(
                format!("restart-connector-{name}"),
                Some(json!({"include-tasks": request.include_tasks, "only-failed": request.only_failed})),
            )],
            Self::SessionKey(key) => vec![(
                "session-key".to_owned(),
                Some(json!({
                    "key": STANDARD.encode(&key.key),
                    "algorithm": "HmacSHA256",
                    "creation-timestamp": key.created,
                })),
            )],
        }
    }
}

impl Configs {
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
    fn replayed() -> (watch::Sender<Arc<Snapshot>>, Replay) {
        let (state, _) = watch::channel(Arc::default());
        let replayed = state.clone();
        let replay = Arc::new(move |key: &Bytes, value: Option<&Bytes>| {
            let Ok(key) = std::str::from_utf8(key) else { return };
            let value = value.and_then(|value| serde_json::from_slice(value).ok());
            replayed
                .send_modify(|state: &mut Arc<Snapshot>| Arc::make_mut(state).replay(key, value.as_ref()));
        });
        (state, replay)
    }

    /// Returns the current snapshot.
    pub(crate) fn now(&self) -> Arc<Snapshot> {
        self.state.borrow().clone()
    }

    /// Subscribes to changes.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.state.subscribe()
    }

    /// Writes changes; when this returns, [`Configs::now`] has them.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn write(&self, changes: impl IntoIterator<Item = Change>) -> Result<()> {
        self.append(changes.into_iter().flat_map(Change::entries).collect()).await
    }

    /// Creates or updates a connector with its release and owner, after setting its target state if one is given.
    pub(crate) async fn write_connector(
        &self,
        name: &str,
        properties: &Properties,
        release: Release,
        owner: Option<&Owner>,
        target: Option<Target>,
    ) -> Result<()> {
        let target = target.into_iter().flat_map(|target| Change::Target(name.to_owned(), target).entries());
        self.append(target.chain([connector_entry(name, properties, release, owner)]).collect()).await
    }

    async fn append(&self, entries: Vec<(String, Option<Json>)>) -> Result<()> {
        let bytes = |(key, value): (String, Option<Json>)| {
            (Bytes::from(key), value.map(|value| value.to_string().into()))
        };
        self.log.append(entries.into_iter().map(bytes).collect()).await
    }

    /// Waits until the writes of other workers have been replayed.
    ///
    /// # Errors
    /// Those of the log.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        self.log.catch_up().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from an Apache Kafka 4.3.0 worker while a connector was created, stopped, resumed, updated
    /// and paused.
    const RECORDED: &str = include_str!("../../testdata/config-topic.txt");

    #[test]
    fn the_topic_of_another_worker_is_understood() {
        let mut state = Snapshot::default();
        let mut seen = Vec::new();
        for line in RECORDED.lines() {
            let (key, value) = line.split_once('\t').expect("key, tab, value");
            state.replay(
                key,
                serde_json::from_str(value).ok().filter(|value: &Json| !value.is_null()).as_ref(),
            );
            let restart = state.restarts.contains_key("src");
            let step = (state.connectors.len(), state.tasks_of("src").len(), state.target("src"), restart);
            if seen.last() != Some(&step) {
                seen.push(step);
            }
        }
        let expect = [
            (0, 0, Target::Started, false),
            (1, 0, Target::Started, false),
            (1, 1, Target::Started, false),
            (1, 0, Target::Started, false),
            (1, 0, Target::Stopped, false),
            (1, 0, Target::Started, false),
            (1, 1, Target::Started, false),
            (1, 1, Target::Started, true),
            (1, 1, Target::Paused, true),
            (0, 0, Target::Paused, false),
            (0, 0, Target::Started, false),
        ];
        assert_eq!(seen, expect);
        assert_eq!(state.session_key.unwrap().key.len(), 32);
    }

    #[test]
    fn outdated_tasks_keep_their_owner_until_they_are_replaced() {
        let mut state = Snapshot::default();
        let mut replay = |key: &str, value: Json| {
            state.replay(key, Some(&value).filter(|value| !value.is_null()));
            [&state.owners, &state.applied_owners]
                .map(|all| all.get("c").map_or("none", |owner| &owner.principal).to_owned())
        };
        let config = |topics, owner| json!({"properties": {"topics": topics}, "owner": {"principal": owner, "address": "::1"}});
        let commit = json!({"tasks": 0});
        assert_eq!(replay("connector-c", json!({"properties": {"topics": "a"}})), ["none", "none"]);
        assert_eq!(replay("commit-c", commit.clone()), ["none", "none"]);
        assert_eq!(replay("connector-c", config("a", "User:alice")), ["User:alice", "User:alice"]);
        assert_eq!(replay("connector-c", config("b", "User:admin")), ["User:admin", "User:alice"]);
        assert_eq!(replay("commit-c", commit), ["User:admin", "User:admin"]);
        assert_eq!(replay("connector-c", json!({"properties": {}, "owner": 1})), ["unknown", "User:admin"]);
        assert_eq!(replay("connector-c", Json::Null), ["none", "none"]);
    }

    #[tokio::test]
    async fn what_is_written_reads_back() {
        let configs = Configs::new(|replay| Box::new(super::super::MemoryLog::new(replay)));
        let config = Properties::from([("a".to_owned(), "1".to_owned())]);
        configs.write_connector("x-1", &config, Release::V1_0, None, None).await.unwrap();
        let changes = [
            Change::Tasks("x-1".to_owned(), vec![config.clone(), config.clone()]),
            Change::Target("x-1".to_owned(), Target::Stopped),
        ];
        configs.write(changes).await.unwrap();
        let now = configs.now();
        assert_eq!((now.connectors["x-1"] == config, now.tasks_of("x-1").len()), (true, 2));
        assert_eq!(now.target("x-1"), Target::Stopped);
        assert!(now.unfenced.contains("x-1"));
        configs.write([Change::Fenced("x-1".to_owned(), 2)]).await.unwrap();
        assert_eq!((configs.now().fenced["x-1"], configs.now().unfenced.len()), (2, 0));
        configs.write([Change::Deleted("x-1".to_owned())]).await.unwrap();
        assert!(configs.now().connectors.is_empty() && configs.now().targets.is_empty());
    }
}
