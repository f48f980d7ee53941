//! Runs the engine's persistent queries, each as a `streams` application.
//!
//! All servers of a service run the same applications, so they share each query's tasks and take over from a
//! failed server.
//!
//! Invariant: a query's state and topics are deleted only after every server has stopped it.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use client::{Admin, Secured};
use registry::Shared;
use streams::{OnError, Streams, StreamsOptions, StreamsState};
use tokio::sync::watch;

use super::command_replay::State;
use super::internal_topics::application;
use super::processing_log::ProcessingLog;
use super::{Options, state_dir, topics};
use crate::engine::Persistent;
use crate::settings::Properties;
use crate::streaming_query::Planned;

/// The status of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Health {
    pub(super) state: &'static str,
    pub(super) error: Option<String>,
}

#[derive(Clone)]
pub(super) struct Queries {
    health: Arc<RwLock<BTreeMap<String, Health>>>,
    /// The runner stops when this is set or dropped.
    stop: Arc<watch::Sender<bool>>,
    /// The last state change whose terminated queries have all been stopped.
    ended: watch::Receiver<u64>,
}

/// How long to wait for all servers to stop a query.
const END_WITHIN: Duration = Duration::from_secs(20);

impl Queries {
    pub(super) fn start(
        options: &Secured<Options>,
        state: Shared<State>,
        processing_log: ProcessingLog,
    ) -> Self {
        let health = Arc::<RwLock<BTreeMap<String, Health>>>::default();
        let (ends, ended) = watch::channel(0);
        let runner = Runner {
            options: options.clone(),
            state,
            processing_log,
            health: health.clone(),
            running: BTreeMap::new(),
            failures: BTreeMap::new(),
            ends,
        };
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(runner.run(stopped));
        Self { health, stop: Arc::new(stop), ended }
    }

    /// Waits until this server has stopped the queries that the state change numbered `change` terminated.
    pub(super) async fn wait_for_stop(&self, change: u64) {
        let mut ended = self.ended.clone();
        let _ = tokio::time::timeout(END_WITHIN, ended.wait_for(|ended| *ended >= change)).await;
    }

    /// Ends all queries here and waits for their last commits.
    pub(super) async fn close(&self) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }

    pub(super) fn health(&self, id: &str) -> Health {
        let known = self.health.read().unwrap_or_else(PoisonError::into_inner).get(id).cloned();
        known.unwrap_or(Health { state: "REBALANCING", error: None })
    }
}

/// Deletes the group of a terminated application, which waits until every server has left it.
pub(super) async fn delete_group(admin: &Admin, application: &str) {
    let begun = Instant::now();
    while begun.elapsed() < END_WITHIN {
        let deleted = admin.delete_consumer_groups(&[application]).await.remove(application);
        if deleted.is_none_or(|deleted| !is_in_use(&deleted)) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(super) async fn delete_internal_topics(admin: &Admin, names: &[String]) {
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
}

/// The delay before a failed query restarts doubles within this range. Each restart may repeat uncommitted output.
const RETRY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(900));
/// A restarted query shows ERROR until it has run for this long.
const PROBATION: Duration = Duration::from_secs(15);

struct Runner {
    failures: BTreeMap<String, Failure>,
    options: Secured<Options>,
    state: Shared<State>,
    processing_log: ProcessingLog,
    health: Arc<RwLock<BTreeMap<String, Health>>>,
    running: BTreeMap<String, (Arc<Planned>, Streams)>,
    ends: watch::Sender<u64>,
}

/// The interval between reconciliations, which also run on every state change.
const ROUND: Duration = Duration::from_secs(2);

impl Runner {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let mut changed = self.state.read().unwrap_or_else(PoisonError::into_inner).changes();
        loop {
            let change = *changed.borrow_and_update();
            self.round(change).await;
            tokio::select! {
                _ = stopped.wait_for(|stop| *stop) => break,
                _ = changed.changed() => {}
                () = tokio::time::sleep(ROUND) => {}
            }
        }
        for (id, (_, streams)) in std::mem::take(&mut self.running) {
            if let Err(error) = streams.close().await {
                tracing::warn!(query = id, %error, "the query did not end cleanly");
            }
        }
    }

    async fn round(&mut self, change: u64) {
        let wanted: Vec<Persistent> = self
            .state
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .engine
            .queries
            .values()
            .cloned()
            .collect();
        // The errors of a query that reads the processing log would feed it.
        for query in wanted.iter().filter(|query| {
            query.planned.reads.iter().all(|source| Some(&*source.topic) != self.processing_log.topic())
        }) {
            self.processing_log.write(&query.id, &query.planned.problems);
        }
        let runs = |id: &str, planned: &Arc<Planned>| {
            wanted.iter().any(|one| one.id == id && !one.is_paused && Arc::ptr_eq(&one.planned, planned))
        };
        let over: Vec<String> = self
            .running
            .iter()
            .filter(|(id, (planned, _))| !runs(id, planned))
            .map(|(id, _)| id.clone())
            .collect();
        for id in over {
            if let Some((_, streams)) = self.running.remove(&id)
                && let Err(error) = streams.close().await
            {
                tracing::warn!(query = id, %error, "the query did not end cleanly");
            }
            if !wanted.iter().any(|one| one.id == id) {
                let name = state_dir::name(&application(&self.options.service_id, &id));
                state_dir::remove(&self.options.state_dir, &name);
            }
        }
        self.failures.retain(|id, _| wanted.iter().any(|one| one.id == *id && !one.is_paused));
        self.ends.send_replace(change);
        let mut health = BTreeMap::new();
        for query in wanted {
            let fares = self.looked_after(&query).await;
            health.insert(query.id.clone(), fares);
        }
        *self.health.write().unwrap_or_else(PoisonError::into_inner) = health;
    }

    /// Starts a query if it is not running, and returns its status.
    async fn looked_after(&mut self, query: &Persistent) -> Health {
        if query.is_paused {
            return Health { state: "PAUSED", error: None };
        }
        let state = self.running.get(&query.id).map(|(_, streams)| streams.state());
        if let Some(StreamsState::PendingShutdown | StreamsState::Error | StreamsState::NotRunning) = state
            && let Some((_, streams)) = self.running.remove(&query.id)
        {
            let error = streams.wait().await.err().map(|error| error.to_string()).unwrap_or_default();
            let recent = self.failures.get(&query.id).filter(|last| last.retry_at.elapsed() < RETRY.1);
            let delay = recent.map_or(RETRY.0, |last| RETRY.1.min(last.delay * 2));
            self.failures
                .insert(query.id.clone(), Failure { error, delay, retry_at: Instant::now() + delay });
        }
        let failure = self.failures.get(&query.id);
        let health = Health {
            state: match state {
                _ if failure.is_some_and(|last| last.retry_at.elapsed() < PROBATION) => "ERROR",
                Some(StreamsState::Running) => "RUNNING",
                _ => "REBALANCING",
            },
            error: failure.map(|last| last.error.clone()),
        };
        if state.is_some() || failure.is_some_and(|last| Instant::now() < last.retry_at) {
            return health;
        }
        let id = application(&self.options.service_id, &query.id);
        match start(&self.options, &id, &query.properties, &query.planned).await {
            Ok(streams) => {
                self.running.insert(query.id.clone(), (query.planned.clone(), streams));
                health
            }
            Err(error) => Health { state: "ERROR", error: Some(error.to_string()) },
        }
    }
}

/// Returns whether a property is for the SQL layer and not for `streams`.
fn is_own(name: &str) -> bool {
    name.starts_with("ksql.") && !name.starts_with("ksql.streams.")
        || matches!(crate::settings::property_validation::bare(name), "auto.offset.reset" | "application.id")
}

/// Implements `auto.offset.reset=latest` by committing the current end offsets for a new query, so that it misses no record that
/// arrives between its statement and its first poll. Tables are read whole unless `tables_too`.
pub(super) async fn skip_history(
    options: &Secured<Options>,
    application: &str,
    planned: &Planned,
    tables_too: bool,
) -> crate::Result<()> {
    let commit = async {
        let consumer = super::client_of(options)
            .consumer()
            .map(|options| options.group_id(application).auto_commit(false));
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
    commit.await.map_err(super::unreachable)
}

/// Starts a topology. Unreadable records are counted and skipped.
pub(super) async fn start(
    options: &Secured<Options>,
    id: &str,
    properties: &Properties,
    planned: &Planned,
) -> streams::Result<Streams> {
    let (problems, late) = (planned.problems.clone(), planned.problems.clone());
    let mut builder: StreamsOptions = Streams::builder(id, "")
        .client(super::client_of(options))
        .threads(1)
        .task_colocation(true)
        .output_order(planned.output_order)
        .state_dir(&options.state_dir)
        .state_subdirectory(state_dir::name(id))
        .commit_interval(Duration::from_secs(2))
        .on_late_records(move |count| {
            late.add_many(count, format!("{count} late records missed their window: raise the GRACE PERIOD"))
        })
        .on_error(move |failed| {
            let text = format!("{} in {}: {}", failed.record, failed.node, failed.error);
            match failed.stage {
                streams::Stage::Deserialization => problems.add_unreadable(&failed.record.topic, text),
                _ => problems.add(text),
            }
            OnError::Continue
        });

    for (name, value) in properties.0.iter().filter(|(name, _)| !is_own(name)) {
        builder = builder.set(name.strip_prefix("ksql.streams.").unwrap_or(name), value)?;
    }
    builder.start(planned.topology.clone()).await
}
