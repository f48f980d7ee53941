//! Cluster mirrors. The brokers do the work; each operation sends commands, and waits until the reports show the effect.

mod rejoin;
mod report;
mod reverse;
mod status;

use std::time::{Duration, Instant};

use base::config::Properties;
use client::Admin;
use client::admin::ResourceType;
use client::call::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use reports::mirrors::{
    Action, MirrorCommand, PartitionState, Patterns, Settings, State, TopicCommand, command_configs,
};

use crate::{Error, ErrorKind, Result};
pub use rejoin::Rejoin;
pub use report::{Description, Lag, Loss, PartitionRow, Summary, TopicRow};
pub use reverse::{Divergence, Reversal};
pub use status::{Status, list};

/// Once the topics of a request have this many partitions, the next topic starts a new request, because the controller
/// writes one batch for a request. A topic is never split.
const PARTITIONS_PER_REQUEST: i32 = 2000;
/// How long a completed action waits for the source's next response, which its report should include.
const SOURCE_WAIT: Duration = Duration::from_secs(2);
const LEADERS_WAIT: Duration = Duration::from_secs(30);
const TOPICS_EXCLUDE: &str = "topics.exclude";

/// Operations on one mirror.
pub struct Mirror<'a> {
    admin: &'a Admin,
    name: &'a str,
    timeout: Duration,
}

/// The last status of a wait that has timed out.
type TimedOutStatus = Box<Status>;
/// A topic's name, its number of partitions, and its commands.
type TopicCommands = (String, i32, Vec<TopicCommand>);

impl<'a> Mirror<'a> {
    /// Creates a handle for the mirror of this name. Each operation waits for at most `timeout`.
    pub fn new(admin: &'a Admin, name: &'a str, timeout: Duration) -> Self {
        Self { admin, name, timeout }
    }

    /// Returns the mirror's status.
    ///
    /// # Errors
    /// There is no such mirror, or its coordinator does not respond.
    pub async fn status(&self) -> Result<Status> {
        let found = list(self.admin).await?.into_iter().find(|status| status.name == self.name);
        found.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("There is no mirror {}.", self.name)))
    }

    /// Creates the mirror. Unless `is_started`, it copies only the topics of [`Mirror::start`].
    ///
    /// # Errors
    /// Invalid settings, or the brokers cannot log in to the source. No mirror is left then.
    pub async fn create(&self, settings: Properties, is_started: bool) -> Result<Status> {
        Settings::parse(&settings).map_err(|error| Error::invalid(error.to_string()))?;
        status::check_brokers(self.admin).await?;
        self.command(MirrorCommand::Create { settings, started: (!is_started).then(String::new) }).await?;
        let cause = match self.await_sync(0).await {
            Ok(status) => {
                match status.mirror.source_error.clone().filter(|_| status.mirror.topics.is_empty()) {
                    Some(cause) => cause,
                    None => return Ok(status),
                }
            }
            Err(error) => error.message,
        };

        // The mirror does not work, so it is deleted again. The controller refuses that if a topic is mirrored already.
        let outcome =
            if self.delete().await.is_ok() { "was not created" } else { "is created, but not ready" };
        Err(Error::new(ErrorKind::Unavailable, format!("The mirror {outcome}: {cause}")))
    }

    /// Changes settings. An empty value removes one. The topics of [`Status::released_by`] are failed over.
    ///
    /// # Errors
    /// Invalid settings, or the source cannot be read with them.
    pub async fn update(&self, settings: Properties) -> Result<Status> {
        let before = self.status().await?;
        let version = before.mirror.version;
        let released = before.released_by(&settings)?.join(",");
        if !released.is_empty() {
            self.check_topics(&before.select(Some(&released))?.commands(Action::Failover)).await?;
        }
        self.command(MirrorCommand::Update(settings)).await?;
        if !released.is_empty() {
            self.act(Action::Failover, Some(&released), |_| {}).await?;
        }
        self.await_redefinition(version).await
    }

    /// Starts mirroring the topics that match `patterns`.
    ///
    /// # Errors
    /// There is no such mirror, or the source cannot be read.
    pub async fn start(&self, patterns: &str) -> Result<Status> {
        let version = self.status().await?.mirror.version;
        self.command(MirrorCommand::Start(patterns.to_owned())).await?;
        self.await_redefinition(version).await
    }

    /// Waits until the source was compared under a definition that is newer than `version`, and the leaders have
    /// created the logs of new topics. A late leader is no error: the returned status names it.
    async fn await_sync(&self, version: i64) -> Result<Status> {
        let is_done = |status: &Status| status.mirror.synced_version > version;
        self.wait(self.timeout, is_done)
            .await?
            .map_err(|late| late.timed_out("The source has not been read"))?;
        Ok(self
            .wait(self.timeout.min(LEADERS_WAIT), Status::has_all_leaders)
            .await?
            .unwrap_or_else(|late| *late))
    }

    /// Returns the status after a change of the definition that had `version`.
    async fn await_redefinition(&self, version: i64) -> Result<Status> {
        let status = self.await_sync(version).await?;
        match &status.mirror.source_error {
            Some(error) => Err(Error::new(
                ErrorKind::Unavailable,
                format!("The change is stored, but the source cannot be read: {error}"),
            )),
            None => Ok(status),
        }
    }

    /// Deletes a mirror that has stopped. Its topics and ACLs stay.
    ///
    /// # Errors
    /// A topic is still mirrored.
    pub async fn delete(&self) -> Result<()> {
        self.command(MirrorCommand::Delete).await
    }

    /// Pauses, resumes, promotes or fails over the topics that match `patterns`, or else the whole mirror. `progress`
    /// is called with what the action is waiting for. Returns the status of those topics.
    ///
    /// # Errors
    /// A pattern matches no topic, or the time is up. A promotion is then cancelled, if it still can be.
    pub async fn act(
        &self,
        action: Action,
        patterns: Option<&str>,
        mut progress: impl FnMut(&str),
    ) -> Result<Status> {
        // The pattern `.*` matches every topic, so it means the whole mirror, like no pattern.
        let patterns = patterns.filter(|list| list.trim() != ".*");
        let mut before = self.status().await?.select(patterns)?;

        // `state` is what the mirror is set to now, and `goal` is the state that its topics must reach. The last arm
        // is a resume.
        let (state, goal) = match action {
            Action::Pause => (State::Paused, State::Paused),
            Action::Promote => (State::Promoting, State::Stopped),
            Action::Failover => (State::Stopped, State::Stopped),
            _ => (State::Mirroring, State::Mirroring),
        };
        if action == Action::Promote
            && let Some((name, _)) =
                before.mirror.topics.iter().find(|(_, topic)| topic.stored.state == State::Paused)
        {
            return Err(Error::invalid(format!("The topic {name} is paused. Resume it first.")));
        }

        // `is_whole` says whether the mirror's own state changes too. That is so without patterns, unless a mirror
        // that has stopped is stopped again.
        let is_whole =
            patterns.is_none() && (before.mirror.state != State::Stopped || goal != State::Stopped);
        if is_whole && action == Action::Promote && before.mirror.topics.is_empty() {
            return Err(Error::invalid(format!("The mirror {} has no topics.", self.name)));
        }

        // The commands are validated before the mirror's state changes, so that a refusal changes nothing. Pausing or
        // resuming a whole mirror leaves out the topics that have stopped.
        let retain_affected = |status: &mut Status| {
            if patterns.is_none() {
                status.mirror.topics.retain(|_, topic| goal == State::Stopped || topic.stored.stop.is_none());
            }
        };
        retain_affected(&mut before);
        self.check_topics(&before.commands(action)).await?;

        let earlier_state = before.mirror.state;
        if is_whole {
            // Topics that are discovered from now on get this state.
            before = self.set_state(state).await?;
            retain_affected(&mut before);
        }

        // The action is done once the leaders of the topics in `before` have applied it. For a whole mirror, no other
        // topic may still be on its way to a stop either.
        let is_done = |status: &Status| {
            status.mirror.waiting_for.first().inspect(|reason| progress(reason));
            let are_others_done = !is_whole
                || status.mirror.topics.values().all(|topic| {
                    topic.stored.state != State::Promoting && topic.stored.state != State::Stopping
                });
            are_others_done && status.has_reached(&before, goal)
        };
        let waited = match self.command_topics(before.commands(action)).await {
            Ok(()) => self
                .wait(self.timeout, is_done)
                .await
                .and_then(|waited| waited.map_err(|late| late.timed_out("Not done"))),
            Err(error) => Err(error),
        };
        let mut after = match waited {
            Err(error) if action == Action::Promote => {
                return Err(self.cancel_promotion(patterns, earlier_state, error).await?);
            }
            waited => waited?,
        };

        // Wait briefly for the source's next response, so that the returned status includes it. If the time runs out,
        // the last status is returned, which is no error.
        if goal == State::Stopped {
            if is_whole {
                self.set_state(State::Stopped).await?;
            }
            let is_known = |status: &Status| {
                status.mirror.source_error.is_some()
                    || status
                        .mirror
                        .topics
                        .values()
                        .all(|topic| topic.stored.state != State::Stopped || topic.uncopied.is_some())
            };
            after = self.wait(SOURCE_WAIT, is_known).await?.unwrap_or_else(|late| *late);
        } else if goal == State::Mirroring {
            after = self.wait(SOURCE_WAIT, Status::has_fetched).await?.unwrap_or_else(|late| *late);
        }
        after.select(patterns)
    }

    /// Cancels a promotion that has failed with `cause`. Returns that error, extended by whether the cancellation
    /// succeeded.
    async fn cancel_promotion(
        &self,
        patterns: Option<&str>,
        earlier_state: State,
        cause: Error,
    ) -> Result<Error> {
        let status = if patterns.is_none() {
            self.set_state(if earlier_state == State::Promoting { State::Mirroring } else { earlier_state })
                .await?
        } else {
            self.status().await?.select(patterns)?
        };
        self.command_topics(status.commands(Action::CancelPromotion)).await?;

        let any_in = |current: &Status, states: &[State]| {
            let open = status.mirror.topics.iter().filter(|(_, topic)| topic.stored.state != State::Stopped);
            open.filter_map(|(name, _)| current.mirror.topics.get(name))
                .any(|topic| states.contains(&topic.stored.state))
        };
        let outcome =
            match self.wait(status::TIMEOUT, |current| !any_in(current, &[State::Promoting])).await? {
                Ok(current) if !any_in(&current, &[State::Stopping, State::Stopped]) => {
                    "The promotion is cancelled, and mirroring continues."
                }
                _ => "The promotion could not be cancelled any more; see ottla mirror status.",
            };
        Ok(Error::new(cause.kind, format!("{}\n{outcome}", cause.message)))
    }

    async fn set_state(&self, state: State) -> Result<Status> {
        self.command(MirrorCommand::SetState(state)).await?;
        self.wait(status::TIMEOUT, |status| status.mirror.state == state)
            .await?
            .map_err(|late| late.timed_out("The state has not changed"))
    }

    /// Polls the status until `is_done`. The inner error is the last status if the time runs out. Failed polls are
    /// retried, because brokers may restart meanwhile.
    async fn wait(
        &self,
        timeout: Duration,
        mut is_done: impl FnMut(&Status) -> bool,
    ) -> Result<Result<Status, TimedOutStatus>> {
        let began = Instant::now();
        loop {
            match self.status().await {
                Ok(status) if is_done(&status) => return Ok(Ok(status)),
                status if began.elapsed() >= timeout => return Ok(Err(status?.into())),
                Err(error) if error.kind == ErrorKind::Denied => return Err(error),
                _ => {
                    tokio::time::sleep(
                        (began.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_millis(250)),
                    )
                    .await
                }
            }
        }
    }

    async fn command(&self, command: MirrorCommand) -> Result<()> {
        let commands = [(self.name, command)];
        let resources = vec![resource(ResourceType::Broker, String::new(), command_configs(&commands))];
        self.send(IncrementalAlterConfigsRequest { resources, validate_only: false }).await
    }

    /// Fails if the controller would refuse one of the topics. The controller applies each topic's commands
    /// separately, so an operation checks them all before it changes anything.
    async fn check_topics(&self, topics: &[TopicCommands]) -> Result<()> {
        for resources in requests(topics) {
            self.send(IncrementalAlterConfigsRequest { resources, validate_only: true }).await?;
        }
        Ok(())
    }

    async fn command_topics(&self, topics: Vec<TopicCommands>) -> Result<()> {
        for resources in requests(&topics) {
            self.send(IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
        }
        Ok(())
    }

    async fn send(&self, request: IncrementalAlterConfigsRequest) -> Result<()> {
        let cluster = self.admin.cluster();
        let attempt = || async {
            let failed =
                cluster.call_any(&request).await?.responses.into_iter().find(|row| !row.error_code.is_none());
            let Some(row) = failed else { return Ok(()) };
            let topic =
                if row.resource_name.is_empty() { String::new() } else { format!("{}: ", row.resource_name) };
            Err(client::Error::refused(row.error_code, row.error_message.map(|message| topic + &message)))
        };
        Ok(cluster.retry("changing a mirror", attempt).await?)
    }
}

/// Splits topics into requests of about [`PARTITIONS_PER_REQUEST`].
fn requests(topics: &[TopicCommands]) -> Vec<Vec<AlterConfigsResource>> {
    let mut requests = Vec::new();
    let mut resources = Vec::new();
    let mut size = 0;
    for (name, partitions, commands) in topics {
        if size >= PARTITIONS_PER_REQUEST {
            requests.push(std::mem::take(&mut resources));
            size = 0;
        }
        resources.push(resource(ResourceType::Topic, name.clone(), command_configs(commands)));
        size += partitions;
    }
    requests.push(resources);
    requests
}

fn resource(
    kind: ResourceType,
    resource_name: String,
    configs: impl Iterator<Item = (String, String)>,
) -> AlterConfigsResource {
    let configs = configs
        .map(|(name, value)| AlterableConfig { name, config_operation: 0, value: Some(value) })
        .collect();
    AlterConfigsResource { resource_type: kind.number(), resource_name, configs }
}

/// Returns the topic of a coordinator's sentence that begins with `topic NAME: ` or `NAME-PARTITION: `.
fn topic_of(problem: &str) -> Option<&str> {
    let subject = problem.split_once(": ")?.0;
    let of_partition = subject.rsplit_once('-').filter(|(_, index)| index.parse::<i32>().is_ok());
    subject.strip_prefix("topic ").or(of_partition.map(|(name, _)| name)).filter(|name| !name.contains(' '))
}

fn excluded_topics(settings: &Properties) -> Result<Patterns> {
    let list = settings.get(TOPICS_EXCLUDE).map_or("", String::as_str);
    Patterns::parse(TOPICS_EXCLUDE, list).map_err(|error| Error::invalid(error.to_string()))
}

impl Status {
    /// Keeps only the topics that match `patterns`.
    ///
    /// # Errors
    /// An entry matches no topic.
    pub fn select(mut self, patterns: Option<&str>) -> Result<Self> {
        let Some(list) = patterns else { return Ok(self) };
        let parse =
            |list| Patterns::parse("--topics", list).map_err(|error| Error::invalid(error.to_string()));
        for entry in Patterns::entries(list).chain([list]) {
            let pattern = parse(entry)?;
            if !self.mirror.topics.keys().any(|name| pattern.matches(name)) {
                return Err(Error::new(
                    ErrorKind::NotFound,
                    format!("The mirror {} has no topic that matches '{entry}'.", self.name),
                ));
            }
        }

        let patterns = parse(list)?;
        self.mirror.topics.retain(|name, _| patterns.matches(name));
        self.partitions.retain(|(name, _), _| patterns.matches(name));
        self.mirror.problems.retain(|problem| topic_of(problem).is_none_or(|name| patterns.matches(name)));
        Ok(self)
    }

    /// Returns the topics that are still mirrored, and that an update with `settings` excludes.
    ///
    /// # Errors
    /// An invalid pattern.
    pub fn released_by(&self, settings: &Properties) -> Result<Vec<String>> {
        let excluded = excluded_topics(settings)?;
        let mirrored = self.mirror.topics.iter().filter(|(_, topic)| topic.stored.stop.is_none());
        Ok(mirrored.map(|(name, _)| name).filter(|name| excluded.matches(name)).cloned().collect())
    }

    /// Returns whether `topics.exclude` matches a topic.
    pub fn is_excluded(&self, topic: &str) -> bool {
        excluded_topics(&self.mirror.filters).is_ok_and(|excluded| excluded.matches(topic))
    }

    fn commands(&self, action: Action) -> Vec<TopicCommands> {
        let topics = self.mirror.topics.iter();
        topics
            .map(|(name, topic)| (name.clone(), topic.partitions, vec![TopicCommand::Act(action)]))
            .collect()
    }

    /// Returns whether no partition still has the error or the age of a fetch from before it was resumed.
    fn has_fetched(&self) -> bool {
        self.partitions.values().all(|partition| {
            let is_stale = partition.is_active() && partition.fetch_age_ms > reports::mirrors::STALE_MS;
            partition.state == PartitionState::Failed || (partition.error.is_none() && !is_stale)
        })
    }

    /// Returns whether the topics of `before` are in the state `goal`, and all their leaders know it.
    fn has_reached(&self, before: &Self, goal: State) -> bool {
        before.mirror.topics.iter().all(|(name, earlier)| {
            let Some(topic) = self.mirror.topics.get(name) else { return false };
            // Resuming changes the version of a topic that was mirroring too.
            let is_applied = topic.stored.state == goal
                && (goal != State::Mirroring || topic.stored.version != earlier.stored.version);
            let is_known = |index| {
                self.partitions.get(&(name.clone(), index)).is_some_and(|partition| {
                    partition.version == topic.stored.version
                        && (partition.state != PartitionState::LogAlignment || partition.error.is_some())
                })
            };
            is_applied && (0..topic.partitions).all(is_known)
        })
    }

    fn timed_out(&self, what: &str) -> Error {
        let reasons = if self.mirror.waiting_for.is_empty() {
            self.problems()
        } else {
            self.mirror.waiting_for.clone()
        };
        let lines: String = reasons.iter().take(10).map(|reason| format!("\n  {reason}")).collect();
        Error::new(ErrorKind::Unavailable, format!("{what} within the timeout.{lines}"))
    }
}
