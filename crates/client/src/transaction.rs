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
//! Invariant: a transaction commits only after every record sent in it is acknowledged. A commit flushes the
//! producer, and fails if any record of the transaction failed.

mod offsets;
mod state;

use std::collections::HashMap;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{Offset, ProducerEpoch, ProducerId};
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;

use crate::consumer::{Consumer, GroupMetadata, OffsetAndMetadata};
use crate::coordinator::{Coordinator, CoordinatorType, is_coordinator_lost};
use crate::error::{Error, Result};
use crate::producer::{Delivery, Identity, Producer, ProducerOptions};
use crate::record::{ConsumerRecord, Record, RecordMetadata, TopicPartition};
use state::{Operation, State};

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

type Outcome<T> = std::result::Result<T, TransactionError>;

/// A transactional producer. Creating one fences all earlier producers with the same transactional ID.
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
    coordinator: Coordinator,
    id: String,
    identity: Identity,
    groups: HashMap<String, Coordinator>,
    state: State,
    /// Where the consumer of `process` continues if the current transaction commits.
    pending_positions: HashMap<TopicPartition, Offset>,
    /// Positions that were committed after their `process` call had been cancelled and had rewound the consumer.
    committed_positions: HashMap<TopicPartition, Offset>,
}

/// An open transaction. If it is dropped, it is aborted before the next one begins, unless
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
    pub async fn transactional(self, id: impl Into<String>) -> Outcome<TransactionalProducer> {
        crate::Secured::from(self).transactional(id).await
    }
}

impl crate::Secured<ProducerOptions> {
    /// Like [`ProducerOptions::transactional`].
    pub async fn transactional(mut self, id: impl Into<String>) -> Outcome<TransactionalProducer> {
        let id = id.into();
        if id.is_empty() {
            return Err(TransactionError::Fatal(Error::Invalid("transactional.id is empty".to_owned())));
        }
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
        let coordinator = Coordinator::new(cluster, CoordinatorType::Transaction, id.clone());
        let none = Identity { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
        let groups = HashMap::new();
        let mut own = TransactionalProducer {
            producer,
            coordinator,
            id,
            identity: none,
            groups,
            state: State::Ready,
            pending_positions: HashMap::new(),
            committed_positions: HashMap::new(),
        };
        own.begin_epoch(timeout_ms).await?;
        Ok(own)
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
        (self.state != State::Ready).then_some(Transaction { producer: self })
    }

    /// Begins a transaction. No request is sent before its first record or offsets.
    ///
    /// # Errors
    /// The same as [`Transaction::abort`], if the previous transaction was left open.
    pub async fn begin(&mut self) -> Outcome<Transaction<'_>> {
        self.finish_previous().await?;
        self.state = State::Empty;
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
    ) -> Outcome<usize> {
        self.finish_previous().await?;
        seek_all(consumer, &mut self.committed_positions);
        let records = consumer.poll(timeout).await?;
        if records.is_empty() {
            return Ok(0);
        }
        let mut rewind = Rewind { consumer, positions: firsts(&records) };
        let written = self.begin().await?.write(rewind.consumer, &records, &mut transform).await;
        match written {
            Ok(()) => {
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

    /// Completes a commit whose outcome is unknown, and aborts any other open transaction.
    async fn finish_previous(&mut self) -> Outcome<()> {
        if self.state == State::Committing {
            match self.end(true).await {
                Err(TransactionError::Abortable(_)) => {}
                result => return result,
            }
        }
        self.end(false).await
    }

    /// Moves to the failed state after a delivery error, then checks that the operation is valid.
    fn permit(&mut self, operation: Operation) -> Outcome<()> {
        if self.state == State::Open
            && let Some(error) = self.producer.lost()
        {
            self.state = State::Failed(error);
        }
        self.state.permit(operation)
    }

    /// Closes the producer. First completes a commit whose outcome is unknown, or aborts any other open
    /// transaction.
    ///
    /// # Errors
    /// The same as [`Transaction::abort`].
    pub async fn close(mut self) -> Outcome<()> {
        self.finish_previous().await?;
        self.producer.close().await.map_err(TransactionError::from)
    }

    async fn begin_epoch(&mut self, timeout_ms: i32) -> Outcome<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let coordinator = &self.coordinator;
        let answer = self.producer.cluster().retry("asking for a producer id", || async {
            ask(coordinator, &request, |answer| answer.error_code).await
        });
        let answer = answer.await?;
        self.identify(answer.producer_id, answer.producer_epoch);
        Ok(())
    }

    fn identify(&mut self, id: i64, epoch: i16) {
        self.identity = Identity { id: ProducerId(id), epoch: ProducerEpoch(epoch) };
        self.producer.begin_epoch(self.identity);
    }

    /// Commits or aborts with EndTxn. The response carries the producer epoch for the next transaction.
    async fn end(&mut self, committed: bool) -> Outcome<()> {
        let operation = if committed { Operation::Commit } else { Operation::Abort };
        self.permit(operation)?;
        if matches!(self.state, State::Ready | State::Empty) {
            self.ended(committed);
            return Ok(());
        }
        if !committed {
            self.state = State::Aborting;
            self.producer.give_up();
        }
        self.producer.flush().await;
        if committed {
            self.permit(operation)?;
            self.state = State::Committing;
        }
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            committed,
        };
        let (coordinator, doing) = (&self.coordinator, if committed { "committing" } else { "aborting" });
        let answer = self
            .producer
            .cluster()
            .retry(doing, || async { ask(coordinator, &request, |answer| answer.error_code).await });
        let response = answer.await.map_err(|error| self.state.fail(error))?;
        self.ended(committed);
        self.identify(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn ended(&mut self, committed: bool) {
        self.state = State::Ready;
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
    pub async fn send(&mut self, record: Record) -> Outcome<Delivery> {
        self.producer.permit(Operation::Send)?;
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
    ) -> Outcome<()> {
        self.producer.permit(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send_then(record, delivered).await)
    }

    /// Adds a consumer group's offsets to the transaction, like Java's `sendOffsetsToTransaction`.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] if `group` describes a stale member or generation.
    pub async fn send_offsets(
        &mut self,
        offsets: HashMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
    ) -> Outcome<()> {
        let own = &mut *self.producer;
        own.permit(Operation::SendOffsets)?;
        if offsets.is_empty() {
            return Ok(());
        }
        own.state = State::SendingOffsets;
        let cluster = own.producer.cluster().clone();
        let coordinator = own.groups.entry(group.group_id.clone()).or_insert_with(|| {
            Coordinator::new(cluster.clone(), CoordinatorType::Group, group.group_id.clone())
        });
        let request = offsets::request(&own.id, own.identity, group, offsets);
        let sent = cluster.retry("sending offsets to a transaction", || async {
            ask(coordinator, &request, offsets::first_error).await
        });
        sent.await.map_err(|error| own.state.fail(error))?;
        own.state = State::Open;
        Ok(())
    }

    /// Waits until every record is acknowledged, then commits the transaction. Can be called again after
    /// [`TransactionError::Retriable`].
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] if a record could not be delivered.
    pub async fn commit(&mut self) -> Outcome<()> {
        self.producer.end(true).await
    }

    /// Aborts the transaction. Records that have not been sent yet fail.
    ///
    /// # Errors
    /// [`TransactionError::Fatal`] if the producer was fenced, which has already aborted the transaction.
    pub async fn abort(&mut self) -> Outcome<()> {
        self.producer.end(false).await
    }

    async fn write(
        &mut self,
        consumer: &Consumer,
        records: &[ConsumerRecord],
        transform: &mut impl FnMut(&ConsumerRecord) -> Vec<Record>,
    ) -> Outcome<()> {
        let mut read = HashMap::new();
        for record in records {
            for made in transform(record) {
                self.send(made).await?;
            }
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            let next = OffsetAndMetadata {
                leader_epoch: record.leader_epoch,
                ..OffsetAndMetadata::new(record.offset.next())
            };
            read.insert(partition, next);
        }
        self.producer.pending_positions =
            read.iter().map(|(partition, next)| (partition.clone(), next.offset)).collect();
        if let Some(group) = consumer.group_metadata() {
            self.send_offsets(read, &group).await?;
        }
        self.commit().await
    }
}

/// Moves a consumer back to uncommitted records, also when the future that polled them is dropped.
struct Rewind<'a> {
    consumer: &'a mut Consumer,
    positions: HashMap<TopicPartition, Offset>,
}

impl Drop for Rewind<'_> {
    fn drop(&mut self) {
        seek_all(self.consumer, &mut self.positions);
    }
}

fn seek_all(consumer: &mut Consumer, positions: &mut HashMap<TopicPartition, Offset>) {
    for (partition, offset) in positions.drain() {
        // The new owner of a revoked partition starts at the committed offset.
        let _ = consumer.seek(&partition, offset);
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
fn firsts(records: &[ConsumerRecord]) -> HashMap<TopicPartition, Offset> {
    let mut firsts = HashMap::new();
    for record in records {
        let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
        firsts.entry(partition).or_insert(record.offset);
    }
    firsts
}

/// Sends one request to a coordinator. Marks the coordinator unknown if the response says that it has moved.
pub(crate) async fn ask<R: crate::Call>(
    coordinator: &Coordinator,
    request: &R,
    code_of: impl Fn(&R::Response) -> ErrorCode,
) -> Result<R::Response> {
    let (node, connection) = coordinator.connection().await?;
    let answer = connection.call(request, coordinator.request_timeout()).await?;
    let code = code_of(&answer);
    if is_coordinator_lost(code) {
        coordinator.lost(node);
    }
    Error::check(code, None)?;
    Ok(answer)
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
