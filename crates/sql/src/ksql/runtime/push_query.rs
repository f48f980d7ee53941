//! Push queries, which run until their LIMIT is reached or the client disconnects.

use std::slice::Iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::ConsumerRecord;
use tokio::sync::{mpsc, watch};

use super::persistent_queries;
use crate::budget::{self, Budget};
use crate::error::{Error, Result};
use crate::ksql::engine::Engine;
use crate::ksql::pull_executor::RowByRow;
use crate::ksql::streaming_query::aggregate::NO_INITIAL_ROW;
use crate::ksql::streaming_query::{Delivered, Target, plan};
use crate::processing_errors::Problems;
use crate::server::push_query_registry::PushQuery;
use crate::server::results::{Found, Results, WAITING};
use crate::server::tenants::QuerySlot;
use crate::server::throttle::Quotas;
use crate::server::topic_scan::{TopicScan, with_raw};
use crate::server::{Server, bounded_queue, internal_topics, topics};
use crate::storage::state_dir;
use crate::syntax::statement::Query;

/// How often a query looks for new partitions.
const PARTITION_CHECK: Duration = Duration::from_secs(5);

/// The file in an application's directory that lists its internal topics, one per line.
const TOPICS_FILE: &str = "internal-topics";
/// The most characters of a source's name in an id.
const NAME_MAX: usize = 100;

/// Returns an id that is unique across servers and restarts. Queries with the same id would share offsets and
/// state.
fn name(query: &Query) -> String {
    let source = match &query.from.from {
        crate::syntax::statement::From::Source(name) => name.as_str(),
        _ => "SUBQUERY",
    };
    let legal = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let source: String = source.chars().take(NAME_MAX).map(legal).collect();
    format!("transient_{source}_{}", crate::clock_and_random::bits() >> 1)
}

impl Server {
    /// Starts a query with EMIT. `/close-query` and TERMINATE end it by its id. `slot` counts toward the user's limit
    /// of running queries until the query ends.
    pub(crate) async fn push(
        &self,
        query: &Query,
        engine: &Engine,
        (sql, owner): (String, Option<String>),
        quotas: Arc<Quotas>,
        slot: QuerySlot,
    ) -> Result<Results> {
        let id = name(query);
        let (stop, stopped) = watch::channel(false);

        // Filtering and projecting one stream needs no streams application, so the planner of pull queries is tried
        // first. Its errors are ignored, because any other query is planned again below. The closure shows no source
        // in `information_schema`.
        let simple =
            crate::ksql::pull_plan::plan(query, &engine.catalog, &engine.properties, &|_| false).ok();
        let mut results = if let Some((plan, schema)) = simple
            && let Some(steps) = RowByRow::of(&plan)?
        {
            let topic = plan.scans()[0].source.topic.clone();
            let mut scan = TopicScan::connect(self, &quotas).await?;

            // Read all partitions (`0..=i64::MAX`), with no lower bound on the timestamp (0), and with no end offset.
            let ranges = scan.ranges(&topic, &(0..=i64::MAX), 0).await?.into_iter();
            let is_from_start = engine.properties.starts_at_earliest();
            scan.add(
                ranges
                    .map(|(partition, range)| {
                        (partition, if is_from_start { range.start } else { range.end }..i64::MAX)
                    })
                    .collect(),
            )?;

            let (sender, rows) = mpsc::channel(WAITING);
            let problems = Arc::<Problems>::default();
            let server = self.clone();
            let budget = engine.properties.row_budget();
            let follower = Follower {
                server,
                topic,
                scan,
                steps,
                budget,
                problems: problems.clone(),
                sender,
                _slot: slot,
            };
            tokio::spawn(follower.run(stopped));

            // The header of a push query shows every column as a value column.
            Results::new(self, schema.without_roles(), rows, problems)
        } else {
            self.application(&id, query, engine, stopped, (&quotas, slot)).await?
        };

        self.0
            .clients
            .add(PushQuery { id: id.clone(), sql, owner, problems: results.problems.clone() }, stop);
        results.id = id;
        Ok(results)
    }

    /// Deletes the state and topics of push queries that ended with their server.
    pub(crate) fn clear_abandoned_queries(&self) {
        let prefix = format!("_confluent-ksql-{}transient_", self.0.options.service_id);
        for entry in std::fs::read_dir(&self.0.options.state_dir).into_iter().flatten().flatten() {
            let application = entry.file_name().to_string_lossy().into_owned();
            // Another server may use this directory. A running application holds the lock.
            let is_unlocked = || {
                std::fs::File::open(entry.path().join("kafka-streams-process-metadata"))
                    .is_ok_and(|file| streams::FileLock::try_acquire(file).is_ok())
            };
            if application.starts_with(&prefix) && is_unlocked() {
                let server = self.clone();
                let listed = std::fs::read_to_string(entry.path().join(TOPICS_FILE)).unwrap_or_else(|error| {
                    tracing::warn!(application, %error, "an abandoned push query has no list of its topics, so they are kept");
                    String::new()
                });
                let own = listed.lines().filter(|topic| topic.starts_with(&application));
                let topics: Vec<String> = own.map(str::to_owned).collect();
                tokio::spawn(async move { server.clean_up(&application, &topics).await });
            }
        }
    }

    /// Deletes the topics, the state directory and the group of a push query. The directory goes after the topics, so
    /// that the next start tries again if the topics cannot be deleted.
    async fn clean_up(&self, application: &str, internal_topics: &[String]) {
        match topics::delete(&self.0.admin, internal_topics).await {
            Ok(()) => state_dir::remove(&self.0.options.state_dir, &state_dir::name(application)),
            Err(error) => {
                tracing::warn!(application, %error, "cannot delete the internal topics of a push query")
            }
        }
        persistent_queries::delete_group(&self.0.admin, application).await;
    }

    /// Runs a query as its own streams application, whose topics are deleted when it ends. The query ends at its
    /// LIMIT, when its client has left, or when `stop` becomes true.
    async fn application(
        &self,
        id: &str,
        query: &Query,
        engine: &Engine,
        mut stop: watch::Receiver<bool>,
        (quotas, slot): (&Arc<Quotas>, QuerySlot),
    ) -> Result<Results> {
        let (sender, rows) = mpsc::channel(WAITING);
        let rows_left = AtomicU64::new(query.limit.map_or(u64::MAX, |limit| limit.max(0) as u64));
        let finished = Arc::new(watch::channel(rows_left.load(Ordering::Relaxed) == 0).0);
        let finish = finished.clone();
        let errors = sender.clone();

        // The application's thread calls this for each result. Rows beyond the LIMIT are dropped, and a full queue
        // blocks the thread. `is_gone` marks a deleted row of a table.
        let deliver = move |Delivered { row, is_gone }: Delivered<'_>| {
            if rows_left
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |rows_left| rows_left.checked_sub(1))
                .is_err()
            {
                return;
            }
            let found = Found { values: row.0.clone(), is_gone };
            let (size, mut result) = (found.size(), Ok(found));
            while let Err(mpsc::error::TrySendError::Full(back)) =
                bounded_queue::try_send(&sender, result, size)
            {
                std::thread::sleep(Duration::from_millis(2));
                result = back;
            }
            if rows_left.load(Ordering::Relaxed) == 0 || sender.is_closed() {
                finish.send_replace(true);
            }
        };

        let planned = plan(query, &engine.catalog, &engine.properties, Target::Client(Arc::new(deliver)))?;
        let application = format!("_confluent-ksql-{}{id}", self.0.options.service_id);

        // This refuses a query whose names cannot become those of its group, stores and topics.
        internal_topics::check_names(&application, &planned)?;

        if !engine.properties.starts_at_earliest() {
            // A table's existing rows are skipped only if the session has set the property itself, and no join or
            // GROUP BY needs them.
            let tables_too = query.joins.is_empty()
                && query.group_by.is_none()
                && engine.properties.get("auto.offset.reset").is_some();
            persistent_queries::skip_history(&self.0.options, &application, &planned, tables_too).await?;
        }

        // The topics are listed on disk before they are created, so that they can be deleted after a crash.
        let internal_topics = Vec::from_iter(planned.topology.internal_topics(&application));
        let started = async {
            let directory = self.0.options.state_dir.join(state_dir::name(&application));
            std::fs::create_dir_all(&directory)
                .and_then(|()| std::fs::write(directory.join(TOPICS_FILE), internal_topics.join("\n")))
                .map_err(|error| format!("cannot write to {}: {error}", directory.display()))?;
            let started = persistent_queries::start(
                &self.0.options,
                &application,
                &engine.properties,
                &planned,
                Some(quotas),
                None,
            );
            started.await.map_err(|error| error.to_string())
        };
        let streams = match started.await {
            Ok(streams) => streams,
            Err(error) => {
                self.clean_up(&application, &internal_topics).await;
                return Err(Error::server(error));
            }
        };

        // The header of a push query shows every column as a value column. `NO_INITIAL_ROW` is the planner's note that
        // an aggregate without GROUP BY has no row before its first record.
        let mut results = Results::new(self, planned.schema.without_roles(), rows, planned.problems.clone());
        results.notes.extend(planned.notes.iter().filter(|note| *note != NO_INITIAL_ROW).cloned());
        let server = self.clone();
        tokio::spawn(async move {
            let mut finished = finished.subscribe();
            let ended = tokio::select! {
                biased;
                _ = finished.wait_for(|finished| *finished) => Ok(()),
                _ = stop.wait_for(|stop| *stop) => Ok(()),
                failed = streams.wait() => failed,
            };
            if let Err(error) = ended {
                let _ = errors.send(Err(Error::server(format!("The query failed: {error}")))).await;
            }

            drop(errors);

            // A thread that waits for its quota could not stop, so the waits are ended.
            planned.throttle.release();
            // The planned topology holds the sender, so dropping it ends the client's results.
            drop(planned);
            let _ = streams.close().await;
            drop(slot);
            server.clean_up(&application, &internal_topics).await;
        });
        Ok(results)
    }
}

/// Runs a simple query on each record as it arrives.
struct Follower {
    server: Server,
    topic: String,
    scan: TopicScan,
    steps: RowByRow,
    budget: Budget,
    problems: Arc<Problems>,
    sender: mpsc::Sender<Result<Found>>,
    _slot: QuerySlot,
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

    /// Collects result rows with their sizes, until the rows are large in total or a record has been costly to
    /// evaluate.
    fn process(
        &mut self,
        records: &mut Iter<'_, ConsumerRecord>,
        rows: &mut Vec<(Found, usize)>,
    ) -> Result<()> {
        const COLLECTED_BYTES_MAX: usize = 1 << 20;
        let mut bytes = 0;
        for record in records {
            let values = with_raw(record, |record| self.steps.process(&record, self.budget, &self.problems));
            if let Some(values) = values.transpose()?.flatten() {
                let found = Found { values, is_gone: false };
                let size = found.size();
                rows.push((found, size));
                bytes += size;
            }
            if bytes > COLLECTED_BYTES_MAX || budget::was_costly() {
                break;
            }
        }
        Ok(())
    }

    /// Sends the results of new records until the LIMIT is reached or the client is gone. Also follows partitions that
    /// are added.
    async fn follow(&mut self) -> Result<()> {
        let mut checked = Instant::now();
        while !self.steps.is_done()
            && let Some(records) = self.scan.poll().await?
        {
            let mut records = records.iter();
            while records.len() > 0 && !self.sender.is_closed() {
                let mut rows = Vec::new();
                let outcome =
                    service_runtime::blocking::off_workers(|| self.process(&mut records, &mut rows));
                for (found, size) in rows {
                    if !bounded_queue::send(&self.sender, Ok(found), size).await {
                        return Ok(());
                    }
                }
                outcome?;
                tokio::task::yield_now().await;
            }

            if checked.elapsed() > PARTITION_CHECK {
                checked = Instant::now();
                let described = tokio::time::timeout(
                    PARTITION_CHECK,
                    topics::describe(&self.server.0.admin, &self.topic),
                )
                .await;

                // If the topic cannot be described in time, no partition is added until the next check.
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
