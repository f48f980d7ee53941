//! Tables in memory, read from their topics: any server can answer for any key, also when all others are gone.
//!
//! Invariant: a table is asked only once it has everything that its topic had when it was first wanted.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use client::{AutoOffsetReset, ClientOptions, Consumer, ConsumerOptions, IsolationLevel, TopicPartition};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::catalog::Source;

/// A row as it stands in the topic.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stored {
    pub(super) value: Bytes,
    pub(super) timestamp: i64,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

type Rows = BTreeMap<Bytes, Stored>;

/// A table, or what of it was read by now.
pub(super) struct Table {
    rows: RwLock<Rows>,
    is_whole: watch::Sender<bool>,
}

impl Table {
    fn new() -> Self {
        Self { rows: RwLock::default(), is_whole: watch::channel(false).0 }
    }

    /// Waits until the table was read; false when that takes too long.
    pub(super) async fn whole(&self, most: Duration) -> bool {
        let mut is_whole = self.is_whole.subscribe();
        matches!(tokio::time::timeout(most, is_whole.wait_for(|whole| *whole)).await, Ok(Ok(_)))
    }

    /// Rows whose keys begin so, or all.
    pub(super) fn rows(&self, prefix: Option<&[u8]>) -> Vec<(Bytes, Stored)> {
        let rows = self.rows.read().unwrap_or_else(PoisonError::into_inner);
        let own = |(key, row): (&Bytes, &Stored)| (key.clone(), row.clone());
        match prefix {
            None => rows.iter().map(own).collect(),
            Some(prefix) => {
                let from = rows.range(Bytes::copy_from_slice(prefix)..);
                from.take_while(|(key, _)| key.starts_with(prefix)).map(own).collect()
            }
        }
    }
}

/// By their topics.
type Tables = HashMap<String, Arc<Table>>;

#[derive(Clone)]
pub(super) struct Replicas {
    wanted: Arc<watch::Sender<Tables>>,
    reader: Arc<Reader>,
}

struct Reader(AbortHandle);

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Replicas {
    pub(super) async fn start(client: &ClientOptions) -> Result<Self, client::Error> {
        let mut options = ConsumerOptions::new("");
        options.client = client.clone();
        options.isolation_level = IsolationLevel::ReadCommitted;
        options.auto_offset_reset = AutoOffsetReset::Earliest;
        let consumer = options.build().await?;
        let (wanted, asked) = watch::channel(Tables::new());
        let reader = Reader(tokio::spawn(read(consumer, asked)).abort_handle());
        Ok(Self { wanted: Arc::new(wanted), reader: Arc::new(reader) })
    }

    /// Keeps these tables from now on, besides those that somebody asked for.
    pub(super) fn keep(&self, sources: &[Arc<Source>]) {
        sources.iter().for_each(|source| drop(self.table(&source.topic)));
    }

    /// The table of a topic; it begins to be read when it is new.
    pub(super) fn table(&self, topic: &str) -> Arc<Table> {
        debug_assert!(!self.reader.0.is_finished(), "tables are read for as long as the server lives");
        if let Some(known) = self.wanted.borrow().get(topic) {
            return known.clone();
        }
        let mut table = Arc::new(Table::new());
        self.wanted
            .send_modify(|tables| table = tables.entry(topic.to_owned()).or_insert(table.clone()).clone());
        table
    }

    /// Forgets a topic that is gone.
    pub(super) fn forget(&self, topic: &str) {
        self.wanted.send_if_modified(|tables| tables.remove(topic).is_some());
    }
}

/// Where a partition ended when its table was first wanted.
type Ends = HashMap<String, BTreeMap<TopicPartition, i64>>;

async fn read(mut consumer: Consumer, mut asked: watch::Receiver<Tables>) {
    let (mut tables, mut ends, mut is_assigned) = (Tables::new(), Ends::new(), true);
    loop {
        if asked.has_changed().unwrap_or(false) {
            let wanted = asked.borrow_and_update().clone();
            // A table that was forgotten and is wanted again is read from its beginning.
            tables.retain(|topic, old| wanted.get(topic).is_some_and(|new| Arc::ptr_eq(old, new)));
            ends.retain(|topic, _| tables.contains_key(topic));
            let mut staying = consumer.assignment();
            staying.retain(|partition| tables.contains_key(&*partition.topic));
            if let Err(error) = consumer.assign(staying) {
                tracing::warn!(%error, "tables that are gone are still read");
            }
            (tables, is_assigned) = (wanted, false);
        }
        if !is_assigned {
            match assign(&mut consumer, &tables, &mut ends).await {
                Ok(()) => is_assigned = true,
                Err(error) => tracing::debug!(%error, "the topic of a table is not there yet"),
            }
        }
        match consumer.poll(Duration::from_millis(100)).await {
            Ok(records) => {
                let mut records = records.into_iter().peekable();
                while let Some(first) = records.next() {
                    let Some(table) = tables.get(&*first.topic) else { continue };
                    let mut rows = table.rows.write().unwrap_or_else(PoisonError::into_inner);
                    let topic = first.topic.clone();
                    let mut next = Some(first);
                    while let Some(record) = next {
                        if let Some(key) = record.key {
                            match record.value {
                                Some(value) => {
                                    // Copies: a row would keep all that was fetched with it.
                                    let stored = Stored {
                                        value: Bytes::copy_from_slice(&value),
                                        timestamp: record.timestamp,
                                        partition: record.partition.0,
                                        offset: record.offset.0,
                                    };
                                    rows.insert(Bytes::copy_from_slice(&key), stored);
                                }
                                None => drop(rows.remove(&key)),
                            }
                        }
                        next = records.next_if(|record| record.topic == topic);
                    }
                }
            }
            Err(error) => {
                tracing::warn!(%error, "tables cannot be read");
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
        complete(&consumer, &tables, &mut ends).await;
    }
}

async fn assign(consumer: &mut Consumer, wanted: &Tables, ends: &mut Ends) -> Result<(), client::Error> {
    let mut all = Vec::new();
    for topic in wanted.keys() {
        // One topic that is not there must not keep the others from being read.
        let Ok(partitions) = consumer.partitions_of(topic).await else { continue };
        all.extend(partitions);
    }
    let new: Vec<TopicPartition> = {
        let old = consumer.assignment();
        all.iter().filter(|partition| !old.contains(partition)).cloned().collect()
    };
    let found = consumer.end_offsets(&new).await?;
    for (partition, end) in found {
        ends.entry(partition.topic.to_string()).or_default().insert(partition, end.0);
    }
    let count = all.iter().map(|partition| &partition.topic).collect::<std::collections::BTreeSet<_>>().len();
    consumer.assign(all)?;
    if count == wanted.len() {
        Ok(())
    } else {
        Err(client::Error::Unavailable("a topic is missing".to_owned()))
    }
}

/// Lets those go on who wait for a table that was read.
async fn complete(consumer: &Consumer, tables: &Tables, ends: &mut Ends) {
    let mut whole = Vec::new();
    for (topic, partitions) in ends.iter_mut() {
        let mut open = BTreeMap::new();
        for (partition, end) in std::mem::take(partitions) {
            let position =
                if end == 0 { 0 } else { consumer.position(&partition).await.map_or(-1, |offset| offset.0) };
            if position < end {
                open.insert(partition, end);
            }
        }
        if open.is_empty() {
            whole.push(topic.clone());
        }
        *partitions = open;
    }
    for topic in whole {
        ends.remove(&topic);
        if let Some(table) = tables.get(&topic) {
            table.is_whole.send_replace(true);
        }
    }
}
