//! The loop of a sink task: consumer, converters, transforms, `put`, and offset commits.
//!
//! The rebalance listener is called during a poll, so it shares the sink with the loop ([`SinkState`]). Invariant:
//! an offset is committed only after its records went through `put` and then `pre_commit`.

pub(super) mod copies;
mod new_destinations;
mod positions;
mod progress;
mod tombstones;
mod topic_check;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::ids::Offset;
use client::{
    Admin, Consumer, ConsumerRecord, ListenerFuture, RebalanceListener, Record, RecordHeader, TopicPartition,
};
use formats::schema_id::Part;
use http_server::Operation;
use security::quota::QuotaType;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::client_configs;
use super::converter_choice::ConverterChoice;
use super::error_tolerance_and_dlq::{ErrorHandler, Stage, as_text};
use super::format_detection::{FormatDetection, bytes_of, registry_frame};
use super::metrics::TaskMetrics;
use super::task::{TargetState, Task};
use crate::connector::{ErrantRecordReporter, SinkOffsets, SinkTask, SinkTaskContext};
use crate::converter::schema_header;
use crate::data::Headers;
use crate::error::{Error, ErrorKind, Result};
use crate::record::{ConnectRecord, SinkRecord};
use crate::status::State;

/// The state that the loop shares with the rebalance listener.
struct SinkState {
    task: Task,
    sink: Box<dyn SinkTask>,
    context: SinkTaskContext,
    formats: FormatDetection,
    /// The headers that the sink does not get. See [`hidden_headers`].
    hidden_headers: Vec<&'static str>,
    /// Records that `put` has not accepted yet.
    batch: Vec<SinkRecord>,
    /// The offsets after the consumed records, including the batch and dropped records.
    read: SinkOffsets,
    /// The offsets after the records that `put` accepted.
    taken: SinkOffsets,
    /// The part of `taken` that the sink has marked as durable. These offsets are committed even after a failure.
    written: SinkOffsets,
    /// The last committed offsets, to which a rewind seeks.
    committed: SinkOffsets,
    /// The partitions that the sink has paused.
    paused: BTreeSet<TopicPartition>,
    /// The topics whose permission has been checked, and that have been reported as active.
    used_topics: BTreeSet<Arc<str>>,
    checked_destinations: HashSet<String>,
    /// The partitions of which a destination has no record, but whose offset a user has set.
    skipped_ahead: BTreeSet<TopicPartition>,
    /// Whether the user has set `auto.offset.reset`.
    has_reset_policy: bool,
    /// Whether the last flush has failed. Until one succeeds, records that the sink accepts are no progress.
    has_failed_flush: bool,
    topics_checked_at: Instant,
    tombstones: tombstones::TombstoneWatch,
    copies: copies::CopyWatch,
}

/// The state of a `put` that is being retried.
#[derive(Clone, Copy)]
struct PutRetry {
    /// When the next attempt is due.
    due_at: Instant,
    /// When the first attempt failed.
    since: Instant,
    /// The number of retries so far.
    tries: u32,
}

/// The poll timeout. `put` is called even without records, so that a sink can act on elapsed time.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// The grace period of a `put` that is in progress when the task is stopped.
const PUT_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Runs the task until it stops or fails.
pub(super) async fn run(task: Task, mut sink: Box<dyn SinkTask>) -> Result<()> {
    let (name, client_id) = (&task.setup.id.connector, format!("connector-consumer-{}", task.setup.id));
    let options = client_configs::consumer(&task.setup.worker, &task.setup.connector, name, &client_id)?;
    let has_reset_policy = client_configs::has_reset_policy(&task.setup.worker, &task.setup.connector)?;

    // Earlier instances can be recognized only by the default client id, which is unique to the task.
    let group = options.group.group_id.clone().filter(|_| options.client.client_id == client_id);
    let mut consumer = options.build().await?;
    if let Some(group) = group {
        remove_earlier_instances(Admin::of(consumer.cluster().clone()), &group, &client_id).await;
    }

    let reporter = Reporter { errors: task.errors.clone(), metrics: task.metrics.clone() };
    let context = SinkTaskContext::new(Arc::new(reporter));
    let mut formats =
        FormatDetection::new(&task.setup.worker, &task.setup.plugin, &task.config, consumer.cluster())?;

    // The sink can ask its context whether the formats of values are detected, and whether the lease is held. Both are
    // set before it starts.
    context.consumer().detects_formats = formats.applies_to(Part::Value);
    context.consumer().lease = task.setup.lease.clone();
    task.retry("start", async || {
        task.watchdog.call("start", sink.start(context.clone(), &task.config)).await
    })
    .await?;

    // Whether the sink uses schemas is asked only now that it has started with its configuration. If it does not, JSON
    // is read without the schema that its header names.
    if !sink.uses_schemas() {
        formats.ignore_schema_headers();
    }

    let hidden_headers = hidden_headers(&task, &formats);
    subscribe(&mut consumer, &task)?;
    let watchdog = task.watchdog.clone();
    let lease = task.setup.lease.clone();
    let interval = task.setup.worker.values().millis("offset.flush.interval.ms");

    // Offsets move through these maps: `read` follows the consumed records, `taken` those that `put` has accepted,
    // `written` those that the sink has marked as durable, and `committed` the last commit.
    let sink_state = SinkState {
        task,
        sink,
        context,
        formats,
        hidden_headers,
        batch: Vec::new(),
        read: SinkOffsets::new(),
        taken: SinkOffsets::new(),
        written: SinkOffsets::new(),
        committed: SinkOffsets::new(),
        paused: BTreeSet::new(),
        used_topics: BTreeSet::new(),
        checked_destinations: HashSet::new(),
        skipped_ahead: BTreeSet::new(),
        has_reset_policy,
        has_failed_flush: false,
        topics_checked_at: Instant::now(),
        tombstones: tombstones::TombstoneWatch::default(),
        copies: copies::CopyWatch::default(),
    };

    let sink_state = Arc::new(Mutex::new(sink_state));
    consumer.on_rebalance(Listener(sink_state.clone()))?;
    let result = work(&mut consumer, &sink_state, interval).await;

    // An abandoned task has been given up by its watchdog, and must not write or commit anything more.
    if watchdog.is_abandoned() {
        return result;
    }

    // Closing the consumer commits offsets. After a bad record, earlier batches are intact and may be committed. After
    // any other error, what the sink buffers is in doubt. Without the lease, the buffered records may be older than
    // what a successor has written.
    if result.as_ref().is_err_and(|error| error.kind() != ErrorKind::Data) || !lease.is_held() {
        sink_state.lock().await.discard_unconfirmed();
    }
    let closed = consumer.close().await;
    watchdog.call("stop", sink_state.lock().await.sink.stop()).await;
    result.and(closed.map_err(Error::from))
}

/// Returns the names of the headers that describe a record's bytes. A sink that gets decoded values must not copy
/// these headers, because they would not describe its output.
fn hidden_headers(task: &Task, formats: &FormatDetection) -> Vec<&'static str> {
    let mut names = Vec::new();
    for part in [Part::Key, Part::Value] {
        let choice = ConverterChoice::of_connector(&task.setup.worker, &task.config, part.name());
        let reads_ids = ["Avro", "Protobuf", "JsonSchema"].iter().any(|name| choice.is(name));
        if reads_ids || formats.applies_to(part) {
            names.push(part.header_name());
        }
        if part == Part::Value && !choice.is("ByteArrayConverter") {
            names.push(schema_header::NAME);
        }
    }
    names
}

/// Removes the task's earlier instances from its group. After a worker crash, they would hold their
/// partitions until the session timeout.
async fn remove_earlier_instances(admin: Admin, group: &str, client_id: &str) {
    let Some(Ok(described)) = admin.describe_consumer_groups(&[group]).await.remove(group) else { return };
    let members = described.members.into_iter();
    let earlier: Vec<_> = members
        .filter(|member| member.client_id == client_id && member.group_instance_id.is_none())
        .collect();
    if earlier.is_empty() {
        return;
    }
    if let Err(error) = admin.remove_members(group, &earlier).await {
        tracing::info!(group, %error, "an earlier instance of the task is still in its group");
    }
}

fn subscribe(consumer: &mut Consumer, task: &Task) -> Result<()> {
    let (topics, regex) = (task.config.list("topics"), task.config.string("topics.regex"));
    match (topics.is_empty(), regex.is_empty()) {
        (false, true) => consumer.subscribe(topics.iter().map(String::as_str))?,
        (true, false) => consumer.subscribe_pattern(regex)?,
        _ => return Err(Error::config("either topics or topics.regex must be set, and not both")),
    }
    Ok(())
}

/// Completes when the grace period after a stop request has elapsed. The rebalance must not wait for an
/// unavailable external system.
async fn grace_period_elapsed(wanted: &mut watch::Receiver<TargetState>) {
    let _ = wanted.wait_for(|wanted| *wanted == TargetState::Stop).await;
    tokio::time::sleep(PUT_GRACE_PERIOD).await;
}

/// Polls, converts, puts and commits until the task is asked to stop. `interval` is the time between offset commits.
///
/// The permit has the ACLs and quotas of the connector's owner. While the lease is held, the task is certain to run on
/// no other worker.
async fn work(consumer: &mut Consumer, sink_state: &Arc<Mutex<SinkState>>, interval: Duration) -> Result<()> {
    let mut wanted = sink_state.lock().await.task.wanted.clone();

    // `shown` is the last reported state, and `held` says whether the previous turn paused all partitions.
    let (mut commit_at, mut shown) = (Instant::now() + interval, None);
    let mut retry: Option<PutRetry> = None;
    let mut held = false;
    let permit = sink_state.lock().await.task.setup.permit.clone();
    let lease = sink_state.lock().await.task.setup.lease.clone();
    loop {
        let target = sink_state.lock().await.task.wanted();
        let state = if target == TargetState::Pause { State::Paused } else { State::Running };
        if target == TargetState::Stop {
            return Ok(());
        }
        if shown != Some(state) {
            sink_state.lock().await.task.state(state);
            shown = Some(state);
        }

        // Polling with paused partitions keeps the task in its group.
        let throttled_until = permit.throttle_time(QuotaType::Fetch).map(|time| Instant::now() + time);
        let hold =
            target == TargetState::Pause || retry.is_some() || throttled_until.is_some() || !lease.is_held();
        if hold {
            consumer.pause(&consumer.assignment())?;
        } else if held {
            let paused = sink_state.lock().await.paused.clone();
            let all = consumer.assignment().into_iter().filter(|partition| !paused.contains(partition));
            consumer.resume(&all.collect::<Vec<_>>())?;
        }
        held = hold;

        let until = [Some(commit_at), retry.map(|retry| retry.due_at), throttled_until]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(commit_at);

        // Without the lease, no commit or retry happens, so `until` may stay in the past and would make the loop spin.
        let wait = if lease.is_held() {
            until.saturating_duration_since(Instant::now()).min(POLL_TIMEOUT)
        } else {
            POLL_TIMEOUT
        };
        let records = tokio::select! {
            records = consumer.poll(wait) => records,
            _ = wanted.changed() => continue,
        };

        let mut sink_state = sink_state.lock().await;
        let records = records.map_err(|error| sink_state.explain(consumer, error))?;

        // `is_starved` says that the poll was free to return records, and returned none. After any empty poll,
        // trailing transaction markers count as read, so that their expiry does not look like a loss of records.
        let is_starved = records.is_empty() && !hold;
        if records.is_empty() {
            sink_state.pass_markers(consumer).await;
        }

        // The sink gets the current group metadata. A recreated topic fails the task before its records are converted.
        // The two reports warn of records and tombstones that were deleted before the sink read them, and need the
        // positions from before `convert` advances them.
        sink_state.context.consumer().group = consumer.group_metadata();
        sink_state.check_topics(consumer)?;
        sink_state.report_gaps(consumer, &records).await;
        sink_state.report_missed_tombstones(consumer, &records).await;
        sink_state.convert(records).await?;

        // Without the lease another worker may run this task, so nothing is written or committed.
        if !lease.is_held() {
            continue;
        }
        if target == TargetState::Run && retry.is_none_or(|retry| Instant::now() >= retry.due_at) {
            retry = tokio::select! {
                put = sink_state.put(retry) => put?,
                () = grace_period_elapsed(&mut wanted) => {
                    sink_state.discard_unconfirmed();
                    return Ok(());
                }
            };
        }

        // `check_destinations` stores the ids of the destinations that `put` has begun to use, and can fail if one was
        // recreated. That happens before any offset is committed.
        sink_state.check_destinations().await?;
        let is_commit_requested = sink_state.apply_requests(consumer)?;
        if is_commit_requested || Instant::now() >= commit_at {
            // `None` commits all partitions.
            sink_state.commit(consumer, None).await?;
            commit_at = Instant::now() + interval;
        }

        // A turn whose `put` awaits a retry is no progress.
        if retry.is_none() {
            sink_state.report_progress(consumer, is_starved);
        }
    }
}

impl SinkState {
    /// Removes the records that the sink has marked as written from the batch.
    fn note_written(&mut self) {
        let (written, before) = (self.context.take_written(), self.batch.len());
        self.batch.retain(|record| written.get(&record.origin).is_none_or(|next| record.offset >= *next));
        TaskMetrics::add(&self.task.metrics.records_written, before - self.batch.len());
        self.taken.extend(written.clone());
        self.written.extend(written);
    }

    /// Limits the final commit to what the sink has marked as written.
    fn discard_unconfirmed(&mut self) {
        self.note_written();
        self.taken = std::mem::take(&mut self.written);
        self.taken.retain(|partition, next| {
            self.committed.get(partition).is_none_or(|committed| *next > *committed)
        });
    }

    /// Converts and transforms consumed records, and adds them to the batch.
    async fn convert(&mut self, records: Vec<ConsumerRecord>) -> Result<()> {
        TaskMetrics::add(&self.task.metrics.records_read, records.len());
        self.task.setup.permit.charge(QuotaType::Fetch, || records.iter().map(size).sum());
        self.batch.reserve(records.len());
        let mut last: Option<(TopicPartition, i64)> = None;
        let mut has_filtered = false;
        for record in records {
            let origin = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            // Records are grouped by partition, and only the last offset of each is needed.
            match &mut last {
                Some((partition, next)) if *partition == origin => *next = record.offset.0 + 1,
                last => self.read.extend(last.replace((origin.clone(), record.offset.0 + 1))),
            }

            // At a topic's first record, the owner's permission is checked, and the topic is reported as active.
            if !self.used_topics.contains(&record.topic) {
                self.task.setup.permit.require_topic(Operation::Read, &record.topic)?;
                self.used_topics.insert(record.topic.clone());
                self.task.setup.listener.topic(&self.task.setup.id, &record.topic);
            }

            let offset = record.offset.0;
            let is_visible =
                |header: &RecordHeader| self.hidden_headers.iter().all(|name| header.key != *name);
            let mut raw_headers = Vec::new();
            let mut has_schema_header = false;
            for header in record.headers.iter() {
                has_schema_header |= header.key == schema_header::NAME;
                if is_visible(&header) {
                    raw_headers.push(header);
                }
            }

            match self.transform(&record, &raw_headers).await {
                Ok(Some(converted)) => {
                    // The consumed record is kept only if it may be needed as a dead letter.
                    let original = self.task.errors.tolerates().then(|| Arc::new(record));
                    self.batch.push(SinkRecord {
                        record: converted,
                        origin,
                        offset,
                        original,
                        raw_headers,
                        has_schema_header,
                    });
                }
                Ok(None) => {
                    TaskMetrics::add(&self.task.metrics.records_filtered, 1);
                    has_filtered = true;
                }
                Err((stage, error)) => {
                    let (errors, metrics) = (&self.task.errors, &self.task.metrics);
                    let error = error.within(format!("{origin}@{offset}"));
                    errors
                        .skip(stage, error, Some((&origin, offset)), || dead_letter(&record), metrics)
                        .await?;
                }
            }
        }

        self.read.extend(last);

        // A record that a transform drops counts as handled, so it shows that the task does not reject everything.
        if has_filtered {
            self.task.setup.health.accept();
        }
        let batch: usize = self.batch.iter().map(|record| record.record.memory_bytes()).sum();
        self.task.check_memory(batch + self.sink.kept_bytes())
    }

    /// Deserializes a consumed record and applies the transforms. `raw_headers` are the headers that the sink may see.
    /// Returns `None` if a transform drops the record, and an error together with the stage that failed.
    async fn transform(
        &mut self,
        record: &ConsumerRecord,
        raw_headers: &[RecordHeader],
    ) -> std::result::Result<Option<ConnectRecord>, (Stage, Error)> {
        let (task, topic) = (&mut self.task, &record.topic);
        let key = self
            .formats
            .read(record, Part::Key, &*task.key)
            .await
            .map_err(|error| (Stage::KeyConverter, unreadable(error, record, Part::Key)))?;
        let value = self
            .formats
            .read(record, Part::Value, &*task.value)
            .await
            .map_err(|error| (Stage::ValueConverter, unreadable(error, record, Part::Value)))?;

        let mut headers = Headers::default();
        for header in raw_headers {
            let value = task.header.read(topic, header.value.as_ref());
            headers.add(
                String::from_utf8_lossy(&header.key),
                value.map_err(|error| (Stage::HeaderConverter, error))?,
            );
        }

        let converted = ConnectRecord {
            topic: topic.clone(),
            partition: Some(record.partition.0),
            key,
            value,
            timestamp: (record.timestamp >= 0).then_some(record.timestamp),
            headers,
        };
        task.chain.apply(converted, Some(record.offset.0)).map_err(|error| (Stage::Transformation, error))
    }

    /// Passes the batch to the sink. `retry` is the state from the previous attempt with this batch, if that failed.
    /// After a retriable error, returns the new retry state, and after success `None`.
    async fn put(&mut self, retry: Option<PutRetry>) -> Result<Option<PutRetry>> {
        // For a sink that applies deletes, `check_copies` reports topics that were recreated, because its copy of them
        // may keep deleted rows.
        self.check_copies().await?;
        let offered = self.batch.len() as u64;
        let rejected_before = self.task.setup.health.rejected();
        let result = self.task.watchdog.call("put", self.sink.put(&self.batch)).await;

        // Even a `put` that fails may have marked some records as written. Those leave the batch, so that a retry does
        // not repeat them.
        self.note_written();

        let error = match result {
            Ok(()) => {
                // The task counts as accepting records unless the sink rejected all of this batch.
                if offered > self.task.setup.health.rejected() - rejected_before {
                    self.task.setup.health.accept();
                }
                TaskMetrics::add(&self.task.metrics.records_written, self.batch.len());

                // All consumed records are now handled, including the dropped ones, so their offsets move from `read`
                // to `taken` and can be committed.
                self.taken.append(&mut self.read);
                self.batch.clear();
                if retry.is_some() {
                    self.task.state(State::Running);
                }
                return Ok(None);
            }
            Err(error) => error,
        };

        if !error.is_retriable() {
            return Err(error);
        }

        // Retry an unavailable sink regardless of errors.retry.timeout: the records remain in Kafka. The delay is the
        // one that the sink asks for, or else the backoff of `errors.retry.*`, or a fixed one once that gives up.
        let (since, tries) = retry.map_or((Instant::now(), 0), |retry| (retry.since, retry.tries + 1));
        let requested = self.context.take_timeout().map(|timeout| Instant::now() + timeout);
        let due_at = requested
            .or_else(|| self.task.errors.retry_at(since, tries))
            .unwrap_or_else(|| Instant::now() + POLL_TIMEOUT * 2);

        tracing::warn!(task = %self.task.setup.id, %error, "put will be retried");
        self.task.setup.health.block(&error);
        if tries == 0 {
            let place = self.batch.first().map(|first| format!(" at {}@{}", first.origin, first.offset));
            self.task.report_state(
                State::Running,
                Some(format!("the task is retrying{}: {error}", place.unwrap_or_default())),
            );
        }
        TaskMetrics::add(&self.task.metrics.retries, 1);
        Ok(Some(PutRetry { due_at, since, tries }))
    }

    /// Applies the requests that the sink made through its context. Returns whether it requested a commit.
    fn apply_requests(&mut self, consumer: &mut Consumer) -> Result<bool> {
        let requests = self.context.take_requests();
        let assigned: HashSet<_> = consumer.assignment().into_iter().collect();
        for (partition, offset) in requests.offsets {
            if assigned.contains(&partition) {
                self.go_to(consumer, partition, offset)?;
            }
        }

        let only_assigned = |partitions: BTreeSet<TopicPartition>| -> Vec<TopicPartition> {
            partitions.into_iter().filter(|partition| assigned.contains(partition)).collect()
        };
        let (pause, resume) = (only_assigned(requests.pause), only_assigned(requests.resume));
        consumer.pause(&pause)?;
        consumer.resume(&resume)?;
        self.paused.retain(|partition| !resume.contains(partition));
        self.paused.extend(pause);
        Ok(requests.commit)
    }

    /// Commits the offsets that `pre_commit` returns, for all partitions or only these.
    async fn commit(&mut self, consumer: &mut Consumer, only: Option<&[TopicPartition]>) -> Result<()> {
        // No offset may be committed for a topic that was recreated since it was assigned.
        self.check_topics(consumer)?;
        let is_included = |partition: &TopicPartition| only.is_none_or(|only| only.contains(partition));
        let taken: SinkOffsets = self
            .taken
            .iter()
            .filter(|(partition, _)| is_included(partition))
            .map(|(partition, offset)| (partition.clone(), *offset))
            .collect();

        self.has_failed_flush = false;

        // An abandoned task has been given up by its watchdog, and must not write anything.
        if taken.is_empty() || self.task.watchdog.is_abandoned() {
            return Ok(());
        }

        let safe = match self.task.watchdog.call("flush", self.sink.pre_commit(taken)).await {
            Ok(safe) => safe,
            Err(error) if error.kind() == ErrorKind::Fatal => return Err(error),
            Err(error) => {
                TaskMetrics::add(&self.task.metrics.commit_failures, 1);
                tracing::warn!(task = %self.task.setup.id, %error, "the sink failed to flush; rewinding to the last committed offsets");
                self.has_failed_flush = true;
                self.task.setup.health.block(format_args!("its flush fails: {error}"));
                return self.rewind(consumer);
            }
        };

        let changed =
            safe.into_iter().filter(|(partition, offset)| self.committed.get(partition) != Some(offset));
        let changed: BTreeMap<_, _> = changed.collect();
        if changed.is_empty() {
            return Ok(());
        }

        // Partitions leave `skipped_ahead` once the destination has records of them. `to_commit` adds the leader epoch
        // of the consumer's position, by which a restarted task notices a truncated log.
        self.forget_written_skips().await;
        let consumed = consumer.consumed();
        let offsets: HashMap<_, _> = changed
            .iter()
            .map(|(partition, offset)| {
                let mut offset = positions::to_commit(*offset, consumed.get(partition));

                // The metadata marks an offset as the task's own. A partition that a user has moved ahead stays
                // unmarked until the destination has records of it.
                if self.skipped_ahead.contains(partition) {
                    offset.metadata.clear();
                }

                // `mark` adds when the sink began with the partition, for the warning about missed tombstones.
                (partition.clone(), self.tombstones.mark(partition, offset))
            })
            .collect();

        match consumer.commit_offsets(offsets).await {
            Ok(()) => {
                TaskMetrics::add(&self.task.metrics.commits, 1);
                self.task.setup.health.commit();
                self.committed.extend(changed);
            }
            Err(error) => {
                // Continue without this commit. Records may be redelivered, as after a crash.
                TaskMetrics::add(&self.task.metrics.commit_failures, 1);
                tracing::warn!(task = %self.task.setup.id, %error, "the offset commit failed");
            }
        }
        Ok(())
    }

    /// Seeks back to the last committed offsets.
    fn rewind(&mut self, consumer: &mut Consumer) -> Result<()> {
        for partition in consumer.assignment() {
            if let Some(offset) = self.committed.get(&partition) {
                self.go_to(consumer, partition, *offset)?;
            }
        }
        Ok(())
    }

    /// Seeks a partition, and discards the records that were read from it but not yet put.
    fn go_to(&mut self, consumer: &mut Consumer, partition: TopicPartition, offset: i64) -> Result<()> {
        consumer.seek(&partition, Offset(offset))?;
        self.batch.retain(|record| record.origin != partition);
        self.read.remove(&partition);
        self.written.remove(&partition);
        self.taken.insert(partition, offset);
        Ok(())
    }

    /// Prepares newly assigned partitions, and calls the sink's `open`.
    async fn open(&mut self, consumer: &mut Consumer, partitions: &[TopicPartition]) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }
        self.check_destinations().await?;
        self.seek_new_partitions(consumer, partitions).await?;
        for partition in partitions {
            let position = consumer.position(partition).await?;
            self.committed.insert(partition.clone(), position.0);
        }

        self.record_topics(consumer, partitions).await?;
        self.task.watchdog.call("open", self.sink.open(partitions)).await?;
        self.rewind_unwritten(consumer, partitions).await?;
        self.apply_requests(consumer).map(drop)
    }

    /// Commits revoked partitions, unless they are `lost` to another member, and calls the sink's `close`.
    async fn close(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
        lost: bool,
    ) -> Result<()> {
        self.batch.retain(|record| !partitions.contains(&record.origin));
        let committed = if lost { Ok(()) } else { self.commit(consumer, Some(partitions)).await };

        for partition in partitions {
            self.read.remove(partition);
            self.written.remove(partition);
            self.paused.remove(partition);
            self.skipped_ahead.remove(partition);
            self.taken.remove(partition);
            self.committed.remove(partition);
        }

        // A sink that commits to the group itself may have moved the offsets, so they are read again.
        if self.context.consumer().is_shared {
            let stored = consumer.committed(&consumer.assignment()).await?.into_iter();
            let stored = stored.filter_map(|(partition, committed)| Some((partition, committed?.offset.0)));
            self.context.consumer().committed = self.committed.clone().into_iter().chain(stored).collect();
        }
        committed.and(self.task.watchdog.call("close", self.sink.close(partitions)).await)
    }
}

/// Returns the bytes of a record that count against a quota.
fn size(record: &ConsumerRecord) -> usize {
    let headers =
        record.headers.iter().map(|header| header.key.len() + header.value.map_or(0, |value| value.len()));
    record.key.iter().chain(&record.value).map(|bytes| bytes.len()).chain(headers).sum()
}

/// Copies a consumed record for the dead letter queue.
fn dead_letter(record: &ConsumerRecord) -> Record {
    let mut dead_letter = Record::new("");
    (dead_letter.key, dead_letter.value) = (record.key.clone(), record.value.clone());
    dead_letter.timestamp = (record.timestamp >= 0).then_some(record.timestamp);
    dead_letter.headers = record.headers.iter().collect();
    dead_letter
}

/// The rebalance listener, which calls the sink's `open` and `close`.
struct Listener(Arc<Mutex<SinkState>>);

fn to_client_result(result: Result<()>) -> std::result::Result<(), client::Error> {
    result.map_err(|error| client::Error::Invalid(error.to_string()))
}

impl RebalanceListener for Listener {
    fn assigned<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move { to_client_result(self.0.lock().await.open(consumer, partitions).await) })
    }

    fn revoked<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(
            async move { to_client_result(self.0.lock().await.close(consumer, partitions, false).await) },
        )
    }

    fn lost<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move { to_client_result(self.0.lock().await.close(consumer, partitions, true).await) })
    }
}

struct Reporter {
    errors: Arc<ErrorHandler>,
    metrics: Arc<TaskMetrics>,
}

#[async_trait]
impl ErrantRecordReporter for Reporter {
    async fn report(&self, record: &SinkRecord, error: &Error) -> Result<()> {
        let origin = Some((&record.origin, record.offset));
        let bytes = || record.original.as_deref().map_or_else(|| as_text(&record.record), dead_letter);
        self.errors.skip(Stage::TaskPut, error.clone(), origin, bytes, &self.metrics).await
    }
}

/// Adds to a converter's error which setting chose the converter, and what the bytes look like.
fn unreadable(error: Error, record: &ConsumerRecord, part: Part) -> Error {
    let mut what = format!("{part}.converter cannot read the {part}");
    let header = part.consumed_header(&record.headers);
    if let Some(frame) = bytes_of(record, part).and_then(|bytes| registry_frame(bytes, header.as_deref())) {
        let format = if frame.body().starts_with(b"{\"") { "JSON Schema" } else { "Avro or Protobuf" };
        what += &format!(", which looks like {format} with the schema id {}", frame.id);
    }
    error.within(what)
}
