//! AddPartitionsToTxn: adds partitions to a transaction, or verifies them. The first partition begins it.

use base::error_code::ErrorCode;
use machine::{Producer, Ticket, TimerChange};

use super::{Context, Decision, Timer, TransactionCoordinator, arm};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{TopicPartition, TransactionalId};

/// An AddPartitionsToTxn request, which may be parked until the previous transaction completes.
#[derive(Clone, Debug)]
pub(super) struct AddPartitionsRequest {
    /// Identifies the request, for a deferred reply.
    pub(super) ticket: Ticket,
    pub(super) producer: Producer,
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) version: i16,
}

impl AddPartitionsRequest {
    pub(super) fn reply_with(self, code: ErrorCode) -> (Ticket, Reply) {
        (self.ticket, Reply::Added(code))
    }
}

impl TransactionCoordinator {
    /// Adds partitions to the producer's transaction. With `may_wait`, a request that arrives while the previous
    /// transaction is still ending is parked instead of refused.
    pub(super) fn add_partitions(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        request: AddPartitionsRequest,
        may_wait: bool,
    ) -> Decision {
        let transaction = context.transactions.get(id);
        match validate_producer(transaction, request.producer) {
            Ok(transaction) => match add(transaction, &request, context) {
                Some(next) => Decision::write(vec![self.record(id, &next)], Reply::Added(ErrorCode::NONE)),
                None => Decision::reply(Reply::Added(ErrorCode::NONE)),
            },
            Err(ErrorCode::CONCURRENT_TRANSACTIONS) if may_wait => {
                let parked = self.parked.entry(id.clone()).or_default();
                let is_first = parked.is_empty();
                parked.push(request);
                let timeout =
                    arm(Timer::ParkedTimeout(id.clone()), context.now, self.settings.park_timeout_ms);
                let timers = if is_first { vec![timeout] } else { Vec::new() };
                Decision { timers, ..Decision::nothing() }
            }
            Err(code) => Decision::reply(Reply::Added(code)),
        }
    }

    /// Replies to the requests that were parked until `transaction` completed. These requests begin the next
    /// transaction.
    pub(super) fn resume_parked(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        mut transaction: Transaction,
        decision: &mut Decision,
    ) {
        let Some(parked) = self.parked.remove(id) else { return };
        decision.timers.push(TimerChange::Cancel(Timer::ParkedTimeout(id.clone())));

        let mut changed = false;
        for request in parked {
            let code = match validate_producer(Some(&transaction), request.producer) {
                Ok(current) => {
                    if let Some(next) = add(current, &request, context) {
                        transaction = next;
                        changed = true;
                    }
                    ErrorCode::NONE
                }
                Err(code) => code,
            };
            decision.answers.push(request.reply_with(code));
        }

        if changed {
            decision.records.push(self.record(id, &transaction));
        }
    }
}

/// Returns the transaction with the partitions added, or `None` if it is ongoing and already has them all.
fn add(
    transaction: &Transaction,
    request: &AddPartitionsRequest,
    context: Context<'_>,
) -> Option<Transaction> {
    let has_all = transaction.state == State::Ongoing
        && request.partitions.iter().all(|partition| transaction.has(partition));
    (!has_all).then(|| transaction.with_partitions(&request.partitions, request.version, context.now.wall))
}

/// Checks that the producer may continue the current transaction or begin a new one.
fn validate_producer(
    transaction: Option<&Transaction>,
    producer: Producer,
) -> Result<&Transaction, ErrorCode> {
    let transaction = transaction.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
    // With transaction version 2, the client learns its next id and epoch before the markers are written.
    if transaction.state.is_ending() && producer == transaction.producer_after_completion() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    if transaction.producer.id != producer.id {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    if transaction.producer.epoch != producer.epoch {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    if transaction.state.is_ending() { Err(ErrorCode::CONCURRENT_TRANSACTIONS) } else { Ok(transaction) }
}

/// Returns an error code for each partition: NONE if it is part of the producer's transaction.
pub(super) fn verify(
    transaction: Option<&Transaction>,
    producer: Producer,
    partitions: &[TopicPartition],
) -> Vec<ErrorCode> {
    let code_of = |partition| match validate_producer(transaction, producer) {
        Err(code) => code,
        Ok(transaction) if transaction.has(partition) => ErrorCode::NONE,
        Ok(_) => ErrorCode::TRANSACTION_ABORTABLE,
    };
    partitions.iter().map(code_of).collect()
}
