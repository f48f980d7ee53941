//! AddPartitionsToTxn: adds partitions to a transaction, or verifies them. The first partition begins it.

use base::error_code::ErrorCode;
use machine::{Producer, Ticket, TimerChange};

use super::{Context, Decision, Timer, TransactionCoordinator, arm};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{TopicPartition, TransactionalId};

/// An AddPartitionsToTxn request, which may be parked until the previous transaction completes.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// Identifies the request, for a deferred reply.
    pub(super) ticket: Ticket,
    pub(super) producer: Producer,
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) version: i16,
}

impl Waiting {
    pub(super) fn refused(self, code: ErrorCode) -> (Ticket, Reply) {
        (self.ticket, Reply::Added(code))
    }
}

impl TransactionCoordinator {
    pub(super) fn add_partitions(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        added: Waiting,
        may_wait: bool,
    ) -> Decision {
        let transaction = context.transactions.get(id);
        match admit(transaction, added.producer) {
            Ok(transaction) => match add(transaction, &added, context) {
                Some(next) => Decision::write(vec![self.record(id, &next)], Reply::Added(ErrorCode::NONE)),
                None => Decision::reply(Reply::Added(ErrorCode::NONE)),
            },
            Err(ErrorCode::CONCURRENT_TRANSACTIONS) if may_wait => {
                let waiting = self.waiting.entry(id.clone()).or_default();
                let is_first = waiting.is_empty();
                waiting.push(added);
                let patience = arm(Timer::Patience(id.clone()), context.now, self.settings.patience_ms);
                let timers = if is_first { vec![patience] } else { Vec::new() };
                Decision { timers, ..Decision::nothing() }
            }
            Err(code) => Decision::reply(Reply::Added(code)),
        }
    }

    /// Replies to the requests that were parked until `transaction` completed. They begin the next
    /// transaction.
    pub(super) fn add_waiting(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        mut transaction: Transaction,
        decision: &mut Decision,
    ) {
        let Some(waiting) = self.waiting.remove(id) else { return };
        decision.timers.push(TimerChange::Cancel(Timer::Patience(id.clone())));
        let mut changed = false;
        for added in waiting {
            let admitted = admit(Some(&transaction), added.producer).map(|known| add(known, &added, context));
            let code = admitted.as_ref().err().copied().unwrap_or(ErrorCode::NONE);
            if let Ok(Some(next)) = admitted {
                transaction = next;
                changed = true;
            }
            decision.answers.push(added.refused(code));
        }
        if changed {
            decision.records.push(self.record(id, &transaction));
        }
    }
}

/// Returns the transaction with the partitions added, or `None` if it is ongoing and already has them all.
fn add(transaction: &Transaction, added: &Waiting, context: Context<'_>) -> Option<Transaction> {
    let is_known = transaction.state == State::Ongoing
        && added.partitions.iter().all(|partition| transaction.has(partition));
    (!is_known).then(|| transaction.with_partitions(&added.partitions, added.version, context.now.wall))
}

/// Checks that the producer may continue the current transaction or begin a new one.
fn admit(transaction: Option<&Transaction>, producer: Producer) -> Result<&Transaction, ErrorCode> {
    let transaction = transaction.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
    // With version 2 the client learns its next id and epoch before the markers are written.
    if transaction.state.is_ending() && producer == transaction.producer_afterwards() {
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
    let of = |partition| match admit(transaction, producer) {
        Err(code) => code,
        Ok(transaction) if transaction.has(partition) => ErrorCode::NONE,
        Ok(_) => ErrorCode::TRANSACTION_ABORTABLE,
    };
    partitions.iter().map(of).collect()
}
