//! The traits that a connector implements. The worker calls their methods in declaration order.
//!
//! Each task has its own thread, so it may compute or block without affecting others. A task that panics, or
//! whose call exceeds `task.deadline.ms`, fails alone, with the reason in its status.

mod context;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use client::{RecordMetadata, TopicPartition};

pub use context::{
    ConnectorContext, ErrantRecordReporter, Progress, SinkTaskContext, SourceReports, SourceTaskContext,
    StoredOffsets,
};
pub use tables::{CapturedTable, RepairStep, Sweep, SweepOutcome, TopicState};

use crate::config::{Config, Properties, Validation};
use crate::error::Result;
use crate::record::{OffsetMap, SinkRecord, SourceRecord};

/// The offset of the next record to consume, per topic partition.
pub type SinkOffsets = BTreeMap<TopicPartition, i64>;

/// The offsets of a REST request to alter or reset offsets. `None` deletes an offset.
#[derive(Clone, Debug, PartialEq)]
pub enum OffsetChanges {
    /// Source partition and source offset.
    Source(Vec<(OffsetMap, Option<OffsetMap>)>),
    /// Offsets of the sink's consumer group.
    Sink(BTreeMap<TopicPartition, Option<i64>>),
}

/// Divides the work into tasks, and monitors the external system for changes that need a reconfiguration.
#[async_trait]
pub trait Connector: Send + Sync {
    /// Adds validation that the key definitions cannot express: invalid combinations, checks against the
    /// external system, and recommended values. It is called without `start`, and also with invalid values.
    async fn validate(&self, _validation: &mut Validation) {}

    /// Starts the connector. `config` is valid.
    ///
    /// # Errors
    /// Any error puts the connector into the FAILED state.
    async fn start(&mut self, _context: ConnectorContext, _config: &Config) -> Result<()> {
        Ok(())
    }

    /// Returns at most `tasks_max` task configurations. The list may be empty if there is no work.
    ///
    /// # Errors
    /// The call is retried if the error is retriable.
    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>>;

    /// Takes the topics that a source has written, and keeps only those that the source certainly does not write with
    /// these configs. `ottla status` warns if such a topic still has readers. The worker calls this without `start`,
    /// and the call must not block.
    fn keep_abandoned_topics(&self, _config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.clear();
    }

    /// Stops the connector. The connector's tasks have already stopped.
    async fn stop(&mut self) {}

    /// Validates offsets that are about to be stored for the stopped connector, and alters any that it
    /// manages externally. Returns false if it does not support this; the user is then told that externally
    /// managed offsets are unchanged.
    ///
    /// # Errors
    /// Offsets that the connector could not resume from.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(false)
    }

    /// Like [`Connector::alter_offsets`], for the deletion of all offsets. `changes` lists only those that the worker has.
    ///
    /// # Errors
    /// The externally managed offsets cannot be deleted.
    async fn reset_offsets(&self, config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        self.alter_offsets(config, changes).await
    }
}

/// Learns where a source's records were written, without making the task wait for each.
pub trait DeliveryListener: Send + Sync {
    /// Called by the producer for each acknowledged record that has an offset, in order for each Kafka partition. It must not block.
    fn delivered(&self, source_partition: &OffsetMap, source_offset: &OffsetMap, metadata: &RecordMetadata);
}

/// Reads from a source.
#[async_trait]
pub trait SourceTask: Send {
    /// Starts the task at the offsets that `context.offset(…)` returns.
    ///
    /// # Errors
    /// Retriable errors are retried within `errors.retry.timeout`; others fail the task.
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()>;

    /// Returns the next records, or none after waiting for about a second: commits and pauses happen between
    /// calls. The future is cancelled only when the task stops.
    ///
    /// # Errors
    /// After a retriable error, it is called again.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>>;

    /// Returns whether `poll` is retried after retriable errors without the limit of `errors.retry.timeout`.
    fn always_retries(&self) -> bool {
        false
    }

    /// Returns the listener for the records of the last poll.
    fn delivery_listener(&self) -> Option<std::sync::Arc<dyn DeliveryListener>> {
        None
    }

    /// Returns whether the worker should call [`SourceTask::commit_record`]. If so, each record stays in
    /// memory until it is acknowledged.
    fn wants_commit_record(&self) -> bool {
        false
    }

    /// Called when Kafka has acknowledged a record. The metadata is `None` if a transform or
    /// `errors.tolerance` dropped the record.
    ///
    /// # Errors
    /// Any error fails the task.
    fn commit_record(&mut self, _record: &SourceRecord, _metadata: Option<&RecordMetadata>) -> Result<()> {
        Ok(())
    }

    /// Called after these source offsets are committed. The source may discard the data before them.
    ///
    /// # Errors
    /// Errors are logged, and do not affect later commits.
    async fn commit(&mut self, _offsets: &[(std::sync::Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        Ok(())
    }

    /// Stops the task.
    async fn stop(&mut self) {}
}

/// Writes to a sink.
#[async_trait]
pub trait SinkTask: Send {
    /// Starts the task.
    ///
    /// # Errors
    /// Retriable errors are retried within `errors.retry.timeout`; others fail the task.
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()>;

    /// Returns whether the sink names or versions its output by Kafka offsets. If so, the worker fails the task
    /// when a topic is recreated, until the connector's offsets are reset.
    fn identifies_output_by_offsets(&self) -> bool {
        false
    }

    /// Returns whether the sink keeps a copy of a table, from which records delete rows. If so, a recreated topic is a finding
    /// until the offsets are reset, or until the destination is empty.
    fn applies_deletes(&self) -> bool {
        false
    }

    /// Tells what the destination of this record holds. The worker asks a sink that applies deletes, before it writes from a new topic.
    ///
    /// # Errors
    /// An error counts as [`DestinationContent::Unknown`].
    async fn destination_content(&mut self, _record: &SinkRecord) -> Result<DestinationContent> {
        Ok(DestinationContent::Unknown)
    }

    /// Returns whether JSON is read with the schema that its record's header names. A sink that writes JSON or text
    /// returns false, and gets dates and decimals as the topic has them. The worker asks once, after `start`.
    fn uses_schemas(&self) -> bool {
        true
    }

    /// Returns the name and id of each table or other destination that the sink has open. The id must change when the
    /// destination is recreated. The worker then fails the task until its offsets are reset, because the new
    /// destination lacks the earlier records.
    fn destinations(&self) -> Vec<(&str, &str)> {
        Vec::new()
    }

    /// Returns whether the sink implements [`Self::unwritten`]. If so, the worker fills a new or recreated destination
    /// from the start of the topics, instead of failing the task.
    fn fills_new_destinations(&self) -> bool {
        false
    }

    /// Returns those of the given open partitions of which a destination has no record. The worker reads these
    /// partitions from their start, unless a user has set their offsets.
    async fn unwritten(&mut self, _partitions: &[TopicPartition]) -> Result<Vec<TopicPartition>> {
        Ok(Vec::new())
    }

    /// Called when partitions are assigned. A sink that manages its own offsets seeks with
    /// `context.offset(…)`.
    ///
    /// # Errors
    /// Any error fails the task.
    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Writes records, or buffers them until `flush`. The batch may be empty. After a retriable error the
    /// same records are redelivered, except those marked with [`SinkTaskContext::written`].
    ///
    /// # Errors
    /// A non-retriable error fails the task. Use `context.report(…)` for a single bad record.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()>;

    /// Returns the bytes buffered between calls of `put`, which count towards `task.memory.max.bytes`.
    fn kept_bytes(&self) -> usize {
        0
    }

    /// Flushes buffered records. All records before `offsets` must be durable when it returns.
    ///
    /// # Errors
    /// On an error nothing is committed, and the consumer rewinds to the last commit.
    async fn flush(&mut self, _offsets: &SinkOffsets) -> Result<()> {
        Ok(())
    }

    /// Returns the offsets that are safe to commit. A sink that writes whole files returns those of its
    /// finished files.
    ///
    /// # Errors
    /// Those of [`SinkTask::flush`].
    async fn pre_commit(&mut self, offsets: SinkOffsets) -> Result<SinkOffsets> {
        self.flush(&offsets).await?;
        Ok(offsets)
    }

    /// Called when partitions are revoked, after `pre_commit`.
    ///
    /// # Errors
    /// Any error fails the task.
    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Stops the task.
    async fn stop(&mut self) {}
}

/// What a sink's destination holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DestinationContent {
    /// The sink cannot tell.
    Unknown,
    /// The destination has no rows, or does not exist.
    Empty,
    /// The destination has rows, whose origin is unknown.
    Rows,
    /// The destination has rows that this connector has written from a topic with this identity. That topic had the
    /// same name as the record's topic.
    RowsOf(crate::TopicIdentity),
}
