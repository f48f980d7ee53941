//! Push queries, which run until their LIMIT is reached or the client disconnects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};

use super::results::{Found, Results, WAITING};
use super::topic_scan::{TopicScan, with_raw};
use super::{Server, persistent_queries, state_dir, topics};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::processing_errors::Problems;
use crate::pull_executor::RowByRow;
use crate::streaming_query::{Delivered, Target, plan};
use crate::syntax::statement::Query;

/// How often a query looks for new partitions.
const PARTITION_CHECK: Duration = Duration::from_secs(5);

/// Returns an id that is unique across servers and restarts. Queries with the same id would share offsets and
/// state.
fn name(query: &Query) -> String {
    let source = match &query.from.from {
        crate::syntax::statement::From::Source(name) => name.as_str(),
        _ => "SUBQUERY",
    };
    let source = source.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    format!("transient_{source}_{}", crate::clock_and_random::bits() >> 1)
}

impl Server {
    /// Starts a query with EMIT. `/close-query` and TERMINATE end it by its id.
    pub(super) async fn push(&self, query: &Query, engine: &Engine) -> Result<Results> {
        let (id, (stop, stopped)) = (name(query), watch::channel(false));
        // Filtering and projecting one stream needs no application.
        let simple = crate::pull_plan::plan(query, &engine.catalog, &engine.properties, &|_| false).ok();
        let mut results = if let Some((plan, schema)) = simple
            && let Some(steps) = RowByRow::of(&plan)?
        {
            let topic = plan.scans()[0].source.topic.clone();
            let mut scan = TopicScan::connect(&self.0.client).await?;
            let ranges = scan.ranges(&topic, &(0..=i64::MAX), 0).await?.into_iter();
            let is_from_start = engine.properties.starts_at_earliest();
            scan.add(
                ranges
                    .map(|(partition, range)| {
                        (partition, if is_from_start { range.start } else { range.end }..i64::MAX)
                    })
                    .collect(),
            )?;
            let ((sender, rows), problems) = (mpsc::channel(WAITING), Arc::<Problems>::default());
            let follower =
                Follower { server: self.clone(), topic, scan, steps, problems: problems.clone(), sender };
            tokio::spawn(follower.run(stopped));
            Results::new(self, schema.without_roles(), rows, problems)
        } else {
            self.application(&id, query, engine, stopped).await?
        };
        self.0.clients.add(&id, stop);
        results.id = id;
        Ok(results)
    }

    /// Deletes the state and topics of push queries that ended with their server.
    ///
    /// Their plans are not stored, so topics are found by the application id. It ends in 63 random bits and
    /// contains no `-` that a user chose, so it is no other application's prefix.
    pub(super) fn clear_abandoned_queries(&self) {
        let prefix = format!("_confluent-ksql-{}transient_", self.0.options.service_id);
        for entry in std::fs::read_dir(&self.0.options.state_dir).into_iter().flatten().flatten() {
            let application = entry.file_name().to_string_lossy().into_owned();
            // Another server may use this directory. A running application holds the lock.
            let is_unlocked = || {
                std::fs::File::open(entry.path().join("kafka-streams-process-metadata"))
                    .is_ok_and(|file| file.try_lock().is_ok())
            };
            if application.starts_with(&prefix) && is_unlocked() {
                let server = self.clone();
                tokio::spawn(async move {
                    if topics::delete_prefixed(&server.0.admin, &format!("{application}-")).await.is_ok() {
                        state_dir::remove(&server.0.options.state_dir, &application);
                    }
                    persistent_queries::delete_group(&server.0.admin, &application).await;
                });
            }
        }
    }

    /// Runs a query as its own streams application, whose topics are deleted when it ends.
    async fn application(
        &self,
        id: &str,
        query: &Query,
        engine: &Engine,
        mut stop: watch::Receiver<bool>,
    ) -> Result<Results> {
        let (sender, rows) = mpsc::channel(WAITING);
        let left = AtomicU64::new(query.limit.map_or(u64::MAX, |limit| limit.max(0) as u64));
        let over = Arc::new(watch::channel(left.load(Ordering::Relaxed) == 0).0);
        let (told, errors) = (over.clone(), sender.clone());
        let deliver = move |Delivered { row, is_gone }: Delivered<'_>| {
            if left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_err() {
                return;
            }
            let mut result = Ok(Found { values: row.0.clone(), is_gone });
            while let Err(mpsc::error::TrySendError::Full(back)) = sender.try_send(result) {
                std::thread::sleep(Duration::from_millis(2));
                result = back;
            }
            if left.load(Ordering::Relaxed) == 0 || sender.is_closed() {
                told.send_replace(true);
            }
        };
        let planned = plan(query, &engine.catalog, &engine.properties, Target::Client(Arc::new(deliver)))?;
        let application = format!("_confluent-ksql-{}{id}", self.0.options.service_id);
        if !engine.properties.starts_at_earliest() {
            let tables_too = query.joins.is_empty()
                && query.group_by.is_none()
                && engine.properties.get("auto.offset.reset").is_some();
            persistent_queries::skip_history(&self.0.options, &application, &planned, tables_too).await?;
        }
        let started = persistent_queries::start(&self.0.options, &application, &engine.properties, &planned);
        let streams = started.await.map_err(|error| Error::server(error.to_string()))?;
        let (server, schema, problems) =
            (self.clone(), planned.schema.without_roles(), planned.problems.clone());
        tokio::spawn(async move {
            let mut over = over.subscribe();
            let ended = tokio::select! {
                biased;
                _ = over.wait_for(|over| *over) => Ok(()),
                _ = stop.wait_for(|stop| *stop) => Ok(()),
                failed = streams.wait() => failed,
            };
            if let Err(error) = ended {
                let _ = errors.send(Err(Error::server(format!("The query failed: {error}")))).await;
            }
            drop(errors);
            let internal_topics = Vec::from_iter(planned.topology.internal_topics(&application));
            // The planned topology has the sender: the client's results end with it.
            drop(planned);
            let _ = streams.close().await;
            persistent_queries::delete_group(&server.0.admin, &application).await;
            persistent_queries::delete_internal_topics(&server.0.admin, &internal_topics).await;
            state_dir::remove(&server.0.options.state_dir, &state_dir::name(&application));
        });
        Ok(Results::new(self, schema, rows, problems))
    }
}

/// Runs a simple query on each record as it arrives.
struct Follower {
    server: Server,
    topic: String,
    scan: TopicScan,
    steps: RowByRow,
    problems: Arc<Problems>,
    sender: mpsc::Sender<Result<Found>>,
}

impl Follower {
    async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let sender = self.sender.clone();
        let outcome = tokio::select! {
            outcome = self.follow() => outcome,
            _ = stop.wait_for(|stop| *stop) => Ok(()),
        };
        if let Err(error) = outcome {
            let _ = sender.send(Err(error)).await;
        }
    }

    async fn follow(&mut self) -> Result<()> {
        let mut checked = Instant::now();
        while !self.steps.is_done()
            && let Some(records) = self.scan.poll().await?
        {
            for record in &records {
                let Some(values) = with_raw(record, |record| self.steps.process(&record, &self.problems))
                    .transpose()?
                    .flatten()
                else {
                    continue;
                };
                if self.sender.send(Ok(Found { values, is_gone: false })).await.is_err() {
                    return Ok(());
                }
            }
            if checked.elapsed() > PARTITION_CHECK {
                checked = Instant::now();
                let described = tokio::time::timeout(
                    PARTITION_CHECK,
                    topics::describe(&self.server.0.admin, &self.topic),
                )
                .await;
                let count = if let Ok(Ok(Some(topic))) = described { topic.partitions.len() } else { 0 };
                let new = (self.scan.partitions()..count).map(|index| {
                    (client::TopicPartition::new(self.topic.as_str(), index as i32), 0..i64::MAX)
                });
                self.scan.add(new.collect())?;
            }
            // A backlog that yields no rows must not starve other tasks.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
