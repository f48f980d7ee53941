//! Reads a stream's topic and gives what a query makes of each record: to the end, or on and on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{Consumer, IsolationLevel, TopicPartition};
use streams::{BoxError, SerdeRef};

use super::unreachable;
use crate::data::value::{Key, Row};
use crate::error::Result;
use crate::problems::Problems;
use crate::query::{Place, Pull, key_serde, row_serde};

/// Where to begin, and whether there is an end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    /// All that is there now.
    Past,
    /// All that is there, and what comes.
    All,
    /// What comes from now on.
    Future,
}

/// A query that is fed records. Those that cannot be read are left out and counted.
pub(super) struct Reading {
    pub(super) pull: Pull,
    keys: SerdeRef<Key>,
    time: Option<crate::query::TimeOf>,
    rows: SerdeRef<Row>,
    batch: Vec<Row>,
    pub(super) problems: Arc<Problems>,
}

impl Reading {
    pub(super) fn new(pull: Pull) -> Result<Self> {
        let (keys, rows) = (key_serde(&pull.source, None)?, row_serde(&pull.source)?);
        let time = pull
            .source
            .timestamp
            .as_ref()
            .map(|column| crate::query::TimeOf::new(column, &pull.source.schema))
            .transpose()?;
        Ok(Self { pull, keys, time, rows, batch: Vec::new(), problems: Arc::default() })
    }

    pub(super) fn add(&mut self, key: Option<&Bytes>, value: &Bytes, place: &Place<'_>) {
        let topic = &self.pull.source.topic;
        let read = || -> Result<Row, BoxError> {
            let key = key.map(|key| self.keys.deserialize(topic, key)).transpose()?;
            let row = self.rows.deserialize(topic, value)?;
            let timestamp =
                self.time.as_ref().map_or(place.timestamp, |time| time.find(key.as_ref(), Some(&row)));
            if timestamp < 0 && self.time.is_some() {
                return Err("the TIMESTAMP column is null, negative or unreadable".into());
            }
            Ok(self.pull.row(key.as_ref(), &row, &Place { timestamp, ..*place }))
        };
        match read() {
            Ok(row) => self.batch.push(row),
            Err(error) => {
                self.problems.add(format!("{topic}-{} offset {}: {error}", place.partition, place.offset))
            }
        }
    }

    /// What comes of the records that were added.
    pub(super) fn results(&mut self, is_last: bool) -> Result<Vec<Row>> {
        let results = self.pull.answer(std::mem::take(&mut self.batch), is_last);
        self.problems.collect();
        results
    }
}

pub(super) struct Scan {
    consumer: Consumer,
    reading: Reading,
    /// The partitions that are not read to their ends yet; nothing when there is no end.
    open: Option<BTreeMap<TopicPartition, i64>>,
    is_over: bool,
}

impl Scan {
    pub(super) async fn open(client: &client::Secured, reading: Reading, span: Span) -> Result<Self> {
        let mut options = client.consumer();
        options.isolation_level = IsolationLevel::ReadCommitted;
        let mut consumer = options.build().await.map_err(unreachable)?;
        let partitions = consumer.partitions_of(&reading.pull.source.topic).await.map_err(unreachable)?;
        consumer.assign(partitions.clone()).map_err(unreachable)?;
        let mut open = None;
        if span == Span::Past {
            let begins = consumer.beginning_offsets(&partitions).await.map_err(unreachable)?;
            let ends = consumer.end_offsets(&partitions).await.map_err(unreachable)?;
            let is_empty = |partition: &TopicPartition, end: i64| {
                begins.iter().any(|(other, begin)| other == partition && begin.0 >= end)
            };
            let ends = ends.into_iter().map(|(partition, end)| (partition, end.0));
            open = Some(ends.filter(|(partition, end)| !is_empty(partition, *end)).collect());
        }
        let moved = match span {
            Span::Future => consumer.seek_to_end(&[]),
            Span::Past | Span::All => consumer.seek_to_beginning(&[]),
        };
        moved.map_err(unreachable)?;
        // What comes begins when the question is asked, not when the first record is wanted.
        if span == Span::Future {
            for partition in &partitions {
                consumer.position(partition).await.map_err(unreachable)?;
            }
        }
        Ok(Self { consumer, reading, open, is_over: false })
    }

    /// The next results, which may be none; nothing at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Row>>> {
        if self.is_over {
            return Ok(None);
        }
        if self.reading.pull.has_enough() || self.open.as_ref().is_some_and(BTreeMap::is_empty) {
            self.is_over = true;
            return self.reading.results(true).map(Some);
        }
        let records = self.consumer.poll(Duration::from_millis(200)).await.map_err(unreachable)?;
        for record in &records {
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            if let Some(open) = &mut self.open {
                let Some(end) = open.get(&partition) else { continue };
                if record.offset.0 >= *end {
                    open.remove(&partition);
                    continue;
                }
            }
            let Some(value) = &record.value else { continue };
            let headers: Vec<_> = record.headers.iter().collect();
            let place = Place {
                timestamp: record.timestamp,
                partition: record.partition.0,
                offset: record.offset.0,
                headers: &headers,
            };
            self.reading.add(record.key.as_ref(), value, &place);
        }
        if let Some(open) = &mut self.open {
            // The last offsets of a partition can belong to marks of transactions, which nobody sees.
            let mut done = Vec::new();
            for (partition, end) in open.iter() {
                if self.consumer.position(partition).await.is_ok_and(|position| position.0 >= *end) {
                    done.push(partition.clone());
                }
            }
            open.retain(|partition, _| !done.contains(partition));
        }
        self.reading.results(false).map(Some)
    }
}
