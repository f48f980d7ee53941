//! A stream thread's producer: plain sends for at-least-once, or transactions that include the input offsets.
//!
//! ```text
//! at-least-once   send … send ──► flush ──► commit offsets
//! exactly-once    begin, send … send ──► add offsets to the transaction ──► commit it
//! ```
//! Invariant: when [`Output::commit`] returns `true`, all earlier sends are acknowledged and the offsets are
//! committed. With exactly-once, the two are atomic for `read_committed` consumers.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::sync::Mutex;
use client::producer::BatchObserver;
use client::{
    Cluster, OffsetAndMetadata, Producer, ProducerOptions, Record, RecordMetadata, TopicPartition,
    TransactionError, TransactionalProducer,
};

use super::membership::Membership;
use super::{Guarantee, Shared};
use crate::error::{Error, RecordPlace, Result};
use crate::error_handler::{Errors, Failed, OnError, Stage};
use crate::task::{PartitionCount, TaskId};
use crate::topic_limits::TopicLimits;

/// A stream thread's producer, with the errors of its deliveries.
pub(super) struct Output {
    writer: Writer,
    /// The first delivery error.
    undelivered: Arc<Mutex<Option<client::Error>>>,
    /// Records that are too large or invalid for their topic, and await the error handler's decision.
    rejected: Arc<Mutex<Vec<(TaskId, Record, client::Error)>>>,
    /// Copies of the records that may still be rejected, oldest first. This thread frees them, because freeing them in the callbacks
    /// would make the producer's thread contend for this thread's allocator arena.
    in_flight: VecDeque<Copies>,
    errors: Errors,
    topic_limits: TopicLimits,
}

/// Stores a delivery error, or passes on the last acknowledged record of a batch.
pub(super) type Observer = Arc<dyn BatchObserver>;

struct Reporter<F> {
    undelivered: Arc<Mutex<Option<client::Error>>>,
    delivered: F,
}

impl<F: Fn(&RecordMetadata) + Send + Sync> BatchObserver for Reporter<F> {
    fn on_delivery(&self, result: client::error::Result<RecordMetadata>) {
        match result {
            Ok(metadata) => (self.delivered)(&metadata),
            Err(error) => _ = self.undelivered.lock().get_or_insert(error),
        }
    }
}

/// Copies of up to [`COPIES_MAX`] sent records. The delivery callback of each of these records holds a reference.
type Copies = Arc<Mutex<Vec<(TaskId, Record)>>>;

const COPIES_MAX: usize = 64;

#[expect(clippy::large_enum_variant, reason = "a thread has one")]
enum Writer {
    Plain(Producer),
    Transactional {
        producer: TransactionalProducer,
        /// Kept to recreate the producer after its transaction timed out.
        options: client::Secured<ProducerOptions>,
        id: String,
    },
}

/// Unwraps the client error from a transaction error.
fn client_error(error: TransactionError) -> Error {
    let (TransactionError::Retriable(error)
    | TransactionError::Abortable(error)
    | TransactionError::Fatal(error)) = error;
    error.into()
}

impl Output {
    /// Creates the producer of thread `number`. This aborts any transaction left open by its previous run.
    pub(super) async fn open(shared: &Shared, number: usize) -> Result<Self> {
        let options = shared.options.producer()?;
        let writer = match shared.options.guarantee {
            Guarantee::AtLeastOnce => Writer::Plain(options.build().await?),
            Guarantee::ExactlyOnce => {
                let id = format!("{}-{}-{number}", shared.application_id(), shared.process.id);
                let producer = options.clone().transactional(&id).await.map_err(client_error)?;
                Writer::Transactional { producer, options, id }
            }
        };
        Ok(Self {
            writer,
            undelivered: Arc::default(),
            rejected: Arc::default(),
            in_flight: VecDeque::new(),
            errors: shared.options.errors.clone(),
            topic_limits: shared.topic_limits.clone(),
        })
    }

    /// Stores a copy of the record and returns its location. Frees the copies of delivered records.
    fn keep_copy(&mut self, task: TaskId, record: &Record) -> (Copies, usize) {
        let is_full = |copies: &Copies| copies.lock().len() == COPIES_MAX;
        if self.in_flight.back().is_none_or(is_full) {
            // Up to two finished chunks are freed for each new chunk, so that the allocator can reuse what is freed.
            for _ in 0..2 {
                self.in_flight.pop_front_if(|copies| Arc::strong_count(copies) == 1);
            }
            self.in_flight.push_back(Arc::new(Mutex::new(Vec::with_capacity(COPIES_MAX))));
        }

        let copies = self.in_flight[self.in_flight.len() - 1].clone();
        let mut records = copies.lock();
        records.push((task, record.clone()));
        let index = records.len() - 1;
        drop(records);
        (copies, index)
    }

    /// Returns the producer's cluster, which has the metadata of the topics that are written.
    fn cluster(&self) -> &Cluster {
        match &self.writer {
            Writer::Plain(producer) => producer.cluster(),
            Writer::Transactional { producer, .. } => producer.cluster(),
        }
    }

    /// Looks up partition counts for partitioners. The first lookup of a topic blocks the stream thread for its metadata.
    pub(super) fn partition_count(&self) -> PartitionCount {
        let (cluster, runtime) = (self.cluster().clone(), tokio::runtime::Handle::current());
        Arc::new(move |name| {
            if let Some(topic) = cluster.metadata().topics.get(name).filter(|topic| topic.error.is_none()) {
                return Ok(topic.partitions.len() as i32);
            }

            let (sender, receiver) = std::sync::mpsc::channel();
            let (cluster, name) = (cluster.clone(), name.to_owned());
            let deadline = tokio::time::Instant::now() + cluster.options().api_timeout;
            runtime.spawn(async move { sender.send(cluster.topic(&name, true, deadline).await) });
            Ok(receiver.recv().unwrap_or(Err(client::Error::Closed))?.partitions.len() as i32)
        })
    }

    /// Returns the first delivery error so far, unless the error handler skips its record.
    pub(super) async fn check_deliveries(&mut self) -> Result<()> {
        let rejected = std::mem::take(&mut *self.rejected.lock());
        for (task, record, error) in rejected {
            let failed = Failed {
                stage: Stage::Production,
                node: &record.topic,
                task: &task.to_string(),
                record: &RecordPlace { topic: record.topic.to_string(), partition: -1, offset: -1 },
                key: record.key.as_ref(),
                value: record.value.as_ref(),
                headers: &record.headers,
                error: &error,
            };

            let decision = self.errors.decide(&failed);
            if let Some(letter) = self.errors.dead_letter(&failed) {
                self.send_dead_letter(letter).await?;
            }
            if decision == OnError::Fail {
                return Err(error.into());
            }
            tracing::warn!(topic = &*record.topic, %error, "skipping a record that the broker rejected");
        }

        let undelivered = self.undelivered.lock().take();
        undelivered.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Waits for records in flight outside a transaction.
    pub(super) async fn flush(&self) {
        if let Writer::Plain(producer) = &self.writer {
            producer.flush().await;
        }
    }

    /// Returns an observer for any number of records. The observer is dropped when their deliveries have ended.
    pub(super) fn observer(&self, delivered: impl Fn(&RecordMetadata) + Send + Sync + 'static) -> Observer {
        Arc::new(Reporter { undelivered: self.undelivered.clone(), delivered })
    }

    /// Sends a record. `result_of` names the record's task if the error handler may skip the record. Records of
    /// internal topics and dead letters may not be skipped.
    pub(super) async fn send(
        &mut self,
        record: Record,
        result_of: Option<TaskId>,
        observer: Observer,
    ) -> Result<()> {
        if let Some(task) = result_of
            && self.may_skip(&record)
        {
            return self.send_skippable(record, task, observer).await;
        }
        match &mut self.writer {
            Writer::Plain(producer) => Ok(producer.send_observed(record, observer).await?),
            Writer::Transactional { producer, .. } => {
                open_transaction(producer).await?.send_observed(record, observer).await.map_err(client_error)
            }
        }
    }

    /// Returns whether the error handler could skip a rejection of this record, which then needs a copy. In a
    /// transaction only invalid records can be skipped, so copies are kept only for topics with schema validation.
    fn may_skip(&self, record: &Record) -> bool {
        let is_validated =
            || self.topic_limits.get(&*record.topic).is_some_and(|limits| limits.has_schema_validation);
        self.errors.handler.is_some() && (!self.is_exactly_once() || is_validated())
    }

    /// Sends a record and keeps a copy, which goes to the error handler if the broker rejects the record.
    async fn send_skippable(&mut self, record: Record, task: TaskId, observer: Observer) -> Result<()> {
        let (copies, index) = self.keep_copy(task, &record);
        let rejected = self.rejected.clone();
        let is_transactional = self.is_exactly_once();

        // The producer splits a batch on these errors, so they are known to be caused by this record.
        let is_record_error = move |code| {
            code == ErrorCode::INVALID_RECORD || (code == ErrorCode::MESSAGE_TOO_LARGE && !is_transactional)
        };
        let on_delivery_result = move |result: client::error::Result<RecordMetadata>| match result {
            Err(error) if error.code().is_some_and(is_record_error) => {
                let (task, record) = copies.lock()[index].clone();
                rejected.lock().push((task, record, error));
            }
            result => observer.on_delivery(result),
        };

        match &mut self.writer {
            Writer::Plain(producer) => Ok(producer.send_then(record, on_delivery_result).await?),
            Writer::Transactional { producer, .. } => open_transaction(producer)
                .await?
                .send_skippable(record, on_delivery_result)
                .await
                .map_err(client_error),
        }
    }

    pub(super) async fn send_dead_letter(&mut self, letter: Record) -> Result<()> {
        self.send(letter, None, self.observer(|_| ())).await
    }

    /// Commits the offsets and all sent records. Returns `false`, with no offsets committed, if a rebalance
    /// intervened.
    pub(super) async fn commit(
        &mut self,
        offsets: &HashMap<TopicPartition, OffsetAndMetadata>,
        membership: &Membership,
    ) -> Result<bool> {
        if !self.in_flight.is_empty()
            && let Writer::Transactional { producer, .. } = &mut self.writer
        {
            // The error handler decides on invalid records while the transaction can still be aborted.
            open_transaction(producer).await?.flush().await;
            self.check_deliveries().await?;
            self.in_flight.clear();
        }

        let committed = match &mut self.writer {
            Writer::Plain(_) => {
                // The second pass covers dead letters that the first one sent.
                for _ in 0..2 {
                    self.flush().await;
                    self.check_deliveries().await?;
                }
                self.in_flight.clear();
                if offsets.is_empty() {
                    Ok(())
                } else {
                    membership.commit(offsets).await.map_err(Error::from)
                }
            }
            Writer::Transactional { producer, .. } => {
                let ended = commit_transaction(producer, offsets, membership).await;
                // Prefer the delivery error: it is the cause of the failed commit.
                match self.undelivered.lock().take() {
                    Some(error) if ended.is_err() => return Err(error.into()),
                    _ => ended.map_err(client_error),
                }
            }
        };

        match committed {
            Ok(()) => Ok(true),
            Err(Error::Client(error)) if membership.note_rebalance_error(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether a failed commit aborts all work since the last one, so that tasks must restart from
    /// there.
    pub(super) fn is_exactly_once(&self) -> bool {
        matches!(self.writer, Writer::Transactional { .. })
    }

    /// Aborts the open transaction, if any. The next send begins a new one.
    pub(super) async fn abort_transaction(&mut self) -> Result<()> {
        let Writer::Transactional { producer, options, id } = &mut self.writer else { return Ok(()) };
        let aborted = match producer.current() {
            Some(mut transaction) => transaction.abort().await,
            None => Ok(()),
        };
        match aborted {
            Ok(()) => {}
            Err(TransactionError::Retriable(error)) => return Err(error.into()),
            Err(error) => {
                tracing::warn!(id, %error, "recreating the thread's transactional producer");
                *producer = options.clone().transactional(id.as_str()).await.map_err(client_error)?;
            }
        }

        self.undelivered.lock().take();
        self.rejected.lock().clear();
        self.in_flight.clear();
        Ok(())
    }
}

/// Returns the open transaction, or begins one.
async fn open_transaction(producer: &mut TransactionalProducer) -> Result<client::Transaction<'_>> {
    if producer.current().is_none() {
        Box::pin(producer.begin()).await.map_err(client_error)?;
    }
    Ok(producer.current().expect("a transaction is open"))
}

/// Adds the offsets to the transaction and commits it. If the outcome is unknown, the caller restarts from
/// the committed offsets.
async fn commit_transaction(
    producer: &mut TransactionalProducer,
    offsets: &HashMap<TopicPartition, OffsetAndMetadata>,
    membership: &Membership,
) -> Result<(), TransactionError> {
    if producer.current().is_none() {
        if offsets.is_empty() {
            return Ok(());
        }
        producer.begin().await?;
    }
    let Some(mut transaction) = producer.current() else { return Ok(()) };
    if !offsets.is_empty() {
        let group = membership.metadata().await;
        transaction.send_offsets(offsets.clone(), &group).await?;
    }
    transaction.commit().await
}

/// Returns whether restarting from the last commit may succeed: the cluster was unavailable or slow, or the
/// transaction timed out.
pub(super) fn is_transient(error: &Error) -> bool {
    is_unavailable(error) || is_aborted(error)
}

/// Returns whether the cluster was unavailable or slow.
pub(super) fn is_unavailable(error: &Error) -> bool {
    matches!(error, Error::Client(error) if error.retriable() || matches!(error, client::Error::TimedOut(_)))
}

/// Returns whether the error means that the transaction was aborted or the producer's state was lost.
fn is_aborted(error: &Error) -> bool {
    let Error::Client(error) = error else { return false };
    let ended = |code| {
        matches!(
            code,
            ErrorCode::PRODUCER_FENCED
                | ErrorCode::INVALID_PRODUCER_EPOCH
                | ErrorCode::INVALID_PRODUCER_ID_MAPPING
                | ErrorCode::INVALID_TXN_STATE
                | ErrorCode::TRANSACTION_ABORTABLE
                | ErrorCode::UNKNOWN_PRODUCER_ID
                | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        )
    };
    error.code().is_some_and(ended)
}
