//! EndTxn: commits or aborts a transaction.
//!
//! With transaction version 2 every EndTxn bumps the producer epoch (KIP-890), so a delayed request carries a
//! stale epoch. Invariant: with version 2 a request ends the transaction that it was sent for, or none. The
//! test `the_next_transaction_waits_until_the_previous_one_completes` checks it.

use base::error_code::ErrorCode;
use base::ids::ProducerId;
use machine::Producer;

use super::{Context, Decision, TransactionCoordinator, refuse};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{EPOCH_A_TRANSACTION, TransactionalId};

/// The result of validating an EndTxn request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The request ends the transaction now.
    Ends,
    /// The request is a retry: the transaction has already completed with the same result.
    HasEnded,
}

impl TransactionCoordinator {
    pub(super) fn end(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        producer: Producer,
        committed: bool,
        version: i16,
        fresh: Option<ProducerId>,
    ) -> Decision {
        let Some(transaction) = context.transactions.get(id) else {
            return refuse(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        };
        let outcome = match version >= EPOCH_A_TRANSACTION {
            true => end_of_epoch(transaction, producer, committed),
            false => end_within_epoch(transaction, producer, committed),
        };
        match outcome {
            Err(code) => refuse(code),
            Ok(Outcome::HasEnded) => Decision::reply(Reply::Producer(Ok(transaction.producer))),
            Ok(Outcome::Ends) => {
                let mut ended = transaction.ended(committed, version, false, context.now.wall);
                if version >= EPOCH_A_TRANSACTION && transaction.is_exhausted() {
                    let Some(fresh) = fresh else { return Decision::reply(Reply::WantsProducerId) };
                    ended.next_id = fresh;
                }
                let mut decision = Decision::reply(Reply::Producer(Ok(ended.producer_afterwards())));
                self.write_end(context, id, &ended, &mut decision);
                decision
            }
        }
    }

    /// Appends the PrepareCommit or PrepareAbort record and schedules the markers. A transaction without
    /// partitions completes in the same batch.
    pub(super) fn write_end(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        ended: &Transaction,
        decision: &mut Decision,
    ) {
        assert!(ended.state.is_ending(), "it is decided how the transaction ends");
        decision.records.push(self.record(id, ended));
        if ended.partitions.is_empty() {
            decision.records.push(self.record(id, &ended.completed(context.now.wall)));
        } else {
            self.tell(context, id, ended, decision);
        }
    }
}

/// Validates an EndTxn below transaction version 2, where the producer keeps its epoch across transactions.
fn end_within_epoch(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<Outcome, ErrorCode> {
    if transaction.producer.id != producer.id {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    if transaction.producer.epoch != producer.epoch {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    match transaction.state {
        State::Ongoing => Ok(Outcome::Ends),
        State::Empty | State::Dead => Err(ErrorCode::INVALID_TXN_STATE),
        _ if transaction.is_committed() != committed => Err(ErrorCode::INVALID_TXN_STATE),
        State::PrepareCommit | State::PrepareAbort => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        State::CompleteCommit | State::CompleteAbort => Ok(Outcome::HasEnded),
    }
}

/// Validates an EndTxn of transaction version 2, where each transaction has its own producer epoch.
fn end_of_epoch(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<Outcome, ErrorCode> {
    // The client is ending its next transaction while this one's markers are in flight. It must retry.
    if transaction.state.is_ending() && producer == transaction.producer_afterwards() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    let is_current = transaction.producer.epoch == producer.epoch;
    let is_last_of_id = transaction.is_retry_of_last_epoch(producer);
    let was_asked_before =
        is_last_of_id || i32::from(transaction.producer.epoch.0) == i32::from(producer.epoch.0) + 1;
    if transaction.producer.id != producer.id && !is_last_of_id {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    let is_valid = match transaction.state {
        State::Empty | State::Ongoing | State::Dead => is_current,
        State::PrepareCommit | State::PrepareAbort => was_asked_before,
        State::CompleteCommit | State::CompleteAbort => is_current || was_asked_before,
    };
    if !is_valid {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    let ended_so = transaction.is_committed() == committed;
    match transaction.state {
        State::Ongoing => Ok(Outcome::Ends),
        State::PrepareCommit | State::PrepareAbort if ended_so => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        State::CompleteCommit | State::CompleteAbort if was_asked_before && ended_so => Ok(Outcome::HasEnded),
        State::CompleteCommit | State::CompleteAbort if was_asked_before => Err(ErrorCode::INVALID_TXN_STATE),
        // An empty transaction may be aborted: the client may not know whether any partition was added.
        State::Empty | State::CompleteCommit | State::CompleteAbort if !committed => Ok(Outcome::Ends),
        _ => Err(ErrorCode::INVALID_TXN_STATE),
    }
}
