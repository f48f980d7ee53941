//! Deletes the rows that a dropped table has left in its topic, when a table of that name is created there again.
//!
//! The rows get tombstones, so that the topic's other consumers delete them too.
//!
//! Invariant: nothing is deleted unless every row was the dropped table's. The topic had none before that table, no other query
//! wrote it, and no row was added after the DROP.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use client::Record;
use security::quota::QuotaType;

use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::{Engine, Persistent};
use crate::server::command_replay::{Entry, FORMAT};
use crate::server::throttle::Quotas;
use crate::server::topic_scan::{Ranges, TopicScan};
use crate::server::{Server, topics, unreachable};
use crate::syntax::statement::Kind;

/// The first format of command topic entries that records whether a table's topic had records before the table.
const FIRST_FORMAT: u32 = 9;
/// The memory for keys that wait for their tombstones. Beyond this limit, a key can get several tombstones.
const KEY_BYTES_MAX: usize = 16 << 20;
/// The estimated memory that a waiting key takes besides its own bytes.
const BYTES_PER_KEY: usize = 128;

/// A topic whose rows are those of one table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TableTopic {
    table: String,
    topic_id: String,
    /// The partitions that the table's keys are in.
    pub(crate) partitions: i32,
    /// The end offset of each partition after the table was dropped.
    ends: Option<Vec<i64>>,
}

/// The topics whose rows all belong to one table, by topic name. Replayed from the command topic.
#[derive(Default)]
pub(crate) struct TableTopics(BTreeMap<String, TableTopic>);

impl TableTopics {
    /// Tracks the topic of a new query if all its rows will be that query's, and forgets the topic otherwise.
    pub(crate) fn on_new_query(&mut self, query: &Persistent, entry: &Entry, engine: &Engine) {
        let sink = &query.sink;
        self.0.remove(&sink.topic);
        if entry.format >= FIRST_FORMAT
            && !entry.has_earlier_records
            && !shares_table_topic(query, engine)
            && let Some(partitions) = sink.pinned_partitions
            && let Some(topic_id) = entry.topic_ids.get(&sink.topic).cloned()
        {
            let topic = TableTopic { table: sink.name.clone(), topic_id, partitions, ends: None };
            self.0.insert(sink.topic.clone(), topic);
        }
    }

    /// Remembers the end offsets of dropped tables that an entry of the command topic records.
    pub(crate) fn on_entry(&mut self, entry: &Entry) {
        for (topic, ends) in &entry.dropped_table_ends {
            if let Some(known) = self.0.get_mut(topic) {
                known.ends = Some(ends.clone());
            }
        }
    }

    fn of(&self, table: &Source) -> Option<TableTopic> {
        let known = self.0.get(&table.topic)?;
        let is_same = known.table == table.name && table.kind == Kind::Table && table.is_filled_by_query;
        is_same.then(|| known.clone())
    }
}

/// Whether another query writes the same topic as `query`, and at least one of the two fills a table.
pub(crate) fn shares_table_topic(query: &Persistent, engine: &Engine) -> bool {
    engine.queries.values().any(|other| {
        other.id != query.id
            && other.sink.topic == query.sink.topic
            && [other.sink.kind, query.sink.kind].contains(&Kind::Table)
    })
}

/// The timestamp of each row, by partition and key.
type Rows = HashMap<(i32, Bytes), i64>;

impl Server {
    /// Stores where the records of a dropped table end. The table's query must have stopped.
    pub(crate) async fn record_dropped_table(&self, table: &Source) -> Result<()> {
        if self.read(|state| state.table_topics.of(table)).is_none() {
            return Ok(());
        }
        let ranges = topics::ranges(&self.0.admin, &table.topic).await?;
        let ends = ranges.values().map(|range| range.end).collect();
        let dropped_table_ends = BTreeMap::from([(table.topic.clone(), ends)]);
        let entry = Entry { format: FORMAT, dropped_table_ends, ..Entry::default() };
        self.0.statements.write(&entry, |_, _, _| Ok(())).await.map(drop)
    }

    /// Deletes the rows in `ranges` if all belong to a dropped table with the same name as `table`. Returns the
    /// dropped table's topic if they do, and `None` if nothing was deleted.
    pub(crate) async fn clear_dropped_table(
        &self,
        table: &Source,
        ranges: Ranges,
        quotas: &Arc<Quotas>,
    ) -> Result<Option<TableTopic>> {
        // The end offsets at the time of the DROP must be known, and the topic must not have been created again since.
        let Some(dropped) = self.read(|state| state.table_topics.of(table)) else { return Ok(None) };
        let Some(ends) = &dropped.ends else { return Ok(None) };
        let topic = topics::describe(&self.0.admin, &table.topic).await?;
        if topic.is_none_or(|topic| topic.id.to_string() != dropped.topic_id) {
            return Ok(None);
        }

        // A row that was added after the DROP is not the dropped table's, so nothing may be deleted.
        let mut later = ranges.clone();
        for (range, end) in later.values_mut().zip(ends) {
            range.start = range.start.max(*end);
        }
        let mut scan = TopicScan::connect(self, quotas).await?;
        scan.add(later)?;
        while let Some(records) = scan.next().await? {
            // An attempt that failed may have left tombstones.
            if records.iter().any(|record| record.value.is_some()) {
                return Ok(None);
            }
        }

        // Collect the keys that still have a row, and delete them in batches of bounded size.
        scan.add(ranges)?;
        let mut rows = Rows::new();
        let mut bytes = 0;
        while let Some(records) = scan.next().await? {
            for record in records {
                let Some(key) = &record.key else { continue };
                // A copy does not keep the whole fetch response in memory.
                let place = (record.partition.0, Bytes::copy_from_slice(key));
                if record.value.is_none() {
                    rows.remove(&place);
                } else if rows.insert(place, record.timestamp).is_none() {
                    bytes += key.len() + BYTES_PER_KEY;
                }
            }
            if bytes > KEY_BYTES_MAX {
                self.delete_rows(table, &dropped, std::mem::take(&mut rows), quotas).await?;
                bytes = 0;
            }
        }
        self.delete_rows(table, &dropped, rows, quotas).await?;
        Ok(Some(dropped))
    }

    /// Writes a tombstone for each row, and waits until all are acknowledged.
    async fn delete_rows(
        &self,
        table: &Source,
        dropped: &TableTopic,
        rows: Rows,
        quotas: &Quotas,
    ) -> Result<()> {
        let topic = table.topic.as_str();
        quotas.pace(QuotaType::Produce, rows.keys().map(|(_, key)| key.len()).sum()).await;

        let mut deliveries = Vec::new();
        for ((partition, key), timestamp) in rows {
            if self.read(|state| state.table_topics.0.get(topic) != Some(dropped)) {
                return Err(Error::statement(format!(
                    "Another statement has begun to write the topic '{topic}'."
                )));
            }
            // With the row's timestamp, the tombstone does not advance the event time of the topic's readers.
            let tombstone = Record::new(topic).key(key).partition(partition).timestamp(timestamp);
            deliveries.push(self.0.producer.send(tombstone).await.map_err(unreachable)?);
        }

        for delivery in deliveries {
            delivery.await.map_err(unreachable)?;
        }
        Ok(())
    }
}
