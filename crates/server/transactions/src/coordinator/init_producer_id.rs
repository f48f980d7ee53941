//! InitProducerId: assigns a producer id and epoch, and fences the previous holder of the transactional id.
//!
//! The producer id and epoch in the request (KIP-360) distinguish a producer that recovers from an error from
//! one that was fenced. Invariant: two producer instances never get the same id and epoch; a request without
//! an id and epoch always gets a new pair.

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::Producer;

use super::{Context, Decision, TransactionCoordinator, refuse};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{EPOCH_A_TRANSACTION, TransactionalId};

/// An epoch bump that a producer requested for itself (KIP-360).
#[derive(Clone, Copy, Debug)]
pub(super) struct Renewed {
    /// The producer id and epoch after the bump.
    now: Producer,
    /// The epoch before the bump.
    before: ProducerEpoch,
}

impl TransactionCoordinator {
    pub(super) fn init(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        timeout_ms: i32,
        had: Option<Producer>,
        fresh: Option<ProducerId>,
    ) -> Decision {
        let now = context.now.wall;
        let Some(transaction) = context.transactions.get(id) else {
            let Some(fresh) = fresh else { return Decision::reply(Reply::WantsProducerId) };
            return self.give(id, &Transaction::new(fresh, timeout_ms, now));
        };
        if had.is_some_and(|had| !may_go_on(transaction, had)) {
            return refuse(ErrorCode::PRODUCER_FENCED);
        }
        match transaction.state {
            State::PrepareCommit | State::PrepareAbort => refuse(ErrorCode::CONCURRENT_TRANSACTIONS),
            State::Ongoing => {
                // Abort the open transaction. The client retries until that completes, and then gets a new
                // epoch.
                let ended = transaction.ended(false, self.settings.transaction_version, true, now);
                let mut decision = refuse(ErrorCode::CONCURRENT_TRANSACTIONS);
                self.write_end(context, id, &ended, &mut decision);
                decision
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort | State::Dead => {
                let producer = match self.next_producer(id, transaction, had, fresh) {
                    Ok(Some(producer)) => producer,
                    Ok(None) => return Decision::reply(Reply::WantsProducerId),
                    Err(code) => return refuse(code),
                };
                self.give(id, &transaction.begin_anew(producer, timeout_ms, now))
            }
        }
    }

    fn give(&self, id: &TransactionalId, transaction: &Transaction) -> Decision {
        Decision::write(vec![self.record(id, transaction)], Reply::Producer(Ok(transaction.producer)))
    }

    /// Returns the id and epoch for the response, or `None` if the caller must first allocate a producer id.
    fn next_producer(
        &mut self,
        id: &TransactionalId,
        transaction: &Transaction,
        had: Option<Producer>,
        fresh: Option<ProducerId>,
    ) -> Result<Option<Producer>, ErrorCode> {
        let current = transaction.producer;
        let Some(had) = had else {
            let next = after(transaction, fresh);
            if next.is_some() {
                self.renewed.remove(id);
            }
            return Ok(next);
        };
        if had.epoch == current.epoch {
            let next = after(transaction, fresh);
            if let Some(now) = next {
                self.renewed.insert(id.clone(), Renewed { now, before: current.epoch });
            }
            return Ok(next);
        }
        // A retry after a lost response names the epoch before the last bump.
        match self.epoch_before(id, transaction) {
            Some(before) if before == had.epoch => Ok(Some(current)),
            _ => Err(ErrorCode::PRODUCER_FENCED),
        }
    }

    /// Returns the epoch before the last bump, if its holder may recover: the producer requested the bump, or
    /// the bump ended a transaction with version 2 (which includes an abort by the coordinator).
    fn epoch_before(&self, id: &TransactionalId, transaction: &Transaction) -> Option<ProducerEpoch> {
        let ended = matches!(transaction.state, State::CompleteCommit | State::CompleteAbort);
        if ended && transaction.version >= EPOCH_A_TRANSACTION {
            let ProducerEpoch(epoch) = transaction.producer.epoch;
            return Some(ProducerEpoch(if epoch > 0 { epoch - 1 } else { i16::MAX - 1 }));
        }
        let renewed = self.renewed.get(id).filter(|renewed| renewed.now == transaction.producer);
        renewed.map(|renewed| renewed.before)
    }
}

/// Returns the next epoch or, once epochs are exhausted, epoch 0 of `fresh`. `None` if `fresh` is needed and
/// missing.
fn after(transaction: &Transaction, fresh: Option<ProducerId>) -> Option<Producer> {
    let Producer { id, epoch } = transaction.producer;
    if transaction.is_exhausted() {
        return fresh.map(|id| Producer { id, epoch: ProducerEpoch(0) });
    }
    Some(Producer { id, epoch: ProducerEpoch(epoch.0 + 1) })
}

/// Whether the request's producer id belongs to this transactional id. The caller still checks the epoch.
fn may_go_on(transaction: &Transaction, had: Producer) -> bool {
    had.id == transaction.producer.id || transaction.is_retry_of_last_epoch(had)
}
