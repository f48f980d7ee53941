//! Writes a transaction's commit or abort markers to its partitions, with retries, and then completes it.

use base::time::Now;
use machine::{Producer, TimerChange};

use super::{Context, Decision, Timer, TransactionCoordinator, arm};
use crate::request::{Ending, WriteMarkers};
use crate::state::Transaction;
use crate::{TopicPartition, TransactionalId};

/// The backoff before markers that could not be written are sent again.
const RETRY_BACKOFF_MS: i64 = 100;

impl TransactionCoordinator {
    /// Schedules markers for all partitions of a transaction. The markers are sent once the Prepare record is
    /// committed.
    pub(super) fn send_markers(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        prepared: &Transaction,
        decision: &mut Decision,
    ) {
        let ending = Ending {
            producer: prepared.producer,
            is_overtaken: false,
            committed: prepared.is_committed(),
            version: prepared.version,
            coordinator_epoch: context.epoch,
            missing_partitions: prepared.parts().collect(),
        };
        self.pending_markers.insert(id.clone(), ending.clone());
        self.markers_requested_at.insert(id.clone(), context.log_end);
        decision.effects.push(WriteMarkers { id: id.clone(), ending });
    }

    /// Handles the result of a marker write: the partitions in `done` now have their marker. Completes the transaction
    /// if no marker is missing, and otherwise schedules a retry.
    pub(super) fn markers_written(
        &mut self,
        context: Context<'_>,
        id: &TransactionalId,
        producer: Producer,
        done: &[TopicPartition],
        fenced: bool,
    ) -> Decision {
        let Some(ending) = self.pending_markers.get_mut(id).filter(|ending| ending.producer == producer)
        else {
            return Decision::nothing();
        };
        if fenced {
            tracing::warn!(%id, producer = %producer.id, "the transaction's markers were fenced by a newer coordinator epoch");
            self.pending_markers.remove(id);
            return Decision::nothing();
        }

        for partition in done {
            ending.missing_partitions.remove(partition);
        }
        if !ending.missing_partitions.is_empty() {
            return Decision { timers: vec![arm_retry(id, context.now)], ..Decision::nothing() };
        }
        self.complete(context, id)
    }

    /// Resends the missing markers, or completes the transaction if none is missing.
    pub(super) fn retry_markers(&mut self, context: Context<'_>, id: &TransactionalId) -> Decision {
        match self.pending_markers.get(id) {
            Some(ending) if ending.missing_partitions.is_empty() => self.complete(context, id),
            Some(ending) => {
                self.markers_requested_at.insert(id.clone(), context.log_end);
                let effects = vec![WriteMarkers { id: id.clone(), ending: ending.clone() }];
                Decision { effects, ..Decision::nothing() }
            }
            None => Decision::nothing(),
        }
    }

    /// Appends the CompleteCommit or CompleteAbort record, which lets the next transaction begin.
    fn complete(&mut self, context: Context<'_>, id: &TransactionalId) -> Decision {
        assert!(
            self.pending_markers.get(id).is_some_and(|ending| ending.missing_partitions.is_empty()),
            "a transaction completes only after all its markers are written"
        );
        let prepared = context.transactions.get(id).filter(|transaction| transaction.state.is_ending());
        let Some(prepared) = prepared else { return Decision::nothing() };

        let mut completed = prepared.completed(context.now.wall);
        if self.pending_markers[id].is_overtaken && completed.producer.id == prepared.producer.id {
            // The coordinator has lost records, so it cannot know how many epochs the producer has used, and the
            // partitions reject each of those. Only a new producer id is safe.
            tracing::warn!(%id, producer = %completed.producer.id, "a partition has later transactions than the coordinator; the producer is fenced, and its successor gets a new id");
            completed.exhaust_epochs();
        }

        let mut decision = Decision { records: vec![self.record(id, &completed)], ..Decision::nothing() };
        self.resume_parked(context, id, completed, &mut decision);
        decision
    }

    /// Drops the marker state of transactions that have completed, or whose Prepare record was rolled back.
    pub(super) fn prune_pending_markers(&mut self, context: Context<'_>) {
        self.pending_markers.retain(|id, ending| {
            let transaction = context.transactions.get(id);
            transaction.is_some_and(|transaction| {
                transaction.state.is_ending() && transaction.producer == ending.producer
            })
        });
        self.markers_requested_at.retain(|id, _| self.pending_markers.contains_key(id));
    }
}

/// Returns the timer change that retries a transaction's markers after the backoff.
pub(super) fn arm_retry(id: &TransactionalId, now: Now) -> TimerChange<Timer> {
    arm(Timer::Markers(id.clone()), now, RETRY_BACKOFF_MS)
}
