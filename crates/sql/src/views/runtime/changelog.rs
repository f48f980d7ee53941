//! A view's store on disk, with the transaction that logs its changes and writes the output. The changes of one key are folded, and
//! a large update is sent in parts within the same transaction.
//!
//! Invariant: the file's checkpoint is taken right after a commit, so it has nothing of an aborted transaction.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::consumer::GroupMetadata;
use client::{
    AutoOffsetReset, Delivery, ErrorCode, IsolationLevel, Offset, OffsetAndMetadata, Record, TopicPartition,
    TransactionError, TransactionalProducer,
};
use security::quota::QuotaType;
use serde::{Deserialize, Serialize};
use streams::StandaloneStore;

use super::inputs::{Positions, has_other_id};
use super::status::Status;
use super::task::Task;
use super::topics::TOMBSTONE_RETENTION_MS;
use super::unsent::Unsent;
use super::{changelog_topic, schemas};
use crate::clock_and_random::now;
use crate::error::{Error, Result};
use crate::server::throttle::record_size;
use crate::server::topics;
use crate::views::state::{self, Store, inconsistent};
use crate::views::{HeaderBuffers, TypeHeader};

pub(super) const RECORD_BYTES_MAX: usize = 32 << 20;
const UNSENT_BYTES_MAX: usize = 8 << 20;
/// The timeout is long because one record can change millions of rows. A successor task does not wait for it, but
/// aborts the transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(600);
const SCHEMAS_RETRY_DELAY: Duration = Duration::from_secs(10);
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
/// No row is updated during a checkpoint, so the next one waits this many times as long as the last took.
const CHECKPOINT_SPACING: u32 = 200;
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// A restart replays the changelog of at most this time.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(120);

/// The entry of the store that each commit writes, as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) positions: Positions,
    pub(super) clock: i64,
    output_end: i64,
}

pub(super) struct Changelog<'a> {
    task: &'a Task,
    file: PathBuf,
    store: StandaloneStore,
    producer: TransactionalProducer,
    changelog: Destination,
    output: Destination,
    unsent_changes: Unsent,
    unsent_output: Unsent,
    checkpoint_due_at: Instant,
    /// Whether results are kept in the store, instead of being written to the topic. See [`super::replacement`].
    pub(super) is_replacing: bool,
    /// When to try again to store the schemas of the output, or `None` if there is no need.
    schemas_due_at: Option<Instant>,
}

struct Destination {
    topic: Arc<str>,
    id: String,
    /// The offset after the topic's last acknowledged record.
    end: i64,
    last_delivery: Option<Delivery>,
    types: Option<TypeHeader>,
}

fn progress_key() -> Vec<u8> {
    state::key(state::VIEW, b'p', [])
}

fn disk_failed(error: impl std::fmt::Display) -> Error {
    Error::server(format!("cannot use its file in state.dir: {error}"))
}

fn write_failed(error: impl Into<TransactionError>) -> Error {
    let (TransactionError::Retriable(error)
    | TransactionError::Abortable(error)
    | TransactionError::Fatal(error)) = error.into();
    match error.code() {
        Some(ErrorCode::MESSAGE_TOO_LARGE) => Error::statement(format!(
            "A row cannot be written: {error} Check max.message.bytes of the view's topic, and of its changelog."
        )),
        Some(ErrorCode::INVALID_RECORD) => Error::statement(format!("A row cannot be written: {error}")),
        _ => Error::server(error.to_string()),
    }
}

impl Destination {
    fn new(topic: &str, id: &str) -> Self {
        Self { topic: topic.into(), id: id.to_owned(), end: 0, last_delivery: None, types: None }
    }

    fn replaced(&self) -> Error {
        Error::server(format!("Its topic {} was deleted.", self.topic))
    }

    fn send(
        &mut self,
        task: &Task,
        producer: &mut TransactionalProducer,
        records: impl Iterator<Item = (Option<Bytes>, Option<Bytes>)>,
    ) -> Result<()> {
        task.wait(async {
            if producer.current().is_none() {
                producer.begin().await.map_err(write_failed)?;
            }
            let mut transaction = producer.current().expect("it has begun");
            let mut bytes = 0;
            let mut buffers = HeaderBuffers::default();
            // Otherwise the producer reads the clock for each record.
            let timestamp = Some(now());
            for (key, value) in records {
                bytes += record_size(key.as_ref(), value.as_ref());
                let headers = match &self.types {
                    Some(types) => types.headers(key.as_deref(), value.as_deref(), &mut buffers),
                    None => Vec::new(),
                };
                let record =
                    Record { key, value, headers, timestamp, ..Record::new(self.topic.clone()).partition(0) };
                self.last_delivery = Some(transaction.send(record).await.map_err(write_failed)?);
            }
            task.quotas.pace(QuotaType::Produce, bytes).await;
            Ok(())
        })
    }

    /// Waits until the records sent to this topic are acknowledged, and fails if the topic has been replaced.
    fn flush(&mut self, task: &Task, producer: &TransactionalProducer) -> Result<()> {
        if let Some(delivery) = self.last_delivery.take() {
            let offset = task.wait(async { delivery.await.map_err(write_failed) })?.offset.0;
            if offset < self.end {
                return Err(Error::server(format!(
                    "{} has acknowledged a record at offset {offset}, before earlier ones",
                    self.topic
                )));
            }
            self.end = offset + 1;
        }
        if has_other_id(producer.cluster(), &self.topic, &self.id) { Err(self.replaced()) } else { Ok(()) }
    }
}

impl<'a> Changelog<'a> {
    /// Fences the previous task, and brings the store to its last commit. A new view has no progress.
    pub(super) fn restore(task: &'a Task) -> Result<(Self, Option<Progress>)> {
        let ids = task.body.topic_ids.as_ref().expect("a task starts when its topics exist");
        let changelog = Destination::new(&changelog_topic(&task.application), &ids.changelog);
        let output = Destination::new(&task.body.topic, &ids.output);

        // The producer is created before the changelog is read, because that fences the previous task and ends its
        // transaction.
        let mut options = task.client.producer();
        options.transaction_timeout = TRANSACTION_TIMEOUT;
        options.max_request_size = RECORD_BYTES_MAX;
        options.buffer_memory = RECORD_BYTES_MAX;
        options.batch_size = 256 << 10;
        let producer =
            task.wait(async { options.transactional(&task.application).await.map_err(write_failed) })?;

        for destination in [&changelog, &output] {
            let found = task.wait(topics::describe(&task.admin, &destination.topic))?;
            if found.is_none_or(|found| found.id.to_string() != destination.id) {
                return Err(destination.replaced());
            }
        }

        let mut options = task.client.consumer();
        options.isolation_level = IsolationLevel::ReadCommitted;
        options.auto_offset_reset = AutoOffsetReset::None;
        options.max_poll_records = 4096;
        let consumer = task.call(options.build())?;

        // The history is a number that changes when a cluster mirror promotes or reverses the partition, after which
        // an offset may name another record. It is part of the identity that the store's file is opened with.
        task.call(consumer.partitions_of(&changelog.topic))?;
        let history = streams::history(consumer.cluster(), &TopicPartition::new(changelog.topic.clone(), 0));

        std::fs::create_dir_all(&task.directory).map_err(disk_failed)?;
        let file = task.directory.join("state.redb");
        let store =
            StandaloneStore::open(&file, &format!("{}/{history}", changelog.id)).map_err(disk_failed)?;

        let mut restored = Self {
            task,
            file,
            store,
            producer,
            changelog,
            output,
            unsent_changes: Unsent::default(),
            unsent_output: Unsent::default(),
            is_replacing: false,
            schemas_due_at: task.body.writes_types.then(Instant::now),
            checkpoint_due_at: Instant::now() + CHECKPOINT_INTERVAL_MIN,
        };

        // The schemas give sinks the types of the output's records. If they cannot be stored now, a later commit tries
        // again.
        restored.store_schemas_if_due()?;
        restored.replay(consumer)?;
        let progress = restored.progress()?;
        restored.output.end = progress.as_ref().map_or(0, |progress| progress.output_end);
        Ok((restored, progress))
    }

    /// Tries to store the output's schemas if an attempt is due. Output records get their type header once this has
    /// succeeded.
    fn store_schemas_if_due(&mut self) -> Result<()> {
        if self.schemas_due_at.is_none_or(|due_at| Instant::now() < due_at) {
            return Ok(());
        }
        let task = self.task;
        let types = TypeHeader::new(&task.view.columns, task.body.plan.key.as_deref());
        let is_stored = task.wait(schemas::store(&task.client, &task.admin, &types))?;
        self.output.types = is_stored.then_some(types);
        self.schemas_due_at = (!is_stored).then(|| Instant::now() + SCHEMAS_RETRY_DELAY);
        Ok(())
    }

    fn progress(&self) -> Result<Option<Progress>> {
        self.get(&progress_key())?
            .map(|bytes| serde_json::from_slice(&bytes).map_err(inconsistent))
            .transpose()
    }

    /// Applies the changelog to the store, from the store's checkpoint to the end.
    fn replay(&mut self, mut consumer: client::Consumer) -> Result<()> {
        let task = self.task;
        let partition = TopicPartition::new(self.changelog.topic.clone(), 0);
        let range = task
            .wait(topics::ranges(&task.admin, &partition.topic))?
            .remove(&partition)
            .ok_or_else(|| self.changelog.replaced())?;

        // The file is rebuilt if the changelog no longer continues it, or if tombstones after its checkpoint may have
        // been compacted away.
        let is_outside =
            self.store.checkpoint_offset().is_some_and(|offset| !(range.start..=range.end).contains(&offset));
        let may_miss_tombstones =
            self.progress()?.is_some_and(|progress| now() - progress.clock > TOMBSTONE_RETENTION_MS / 2);
        if is_outside || may_miss_tombstones {
            self.store.clear().map_err(disk_failed)?;
        }

        let start = self.store.checkpoint_offset().unwrap_or(range.start);
        task.call(async {
            consumer.assign([partition.clone()]).and_then(|()| consumer.seek(&partition, Offset(start)))
        })?;
        while task.call(consumer.position(&partition))?.0 < range.end {
            for record in task.call(consumer.poll(Duration::from_millis(20)))? {
                self.store
                    .put(&record.key.unwrap_or_default(), record.value.as_deref())
                    .map_err(disk_failed)?;
            }
        }
        Ok(())
    }

    fn send(&mut self) -> Result<()> {
        self.output.send(self.task, &mut self.producer, self.unsent_output.drain())?;
        self.changelog.send(self.task, &mut self.producer, self.unsent_changes.drain())
    }

    fn send_if_full(&mut self) -> Result<()> {
        if self.unsent_changes.size() + self.unsent_output.size() > UNSENT_BYTES_MAX {
            self.send()
        } else {
            Ok(())
        }
    }

    /// Aborts the transaction of a task that has stopped. An open transaction would hold back the readers of both
    /// topics until its timeout.
    pub(super) fn abort(&mut self) {
        if let Some(mut transaction) = self.producer.current() {
            // If the abort fails, the next task aborts the transaction.
            let _ =
                self.task.wait(async { Ok(tokio::time::timeout(ABORT_TIMEOUT, transaction.abort()).await) });
        }
    }

    /// The offset after the last record that has been written to the view's topic.
    pub(super) fn output_end(&self) -> i64 {
        self.output.end
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.store.has_spilled() || self.checkpoint_due_at <= Instant::now()
    }

    /// Commits all changes so far, with the input positions and the status. The end of the output and the size of the
    /// state are filled into `status` here.
    pub(super) fn commit(&mut self, positions: &Positions, status: Status) -> Result<()> {
        let is_checkpoint_due = self.is_checkpoint_due();
        self.store_schemas_if_due()?;

        // The output is acknowledged first, because the progress entry records its end offset.
        self.send()?;
        self.output.flush(self.task, &self.producer)?;
        let progress =
            Progress { positions: positions.clone(), clock: status.clock, output_end: self.output.end };
        self.put(progress_key(), Some(serde_json::to_vec(&progress).expect("it is JSON")))?;
        self.send()?;
        self.changelog.flush(self.task, &self.producer)?;

        let state_bytes = std::fs::metadata(&self.file).map_or(0, |file| file.len() as i64);
        let is_untyped = self.schemas_due_at.is_some();
        let status = Status { output_end: self.output.end, state_bytes, is_untyped, ..status };
        let mut offsets: HashMap<_, _> = positions
            .offsets()
            .map(|(partition, next)| (partition, OffsetAndMetadata::new(Offset(next))))
            .collect();
        // The marker of this transaction takes one more offset, which must not count as lag.
        offsets.extend([status.as_offset(&self.task.application, self.changelog.end + 1)]);

        // The task is no member of its group, so it commits without a member id and with generation -1.
        let group = GroupMetadata {
            group_id: self.task.application.clone(),
            member_id: String::new(),
            generation_id: -1,
            group_instance_id: None,
        };

        let mut transaction = self.producer.current().expect("it has sent the progress");
        self.task.wait(async {
            transaction.send_offsets(offsets, &group).await.map_err(write_failed)?;
            transaction.commit().await.map_err(write_failed)
        })?;

        // The checkpoint is taken only now, so that the file holds nothing of a transaction that may still abort. No
        // row is updated during a checkpoint, so the longer one takes, the later the next is due.
        if is_checkpoint_due {
            let started_at = Instant::now();
            self.store.checkpoint(self.changelog.end).map_err(disk_failed)?;
            let interval = started_at.elapsed() * CHECKPOINT_SPACING;
            self.checkpoint_due_at =
                Instant::now() + interval.clamp(CHECKPOINT_INTERVAL_MIN, CHECKPOINT_INTERVAL_MAX);
        }
        Ok(())
    }
}

impl Store for Changelog<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.store.get(key).map_err(disk_failed)
    }

    fn put(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<()> {
        self.store.put(&key, value.as_deref()).map_err(disk_failed)?;
        self.unsent_changes.fold(&key, value.as_deref());
        self.send_if_full()
    }

    fn range(&self, from: &[u8], to: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.store.range(from, to, count).map_err(disk_failed)
    }

    fn publish(&mut self, key: Option<String>, value: Option<String>) -> Result<()> {
        if self.is_replacing {
            let key = key.expect("a view that only appends is never replaced");
            return self.put(super::replacement::staged_key(key.as_bytes()), value.map(String::into_bytes));
        }
        self.unsent_output.push(key.as_ref().map(String::as_bytes), value.as_ref().map(String::as_bytes));
        self.send_if_full()
    }
}
