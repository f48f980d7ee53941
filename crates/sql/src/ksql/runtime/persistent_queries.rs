//! Runs the engine's persistent queries, each as a `streams` application.
//!
//! All servers of a service run the same applications, so they share each query's tasks and take over from a
//! failed server.
//!
//! Invariant: a query's state and topics are deleted only after every server has stopped it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use base::sync::RwLock;
use client::admin::ResourceType;
use client::{Admin, IsolationLevel, Secured};
use http_server::Operation;
use registry::Shared;
use service_runtime::suspension;
use streams::{MisplacedKeys, OnError, Streams, StreamsOptions, StreamsState};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::processing_log::ProcessingLog;
use super::{guarantee, topic_ids};
use crate::ksql::engine::Persistent;
use crate::ksql::streaming_query::Planned;
use crate::server::command_replay::State;
use crate::server::internal_topics::{application, check_names};
use crate::server::owners::{self, Owners, Verdict};
use crate::server::read_only_topics::ReadOnlyTopics;
use crate::server::tenants::Tenants;
use crate::server::throttle::Quotas;
use crate::server::{Options, topics};
use crate::settings::{Properties, session_limits};
use crate::storage::state_dir;

/// The status of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Health {
    pub(crate) state: &'static str,
    /// The last failure, which may quote a record.
    pub(crate) error: Option<String>,
    /// Why the server has paused the query.
    pub(crate) reason: Option<String>,
    /// Whether the query has failed and is not restarted.
    pub(crate) is_stopped: bool,
    /// The records that the query has read on this server since its last start.
    pub(crate) processed: u64,
}

impl Health {
    fn of(state: &'static str) -> Self {
        Self { state, ..Self::default() }
    }

    fn stopped(error: String) -> Self {
        Self { error: Some(error), is_stopped: true, ..Self::of("ERROR") }
    }
}

/// What decides whether, and how fast, a query may run.
pub(crate) struct Supervision {
    pub(crate) owners: Arc<Owners>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) read_only: ReadOnlyTopics,
}

/// A handle to the task that runs this server's persistent queries.
#[derive(Clone)]
pub(crate) struct Queries {
    health: Arc<RwLock<BTreeMap<String, Health>>>,
    /// The runner stops when this is set or dropped.
    stop: Arc<watch::Sender<bool>>,
    /// The last state change whose terminated queries have all been stopped.
    ended: watch::Receiver<u64>,
    wake: Arc<Notify>,
}

/// How long to wait for all servers to stop a query.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

impl Queries {
    /// Spawns the task that keeps the running queries in line with `state`, and returns its handle. `server_id` stays
    /// the same across restarts of this server.
    pub(crate) fn start(
        options: &Secured<Options>,
        admin: Admin,
        server_id: u64,
        state: Shared<State>,
        processing_log: ProcessingLog,
        supervision: Supervision,
    ) -> Self {
        let health = Arc::<RwLock<BTreeMap<String, Health>>>::default();
        let (ends, ended) = watch::channel(0);
        let runner = Runner {
            options: options.clone(),
            admin,
            server_id,
            state,
            processing_log,
            health: health.clone(),
            running: BTreeMap::new(),
            stopping: BTreeMap::new(),
            failures: BTreeMap::new(),
            supervision,
            verdicts: BTreeMap::new(),
            ends,
        };

        let (stop, stopped) = watch::channel(false);
        let wake = Arc::new(Notify::new());
        tokio::spawn(runner.run(stopped, wake.clone()));
        Self { health, stop: Arc::new(stop), ended, wake }
    }

    /// Starts the next reconciliation now.
    pub(crate) fn reconcile(&self) {
        self.wake.notify_one();
    }

    /// Waits until this server has stopped the queries that the state change numbered `change` terminated.
    pub(crate) async fn wait_for_stop(&self, change: u64) {
        let mut ended = self.ended.clone();
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended.wait_for(|ended| *ended >= change)).await;
    }

    /// Ends all queries here and waits for their last commits.
    pub(crate) async fn close(&self) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }

    pub(crate) fn health(&self, id: &str) -> Health {
        let known = self.health.read().get(id).cloned();
        known.unwrap_or(Health::of("REBALANCING"))
    }
}

/// Deletes the group of a terminated application, which waits until every server has left it.
pub(crate) async fn delete_group(admin: &Admin, application: &str) {
    let begun = Instant::now();
    while begun.elapsed() < STOP_TIMEOUT {
        let deleted = admin.delete_consumer_groups(&[application]).await.remove(application);
        if deleted.is_none_or(|deleted| !is_in_use(&deleted)) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) async fn delete_internal_topics(admin: &Admin, names: &[String]) {
    if let Err(error) = topics::delete(admin, names).await {
        tracing::warn!(topics = ?names, %error, "cannot delete the internal topics of a terminated query");
    }
}

fn is_in_use(deleted: &client::error::Result<()>) -> bool {
    deleted.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::NON_EMPTY_GROUP))
}

/// The last failure of a query.
struct Failure {
    error: String,
    delay: Duration,
    retry_at: Instant,
    /// The query's plan, if a restart would fail in the same way. PAUSE and RESUME, or a replacement, try again.
    stopped: Option<Arc<Planned>>,
    /// Whether the query failed because a record was refused for its content.
    was_rejected: bool,
}

/// Whether the cluster or the producer has refused a record for its content.
fn is_rejection(error: &streams::Error) -> bool {
    let streams::Error::Client(error) = error else { return false };
    matches!(error, client::Error::Invalid(_))
        || matches!(
            error.code(),
            Some(ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::INVALID_TIMESTAMP | ErrorCode::INVALID_RECORD)
        )
}

/// The delay before a failed query restarts doubles within this range. Each restart may repeat uncommitted output.
const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(900));
/// A restarted query shows ERROR until it has run for this long.
const PROBATION: Duration = Duration::from_secs(15);

struct Running {
    planned: Arc<Planned>,
    streams: Streams,
    /// The quotas that the query was started with, and their batch size.
    pacing: Option<(Arc<Quotas>, Option<usize>)>,
    /// The configs that limit the records of the output topic. The query reads them only at its start.
    limits: Option<Vec<Option<String>>>,
    /// The number of records that the query had skipped at the last round.
    rejected: u64,
}

impl Running {
    async fn close(self, id: &str) {
        self.planned.throttle.release();
        if let Err(error) = self.streams.close().await {
            tracing::warn!(query = id, error = error.to_string(), "the query did not end cleanly");
        }
    }

    fn processed(&self) -> u64 {
        let total = self.streams.metrics().into_iter().find(|metric| metric.name == "process-total");
        total.map_or(0, |metric| metric.value.unsigned_abs())
    }

    fn is_paced_by(&self, quotas: Option<&Arc<Quotas>>) -> bool {
        self.pacing.as_ref().map(|(own, batch)| (Arc::as_ptr(own), *batch))
            == quotas.map(|quotas| (Arc::as_ptr(quotas), quotas.records_per_poll()))
    }
}

/// The task that makes the running queries match the engine's state, in rounds of reconciliation.
struct Runner {
    supervision: Supervision,
    /// The last authorization result of each query that has an owner.
    verdicts: BTreeMap<String, Verdict>,
    failures: BTreeMap<String, Failure>,
    options: Secured<Options>,
    admin: Admin,
    /// The id of this server, which stays the same across restarts.
    server_id: u64,
    state: Shared<State>,
    processing_log: ProcessingLog,
    health: Arc<RwLock<BTreeMap<String, Health>>>,
    running: BTreeMap<String, Running>,
    /// The tasks that close queries, and until when a round waits for each.
    stopping: BTreeMap<String, (JoinHandle<()>, tokio::time::Instant)>,
    /// The sending side of [`Queries::ended`].
    ends: watch::Sender<u64>,
}

/// The interval between reconciliations, which also run on every state change.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How long a round waits for a query to stop, which it does only between records. A slower query no longer delays the
/// others.
const STOP_WAIT: Duration = Duration::from_secs(5);

impl Runner {
    async fn run(mut self, mut stopped: watch::Receiver<bool>, wake: Arc<Notify>) {
        let mut changed = self.state.read().changes();
        loop {
            let change = *changed.borrow_and_update();
            self.round(change).await;
            tokio::select! {
                _ = stopped.wait_for(|stop| *stop) => break,
                _ = changed.changed() => {}
                () = wake.notified() => {}
                () = tokio::time::sleep(ROUND_INTERVAL) => {}
            }
        }

        for id in self.running.keys().cloned().collect::<Vec<_>>() {
            self.stop(&id);
        }
        for (task, _) in self.stopping.values_mut() {
            let _ = task.await;
        }
    }

    /// Reconciles the running queries with the state as of the change numbered `change`.
    async fn round(&mut self, change: u64) {
        let mut wanted: Vec<Persistent> = self.state.read().engine.queries.values().cloned().collect();

        // Write the queries' new errors to the processing log. A query that reads that log is left out, because its
        // errors would feed it.
        for query in wanted.iter().filter(|query| {
            query.planned.reads.iter().all(|source| Some(&*source.topic) != self.processing_log.topic())
        }) {
            self.processing_log.write(&query.id, &query.planned.problems, self.supervision.owners.has_acls());
        }

        // Stop the queries that were terminated, paused or replaced.
        let runs = |id: &str, planned: &Arc<Planned>| {
            wanted
                .iter()
                .any(|query| query.id == id && !query.is_paused && Arc::ptr_eq(&query.planned, planned))
        };
        let obsolete: Vec<String> = self
            .running
            .iter()
            .filter(|(id, running)| !runs(id, &running.planned))
            .map(|(id, _)| id.clone())
            .collect();
        for id in obsolete {
            self.stop(&id);
        }
        self.wait_for_stops().await;

        // Delete the local state of terminated queries, including those that were paused or had failed. A query that
        // is still stopping stays known until a later round.
        let mut health = self.health.read().clone();
        health.retain(|id, _| wanted.iter().all(|query| query.id != *id));
        for (id, _) in health.extract_if(.., |id, _| !self.stopping.contains_key(id)) {
            let id = application(&self.options.service_id, &id);

            // The supervisor suspends a query that has repeatedly crashed the process. A terminated query needs no
            // such mark.
            suspension::resume(|work| work == id);
            state_dir::remove(&self.options.state_dir, &state_dir::name(&id));
        }

        // A failure that has stopped its query for good is forgotten once that plan is no longer to run. Any other
        // failure is forgotten when its query is paused or terminated.
        self.failures.retain(|id, failure| match &failure.stopped {
            Some(planned) => runs(id, planned),
            None => wanted.iter().any(|query| query.id == *id && !query.is_paused),
        });

        // `health` now holds only the terminated queries that are still stopping. If there are none, those who wait
        // for this change are told.
        if health.is_empty() {
            self.ends.send_replace(change);
        }

        // These checks record whether each owner may still run its query, and stop the queries whose topic was created
        // again or whose output limits have changed. The wait lets `supervise` start a stopped query again in this
        // round.
        self.check_owners(&wanted).await;
        self.check_topic_ids(&wanted).await;
        self.check_limits(&wanted).await;
        self.wait_for_stops().await;

        // A source is older than the sources that are computed from it, so in this order a stopped query is known
        // before its readers are visited. INSERT INTO queries, which create no source, come last.
        wanted.sort_by_key(|query| (query.planned.creates.is_none(), query.sink.id));
        let mut incomplete = BTreeMap::new();
        for query in wanted {
            let status = self.supervise(&query, &incomplete).await;
            if status.is_stopped && query.planned.creates.is_some() {
                incomplete.insert(query.sink.name.clone(), query.id.clone());
            }
            health.insert(query.id, status);
        }
        *self.health.write() = health;
    }

    /// Begins to close a running query in a task of its own.
    fn stop(&mut self, id: &str) {
        if let Some((id, running)) = self.running.remove_entry(id) {
            let name = id.clone();
            let task = tokio::spawn(async move { running.close(&name).await });
            self.stopping.insert(id, (task, tokio::time::Instant::now() + STOP_WAIT));
        }
    }

    async fn wait_for_stops(&mut self) {
        for (id, (mut task, deadline)) in std::mem::take(&mut self.stopping) {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                self.stopping.insert(id, (task, deadline));
            }
        }
    }

    /// Stops each running query that uses a topic which was deleted and created again. The query's next start reports
    /// the cause.
    async fn check_topic_ids(&mut self, wanted: &[Persistent]) {
        let running: Vec<_> = wanted.iter().filter(|query| self.running.contains_key(&query.id)).collect();
        let replaced =
            tokio::time::timeout(ROUND_INTERVAL, topic_ids::replaced(&self.admin, &self.options, &running))
                .await;
        if let Ok(Ok(replaced)) = replaced {
            for (id, _) in replaced {
                self.stop(id);
            }
        }
    }

    /// Returns the configs that decide which records a query's output topic accepts.
    async fn limits(&self, query: &Persistent) -> Option<Vec<Option<String>>> {
        let request = self.admin.describe_config(ResourceType::Topic, &query.sink.topic, false);
        let mut configs = tokio::time::timeout(ROUND_INTERVAL, request).await.ok()?.ok()?;
        configs.retain(|config| {
            ["cleanup.policy", "max.message.bytes"].contains(&&*config.name)
                || config.name.starts_with("message.timestamp.")
        });
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        Some(configs.into_iter().map(|config| config.value).collect())
    }

    /// Restarts the queries that skip records although the limits of their output have changed.
    async fn check_limits(&mut self, wanted: &[Persistent]) {
        for query in wanted {
            let Some(running) = self.running.get_mut(&query.id) else { continue };
            let rejected = running.planned.problems.rejected();
            if std::mem::replace(&mut running.rejected, rejected) == rejected {
                continue;
            }
            let known = running.limits.clone();
            if known.is_some() && self.limits(query).await.is_some_and(|current| Some(current) != known) {
                self.stop(&query.id);
            }
        }
    }

    /// Checks the permissions of each query's owner. While an owner cannot be checked, a running query continues and a
    /// denied query stays paused.
    async fn check_owners(&mut self, wanted: &[Persistent]) {
        let mut verdicts = self.supervision.owners.check(wanted).await;
        for (id, verdict) in &mut verdicts {
            let last = self.verdicts.get(id);
            match (&*verdict, last) {
                (Verdict::Unknown(_), Some(last @ Verdict::Denied(_))) => *verdict = last.clone(),
                (Verdict::Unknown(_), Some(Verdict::Allowed)) if self.running.contains_key(id) => {
                    *verdict = Verdict::Allowed;
                }
                (Verdict::Denied(reason), _) if last != Some(&*verdict) => {
                    tracing::warn!(query = id, reason, "pausing a query");
                    self.stop(id);
                }
                _ => {}
            }
        }
        self.verdicts = verdicts;
    }

    /// Returns why the server does not run a query, if there is a reason. The command topic can hold queries that
    /// would be refused as new statements.
    fn reason_to_pause(&self, query: &Persistent, application: &str) -> Option<String> {
        if let Some(Verdict::Denied(reason) | Verdict::Unknown(reason)) = self.verdicts.get(&query.id) {
            return Some(reason.clone());
        }
        if let Some(reason) = suspension::reason(application) {
            return Some(format!("{reason}. PAUSE and RESUME it to try again."));
        }
        if self.running.contains_key(&query.id) {
            return None;
        }
        let mut written = owners::needs(query).filter(|(operation, _)| *operation == Operation::Write);
        let checked = written.try_for_each(|(_, topic)| self.supervision.read_only.check(topic));
        checked.and_then(|()| check_names(application, &query.planned)).err().map(|error| error.message)
    }

    /// The properties of a query, lowered to the current maxima of sessions.
    fn properties_of(&self, query: &Persistent) -> Properties {
        let (state, mut properties) = (self.state.read(), query.properties.clone());
        for (name, value) in &mut properties.0 {
            if let Some(maximum) = session_limits::exceeded_maximum(&state.engine.properties, name, value) {
                tracing::warn!(
                    query = query.id,
                    name,
                    value,
                    maximum,
                    "lowering a property of a stored query"
                );
                *value = maximum.to_string();
            }
        }
        properties
    }

    /// Starts, stops or restarts a query as needed, and returns its status. `incomplete` maps each source whose query
    /// has stopped to the id of that query.
    async fn supervise(&mut self, query: &Persistent, incomplete: &BTreeMap<String, String>) -> Health {
        let id = application(&self.options.service_id, &query.id);
        if query.is_paused {
            // PAUSE lifts the suspension that the supervisor imposes on a query that has repeatedly crashed the
            // process.
            suspension::resume(|work| work == id);
            return Health::of("PAUSED");
        }
        if let Some(reason) = self.reason_to_pause(query, &id) {
            self.stop(&query.id);
            return Health { reason: Some(reason), ..Health::of("PAUSED") };
        }
        if let Some((name, writer)) =
            query.planned.reads.iter().find_map(|source| incomplete.get_key_value(&source.name))
        {
            self.stop(&query.id);
            return Health::stopped(format!(
                "Its input {name} is incomplete, because the query {writer} has stopped. It continues when that runs again or is paused."
            ));
        }

        // Quotas are applied when a query starts, so a change of them needs a restart.
        let quotas = match &query.owner {
            Some(owner) => Some(self.supervision.tenants.of(owner).await.quotas),
            None => None,
        };
        if self.running.get(&query.id).is_some_and(|running| !running.is_paced_by(quotas.as_ref())) {
            self.stop(&query.id);
        }
        if self.stopping.contains_key(&query.id) {
            return Health::of("REBALANCING");
        }

        // An application that has ended by itself has failed. `state` is `None` if no application exists.
        let state = self.running.get(&query.id).map(|running| running.streams.state());
        if let Some(StreamsState::PendingShutdown | StreamsState::Error | StreamsState::NotRunning) = state
            && let Some(Running { planned, streams, .. }) = self.running.remove(&query.id)
        {
            self.record_failure(&query.id, planned, streams).await;
        }

        // A failure has `stopped` set if a restart would fail in the same way.
        let failure = self.failures.get(&query.id);
        if let Some(Failure { error, stopped: Some(_), .. }) = failure {
            return Health::stopped(format!("{error} The query is stopped; PAUSE and RESUME restart it."));
        }

        // A restarted query keeps showing ERROR until it has run for `PROBATION`.
        let health = Health {
            state: match state {
                _ if failure.is_some_and(|last| last.retry_at.elapsed() < PROBATION) => "ERROR",
                Some(StreamsState::Running) => "RUNNING",
                _ => "REBALANCING",
            },
            error: failure.map(|last| last.error.clone()),
            processed: self.running.get(&query.id).map_or(0, Running::processed),
            ..Health::default()
        };

        // The query is started only if it has no application, and the delay after its last failure has passed.
        if state.is_some() || failure.is_some_and(|last| Instant::now() < last.retry_at) {
            return health;
        }

        self.start_query(query, &id, quotas, health).await
    }

    /// Records why the application of a query has ended, and when or whether the query restarts.
    async fn record_failure(&mut self, query_id: &str, planned: Arc<Planned>, streams: Streams) {
        planned.throttle.release();
        let error = streams.wait().await.err();

        let recent = self.failures.get(query_id).filter(|last| last.retry_at.elapsed() < RETRY.1);
        let delay = recent.map_or(RETRY.0, |last| RETRY.1.min(last.delay * 2));

        // Only a second rejection is final: the first restart reads the topics' limits again, and may then skip the record.
        let was_rejected = error.as_ref().is_some_and(is_rejection);
        let is_final =
            planned.problems.take_stop() || was_rejected && recent.is_some_and(|last| last.was_rejected);

        let error = error.map(|error| error.to_string()).unwrap_or_default();
        let stopped = is_final.then_some(planned);
        let failure = Failure { error, delay, retry_at: Instant::now() + delay, stopped, was_rejected };
        self.failures.insert(query_id.to_owned(), failure);
    }

    /// Starts a query as the application `id`. Returns `health` if it has started, and the status with the error otherwise.
    async fn start_query(
        &mut self,
        query: &Persistent,
        id: &str,
        quotas: Option<Arc<Quotas>>,
        health: Health,
    ) -> Health {
        // The query does not start if one of its topics no longer has the id that was stored with the query.
        match topic_ids::replaced(&self.admin, &self.options, &[query]).await.map(|mut found| found.pop()) {
            Ok(None) => {}
            Ok(Some((_, topic))) => {
                return Health::stopped(format!(
                    "The topic {topic} was deleted and created again, so records may be missing and the state is that of the old \
                     topic. Create the query again, or accept that with CREATE OR REPLACE."
                ));
            }
            Err(error) => return Health { error: Some(error.message), ..Health::of("ERROR") },
        }

        // These values are kept so that later rounds can detect changes: of the quotas, of the configs that limit the
        // output topic's records, and of the number of skipped records.
        let pacing = quotas.clone().map(|quotas| (quotas.clone(), quotas.records_per_poll()));
        let properties = self.properties_of(query);
        let limits = self.limits(query).await;
        let rejected = query.planned.problems.rejected();
        match start(&self.options, id, &properties, &query.planned, quotas.as_ref(), Some(self.server_id))
            .await
        {
            Ok(streams) => {
                self.running.insert(
                    query.id.clone(),
                    Running { planned: query.planned.clone(), streams, pacing, limits, rejected },
                );
                health
            }
            Err(error) => Health { error: Some(error.to_string()), ..Health::of("ERROR") },
        }
    }
}

/// Returns whether a property is for the SQL layer and not for `streams`.
fn is_own(name: &str) -> bool {
    name.starts_with("ksql.") && !name.starts_with("ksql.streams.")
        || matches!(crate::settings::property_validation::bare(name), "auto.offset.reset" | "application.id")
        || name.ends_with("group.id")
        || name == crate::settings::property_validation::STANDARD_LISTENER
}

/// Implements `auto.offset.reset=latest` by committing the current end offsets for a new query, so that it misses no record that
/// arrives between its statement and its first poll. Tables are read whole unless `tables_too`.
pub(crate) async fn skip_history(
    options: &Secured<Options>,
    application: &str,
    planned: &Planned,
    tables_too: bool,
) -> crate::Result<()> {
    let commit = async {
        let mut consumer = crate::server::client_of(options)
            .consumer()
            .map(|options| options.group_id(application).auto_commit(false));
        // The records of an open transaction are not history yet.
        consumer.isolation_level = IsolationLevel::ReadCommitted;
        let consumer = consumer.build().await?;

        for source in planned
            .reads
            .iter()
            .filter(|source| tables_too || source.kind == crate::syntax::statement::Kind::Stream)
        {
            let ends = consumer.end_offsets(&consumer.partitions_of(&source.topic).await?).await?;
            consumer
                .commit_offsets(
                    ends.into_iter()
                        .map(|(partition, end)| (partition, client::OffsetAndMetadata::new(end)))
                        .collect(),
                )
                .await?;
        }
        Ok(())
    };
    commit.await.map_err(crate::server::unreachable)
}

/// Starts a topology as the application `id`. Unreadable records are counted and skipped. With a `server_id`, the
/// application takes its tasks back at once after a crash of this server, instead of waiting for the session timeout.
pub(crate) async fn start(
    options: &Secured<Options>,
    id: &str,
    properties: &Properties,
    planned: &Planned,
    quotas: Option<&Arc<Quotas>>,
    server_id: Option<u64>,
) -> streams::Result<Streams> {
    // The throttle counts the query's records toward these quotas, and slows the query when they are exceeded.
    planned.throttle.attach(quotas);
    let problems = planned.problems.clone();
    let late = planned.problems.clone();
    let lost = planned.problems.clone();
    let group = id.to_owned();

    // Exactly-once commits more often, because a transaction's records reach the next stage or query only with its
    // commit.
    //
    // `task_colocation` keeps on one thread the tasks whose order a window or a join depends on, so that the results
    // of a backlog do not depend on the number of threads and servers. `validate_timestamps` sends a record whose
    // timestamp an output would reject to `on_error`, instead of stopping the query. `event_time_retention` lets the
    // changelogs of windows expire by stream time, so that the brokers do not delete open windows with old timestamps.
    let is_exactly_once = properties.get(guarantee::PROPERTY) == Some(guarantee::EXACTLY_ONCE);
    let mut builder: StreamsOptions = Streams::builder(id, "")
        .client(crate::server::client_of(options))
        .threads(1)
        .task_colocation(true)
        .decompression_limit(properties.row_budget().bytes())
        .output_order(planned.output_order)
        .state_dir(&options.state_dir)
        .state_subdirectory(state_dir::name(id))
        .commit_interval(Duration::from_millis(if is_exactly_once { 100 } else { 2000 }))
        .checkpoint_interval(Duration::from_secs(2))
        .set("isolation.level", "read_committed")?
        .validate_timestamps(true)
        .event_time_retention(true)
        // Only plans of version 1 rely on their inputs' partitions, and they report such keys themselves.
        .misplaced_keys(MisplacedKeys::Warn)
        .on_lost_records(move |input, offsets| {
            let what = match offsets.is_empty() {
                true => format!("{input} ends before offset {}, which the query has reached", offsets.start),
                false => format!(
                    "Offsets {} to {} of {input} were deleted before the query read them",
                    offsets.start,
                    offsets.end - 1
                ),
            };
            Err(*lost.stop(format!(
                "{what}. To continue anyway, run kafka-consumer-groups --group {group} --topic {}:{} --reset-offsets \
                 --to-earliest --execute.",
                input.topic, input.partition.0
            )))
        })
        .on_late_records(move |count| {
            late.add_many(count, format!("{count} late records missed their window: raise the GRACE PERIOD"))
        })
        .on_error(move |failed| {
            let text = format!("{} in {}: {}", failed.record, failed.node, failed.error);
            problems.add_rejected();
            match failed.stage {
                streams::Stage::Deserialization => problems.add_unreadable(&failed.record.topic, text),
                _ => problems.add(text),
            }
            OnError::Continue
        });

    // All properties but those of the SQL layer itself configure the application.
    for (name, value) in properties.0.iter().filter(|(name, _)| !is_own(name)) {
        builder = builder.set(name.strip_prefix("ksql.streams.").unwrap_or(name), value)?;
    }

    // A static member keeps its tasks while it is away. It leaves the group when it is closed, so that this happens
    // only across a crash.
    if let Some(id) = server_id
        && properties.0.keys().all(|name| !name.ends_with("group.instance.id"))
    {
        builder = builder.set("group.instance.id", &format!("ottla-sql-{id:x}"))?.leave_group_on_close(true);
    }

    // A thread waits for its quota in the middle of a batch, and commits only between batches. So the batches are made
    // small, and transactions get a long timeout unless a property sets one.
    if let Some(records) = quotas.and_then(|quotas| quotas.records_per_poll()) {
        builder = builder.set("max.poll.records", &records.to_string())?;
        if properties.0.keys().all(|name| !name.ends_with("transaction.timeout.ms")) {
            builder = builder.set("transaction.timeout.ms", "60000")?;
        }
    }
    builder.start(planned.topology.clone()).await
}
