//! Push queries: they go on until the client has enough or is gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::scan::{Reading, Scan, Span};
use super::{Server, runner};
use crate::data::value::{Row, Value};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::problems::Problems;
use crate::query::{Delivered, Target, plan, pull};
use crate::schema::Schema;
use crate::text::statement::{Kind, Query};

/// A result.
pub(super) struct Found {
    pub(super) values: Vec<Value>,
    /// Whether the row is gone.
    pub(super) is_gone: bool,
}

/// The results of a query, until it ends.
pub(super) struct Results {
    pub(super) id: String,
    pub(super) schema: Schema,
    pub(super) rows: mpsc::Receiver<Result<Found>>,
    pub(super) limit: Option<i64>,
    /// Whether it is a pull query of a table.
    pub(super) is_lookup: bool,
    pub(super) problems: Arc<Problems>,
}

/// Results that wait for a slow client; then the query waits, too.
const WAITING: usize = 1000;

/// No other query has it, on no server and after no restart: they would share offsets and state.
fn name(query: &Query) -> String {
    let source = match &query.from.from {
        crate::text::statement::From::Source(name) => name.as_str(),
        crate::text::statement::From::Query(_) => "SUBQUERY",
    };
    format!("transient_{source}_{}", crate::chance::bits() >> 1)
}

impl Server {
    /// Begins a query with EMIT CHANGES. `stop` ends it from outside.
    pub(super) async fn push(
        &self,
        query: &Query,
        engine: &Engine,
        stop: watch::Receiver<bool>,
    ) -> Result<Results> {
        let span = if engine.properties.starts_at_earliest() { Span::All } else { Span::Future };
        // Records of one stream, each for itself, need no application.
        if let Ok(simple) = pull(query, &engine.catalog, &engine.properties)
            && simple.source.kind == Kind::Stream
            && !simple.is_grouped()
        {
            let (id, schema) = (name(query), simple.schema.without_roles());
            let reading = Reading::new(simple)?;
            let problems = reading.problems.clone();
            let scan = Scan::open(&self.0.client, reading, span).await?;
            return Ok(Results {
                id,
                schema,
                rows: follow(scan, stop),
                limit: query.limit,
                is_lookup: false,
                problems,
            });
        }
        self.application(query, engine, stop).await
    }

    /// Deletes the state and topics of push queries that ended with their server.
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
                    if super::topics::delete_prefixed(&server.0.admin, &format!("{application}-"))
                        .await
                        .is_ok()
                    {
                        let _ = std::fs::remove_dir_all(entry.path());
                    }
                    runner::delete(&server.0.admin, &application).await;
                });
            }
        }
    }

    /// Runs a query as an application of its own, whose topics go with it.
    async fn application(
        &self,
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
        let id = name(query);
        let application = format!("_confluent-ksql-{}{id}", self.0.options.service_id);
        if !engine.properties.starts_at_earliest() {
            let tables_too = query.joins.is_empty()
                && query.group_by.is_none()
                && engine.properties.get("auto.offset.reset").is_some();
            runner::skip_history(&self.0.options, &application, &planned, tables_too).await?;
        }
        let started = runner::start(&self.0.options, &application, &engine.properties, &planned);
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
            // The planned topology has the sender: the client's results end with it.
            drop(planned);
            let _ = streams.close().await;
            runner::delete(&server.0.admin, &application).await;
            let _ = std::fs::remove_dir_all(server.0.options.state_dir.join(&application));
        });
        Ok(Results { id, schema, rows, limit: query.limit, is_lookup: false, problems })
    }
}

/// Gives the results of a scan until it ends, is stopped, or nobody listens any more.
pub(super) fn follow(mut scan: Scan, stop: watch::Receiver<bool>) -> mpsc::Receiver<Result<Found>> {
    let (sender, rows) = mpsc::channel(WAITING);
    tokio::spawn(async move {
        while !*stop.borrow() && !sender.is_closed() {
            match scan.next().await {
                Ok(None) => return,
                Ok(Some(results)) => {
                    for Row(values) in results {
                        if sender.send(Ok(Found { values, is_gone: false })).await.is_err() {
                            return;
                        }
                    }
                    // Aggregates give nothing for long.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    let _ = sender.send(Err(error)).await;
                    return;
                }
            }
        }
    });
    rows
}
