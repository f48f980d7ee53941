//! The worker's part of the repair of a captured table: it deletes the keys that the table's new snapshot lacks.
//!
//! ```text
//! … earlier records │ one record for each row │ a delete event and a tombstone for each other key
//!                  mark                      sweep
//! ```
//! Invariant: no live row is deleted. So the sweep is canceled unless the records after the mark are exactly the
//! snapshot's rows. A key is deleted only if it has the same schema and encoding as the keys of those rows, or if the
//! table is empty.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel, Offset, Record, TopicPartition};
use formats::captured::SCHEMA_HEADER;
use net::clock::now_ms;

use super::Source;
use super::stale_keys::{KEYS_MAX, StaleKeys};
use super::stored_events::{KeyKind, Stored, StoredEvents, schema_header};
use crate::connector::{RepairStep, Sweep, SweepOutcome};
use crate::error::{Error, Result};
use crate::transform::{filter_or_router, may_route};
use crate::worker::client_configs;
use crate::worker::source_producer::produce_error;
use crate::worker::task::TargetState;
use crate::worker::topic_configs::TopicConfigs;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most kinds of keys in one snapshot. The keys of one table have one kind, and only text without a schema may
/// seem to have a few.
const KEY_KINDS_MAX: usize = 8;

/// The offsets that each partition of a topic holds.
type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// The offsets that a topic held when the snapshot of a repair began.
pub(super) struct Mark {
    topic: Arc<str>,
    ranges: Ranges,
}

/// Why a sweep ends early.
enum Stop {
    Canceled(String),
    /// The task is stopping. The next instance of the task repeats the repair.
    Ended,
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Tells which stale records a sweep may delete.
struct OwnRecords {
    events: StoredEvents,
    /// The kinds of the snapshot's keys. A key of another kind is never deleted, because it may belong to one of the
    /// snapshot's rows.
    key_kinds: Vec<KeyKind>,
}

impl OwnRecords {
    /// Takes a record of the snapshot, and returns its key.
    fn add<'a>(&mut self, record: &'a ConsumerRecord) -> std::result::Result<&'a Bytes, Stop> {
        let (kind, key) = KeyKind::of(record).zip(record.key.as_ref()).ok_or_else(|| foreign(record))?;
        if !self.key_kinds.contains(&kind) {
            if self.key_kinds.len() == KEY_KINDS_MAX {
                return Err(foreign(record));
            }
            self.key_kinds.push(kind);
        }
        Ok(key)
    }

    fn read(&self, record: &ConsumerRecord) -> Result<Stored> {
        let is_comparable = |kind| self.key_kinds.is_empty() || self.key_kinds.contains(&kind);
        if KeyKind::of(record).is_some_and(is_comparable) {
            self.events.read(record, now_ms())
        } else {
            Ok(Stored::Foreign)
        }
    }
}

/// Reads the committed records in a range of one partition. The scan fails if retention deletes a record before it is
/// read.
struct Scan<'a> {
    consumer: &'a mut Consumer,
    partition: &'a TopicPartition,
    end: i64,
}

impl<'a> Scan<'a> {
    fn open(consumer: &'a mut Consumer, partition: &'a TopicPartition, range: Range<i64>) -> Result<Self> {
        consumer.assign([partition.clone()])?;
        consumer.seek(partition, Offset(range.start))?;
        Ok(Self { consumer, partition, end: range.end })
    }

    async fn next(&mut self, source: &Source) -> std::result::Result<Option<Vec<ConsumerRecord>>, Stop> {
        if source.task.wanted() == TargetState::Stop {
            return Err(Stop::Ended);
        }
        if self.consumer.position(self.partition).await?.0 >= self.end {
            return Ok(None);
        }
        let mut records = self.consumer.poll(POLL_INTERVAL).await?;
        if !records.is_empty() {
            source.task.setup.health.advance(now_ms());
        }
        records.retain(|record| record.offset.0 < self.end);
        Ok(Some(records))
    }
}

impl Source {
    /// Takes one step of a repair, after committing all that was sent. A probe finds out whether the topic has ever
    /// had a record, a mark notes its end offsets, and a sweep deletes the keys whose last record lies before the
    /// mark.
    pub(super) async fn repair(&mut self, step: RepairStep) -> Result<()> {
        self.flush_and_commit().await?;
        match step {
            RepairStep::Probe(topic) => {
                if self.may_have_sent(&topic).await {
                    self.context.note_records(topic);
                }
            }
            RepairStep::Mark(topic) => self.mark = Some(Mark { ranges: self.ranges(&topic).await?, topic }),
            RepairStep::Sweep(sweep) => {
                let mark = self.mark.take().filter(|mark| mark.topic == sweep.topic);
                let mark =
                    mark.ok_or_else(|| Error::fatal("the source has asked for a sweep without a mark"))?;
                let outcome = match self.sweep(&sweep, &mark.ranges).await {
                    // Retention may have deleted the last record of a stale key, which the sweep then cannot find.
                    Ok(count) if self.has_expired_records(&sweep.topic).await? => {
                        SweepOutcome::Partial(count)
                    }
                    Ok(count) => SweepOutcome::Done(count),
                    Err(Stop::Canceled(reason)) => SweepOutcome::Canceled(reason),
                    Err(Stop::Ended) => return Ok(()),
                    Err(Stop::Failed(error)) => {
                        return Err(error.within(format!("cannot repair {}", sweep.topic)));
                    }
                };

                // The deletes are committed before the source learns the outcome.
                self.flush_and_commit().await?;
                self.context.set_sweep_outcome(outcome);
            }
        }
        Ok(())
    }

    /// Returns false if it is certain that no record of a table's topic has ever been written.
    async fn may_have_sent(&self, topic: &Arc<str>) -> bool {
        let setup = &self.task.setup;
        match self.ranges(topic).await {
            _ if may_route(&setup.connector) => true,
            Ok(ranges) if ranges.is_empty() => setup.listener.has_topic(&setup.id, topic),
            Ok(ranges) => ranges.values().any(|range| range.end > 0),
            Err(_) => true,
        }
    }

    /// Returns whether retention may have deleted the last record of a key that a consumer has read.
    async fn has_expired_records(&self, topic: &Arc<str>) -> Result<bool> {
        if self.ranges(topic).await?.values().all(|range| range.start == 0) {
            return Ok(false);
        }
        let admin = client::Admin::of(self.producer.cluster().clone());
        Ok(TopicConfigs::read(&admin, topic).await.ok().is_none_or(|configs| configs.is_deleting()))
    }

    /// Waits until consumers can read all records so far.
    async fn flush_and_commit(&mut self) -> Result<()> {
        self.producer.flush().await;
        self.send_failures.check()?;
        self.skip_rejected().await?;
        self.commit().await
    }

    /// Returns the offsets that each partition holds, or nothing if the topic does not exist. The ends are high
    /// watermarks, because a last stable offset may not yet reflect the task's own commit.
    async fn ranges(&self, topic: &Arc<str>) -> Result<Ranges> {
        self.producer.cluster().refresh().await?;
        let described = client::Admin::of(self.producer.cluster().clone())
            .describe_topics(std::slice::from_ref(topic))
            .await?;
        let count = match described.into_iter().next() {
            Some(Ok(described)) => described.partitions.len() as i32,
            Some(Err(error)) if error.code() != Some(client::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                return Err(error.into());
            }
            _ => return Ok(Ranges::new()),
        };

        let partitions = Vec::from_iter((0..count).map(|index| TopicPartition::new(topic.clone(), index)));
        let consumer = self.consumer(IsolationLevel::ReadUncommitted).await?;
        let starts = consumer.beginning_offsets(&partitions).await?;
        let ends = consumer.end_offsets(&partitions).await?;
        Ok(partitions
            .iter()
            .map(|partition| (partition.clone(), starts[partition].0..ends[partition].0))
            .collect())
    }

    async fn consumer(&self, isolation_level: IsolationLevel) -> Result<Consumer> {
        let setup = &self.task.setup;
        let client_id = format!("connector-repair-{}", setup.id);
        let mut options = client_configs::consumer(&setup.worker, &setup.connector, "", &client_id)?;
        options.group.group_id = None;
        options.auto_offset_reset = AutoOffsetReset::None;
        options.isolation_level = isolation_level;
        options.max_poll_records = 4096;
        Ok(options.build().await?)
    }

    /// Cancels a sweep unless the topic can be trusted to have every row of the table, and nothing else.
    fn check_sweep(&self, sweep: &Sweep) -> std::result::Result<(), Stop> {
        let setup = &self.task.setup;
        let cancel = |reason: &str| Err(Stop::Canceled(reason.to_owned()));
        if let Some(alias) = filter_or_router(&setup.connector) {
            return cancel(&format!("its transform {alias} may filter or route records"));
        }
        if let Some(other) = setup.listener.other_source(&setup.id, &sweep.topic) {
            return cancel(&format!("the connector {other} writes its topic too"));
        }
        if !setup.permit.allows_topic(http_server::Operation::Read, &sweep.topic) {
            return cancel("the connector's owner may not read its topic");
        }
        Ok(())
    }

    /// Deletes the keys that the snapshot lacks, and returns their number. `mark` has each partition's offsets at the
    /// time of the mark.
    async fn sweep(&mut self, sweep: &Sweep, mark: &Ranges) -> std::result::Result<u64, Stop> {
        // The sweep is canceled if a transform may filter or route records, if another connector writes the topic too,
        // or if the owner may not read it.
        self.check_sweep(sweep)?;
        let mut own = OwnRecords { events: StoredEvents::of(&self.task)?, key_kinds: Vec::new() };
        let now = self.ranges(&sweep.topic).await?;
        let mut consumer = self.consumer(IsolationLevel::ReadCommitted).await?;
        consumer.cluster().refresh().await?;
        if consumer.cluster().metadata().cluster_id != self.producer.cluster().metadata().cluster_id {
            return Err(Stop::Canceled(
                "its consumer.override settings name another cluster than its producer's".to_owned(),
            ));
        }

        let mark_of = |partition: &TopicPartition| mark.get(partition).map_or(0, |range| range.end);
        let mut keys = StaleKeys::new(KEYS_MAX);
        let mut deleted = 0;

        // To bound the memory, each pass over the topic handles only a share of the keys.
        while keys.begin_pass() {
            // The records after the mark are the snapshot, so their keys are live.
            let mut rows = 0;
            for (partition, range) in &now {
                let mut scan = Scan::open(&mut consumer, partition, mark_of(partition)..range.end)?;
                while let Some(records) = scan.next(self).await? {
                    for record in &records {
                        keys.add_after_mark(own.add(record)?);
                        rows += 1;
                    }
                }
            }
            if rows != sweep.rows {
                return Err(Stop::Canceled(format!(
                    "its topic has {rows} new records for {} rows",
                    sweep.rows
                )));
            }

            // Any other key is stale, unless its last record before the mark is a tombstone.
            for (partition, range) in &now {
                let end = mark_of(partition).min(range.end);
                let mut scan = Scan::open(&mut consumer, partition, range.start..end)?;
                while let Some(records) = scan.next(self).await? {
                    for (record, key) in
                        records.iter().filter_map(|record| Some((record, record.key.as_ref()?)))
                    {
                        keys.add_before_mark(key, record.offset.0, record.value.is_none());
                    }
                }
                deleted += self.delete(&mut consumer, partition, &keys.end_partition(), sweep, &own).await?;
            }
        }
        Ok(deleted)
    }

    /// Deletes the keys of the records at these sorted offsets, by their stored bytes and in their own partition.
    /// Returns the number of deleted keys.
    async fn delete(
        &mut self,
        consumer: &mut Consumer,
        partition: &TopicPartition,
        offsets: &[i64],
        sweep: &Sweep,
        own: &OwnRecords,
    ) -> std::result::Result<u64, Stop> {
        let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else { return Ok(0) };
        let mut scan = Scan::open(consumer, partition, *first..last + 1)?;
        let mut deleted = 0;
        while let Some(records) = scan.next(self).await? {
            for record in records.iter().filter(|record| offsets.binary_search(&record.offset.0).is_ok()) {
                // A change event gets a delete event, and a tombstone if the source writes those. A stored delete
                // event lacks at most its tombstone. A row that a transform has unwrapped is deleted by a tombstone
                // alone.
                let (event, has_tombstone) = match own.read(record)? {
                    Stored::Event(event) => (Some(event), sweep.has_tombstones),
                    Stored::Delete if !sweep.has_tombstones => continue,
                    Stored::Delete | Stored::Row => (None, true),
                    Stored::Foreign => return Err(foreign(record)),
                };
                if event.is_some() {
                    self.send_stored(with_key_of(record, event)).await?;
                }
                if has_tombstone {
                    self.send_stored(with_key_of(record, None)).await?;
                }
                deleted += 1;
            }

            if self.producer.is_transactional() {
                self.flush_and_commit().await?;
            }
        }
        Ok(deleted)
    }

    async fn send_stored(&mut self, record: Record) -> Result<()> {
        let send_failures = self.send_failures.clone();
        self.uncharged += client::producer::checked_size(&record, self.producer_options.max_request_size)
            .map_err(produce_error)?;
        self.producer
            .send_then(record, false, move |delivered| {
                drop(delivered.map_err(|error| send_failures.record_failure(error)))
            })
            .await
    }
}

fn foreign(record: &ConsumerRecord) -> Stop {
    Stop::Canceled(format!(
        "the record at {}-{} offset {} has another producer, another format or another kind of key",
        record.topic, record.partition, record.offset
    ))
}

/// Returns a record for the partition and the key of a stored one.
fn with_key_of(stored: &ConsumerRecord, value: Option<Bytes>) -> Record {
    let header = schema_header(stored, value.as_ref());
    let mut record = Record::new(stored.topic.clone()).partition(stored.partition.0);
    (record.key, record.value) = (stored.key.clone(), value);
    if header.is_empty() { record } else { record.header(SCHEMA_HEADER, header) }
}
