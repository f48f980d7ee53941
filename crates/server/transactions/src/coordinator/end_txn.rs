//! EndTxn: commits or aborts a transaction.
//!
//! With transaction version 2 (KIP-890), ending a transaction bumps the producer epoch. A retry of the EndTxn
//! does not bump it again.
//!
//! Invariant: with transaction version 2 (EndTxn version 5 and later), a delayed duplicate of the EndTxn that
//! ended a transaction cannot end a later one, because its epoch is stale, or its producer id once the epochs
//! are exhausted. `the_next_transaction_waits_until_the_previous_one_completes` tests the stale epoch. With
//! an older EndTxn version the epoch stays the same, so a duplicate can end the next transaction.

use base::error_code::ErrorCode;
use base::ids::ProducerId;
use machine::Producer;

use super::{Context, Decision, TransactionCoordinator, refuse};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{TRANSACTION_VERSION_2, TransactionalId};

/// The result of validating an EndTxn request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndTxnOutcome {
    /// The request ends the transaction now.
    Prepare,
    /// The request is a retry: the transaction has already completed with the same result.
    AlreadyComplete,
}

impl TransactionCoordinator {
    /// Commits or aborts the producer's transaction. `version` is the transaction version. `new_id` is a newly
    /// allocated producer id, which is used only if the producer's epochs are exhausted.
    pub(super) fn end_txn(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        producer: Producer,
        committed: bool,
        version: i16,
        new_id: Option<ProducerId>,
    ) -> Decision {
        let Some(transaction) = context.transactions.get(id) else {
            return refuse(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        };

        let outcome = if version >= TRANSACTION_VERSION_2 {
            validate_with_epoch_bump(transaction, producer, committed)
        } else {
            validate_without_epoch_bump(transaction, producer, committed)
        };

        match outcome {
            Err(code) => refuse(code),
            Ok(EndTxnOutcome::AlreadyComplete) => Decision::reply(Reply::Producer(Ok(transaction.producer))),
            Ok(EndTxnOutcome::Prepare) => {
                // `false`: the producer ends the transaction itself, and is not being fenced.
                let mut prepared = transaction.prepared(committed, version, false, context.now.wall);

                // If the epochs are exhausted, the producer continues under `next_id` with epoch 0 once the
                // transaction has completed. The reply already names that id and epoch.
                if version >= TRANSACTION_VERSION_2 && transaction.is_exhausted() {
                    let Some(new_id) = new_id else { return Decision::reply(Reply::NeedsProducerId) };
                    prepared.next_id = new_id;
                }

                let mut decision = Decision::reply(Reply::Producer(Ok(prepared.producer_after_completion())));
                self.write_prepare(context, id, &prepared, &mut decision);
                decision
            }
        }
    }

    /// Appends the PrepareCommit or PrepareAbort record and schedules the markers. A transaction without
    /// partitions completes in the same batch.
    pub(super) fn write_prepare(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        prepared: &Transaction,
        decision: &mut Decision,
    ) {
        assert!(prepared.state.is_ending(), "the transaction is in a Prepare state");
        decision.records.push(self.record(id, prepared));
        if prepared.partitions.is_empty() {
            decision.records.push(self.record(id, &prepared.completed(context.now.wall)));
        } else {
            self.send_markers(context, id, prepared, decision);
        }
    }
}

/// Validates an EndTxn below transaction version 2, where the producer keeps its epoch across transactions.
fn validate_without_epoch_bump(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<EndTxnOutcome, ErrorCode> {
    if transaction.producer.id != producer.id {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    if transaction.producer.epoch != producer.epoch {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    match transaction.state {
        State::Ongoing => Ok(EndTxnOutcome::Prepare),
        State::Empty | State::Dead => Err(ErrorCode::INVALID_TXN_STATE),
        _ if transaction.is_committed() != committed => Err(ErrorCode::INVALID_TXN_STATE),
        State::PrepareCommit | State::PrepareAbort => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        State::CompleteCommit | State::CompleteAbort => Ok(EndTxnOutcome::AlreadyComplete),
    }
}

/// Validates an EndTxn of transaction version 2, where each transaction has its own producer epoch.
fn validate_with_epoch_bump(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<EndTxnOutcome, ErrorCode> {
    // The client is ending its next transaction while the markers of the previous one are in flight, so the client
    // must retry.
    if transaction.state.is_ending() && producer == transaction.producer_after_completion() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }

    // A retry carries the epoch from before the bump, or the previous producer id if the bump replaced the id.
    let is_current = transaction.producer.epoch == producer.epoch;
    let is_retry_after_id_change = transaction.is_retry_of_last_epoch(producer);
    let is_retry = is_retry_after_id_change
        || i32::from(transaction.producer.epoch.0) == i32::from(producer.epoch.0) + 1;
    if transaction.producer.id != producer.id && !is_retry_after_id_change {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }

    let is_valid = match transaction.state {
        State::Empty | State::Ongoing | State::Dead => is_current,
        State::PrepareCommit | State::PrepareAbort => is_retry,
        State::CompleteCommit | State::CompleteAbort => is_current || is_retry,
    };
    if !is_valid {
        return Err(ErrorCode::PRODUCER_FENCED);
    }

    let is_same_result = transaction.is_committed() == committed;
    match transaction.state {
        State::Ongoing => Ok(EndTxnOutcome::Prepare),
        State::PrepareCommit | State::PrepareAbort if is_same_result => {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS)
        }
        State::CompleteCommit | State::CompleteAbort if is_retry && is_same_result => {
            Ok(EndTxnOutcome::AlreadyComplete)
        }
        State::CompleteCommit | State::CompleteAbort if is_retry => Err(ErrorCode::INVALID_TXN_STATE),
        // An empty transaction may be aborted: the client may not know whether any partition was added.
        State::Empty | State::CompleteCommit | State::CompleteAbort if !committed => {
            Ok(EndTxnOutcome::Prepare)
        }

        // What remains is the opposite of the result that is being written, a commit without an open transaction, or a
        // dead transactional id.
        _ => Err(ErrorCode::INVALID_TXN_STATE),
    }
}
