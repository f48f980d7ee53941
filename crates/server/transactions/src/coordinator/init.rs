//! InitProducerId: a producer gets its id and epoch, and whoever had them before is fenced.
//!
//! What it had until now tells a producer that goes on after an error from one that was replaced. Invariant: no two callers that
//! do not know of each other are given the same id and epoch.

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::Producer;

use super::{Context, Decision, TransactionCoordinator, refuse};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{EPOCH_A_TRANSACTION, TransactionalId};

/// A producer that went on with another epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Renewed {
    /// What it was given.
    now: Producer,
    /// The epoch that it had before.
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
                // The client comes back until the transaction has ended, and is given another epoch then.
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

    /// What the producer gets; nothing when it needs an id that nobody has.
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
        // The answer to its last request did not reach it.
        match self.epoch_before(id, transaction) {
            Some(before) if before == had.epoch => Ok(Some(current)),
            _ => Err(ErrorCode::PRODUCER_FENCED),
        }
    }

    /// The epoch from which the producer came to its present one, if it was the producer itself that went on.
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

/// The next epoch, or the first one of another id when there is none left; nothing while there is no such id.
fn after(transaction: &Transaction, fresh: Option<ProducerId>) -> Option<Producer> {
    let Producer { id, epoch } = transaction.producer;
    if transaction.is_exhausted() {
        return fresh.map(|id| Producer { id, epoch: ProducerEpoch(0) });
    }
    Some(Producer { id, epoch: ProducerEpoch(epoch.0 + 1) })
}

/// Whether the producer may be the one that the id belongs to: its epoch is still to be looked at.
fn may_go_on(transaction: &Transaction, had: Producer) -> bool {
    had.id == transaction.producer.id || transaction.is_retry_of_last_epoch(had)
}
