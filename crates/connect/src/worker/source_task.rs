//! The loop of a source task: `poll`, transforms, converters and the producer. Source offsets are committed
//! after their records are acknowledged, or in the same transaction.

mod repair;
mod stale_keys;
mod stored_events;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::sync::Mutex;
use client::{Admin, Record, RecordHeader};
use http_server::Operation;
use net::clock::now_ms;
use security::quota::QuotaType;
use tokio::time::Instant;

use super::error_tolerance_and_dlq::{Stage, is_record_error};
use super::metrics::TaskMetrics;
use super::schema_headers::SchemaHeaders;
use super::source_producer::{SourceProducer, produce_error};
use super::submitted_records::{Pending, Submitted};
use super::table_topics::{TableTopics, deleted_topic};
use super::task::{TargetState, Task};
use super::topic_creation::TopicCreation;
use crate::connector::{SourceTask, SourceTaskContext};
use crate::error::{Error, Result};
use crate::record::{ConnectRecord, SourceRecord};
use crate::status::State;

/// How long a new topic or partition may take to appear in the metadata.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(5);
/// How often a throttled task looks at its target state and its quota.
const THROTTLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The backoff of a source that always retries.
const RETRY_DELAY: Duration = Duration::from_secs(1);

struct Source {
    task: Task,
    source: Box<dyn SourceTask>,
    producer: SourceProducer,
    /// Whether offsets are part of the transaction, or are stored after it.
    has_atomic_offsets: bool,
    topics: Option<TopicCreation>,
    schema_headers: Option<SchemaHeaders>,
    tables: TableTopics,
    /// The end offsets of the topic under repair. It is set between the two steps of a repair, the mark and the sweep.
    mark: Option<repair::Mark>,
    /// The topics whose permission has been checked, and that have been reported as active.
    used_topics: std::collections::HashSet<Arc<str>>,
    /// The bytes that were sent since the owner's quota was last charged.
    uncharged: usize,
    submitted: Submitted,
    send_failures: Arc<SendFailures>,
    commit_at: Instant,
    /// Whether the status shows the error of the last poll.
    is_retrying: bool,
    /// Whether the last record had no offset, so that the source cannot resume until a later one has.
    is_between_offsets: bool,
    /// When the open transaction must commit, even between offsets, to stay within its timeout.
    transaction_deadline: Option<Instant>,
    producer_options: client::ProducerOptions,
    context: SourceTaskContext,
    /// The number of records that were handed to the producer, and that it has not rejected.
    sent: u64,
    /// The number of records that were written or filtered, as of the last poll.
    accepted: u64,
}

/// Send failures, reported by the producer's callbacks.
#[derive(Debug, Default)]
struct SendFailures {
    any: AtomicBool,
    error: Mutex<Option<client::Error>>,
    /// The records that the brokers rejected and that `errors.tolerance` skips. Each stays pending until its dead
    /// letter is written.
    rejected: Mutex<Vec<(Record, client::Error, Pending)>>,
}

impl SendFailures {
    fn record_failure(&self, error: client::Error) {
        *self.error.lock() = Some(error);
        self.any.store(true, Ordering::Release);
    }

    fn check(&self) -> Result<()> {
        if !self.any.load(Ordering::Acquire) {
            return Ok(());
        }
        let error = self.error.lock().clone();
        Err(produce_error(error.unwrap_or(client::Error::Closed)).within("failed to produce a record"))
    }
}

/// Runs the task until it stops or fails.
pub(super) async fn run(task: Task, source: Box<dyn SourceTask>, context: SourceTaskContext) -> Result<()> {
    // Fence first, so that no earlier instance of the task can change the offsets after they are read.
    let producer = SourceProducer::open(&task).await?;
    let stored = task.setup.offsets.read(&task.setup.id.connector).await?;
    let creation = task.setup.worker.values().boolean("topic.creation.enable");
    let topics = if creation { TopicCreation::parse(&task.setup.connector)? } else { None };

    // The metadata is fetched so that the source can be told the id of the cluster that it writes to.
    producer.cluster().refresh().await?;
    let context = context.in_cluster(producer.cluster().metadata().cluster_id.clone().unwrap_or_default());
    let context = context.in_transactions(producer.is_transactional());

    let mut source = Source {
        source,
        has_atomic_offsets: producer.reaches_offsets(&task).await?,
        schema_headers: SchemaHeaders::of(&task, producer.cluster()),
        producer,
        topics,
        tables: TableTopics::default(),
        mark: None,
        used_topics: std::collections::HashSet::new(),
        uncharged: 0,
        submitted: Submitted::default(),
        send_failures: Arc::default(),
        commit_at: Instant::now(),
        is_retrying: false,
        is_between_offsets: false,
        transaction_deadline: None,
        sent: 0,
        accepted: 0,
        producer_options: super::client_configs::producer(&task.setup.worker, &task.setup.connector, "")?
            .options,
        context: context.with_offsets(stored).tolerating(task.errors.tolerates()),
        task,
    };
    source.commit_at += source.commit_interval();

    let result = source.work(source.context.clone()).await;
    let watchdog = source.task.watchdog.clone();

    // An abandoned task has been given up by its watchdog, and must not write or commit anything more.
    if watchdog.is_abandoned() {
        return result;
    }

    // Wait for in-flight records, so that a graceful stop causes no duplicates.
    let graceful = source.task.setup.worker.values().millis("task.shutdown.graceful.timeout.ms");
    let ending = async {
        if source.producer.is_transactional() && (result.is_err() || source.is_between_offsets) {
            // `false` aborts the transaction: either the task has failed, or its last record had no offset from which
            // the source could resume.
            source.producer.end(false).await
        } else {
            source.producer.flush().await;
            source.skip_rejected().await?;
            source.commit().await
        }
    };
    let ended = tokio::time::timeout(graceful, ending).await;
    watchdog.call("stop", source.source.stop()).await;

    // A timeout of the last commit is no failure of the task.
    result.and(ended.unwrap_or(Ok(())))
}

impl Source {
    fn commit_interval(&self) -> Duration {
        let transaction_interval = self.task.config.millis("transaction.boundary.interval.ms");
        if self.producer.is_transactional() && !transaction_interval.is_zero() {
            return transaction_interval;
        }
        self.task.setup.worker.values().millis("offset.flush.interval.ms")
    }

    /// Returns whether offsets should be committed now. A transaction normally ends only at a record with an
    /// offset.
    fn is_commit_due(&self) -> bool {
        let is_late = Instant::now() >= self.commit_at;
        if !self.producer.is_transactional() {
            return is_late;
        }
        let each_poll = self.task.config.string("transaction.boundary").eq_ignore_ascii_case("poll");
        !self.is_between_offsets && (each_poll || is_late)
            || self.transaction_deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Starts the source, and polls it until the task is asked to stop.
    async fn work(&mut self, context: SourceTaskContext) -> Result<()> {
        let (task, source) = (&self.task, &mut self.source);
        task.retry("start", async || {
            task.watchdog.call("start", source.start(context.clone(), &task.config)).await
        })
        .await?;

        let cluster = self.producer.cluster().clone();

        // `shown` is the last reported state. `deleted_topic` completes once a table's topic is found deleted, for
        // which the producer would wait forever.
        let vanished = self.tables.vanished.clone();
        let mut shown = None;
        loop {
            let wanted = self.task.wanted();
            let state = if wanted == TargetState::Pause { State::Paused } else { State::Running };
            if wanted != TargetState::Stop && shown != Some(state) {
                self.task.state(state);
                shown = Some(state);
            }
            match wanted {
                TargetState::Stop => return Ok(()),
                TargetState::Pause => {
                    self.producer.flush().await;

                    // Between offsets, the last record had no offset from which the source could resume, so nothing is
                    // committed.
                    if !self.is_between_offsets {
                        self.commit().await?;
                    }
                    let _ = self.task.wanted.wait_for(|wanted| *wanted != TargetState::Pause).await;
                }
                TargetState::Run => match self.task.setup.permit.throttle_time(QuotaType::Produce) {
                    None => tokio::select! {
                        biased;
                        outcome = self.poll_and_send() => outcome?,
                        error = deleted_topic(&context, &vanished, &cluster) => return Err(error),
                    },
                    Some(time) => {
                        tokio::time::sleep(time.min(THROTTLE_CHECK_INTERVAL)).await;

                        // While the owner's quota throttles the task, `settle` still handles failed sends and commits
                        // when that is due.
                        self.settle().await?;
                        self.report_progress(None);
                    }
                },
            }
        }
    }

    /// Calls `poll` once, and sends its records.
    async fn poll_and_send(&mut self) -> Result<()> {
        // Without transactions, a poll counts as delivered once its records are acknowledged. With them it counts only
        // at the commit.
        if !self.producer.is_transactional() {
            self.context.add_delivered_polls(self.submitted.take_delivered());
        }

        let (task, source) = (&self.task, &mut self.source);
        let mut wanted = task.wanted.clone();
        // A retry resumes at the last offset, which would repeat the records of the open transaction. A restart aborts it.
        let can_retry = !(self.producer.is_transactional() && self.is_between_offsets);
        let context = &self.context;
        let mut poll_once = async || {
            task.watchdog.call("poll", source.poll()).await.inspect_err(|_| drop(context.take_reports()))
        };
        let poll = async { if can_retry { task.retry("poll", poll_once).await } else { poll_once().await } };
        let records = tokio::select! {
            records = poll => records,
            _ = wanted.wait_for(|wanted| *wanted == TargetState::Stop) => return Ok(()),
        };

        let records = match records {
            Err(error) if error.is_retriable() && self.source.always_retries() => {
                return self.back_off(&error).await;
            }
            records => records?,
        };
        if std::mem::take(&mut self.is_retrying) {
            self.task.state(State::Running);
        }

        // The reports are what the source has told its context during the poll, besides returning records.
        let reports = self.context.take_reports();
        // Tables are declared first, because their topics and descriptions must exist before their records are sent.
        if reports.is_loading != self.tables.is_loading() {
            Box::pin(self.tables.set_loading(reports.is_loading, &self.task, self.producer.cluster()))
                .await?;
        }
        if !reports.tables.is_empty() {
            let cluster = self.producer.cluster();
            Box::pin(self.tables.declare(
                reports.tables,
                &self.task,
                &self.context,
                cluster,
                self.topics.as_mut(),
            ))
            .await?;
        }

        // The source may have asked whether some topics still exist. `check_states` looks those up from time to time.
        self.tables.check_states(&self.context, self.producer.cluster()).await;

        // These are the records that the source itself could not handle. They are skipped, or fail the task, as
        // `errors.tolerance` says.
        for (record, error) in reports.rejected {
            self.task
                .errors
                .skip(Stage::TaskPoll, error, None, || dead_letter(Some(&record)), &self.task.metrics)
                .await?;
        }

        if !records.is_empty() {
            // Half of the transaction's timeout is left for the commit.
            self.transaction_deadline
                .get_or_insert_with(|| Instant::now() + self.producer_options.transaction_timeout / 2);
            self.task.check_memory(records.iter().map(|record| record.record.memory_bytes()).sum())?;
            TaskMetrics::add(&self.task.metrics.records_read, records.len());
            let pending = self.submitted.add(&records);
            self.is_between_offsets = records.last().is_some_and(|record| record.source_offset.is_none());
            let wants_commit_record = self.source.wants_commit_record();
            for record in records {
                if wants_commit_record {
                    self.send_and_wait(record, &pending).await?
                } else {
                    self.send(record, &pending).await?
                }
            }
        }

        // A step of a table's repair comes after this poll's records, because it relies on all earlier records being
        // in the topic.
        if let Some(step) = reports.repair {
            Box::pin(self.repair(step)).await?;
        }
        if !reports.offsets.is_empty() {
            // The source has advanced its offsets without records. They are committed at once, by `settle` below.
            self.submitted.advance(reports.offsets);
            (self.is_between_offsets, self.commit_at) = (false, Instant::now());
        }

        // The owner's quota is charged once for the whole poll. `settle` then handles failed sends, and commits if
        // that is due.
        self.task.setup.permit.charge(QuotaType::Produce, || std::mem::take(&mut self.uncharged));
        self.settle().await?;
        self.report_progress(reports.silence);
        Ok(())
    }

    /// Reports to the task's health. A poll is progress if the source has reached its system, and Kafka takes its
    /// records.
    fn report_progress(&mut self, silence: Option<(Duration, String)>) {
        let health = &self.task.setup.health;
        let written = self.task.metrics.records_written.load(Ordering::Relaxed);
        let accepted = written + self.task.metrics.records_filtered.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.accepted, accepted) != accepted {
            health.accept();
        } else if written < self.sent {
            health.block("the brokers do not acknowledge its records");
            return;
        }

        match silence {
            Some((duration, cause)) => {
                health.advance(now_ms().saturating_sub_unsigned(duration.as_millis() as u64));
                health.block(cause);
            }
            None => health.advance(now_ms()),
        }
    }

    async fn back_off(&mut self, error: &Error) -> Result<()> {
        if !std::mem::replace(&mut self.is_retrying, true) {
            tracing::warn!(task = %self.task.setup.id, %error, "poll will be retried");
            self.task.report_state(State::Running, Some(format!("the task is retrying: {error}")));
        }
        self.task.setup.health.block(error);
        TaskMetrics::add(&self.task.metrics.retries, 1);
        tokio::time::sleep(RETRY_DELAY).await;
        self.settle().await
    }

    /// Handles failed sends, and commits if that is due.
    async fn settle(&mut self) -> Result<()> {
        self.send_failures.check()?;
        self.skip_rejected().await?;
        if self.is_commit_due() {
            self.commit().await?;
        }
        Ok(())
    }

    async fn skip_rejected(&mut self) -> Result<()> {
        let rejected = std::mem::take(&mut *self.send_failures.rejected.lock());
        for (record, error, pending) in rejected {
            self.sent = self.sent.saturating_sub(1);
            self.skip(record, produce_error(error)).await?;
            pending.done();
        }
        Ok(())
    }

    async fn skip(&mut self, record: Record, error: Error) -> Result<()> {
        let error = error.within("failed to produce a record");
        self.task.errors.skip(Stage::KafkaProduce, error, None, || record, &self.task.metrics).await
    }

    /// Sends a record without waiting for its acknowledgement. `pending` counts the unfinished records of this poll. A
    /// record is done once it is written, dropped or skipped, and only then can its offset be committed.
    async fn send(&mut self, record: SourceRecord, pending: &Pending) -> Result<()> {
        let SourceRecord { record, source_partition, source_offset } = record;

        // The source hears of a delivery only if it has a listener, and the record has an offset to report.
        let listener =
            self.source.delivery_listener().zip(source_offset).map(|listener| (listener, source_partition));
        let Some(record) = self.prepare(record).await? else {
            pending.done();
            return Ok(());
        };

        let skippable = self.task.errors.tolerates().then(|| record.clone());
        let is_transactional = self.producer.is_transactional();
        // In a transaction only an invalid record can be skipped, because any other failed send dooms the transaction.
        let can_skip = move |error: &client::Error| {
            if is_transactional {
                error.code() == Some(base::error_code::ErrorCode::INVALID_RECORD)
            } else {
                is_record_error(error)
            }
        };

        let (copy, in_flight) = (skippable.clone(), pending.clone());
        let (send_failures, metrics) = (self.send_failures.clone(), self.task.metrics.clone());
        let sent =
            self.producer.send_then(record, skippable.is_some(), move |delivered| match (delivered, copy) {
                (Ok(metadata), _) => {
                    if let Some(((listener, offset), partition)) = listener {
                        listener.delivered(&partition, &offset, &metadata);
                    }
                    TaskMetrics::add(&metrics.records_written, 1);
                    in_flight.done();
                }
                (Err(error), Some(record)) if can_skip(&error) => {
                    send_failures.rejected.lock().push((record, error, in_flight));
                }
                (Err(error), _) => send_failures.record_failure(error),
            });

        // An error here means that the producer refused the record at once. Errors of the delivery go to the callback
        // above.
        let Err(error) = sent.await else {
            self.sent += 1;
            return Ok(());
        };
        let Some(record) = skippable.filter(|_| !error.is_retriable() && !is_transactional) else {
            return Err(error.within("failed to produce a record"));
        };
        self.skip(record, error).await?;
        pending.done();
        Ok(())
    }

    /// Sends a record and waits for its acknowledgement, for sources that want `commit_record`.
    async fn send_and_wait(&mut self, record: SourceRecord, pending: &Pending) -> Result<()> {
        let metadata = match self.prepare(record.record.clone()).await? {
            Some(prepared) => Some(self.producer.send(prepared).await?.await?),
            None => None,
        };
        TaskMetrics::add(&self.task.metrics.records_written, usize::from(metadata.is_some()));
        pending.done();
        self.source.commit_record(&record, metadata.as_ref())
    }

    /// Transforms and serializes a record. Returns `None` if it is dropped or skipped.
    async fn prepare(&mut self, record: ConnectRecord) -> Result<Option<Record>> {
        let task = &mut self.task;
        // Only the dead letter queue needs the record from before the transforms.
        let original = (task.errors.tolerates() && !task.chain.is_empty()).then(|| record.clone());
        let changed = match task.chain.apply(record, None) {
            Ok(Some(changed)) => changed,
            Ok(None) => {
                TaskMetrics::add(&task.metrics.records_filtered, 1);
                return Ok(None);
            }
            Err(error) => {
                let dead_letter = || dead_letter(original.as_ref());
                task.errors.skip(Stage::Transformation, error, None, dead_letter, &task.metrics).await?;
                return Ok(None);
            }
        };

        // A new topic is checked before the conversion, because a converter may register a schema for it.
        let is_new_topic = !self.used_topics.contains(&changed.topic);
        if is_new_topic {
            // A mirror may write internal topics, because it also copies the state of another cluster's services, as
            // in a migration.
            if !task.setup.plugin.class.ends_with("MirrorSourceConnector") {
                task.setup.worker.check_not_internal(&changed.topic)?;
            }
            task.setup.permit.require_topic(Operation::Write, &changed.topic)?;

            // A write could create a missing topic with the worker's permissions, so the topic must exist, or the
            // owner must be allowed to create it.
            let admin = Admin::of(self.producer.cluster().clone());
            Box::pin(task.setup.permit.check_creation(&admin, &changed.topic)).await?;
        }

        let mut converted = match convert(task, &changed) {
            Ok(converted) => converted,
            Err((stage, error)) => {
                let dead_letter = || dead_letter(Some(&changed));
                task.errors.skip(stage, error, None, dead_letter, &task.metrics).await?;
                return Ok(None);
            }
        };
        if let Some(headers) = &mut self.schema_headers {
            headers.add(&changed, &mut converted).await?;
        }

        // The size is checked here, so that the error can name the settings to raise. `uncharged` collects the bytes
        // for the owner's quota.
        match client::producer::checked_size(&converted, self.producer_options.max_request_size) {
            Ok(size) => self.uncharged = self.uncharged.saturating_add(size),
            Err(error) => {
                let cause = format!(
                    "{error} Raise producer.override.max.request.size, and max.message.bytes of the topic {}",
                    converted.topic
                );
                self.skip(converted, Error::new(produce_error(error).kind(), cause)).await?;
                return Ok(None);
            }
        }

        // With `topic.creation.*` rules, `before` creates the topic ahead of its first record.
        if let Some(topics) = &mut self.topics {
            topics.before(&Admin::of(self.producer.cluster().clone()), &converted.topic).await?;
        }
        if is_new_topic {
            self.used_topics.insert(converted.topic.clone());
            task.setup.listener.topic(&task.setup.id, &converted.topic);
            Box::pin(self.await_topic(&converted.topic)).await?;
        }

        // The producer would wait indefinitely for a partition that the topic lacks. `await_partition` waits briefly,
        // and then fails the task.
        if let Some(index) = converted.partition.and_then(|index| usize::try_from(index.0).ok())
            && self.partition_count(&converted.topic).is_some_and(|count| index >= count)
        {
            Box::pin(self.await_partition(&converted.topic, index)).await?;
        }
        Ok(Some(converted))
    }

    fn partition_count(&self, topic: &str) -> Option<usize> {
        let metadata = self.producer.cluster().metadata();
        metadata.topics.get(topic).filter(|topic| topic.error.is_none()).map(|topic| topic.partitions.len())
    }

    /// Waits for a topic as the producer would, but shows the wait in the status. An invalid or denied topic is left
    /// for the producer to report.
    async fn await_topic(&mut self, topic: &str) -> Result<()> {
        let (deadline, mut is_shown) = (Instant::now() + self.producer_options.max_block, false);
        loop {
            let until = deadline.min(Instant::now() + METADATA_DELAY_MAX);
            match self.producer.cluster().topic(topic, true, until).await.map_err(Error::from) {
                Err(error) if error.is_retriable() => {
                    if until == deadline || self.task.wanted() == TargetState::Stop {
                        return Err(error);
                    }
                    if !std::mem::replace(&mut is_shown, true) {
                        let trace = format!("the task is waiting for the topic {topic}: {error}");
                        self.task.setup.health.block(&trace);
                        self.task.report_state(State::Running, Some(trace));
                    }
                }
                _ => break,
            }
        }
        if is_shown {
            self.task.state(State::Running);
        }
        Ok(())
    }

    /// Fails unless a partition appears soon, because the producer would wait for it indefinitely. The record is not skipped:
    /// the task restarts, and continues once the partition exists.
    async fn await_partition(&mut self, topic: &str, index: usize) -> Result<()> {
        let deadline = Instant::now() + METADATA_DELAY_MAX;
        loop {
            self.producer.cluster().refresh().await?;
            let Some(count) = self.partition_count(topic).filter(|count| index >= *count) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(Error::fatal(format!(
                    "a record names partition {index} of the topic {topic}, whose partition count is {count}"
                )));
            }
            tokio::time::sleep(METADATA_DELAY_MAX / 20).await;
        }
    }

    /// Commits the offsets whose records are all acknowledged. A failure is logged, and the next commit
    /// retries. In a transaction it fails the task, which restarts from the committed offsets.
    async fn commit(&mut self) -> Result<()> {
        self.commit_at = Instant::now() + self.commit_interval();
        let is_transactional = self.producer.is_transactional();
        if is_transactional && self.task.errors.tolerates() {
            // A skipped record's dead letter is written before its offset.
            self.producer.flush().await;
            self.skip_rejected().await?;
        }

        // A transaction commits all records that were sent, so it takes all offsets. Otherwise only those of
        // acknowledged records are safe.
        let offsets = if is_transactional { self.submitted.take_all() } else { self.submitted.take_done() };
        self.transaction_deadline = None;

        // An abandoned task has been given up by its watchdog, and must not commit anything more.
        if self.task.watchdog.is_abandoned() {
            return Ok(());
        }
        if offsets.is_empty() {
            // `end(true)` commits the open transaction, if there is one.
            return self.producer.end(true).await;
        }

        let (id, store) = (&self.task.setup.id, &self.task.setup.offsets);
        let changes =
            offsets.iter().map(|(partition, offset)| (partition.clone(), Some(offset.clone()))).collect();

        // Atomic offsets are written in the same transaction as their records. Otherwise they are stored afterwards.
        if self.has_atomic_offsets {
            for record in store.records(&id.connector, changes) {
                self.producer.send(record).await?;
            }
            self.producer.end(true).await?;
        } else if is_transactional {
            self.producer.end(true).await?;
            store.store(&id.connector, changes).await?;
        } else if let Err(error) = store.store(&id.connector, changes).await {
            tracing::error!(task = %id, %error, "the source offset commit failed");
            self.submitted.put_back(offsets);
            TaskMetrics::add(&self.task.metrics.commit_failures, 1);
            return Ok(());
        }

        TaskMetrics::add(&self.task.metrics.commits, 1);
        self.task.setup.health.commit();
        self.context.add_delivered_polls(self.submitted.take_delivered());
        if let Err(error) = self.task.watchdog.call("commit", self.source.commit(&offsets)).await {
            tracing::error!(task = %id, %error, "the source's commit callback failed");
        }
        Ok(())
    }
}

/// Serializes a record. The error names the converter that failed.
fn convert(task: &Task, record: &ConnectRecord) -> std::result::Result<Record, (Stage, Error)> {
    let topic = &record.topic;
    let headers = record.headers.iter().map(|header| {
        let value = task.header.write(topic, &header.value)?;
        Ok(RecordHeader { key: header.key.clone().into(), value })
    });
    let mut headers = headers.collect::<Result<Vec<_>>>().map_err(|error| (Stage::HeaderConverter, error))?;
    let key = task
        .key
        .write_with_headers(topic, &record.key, &mut headers)
        .map_err(|error| (Stage::KeyConverter, error))?;
    let value = task
        .value
        .write_with_headers(topic, &record.value, &mut headers)
        .map_err(|error| (Stage::ValueConverter, error))?;

    let mut converted = Record::new(topic.clone());
    converted.partition = record.partition.map(base::ids::PartitionIndex);
    converted.timestamp = record.timestamp;
    (converted.key, converted.value) = (key, value);
    converted.headers = headers;
    Ok(converted)
}

/// Renders a record that could not be serialized as a dead letter.
fn dead_letter(record: Option<&ConnectRecord>) -> Record {
    record.map_or_else(|| Record::new(""), super::error_tolerance_and_dlq::as_text)
}
