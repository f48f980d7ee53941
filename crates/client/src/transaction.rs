//! Transactions: atomic writes of records to many partitions, together with consumer group offsets.
//!
//! ```no_run
//! use client::{Consumer, Producer, Record};
//! use std::time::Duration;
//!
//! # async fn example(mut orders: Consumer) -> Result<(), client::TransactionError> {
//! let mut producer = Producer::builder("127.0.0.1:9092").transactional("invoices").await?;
//! loop {
//!     producer
//!         .process(&mut orders, Duration::from_secs(1), |order| {
//!             vec![Record::new("invoices").value(order.value.clone().unwrap_or_default())]
//!         })
//!         .await?;
//! }
//! # }
//! ```
//! Every transaction has its own producer epoch (KIP-890). A Produce request adds its partition to the
//! transaction implicitly, and a late request cannot be mistaken for part of the next transaction. This needs
//! `transaction.version` 2, the default in new clusters since Apache Kafka 4.0.
//!
//! Invariant: EndTxn commits a transaction only after every record that `send` accepted for it has been
//! acknowledged, so a committed transaction lacks none of them. A commit first flushes the producer, and
//! fails if a delivery failed or the producer rejected a record. A `send` that is cancelled, or refused
//! because an earlier `send_offsets` or `commit` did not complete, adds no record and does not prevent the
//! commit. The `streams` test `only_complete_transactions_commit` covers a record that the producer rejects,
//! not one whose delivery fails later. Only a record of `send_skippable` can be left out.

mod offsets;
mod state;

use std::collections::HashMap;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{Offset, ProducerEpoch, ProducerId, TopicId};
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;

use crate::consumer::{Consumer, GroupMetadata, OffsetAndMetadata};
use crate::coordinator_lookup::{Coordinator, CoordinatorType, is_coordinator_lost};
use crate::error::{Error, Result};
use crate::producer::{Callback, Delivery, Producer, ProducerIdAndEpoch, ProducerOptions};
use crate::record::{ConsumerRecord, Record, RecordMetadata, TopicPartition};
use state::{Operation, TransactionState};

/// The feature and minimum level at which every transaction has its own producer epoch (KIP-890).
const FEATURE: (&str, i16) = ("transaction.version", 2);

/// A transaction error, classified by how the caller can recover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The same call can be retried.
    #[error("{0}")]
    Retriable(Error),
    /// The transaction must be aborted. The next one may succeed.
    #[error("{0}")]
    Abortable(Error),
    /// The producer is unusable, for example because it was fenced or is not authorized.
    #[error("{0}")]
    Fatal(Error),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        match &error {
            Error::TimedOut(_) => Self::Retriable(error),
            Error::Unsupported(_) | Error::Closed => Self::Fatal(error),
            Error::Refused { code, .. } if is_fatal(*code) => Self::Fatal(error),
            _ if error.retriable() => Self::Retriable(error),
            _ => Self::Abortable(error),
        }
    }
}

fn is_fatal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::INVALID_TRANSACTION_TIMEOUT
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::UNSUPPORTED_VERSION
    )
}

/// Offsets in input partitions, each with the ID of its topic if that is known.
type Positions = HashMap<TopicPartition, (Option<TopicId>, Offset)>;

type TransactionResult<T> = std::result::Result<T, TransactionError>;

/// A transactional producer. Creating one fences all earlier producers with the same transactional ID.
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
    coordinator: Coordinator,
    id: String,
    producer_id_and_epoch: ProducerIdAndEpoch,
    /// The coordinator of each group whose offsets this producer has sent.
    groups: HashMap<String, Coordinator>,
    state: TransactionState,
    /// Where the consumer of `process` continues if the current transaction commits.
    pending_positions: Positions,
    /// Positions that were committed after their `process` call had been cancelled and had rewound the
    /// consumer.
    committed_positions: Positions,
}

/// An open transaction. A transaction that is dropped is aborted before the next one begins, unless
/// [`TransactionalProducer::current`] resumes it.
#[derive(Debug)]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
}

impl ProducerOptions {
    /// Connects and returns a transactional producer, like Java's `initTransactions`. This fences the
    /// previous producer with the same transactional ID and aborts its open transaction.
    ///
    /// # Errors
    /// If the options conflict, no broker responds in time, or the cluster's `transaction.version` is below
    /// 2.
    pub async fn transactional(self, id: impl Into<String>) -> TransactionResult<TransactionalProducer> {
        crate::Secured::from(self).transactional(id).await
    }
}

impl crate::Secured<ProducerOptions> {
    /// Like [`ProducerOptions::transactional`].
    pub async fn transactional(mut self, id: impl Into<String>) -> TransactionResult<TransactionalProducer> {
        let id = id.into();
        if id.is_empty() {
            return Err(TransactionError::Fatal(Error::Invalid("transactional.id is empty".to_owned())));
        }

        // A transaction needs the producer ID and sequence numbers of idempotence, so options that rule it out are
        // refused.
        self.idempotence = Some(true);

        let timeout_ms = i32::try_from(self.transaction_timeout.as_millis()).unwrap_or(i32::MAX);
        let producer = Producer::start(self, Some(id.clone())).await?;
        let cluster = producer.cluster().clone();

        let (feature, level) = FEATURE;
        if cluster.any_connection().await?.finalized(feature) < level {
            return Err(TransactionError::Fatal(Error::Unsupported(format!(
                "Transactions need a cluster whose {feature} is {level}: raise it with kafka-features."
            ))));
        }

        // The producer has no ID or epoch until `init_producer_id` gets them from the coordinator.
        let coordinator = Coordinator::new(cluster, CoordinatorType::Transaction, id.clone());
        let unassigned = ProducerIdAndEpoch { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
        let groups = HashMap::new();
        let mut transactional_producer = TransactionalProducer {
            producer,
            coordinator,
            id,
            producer_id_and_epoch: unassigned,
            groups,
            state: TransactionState::Ready,
            pending_positions: HashMap::new(),
            committed_positions: HashMap::new(),
        };
        transactional_producer.init_producer_id(timeout_ms).await?;
        Ok(transactional_producer)
    }
}

impl TransactionalProducer {
    /// Returns the transactional ID.
    pub fn transactional_id(&self) -> &str {
        &self.id
    }

    /// Returns the cluster handle that this producer uses.
    pub fn cluster(&self) -> &crate::Cluster {
        self.producer.cluster()
    }

    /// Returns the open transaction, if any, so that a caller need not hold a [`Transaction`] between sends.
    pub fn current(&mut self) -> Option<Transaction<'_>> {
        (self.state != TransactionState::Ready).then_some(Transaction { producer: self })
    }

    /// Begins a transaction. No request is sent before its first record or offsets.
    ///
    /// # Errors
    /// The same as [`Transaction::abort`], if the previous transaction was left open.
    pub async fn begin(&mut self) -> TransactionResult<Transaction<'_>> {
        self.finish_previous().await?;
        self.state = TransactionState::Empty;
        Ok(Transaction { producer: self })
    }

    /// Polls once, sends the records that `transform` returns for each input record, and commits them
    /// together with the group's offsets, for exactly-once processing. Returns the number of records
    /// processed. The consumer should use `read_committed`.
    ///
    /// Cancel safe: after a failed or dropped call, the next call reads the uncommitted records again.
    ///
    /// # Errors
    /// [`TransactionError::Fatal`] if the producer is fenced, [`TransactionError::Abortable`] if a retry
    /// cannot help (an oversized record, for example), and the consumer's errors. A transient failure returns
    /// `Ok(0)`.
    pub async fn process(
        &mut self,
        consumer: &mut Consumer,
        timeout: Duration,
        mut transform: impl FnMut(&ConsumerRecord) -> Vec<Record>,
    ) -> TransactionResult<usize> {
        // An earlier call may have left a transaction open. It is aborted, unless its commit has begun, which is then
        // completed.
        self.finish_previous().await?;
        // A commit that has just been completed may cover records that an earlier call rewound to.
        seek_all(consumer, &mut self.committed_positions);
        let records = consumer.poll(timeout).await?;
        if records.is_empty() {
            return Ok(0);
        }

        // Unless the transaction commits, dropping `rewind` moves the consumer back to these records.
        let mut rewind = Rewind { positions: first_offsets(consumer, &records), consumer };
        let written = self.begin().await?.write(rewind.consumer, &records, &mut transform).await;
        match written {
            Ok(()) => {
                // With no positions left, dropping `rewind` moves nothing.
                rewind.positions.clear();
                self.committed_positions.clear();
                Ok(records.len())
            }
            Err(error @ TransactionError::Fatal(_)) => Err(error),
            Err(TransactionError::Retriable(error) | TransactionError::Abortable(error)) => {
                self.finish_previous().await?;
                if !is_transient(&error) {
                    return Err(TransactionError::Abortable(error));
                }
                tracing::warn!(%error, "the transaction failed; its records are read again unless it committed");
                Ok(0)
            }
        }
    }

    /// Resends EndTxn for a commit whose outcome is unknown, and aborts any other open transaction.
    async fn finish_previous(&mut self) -> TransactionResult<()> {
        if self.state == TransactionState::Committing {
            match self.end(true).await {
                Err(TransactionError::Abortable(_)) => {}
                result => return result,
            }
        }
        self.end(false).await
    }

    /// Moves to the failed state after a delivery error, then checks that the operation is valid.
    fn check_operation(&mut self, operation: Operation) -> TransactionResult<()> {
        if self.state == TransactionState::Open
            && let Some(error) = self.producer.delivery_error()
        {
            self.state = TransactionState::Failed(error);
        }
        self.state.check_operation(operation)
    }

    /// Closes the producer. First completes a commit whose outcome is unknown, or aborts any other open
    /// transaction.
    ///
    /// # Errors
    /// The same as [`Transaction::abort`].
    pub async fn close(mut self) -> TransactionResult<()> {
        self.finish_previous().await?;
        self.producer.close().await.map_err(TransactionError::from)
    }

    async fn init_producer_id(&mut self, timeout_ms: i32) -> TransactionResult<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let coordinator = &self.coordinator;
        let response = self.producer.cluster().retry("asking for a producer id", || async {
            call_coordinator(coordinator, &request, |response| response.error_code).await
        });
        let response = response.await?;
        self.set_producer_id(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn set_producer_id(&mut self, id: i64, epoch: i16) {
        self.producer_id_and_epoch = ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(epoch) };
        self.producer.begin_epoch(self.producer_id_and_epoch);
    }

    /// Commits with EndTxn if `committed` is true, and otherwise aborts. The response carries the producer epoch for
    /// the next transaction.
    async fn end(&mut self, committed: bool) -> TransactionResult<()> {
        let operation = if committed { Operation::Commit } else { Operation::Abort };
        self.check_operation(operation)?;

        // No transaction is open, or nothing was sent in it, so the coordinator has nothing to end.
        if matches!(self.state, TransactionState::Ready | TransactionState::Empty) {
            self.on_ended(committed);
            return Ok(());
        }

        // An abort fails the batches that are still queued, so the flush below waits only for those in flight.
        if !committed {
            self.state = TransactionState::Aborting;
            self.producer.abort_queued_batches();
        }

        // A commit is checked again after the flush, which may have revealed a failed delivery.
        self.producer.flush().await;
        if committed {
            self.check_operation(operation)?;
            self.state = TransactionState::Committing;
        }

        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id_and_epoch.id.0,
            producer_epoch: self.producer_id_and_epoch.epoch.0,
            committed,
        };
        let (coordinator, action) = (&self.coordinator, if committed { "committing" } else { "aborting" });
        let response = self.producer.cluster().retry(action, || async {
            call_coordinator(coordinator, &request, |response| response.error_code).await
        });

        // A retriable error keeps the state, so that the call can be repeated. `fail` records any other error in the
        // state.
        let response = response.await.map_err(|error| self.state.fail(error))?;

        self.on_ended(committed);
        self.set_producer_id(response.producer_id, response.producer_epoch);
        Ok(())
    }

    /// Returns to the state between transactions, and remembers the input positions of a committed one.
    fn on_ended(&mut self, committed: bool) {
        self.state = TransactionState::Ready;
        let positions = std::mem::take(&mut self.pending_positions);
        if committed {
            self.committed_positions.extend(positions);
        }
    }
}

impl Transaction<'_> {
    /// Sends a record as part of the transaction; see [`Producer::send`].
    ///
    /// # Errors
    /// The same as [`Producer::send`]. After any error the transaction must be aborted.
    pub async fn send(&mut self, record: Record) -> TransactionResult<Delivery> {
        self.producer.check_operation(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send(record).await)
    }

    /// Like [`Transaction::send`], but with a callback instead of a future; see [`Producer::send_then`].
    ///
    /// # Errors
    /// The same as [`Producer::send`]. The callback is not called if this returns an error.
    pub async fn send_then(
        &mut self,
        record: Record,
        delivered: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> TransactionResult<()> {
        self.producer.check_operation(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send_then(record, delivered).await)
    }

    /// Like [`Transaction::send_then`], but the transaction can commit without the record if the broker finds it
    /// invalid. Call [`Transaction::flush`] and handle such records before the commit.
    ///
    /// # Errors
    /// The same as [`Producer::send`].
    #[doc(hidden)]
    pub async fn send_skippable(
        &mut self,
        record: Record,
        delivered: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> TransactionResult<()> {
        self.producer.check_operation(Operation::Send)?;
        let sent =
            self.producer.producer.send_inner(record, Some(Callback::Skippable(Box::new(delivered)))).await;
        self.producer.state.sent(sent.map(drop))
    }

    /// Waits until every record that was sent has a result.
    #[doc(hidden)]
    pub async fn flush(&mut self) {
        self.producer.producer.flush().await;
    }

    /// Like [`Transaction::send_then`], with one observer for many records.
    ///
    /// # Errors
    /// The same as [`Producer::send`].
    #[doc(hidden)]
    pub async fn send_observed(
        &mut self,
        record: Record,
        observer: std::sync::Arc<dyn crate::producer::BatchObserver>,
    ) -> TransactionResult<()> {
        self.producer.check_operation(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send_observed(record, observer).await)
    }

    /// Adds a consumer group's offsets to the transaction with TxnOffsetCommit, like Java's
    /// `sendOffsetsToTransaction`.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] if `group` describes a stale member or generation.
    pub async fn send_offsets(
        &mut self,
        offsets: HashMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
    ) -> TransactionResult<()> {
        let producer = &mut *self.producer;
        producer.check_operation(Operation::SendOffsets)?;
        if offsets.is_empty() {
            return Ok(());
        }

        producer.state = TransactionState::SendingOffsets;
        let cluster = producer.producer.cluster().clone();
        let coordinator = producer.groups.entry(group.group_id.clone()).or_insert_with(|| {
            Coordinator::new(cluster.clone(), CoordinatorType::Group, group.group_id.clone())
        });
        let request = offsets::request(&producer.id, producer.producer_id_and_epoch, group, offsets);
        let sent = cluster.retry("sending offsets to a transaction", || async {
            call_coordinator(coordinator, &request, offsets::first_error).await
        });

        sent.await.map_err(|error| producer.state.fail(error))?;
        producer.state = TransactionState::Open;
        Ok(())
    }

    /// Waits until every record is acknowledged, then commits the transaction. Can be called again after
    /// [`TransactionError::Retriable`].
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] if a record could not be delivered.
    pub async fn commit(&mut self) -> TransactionResult<()> {
        self.producer.end(true).await
    }

    /// Aborts the transaction. Records that have not been sent yet fail.
    ///
    /// # Errors
    /// [`TransactionError::Fatal`] if the producer was fenced, which has already aborted the transaction.
    pub async fn abort(&mut self) -> TransactionResult<()> {
        self.producer.end(false).await
    }

    /// Sends the output of `transform` for each record, adds the offsets after the records, and commits.
    async fn write(
        &mut self,
        consumer: &Consumer,
        records: &[ConsumerRecord],
        transform: &mut impl FnMut(&ConsumerRecord) -> Vec<Record>,
    ) -> TransactionResult<()> {
        let mut next_offsets = HashMap::new();
        for record in records {
            for output in transform(record) {
                self.send(output).await?;
            }
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            let next = OffsetAndMetadata {
                leader_epoch: record.leader_epoch,
                ..OffsetAndMetadata::new(record.offset.next())
            };
            next_offsets.insert(partition, next);
        }

        // If this call fails but its commit is completed later, `process` moves the consumer to these positions.
        let position = |(partition, next): (&TopicPartition, &OffsetAndMetadata)| {
            (partition.clone(), (consumer.polled_topic_id(partition), next.offset))
        };
        self.producer.pending_positions = next_offsets.iter().map(position).collect();

        if let Some(group) = consumer.group_metadata() {
            // TxnOffsetCommit has no topic IDs, so these offsets would apply to a re-created topic. Fresh metadata
            // shows which to leave out. An offset is kept if either the current ID or the polled one is unknown.
            let cluster = consumer.cluster();
            cluster.retry("asking for metadata", || cluster.force_refresh()).await?;
            let metadata = cluster.metadata();
            next_offsets.retain(|partition, _| {
                let current = metadata.topic_id(&partition.topic);
                current == TopicId::ZERO || consumer.polled_topic_id(partition).is_none_or(|id| id == current)
            });
            self.send_offsets(next_offsets, &group).await?;
        }

        self.commit().await
    }
}

/// Moves a consumer back to uncommitted records, also when the future that polled them is dropped.
struct Rewind<'a> {
    consumer: &'a mut Consumer,
    positions: Positions,
}

impl Drop for Rewind<'_> {
    fn drop(&mut self) {
        seek_all(self.consumer, &mut self.positions);
    }
}

/// Moves the consumer to these positions, and empties them.
fn seek_all(consumer: &mut Consumer, positions: &mut Positions) {
    for (partition, (topic_id, offset)) in positions.drain() {
        // A partition that has been revoked is skipped: its new owner starts at the committed offset.
        consumer.seek_in_topic(&partition, topic_id, offset);
    }
}

/// Returns whether the same records may succeed in a new transaction.
fn is_transient(error: &Error) -> bool {
    const CODES: [ErrorCode; 9] = [
        ErrorCode::ILLEGAL_GENERATION,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::STALE_MEMBER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE,
        ErrorCode::UNKNOWN_PRODUCER_ID,
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::INVALID_TXN_STATE,
    ];
    error.retriable()
        || matches!(error, Error::TimedOut(_))
        || error.code().is_some_and(|code| CODES.contains(&code))
}

/// Returns the first offset of each partition.
fn first_offsets(consumer: &Consumer, records: &[ConsumerRecord]) -> Positions {
    let mut first_offsets = HashMap::new();
    for record in records {
        let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
        first_offsets
            .entry(partition)
            .or_insert_with_key(|key| (consumer.polled_topic_id(key), record.offset));
    }
    first_offsets
}

/// Sends one request to a coordinator. Marks the coordinator unknown if the response says that it has moved.
pub(crate) async fn call_coordinator<R: crate::Call>(
    coordinator: &Coordinator,
    request: &R,
    code_of: impl Fn(&R::Response) -> ErrorCode,
) -> Result<R::Response> {
    let (node, connection) = coordinator.connection().await?;
    let response = connection.call(request, coordinator.request_timeout()).await?;
    let code = code_of(&response);
    if is_coordinator_lost(code) {
        coordinator.mark_unknown(node);
    }
    Error::check(code, None)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_says_what_can_be_done() {
        let check = |error: Error, expect: fn(&TransactionError) -> bool| {
            let error = TransactionError::from(error);
            assert!(expect(&error), "{error:?}");
        };
        let refused = |code| Error::refused(code, None);
        check(refused(ErrorCode::PRODUCER_FENCED), |error| matches!(error, TransactionError::Fatal(_)));
        check(refused(ErrorCode::CONCURRENT_TRANSACTIONS), |error| {
            matches!(error, TransactionError::Retriable(_))
        });
        check(refused(ErrorCode::TRANSACTION_ABORTABLE), |error| {
            matches!(error, TransactionError::Abortable(_))
        });
        check(refused(ErrorCode::ILLEGAL_GENERATION), |error| {
            matches!(error, TransactionError::Abortable(_))
        });
        check(Error::TimedOut(String::new()), |error| matches!(error, TransactionError::Retriable(_)));
        check(Error::Closed, |error| matches!(error, TransactionError::Fatal(_)));
    }
}
