//! Writes the rows of a transaction to their tables, and lets later queries wait for them.
//!
//! Invariant: the rows of one COMMIT are one transaction of Kafka, and every reader can see them when it returns.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use client::{TopicPartition, TransactionError, TransactionalProducer};
use security::quota::QuotaType;

use super::changelog::RECORD_BYTES_MAX;
use super::schemas;
use crate::clock_and_random::now;
use crate::error::{Error, Result};
use crate::server::permissions::Rejection;
use crate::server::session::{Session, WrittenRows};
use crate::server::topic_scan::Ranges;
use crate::server::{Server, internal_topics, topics, unreachable};
use crate::views::{TypeHeader, View, ViewId};

/// How long a COMMIT waits for its markers, and a query for a view to have the session's rows.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);
const MARKER_POLL_INTERVAL: Duration = Duration::from_millis(2);

fn write_failed(error: impl Into<TransactionError>) -> Error {
    let (TransactionError::Retriable(error)
    | TransactionError::Abortable(error)
    | TransactionError::Fatal(error)) = error.into();
    Error::server(format!("The rows cannot be written: {error}"))
}

/// Begins a transaction, sends the rows, and leaves the transaction open. Returns the offset after the last record of
/// each table.
async fn send(producer: &mut TransactionalProducer, all: &[&WrittenRows]) -> Result<BTreeMap<u64, i64>> {
    producer.begin().await.map_err(write_failed)?;
    let mut transaction = producer.current().expect("it has begun");
    let time = now();
    let mut last_deliveries = BTreeMap::new();
    for rows in all {
        for record in &rows.records {
            let delivery = transaction.send(record.clone().timestamp(time)).await.map_err(write_failed)?;
            last_deliveries.insert(rows.table, delivery);
        }
    }
    let mut ends = BTreeMap::new();
    for (table, delivery) in last_deliveries {
        ends.insert(table, delivery.await.map_err(write_failed)?.offset.0 + 1);
    }
    Ok(ends)
}

impl Server {
    pub(crate) fn check_has_topic(&self, table: &View) -> Result<(), Rejection> {
        if table.topic_id().is_some() {
            return Ok(());
        }
        let cause = match self.views().get(table.id) {
            Err(_) => "A new table can be read only after COMMIT.".to_owned(),
            Ok(_) => {
                let halt = self.0.views.halts.lock().get(&table.id).cloned();
                halt.unwrap_or_else(|| "Its topic is being created.".to_owned())
            }
        };
        Err(standard_sql::Error::new("55000", format!("The table {} is not ready. {cause}", table.name))
            .into())
    }

    /// The sum of a topic's end offsets, which grows with each write.
    pub(super) async fn table_end(&self, topic: &str) -> Result<i64> {
        let ranges = topics::ranges(&self.0.admin, topic).await?;
        if ranges.is_empty() {
            return Err(Error::statement(format!(
                "The topic {topic} was deleted. Drop its table and create it again."
            )));
        }
        Ok(ranges.values().map(|range| range.end).sum())
    }

    /// Returns what gives sinks the types of a table's records, once its schemas are stored.
    pub(super) async fn table_types(&self, table: &View) -> Result<Option<TypeHeader>> {
        let types = TypeHeader::new(&table.columns, table.key());
        let mut stored = self.0.views.stored_schemas.lock().await;
        if let Entry::Vacant(entry) = stored.entry(table.id) {
            entry.insert(schemas::store(&self.0.client, &self.0.admin, &types).await?);
        }
        Ok(stored[&table.id].then_some(types))
    }

    /// Tries again to store the table schemas that were denied. Returns whether any is still denied.
    pub(super) async fn retry_table_schemas(&self) -> bool {
        let views = self.views();
        let mut stored = self.0.views.stored_schemas.lock().await;
        stored.retain(|id, _| views.get(*id).is_ok());
        for (id, is_stored) in stored.iter_mut().filter(|(_, is_stored)| !**is_stored) {
            let table = views.get(*id).expect("the others were removed");
            let types = TypeHeader::new(&table.columns, table.key());
            *is_stored = schemas::store(&self.0.client, &self.0.admin, &types).await.unwrap_or(false);
            if !*is_stored {
                return true;
            }
        }
        false
    }

    async fn new_table_producer(&self) -> Result<TransactionalProducer> {
        let name = format!("tables_{:016x}", self.0.tables.peers.id());
        let mut options = self.0.client.producer();
        options.max_request_size = RECORD_BYTES_MAX;
        options.buffer_memory = RECORD_BYTES_MAX;
        options.linger = Duration::ZERO;
        options
            .transactional(&internal_topics::application(&self.0.options.service_id, &name))
            .await
            .map_err(write_failed)
    }

    /// Fails if a table is gone, or has changed since a statement read it. Returns the topics by the tables' ids.
    async fn check_unchanged(&self, all: &[&WrittenRows]) -> Result<BTreeMap<u64, String>, Rejection> {
        let views = self.views();
        let mut ends = BTreeMap::new();
        let mut topics = BTreeMap::new();
        for rows in all {
            let table = views.get(ViewId(rows.table))?;
            if topics.insert(rows.table, table.topic()).is_none() {
                self.check_has_topic(table)?;
                ends.insert(rows.table, self.table_end(&table.topic()).await?);
            }
            if rows.read_end.is_some_and(|end| end != ends[&rows.table]) {
                let message = format!(
                    "{} was written after this transaction read it: repeat the transaction",
                    table.name
                );
                return Err(standard_sql::Error::new("40001", message).into());
            }
        }
        Ok(topics)
    }

    async fn write_transaction(
        &self,
        idle: &mut Option<TransactionalProducer>,
        all: &[&WrittenRows],
    ) -> Result<BTreeMap<u64, i64>> {
        // The id of an idle producer may have expired. Nothing is committed yet, so a new one can send the records again.
        let (mut producer, ends) = if let Some(mut producer) = idle.take()
            && let Ok(ends) = send(&mut producer, all).await
        {
            (producer, ends)
        } else {
            let mut producer = self.new_table_producer().await?;
            let ends = send(&mut producer, all).await?;
            (producer, ends)
        };
        producer.current().expect("it has begun").commit().await.map_err(write_failed)?;
        *idle = Some(producer);
        Ok(ends)
    }

    /// Writes the rows in one transaction, and waits until readers can see them. Returns the offset after the last
    /// record in each table.
    pub(super) async fn commit_rows(
        &self,
        all: &[&WrittenRows],
        session: &Session,
    ) -> Result<BTreeMap<u64, i64>, Rejection> {
        let all = Vec::from_iter(all.iter().copied().filter(|rows| !rows.records.is_empty()));
        if all.is_empty() {
            return Ok(BTreeMap::new());
        }

        let views = self.views();
        for rows in &all {
            self.authorize_write(&session.caller, &views.get(ViewId(rows.table))?.topic())?;
        }

        let records = all.iter().flat_map(|rows| &rows.records);
        let bytes = records
            .map(|record| crate::server::throttle::record_size(record.key.as_ref(), record.value.as_ref()))
            .sum();
        self.0.tenants.of_session(session).await.quotas.pace(QuotaType::Produce, bytes).await;

        // `idle` is the server's one producer for tables. While its lock is held, no other COMMIT on this server can
        // change a table between the check and the write.
        let mut idle = self.0.views.table_producer.lock().await;
        let topics = self.check_unchanged(&all).await?;
        let written = self.write_transaction(&mut idle, &all).await;
        if written.is_err() {
            // Creating a new producer aborts the failed transaction, which would hold back the tables' readers.
            *idle = self.new_table_producer().await.ok();
        }
        let ends = written?;
        drop(idle);

        // Readers see the rows only once the transaction's markers are written. The rows are committed, whatever
        // becomes of this wait.
        let _ = tokio::time::timeout(VISIBILITY_TIMEOUT, self.wait_for_markers(&topics, &ends)).await;
        Ok(ends)
    }

    async fn wait_for_markers(
        &self,
        topics: &BTreeMap<u64, String>,
        ends: &BTreeMap<u64, i64>,
    ) -> Result<()> {
        let mut options = self.0.client.consumer();
        options.isolation_level = client::IsolationLevel::ReadCommitted;
        let consumer = options.build().await.map_err(unreachable)?;
        let started_at = tokio::time::Instant::now();
        for (table, end) in ends {
            let partition = [TopicPartition::new(topics[table].as_str(), 0)];
            while consumer.end_offsets(&partition).await.map_err(unreachable)?[&partition[0]].0 < *end {
                tokio::time::sleep(MARKER_POLL_INTERVAL.max(started_at.elapsed() / 8)).await;
            }
        }
        Ok(())
    }

    /// Waits until a materialized view has the rows that the session has written to the tables that it reads, directly
    /// or not. Returns a warning if that takes too long.
    pub(crate) async fn wait_for_written_rows(
        &self,
        view: &Arc<View>,
        session: &Session,
    ) -> Result<Option<String>, Rejection> {
        let views = self.views();

        // A view that this transaction has only just created has nothing to wait for.
        let Ok(committed) = views.get(view.id) else { return Ok(None) };

        // `ends` maps each table, and then each view after its inputs, to the offset that its readers must reach. The
        // clock of 0 asks for no particular time.
        let covered = async {
            let mut ends = session.written.clone();
            for upstream_view in views.upstream(committed, |_| true) {
                let range = |input: ViewId| {
                    let partition = TopicPartition::new(views.get(input).ok()?.topic(), 0);
                    Some((partition, 0..*ends.get(&input.0)?))
                };
                let ranges = Ranges::from_iter(upstream_view.input_views().filter_map(range));
                if !ranges.is_empty() {
                    ends.insert(
                        upstream_view.id.0,
                        self.wait_for_status(upstream_view.id, &ranges, 0, session).await?.output_end,
                    );
                }
            }
            Ok(None)
        };

        let late =
            || format!("The materialized view {} does not have this session's latest rows yet.", view.name);
        tokio::time::timeout(VISIBILITY_TIMEOUT, covered).await.unwrap_or_else(|_| Ok(Some(late())))
    }

    /// Like [`Self::wait_for_written_rows`], for all views, because a client over HTTP has another session in its next
    /// request. The errors of views are left for their readers to see.
    pub(crate) async fn wait_for_all_written_rows(&self, session: &Session) -> Vec<String> {
        let views = self.views();
        let visible = views
            .materialized()
            .filter(|(view, _)| !session.written.is_empty() && session.sees_view(view, &views));
        let waits = Vec::from_iter(visible.map(|(view, _)| self.wait_for_written_rows(view, session)));
        futures_util::future::join_all(waits).await.into_iter().flatten().flatten().collect()
    }
}
