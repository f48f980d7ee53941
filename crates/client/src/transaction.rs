//! Transactions: records to many partitions, and how far a group has read, all of them or none.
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
//! Every transaction has an epoch of its own (KIP-890): partitions take part by being written to, and the end of one
//! transaction can never be taken for that of the next. The cluster's `transaction.version` must be 2 for that, as it is in
//! new clusters from Apache Kafka 4.0 on.
//!
//! Invariant: a transaction is committed only when every record that was sent in it is acknowledged.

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

/// The feature that says how transactions end, and its level from which on each has an epoch of its own.
const FEATURE: (&str, i16) = ("transaction.version", 2);

/// What went wrong with a transaction, sorted by what can be done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The same call may be made again.
    #[error("{0}")]
    Retriable(Error),
    /// The transaction can only be aborted; the next one may succeed.
    #[error("{0}")]
    Abortable(Error),
    /// This producer is of no use any more: another one has its transactional id, or it may not do what it wants.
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

/// A producer whose records are part of transactions. Only the newest one with the same transactional id can write.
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

/// A transaction under way. One that is dropped is aborted before the next one begins, unless
/// [`TransactionalProducer::current`] takes it up again.
#[derive(Debug)]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
}

impl ProducerOptions {
    /// Connects and gives a producer of transactions. Whoever had the transactional id before is fenced, and the transaction
    /// aborted that it left open.
    ///
    /// # Errors
    /// Options that do not fit together, no server that answers in time, or a cluster whose `transaction.version` is below 2.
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
    /// Its transactional id.
    pub fn transactional_id(&self) -> &str {
        &self.id
    }

    /// The cluster that it writes to.
    pub fn cluster(&self) -> &crate::Cluster {
        self.producer.cluster()
    }

    /// The transaction that was begun and has not ended, for programs that do other things between its records.
    pub fn current(&mut self) -> Option<Transaction<'_>> {
        (self.state != State::Ready).then_some(Transaction { producer: self })
    }

    /// Begins a transaction. Nothing is asked of the cluster before its first record.
    ///
    /// # Errors
    /// Those of [`Transaction::abort`], when the transaction before was dropped.
    pub async fn begin(&mut self) -> Outcome<Transaction<'_>> {
        self.finish_previous().await?;
        self.state = State::Empty;
        Ok(Transaction { producer: self })
    }

    /// Polls once, sends what `transform` returns for each record, and commits that together with the group's offsets, so that every
    /// record has its effect once. Returns the number of records processed. The consumer should use `read_committed`.
    ///
    /// Cancel safe: after a failed or dropped call, the next call reads the uncommitted records again.
    ///
    /// # Errors
    /// [`TransactionError::Fatal`] if the producer is fenced, [`TransactionError::Abortable`] if a retry cannot help (an oversized
    /// record, for example), and the consumer's errors. A transient failure returns `Ok(0)`.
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

    /// Fails unless the operation is valid now, delivery errors included.
    fn permit(&mut self, operation: Operation) -> Outcome<()> {
        if self.state == State::Open
            && let Some(error) = self.producer.lost()
        {
            self.state = State::Failed(error);
        }
        self.state.permit(operation)
    }

    /// Ends what is open, and waits until all is done.
    ///
    /// # Errors
    /// Those of [`Transaction::abort`].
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

    /// Tells the coordinator how the transaction ends; the answer brings the epoch of the next one.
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
    /// Those of [`Producer::send`]. After any of them the transaction can only be aborted.
    pub async fn send(&mut self, record: Record) -> Outcome<Delivery> {
        self.producer.permit(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send(record).await)
    }

    /// The same with a callback instead of a future; see [`Producer::send_then`].
    ///
    /// # Errors
    /// Those of [`Producer::send`]; the callback is not called then.
    pub async fn send_then(
        &mut self,
        record: Record,
        delivered: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> Outcome<()> {
        self.producer.permit(Operation::Send)?;
        self.producer.state.sent(self.producer.producer.send_then(record, delivered).await)
    }

    /// How far a group has read becomes part of the transaction.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] when the member that read is none any more.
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

    /// Waits until every record is acknowledged and makes all of them count. After [`TransactionError::Retriable`] it may be
    /// called again.
    ///
    /// # Errors
    /// [`TransactionError::Abortable`] when a record was lost.
    pub async fn commit(&mut self) -> Outcome<()> {
        self.producer.end(true).await
    }

    /// Nothing of the transaction counts.
    ///
    /// # Errors
    /// [`TransactionError::Fatal`] when another producer has the id; then it is aborted already.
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

/// Whether the same records may succeed in a new transaction.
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

/// The first offset of each partition.
fn firsts(records: &[ConsumerRecord]) -> HashMap<TopicPartition, Offset> {
    let mut firsts = HashMap::new();
    for record in records {
        let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
        firsts.entry(partition).or_insert(record.offset);
    }
    firsts
}

/// Asks a coordinator once. One that is none any more is looked for again.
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
