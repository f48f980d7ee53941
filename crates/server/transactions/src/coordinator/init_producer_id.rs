//! InitProducerId: assigns a producer id and epoch, and fences the previous holder of the transactional id.
//!
//! A new producer instance sends no producer id and epoch. A producer that recovers from an error sends its
//! own (KIP-360), so that the coordinator can tell whether it was fenced. A retry of that request can get the
//! same id and epoch again.
//!
//! Invariant: a successful request from a new instance gets a higher epoch than the transactional id's
//! current one, or a newly allocated producer id. It therefore never shares an id and epoch with an earlier
//! instance, unless `__transaction_state` loses committed records. `init_producer_id` asserts that the pair
//! differs from the current one.
//!
//! If a transaction is ongoing, the request aborts it, and fails with CONCURRENT_TRANSACTIONS until the abort
//! has completed. The request's epoch is checked only afterwards, so a fenced producer that still has the
//! current producer id also causes that abort.

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::Producer;

use super::{Context, Decision, TransactionCoordinator, refuse};
use crate::request::Reply;
use crate::state::{State, Transaction};
use crate::{TRANSACTION_VERSION_2, TransactionalId};

/// An epoch bump that a producer requested for itself (KIP-360).
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochBump {
    /// The producer id and epoch after the bump.
    producer: Producer,
    /// The epoch before the bump.
    last_epoch: ProducerEpoch,
}

impl TransactionCoordinator {
    /// Assigns a producer id and epoch. `expected` is the pair that a recovering producer sends, and `new_id` is a
    /// newly allocated id, which the caller provides after [`Reply::NeedsProducerId`].
    pub(super) fn init_producer_id(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        timeout_ms: i32,
        expected: Option<Producer>,
        new_id: Option<ProducerId>,
    ) -> Decision {
        let now = context.now.wall;
        let Some(transaction) = context.transactions.get(id) else {
            let Some(new_id) = new_id else { return Decision::reply(Reply::NeedsProducerId) };
            return self.write_producer(id, &Transaction::new(new_id, timeout_ms, now));
        };
        if expected.is_some_and(|expected| !is_valid_producer_id(transaction, expected)) {
            return refuse(ErrorCode::PRODUCER_FENCED);
        }

        match transaction.state {
            State::PrepareCommit | State::PrepareAbort => refuse(ErrorCode::CONCURRENT_TRANSACTIONS),
            State::Ongoing => {
                // The open transaction is aborted (`false`), with an epoch bump that fences its producer (`true`). The
                // client retries until the abort completes, and then gets a new epoch.
                let prepared = transaction.prepared(false, self.settings.transaction_version, true, now);
                let mut decision = refuse(ErrorCode::CONCURRENT_TRANSACTIONS);
                self.write_prepare(context, id, &prepared, &mut decision);
                decision
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort | State::Dead => {
                let producer = match self.next_producer(id, transaction, expected, new_id) {
                    Ok(Some(producer)) => producer,
                    Ok(None) => return Decision::reply(Reply::NeedsProducerId),
                    Err(code) => return refuse(code),
                };
                assert!(
                    expected.is_some() || producer != transaction.producer,
                    "a new producer instance gets a new id or epoch"
                );
                self.write_producer(id, &transaction.with_producer(producer, timeout_ms, now))
            }
        }
    }

    fn write_producer(&self, id: &TransactionalId, transaction: &Transaction) -> Decision {
        Decision::write(vec![self.record(id, transaction)], Reply::Producer(Ok(transaction.producer)))
    }

    /// Returns the id and epoch for the response, or `None` if the caller must first allocate a producer id.
    /// `expected` is the pair that a recovering producer sends, and is `None` for a new instance.
    fn next_producer(
        &mut self,
        id: &TransactionalId,
        transaction: &Transaction,
        expected: Option<Producer>,
        new_id: Option<ProducerId>,
    ) -> Result<Option<Producer>, ErrorCode> {
        let current = transaction.producer;
        let Some(expected) = expected else {
            let next = bump_epoch(transaction, new_id);

            // `epoch_bumps` remembers a producer's own last bump, so that its retry gets the same response. A new
            // instance fences that producer, whose retry must no longer succeed.
            if next.is_some() {
                self.epoch_bumps.remove(id);
            }
            return Ok(next);
        };

        if expected.epoch == current.epoch {
            return Ok(self.bump_for(id, transaction, expected, new_id));
        }

        // A retry after a lost response names the epoch before the last bump.
        match self.last_epoch(id, transaction) {
            last_epoch if last_epoch != Some(expected.epoch) => Err(ErrorCode::PRODUCER_FENCED),
            // An abort has used the epoch that is reserved for fencing, so the producer needs a new id.
            _ if current.epoch == ProducerEpoch(i16::MAX) => {
                Ok(self.bump_for(id, transaction, expected, new_id))
            }

            // The retry gets the result of the first attempt again.
            _ => Ok(Some(current)),
        }
    }

    /// Bumps the epoch at the request of `holder`, and remembers the bump for a retry of the request.
    fn bump_for(
        &mut self,
        id: &TransactionalId,
        transaction: &Transaction,
        holder: Producer,
        new_id: Option<ProducerId>,
    ) -> Option<Producer> {
        let producer = bump_epoch(transaction, new_id)?;
        self.epoch_bumps.insert(id.clone(), EpochBump { producer, last_epoch: holder.epoch });
        Some(producer)
    }

    /// Returns the epoch before the last bump, if its holder may recover: the producer requested the bump, or
    /// the bump ended a transaction under transaction version 2 (KIP-890). That includes an abort by the
    /// coordinator.
    fn last_epoch(&self, id: &TransactionalId, transaction: &Transaction) -> Option<ProducerEpoch> {
        let is_complete = matches!(transaction.state, State::CompleteCommit | State::CompleteAbort);
        if is_complete && transaction.version >= TRANSACTION_VERSION_2 {
            let ProducerEpoch(epoch) = transaction.producer.epoch;
            return Some(ProducerEpoch(if epoch > 0 { epoch - 1 } else { i16::MAX - 1 }));
        }

        let bump = self.epoch_bumps.get(id).filter(|bump| bump.producer == transaction.producer);
        bump.map(|bump| bump.last_epoch)
    }
}

/// Returns the next epoch or, once epochs are exhausted, epoch 0 of `new_id`. `None` if `new_id` is needed
/// and missing.
fn bump_epoch(transaction: &Transaction, new_id: Option<ProducerId>) -> Option<Producer> {
    let Producer { id, epoch } = transaction.producer;
    if transaction.is_exhausted() {
        return new_id.map(|id| Producer { id, epoch: ProducerEpoch(0) });
    }
    Some(Producer { id, epoch: ProducerEpoch(epoch.0 + 1) })
}

/// Whether the request's producer id belongs to this transactional id. The caller still checks the epoch.
fn is_valid_producer_id(transaction: &Transaction, expected: Producer) -> bool {
    expected.id == transaction.producer.id || transaction.is_retry_of_last_epoch(expected)
}
