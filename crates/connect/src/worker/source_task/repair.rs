//! The worker's part of the repair of a captured table: it deletes the keys that the table's new snapshot lacks.
//!
//! ```text
//! … earlier records │ one record for each row │ a delete event and a tombstone for each other key
//!                  mark                      sweep
//! ```
//! Invariant: no live row is deleted. So the sweep is canceled unless the records after the mark are exactly the snapshot's rows, and
//! a key is deleted only if it was written with the schema and in the encoding of theirs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel, Offset, Record, TopicPartition};
use formats::captured::{SCHEMA_HEADER, SchemaEntry};
use formats::codec::json::{members, write_text};
use formats::schema_id::Part;
use net::clock::now_ms;

use super::Source;
use super::stale_keys::{KEYS_MAX, StaleKeys};
use crate::connector::{RepairStep, Sweep, SweepOutcome};
use crate::converter::json::{self, Encoding};
use crate::converter::schema_header::{SchemaHash, SchemaReference};
use crate::error::{Error, Result};
use crate::worker::client_configs;
use crate::worker::converter_choice::ConverterChoice;
use crate::worker::source_producer::produce_error;
use crate::worker::task::Wanted;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The offsets that each partition of a topic holds.
type Ranges = BTreeMap<TopicPartition, Range<i64>>;

pub(super) struct Mark {
    topic: Arc<str>,
    ranges: Ranges,
}

/// Why a sweep ends early.
enum Stop {
    Canceled(String),
    /// The task is ending. The next one repeats the repair.
    Ended,
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// How the source writes the keys of a topic.
struct KeyFormat {
    hash: String,
    is_text: bool,
}

impl KeyFormat {
    fn is_that_of(&self, record: &ConsumerRecord) -> bool {
        let (Some(Some(header)), Some(key)) = (record.headers.last(SCHEMA_HEADER), &record.key) else {
            return false;
        };
        SchemaEntry::find(&header, Part::Key).is_some_and(|entry| {
            entry.hash == self.hash
                && entry.is_text == self.is_text
                && entry.checksum == crc_fast::crc32_iscsi(key)
        })
    }
}

/// Reads the committed records in a range of one partition. It fails if retention deletes one first.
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
        if source.task.wanted() == Wanted::End {
            return Err(Stop::Ended);
        }
        if self.consumer.position(self.partition).await?.0 >= self.end {
            return Ok(None);
        }
        let mut records = self.consumer.poll(POLL_INTERVAL).await?;
        if !records.is_empty() {
            source.task.setup.flow.advance(now_ms());
        }
        records.retain(|record| record.offset.0 < self.end);
        Ok(Some(records))
    }
}

impl Source {
    pub(super) async fn repair(&mut self, step: RepairStep) -> Result<()> {
        self.deliver().await?;
        match step {
            RepairStep::Mark(topic) => self.mark = Some(Mark { ranges: self.ranges(&topic).await?, topic }),
            RepairStep::Sweep(sweep) => {
                let mark = self.mark.take().filter(|mark| mark.topic == sweep.topic);
                let mark =
                    mark.ok_or_else(|| Error::fatal("the source has asked for a sweep without a mark"))?;
                let outcome = match self.sweep(&sweep, &mark.ranges).await {
                    Ok(count) => SweepOutcome::Done(count),
                    Err(Stop::Canceled(reason)) => SweepOutcome::Canceled(reason),
                    Err(Stop::Ended) => return Ok(()),
                    Err(Stop::Failed(error)) => {
                        return Err(error.within(format!("cannot repair {}", sweep.topic)));
                    }
                };
                self.deliver().await?;
                self.context.set_sweep_outcome(outcome);
            }
        }
        Ok(())
    }

    /// Waits until consumers can read all records so far.
    async fn deliver(&mut self) -> Result<()> {
        self.outlet.flush().await;
        self.lost.check()?;
        self.skip_rejected().await?;
        self.commit().await
    }

    /// The ends are high watermarks, because a last stable offset may not yet reflect the task's own commit.
    async fn ranges(&self, topic: &Arc<str>) -> Result<Ranges> {
        self.outlet.cluster().refresh().await?;
        let described = client::Admin::of(self.outlet.cluster().clone())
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
        Ok(partitions.iter().map(|one| (one.clone(), starts[one].0..ends[one].0)).collect())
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

    /// Returns the format of the keys, if the records of the topic are the source's own, as it has made them.
    fn check_sweep(&self, sweep: &Sweep) -> std::result::Result<KeyFormat, Stop> {
        let (task, setup) = (&self.task, &self.task.setup);
        let cancel = |reason: &str| Err(Stop::Canceled(reason.to_owned()));
        if !task.chain.is_empty() {
            return cancel("a transform may have filtered, routed or changed its records");
        }
        if let Some(other) = setup.listener.other_source(&setup.id, &sweep.topic) {
            return cancel(&format!("the connector {other} writes its topic too"));
        }
        if !setup.permit.allows_topic(service::http::Operation::Read, &sweep.topic) {
            return cancel("the connector's owner may not read its topic");
        }
        let encoding =
            |part| ConverterChoice::of_connector(&setup.worker, &task.config, part).schemaless_encoding();
        let (Some(_), Some(key), Some(_)) = (&self.schema_headers, encoding("key"), encoding("value")) else {
            return cancel("its records are not JSON with schema headers");
        };
        let mut schema_json = Vec::new();
        json::write_schema(&mut schema_json, &sweep.key)?;
        Ok(KeyFormat { hash: SchemaHash::of(&schema_json).to_string(), is_text: key.text })
    }

    /// Returns the number of keys that it has deleted.
    async fn sweep(&mut self, sweep: &Sweep, mark: &Ranges) -> std::result::Result<u64, Stop> {
        let format = self.check_sweep(sweep)?;
        let now = self.ranges(&sweep.topic).await?;
        let mut consumer = self.consumer(IsolationLevel::ReadCommitted).await?;
        consumer.cluster().refresh().await?;
        if consumer.cluster().metadata().cluster_id != self.outlet.cluster().metadata().cluster_id {
            return Err(Stop::Canceled(
                "its consumer.override settings name another cluster than its producer's".to_owned(),
            ));
        }
        let mark_of = |partition: &TopicPartition| mark.get(partition).map_or(0, |range| range.end);
        let mut keys = StaleKeys::new(KEYS_MAX);
        let mut deleted = 0;
        while keys.begin_pass() {
            let mut rows = 0;
            for (partition, range) in &now {
                let mut scan = Scan::open(&mut consumer, partition, mark_of(partition)..range.end)?;
                while let Some(records) = scan.next(self).await? {
                    for record in &records {
                        keys.add_after_mark(own_key(record, &format)?);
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
                deleted +=
                    self.delete(&mut consumer, partition, &keys.end_partition(), sweep, &format).await?;
            }
        }
        Ok(deleted)
    }

    /// Deletes the keys of the records at these offsets, by their stored bytes and in their own partition.
    async fn delete(
        &mut self,
        consumer: &mut Consumer,
        partition: &TopicPartition,
        offsets: &[i64],
        sweep: &Sweep,
        format: &KeyFormat,
    ) -> std::result::Result<u64, Stop> {
        let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else { return Ok(0) };
        let mut scan = Scan::open(consumer, partition, *first..last + 1)?;
        let mut deleted = 0;
        while let Some(records) = scan.next(self).await? {
            for record in records.iter().filter(|record| offsets.binary_search(&record.offset.0).is_ok()) {
                let key = own_key(record, format)?;
                let Some(event) = delete_event(record, now_ms()).ok_or_else(|| foreign(record))? else {
                    continue;
                };
                let keyed =
                    || Record::new(sweep.topic.clone()).partition(partition.partition.0).key(key.clone());
                let (whole, of_key) = headers(record, &event).ok_or_else(|| foreign(record))?;
                self.send_stored(keyed().value(event).header(SCHEMA_HEADER, whole)).await?;
                if sweep.has_tombstones {
                    self.send_stored(keyed().header(SCHEMA_HEADER, of_key)).await?;
                }
                deleted += 1;
            }
            if self.outlet.is_transactional() {
                self.deliver().await?;
            }
        }
        Ok(deleted)
    }

    async fn send_stored(&mut self, record: Record) -> Result<()> {
        let lost = self.lost.clone();
        self.uncharged +=
            client::producer::checked_size(&record, self.producer.max_request_size).map_err(produce_error)?;
        self.outlet
            .send_then(record, false, move |delivered| drop(delivered.map_err(|error| lost.tell(error))))
            .await
    }
}

fn foreign(record: &ConsumerRecord) -> Stop {
    Stop::Canceled(format!(
        "the record at {}-{} offset {} has another producer or another kind of key",
        record.topic, record.partition, record.offset
    ))
}

fn own_key<'a>(record: &'a ConsumerRecord, format: &KeyFormat) -> std::result::Result<&'a Bytes, Stop> {
    record.key.as_ref().filter(|_| format.is_that_of(record)).ok_or_else(|| foreign(record))
}

/// Turns a stored change event into the delete of its row. Returns `Some(None)` if it is a delete, and `None` if it is no event.
fn delete_event(record: &ConsumerRecord, now_ms: i64) -> Option<Option<String>> {
    let parts = members(std::str::from_utf8(record.value.as_ref()?).ok()?).ok()?;
    let (_, row) = parts.iter().find(|(name, _)| name == "after")?;
    if row.get() == "null" {
        return Some(None);
    }
    let mut event = String::new();
    for (name, stored) in &parts {
        event.push(if event.is_empty() { '{' } else { ',' });
        write_text(&mut event, name);
        event.push(':');
        match &**name {
            "before" => event += row.get(),
            "after" | "transaction" => event += "null",
            "op" => event += "\"d\"",
            "ts_ms" => event += &now_ms.to_string(),
            "ts_us" => event += &format!("{now_ms}000"),
            "ts_ns" => event += &format!("{now_ms}000000"),
            _ => event += stored.get(),
        }
    }
    Some(Some(event + "}"))
}

/// Returns the schema headers of a record's delete event and of its tombstone.
fn headers(record: &ConsumerRecord, event: &str) -> Option<(String, String)> {
    let stored = record.headers.last(SCHEMA_HEADER)??;
    let mut of_key = String::new();
    SchemaReference::find(&stored, Part::Key)?.append_to(&mut of_key, Part::Key);
    let encoding = Encoding { text: SchemaEntry::find(&stored, Part::Value)?.is_text, defaults: false };
    let hash = SchemaReference::find(&stored, Part::Value)?.hash;
    let mut whole = of_key.clone();
    SchemaReference::new(hash, encoding, event.as_bytes()).append_to(&mut whole, Part::Value);
    Some((whole, of_key))
}
