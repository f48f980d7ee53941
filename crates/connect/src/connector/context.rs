//! The contexts through which connectors and tasks call their worker. Tests can create each without a worker.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base::sync::{Mutex, MutexGuard, RwLock};
use client::{GroupMetadata, TopicPartition};

use super::{CapturedTable, RepairStep, SweepOutcome, TopicState};
use crate::error::{Error, Result};
use crate::lease::Lease;
use crate::record::{ConnectRecord, OffsetMap, SinkRecord};
use crate::topic_identity::TopicIdentity;

/// A connector's stored source offsets, by source partition. Lookups ignore the order of a partition's
/// fields.
#[derive(Clone, Debug, Default)]
pub struct StoredOffsets {
    by_partition: Arc<RwLock<HashMap<String, (OffsetMap, OffsetMap)>>>,
}

impl StoredOffsets {
    /// Returns the offset stored for this source partition.
    pub fn get(&self, partition: &OffsetMap) -> Option<OffsetMap> {
        let all = self.by_partition.read();
        all.get(&canonical(partition)).map(|(_, offset)| offset.clone())
    }

    /// Returns the source partitions that have this field, with their offsets.
    fn with_field(&self, field: &str) -> Vec<(OffsetMap, OffsetMap)> {
        let all = self.by_partition.read();
        all.values().filter(|(partition, _)| partition.contains_key(field)).cloned().collect()
    }

    /// Returns all source partitions with their offsets.
    pub fn all(&self) -> Vec<(OffsetMap, OffsetMap)> {
        let all = self.by_partition.read();
        all.values().cloned().collect()
    }

    /// Returns the source partition with the field order in which it was first stored.
    pub(crate) fn as_stored(&self, partition: &OffsetMap) -> Option<OffsetMap> {
        let all = self.by_partition.read();
        all.get(&canonical(partition)).map(|(partition, _)| partition.clone())
    }

    /// Stores an offset, or deletes it for `None`.
    pub fn set(&self, partition: OffsetMap, offset: Option<OffsetMap>) {
        let mut all = self.by_partition.write();
        let key = canonical(&partition);
        match offset {
            Some(offset) => all.insert(key, (partition, offset)),
            None => all.remove(&key),
        };
    }
}

/// Returns a serialization that does not depend on field order.
fn canonical(map: &OffsetMap) -> String {
    let mut value = serde_json::Value::Object(map.clone());
    value.sort_all_objects();
    value.to_string()
}

/// A connector's pending requests to the worker.
#[derive(Debug, Default)]
pub(crate) struct ConnectorRequests {
    pub(crate) reconfigure: bool,
    pub(crate) error: Option<Error>,
}

/// A connector's interface to the worker.
#[derive(Clone, Debug, Default)]
pub struct ConnectorContext {
    /// The source offsets that the connector's tasks have committed.
    pub offsets: StoredOffsets,
    requests: Arc<Mutex<ConnectorRequests>>,
    request_added: Arc<tokio::sync::Notify>,
}

impl ConnectorContext {
    /// Creates a context with these stored offsets.
    pub fn new(offsets: StoredOffsets) -> Self {
        Self { offsets, ..Self::default() }
    }

    /// Asks the worker to call `task_configs` again, because the external system has changed.
    pub fn request_task_reconfiguration(&self) {
        self.requests.lock().reconfigure = true;
        self.request_added.notify_one();
    }

    /// Fails the connector with this error.
    pub fn raise_error(&self, error: Error) {
        self.requests.lock().error = Some(error);
        self.request_added.notify_one();
    }

    /// Waits until the connector makes a request. For tests of connectors.
    pub async fn asked(&self) {
        self.requests().await;
    }

    /// Waits for pending requests, and takes them.
    pub(crate) async fn requests(&self) -> ConnectorRequests {
        self.request_added.notified().await;
        std::mem::take(&mut *self.requests.lock())
    }
}

/// A source task's interface to the worker.
#[derive(Clone, Debug, Default)]
pub struct SourceTaskContext {
    offsets: StoredOffsets,
    progress: Arc<Mutex<Option<Progress>>>,
    cluster_id: String,
    preview: bool,
    tolerates: bool,
    is_transactional: bool,
    reports: Arc<Mutex<SourceReports>>,
    delivered_polls: Arc<AtomicU64>,
    topics_with_records: Arc<Mutex<BTreeSet<Arc<str>>>>,
    topic_states: Arc<Mutex<BTreeMap<Arc<str>, TopicState>>>,
    sweep_outcome: Arc<Mutex<Option<SweepOutcome>>>,
}

/// What a source task has reported during a poll, beside its records.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SourceReports {
    /// From [`SourceTaskContext::reject`].
    pub rejected: Vec<(ConnectRecord, Error)>,
    /// From [`SourceTaskContext::advance`].
    pub offsets: Vec<(Arc<OffsetMap>, OffsetMap)>,
    /// From [`SourceTaskContext::report_silence`].
    pub silence: Option<(Duration, String)>,
    /// From [`SourceTaskContext::declare_table`].
    pub tables: Vec<CapturedTable>,
    /// From [`SourceTaskContext::report_loading`].
    pub is_loading: bool,
    /// From [`SourceTaskContext::repair`].
    pub repair: Option<RepairStep>,
}

/// The progress of a finite operation, such as a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The operation, such as `snapshot of public.orders`.
    pub what: String,
    /// The amount completed.
    pub done: u64,
    /// The total amount, if known.
    pub total: Option<u64>,
}

impl SourceTaskContext {
    /// Creates a context with these stored offsets.
    pub fn new(offsets: StoredOffsets) -> Self {
        Self { offsets, ..Self::default() }
    }

    /// Returns a clone with other stored offsets.
    pub(crate) fn with_offsets(&self, offsets: StoredOffsets) -> Self {
        Self { offsets, ..self.clone() }
    }

    /// Sets the id of the Kafka cluster that the task writes to.
    pub fn in_cluster(self, cluster_id: String) -> Self {
        Self { cluster_id, ..self }
    }

    /// Returns the id of the Kafka cluster that the task writes to. It is empty in a preview.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Creates the context of a preview: see [`SourceTaskContext::is_preview`].
    pub fn for_preview() -> Self {
        Self { preview: true, ..Self::default() }
    }

    /// Returns whether this is a preview. If so, the task must create no state in the source, such as a
    /// replication slot.
    pub fn is_preview(&self) -> bool {
        self.preview
    }

    /// Reports the task's progress. `None` clears it.
    pub fn progress(&self, progress: Option<Progress>) {
        *self.progress.lock() = progress;
    }

    /// Sets whether [`reject`](Self::reject) skips records, as `errors.tolerance=all` does.
    pub fn tolerating(self, tolerates: bool) -> Self {
        Self { tolerates, ..self }
    }

    pub(crate) fn in_transactions(self, is_transactional: bool) -> Self {
        Self { is_transactional, ..self }
    }

    /// Returns how many records a poll should have at most, if the settings allow `limit`. A small poll is serialized while it is still
    /// in the CPU's cache. With exactly-once delivery it would also be a small transaction.
    pub fn poll_records(&self, limit: usize) -> usize {
        const CACHED_RECORDS: usize = 128;
        if self.is_transactional { limit } else { limit.min(CACHED_RECORDS) }
    }

    /// Reports input that cannot be read. `record` identifies it in the dead letter queue. On `Ok`, continue with the next record.
    ///
    /// # Errors
    /// `error` itself, unless it is a data error and errors are tolerated.
    pub fn reject(&self, record: ConnectRecord, error: Error) -> Result<()> {
        if !self.tolerates || error.kind() != crate::ErrorKind::Data {
            return Err(error);
        }
        self.reports.lock().rejected.push((record, error));
        Ok(())
    }

    /// Stores an offset without a record, once all records up to and including those of the current poll are delivered.
    pub fn advance(&self, partition: Arc<OffsetMap>, offset: OffsetMap) {
        self.reports.lock().offsets.push((partition, offset));
    }

    /// Asks the worker to create a table's topic before it sends the records of the current poll. If the table has a
    /// key, the topic is compacted, and SQL lists the table. Call this again when the columns change.
    pub fn declare_table(&self, table: CapturedTable) {
        self.reports.lock().tables.push(table);
    }

    /// Reports that the current poll is part of a snapshot, so that the declared tables still lack rows. SQL passes
    /// that on to the readers of these tables.
    pub fn report_loading(&self) {
        self.reports.lock().is_loading = true;
    }

    /// Returns whether the topic of a table had records when an earlier poll of this task first declared it, or probed it.
    pub fn had_records(&self, topic: &str) -> bool {
        self.topics_with_records.lock().contains(topic)
    }

    pub(crate) fn note_records(&self, topic: Arc<str>) {
        self.topics_with_records.lock().insert(topic);
    }

    /// Returns the state of a topic, which the worker looks up every few seconds from the first call on.
    pub fn topic_state(&self, topic: &str) -> TopicState {
        self.topic_states.lock().entry(topic.into()).or_default().clone()
    }

    pub(crate) fn topic_states(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, TopicState>> {
        self.topic_states.lock()
    }

    /// Asks the worker to take a step of a table's repair between this poll and the next. Each poll may ask for at
    /// most one step.
    pub fn repair(&self, step: RepairStep) {
        let earlier = self.reports.lock().repair.replace(step);
        assert!(earlier.is_none(), "a poll has one step of a repair");
    }

    /// Takes the outcome of the sweep that the last poll has asked for. By then, Kafka has acknowledged the sweep's
    /// deletes.
    pub fn take_sweep_outcome(&self) -> Option<SweepOutcome> {
        self.sweep_outcome.lock().take()
    }

    pub(crate) fn set_sweep_outcome(&self, outcome: SweepOutcome) {
        *self.sweep_outcome.lock() = Some(outcome);
    }

    /// Returns all source partitions of the connector, with their stored offsets.
    pub fn all_offsets(&self) -> Vec<(OffsetMap, OffsetMap)> {
        self.offsets.all()
    }

    /// Returns the connector's source partitions that have this field, with the offsets that are stored now.
    pub fn offsets_with(&self, field: &str) -> Vec<(OffsetMap, OffsetMap)> {
        self.offsets.with_field(field)
    }

    /// Reports, during a poll, how long ago the source last heard from its external system, and the likely cause of
    /// the silence. After a minute, the silence is a problem in `ottla status`. A poll that succeeds without this call
    /// counts as contact.
    pub fn report_silence(&self, duration: Duration, cause: impl Into<String>) {
        self.reports.lock().silence = Some((duration, cause.into()));
    }

    /// Takes the reports so far. The worker calls this after each poll.
    pub fn take_reports(&self) -> SourceReports {
        std::mem::take(&mut *self.reports.lock())
    }

    /// Returns how many non-empty polls, counted from the first, are delivered to Kafka. In a transaction
    /// they count only after its commit.
    pub fn delivered_polls(&self) -> u64 {
        self.delivered_polls.load(Ordering::Relaxed)
    }

    /// Counts more polls as delivered. The worker calls this, and so may the test of a source.
    pub fn add_delivered_polls(&self, count: u64) {
        self.delivered_polls.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn offsets(&self) -> &StoredOffsets {
        &self.offsets
    }

    /// Returns the progress that the task last reported.
    pub fn last_progress(&self) -> Option<Progress> {
        self.progress.lock().clone()
    }

    /// Returns the stored offset of a source partition, or `None` if it has none.
    pub fn offset(&self, source_partition: &OffsetMap) -> Option<OffsetMap> {
        self.offsets.get(source_partition)
    }
}

/// Handles records that a sink cannot write (KIP-610).
#[async_trait]
pub trait ErrantRecordReporter: Send + Sync {
    /// Applies `errors.tolerance` to the record, and writes it to the dead letter queue if there is one.
    ///
    /// # Errors
    /// Errors are not tolerated, or the write to the dead letter queue failed.
    async fn report(&self, record: &SinkRecord, error: &Error) -> Result<()>;
}

/// A sink task's pending requests to the worker.
#[derive(Debug, Default)]
pub(crate) struct SinkRequests {
    pub(crate) offsets: BTreeMap<TopicPartition, i64>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) commit: bool,
    pub(crate) pause: BTreeSet<TopicPartition>,
    pub(crate) resume: BTreeSet<TopicPartition>,
}

/// A sink task's interface to the worker.
#[derive(Clone, Default)]
pub struct SinkTaskContext {
    requests: Arc<Mutex<SinkRequests>>,
    reporter: Option<Arc<dyn ErrantRecordReporter>>,
    written: Arc<Mutex<super::SinkOffsets>>,
    consumer: Arc<Mutex<ConsumerState>>,
}

/// What the worker knows about a sink's consumer.
#[derive(Default)]
pub(crate) struct ConsumerState {
    pub(crate) topics: HashMap<Arc<str>, TopicIdentity>,
    pub(crate) group: Option<GroupMetadata>,
    pub(crate) detects_formats: bool,
    pub(crate) lease: Lease,
    /// Whether the sink can commit offsets to the group itself.
    pub(crate) is_shared: bool,
    /// Where each assigned partition would restart, as of the last call of `close`. It is filled only if `is_shared`
    /// is set.
    pub(crate) committed: super::SinkOffsets,
}

impl SinkTaskContext {
    /// Returns the identity of a topic whose records the task has received. It does not change while the task runs.
    pub fn topic_identity(&self, topic: &str) -> Option<TopicIdentity> {
        self.consumer().topics.get(topic).cloned()
    }

    /// Sets the identity of a topic. The worker calls this, and so may the test of a sink.
    pub fn set_topic_identity(&self, topic: &str, identity: TopicIdentity) {
        self.consumer().topics.insert(topic.into(), identity);
    }

    /// Returns whether the worker detects the format of each value, because no converter was chosen.
    pub fn detects_formats(&self) -> bool {
        self.consumer().detects_formats
    }

    /// Checks that no other worker runs the task. A sink calls it just before a write that replaces a value becomes final.
    ///
    /// # Errors
    /// A retriable error, if the worker has been out of contact with its group for a session timeout.
    #[doc(hidden)]
    pub fn check_lease(&self) -> Result<()> {
        self.consumer().lease.check()
    }

    pub(crate) fn consumer(&self) -> MutexGuard<'_, ConsumerState> {
        self.consumer.lock()
    }

    /// Creates a context with an errant record reporter.
    pub fn new(reporter: Arc<dyn ErrantRecordReporter>) -> Self {
        Self { reporter: Some(reporter), ..Self::default() }
    }

    /// Seeks the partition to `offset`, regardless of the committed offset.
    pub fn offset(&self, partition: TopicPartition, offset: i64) {
        self.requests.lock().offsets.insert(partition, offset);
    }

    /// Sets the backoff before records are redelivered after the next retriable error.
    pub fn timeout(&self, timeout: Duration) {
        self.requests.lock().timeout = Some(timeout);
    }

    /// Requests an offset commit before `offset.flush.interval.ms` elapses.
    pub fn request_commit(&self) {
        self.requests.lock().commit = true;
    }

    /// Pauses consumption of these partitions until `resume`.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        let mut requests = self.requests.lock();
        for partition in partitions {
            requests.resume.remove(partition);
            requests.pause.insert(partition.clone());
        }
    }

    /// Resumes consumption of these partitions.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        let mut requests = self.requests.lock();
        for partition in partitions {
            requests.pause.remove(partition);
            requests.resume.insert(partition.clone());
        }
    }

    /// Reports a bad record. On `Ok` it counts as handled, and the task continues with the next.
    ///
    /// # Errors
    /// `error` itself if errors are not tolerated. The task should return it from `put`.
    pub async fn report(&self, record: &SinkRecord, error: Error) -> Result<()> {
        match &self.reporter {
            Some(reporter) => reporter.report(record, &error).await,
            None => Err(error),
        }
    }

    /// Marks a record and all before it in its partition as durably written. If the current `put` then fails, the worker commits
    /// them and does not deliver them again.
    pub fn written(&self, record: &SinkRecord) {
        self.written.lock().insert(record.origin.clone(), record.offset + 1);
    }

    pub(crate) fn take_written(&self) -> super::SinkOffsets {
        std::mem::take(&mut *self.written.lock())
    }

    pub(crate) fn take_timeout(&self) -> Option<Duration> {
        self.requests.lock().timeout.take()
    }

    pub(crate) fn take_requests(&self) -> SinkRequests {
        std::mem::take(&mut *self.requests.lock())
    }
}

impl fmt::Debug for SinkTaskContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SinkTaskContext").field("requests", &self.requests).finish_non_exhaustive()
    }
}
